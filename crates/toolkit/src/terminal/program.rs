//! Finds the command that runs this program from the current folder, for hints that a user can copy.

use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::OnceLock;

const NAME: &str = "ringfort";

/// Returns `ringfort` if PATH resolves to this program, and otherwise its path. The result is cached, because a build
/// may replace the file.
pub fn typed() -> &'static str {
    static TYPED: OnceLock<String> = OnceLock::new();
    TYPED.get_or_init(|| match (std::env::current_exe(), std::env::current_dir()) {
        (Ok(program), Ok(here)) => shortest(&program, &here, &std::env::var_os("PATH").unwrap_or_default()),
        _ => NAME.to_owned(),
    })
}

/// Replaces `ringfort` in each quoted command of `text` with the result of [`typed`].
pub(crate) fn with_real_path(text: &str) -> String {
    text.replace("`ringfort ", &format!("`{} ", typed()))
}

/// Quotes `path` as one shell word, if it needs quoting.
pub fn word(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn shortest(program: &Path, here: &Path, search_path: &OsStr) -> String {
    let can_run =
        |file: &Path| file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0);
    let found = std::env::split_paths(search_path).map(|folder| folder.join(NAME)).find(|file| can_run(file));
    if found.and_then(|file| file.canonicalize().ok()).is_some_and(|file| file == program) {
        return NAME.to_owned();
    }
    match program.strip_prefix(here) {
        Ok(below) if below.components().count() == 1 => word(&Path::new(".").join(below)),
        Ok(below) => word(below),
        Err(_) => word(program),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_outside_path_is_named_relative_to_the_current_folder() {
        let of = |program| shortest(Path::new(program), Path::new("/a"), OsStr::new("/no/such"));
        assert_eq!(of("/a/target/release/ringfort"), "target/release/ringfort");
        assert_eq!(of("/a/ringfort"), "./ringfort");
        assert_eq!(of("/b/ringfort"), "/b/ringfort");
        assert_eq!(of("/jo's bin/ringfort"), r"'/jo'\''s bin/ringfort'");
    }
}
