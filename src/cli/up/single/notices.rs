//! Tells the user what becomes of the data: on the terminal that has started the server, and in its `logfile`.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;

use ringfort_client::terminal::escape;
use ringfort_toolkit::terminal::output::{err, out};

const NOTE: &str = "note: ";
const WARNING: &str = "warning: ";

/// Where notes and warnings go.
#[derive(Clone)]
pub(super) struct Notices {
    pub(super) log_file: Option<Arc<File>>,
    /// A daemon writes to stdout, from where the process that has started it passes the line on.
    pub(super) is_daemon: bool,
}

impl Notices {
    pub(super) fn note(&self, text: &str) {
        self.print(NOTE, text);
    }

    pub(super) fn warn(&self, text: &str) {
        self.print(WARNING, text);
    }

    /// Whether a line of a daemon's output is a note or a warning.
    pub(super) fn is_notice(line: &str) -> bool {
        line.starts_with(NOTE) || line.starts_with(WARNING)
    }

    /// Writes a line only to the `logfile`, if there is one.
    pub(super) fn log(&self, line: &str) {
        if let Some(mut file) = self.log_file.as_deref() {
            let _ = writeln!(file, "{line}");
        }
    }

    fn print(&self, label: &str, text: &str) {
        let line = format!("{label}{}", escape(text));
        self.log(&line);
        if self.is_daemon {
            out(&line);
        } else {
            err(&line);
        }
    }
}
