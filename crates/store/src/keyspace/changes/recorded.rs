//! Changes in the form in which the store records them, which includes the events of documents and filters.
//!
//! [`Event`] is released and exhaustive, so it has no variants for those. They are a `Set` or a `Del` with their command.

use core::ops::Deref;

use ringfort_resp::Command;

use super::{Cause, Change, Event};
use crate::Store;

/// The bit of documents and filters in the mask of [`Store::record_changes`], next to those of the other classes.
pub const MODULE_CLASS: u16 = 1 << 9;

/// A change, with the command that has made it if Redis has that command in a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedChange {
    pub(super) change: Change,
    pub(crate) module_command: Option<Command>,
}

impl RecordedChange {
    /// The letter of the keyspace event's class, and its name. `None` for a write to a filter, which has no event.
    pub fn notification(&self) -> Option<(u8, &'static str)> {
        match self.module_command {
            None => Some((self.event.class().letter(), self.event.name())),
            Some(Command::JsonForget) => Some((b'd', Command::JsonDel.spec().name)),
            Some(command) => command.is_json().then(|| (b'd', command.spec().name)),
        }
    }
}

impl From<Change> for RecordedChange {
    fn from(change: Change) -> Self {
        Self { change, module_command: None }
    }
}

impl Deref for RecordedChange {
    type Target = Change;

    fn deref(&self) -> &Change {
        &self.change
    }
}

impl Cause {
    /// The command on a document or filter that `event` stands for. The expiry of a key that it meets is not its event.
    pub(super) fn module_command(self, event: Event) -> Option<Command> {
        match (self, event) {
            (Self::Command(command), Event::Set | Event::Del) if command.is_of_module() => Some(command),
            _ => None,
        }
    }
}

impl Store {
    /// Like [`Store::take_changes`], with the commands on documents and filters.
    #[doc(hidden)]
    pub fn take_recorded_changes(&mut self) -> Vec<RecordedChange> {
        self.changes.take_released()
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn documents_have_the_events_of_their_commands_and_filters_only_changes() {
        let mut session = Session::new();
        session.store.record_changes(u16::MAX);
        let set = Some((b'd', "json.set"));
        for (line, expected) in [
            ("JSON.SET j $ [1]", &[set][..]),
            ("JSON.SET j $ [1] NX", &[]),
            ("PEXPIRE j 1", &[Some((b'g', "expire"))]),
            ("JSON.SET j $ [2]", &[Some((b'x', "expired")), set]),
            ("JSON.FORGET j", &[Some((b'd', "json.del"))]),
            ("BF.ADD f item", &[None]),
            ("BF.ADD f item", &[]),
            ("DEL f", &[Some((b'g', "del"))]),
        ] {
            session.now_ms += 1;
            session.run(line);
            let changes = session.store.take_recorded_changes();
            assert_eq!(changes.iter().map(|it| it.notification()).collect::<Vec<_>>(), expected, "{line}");
        }
    }
}
