//! Answers SINTER and its kind over several partitions without a transaction, if their keys are small and at rest.
//!
//! The proxy reads a [copy](ringfort_wire::distributed::copied_keys) of each key. If all replies are [quiet](super::versions), the
//! copies were true at one moment, and the proxy executes the command on them. Otherwise it becomes a distributed transaction.

use super::{Gathering, Proxy};
use crate::gather::Join;
use ringfort_resp::{Command, ReplyWriter, level, reply};
use ringfort_session::{Answer, ClientCommand, Host as _, OwnedCommand, encode_command};
use ringfort_store::{ApplyContext, Store};
use ringfort_wire::ClusterMap;
use ringfort_wire::request::CommandBody;

/// Most keys, and most bytes of each. The proxy executes the command in one go, and a transaction copies only the smaller keys.
const KEYS_MAX: usize = 16;
const KEY_BYTES_MAX: u16 = 8 << 10;

/// Whether a command that needs several partitions is tried on copies of its keys.
pub(super) fn is_read_from_copies(command: &ClientCommand<'_>, map: &ClusterMap) -> bool {
    use Command as C;
    let is_of_sets = matches!(
        command.spec.command,
        C::SInter | C::SUnion | C::SDiff | C::SInterCard | C::ZInter | C::ZUnion | C::ZDiff | C::ZInterCard
    );
    is_of_sets
        && map.feature_level >= level::ONE_PARTITION
        && command.args.keys(command.spec).count() <= KEYS_MAX
}

impl Proxy {
    /// Asks for the copies. The client has sent nothing else that is unanswered, and sends nothing meanwhile.
    pub(super) fn read_copies(&mut self, id: u64, owned: OwnedCommand) {
        let (Some(client), Some(map)) = (self.clients.get_mut(id), self.upstream.map()) else { return };
        let command = owned.command();
        let export = |key: &[u8]| {
            let args = [key, &KEY_BYTES_MAX.to_le_bytes()];
            let mut body = encode_command(Command::Export, command.protocol, command.database(), &args);
            CommandBody::mark_for_version(&mut body);
            if command.is_no_touch {
                CommandBody::mark_no_touch(&mut body);
            }
            (map.partitions.of(command.implied_tags.slot_of(key)), body)
        };
        let reads: Vec<_> = command.args.keys(command.spec).map(export).collect();
        client.noted = self.heard.note(map.partitions.get());
        let mut gathering = Gathering::new(id, &command, Join::Each, reads.len());
        gathering.of_copies = Some(Box::new(owned));
        let gather = self.gatherings.insert(gathering);
        self.upstream.submit_reads(id, &mut client.last_writes, gather, reads);
    }

    /// Takes the `joined` replies to [`Self::read_copies`].
    pub(super) fn answer_from_copies(&mut self, id: u64, owned: OwnedCommand, joined: &[u8], is_torn: bool) {
        let (ticket, is_too_large) = (owned.command().ticket, joined.starts_with(b"-CROSSSLOT"));
        if joined.starts_with(b"-") && !is_too_large {
            return self.answer(id, ticket, Answer::Copied(joined));
        }
        let copies = reply::array_elements(joined).filter(|_| !is_torn);
        match copies.and_then(|copies| execute(&owned.command(), &copies)) {
            Some(reply) => self.answer(id, ticket, Answer::Copied(&reply)),
            None => {
                self.coordinate(id, owned, false);
                self.follow_coordinator();
            }
        }
    }
}

/// Executes a command on the replies to an `Export` of each of its keys.
fn execute(command: &ClientCommand<'_>, copies: &[&[u8]]) -> Option<Vec<u8>> {
    let (database, mut answer) = ([command.database()], Vec::new());
    let keys = command.args.keys(command.spec).zip(copies);
    let copied_keys: Vec<&[u8]> = keys
        .flat_map(|(key, copy)| [&database, key, reply::bulk_content(copy).unwrap_or_default()])
        .collect();
    // A key that its partition has found alive was alive at the common moment, so no copy expires here.
    let context = ApplyContext { log_time_ms: 0, seed: 0 };
    let (mut store, args) = (Store::new(0, 0), command.args.rest().collect::<Vec<_>>());
    store.select(command.database());
    let writer = &mut ReplyWriter::new(&mut answer, command.protocol);
    let task =
        store.apply_with_copied_keys(&context, command.spec.command, &args, &copied_keys, usize::MAX, writer);
    let elements = reply::array_elements(&answer).filter(|_| task.is_none())?;
    Some(reply::bulk_content(elements.first()?)?.to_vec())
}
