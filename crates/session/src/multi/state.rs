//! A session's open transaction and its watched keys. CLIENT LIST and INFO show their sizes.

use super::transaction::Transaction;
use super::watched::Watched;
use crate::clients::Record;
use crate::connection::Connection;
use crate::{Args, Host};
use core::mem::take;
use core::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// The commands queued since MULTI; `None` outside a transaction.
    transaction: Option<Box<Transaction>>,
    watched: Watched,
}

impl Multi {
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.transaction.is_some()
    }

    #[inline]
    pub(crate) fn transaction(&self) -> Option<&Transaction> {
        self.transaction.as_deref()
    }

    #[inline]
    pub(crate) fn transaction_mut(&mut self) -> Option<&mut Transaction> {
        self.transaction.as_deref_mut()
    }

    #[inline]
    pub(crate) fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Bytes of the commands since MULTI.
    #[inline]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.transaction().map_or(0, |multi| multi.held_bytes)
    }

    /// Bytes of those commands and of the watched keys.
    #[inline]
    pub(crate) fn held_bytes(&self) -> usize {
        self.queued_bytes() + self.watched.bytes
    }

    pub(super) fn begin(&mut self, connection: &Connection, host: &dyn Host) {
        let mut multi = Box::new(Transaction::new(connection.database, host));
        multi.rights.clone_from(&connection.rights);
        self.transaction = Some(multi);
        self.record_queued(&connection.record);
    }

    /// Ends the transaction and stops watching, as EXEC, DISCARD and RESET do. Returns what there was.
    pub(crate) fn end(&mut self, record: &Record) -> (Option<Box<Transaction>>, Watched) {
        let Self { transaction, watched } = take(self);
        record.set_queued(None);
        record.watched_keys.store(0, Relaxed);
        (transaction, watched)
    }

    /// Checks a WATCH before the host gets it; see [`Watched::admit`].
    pub(crate) fn admit_watch(&mut self, args: Args<'_>) -> Result<(), &'static str> {
        self.watched.admit(args)
    }

    /// Takes the partitions' reply to WATCH, and returns the reply for the client.
    pub(crate) fn watch<'a>(
        &mut self,
        database: u8,
        keys: Vec<Vec<u8>>,
        answer: &'a [u8],
        record: &Record,
    ) -> &'a [u8] {
        let reply = self.watched.add(database, keys, answer);
        record.watched_keys.store(self.watched.len() as u64, Relaxed);
        reply
    }

    /// Publishes the size of the open transaction.
    pub(super) fn record_queued(&self, record: &Record) {
        record.set_queued(self.transaction().map(|multi| (multi.steps.len(), multi.held_bytes)));
    }
}
