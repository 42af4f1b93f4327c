//! What a leader knows of the transactions that have executed in proxies for long (`docs/internals/long-holds.md`).
//!
//! It reports their slots to all proxies, shows their scripts, and passes SCRIPT KILL on to them. None of this is
//! replicated: a new leader learns it from the next announcements.
//!
//! # Invariants
//! - A kill is answered as done only after the script's proxy has confirmed that it will never commit.

use super::Transactions;
use super::exhausted::Exhausted;
use crate::clock::Now;
use crate::shard::raft::TICK_MS;
use crate::shard::reads::{READS_MAX, Reads};
use crate::shard::scripts::KILLED;
use crate::shard::{Context, Machine, Origin, Ports};
use ringfort_cluster::node_report::ProxyScript;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::{PartitionId, Slot};
use ringfort_wire::distributed::{Announcement, AttemptId, ExecutionState, HoldReport};
use ringfort_wire::request::{SESSION_WINDOW, Status};
use ringfort_wire::working::Overdue;

/// Ticks without an announcement after which a transaction is forgotten.
const SILENCE_TICKS: u64 = 2000 / TICK_MS;
/// Most transactions that a leader knows of. Further ones run unseen.
const TRANSACTIONS_MAX: usize = 4096;
/// Most kills that wait for a proxy. Further ones are answered `Busy`.
const KILLS_MAX: usize = 256;
/// Most scripts that a partition shows to operators.
const SHOWN_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Announced {
    running: OrderedMap<AttemptId, Running>,
    kills: Vec<Kill>,
    exhausted: Exhausted,
    /// Whether the last reports named any slot.
    has_reported_slots: bool,
    /// The link and the id of each waiting request that a report has named.
    reported: OrderedSet<(u64, u64)>,
}

#[derive(Debug)]
struct Running {
    last: Announcement,
    /// The slots that the transaction held here at that announcement.
    slots: OrderedSet<u16>,
    silent_ticks: u64,
    is_kill_wanted: bool,
}

/// A SCRIPT KILL or FUNCTION KILL that waits for a proxy.
#[derive(Debug)]
struct Kill {
    origin: Origin,
    kind: Overdue,
    /// The reply if no proxy confirms the kill.
    otherwise: &'static [u8],
}

impl Announced {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && !self.has_reported_slots
    }

    pub(super) fn killers(&self) -> impl Iterator<Item = Origin> {
        self.kills.iter().map(|kill| kill.origin)
    }

    /// Answers the kills whose scripts have all ended in another way.
    fn answer_vain_kills(&mut self, ports: &mut impl Ports) {
        let is_awaited =
            |kind| self.running.values().any(|run| run.is_kill_wanted && run.last.kind == Some(kind));
        for kill in self.kills.extract_if(.., |kill| !is_awaited(kill.kind)) {
            ports.reply(kill.origin, Status::Done(kill.otherwise));
        }
    }

    fn end(&mut self, last: Announcement, now_ms: u64, ports: &mut impl Ports) {
        let Some(ended) = self.running.remove(&last.transaction) else { return };
        match last.state {
            ExecutionState::Killed => {
                let done = self.kills.extract_if(.., |kill| Some(kill.kind) == last.kind);
                done.for_each(|kill| ports.reply(kill.origin, Status::Done(KILLED)));
            }
            ExecutionState::Exhausted => self.exhausted.insert(last, ended.slots, now_ms),
            ExecutionState::Running | ExecutionState::Ended => {}
        }
        self.answer_vain_kills(ports);
    }

    /// Records that a transaction goes on, and returns the answer for its proxy.
    fn update(&mut self, last: Announcement, slots: OrderedSet<u16>, now_ms: u64) -> &'static [u8] {
        let is_kill_wanted = self.running.remove(&last.transaction).is_some_and(|run| run.is_kill_wanted);
        let must_stop = self.exhausted.must_stop(&last, &slots, now_ms);
        if self.running.len() < TRANSACTIONS_MAX {
            self.running.insert(last.transaction, Running { last, slots, silent_ticks: 0, is_kill_wanted });
        }
        match (is_kill_wanted, must_stop) {
            (true, _) => Announcement::KILL,
            (false, true) => Announcement::STOP,
            (false, false) => Announcement::CONTINUE,
        }
    }
}

