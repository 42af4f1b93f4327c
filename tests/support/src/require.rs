//! The one way in which a test skips what this machine cannot run.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns `is_met`. If that is false, reports that the calling test skips its checks for lack of `need`.
///
/// The report goes to standard error, and as a line `NEED: TEST` to the file that `RINGFORT_SKIPS` names. The gate fails
/// for a need that `.ci/expected-skips.txt` does not list.
#[must_use]
pub fn require(need: &str, is_met: bool) -> bool {
    if !is_met {
        let line = format!("{need}: {}\n", std::thread::current().name().unwrap_or("a thread of a test"));
        // The test harness would hide the output of `eprintln!`, because the test passes.
        let _ = std::io::stderr().write_all(format!("skipped for lack of {line}").as_bytes());
        if let Some(path) = std::env::var_os("RINGFORT_SKIPS") {
            let file = File::options().create(true).append(true).open(path);
            file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the list of skips is written");
        }
    }
    is_met
}

/// Like [`require`], for a program in the path.
///
/// # Panics
/// The program is missing, and `RINGFORT_REQUIRE_TOOLS` is set.
#[must_use]
pub fn require_program(name: &str) -> bool {
    let is_installed = Command::new(name).arg("--version").output().is_ok();
    assert!(is_installed || std::env::var_os("RINGFORT_REQUIRE_TOOLS").is_none(), "there is no {name}");
    require(name, is_installed)
}

/// Returns the folder of sample RDB files: `rdb` in `RINGFORT_SHARED`, or else in `shared` beside the repository.
/// Reports a skip if there is none.
pub fn sample_files() -> Option<PathBuf> {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared");
    let folder = std::env::var_os("RINGFORT_SHARED").map_or(beside, Into::into).join("rdb");
    require("sample RDB files", folder.is_dir()).then_some(folder)
}
