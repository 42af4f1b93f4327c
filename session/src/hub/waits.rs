//! Blocking commands. A *waiter* has a *place* in the line of each of its keys, at that key's leader.
//!
//! ```text
//!  begin --Enter--> waiting --offer--> claiming --element--> answered, or put back if the client is gone
//!                      ^                  |
//!                      +---- nil: Pass ---+
//! ```
//!
//! An offer is a hint. The [claim](claims) is an ordinary command, and a waiter has one at a time: so it gets one element, once,
//! whatever happens to offers. A waiter is looked at when something has come for it or its timer is due; all of them only
//! when a leader changes.

mod claims;
mod waiter;

pub use claims::{HUB_CLIENT, InternalCommand};

use super::{Caller, Hub, HubClients};
use crate::clients::Unblock;
use crate::commands::blocking::{Goal, Timeout, Wait};
use core::mem::take;
use ringfort_wire::hub::{HubEvent, HubRequest, WAIT_ENTRIES_BYTES_MAX};
use std::collections::{BTreeMap, BTreeSet};
use waiter::{WaitEntry, Waiter};

/// How long a partition that does not answer holds up a waiter's other keys and its timeout, µs. A failover takes less.
const PATIENCE_US: u64 = 1_000_000;
/// A place's number is its waiter's, followed by so many bits of its position.
const POSITION_BITS: u32 = 16;

const TOO_MANY: &str = "TRYAGAIN Too many clients are blocked; the command was not executed";
const NO_LEADER: &str = "CLUSTERDOWN A partition has no leader now; the command was not executed";
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// What becomes of a waiter that was looked at.
enum Next {
    /// It is looked at again by then, µs.
    Until(u64),
    Reply(Vec<u8>),
}

impl Next {
    fn error(text: &str) -> Self {
        Self::Reply(format!("-{text}\r\n").into_bytes())
    }
}

#[derive(Debug, Default)]
pub(super) struct Waits {
    /// By numbers that rise.
    waiters: BTreeMap<u64, Box<Waiter>>,
    by_client: BTreeMap<u64, u64>,
    last_waiter: u64,
    last_offer: u64,
    bytes: usize,
    /// Those to look at.
    woken: Vec<u64>,
    timers: BTreeSet<(u64, u64)>,
    /// Those whose offers wait for the end of CLIENT PAUSE. Meanwhile the offers lapse, and others get them.
    paused: BTreeSet<u64>,
    /// Partitions whose lines are gone, or can be entered again.
    moved: BTreeSet<u16>,
    /// Partitions that a waiter has found without a leader, and since when.
    unled_us: BTreeMap<u16, u64>,
    /// Whether the process is about to end.
    is_stopping: bool,
    claims: claims::Claims,
}

impl Waits {
    pub(super) fn next_timer_us(&self) -> u64 {
        self.timers.first().map_or(u64::MAX, |(at_us, _)| *at_us)
    }

    pub(super) fn term_changed(&mut self, partition: u16) {
        self.moved.insert(partition);
        self.unled_us.remove(&partition);
    }

    /// Takes what a leader tells of a place.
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
    /// Has the next turn look at a client's blocking command, if it has one: somebody may have ended it.
    pub fn wake_waiter(&mut self, client: u64) {
        self.waits.woken.extend(self.waits.by_client.get(&client));
    }

    /// Pops nothing from now on, so that the process can end once it [has no claims](Hub::has_claims).
    pub fn stop_claims(&mut self) {
        self.waits.is_stopping = true;
    }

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

