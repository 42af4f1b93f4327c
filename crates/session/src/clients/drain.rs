//! Finds out when the writes that were in flight at a CLIENT PAUSE have been answered.

use super::{Clients, Record};
use core::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;

/// The connections of a port that may have a write in flight.
#[derive(Debug)]
pub struct Drain<'a> {
    clients: &'a Clients,
    records: Vec<Arc<Record>>,
}

impl<'a> Drain<'a> {
    /// Starts to watch all connections. The pause must have begun.
    pub fn begin(clients: &'a Clients) -> Self {
        let records = clients.records();
        records.iter().for_each(|record| record.may_have_writes.store(true, Relaxed));
        Self { clients, records }
    }

    /// Whether no write is left, or the pause is over. If not, the sessions are asked to look again.
    pub fn is_done(&mut self, now_us: u64) -> bool {
        let clients = self.clients;
        self.records
            .retain(|record| record.may_have_writes.load(Relaxed) && clients.record(record.id).is_some());
        self.records.iter().for_each(|record| clients.signal(record));
        self.records.is_empty() || !clients.pause().holds(true, now_us)
    }
}
