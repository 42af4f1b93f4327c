//! Writes a child's log to a file in the data folder, and selects the lines to show on the terminal.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use ringfort_engine::files;
use ringfort_net::logging::Format;
use ringfort_ordered::OrderedMap;

/// Size at which a log file is rotated to `NAME.log.1`, replacing the previous one.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Time for which repeats of a message are suppressed. Most messages occur once per partition.
const REPEAT_US: u64 = 60_000_000;
/// Maximum number of different messages shown per process within [`REPEAT_US`].
const SHOWN_MAX: usize = 64;

/// The value of `--log-to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum LogTo {
    Auto,
    Files,
    Stderr,
}

impl LogTo {
    /// Whether the logs go to files. `Auto` assumes that redirected or JSON output is read by a program, and keeps it
    /// on stderr.
    pub(super) fn is_files(self, format: Format) -> bool {
        match self {
            Self::Auto => format == Format::Text && io::stdout().is_terminal() && io::stderr().is_terminal(),
            Self::Files => true,
            Self::Stderr => false,
        }
    }
}

/// A log file that is rotated at a maximum size.
pub(super) struct LogFile {
    path: PathBuf,
    bytes_max: u64,
    /// The file and its length; `None` before the first line and after an error.
    open: Option<(File, u64)>,
}

impl LogFile {
    pub(super) fn new(folder: &Path, label: &str) -> Self {
        let own = format!("{label}.log");
        files::make_private(folder, |name| name.strip_suffix(".1").unwrap_or(name) == own);
        Self { path: folder.join(own), bytes_max: FILE_BYTES_MAX, open: None }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Appends a line.
    ///
    /// # Errors
    /// The file cannot be opened, rotated or written. The next call tries again.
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
    let file = files::private().create(true).append(true).open(path)?;
    let len = file.metadata()?.len();
    Ok((file, len))
}

/// Selects the lines of one process that need the user's attention. Does no I/O.
#[derive(Default)]
pub(super) struct LogFilter {
    /// When each message was last shown, keyed by its text without fields.
    shown_us: OrderedMap<String, u64>,
}

impl LogFilter {
    /// Returns the text to show for a warning, an error, or a line that is not in log format, such as a panic. Warnings
    /// are dropped while the cluster stops, since they only report that the other nodes are gone.
    pub(super) fn pick(&mut self, line: &str, is_stopping: bool, now_us: u64) -> Option<String> {
        let text = match level_and_message(line) {
            Some((level, message)) if level == "ERROR" => format!("error: {message}"),
            Some((level, message)) if level == "WARN" && !is_stopping => format!("warning: {message}"),
            Some(_) => return None,
            None => line.to_owned(),
        };
        self.is_new(&text, now_us).then_some(text)
    }

    /// Whether a message should be shown now. If so, its repeats are suppressed for [`REPEAT_US`].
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

/// Parses a log line in the form `TIME LEVEL MODULE: MESSAGE`, or in JSON.
fn level_and_message(line: &str) -> Option<(String, String)> {
    if line.starts_with('{') {
        let event: serde_json::Value = serde_json::from_slice(line.as_bytes()).ok()?;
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
    fn only_warnings_and_errors_are_shown() {
        let pick = |line: &str, is_stopping| LogFilter::default().pick(line, is_stopping, 0);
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
        let mut filter = LogFilter::default();
        let mut is_shown = |message, now_us| filter.pick(&line("WARN", message), false, now_us).is_some();
        assert!(is_shown("no log group=1", 0));
        assert!(!is_shown("no log group=2", REPEAT_US - 1));
        assert!(is_shown("slow", REPEAT_US - 1));
        assert!(is_shown("no log group=3", REPEAT_US));
    }

    #[test]
    fn a_full_file_replaces_the_one_before() {
        let folder = ringfort_testing::TempFolder::missing();
        let mut file = LogFile { bytes_max: 4, ..LogFile::new(&folder, "n.1") };
        assert!(file.append(b"lost").is_err());
        std::fs::create_dir_all(&folder).unwrap();
        b"abcde".chunks(1).for_each(|line| file.append(line).unwrap());
        let texts = ["n.1.log.1", "n.1.log"].map(|name| std::fs::read_to_string(folder.join(name)).unwrap());
        assert_eq!(texts, ["c\nd\n", "e\n"]);
    }
}
