//! The changes of documents and filters, whose commands Redis has in modules. Each is a `Set` or a `Del` with its command.

use ringfort_resp::Command;

use super::{Cause, Change, Event};

/// The bit of documents and filters in the mask of [`Store::record_changes`], next to those of the other classes.
pub const MODULE_CLASS: u16 = 1 << 9;

impl Change {
    /// The letter of the keyspace event's class, and its name. `None` for a write to a filter, which has no event.
    pub fn notification(&self) -> Option<(u8, &'static str)> {
        match self.module_command {
            None => Some((self.event.class().letter(), self.event.name())),
            Some(Command::JsonForget) => Some((b'd', Command::JsonDel.spec().name)),
            Some(command) => command.is_json().then(|| (b'd', command.spec().name)),
        }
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
            let changes = session.store.take_changes();
            assert_eq!(changes.iter().map(|it| it.notification()).collect::<Vec<_>>(), expected, "{line}");
        }
    }
}
