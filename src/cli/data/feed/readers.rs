//! The table of the connections that have sent SYNC or PSYNC.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::Mutex;

/// Most readers of one feed.
pub(super) const READERS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Readers {
    /// By the number of their registration.
    pub(super) all: BTreeMap<u64, Reader>,
    registrations: u64,
    /// How many readers have got a copy.
    pub(super) copied: u64,
    /// How many have continued without one.
    pub(super) continued: u64,
    /// The highest offset at which the backlog could not be read.
    pub(super) unreadable: Option<u64>,
}

#[derive(Debug, Clone)]
pub(super) struct Reader {
    /// The port is the one that a replica has announced, or 0 for a tool.
    pub(super) address: SocketAddr,
    pub(super) phase: Phase,
    /// The replication id of the offsets; empty until the reader has one.
    pub(super) id: String,
    pub(super) sent: u64,
    pub(super) acknowledged: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    AwaitingCopy,
    Copying,
    Streaming,
}

/// A row of the table. Dropping this removes it.
pub(super) struct Registration<'a> {
    readers: &'a Mutex<Readers>,
    number: u64,
}

impl Reader {
    /// The offset that the reader has, as far as the feed knows. Tools need not acknowledge their true one.
    pub(super) fn offset(&self) -> u64 {
        self.acknowledged.filter(|offset| *offset > 1).unwrap_or(self.sent)
    }
}

impl Phase {
    /// The name in Redis's INFO.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::AwaitingCopy => "wait_bgsave",
            Self::Copying => "send_bulk",
            Self::Streaming => "online",
        }
    }
}

impl<'a> Registration<'a> {
    /// Adds a reader, unless the table is full.
    pub(super) fn new(readers: &'a Mutex<Readers>, address: SocketAddr) -> Option<Self> {
        let table = &mut *readers.lock();
        (table.all.len() < READERS_MAX).then(|| {
            let reader = Reader {
                address,
                phase: Phase::AwaitingCopy,
                id: String::new(),
                sent: 0,
                acknowledged: None,
            };
            table.registrations += 1;
            table.all.insert(table.registrations, reader);
            Self { readers, number: table.registrations }
        })
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Reader)) {
        self.readers.lock().all.entry(self.number).and_modify(change);
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.readers.lock().all.remove(&self.number);
    }
}
