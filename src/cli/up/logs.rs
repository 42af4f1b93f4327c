//! A child's log in a file of the data folder, and which of its lines a person is shown.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use ringfort_proxy::logging::Format;

/// Size at which a file is renamed to `NAME.log.1`, in place of the one before.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Time for which a message is not shown again: most come once for each partition.
const REPEAT_US: u64 = 60_000_000;
/// Most messages of a process that are shown within that time.
const SHOWN_MAX: usize = 64;

/// Where the lines of the processes go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum LogTo {
    Auto,
    Files,
    Stderr,
}

impl LogTo {
    /// Whether they go to files. Who redirects an output, or asks for JSON, has a program read it.
    pub(super) fn is_files(self, format: Format) -> bool {
        match self {
            Self::Auto => format == Format::Text && io::stdout().is_terminal() && io::stderr().is_terminal(),
            Self::Files => true,
            Self::Stderr => false,
        }
    }
}

/// A file of lines, of bounded size.
pub(super) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    /// The file and its length; `None` before the first line and after an error.
    open: Option<(File, u64)>,
}

impl LogFile {
    pub(super) fn new(folder: &Path, label: &str) -> Self {
        Self { path: folder.join(format!("{label}.log")), bytes_max: FILE_BYTES_MAX, open: None }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a line.
    ///
    /// # Errors
    /// The disk does not take it; the next line tries again.
    pub(super) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        let (mut file, mut len) = self.open.take().map_or_else(|| open(&self.path), Ok)?;
        if self.bytes_max <= len {
            std::fs::rename(&self.path, self.path.with_extension("log.1"))?;
            (file, len) = open(&self.path)?;
        }
        file.write_all(&[line, b"\n"].concat())?;
        self.open = Some((file, len + line.len() as u64 + 1));
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = File::options().create(true).append(true).open(path)?;
    let len = file.metadata()?.len();
    Ok((file, len))
}

/// Picks the lines of one process that need a person: pure.
#[derive(Default)]
pub(super) struct Sieve {
    /// When each message, without its fields, was shown.
    shown_us: BTreeMap<String, u64>,
}

impl Sieve {
    /// Returns what is shown of a line: a warning, an error, or what is no line of a log, such as a panic. While the whole
    /// cluster stops, warnings only say that the others are gone.
    pub(super) fn pick(&mut self, line: &str, is_stopping: bool, now_us: u64) -> Option<String> {
        let text = match level_and_message(line) {
            Some((level, message)) if level == "ERROR" => format!("error: {message}"),
            Some((level, message)) if level == "WARN" && !is_stopping => format!("warning: {message}"),
            Some(_) => return None,
            None => line.to_owned(),
        };
        self.is_new(&text, now_us).then_some(text)
    }

    /// Whether a message is to be shown now.
    pub(super) fn is_new(&mut self, text: &str, now_us: u64) -> bool {
        self.shown_us.retain(|_, at_us| now_us.saturating_sub(*at_us) < REPEAT_US);
        let message = text.split('=').next().unwrap_or_default();
        let is_new =
            !text.is_empty() && self.shown_us.len() < SHOWN_MAX && !self.shown_us.contains_key(message);
        if is_new {
            self.shown_us.insert(message.to_owned(), now_us);
        }
        is_new
    }
}

/// Reads `TIME LEVEL MODULE: MESSAGE`, or the same as JSON.
fn level_and_message(line: &str) -> Option<(String, String)> {
    if line.starts_with('{') {
        let event: serde_json::Value = serde_json::from_str(line).ok()?;
        return Some((event["level"].as_str()?.to_owned(), event["message"].as_str()?.to_owned()));
    }
    let (level, rest) = line.split_once(' ')?.1.trim_start().split_once(' ')?;
    let (_, message) = rest.split_once(": ")?;
    ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"]
        .contains(&level)
        .then(|| (level.to_owned(), message.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(level: &str, message: &str) -> String {
        format!("2026-01-01T00:00:00.000000Z {level:>5} ringfort::node: {message}")
    }

    #[test]
    fn only_what_needs_a_person_is_shown() {
        let pick = |line: &str, is_stopping| Sieve::default().pick(line, is_stopping, 0);
        assert_eq!(pick(&line("INFO", "ready"), false), None);
        assert_eq!(pick(&line("WARN", "slow: ms=9"), false).unwrap(), "warning: slow: ms=9");
        assert_eq!(pick(&line("WARN", "slow"), true), None);
        assert_eq!(pick(&line("ERROR", "full"), true).unwrap(), "error: full");
        assert_eq!(pick("error: cannot listen: taken", false).unwrap(), "error: cannot listen: taken");
        assert_eq!(pick(r#"{"level":"INFO","message":"ready"}"#, false), None);
        assert_eq!(pick(r#"{"level":"WARN","message":"slow"}"#, false).unwrap(), "warning: slow");
    }

    #[test]
    fn a_message_is_shown_once_a_minute_whatever_its_fields() {
        let mut sieve = Sieve::default();
        let mut is_shown = |message, now_us| sieve.pick(&line("WARN", message), false, now_us).is_some();
        assert!(is_shown("no log group=1", 0));
        assert!(!is_shown("no log group=2", REPEAT_US - 1));
        assert!(is_shown("slow", REPEAT_US - 1));
        assert!(is_shown("no log group=3", REPEAT_US));
    }

    #[test]
    fn a_full_file_replaces_the_one_before() {
        let folder = std::env::temp_dir().join(format!("ringfort-up-logs-{}", std::process::id()));
        let mut file = LogFile { bytes_max: 4, ..LogFile::new(&folder, "n.1") };
        assert!(file.append(b"lost").is_err());
        std::fs::create_dir_all(&folder).unwrap();
        b"abcde".chunks(1).for_each(|line| file.append(line).unwrap());
        let texts = ["n.1.log.1", "n.1.log"].map(|name| std::fs::read_to_string(folder.join(name)).unwrap());
        std::fs::remove_dir_all(&folder).unwrap();
        assert_eq!(texts, ["c\nd\n", "e\n"]);
    }
}
