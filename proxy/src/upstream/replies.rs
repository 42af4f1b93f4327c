//! Handles what a node answers to a lane's request: a result, a part of a large one, or a refusal.

use super::sending::RETRY_BACKOFF_MAX_US;
use super::{Credit, Flight, Next, Origin, Outcome, Partition, Upstream, flight_key};
use crate::lane::{Call, What};
use crate::large_reply::LargeReply;
use bytes::Bytes;
use ringfort_session::link::LinkId;
use ringfort_wire::map::split::NOT_EXECUTED;
use ringfort_wire::request::NEEDS_LOG;
use ringfort_wire::request::ReplyPart;
use ringfort_wire::script::CROSSES_SLOTS;
use ringfort_wire::{FrameKind, Reply, Status, WireError, carried, frame};

/// Maximum number of command buffers that are kept for reuse.
const SPARES_MAX: usize = 1024;
/// Maximum capacity of a command buffer that is kept for reuse, in bytes. It covers a value of 1 KiB or a short MSET, for
/// which the allocator may otherwise set up and free a whole page each time.
const SPARE_BYTES_MAX: usize = 2 << 10;

impl Upstream {
    /// Handles a reply from a link, and returns its partition and its outcome. Duplicate and late replies are ignored.
    #[inline(always)]
    pub(crate) fn handle_reply(&mut self, link: LinkId, reply: &Reply<'_>) -> (u16, Outcome) {
        if self.flights.get(flight_key(reply.id)).is_none_or(|flight| flight.link != link) {
            return (0, Outcome::Nothing);
        }
        let Some(flight) = self.flights.remove(flight_key(reply.id)) else { return (0, Outcome::Nothing) };
        self.link_received(link);
        self.last_answered = (flight.sent_us, matches!(flight.what, What::Read(_)));
        // Any reply returns its credit, even one from an earlier round.
        if let Some(link) = self.link_mut(link) {
            if flight.is_waiting {
                link.end_waiting(&flight);
            }
            link.answered(&flight);
            if !link.starved.is_empty() {
                core::mem::take(&mut link.starved).into_iter().for_each(|p| self.make_ready(p));
            }
        }
        let Partition { lane, owners, .. } = &mut self.partitions[usize::from(flight.lane)];
        let is_current = lane.heard(flight.round, self.now_us);
        // A step that has outlasted its round counts too. Its answer is lost, and so would be those of its copies.
        if matches!(reply.status, Status::Done(_) | Status::Opened(_))
            && !(is_current && matches!(flight.what, What::Read(_)))
        {
            lane.time_commit(self.now_us.saturating_sub(flight.sent_us));
        }
        if is_current && flight.credit == Credit::Lone {
            lane.count_lone_reply();
        }
        // Do this for every round, and before `refuse` below, which checks whether any copy is still in doubt.
        if let What::Write { session, seq } | What::Skip { session, seq } = flight.what
            && is_disowned(reply.status)
        {
            lane.disown(session, seq);
        }
        let outcome = match (flight.what, reply.status) {
            (What::Open, Status::Opened(session)) => {
                lane.opened(session);
                self.succeed(&flight, is_current);
                Outcome::Nothing
            }
            // A result is valid whichever round it comes from, because the partition executes each seq only once.
            (What::Write { session, seq } | What::Skip { session, seq }, Status::Done(_)) => {
                let call = lane.settle(session, seq);
                self.succeed(&flight, is_current);
                self.deliver(call, reply.status)
            }
            (_, Status::Refused(error)) if error == NOT_EXECUTED || owners.len() > 1 => {
                self.handle_late_refusal(&flight, error, is_current)
            }
            (What::Read(number), Status::Done(NEEDS_LOG))
                if let Some(&origin @ Origin::Whole { .. }) = lane.reader(number) =>
            {
                // The client has sent nothing behind such a read, so it can go to the end of the lane.
                lane.settle_read(number).map(|call| lane.push_write(call));
                self.succeed(&flight, is_current);
                Outcome::NeedsLog(origin)
            }
            (What::Read(number), Status::Done(_) | Status::Refused(_)) => {
                let call = lane.settle_read(number);
                self.succeed(&flight, is_current);
                self.deliver(call, reply.status)
            }
            (What::Write { session, seq }, Status::Refused(_)) => {
                let call = lane.refuse(session, seq);
                let is_latest = is_current && flight.rewinds == lane.rewinds();
                if is_current && call.is_some() {
                    // Send the skip that replaces the write at once: the later writes are stuck behind its seq.
                    lane.rewind(seq);
                } else if is_latest {
                    // Another copy may still be executed, so the client cannot be given the error. Retry instead.
                    // The steps in flight are not sent again: behind a long script their copies would use up the link's credit.
                    self.fail_at_leader(flight.lane, flight.what, Next::Later);
                }
                self.deliver(call, reply.status)
            }
            // The current round already retries whatever an earlier round failed at.
            _ if !is_current => Outcome::Nothing,
            // The request was sent behind a rejected write, and the lane has already rewound to that write.
            (_, Status::Gap(_)) if flight.rewinds != lane.rewinds() => Outcome::Nothing,
            // The seq was the expected one, so this is no real gap: the session is full of unacknowledged replies.
            (What::Write { seq, .. }, Status::Gap(last)) if last.checked_add(1) == Some(seq) => {
                lane.session_full(seq);
                lane.wait_on(self.now_us, self.postponable_until_us.min(self.now_us + self.deadline_us));
                Outcome::Nothing
            }
            (what, status) => self.handle_refusal(flight.lane, what, status),
        };
        // The reply may have opened the window, freed the lane's share of credit or made room for blocked clients.
        let partition = &self.partitions[usize::from(flight.lane)];
        let owner = partition.owners.start;
        if !partition.lane.is_drained() || !partition.blocked.is_empty() {
            self.make_ready(flight.lane);
        }
        (owner, outcome)
    }

