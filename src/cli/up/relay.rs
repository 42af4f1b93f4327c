//! Relays a child's output line by line, either prefixed with its name or into a log file.

use std::path::Path;

use ringfort_client::terminal::{escape, escape_json};
use ringfort_cluster::config::reason;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::logging::{self, Format};
use ringfort_toolkit::terminal::output::{err, labelled, relay};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::sync::watch;

use super::child::Phase;
use super::logs::{LogFile, LogFilter};
use super::report;

/// Maximum length of a relayed line. A longer line is split.
const LINE_BYTES_MAX: usize = 4096;

/// The destination of one of a child's output streams.
pub(super) enum Relay {
    Stdout,
    Stderr,
    /// A log file. Warnings and errors also go to stderr.
    File {
        file: LogFile,
        filter: LogFilter,
        phase: watch::Receiver<Phase>,
    },
}

impl Relay {
    pub(super) fn to_file(folder: &Path, label: &str, phase: watch::Receiver<Phase>) -> Self {
        Self::File { file: LogFile::new(folder, label), filter: LogFilter::default(), phase }
    }

    /// Relays lines until the stream ends.
    pub(super) async fn run(mut self, from: Option<impl AsyncRead + Unpin>, label: String) {
        let Some(from) = from else { return };
        let mut lines = Lines::default();
        let mut from = BufReader::new(from);
        while let Ok(bytes @ [_, ..]) = from.fill_buf().await {
            let len = bytes.len();
            lines.take(bytes, |line| self.pass_on(line, &label));
            from.consume(len);
        }
        lines.end(|line| self.pass_on(line, &label));
    }

    fn pass_on(&mut self, line: &Line<'_>, label: &str) {
        let is_json = logging::format() == Some(Format::Json);
        match self {
            Self::Stdout => relay(&line.text(label), false),
            Self::Stderr => relay(&if is_json { line.json(label) } else { line.text(label) }, true),
            Self::File { file, filter, phase } => {
                let now_us = SystemClock.now().boot_us;
                if let Err(error) = file.append(line.bytes) {
                    let problem = format!("cannot write {}: {}", file.path().display(), reason(&error));
                    if filter.is_new(&problem, now_us) {
                        report(&problem);
                    }
                }
                let is_stopping = Phase::StopNodes <= *phase.borrow();
                match filter.pick(&String::from_utf8_lossy(line.bytes), is_stopping, now_us) {
                    Some(_) if is_json => relay(&line.json(label), true),
                    Some(text) => err(&labelled(&format!("[{label}] "), &text, std::io::stderr())),
                    None => {}
                }
            }
        }
    }
}

/// Splits bytes into lines of at most [`LINE_BYTES_MAX`].
#[derive(Default)]
struct Lines {
    /// The bytes of the current line so far.
    line: Vec<u8>,
    /// Whether the previous piece reached the maximum length, so that the current one continues its line.
    is_cut: bool,
}

impl Lines {
    fn take(&mut self, bytes: &[u8], mut emit: impl FnMut(&Line<'_>)) {
        for &byte in bytes {
            if byte != b'\n' {
                self.line.push(byte);
            }
            let is_full = LINE_BYTES_MAX <= self.line.len();
            if byte == b'\n' || is_full {
                self.emit(byte != b'\n', &mut emit);
            }
        }
    }

    fn end(&mut self, mut emit: impl FnMut(&Line<'_>)) {
        if !self.line.is_empty() {
            self.emit(false, &mut emit);
        }
    }

    fn emit(&mut self, is_cut: bool, emit: &mut impl FnMut(&Line<'_>)) {
        let is_piece = is_cut || self.is_cut;
        emit(&Line { bytes: &self.line, is_piece });
        self.line.clear();
        self.is_cut = is_cut;
    }
}

struct Line<'a> {
    bytes: &'a [u8],
    /// Whether this is only a piece of a line that was too long.
    is_piece: bool,
}

impl Line<'_> {
    /// Returns the line with a prefix such as `[n1] `. It is escaped, because a log may quote a client or a peer.
    fn text(&self, label: &str) -> Vec<u8> {
        format!("[{label}] {}", escape(&String::from_utf8_lossy(self.bytes))).into_bytes()
    }

    /// Returns the line as JSON with a `process` field. Output that is not a whole JSON object becomes the message of
    /// an error.
    fn json(&self, label: &str) -> Vec<u8> {
        let whole = if self.is_piece { None } else { self.bytes.strip_prefix(b"{") };
        let json = if let Some(rest) = whole.filter(|rest| rest.len() > 1 && rest.ends_with(b"}")) {
            format!("{{\"process\":{},{}", serde_json::json!(label), String::from_utf8_lossy(rest))
        } else {
            let message = String::from_utf8_lossy(self.bytes);
            serde_json::json!({ "process": label, "level": "ERROR", "message": message }).to_string()
        };
        escape_json(&json).into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_get_the_name_and_are_bounded() {
        let mut lines = Lines::default();
        let mut all = Vec::new();
        let mut emit = |line: &Line<'_>| all.push(String::from_utf8(line.text("n1")).unwrap());
        lines.take(b"one\ntw", &mut emit);
        lines.take(b"o\n\n", &mut emit);
        lines.take(&[b'x'; LINE_BYTES_MAX + 1], &mut emit);
        lines.end(&mut emit);
        lines.end(&mut emit);
        assert_eq!(all[..3], ["[n1] one", "[n1] two", "[n1] "]);
        assert_eq!(all[3].len(), "[n1] ".len() + LINE_BYTES_MAX);
        assert_eq!(all[4..], ["[n1] x"]);
    }

    #[test]
    fn json_lines_stay_json() {
        let mut lines = Lines::default();
        let mut all = Vec::new();
        let mut emit = |line: &Line<'_>| {
            all.push(serde_json::from_slice::<serde_json::Value>(&line.json("n1")).unwrap())
        };
        lines.take(b"{\"level\":\"INFO\",\"message\":\"ready\"}\nerror: \"x\"\n\n", &mut emit);
        lines.take(&[b"{\"message\":\"", &[b'x'; LINE_BYTES_MAX][..], b"\"}\n{}\n"].concat(), &mut emit);
        let of = |level: &str, message: &str| serde_json::json!({"process": "n1", "level": level, "message": message});
        assert_eq!(all[..3], [of("INFO", "ready"), of("ERROR", "error: \"x\""), of("ERROR", "")]);
        // A line that had to be split is relayed in pieces.
        assert!(all[3]["message"].as_str().unwrap().starts_with("{\"message\":\"xxx"));
        assert_eq!(all[4..], [of("ERROR", &format!("{}\"}}", "x".repeat(12))), of("ERROR", "{}")]);
    }
}
