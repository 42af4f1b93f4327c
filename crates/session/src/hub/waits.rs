//! Blocking commands such as BLPOP. Each is a *waiter*, with a *wait entry* in the wait queue of each of its keys, at
//! that key's leader.
//!
//! ```text
//!  begin --Enter--> waiting --offer--> claiming --element--> answered, or put back if the client is gone
//!                      ^                  |
//!                      +---- nil: Pass ---+
//! ```
//!
//! `Enter` and `Pass` are requests to the leader, which handles them in `crates/engine/src/worker/hubs/blocking.rs`. An *offer* is
//! the leader's message that a key has an element, and `Pass` gives an offer back.
//!
//! An offer is only a hint. The [claim](claims) that follows is an ordinary command, and a waiter takes the result of
//! one claim. It therefore gets one element, once, even if offers are lost or repeated.
//!
//! Nil says that every key was empty. So a waiter whose time is up answers an error if a key's leader has not said that, or has
//! fallen silent since.
//!
//! A waiter is processed when an event arrives for it or its timer is due. All waiters are scanned only when a leader
//! changes, or a fence begins.

mod claims;
mod fence;
mod waiter;

pub use claims::{HUB_CLIENT, InternalCommand};

use super::{Caller, Hub, HubClients};
use crate::Session;
use crate::acknowledge::{EarlierWrites, LOST};
use crate::clients::Unblock;
use crate::commands::blocking::{Goal, Timeout, Wait};
use crate::link::LANE_SILENCE_US;
use core::mem::take;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::error_reply;
use ringfort_ring::PartitionCount;
use ringfort_wire::hub::{HubEvent, HubRequest, WAIT_ENTRIES_BYTES_MAX};
use waiter::{WaitEntry, Waiter};

/// How long an unresponsive partition may delay a waiter's other keys, µs. A failover takes less.
const PATIENCE_US: u64 = 1_000_000;
/// Time between two checks whether the leaders of a waiter whose time is up are back, µs.
const LEADER_POLL_US: u64 = 20_000;
/// Longest time for which a claim holds back its client's invalidations, µs. They are promised within a second.
const INVALIDATION_DELAY_US: u64 = 100_000;
/// Time between two checks whether a save has ended, µs.
const SAVE_POLL_US: u64 = 10_000;
/// A wait entry's id is its waiter's number, followed by this many bits for the key's position in the command.
const POSITION_BITS: u32 = 16;

const TOO_MANY: &str = "TRYAGAIN Too many clients are blocked; the command was not executed";
const NO_LEADER: &str = "CLUSTERDOWN A partition has no leader now; the command was not executed";
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
const POP_IN_FLIGHT: &[u8] =
    b"-ERR outcome unknown: a pop was not confirmed in time; its element is put back unless this server ends first\r\n";

/// The result of processing a waiter.
enum Next {
    /// Keep waiting, and process the waiter again by this time, µs.
    Until(u64),
    Reply(Vec<u8>),
}

impl Next {
    fn error(text: &str) -> Self {
        Self::Reply(error_reply(text))
    }
}

#[derive(Debug, Default)]
pub(super) struct Waits {
    /// The waiters by number. Numbers increase, so the oldest waiter comes first.
    waiters: OrderedMap<u64, Box<Waiter>>,
    by_client: OrderedMap<u64, u64>,
    last_waiter: u64,
    last_offer: u64,
    bytes: usize,
    /// Numbers of the waiters to process in the next turn. May contain duplicates.
    woken: Vec<u64>,
    /// The wake-up time in µs and the number of each waiter.
    timers: OrderedSet<(u64, u64)>,
    /// Waiters that hold an offer but may not claim during CLIENT PAUSE. Meanwhile their offers lapse and go to other
    /// clients.
    paused: OrderedSet<u64>,
    /// Partitions whose leader term has ended or started, so that their wait entries must be registered again.
    moved: OrderedSet<u16>,
    /// Partitions that a waiter has found without a leader, with the time at which that was first noticed.
    leaderless_since_us: OrderedMap<u16, u64>,
    /// Whether the process is about to end.
    pub(super) is_stopping: bool,
    claims: claims::Claims,
    fence: Option<fence::Fence>,
}

