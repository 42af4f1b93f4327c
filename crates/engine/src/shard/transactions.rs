//! What a replica does for distributed transactions outside the log: it answers the writes that have waited for a slot,
//! executes `Try` ([`tries`]), and ends what a dead proxy has begun ([`finisher`]). None of this is replicated.

pub(crate) mod announced;
mod exhausted;
pub(crate) mod finisher;
mod foreseen;
pub(super) mod overtaking;
mod tries;

use super::backup::CommitPause;
use super::long::RunningTry;
use super::machine::distributed::OpId;
use super::machine::{Answers, PartitionMachine};
use super::raft::TICK_MS;
use super::reads::ExecutedReads;
use super::{Context, Group, Origin, Ports, Submission};
use crate::clock::Now;
use finisher::{Finisher, FinisherRequest};
use ringfort_cluster::node_report::ProxyScript;
use ringfort_ordered::OrderedMap;
use ringfort_ring::PartitionId;
use ringfort_store::Store;
use ringfort_wire::distributed::{Announcement, AttemptId, HoldReport, Step, StepAnswer};
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::Status;
use tries::Tries;
pub(super) use tries::resume_try;

/// Ticks for which a former leader still expects to apply the waiting writes of its own clients.
const FOLLOWING_TICKS: u64 = 2000 / TICK_MS;

/// A replica's local state for distributed transactions.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The recipients of the replies to the writes and holds that wait for a slot.
    waiting: OrderedMap<OpId, Origin>,
    /// Ticks for which this replica has had such recipients without leading.
    following_ticks: u64,
    /// The applied index when `following_ticks` last began.
    following_index: u64,
    announced: announced::Announced,
    tries: Tries,
    finisher: Finisher,
    /// `Some` while a backup keeps this leader from committing.
    pause: Option<CommitPause>,
}

/// Routes the outcomes of an entry's operations to their recipients.
pub(super) struct Recipients<'a, P> {
    /// The origin of each operation; empty unless this replica has proposed the entry.
    origins: &'a mut [Origin],
    waiting: &'a mut OrderedMap<OpId, Origin>,
    ports: &'a mut P,
}

impl<P: Ports> Answers for Recipients<'_, P> {
    #[inline]
    fn answer(&mut self, position: usize, status: Status<'_>) {
        // Each origin is cleared as it is used, so none is answered twice.
        if let Some(origin) = self.origins.get_mut(position) {
            self.ports.reply(std::mem::replace(origin, Origin::None), status);
        }
    }

    fn report_costs(&mut self, position: usize, store: &Store) {
        if let Some(origin) = self.origins.get(position) {
            self.ports.report_costs_for(*origin, store);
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

impl Transactions {
    /// The recipients of an entry's replies. `origins` is empty unless this replica has proposed the entry.
    #[inline]
    pub(super) fn recipients<'a, P>(
        &'a mut self,
        origins: &'a mut [Origin],
        ports: &'a mut P,
    ) -> Recipients<'a, P> {
        Recipients { origins, waiting: &mut self.waiting, ports }
    }

    /// The recipient of the reply to a write or hold that waits for a slot.
    pub(super) fn origin_of(&self, id: OpId) -> Option<Origin> {
        self.waiting.get(&id).copied()
    }

    /// Lets the copy of a write or hold that already waits for a slot get its reply. Returns whether `write` is such a copy.
    ///
    /// After `Busy` a proxy resends its whole lane. If these copies were queued, they could fill the queue again each time,
    /// and keep out for ever the write that was turned away.
    #[inline]
    pub(super) fn takes_copy(
        &mut self,
        cx: &Context,
        write: &Submission<'_>,
        ports: &mut impl Ports,
    ) -> bool {
        if self.waiting.is_empty() || write.session == 0 {
            return false;
        }
        let id = cx.partition().and_then(|machine| machine.waiting_write(write.session, write.seq));
        let Some(origin) = id.and_then(|id| self.waiting.get_mut(&id)) else { return false };
        ports.reply(std::mem::replace(origin, write.origin), Status::Retry);
        true
    }

    /// Holds a step back if it is a `Commit`, and a backup has paused those. Returns whether it did.
    pub(super) fn delays(&mut self, step: &Submission<'_>) -> bool {
        self.pause.as_mut().is_some_and(|pause| pause.keep(step))
    }

    /// Whether the partition has holds or decisions, or this replica owes an answer because of a transaction.
    #[inline]
    pub(super) fn has_any(&self, cx: &Context) -> bool {
        cx.partition().is_some_and(PartitionMachine::has_transactions)
            || !self.waiting.is_empty()
            || self.has_waiting_tries()
            || self.pause.is_some()
            || !self.announced.is_empty()
    }

    /// Answers all that waits because of a transaction, since the state is about to be replaced or dropped.
    pub(super) fn give_up(&mut self, cx: &mut Context, running: Option<RunningTry>, ports: &mut impl Ports) {
        self.give_up_tries(cx, running, ports);
        self.give_up_announced(cx, ports);
        self.pause.take().into_iter().for_each(|pause| pause.give_up(ports));
        for origin in std::mem::take(&mut self.waiting).into_values() {
            ports.reply(origin, Status::Retry);
        }
    }
}