    fn succeed(&mut self, flight: &Flight, is_current: bool) {
        if is_current {
            self.partitions[usize::from(flight.lane)].lane.succeeded();
        }
    }

    /// Finishes a call, and keeps its buffer for reuse. `None` means that the client already has an answer.
    #[inline(always)]
    fn deliver(&mut self, call: Option<Call<Origin>>, status: Status<'_>) -> Outcome {
        let Some(Call { origin, mut body, .. }) = call else { return Outcome::Nothing };
        self.calls -= 1;
        if let (Status::Done(CROSSES_SLOTS), Origin::Whole { .. }) = (status, origin) {
            return Outcome::CrossesSlots(origin, body);
        }
        if body.capacity() <= SPARE_BYTES_MAX && self.spares.len() < SPARES_MAX {
            body.clear();
            self.spares.push(body);
        }
        Outcome::Deliver(origin)
    }

    /// Handles an unsuccessful reply of the current round.
    #[cold]
    fn handle_refusal(&mut self, p: u16, what: What, status: Status<'_>) -> Outcome {
        let partition = &mut self.partitions[usize::from(p)];
        match status {
            Status::NotLeader(hint) => {
                let hinted = self.nodes.iter().position(|node| node.id.0 == hint);
                let usable = hinted.filter(|n| Some(*n) != self.partitions[usize::from(p)].leader);
                // A leader that is not in our map means that the map is out of date.
                self.wants_map |= hinted.is_none() && !hint.is_empty();
                match usable.filter(|n| self.up_link(p, *n).is_some()) {
                    Some(n) => self.fail(p, Next::Node(n)),
                    None => self.fail(p, Next::Other),
                }
            }
            Status::NotHere(epoch) => {
                // The node has no replica of the partition. If its map is newer than ours, the replica has moved.
                self.wants_map |= self.map.as_ref().is_none_or(|map| map.epoch < epoch);
                self.fail(p, Next::Other);
            }
            Status::NoSession => return Outcome::Lost(self.lose_session(p)),
            // The partition has lost writes that it had answered. They are gone from the lane too, so resending cannot
            // close the gap.
            Status::Gap(last) if partition.lane.is_behind(last) => {
                return Outcome::Lost(self.lose_session(p));
            }
            // Even opening a session or a skip was refused, so the partition accepts no writes at all for now.
            Status::Refused(_) => {
                let resume_us = self.now_us + RETRY_BACKOFF_MAX_US;
                let calls = partition.lane.refuse_all(resume_us);
                // This does not count as a failure, which would throttle the reads too.
                partition.lane.restart_round(false);
                self.asleep.insert((resume_us, p));
                self.calls -= calls.len();
                return Outcome::DeliverAll(calls.into_iter().map(|call| call.origin).collect());
            }
            Status::Gap(_) => self.fail_at_leader(p, what, Next::Again),
            Status::Busy => self.fail_at_leader(p, what, Next::Later),
            // The outcome is unknown. Resending is safe, because the partition detects duplicates.
            Status::Retry => self.fail(p, Next::Other),
            // `Done` or `Opened` gets here only if it does not match the request, which means a faulty node.
            Status::Done(_) | Status::Opened(_) => self.fail(p, Next::Later),
        }
        Outcome::Nothing
    }