impl Waits {
    pub(super) fn next_timer_us(&self) -> u64 {
        self.timers.first().map_or(u64::MAX, |(at_us, _)| *at_us)
    }

    pub(super) fn term_changed(&mut self, partition: u16) {
        self.moved.insert(partition);
        self.leaderless_since_us.remove(&partition);
    }

    /// Moves every wait entry to the child with its slot, where it must be registered again.
    pub(super) fn split(&mut self, partitions: PartitionCount) {
        for waiter in self.waiters.values_mut() {
            for (entry, slot) in waiter.entries.iter_mut().zip(&waiter.wait.slots) {
                entry.partition = partitions.of(*slot).0;
            }
        }
        (0..partitions.get()).for_each(|child| self.term_changed(child));
    }

    /// Applies a leader's event for the wait entry `id`, and wakes its waiter if that still exists.
    pub(super) fn apply_event(&mut self, id: u64, event: &HubEvent<'_>, now_us: u64) {
        let (number, position) = (id >> POSITION_BITS, (id % (1 << POSITION_BITS)) as usize);
        if let Some(waiter) = self.waiters.get_mut(&number) {
            self.last_offer += 1;
            waiter.receive(position, event, self.last_offer, now_us);
            self.woken.push(number);
        }
    }

    fn wake_moved(&mut self) {
        let moved = take(&mut self.moved);
        for (number, waiter) in &mut self.waiters {
            if waiter.lose_entries(&moved) {
                self.woken.push(*number);
            }
        }
    }
}

impl Hub {
    /// Schedules a client's blocking command, if it has one, for the next turn. Call it when the client may have left
    /// or been unblocked.
    pub fn wake_waiter(&mut self, client: u64) {
        self.waits.woken.extend(self.waits.by_client.get(&client));
    }

    /// Stops starting pops, so that the process can exit once it [has no claims](Hub::has_claims).
    pub fn stop_claims(&mut self) {
        self.waits.is_stopping = true;
    }

    /// Creates the waiter for a blocking command. [`Hub::serve_waiters`] then registers its keys.
    pub(super) fn wait(&mut self, caller: Caller, wait: Wait, clients: &mut impl HubClients) {
        let Some(partitions) = self.partitions else { return caller.fail(NO_LEADER, clients) };
        let waits = &mut self.waits;
        waits.last_waiter += 1;
        let waiter = Waiter::new(waits.last_waiter, caller, wait, partitions, self.now_us);
        if WAIT_ENTRIES_BYTES_MAX < waits.bytes + waiter.bytes {
            return caller.fail(TOO_MANY, clients);
        }
        waits.bytes += waiter.bytes;
        waits.by_client.insert(caller.client, waiter.number);
        waits.woken.push(waiter.number);
        waits.waiters.insert(waiter.number, Box::new(waiter));
    }