impl Group {
    /// Whether the partition has holds or decisions, or this replica owes an answer because of a transaction.
    #[inline]
    pub fn has_transactions(&self) -> bool {
        self.transactions.has_any(&self.cx)
    }

    /// The recipients of the writes and reads that wait for a slot.
    pub(crate) fn waiting_for_slots(&self) -> impl Iterator<Item = Origin> {
        let writes = self.transactions.waiting.values().copied();
        writes.chain(self.reads.waiting_for_slots()).chain(self.transactions.announced.killers())
    }

    /// Lets time pass for the requests that wait because of a transaction.
    #[inline(never)]
    pub(super) fn age_transactions(&mut self, ticks: u64, ports: &mut impl Ports) {
        self.transactions.age_tries(&self.cx, ticks, ports);
        if self.delays_batches() && self.has_inflight() {
            self.answer_foreseen_orders(ports);
        }
        let is_leader = self.cx.raft.is_leader();
        if self.transactions.pause.as_mut().is_some_and(|pause| pause.tick(ticks) || !is_leader) {
            self.resume_commits(ports);
        }
        self.transactions.age_announced(&self.cx, ticks, ports);
        let state = &mut self.transactions;
        if is_leader || state.waiting.is_empty() {
            state.following_ticks = 0;
            return;
        }
        // A proxy asks the next leader. A client of the node's own port cannot, and would only learn that the outcome is
        // unknown. So it waits for this replica to apply its write, unless the replica seems to be cut off.
        let applied = self.cx.raft.applied_index();
        if std::mem::replace(&mut state.following_index, applied) != applied {
            state.following_ticks = 0;
        }
        state.following_ticks += ticks;
        let is_cut_off = state.following_ticks > FOLLOWING_TICKS;
        let given_up =
            state.waiting.extract_if(.., |_, origin| is_cut_off || matches!(origin, Origin::Link { .. }));
        given_up.for_each(|(_, origin)| ports.reply(origin, Status::Retry));
    }

    pub(crate) fn queue_try(
        &mut self,
        origin: Origin,
        step: &Step<'_>,
        is_after_queued: bool,
        ports: &mut impl Ports,
    ) {
        self.transactions.queue_try(&mut self.cx, origin, step, is_after_queued, ports)
    }

    /// Sets the error for transactions that would write to this partition; `None` admits them.
    pub(crate) fn refuse_tried_writes(&mut self, error: Option<&'static [u8]>) {
        self.cx.writes.refusal = error;
    }

    #[inline]
    pub(crate) fn has_waiting_tries(&self) -> bool {
        self.transactions.has_waiting_tries()
    }

    pub(crate) fn serve_tries(&mut self, ports: &mut impl Ports, executed: &mut ExecutedReads) {
        self.transactions.serve_tries(&mut self.cx, &mut self.memory, ports, executed)
    }

    pub(crate) fn hear_of(&mut self, ids: &[AttemptId]) {
        self.transactions.hear_of(ids)
    }

    pub(crate) fn finish_transactions(
        &mut self,
        passed_ms: u64,
        now: Now,
        send: impl FnMut(FinisherRequest, Vec<u8>),
    ) {
        self.transactions.finish_transactions(&mut self.cx, passed_ms, now, send)
    }

    pub(crate) fn finisher_answered(&mut self, request: FinisherRequest, answer: Option<StepAnswer<'_>>) {
        self.transactions.finisher_answered(&mut self.cx, &mut self.leadership, request, answer)
    }

    #[inline]
    pub(crate) fn needs_finisher(&self) -> bool {
        self.transactions.needs_finisher(&self.cx)
    }

    pub(crate) fn take_announcement(
        &mut self,
        origin: Origin,
        last: Announcement,
        now: Now,
        ports: &mut impl Ports,
    ) {
        self.transactions.take_announcement(&self.cx, origin, last, now, ports)
    }

    pub(crate) fn proxy_scripts(&self) -> impl Iterator<Item = ProxyScript> {
        self.transactions.proxy_scripts(&self.cx)
    }

    pub(crate) fn report_long_holds(
        &mut self,
        partition: PartitionId,
        links: &[u64],
        send: impl FnMut(u64, &HoldReport) -> bool,
    ) {
        self.transactions.report_long_holds(&self.cx, &self.reads, partition, links, send)
    }

    /// Whether [`Group::report_long_holds`] may have anything to do.
    pub(crate) fn has_announced(&self) -> bool {
        !self.transactions.announced.is_empty()
    }

    /// Starts a pause, if this replica leads. A pause that is running does not get longer.
    pub(crate) fn pause_commits(&mut self) {
        if self.cx.raft.is_leader() {
            self.transactions.pause.get_or_insert_default();
        }
    }

    /// Ends the pause, and queues the steps that it has held back.
    pub(crate) fn resume_commits(&mut self, ports: &mut impl Ports) {
        for (origin, body) in self.transactions.pause.take().into_iter().flat_map(CommitPause::into_steps) {
            let step = Submission::without_session(origin, &body);
            self.write(OpKind::Command, step, ports);
        }
    }
}
