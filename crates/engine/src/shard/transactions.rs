//! What a replica does for distributed transactions outside the log: it answers the writes that have waited for a slot,
//! executes `Try` ([`tries`]), and ends what a dead proxy has begun ([`finisher`]). None of this is replicated.

pub(crate) mod announced;
mod exhausted;
pub(crate) mod finisher;
pub(super) mod overtaking;
pub(super) mod stats;
mod tries;

use super::backup::CommitPause;
use super::long::RunningTry;
use super::machine::Answers;
use super::machine::distributed::OpId;
use super::raft::TICK_MS;
use super::{Group, Machine, Origin, Ports};
use finisher::Finisher;
use ringfort_wire::request::Status;
use std::collections::BTreeMap;
use tries::Tries;

/// Ticks for which a former leader still expects to apply the waiting writes of its own clients.
const FOLLOWING_TICKS: u64 = 2000 / TICK_MS;

/// A replica's local state for distributed transactions.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The recipients of the replies to the writes and holds that wait for a slot.
    pub(super) waiting: BTreeMap<OpId, Origin>,
    /// Ticks for which this replica has had such recipients without leading.
    following_ticks: u64,
    /// The applied index when `following_ticks` last began.
    following_index: u64,
    pub(super) announced: announced::Announced,
    /// The number of the first queued batch that may have an [overtaking] step.
    steps_from_batch: Option<u64>,
    tries: Tries,
    finisher: Finisher,
    /// `Some` while a backup keeps this leader from committing.
    pub(super) pause: Option<CommitPause>,
    /// The bytes of the group's queue of writes, if it had only steps that end holds after its last addition; otherwise 0.
    pub(super) queued_step_bytes: usize,
}

/// Routes the outcomes of an entry's operations to their recipients.
pub(super) struct Recipients<'a, P> {
    /// The origin of each operation; empty unless this replica has proposed the entry.
    pub(super) origins: &'a mut [Origin],
    pub(super) waiting: &'a mut BTreeMap<OpId, Origin>,
    pub(super) ports: &'a mut P,
}

impl<P: Ports> Answers for Recipients<'_, P> {
    #[inline]
    fn answer(&mut self, position: usize, status: Status<'_>) {
        // Each origin is cleared as it is used, so none is answered twice.
        if let Some(origin) = self.origins.get_mut(position) {
            self.ports.reply(std::mem::replace(origin, Origin::None), status);
        }
    }

    fn postpone(&mut self, position: usize, id: OpId) {
        // A proxy has resent the write, and needs only the credit of the earlier copy back.
        if let Some(origin) = self.origins.get_mut(position)
            && let Some(earlier) = self.waiting.insert(id, std::mem::replace(origin, Origin::None))
        {
            self.ports.reply(earlier, Status::Retry);
        }
    }

    fn answer_late(&mut self, id: OpId, reply: &[u8]) {
        if let Some(origin) = self.waiting.remove(&id) {
            self.ports.reply(origin, Status::Done(reply));
        }
    }

    fn has_room(&self, id: OpId) -> bool {
        !self.ports.has_congested_links()
            || self.waiting.get(&id).is_none_or(|origin| !self.ports.is_congested(*origin))
    }
}

impl Group {
    /// Whether the partition has holds or decisions, or this replica owes an answer because of a transaction.
    #[inline]
    pub fn has_transactions(&self) -> bool {
        matches!(&self.cx.machine, Machine::Partition(machine) if machine.has_transactions())
            || !self.transactions.waiting.is_empty()
            || self.has_waiting_tries()
            || self.transactions.pause.is_some()
            || !self.transactions.announced.is_empty()
    }

    /// The recipients of the writes and reads that wait for a slot.
    pub(crate) fn waiting_for_slots(&self) -> impl Iterator<Item = Origin> {
        let writes = self.transactions.waiting.values().copied();
        writes.chain(self.reads.waiting_for_slots()).chain(self.transactions.announced.killers())
    }

    /// Lets time pass for the requests that wait because of a transaction.
    #[inline(never)]
    pub(super) fn age_transactions(&mut self, ticks: u64, ports: &mut impl Ports) {
        self.age_tries(ticks, ports);
        self.age_commit_pause(ticks, ports);
        self.age_announced(ticks, ports);
        let state = &mut self.transactions;
        if self.cx.raft.is_leader() || state.waiting.is_empty() {
            state.following_ticks = 0;
            return;
        }
        // A proxy asks the next leader. A client of the node's own port cannot, and would only learn that the outcome is
        // unknown. So it waits for this replica to apply its write, unless the replica seems to be cut off.
        if std::mem::replace(&mut state.following_index, self.cx.raft.applied_index())
            != self.cx.raft.applied_index()
        {
            state.following_ticks = 0;
        }
        state.following_ticks += ticks;
        let is_cut_off = state.following_ticks > FOLLOWING_TICKS;
        let given_up =
            state.waiting.extract_if(.., |_, origin| is_cut_off || matches!(origin, Origin::Link { .. }));
        given_up.for_each(|(_, origin)| ports.reply(origin, Status::Retry));
    }

    /// Answers all that waits because of a transaction, since the state is about to be replaced or dropped.
    pub(super) fn give_up_transactions(&mut self, running: Option<RunningTry>, ports: &mut impl Ports) {
        self.give_up_tries(running, ports);
        self.give_up_announced(ports);
        self.transactions.pause.take().into_iter().for_each(|pause| pause.give_up(ports));
        for origin in std::mem::take(&mut self.transactions.waiting).into_values() {
            ports.reply(origin, Status::Retry);
        }
    }
}
