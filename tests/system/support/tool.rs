//! Runs a subcommand to its end.

use super::process::Process;
use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

pub(crate) const STATE_HOME: &str = "XDG_STATE_HOME";

/// Prepares a run of `ringfort`.
pub(crate) fn subcommand(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new(Process::binary());
    // A busy machine must not add notices of waiting to the output, and no test may reach an installed cluster.
    command.args(args).env("RINGFORT_WAITING_TICK_MS", "600000").env("RINGFORT_INSTALLED_CONFIG", "");
    command.env(STATE_HOME, state_home());
    command
}

/// The clusters that share [`PEER_SECRET`] unless their config names another, so that only their identity keeps them apart.
const CLUSTER_NAMES: [&str; 3] = ["test", "other", "staging"];
pub(crate) const PEER_SECRET: &str = "the secret of the tests";

/// The folder in which processes keep their peer secrets during this run of the tests, in place of the user's home.
pub(crate) fn state_home() -> &'static Path {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let name = format!("state/{:016x}", ringfort_net::system::random());
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        write_user_secret(&folder, PEER_SECRET);
        folder
    });
    &FOLDER
}

/// Gives the processes that have `state` as their [`STATE_HOME`] a secret for the [`CLUSTER_NAMES`].
pub(crate) fn write_user_secret(state: &Path, secret: &str) {
    let folder = state.join("ringfort");
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).expect("a folder");
    for path in CLUSTER_NAMES.map(|name| folder.join(format!("{name}.secret"))) {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        file.and_then(|mut file| file.write_all(secret.as_bytes())).expect("the secret is written");
    }
}

/// Runs `ringfort`, for a test that tells standard output from standard error.
pub(crate) fn ringfort(args: &[&str]) -> Output {
    subcommand(args).output().expect("the binary runs")
}

/// Runs a command. Returns its exit code, and its standard output followed by its standard error.
pub(crate) fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } = command.output().expect("the binary runs");
    (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// Runs a command, and returns all its output: as an error unless it has `part` and the command exits with `code`.
pub(crate) fn exits_with(command: &mut Command, code: i32, part: &str) -> Result<String, String> {
    match outcome(command) {
        (seen, said) if seen == Some(code) && said.contains(part) => Ok(said),
        (seen, said) => Err(format!("{command:?} has exited with {seen:?}: {said}")),
    }
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn stdout_of(command: &mut Command) -> String {
    let output = command.output().expect("the binary runs");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}