    /// Abandons the session of lane `p`, and returns the writes whose outcome is unknown.
    pub(super) fn lose_session(&mut self, p: u16) -> Vec<Origin> {
        let unknown = self.partitions[usize::from(p)].lane.lose_session();
        self.calls -= unknown.len();
        self.fail(p, Next::Again);
        unknown.into_iter().map(|call| call.origin).collect()
    }

    /// Whether the reply that `part` belongs to is still needed. It is not if the request was answered, timed out or
    /// resent, or if `is_there` says that its client has disconnected.
    pub(crate) fn is_waited_for(&self, part: &ReplyPart<'_>, is_there: impl FnOnce(Origin) -> bool) -> bool {
        let Some(flight) = self.flights.get(flight_key(part.id)) else { return false };
        let lane = &self.partitions[usize::from(flight.lane)].lane;
        match flight.what {
            What::Read(number) => lane.reader(number).copied().is_some_and(is_there),
            // The messages that a script published must be forwarded even if its client is gone, and only the first
            // part shows whether there are any. Otherwise cancel the reply, because other writes of the partition wait
            // behind it.
            What::Write { session, seq } => {
                let link = self.nodes[flight.link.node].links.get(usize::from(flight.link.worker));
                link.is_none_or(|link| link.large.is_some())
                    || carried::is_wrapped(part.bytes)
                    || lane.writer(session, seq).copied().is_some_and(is_there)
            }
            What::Open | What::Skip { .. } => true,
        }
    }

    /// Records that the reply to a request is large. For a write, the lane must then acknowledge it promptly.
    fn expect_large_reply(&mut self, request: u64) {
        if let Some(&Flight { lane, what: What::Write { .. }, .. }) = self.flights.get(flight_key(request)) {
            self.partitions[usize::from(lane)].lane.expect_large_reply();
        }
    }

    /// Discards a part of a large reply that is no longer needed, and asks the node not to send the rest.
    pub(crate) fn refuse_part(&mut self, id: LinkId, part: &ReplyPart<'_>) {
        self.expect_large_reply(part.id);
        let is_in_flight = self.flights.get(flight_key(part.id)).is_some_and(|flight| flight.link == id);
        let Some(link) = self.link_mut(id) else { return };
        link.large.take_if(|large| large.id() == part.id);
        // Acknowledge even a discarded part: the node limits the number of unacknowledged parts on a link.
        frame::put(&mut link.output, FrameKind::PartTaken, |_| ());
        if is_in_flight {
            frame::put(&mut link.output, FrameKind::RestUnwanted, |out| out.extend(part.id.to_le_bytes()));
        }
    }

    /// Stores and acknowledges a part of a large reply. Returns the pieces of the reply once it is complete.
    ///
    /// # Errors
    /// The part does not match the earlier parts.
    pub(crate) fn take_part(
        &mut self,
        id: LinkId,
        part: &ReplyPart<'_>,
    ) -> Result<Option<Vec<Bytes>>, WireError> {
        let is_delayed = self.delays_large_replies;
        let Some(link) = self.link_mut(id) else { return Ok(None) };
        let large = link.large.get_or_insert_with(|| LargeReply::new(part));
        if !large.take(part) {
            return Err(WireError::Malformed("part of a reply"));
        }
        match is_delayed {
            true => link.unacknowledged_parts += 1,
            false => frame::put(&mut link.output, FrameKind::PartTaken, |_| ()),
        }
        let Some(whole) = link.large.take_if(|large| large.is_whole()) else { return Ok(None) };
        self.expect_large_reply(part.id);
        Ok(Some(whole.into_pieces()))
    }
}

/// Whether a status guarantees that this copy of a write was not executed and never will be.
fn is_disowned(status: Status<'_>) -> bool {
    match status {
        Status::NotLeader(_) | Status::Gap(_) | Status::Busy | Status::Refused(_) | Status::NotHere(_) => {
            true
        }
        Status::Done(_) | Status::Retry | Status::NoSession | Status::Opened(_) => false,
    }
}
