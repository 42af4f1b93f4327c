//! Announces a deletion of keys, copies or users, and asks the person at the terminal for consent.
//!
//! The announcement is always printed, as a warning that names the cluster. Without a terminal, or with `--yes`, the
//! command then goes on, so that timers and scripts never wait for an answer.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _, Write as _, stderr, stdin};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::Context as _;
use ringfort_client::terminal::escape;

use super::output::{err, labelled};
use super::progress::Progress;
use crate::access::find;

/// The longest line that Linux reads from a terminal.
const ANSWER_BYTES_MAX: u64 = 4096;

/// The argument that answers the question in advance.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Consent {
    /// Do not ask on a terminal before something is deleted
    #[arg(long)]
    pub yes: bool,
    /// Whether stdin carries the command's file, and so does not show whether a person has typed the command.
    #[arg(skip)]
    is_stdin_data: bool,
}

impl Consent {
    /// Returns the consent for a command that reads `file`, which may be stdin.
    pub fn reading(self, file: &Path) -> Self {
        Self { is_stdin_data: ["-", "/dev/stdin", "/dev/fd/0"].map(Path::new).contains(&file), ..self }
    }

    /// Whether [`Self::confirm`] would ask.
    pub fn is_needed(self) -> bool {
        !self.yes && (stdin().is_terminal() || self.is_stdin_data && stderr().is_terminal())
    }

    /// Announces that the cluster loses `what`, such as `2 users (app, ops)`, and asks on a terminal. Call it after the
    /// cluster is found, and before the first change.
    ///
    /// # Errors
    /// The answer is not yes.
    pub fn confirm(self, what: &str) -> anyhow::Result<()> {
        self.confirm_announcement(&announcement(what))
    }

    /// Like [`Self::confirm`], with a whole sentence about any change that cannot be undone.
    ///
    /// # Errors
    /// The answer is not yes.
    pub fn confirm_announcement(self, announcement: &str) -> anyhow::Result<()> {
        let warning = labelled("warning: ", announcement, stderr());
        err(&warning);
        self.ask((!stderr().is_terminal()).then_some(&warning))
    }

    /// Like [`Self::confirm`], for a command that shows its progress. Ends the current phase, whose reports would overwrite
    /// the question.
    ///
    /// # Errors
    /// The answer is not yes.
    pub fn confirm_during(self, progress: &Progress, what: &str) -> anyhow::Result<()> {
        let announcement = announcement(what);
        progress.end_phase();
        progress.warn(&announcement);
        self.ask((progress.is_json() || !stderr().is_terminal()).then_some(&announcement))
    }

    /// Asks if that is needed. `unseen` is the announcement, if it has not been printed on the terminal.
    fn ask(self, unseen: Option<&str>) -> anyhow::Result<()> {
        if !self.is_needed() {
            return Ok(());
        }
        let answer = read_answer(unseen).context("cannot ask on the terminal (--yes skips the question)")?;
        let is_yes = matches!(answer.to_ascii_lowercase().trim_ascii(), b"y" | b"yes");
        anyhow::ensure!(is_yes, "stopped, because the answer was not yes");
        Ok(())
    }
}

/// Says that the cluster which this process has found loses `what`.
pub fn announcement(what: &str) -> String {
    format!("{} will lose {what}", find::description())
}

/// Prints the question on the terminal, and reads one line from it.
fn read_answer(unseen: Option<&str>) -> io::Result<Vec<u8>> {
    let _muted = super::waiting::Muted::default();
    let mut screen = terminal(stderr(), stdin())?;
    if let Some(announcement) = unseen {
        writeln!(screen, "{}", escape(announcement))?;
    }
    write!(screen, "Continue? [y/N] ")?;
    let mut answer = Vec::new();
    BufReader::new(terminal(stdin(), stderr())?.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut answer)?;
    if !answer.ends_with(b"\n") {
        writeln!(screen)?;
    }
    Ok(answer)
}

/// Opens `stream` if it is a terminal, else the controlling terminal, else `other`, which must then be a terminal.
fn terminal(stream: impl AsFd, other: impl AsFd) -> io::Result<File> {
    if stream.as_fd().is_terminal() {
        return stream.as_fd().try_clone_to_owned().map(File::from);
    }
    let controlling = File::options().read(true).write(true).open("/dev/tty");
    controlling.or_else(|_| other.as_fd().try_clone_to_owned().map(File::from))
}