impl Transactions {
    /// Handles and answers an announcement at once, even during a long write.
    pub(super) fn take_announcement(
        &mut self,
        cx: &Context,
        origin: Origin,
        last: Announcement,
        now: Now,
        ports: &mut impl Ports,
    ) {
        let (Machine::Partition(machine), true) = (&cx.machine, cx.raft.is_leader()) else {
            return ports.reply(origin, Status::NotLeader(cx.leader_hint()));
        };
        let (announced, now_ms) = (&mut self.announced, now.boot_us / 1000);
        let answer = if last.state == ExecutionState::Running {
            let slots = machine.queues().slots_held_by(last.attempt).collect();
            announced.update(last, slots, now_ms)
        } else {
            announced.end(last, now_ms, ports);
            Announcement::CONTINUE
        };
        ports.reply(origin, Status::Done(answer));
    }

    /// Asks the proxies to end the scripts of `kind` that have their home here. `origin` gets `otherwise` if none does.
    pub(in crate::shard) fn kill_in_proxies(
        &mut self,
        cx: &Context,
        origin: Origin,
        kind: Overdue,
        otherwise: &'static [u8],
        ports: &mut impl Ports,
    ) {
        let announced = &mut self.announced;
        if announced.kills.len() >= KILLS_MAX {
            return ports.reply(origin, Status::Busy);
        }
        for run in announced.running.values_mut() {
            run.is_kill_wanted |= run.last.kind == Some(kind) && Some(run.last.home) == cx.id.partition();
        }
        announced.kills.push(Kill { origin, kind, otherwise });
        announced.answer_vain_kills(ports);
    }

    /// The scripts that have their home here.
    pub(super) fn proxy_scripts(&self, cx: &Context) -> impl Iterator<Item = ProxyScript> {
        let all = self.announced.running.values().map(|run| &run.last);
        let own = all.filter(|last| last.kind.is_some() && Some(last.home) == cx.id.partition());
        own.take(SHOWN_MAX).map(|last| ProxyScript {
            name: last.name.clone(),
            is_function: last.kind == Some(Overdue::Function),
            client: last.client.clone(),
            slots: last.slots,
            ms: last.age_ms,
        })
    }

    /// Passes the report for each of `links` to `send`, which returns whether it was sent. Reports go out while announced
    /// transactions hold slots here, and once afterwards.
    pub(super) fn report_long_holds(
        &mut self,
        cx: &Context,
        reads: &Reads,
        partition: PartitionId,
        links: &[u64],
        mut send: impl FnMut(u64, &HoldReport) -> bool,
    ) {
        let Machine::Partition(machine) = &cx.machine else { return };
        let (announced, queues) = (&mut self.announced, machine.queues());
        let mut slots: Vec<u16> =
            announced.running.values().flat_map(|run| queues.slots_held_by(run.last.attempt)).collect();
        let reported = std::mem::take(&mut announced.reported);
        if !std::mem::replace(&mut announced.has_reported_slots, !slots.is_empty()) && slots.is_empty() {
            return;
        }
        slots.sort_unstable();
        let ranges = slots.chunk_by(|a, b| b - a <= 1).map(|run| (Slot(run[0]), Slot(run[run.len() - 1])));
        let mut report = HoldReport { partition, ranges: ranges.collect(), waiting: Vec::new() };

        let mut unreported = OrderedMap::<u64, Vec<u64>>::new();
        for origin in self.waiting.values().copied().chain(reads.origins()) {
            match origin {
                Origin::Link { link, id } if reported.contains(&(link, id)) => {
                    _ = announced.reported.insert((link, id))
                }
                Origin::Link { link, id } => unreported.entry(link).or_default().push(id),
                _ => {}
            }
        }
        // A proxy may send another request for each that is named. If those could be refused, they had better wait there.
        let more = unreported.values().map(Vec::len).sum::<usize>() + SESSION_WINDOW as usize;
        if !queues.has_room_for(more) || reads.waiting_len() + more > READS_MAX {
            unreported.clear();
        }
        for &link in links {
            report.waiting = unreported.remove(&link).unwrap_or_default();
            if send(link, &report) {
                announced.reported.extend(report.waiting.iter().map(|id| (link, *id)));
            }
        }
    }

    pub(super) fn age_announced(&mut self, cx: &Context, ticks: u64, ports: &mut impl Ports) {
        if !cx.raft.is_leader() {
            return self.give_up_announced(cx, ports);
        }
        let announced = &mut self.announced;
        announced.running.retain(|_, run| {
            run.silent_ticks += ticks;
            run.silent_ticks <= SILENCE_TICKS
        });
        announced.answer_vain_kills(ports);
    }

    pub(super) fn give_up_announced(&mut self, cx: &Context, ports: &mut impl Ports) {
        let Announced { kills, exhausted, .. } = std::mem::take(&mut self.announced);
        self.announced.exhausted = exhausted;
        kills.into_iter().for_each(|kill| ports.reply(kill.origin, Status::NotLeader(cx.leader_hint())));
    }
}
