//! A client connection that fails over to the next target when it breaks.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use tokio::time::{Instant, sleep};

use super::history::{Span, WriteOutcome};
use crate::check::Shared;
use crate::check::client::{CONNECT_MAX, is_refusal};
use ringfort_load::conn::Conn;

/// Pause after a failure. These clients do not measure outages, so they need not retry quickly.
const BACK_OFF: Duration = Duration::from_millis(50);

/// Why a command has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::check) enum CallError {
    /// The command was not sent, or the server said that it was not executed.
    Refused,
    /// The outcome is unknown: any other error reply, or a broken connection.
    Unknown,
    /// No reply arrived in time.
    TimedOut,
}

pub(in crate::check) type Answer = Result<Value, CallError>;

pub(in crate::check) struct Link<'a> {
    pub(in crate::check) shared: &'a RefCell<Shared>,
    /// In cluster mode, the node that is used instead of the target.
    node: Option<String>,
    /// Index of the current target, modulo the number of targets.
    pub(super) target: usize,
    pub(super) conn: Option<Conn>,
    has_failed: bool,
}

impl<'a> Link<'a> {
    pub(in crate::check) fn new(shared: &'a RefCell<Shared>, target: usize) -> Self {
        Self { shared, node: None, target, conn: None, has_failed: false }
    }

    /// In cluster mode, sends the next commands to the node that serves `key`. That may take a new connection.
    pub(in crate::check) fn route_by(&mut self, key: &str) {
        let shared = self.shared.borrow();
        let node = shared.routes.as_ref().and_then(|routes| routes.of_key(key.as_bytes()));
        if node != self.node.as_deref() {
            (self.node, self.conn) = (node.map(str::to_owned), None);
        }
    }

    /// Sends a command, given as words separated by spaces, and waits for its reply.
    pub(in crate::check) async fn call(&mut self, line: &str) -> Answer {
        self.wait(line, Duration::ZERO).await.0
    }

    /// Sends a blocking command and waits for its reply, extending the timeout by `longer`. Also returns when the call
    /// started and ended.
    pub(super) async fn wait(&mut self, line: &str, longer: Duration) -> (Answer, Span) {
        let begun = self.shared.borrow().now();
        let answer = match self.send(&[line]).await {
            Ok(()) => self.answer(longer).await,
            Err(error) => Err(error),
        };
        (answer, Span { begun, ended: self.shared.borrow().now() })
    }

    /// Sends commands in one write, connecting first if necessary.
    pub(in crate::check) async fn send(&mut self, lines: &[impl AsRef<str>]) -> Result<(), CallError> {
        if std::mem::take(&mut self.has_failed) {
            sleep(BACK_OFF).await;
        }
        let conn = match self.conn.take() {
            Some(conn) => conn,
            None => self.connect().await.ok_or(CallError::Refused)?,
        };
        let mut out = Vec::new();
        for line in lines {
            let words: Vec<_> = line.as_ref().split(' ').map(str::as_bytes).collect();
            write_command(&words, &mut out);
        }
        let deadline = self.deadline();
        self.conn.insert(conn).send(&out, deadline).await.map_err(|error| self.broke(&error))
    }

    /// Reads the next reply, extending the timeout by `longer`.
    pub(in crate::check) async fn answer(&mut self, longer: Duration) -> Answer {
        let deadline = self.deadline() + longer;
        let read = self.conn.as_mut().ok_or(CallError::Unknown)?.value(deadline).await;
        self.take(read)
    }

    /// Classifies the result of a read, and counts it in the report if it is an error.
    pub(super) fn take(&mut self, read: io::Result<Value>) -> Answer {
        let value = read.map_err(|error| self.broke(&error))?;
        let Some(text) = value.as_error() else { return Ok(value) };
        self.has_failed = true;
        self.shared.borrow_mut().count_error(text);
        Err(if is_refusal(text.as_bytes()) { CallError::Refused } else { CallError::Unknown })
    }

    pub(super) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.borrow().options.timeout
    }

    async fn connect(&mut self) -> Option<Conn> {
        let address =
            self.node.clone().unwrap_or_else(|| self.shared.borrow().target(self.target).to_owned());
        Conn::connect(&address, CONNECT_MAX).await.map_err(|error| self.broke(&error)).ok()
    }

    fn broke(&mut self, error: &io::Error) -> CallError {
        *self = Self { has_failed: true, ..Self::new(self.shared, self.target + 1) };
        let mut shared = self.shared.borrow_mut();
        shared.report.connections_broken += 1;
        shared.count_error(&format!("connection: {error}"));
        if error.kind() == io::ErrorKind::TimedOut { CallError::TimedOut } else { CallError::Unknown }
    }
}

/// Derives the outcome of a write from its reply.
pub(super) fn outcome(answer: &Answer) -> WriteOutcome {
    match answer {
        Ok(_) => WriteOutcome::Done,
        Err(CallError::Refused) => WriteOutcome::Refused,
        Err(CallError::Unknown | CallError::TimedOut) => WriteOutcome::Unknown,
    }
}
