//! Counts changed keys and elements as Redis does for its save points and `rdb_changes_since_last_save`.
//!
//! A command counts as one change if it has a keyspace event, and as more if it changes the length of a collection by
//! more. A command that changes several keys, or elements in place, reports its own number. Expiry and eviction do not
//! count. The count is local to this replica, and never enters a digest, a snapshot or a reply.

use core::cell::Cell;

use super::Store;

/// The changes since [`Store::take_change_count`].
#[derive(Debug, Clone, Default)]
pub(crate) struct ChangeCount {
    of_earlier_commands: Cell<u64>,
    of_command: Cell<u64>,
}

impl ChangeCount {
    #[inline]
    pub(crate) fn begin_command(&self) {
        self.of_earlier_commands.update(|count| count + self.of_command.take());
    }

    /// Reports that the current command has made at least this many changes in all.
    #[inline]
    pub(crate) fn raise_to(&self, changes: usize) {
        self.of_command.update(|count| count.max(changes as u64));
    }

    /// Reports that the current command does not count, although it has an event.
    pub(crate) fn leave_out_command(&self) {
        self.of_command.set(0);
    }
}

impl Store {
    /// The number of keys and elements that commands have changed since the last call. While a rollback may still take
    /// changes back, they wait for a later call.
    #[inline]
    pub fn take_change_count(&self) -> u64 {
        let ChangeCount { of_earlier_commands, of_command } = &self.changes.count;
        if self.is_undo_open() { 0 } else { of_earlier_commands.take() + of_command.take() }
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn neither_a_rollback_nor_an_expiry_counts() {
        let mut session = Session::new();
        session.run("SET k 1 PX 5");
        session.store.undo_begin();
        session.run("SADD s a b c");
        assert_eq!(session.store.take_change_count(), 0);
        while !session.store.undo_roll_back(1) {}
        assert_eq!(session.store.take_change_count(), 1);
        session.now_ms += 5;
        session.run("GET k");
        assert_eq!(session.store.take_change_count(), 0);
    }
}
