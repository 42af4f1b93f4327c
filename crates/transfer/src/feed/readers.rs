//! The table of the connections that have sent SYNC or PSYNC.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;

/// Most readers of one feed.
pub(super) const READERS_MAX: usize = 16;
/// Longest wait of a replica whose copies keep failing.
const COPY_DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Readers {
    /// By the number of their registration.
    pub(super) all: OrderedMap<u64, Reader>,
    registrations: u64,
    /// How many readers have got a copy.
    pub(super) copied: u64,
    /// How many have continued without one.
    pub(super) continued: u64,
    /// The highest offset at which the backlog could not be read.
    pub(super) unreadable: Option<u64>,
    /// How many copies each replica has got since its last acknowledgement.
    unloaded_copies: OrderedMap<SocketAddr, u32>,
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

impl Readers {
    /// How long a reader must wait for a copy. A replica that cannot load one asks for the next at once, and each reads the
    /// whole cluster.
    pub(super) fn copy_delay(&self, address: SocketAddr) -> Option<Duration> {
        let copies = self.unloaded_copies.get(&address).filter(|copies| **copies > 1)?;
        Some(Duration::from_secs(2_u64.saturating_pow(copies - 1)).min(COPY_DELAY_MAX))
    }

    pub(super) fn count_copy(&mut self, address: SocketAddr) {
        self.copied += 1;
        if address.port() != 0 {
            *self.unloaded_copies.entry(address).or_default() += 1;
        }
        if self.unloaded_copies.len() > READERS_MAX {
            self.unloaded_copies.retain(|other, _| *other == address);
        }
    }

    pub(super) fn note_loaded(&mut self, address: SocketAddr) {
        self.unloaded_copies.remove(&address);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_loads_no_copy_waits_for_the_next() {
        let [tool, replica] = [0, 6379].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut readers = Readers::default();
        for seconds in [0, 2, 4, 8, 16, 32, 60] {
            readers.count_copy(tool);
            readers.count_copy(replica);
            assert_eq!(readers.copy_delay(replica).unwrap_or_default().as_secs(), seconds);
        }
        readers.note_loaded(replica);
        assert_eq!([tool, replica].map(|address| readers.copy_delay(address)), [None; 2]);
    }
}
