//! Events: what an operator needs to know afterwards, such as a lost node or a flush (`docs/internals/events.md`).
//!
//! Like the log, the [`Journal`] belongs to the process. Recording an event only changes memory, so no command waits for it.
//! The shell logs new events, stores them, and sends them to nodes.

mod changes;
mod journal;

pub use journal::{Episode, Journal};

use crate::clients::printable;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

/// Most bytes that an event keeps of a text that a client has chosen.
const TEXT_BYTES_MAX: usize = 256;

static JOURNAL: Mutex<Journal> = Mutex::new(Journal::new());

/// Locks the journal of this process. Workers need the lock too, so do no I/O while holding it.
pub fn journal() -> MutexGuard<'static, Journal> {
    JOURNAL.lock()
}

/// What an event is about. Each kind has its own room in a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// A node starts, stops, is lost or is back.
    Node,
    /// A process is slow, has a bad disk or clock, reaches no leader or has diverged; or the end of that.
    Unfit,
    /// Leaders have moved.
    Leaders,
    /// Replicas move, partitions split, or a partition restarts after a loss.
    Move,
    /// A backup has ended.
    Backup,
    /// A restore or an import starts or ends, or cuts over.
    Import,
    /// The start or the end of OOM.
    Memory,
    /// Connections are refused, or clients are disconnected.
    Clients,
    /// A script or a transaction meets a limit.
    Script,
    /// FLUSHALL, FLUSHDB or SWAPDB.
    Flush,
    /// Settings have changed.
    Settings,
    /// Users have changed.
    Users,
    /// Function libraries have changed.
    Functions,
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

impl EventKind {
    /// The name in JSON and in the log.
    pub fn name(self) -> String {
        format!("{self:?}").to_ascii_lowercase()
    }
}

/// Something that has happened, perhaps repeatedly. It never has a password, a hash of one, or a stored value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The first time by the source's clock, ms since 1970.
    pub time_ms: u64,
    /// The last time, by the same clock.
    pub last_ms: u64,
    /// How often the event has occurred.
    pub count: u64,
    /// What the event is about.
    pub kind: EventKind,
    /// Whether the event reports a problem.
    pub is_trouble: bool,
    /// What has happened. It names no user and no client.
    pub text: String,
    /// The process that has recorded the event.
    pub source: String,
    /// Tells apart the events of one source and time.
    pub number: u64,
    /// Seeing this needs the right to ACL LOG.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<Sender>,
}

/// The client or tool whose command has caused an event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// Empty for a tool on the peer port, which has no users.
    pub user: String,
    /// The client's address.
    pub address: String,
    /// The client's name, as set by CLIENT SETNAME.
    pub name: String,
    /// The users, libraries or settings that the command names.
    pub arguments: String,
}

impl Event {
    /// An event that has occurred once, and is no problem.
    pub fn new(kind: EventKind, text: impl Into<String>, time_ms: u64) -> Self {
        Self {
            time_ms,
            last_ms: time_ms,
            count: 1,
            kind,
            is_trouble: false,
            text: text.into(),
            source: String::new(),
            number: 0,
            client: None,
        }
    }

    /// An event that has occurred once, and reports a problem.
    pub fn trouble(kind: EventKind, text: impl Into<String>, time_ms: u64) -> Self {
        Self { is_trouble: true, ..Self::new(kind, text, time_ms) }
    }

    /// Adds who has sent the command.
    pub fn sent_by(mut self, user: &str, address: &str, name: &str) -> Self {
        let client = self.client.get_or_insert_default();
        [client.user, client.address, client.name] = [user, address, name].map(shortened);
        self
    }

    /// Adds the event to the journal of this process.
    pub fn record(self) {
        journal().record(self, false);
    }

    /// What all copies of an event share, whatever their counts. It orders events by time.
    pub fn id(&self) -> (u64, &str, u64) {
        (self.time_ms, &self.source, self.number)
    }

    /// The text, followed by the command's arguments and its sender.
    pub fn sentence(&self) -> String {
        let mut sentence = self.text.clone();
        if let Some(Sender { user, address, name, arguments }) = &self.client {
            let parts =
                [(": ", arguments), (", by user ", user), (", from ", address), (", client name ", name)];
            for (label, part) in parts.into_iter().filter(|(_, part)| !part.is_empty()) {
                sentence.extend([label, part]);
            }
        }
        sentence
    }

    /// Whether `other` says the same of the same client. A client that reconnects has another port, which is ignored.
    fn is_repeated_by(&self, other: &Self) -> bool {
        fn key(client: &Sender) -> [&str; 4] {
            let host = client.address.rsplit_once(':').unwrap_or_default().0;
            [&client.arguments, &client.name, &client.user, host]
        }
        self.text == other.text && self.client.as_ref().map(key) == other.client.as_ref().map(key)
    }
}

/// Cuts and escapes a text that a client has chosen.
pub(crate) fn shortened(text: impl AsRef<[u8]>) -> String {
    let bytes = text.as_ref();
    let mut text = printable(&bytes[..bytes.len().min(TEXT_BYTES_MAX + 1)]);
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text += "...";
    }
    text
}