    pub(super) fn serve_waiters(&mut self, clients: &mut impl HubClients) {
        if !self.waits.moved.is_empty() {
            self.waits.wake_moved();
        }
        self.settle_claims(clients);
        let waits = &mut self.waits;
        let due = waits.timers.iter().take_while(|(at_us, _)| *at_us <= self.now_us);
        waits.woken.extend(due.map(|(_, number)| number));
        if !waits.paused.is_empty() && !self.shared.is_paused() {
            waits.woken.extend(take(&mut waits.paused));
        }
        // The oldest enters and claims first.
        let mut woken = take(&mut waits.woken);
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|number| self.process_waiter(number, clients));
    }

    fn process_waiter(&mut self, number: u64, clients: &mut impl HubClients) {
        let Some(mut waiter) = self.waits.waiters.remove(&number) else { return };
        self.waits.timers.remove(&(waiter.timer_us, number));
        let Some(session) = clients.session(waiter.caller.client).filter(|session| !session.is_gone()) else {
            return self.dismiss(&waiter);
        };
        match self.decide(&mut waiter, session.blocking().unblocked()) {
            Next::Until(at_us) => {
                if waiter.is_settled {
                    session.blocking().begin();
                }
                waiter.timer_us = at_us;
                self.waits.timers.insert((at_us, number));
                self.waits.waiters.insert(number, waiter);
            }
            Next::Reply(reply) => {
                session.end_wait();
                self.dismiss(&waiter);
                waiter.caller.answer(&reply, clients);
            }
        }
    }

    fn decide(&mut self, waiter: &mut Waiter, unblocked: Option<Unblock>) -> Next {
        if let Some(reply) = waiter.take_reply() {
            return Next::Reply(reply);
        }
        self.enter(waiter);
        match waiter.claim {
            Some((_, until_us)) if self.now_us < until_us => return Next::Until(until_us),
            // What it brings after all is put back.
            _ => waiter.claim = None,
        }
        match unblocked {
            Some(Unblock::Error) if !waiter.has_stream_entries() => return Next::error(UNBLOCKED),
            Some(_) => return Next::Reply(waiter.last_reply()),
            None => {}
        }
        let awaited_until_us = |entry: &WaitEntry| {
            let unled_us = self.waits.unled_us.get(&entry.partition).copied().unwrap_or(u64::MAX);
            match waiter.wait.timeout {
                _ if entry.is_known => 0,
                Timeout::AtOnce => waiter.since_us + self.deadline_us,
                _ => waiter.since_us.min(unled_us) + PATIENCE_US,
            }
        };
        // Elements are taken by the order of the keys; streams are read when all are known to be sound.
        let choice = waiter.choice();
        let ahead = choice.filter(|_| !waiter.wait.is_of_streams()).unwrap_or(waiter.entries.len());
        let until_us = waiter.entries[..ahead].iter().map(awaited_until_us).max().unwrap_or(0);
        let misplaced =
            waiter.entries.iter().position(|entry| !entry.is_entered).filter(|_| self.home.is_some());
        if let Some(position) = misplaced {
            return self.probe_for_redirect(waiter, position);
        }
        waiter.probes = 0;
        if self.now_us < until_us {
            return Next::Until(until_us);
        }
        if waiter.wait.timeout == Timeout::AtOnce && waiter.entries.iter().any(|entry| !entry.is_known) {
            return Next::error(NO_LEADER);
        }
        let is_stopped = self.waits.is_stopping && matches!(waiter.wait.goal, Goal::Pop(_));
        if let Some(position) = choice.filter(|_| !is_stopped) {
            let is_paused = self.shared.all().pause().holds(waiter.wait.goal != Goal::Read, self.now_us);
            if !is_paused || !waiter.is_settled || waiter.has_stream_entries() {
                return self.claim(waiter, position);
            }
            self.waits.paused.insert(waiter.number);
        }
        waiter.is_settled = true;
        match waiter.end_us <= self.now_us || waiter.has_stream_entries() {
            true => Next::Reply(waiter.last_reply()),
            false => Next::Until(waiter.end_us),
        }
    }

    /// Takes the places that it lacks, and gives back the offers that it has tried.
    fn enter(&mut self, waiter: &mut Waiter) {
        let Waiter { number, wait, entries, since_us, .. } = waiter;
        for (i, entry) in
            entries.iter_mut().enumerate().filter(|(_, entry)| !entry.is_entered || entry.passes)
        {
            let (partition, id) = (entry.partition, *number << POSITION_BITS | i as u64);
            // A node's port serves only what the node leads.
            let is_near = |link| self.home.is_none() || self.links.node(link) == self.home.as_ref();
            let Some((link, office)) = self.leader(partition).filter(|(link, _)| is_near(*link)) else {
                self.waits.unled_us.entry(partition).or_insert(self.now_us);
                continue;
            };
            let enter = HubRequest::Enter {
                partition,
                office,
                id,
                waited_us: self.now_us - *since_us,
                is_first: !entry.is_known,
                need: wait.need(),
                database: wait.database,
                key: wait.key(i),
                group: wait.group(),
                after: wait.after(i),
            };
            self.links.send(link, &if entry.is_entered { HubRequest::Pass { partition, id } } else { enter });
            (entry.is_entered, entry.passes) = (true, false);
        }
    }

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
