//! `Follow` sets the partition's [following](ringfort_wire::following) databases.
//!
//! The command waits for all slots, as FLUSHALL does. So the set never changes between the `Try` and the `Run` of a
//! transaction.

use super::{MALFORMED, PartitionMachine};
use ringfort_resp::ReplyWriter;
use ringfort_wire::WireError;
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::request::CommandBody;

pub(super) const ENDED_IMPORT: &str = "ERR the database is not following an import with this id";

impl PartitionMachine {
    /// The version of the set of following databases; 0 if none was ever logged.
    pub fn following_version(&self) -> u64 {
        self.following_version
    }

    /// Whether a command comes from an import that has lost its databases. Such an import may only have been stalled, and
    /// its writes would repeat those of the import that has replaced it.
    #[inline]
    pub(super) fn is_of_ended_import(&self, body: &CommandBody<'_>) -> bool {
        body.is_import() && self.import_writers >> body.import_mark() & 1 == 0
    }

    /// The error for a `Hold` of an import that must not join the queues.
    pub(super) fn refusal_of_import_hold(&self, hold: &[u8]) -> Option<&'static str> {
        let body = CommandBody::decode(hold).ok().filter(CommandBody::is_import)?;
        // A hold behind a waiting `Follow` would be granted after that command may have ended its import.
        let is_early =
            || self.queues.has_waiting_follow().then_some("TRYAGAIN The following databases are changing");
        if self.is_of_ended_import(&body) { Some(ENDED_IMPORT) } else { is_early() }
    }

    /// From level 8 on, appends the number of places (1 byte), and for each its database (1), its
    /// length (4) and its bytes.
    pub(super) fn encode_import_places(&self, out: &mut Vec<u8>) {
        if self.rules.has_import_places() {
            out.push(self.store.import_places().len() as u8);
            for (database, place) in self.store.import_places() {
                out.push(*database);
                put_bytes(out, place);
            }
        }
    }

    pub(super) fn decode_import_places(&mut self, r: &mut Reader<'_>) -> Result<(), WireError> {
        if self.rules.has_import_places() {
            let places = (0..r.u8()?).map(|_| Ok((r.u8()?, Box::<[u8]>::from(r.bytes()?))));
            self.store.set_import_places(places.collect::<Result<_, WireError>>()?);
        }
        Ok(())
    }

    #[cold]
    pub(super) fn apply_follow(&mut self, args: &[&[u8]], reply: &mut ReplyWriter<'_>) {
        let [version, state] = *args else { return reply.error(MALFORMED) };
        let mut state = Reader::new(state, "following databases");
        let (Ok(version), Ok(databases), Ok(writers)) = (version.try_into(), state.u32(), state.u64()) else {
            return reply.error(MALFORMED);
        };
        let loading = state.u32().unwrap_or(0);
        let restoring = state.u32().ok().filter(|_| self.rules.has_restore_claims());
        // The leader's map may be older than the sender's, and a snapshot of a lower level would forget the set.
        if loading != 0 && !self.rules.has_loading_databases() {
            return reply.error("TRYAGAIN The feature level is changing");
        }
        // The sender's map may be older than that of an earlier leader or proxy.
        if u64::from_le_bytes(version) > self.following_version {
            self.following_version = u64::from_le_bytes(version);
            self.store.set_following(databases);
            self.import_writers = writers;
            self.store.set_loading(loading);
            self.store.set_restoring(restoring.unwrap_or(0));
        }
        reply.ok();
    }
}