    /// Processes every waiter that has an event, a reply to its claim, a due timer or a new leader.
    pub(super) fn serve_waiters(&mut self, clients: &mut impl HubClients) {
        if !self.waits.moved.is_empty() {
            self.waits.wake_moved();
        }
        // Handle replies before timers, so that a waiter whose element has arrived does not time out.
        self.settle_claims(clients);
        let waits = &mut self.waits;
        let due = waits.timers.iter().take_while(|(at_us, _)| *at_us <= self.now_us);
        waits.woken.extend(due.map(|(_, number)| number));
        if !waits.paused.is_empty() && !self.shared.is_paused() {
            waits.woken.extend(take(&mut waits.paused));
        }
        // Process the oldest waiter first, so that it is first to enter the queues and to claim.
        let mut woken = take(&mut waits.woken);
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|number| self.process_waiter(number, clients));
    }

    fn process_waiter(&mut self, number: u64, clients: &mut impl HubClients) {
        let Some(mut waiter) = self.waits.waiters.remove(&number) else { return };
        self.waits.timers.remove(&(waiter.timer_us, number));
        // Never claim for a client that has gone. If a pop is already in flight, `settle_claims` puts its element back.
        let Some(session) = clients.session(waiter.caller.client).filter(|session| !session.is_gone()) else {
            return self.dismiss(&waiter);
        };
        let unblocked = session.connection.record.blocking.unblocked();
        let earlier_writes = match waiter.wait.goal.awaits_commits() {
            true => session.connection.acknowledgement.take_earlier_writes(),
            false => EarlierWrites::Committed,
        };
        let next = match earlier_writes {
            _ if let Goal::Save { number, is_background } = waiter.wait.goal => {
                let state = self.shared.all().save_state();
                let has_started = is_background && state.has_cut(number);
                match state.outcome(number) {
                    _ if has_started => Next::Reply(b"+Background saving started\r\n".to_vec()),
                    Some(outcome) => Next::Reply(crate::meta_requests::reply(&outcome)),
                    None => Next::Until(self.now_us + SAVE_POLL_US),
                }
            }
            // A claim that has begun was allowed, and what it has taken must reach the client.
            EarlierWrites::Committed
                if !waiter.has_claimed(self.now_us)
                    && let Some((rights, denial)) = session.connection.judge_wait(&waiter.wait) =>
            {
                Next::error(&session.connection.deny(&rights, &denial))
            }
            EarlierWrites::Committed => self.decide(&mut waiter, unblocked, session),
            EarlierWrites::Unconfirmed => self.await_commits(&mut waiter, unblocked),
            EarlierWrites::Lost => Next::error(LOST),
        };
        match next {
            Next::Until(mut at_us) => {
                if session.is_tracking() {
                    session.release_pushes();
                    // As in Redis, the reply comes before the invalidations that the command itself causes.
                    if waiter.claim.is_some() {
                        session.delay_pushes_for(waiter.caller.ticket);
                        at_us = at_us.min(self.now_us + INVALIDATION_DELAY_US);
                    }
                }
                // Show the client as blocked only once its first attempt has found nothing.
                if waiter.is_settled {
                    session.connection.record.blocking.begin();
                }
                waiter.timer_us = at_us;
                self.waits.timers.insert((at_us, number));
                self.waits.waiters.insert(number, waiter);
            }
            Next::Reply(reply) => {
                session.end_wait();
                self.dismiss(&waiter);
                // The client must not hear that nothing was taken: the element is put back only if this process lives
                // long enough.
                waiter.caller.answer(if waiter.is_popping() { POP_IN_FLIGHT } else { &reply }, clients);
            }
        }
    }

    /// Keeps a WAIT or WAITAOF waiting for writes that only a leader has acknowledged. The leaders are asked for further
    /// followers only afterwards, because they count from what is committed.
    fn await_commits(&self, waiter: &mut Waiter, unblocked: Option<Unblock>) -> Next {
        waiter.is_settled = true;
        match unblocked {
            Some(Unblock::Error) => Next::error(UNBLOCKED),
            None if self.now_us < waiter.end_us => Next::Until(waiter.end_us),
            _ if matches!(waiter.wait.goal, Goal::Disks(_) | Goal::Sync) => {
                Next::Reply(b"*2\r\n:0\r\n:0\r\n".to_vec())
            }
            _ => Next::Reply(b":0\r\n".to_vec()),
        }
    }

    /// Advances a waiter by one step: replies, starts a claim, or says how long to wait.
    fn decide(&mut self, waiter: &mut Waiter, unblocked: Option<Unblock>, session: &mut Session) -> Next {
        if let Some(reply) = waiter.take_reply() {
            return Next::Reply(reply);
        }
        self.enter(waiter);
        // A claim in flight takes priority over CLIENT UNBLOCK and the timeout, since it may already have popped an
        // element.
        match waiter.claim {
            Some((_, until_us)) if self.now_us < until_us => return Next::Until(until_us),
            // No claim, or one that is overdue. An overdue pop's element is put back if the waiter has ended by then.
            _ => waiter.claim = None,
        }
        match unblocked {
            // Stream entries that were already read must be delivered, even after CLIENT UNBLOCK ERROR.
            Some(Unblock::Error) if !waiter.has_stream_entries() => return Next::error(UNBLOCKED),
            Some(_) => return Next::Reply(waiter.last_reply()),
            None => {}
        }
        // Computes until when to wait for a leader's first answer about a key. A partition that has long had no leader
        // does not delay each new waiter again.
        let awaited_until_us = |entry: &WaitEntry| {
            let leaderless_since_us =
                self.waits.leaderless_since_us.get(&entry.partition).copied().unwrap_or(u64::MAX);
            match waiter.wait.timeout {
                _ if entry.is_known => 0,
                Timeout::AtOnce => waiter.since_us + self.deadline_us,
                _ => waiter.since_us.min(leaderless_since_us) + PATIENCE_US,
            }
        };
        // Pops honour the order of the keys, so wait for an answer about each key before the chosen one. Streams are
        // read only once all are known to be free of errors.
        let choice = waiter.choice(self.now_us);
        let ahead = choice.filter(|_| !waiter.wait.is_of_streams()).unwrap_or(waiter.entries.len());
        let until_us = waiter.entries[..ahead].iter().map(awaited_until_us).max().unwrap_or(0);
        // On a node's own port, a key that could not be registered is probably led by another node, and the client
        // needs a MOVED.
        let misplaced =
            waiter.entries.iter().position(|entry| !entry.is_entered).filter(|_| self.home.is_some());
        if let Some(position) = misplaced {
            return self.probe_for_redirect(waiter, position);
        }
        waiter.probes = 0;
        if self.now_us < until_us {
            return Next::Until(until_us);
        }
        // A command that does not block must not report "empty" for a key whose leader never answered. Nor may a read leave
        // out such a stream.
        let is_about_all_keys =
            waiter.wait.timeout == Timeout::AtOnce || waiter.wait.goal == Goal::Read && choice.is_some();
        if is_about_all_keys && waiter.entries.iter().any(|entry| !entry.is_known) {
            let until_us = waiter.since_us + self.deadline_us;
            return if self.now_us < until_us { Next::Until(until_us) } else { Next::error(NO_LEADER) };
        }
        // Start no pop during shutdown: its element would be lost if the process exited before the reply.
        let is_stopped = self.waits.is_stopping && waiter.wait.goal.has_put_back();
        if let Some(position) = choice.filter(|_| !is_stopped) {
            // A reply with this key's element could not tell of the overdue pop. The client's next command takes it.
            if waiter.is_popping() {
                return Next::Reply(POP_IN_FLIGHT.to_vec());
            }
            // The user may have lost the right to this key unnoticed. The session's signal wakes the waiter.
            if session.awaits_lease() && !waiter.has_stream_entries() {
                let is_lost = self.shared.all().has_lost_lease();
                return if is_lost {
                    Next::error(crate::session::lease::NO_LEASE)
                } else {
                    Next::Until(u64::MAX)
                };
            }
            // A split does not hold back the claim of a key that may be reserved. Commands wait behind that claim, and the
            // split waits for them.
            let is_paused = self.shared.is_paused_for_split() && !waiter.wait.may_use_reserved_keys()
                || self.shared.all().pause().holds(waiter.wait.goal != Goal::Read, self.now_us);
            // The pause holds back only waiters that were already blocked, not a first attempt or a reply that is half
            // collected.
            if !is_paused || !waiter.is_settled || waiter.has_stream_entries() {
                return self.claim(waiter, position, session);
            }
            self.waits.paused.insert(waiter.number);
            // As in Redis, a wait times out during CLIENT PAUSE whatever its keys have.
            if waiter.end_us <= self.now_us && !self.shared.is_paused_for_split() {
                return Next::Reply(waiter.last_reply());
            }
        }
        // Nothing can be claimed now. Reply if the time is up or some streams had entries; otherwise block.
        waiter.is_settled = true;
        if waiter.has_stream_entries() {
            return Next::Reply(waiter.last_reply());
        }
        match waiter.end_us <= self.now_us {
            true => self.time_out(waiter),
            false if let Some(error) = self.waits.fence.and_then(|fence| fence.error_for(waiter)) => {
                Next::error(error)
            }
            false => Next::Until(waiter.next_timer_us(self.now_us)),
        }
    }

    /// Ends a wait whose time is up, or waits a little longer for the leaders that must vouch for a nil.
    fn time_out(&self, waiter: &Waiter) -> Next {
        let is_about_keys = matches!(
            waiter.wait.goal,
            Goal::Pop(_) | Goal::Move | Goal::Read | Goal::ReadGroup { .. } | Goal::Lock
        );
        let is_in_doubt = |entry: &&WaitEntry| {
            let heard_us = self.leader(entry.partition).map(|(link, _)| self.links.received_us(link));
            !entry.is_empty || heard_us.is_none_or(|heard_us| heard_us + LANE_SILENCE_US <= self.now_us)
        };
        let doubted = waiter.entries.iter().filter(|_| is_about_keys).find(is_in_doubt);
        let Some(entry) = doubted.filter(|_| waiter.refusal().is_none() && !waiter.is_popping()) else {
            return Next::Reply(waiter.last_reply());
        };
        // A short timeout gets as long to see a new leader as any other command, unless the partition has long had none.
        let leaderless_since_us = self.waits.leaderless_since_us.get(&entry.partition).copied();
        let since_us = waiter.since_us.min(leaderless_since_us.unwrap_or(u64::MAX));
        match self.now_us < (waiter.end_us + PATIENCE_US).max(since_us + self.deadline_us) {
            true => Next::Until(self.now_us + LEADER_POLL_US),
            false => Next::error(NO_LEADER),
        }
    }

    /// Registers the wait entries that their leaders do not have yet, and passes on the offers whose claims found
    /// nothing.
    fn enter(&mut self, waiter: &mut Waiter) {
        let Waiter { number, wait, entries, since_us, .. } = waiter;
        for (i, entry) in
            entries.iter_mut().enumerate().filter(|(_, entry)| !entry.is_entered || entry.passes)
        {
            let (partition, id) = (entry.partition, *number << POSITION_BITS | i as u64);
            // A node's port serves only what the node leads.
            let is_near = |link| self.home.is_none() || self.links.node(link) == self.home.as_ref();
            // A worker that does not lead in this term drops the request.
            let Some((link, leader_term)) = self.leader(partition).filter(|(link, _)| is_near(*link)) else {
                self.waits.leaderless_since_us.entry(partition).or_insert(self.now_us);
                continue;
            };
            // `waited_us` tells a new leader how long this waiter has already waited.
            let enter = HubRequest::Enter {
                partition,
                leader_term,
                id,
                waited_us: self.now_us - *since_us,
                is_first: !entry.is_known,
                need: wait.need(),
                database: wait.database,
                key: wait.key(i),
                group: wait.group(),
                after: &wait.entry_after(i),
            };
            self.links.send(link, &if entry.is_entered { HubRequest::Pass { partition, id } } else { enter });
            (entry.is_entered, entry.passes) = (true, false);
        }
    }

    /// Releases a waiter's accounting and removes its entries from the leaders' wait queues.
    fn dismiss(&mut self, waiter: &Waiter) {
        self.waits.bytes -= waiter.bytes;
        self.waits.by_client.remove(&waiter.caller.client);
        self.waits.paused.remove(&waiter.number);
        for (i, &WaitEntry { partition, .. }) in
            (0..).zip(&waiter.entries).filter(|(_, entry)| entry.is_entered)
        {
            if let Some((link, _)) = self.leader(partition) {
                self.links
                    .send(link, &HubRequest::Leave { partition, id: waiter.number << POSITION_BITS | i });
            }
        }
    }
}
