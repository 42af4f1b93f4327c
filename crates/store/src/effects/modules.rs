//! The effects of writes to JSON documents and Bloom filters.
//!
//! No such write is its own effect: another server refuses or misreads some of our paths, and sizes filters by its own defaults.

use ringfort_json::Difference;
use ringfort_resp::Command;

use super::{EffectLog, rules::Finished, values::Wanted};
use crate::{
    Name, Store,
    commands::{self, CopyOptions},
    record::Kind,
    types::value::Value,
};

/// The smallest node of a document that holds all changes of the running command.
#[derive(Debug)]
pub(super) struct ChangedNode {
    path: Vec<u8>,
    stored: Vec<u8>,
}

impl Store {
    /// Tells that the running command has changed only one node of a large document.
    pub(crate) fn record_json_change(&mut self, name: Name<'_>, Difference { path, node }: Difference) {
        let document = self.effects.as_ref().and_then(|_| self.record_of(name));
        let stored = document.map(|document| document.stored()[node].to_vec());
        if let Some((log, stored)) = self.effects.as_mut().zip(stored) {
            log.changed_nodes.insert(name.key.to_vec(), ChangedNode { path, stored });
        }
    }

    /// The stored size of a filter, which grows with each layer. `None` if the key holds none.
    pub(super) fn filter_len(&self, database: u8, key: &[u8]) -> Option<usize> {
        self.record_of(Name { key, database })?.flat(Kind::Bloom).ok().map(<[u8]>::len)
    }
}

impl Finished<'_> {
    pub(super) fn record_document(&self, log: &mut EffectLog, key: &[u8]) {
        match log.changed_nodes.remove(key) {
            Some(ChangedNode { path, stored }) => {
                self.record_from(log, key, Value::Stored(Kind::Json, &stored), Wanted::Node { path });
            }
            None => self.record_value(log, key),
        }
    }

    pub(super) fn record_additions(&self, log: &mut EffectLog, key: &[u8]) {
        if log.filter_len != self.store.filter_len(self.database, key) {
            return self.record_value(log, key);
        }
        // An item that a full filter has refused must not be sent, or the replica would count an error.
        let answers = self.reply.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"*"));
        let items = commands::bloom::items(self.command, self.args).iter().zip(answers);
        let added = items.filter(|(_, answer)| matches!(*answer, b":1\r" | b"#t\r")).map(|(item, _)| item);
        log.writer(self.database).put_listed(Command::BfMAdd, key, added);
    }

    /// Redis refuses to copy a filter, so it gets the new key's value instead.
    pub(super) fn record_copy(&self, log: &mut EffectLog) {
        if let [_, target, options @ ..] = self.args
            && let Ok(CopyOptions { database, .. }) =
                CopyOptions::parse(options, self.database, self.store.rules)
            && self.store.filter_len(database, target).is_some()
        {
            Self { database, ..*self }.record_value(log, target);
        } else {
            self.record_itself(log);
        }
    }
}
