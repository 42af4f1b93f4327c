//! The pulse, by which the nodes learn who is alive and who leads what (`docs/internals/pulse.md`). It does no I/O.
//!
//! A node sends a pulse every 100 ms, to each of a few [keepers](ringfort_wire::ClusterMap::keepers) in turn. Each keeper builds
//! its own [board](board::Board) from them, and answers with the changes. A node's traffic thus does not grow with the cluster.
//!
//! Time is counted in the ticks of the first worker, which leave out its stalls. So a node that was late itself accuses nobody.

mod board;
mod shared;

pub use shared::{HeardNode, SharedPulse};

use crate::shard::raft::TICK_MS;
use board::Board;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::pulse::{BoardNews, Liveness, Note, Process, Pulse, Row};
use std::sync::Arc;

/// Ticks between two pulses of a node (100 ms).
pub const PULSE_TICKS: u64 = 100 / TICK_MS;
/// Ticks by which a pulse or an answer may be overdue (150 ms).
const OVERDUE_TICKS: u64 = 150 / TICK_MS;
/// A node that is no keeper wants an answer to one in so many pulses to a keeper, because each answer wakes it.
const PULSES_PER_ANSWER: u64 = 3;
/// Fewest ticks between two early pulses with urgent notes (30 ms).
const EARLY_TICKS: u64 = 30 / TICK_MS;

/// What the caller of [`Pulses`] must do.
#[derive(Debug)]
pub enum Output {
    /// Send a pulse to a keeper.
    Pulse(NodeId, Pulse),
    /// Send this node's news, as a keeper.
    News(NodeId, BoardNews),
    /// Use the new note of another node.
    Note(Note),
    /// Forget what a node has announced: it has restarted, or its links have closed and no keeper hears it.
    Gone(NodeId),
}

/// One node's part in the pulse.
#[derive(Debug)]
pub struct Pulses {
    own: Process,
    shared: Arc<SharedPulse>,
    ticks: u64,
    members: OrderedSet<NodeId>,
    keepers: OrderedMap<NodeId, Keeper>,
    /// The keeper that is asked for the notes that are not urgent.
    source: Option<NodeId>,
    /// This node's own board, which stays empty unless it is a keeper.
    board: Board,
    /// The number of regular pulses so far, from a random start.
    turn: usize,
    is_stalled: bool,
    /// The most ticks that may lie between two regular pulses.
    interval: u64,
    /// The version of the last urgent note that all keepers were sent, and the tick of that.
    hurried: (u64, u64),
    output: Vec<Output>,
}

/// What a node knows of one keeper.
#[derive(Debug, Default)]
struct Keeper {
    /// See [`Pulse::seen`].
    seen: (u64, u64),
    kept_version: u64,
    /// The tick up to which its board counts; 0 if it does not.
    fresh_until: u64,
    /// The pulses that it was sent since the last one that wanted an answer.
    quiet_pulses: u64,
    liveness: OrderedMap<NodeId, Liveness>,
}

impl Pulses {
    /// Creates the state of a process that knows no keeper yet.
    pub fn new(own: Process, shared: Arc<SharedPulse>) -> Self {
        Self {
            turn: usize::from(own.run as u8),
            board: Board::new(own.clone()),
            own,
            shared,
            ticks: 0,
            members: OrderedSet::new(),
            keepers: OrderedMap::new(),
            source: None,
            is_stalled: false,
            interval: PULSE_TICKS,
            hurried: (0, 0),
            output: Vec::new(),
        }
    }

    /// Takes what must be done, in its order.
    pub fn take_output(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.output)
    }

    /// Follows the members and the keepers of a new map.
    pub fn follow(&mut self, members: &OrderedSet<&NodeId>, keepers: &OrderedSet<&NodeId>) {
        if members.iter().copied().eq(&self.members) && keepers.iter().copied().eq(self.keepers.keys()) {
            return;
        }
        self.members = members.iter().copied().cloned().collect();
        self.keepers.retain(|node, _| keepers.contains(&node));
        for &node in keepers {
            self.keepers.entry(node.clone()).or_default().liveness.retain(|node, _| members.contains(&node));
        }
        self.board.retain(members);
        self.shared.heard_mut().retain(|node, _| members.contains(&node));
        self.judge_all();
    }

    /// Sets whether the keepers are told that every other pulse may be left out. The caller may do that once each has answered.
    pub fn allow_half_rate(&mut self, is_allowed: bool) {
        self.interval = PULSE_TICKS << u8::from(is_allowed);
    }

    /// Lets time pass. `due` counts the pulses that have become due, one for every [`PULSE_TICKS`] on the clock. `is_stalled` is set
    /// while some worker does not tick.
    pub fn tick(&mut self, ticks: u64, due: usize, is_stalled: bool) {
        self.ticks += ticks;
        let has_stall_changed = std::mem::replace(&mut self.is_stalled, is_stalled) != is_stalled;
        let urgent = self.shared.urgent_version();
        let is_early =
            has_stall_changed || self.hurried.0 < urgent && self.hurried.1 + EARLY_TICKS <= self.ticks;
        let is_due = due > 0;
        self.turn += due;
        if is_early {
            self.hurried = (urgent, self.ticks);
        }
        if is_due || is_early {
            let count = self.other_keepers().count();
            let has_turn = |(place, _): &(usize, _)| is_early || (self.turn + count - place) % count < due;
            let keepers = self.other_keepers().enumerate().filter(has_turn).map(|(_, keeper)| keeper.clone());
            keepers.collect::<Vec<_>>().iter().for_each(|keeper| self.send_pulse(keeper));
        }
        let has_news = self.board.tick(self.ticks);
        if is_due || is_early || has_news {
            self.spread_news();
        }
        let stale = self.keepers.values_mut().filter(|keeper| (1..self.ticks).contains(&keeper.fresh_until));
        if stale.map(|keeper| keeper.fresh_until = 0).count() > 0 {
            self.judge_all();
        }
    }

    /// Whether a pulse will be overdue sooner than an idle worker would wake.
    pub fn is_about_to_accuse(&self) -> bool {
        self.board.has_due_before(self.ticks + PULSE_TICKS)
    }

    /// Sends a pulse at once if `node` is a keeper, because the link to it has opened.
    pub fn link_up(&mut self, node: &NodeId) {
        if *node != self.own.node {
            self.send_pulse(node);
        }
    }

    /// Records that the link to a node has closed.
    pub fn link_down(&mut self, node: &NodeId) {
        if self.keepers.get_mut(node).is_some_and(|keeper| std::mem::take(&mut keeper.fresh_until) != 0) {
            self.judge_all();
        }
        if self.board.close(node) {
            self.spread_news();
        }
    }

    /// Answers a pulse, whatever this node's map says. The sender's may be the first to name this node as a keeper, and a node that
    /// has left still redirects its clients.
    pub fn handle_pulse(&mut self, pulse: Pulse) {
        let node = pulse.from.node.clone();
        let (news, is_changed) = self.board.receive(pulse, self.ticks);
        self.output.extend(news.map(|news| Output::News(node, news)));
        if is_changed {
            self.spread_news();
        }
    }

    /// Takes the answer of a keeper.
    pub fn handle_news(&mut self, news: BoardNews) {
        let BoardNews { from, kept, changes: (first, last), has_all_notes, rows } = news;
        let (is_source, fresh_ticks) = (self.source.as_ref() == Some(&from.node), self.answer_ticks());
        let Some(keeper) = self.keepers.get_mut(&from.node).filter(|_| kept.0 == self.own.run) else {
            return;
        };
        keeper.kept_version = kept.1;
        let seen = if keeper.seen.0 == from.run { keeper.seen.1 } else { 0 };
        if !(first..=last).contains(&seen) || is_source && !has_all_notes {
            // The answer to the next pulse will fill the gap.
            return;
        }
        let is_other_board = keeper.fresh_until == 0 || first == 0;
        if first == 0 {
            keeper.liveness.clear();
        }
        (keeper.seen, keeper.fresh_until) = ((from.run, last), self.ticks + fresh_ticks + OVERDUE_TICKS);
        rows.into_iter().for_each(|row| self.take_row(&from.node, row));
        if is_other_board {
            self.judge_all();
        }
        let is_kept = |keeper: &Keeper| keeper.fresh_until == 0 || self.hurried.0 <= keeper.kept_version;
        if self.keepers.values().all(is_kept) {
            self.shared.set_delivered(self.hurried.0);
        }
    }

    fn take_row(&mut self, keeper: &NodeId, Row { process, liveness, notes }: Row) {
        let node = process.node.clone();
        let Some(keeper) = self.keepers.get_mut(keeper) else { return };
        keeper.liveness.insert(node.clone(), liveness);
        let mut all = self.shared.heard_mut();
        let heard = all.entry(node.clone()).or_insert_with(|| HeardNode::new(&process));
        // Runs have no order, but only the present one sends pulses.
        if heard.run() != process.run && is_heard(liveness) {
            *heard = HeardNode::new(&process);
            self.output.extend((node != self.own.node).then(|| Output::Gone(node.clone())));
            // Some notes of this run may have been passed over while it was late.
            if let Some(source) = self.source.as_ref().and_then(|source| self.keepers.get_mut(source)) {
                source.seen.1 = 0;
            }
        }
        if heard.run() == process.run {
            for note in notes {
                if heard.insert(&note) && node != self.own.node {
                    self.output.push(Output::Note(note));
                }
            }
        }
        drop(all);
        self.judge(&node);
    }

    /// Concludes from the fresh boards whether a node is alive.
    fn judge(&mut self, node: &NodeId) {
        let fresh = self.keepers.values().filter(|keeper| keeper.fresh_until != 0);
        let opinions = fresh.filter_map(|keeper| keeper.liveness.get(node).copied());
        let own = self.keepers.get(&self.own.node);
        let verdict = shared::Verdict {
            is_heard: opinions.clone().any(is_heard),
            is_doubted: opinions.clone().any(|liveness| liveness != Liveness::Alive),
            is_closed: opinions.clone().any(|liveness| liveness == Liveness::Closed),
            is_missed_here: own.and_then(|own| own.liveness.get(node)).is_some_and(|it| !is_heard(*it)),
        };
        if self.shared.set_verdict(node, verdict) && verdict.is_closed && !verdict.is_heard {
            self.output.push(Output::Gone(node.clone()));
        }
    }

    /// Judges all nodes, because other boards count now.
    fn judge_all(&mut self) {
        let nodes: Vec<NodeId> = self.shared.heard().keys().cloned().collect();
        nodes.iter().for_each(|node| self.judge(node));
        let is_fresh = |node: &NodeId| self.keepers.get(node).is_some_and(|keeper| keeper.fresh_until != 0);
        // A keeper has all notes on its own board. The other nodes spread over the keepers.
        let others =
            self.keepers.keys().cycle().skip(usize::from(self.own.run as u8)).take(self.keepers.len());
        let source =
            [&self.own.node].into_iter().chain(&self.source).chain(others).find(|node| is_fresh(node));
        self.shared.set_has_board(source.is_some());
        if let Some(source) = source.filter(|source| self.source.as_ref() != Some(source)).cloned() {
            self.keepers.get_mut(&source).into_iter().for_each(|keeper| keeper.seen.1 = 0);
            self.source = Some(source);
        }
    }

    fn other_keepers(&self) -> impl Iterator<Item = &NodeId> {
        self.keepers.keys().filter(|node| **node != self.own.node)
    }

    fn pulses_per_answer(&self) -> u64 {
        match self.interval {
            _ if self.keepers.contains_key(&self.own.node) => 1,
            PULSE_TICKS => PULSES_PER_ANSWER,
            // The readings of the keeper's clock come with the answers, and must not get too old.
            _ => 2,
        }
    }

    /// The most ticks between two regular answers of one keeper.
    fn answer_ticks(&self) -> u64 {
        self.interval * self.other_keepers().count().max(1) as u64 * self.pulses_per_answer()
    }

    fn pulse_for(&self, node: &NodeId) -> Option<Pulse> {
        let keeper = self.keepers.get(node)?;
        let count = self.other_keepers().count();
        let place = self.other_keepers().position(|other| other == node);
        let turns = place.map_or(1, |place| count - (self.turn + count - place) % count);
        let next_ticks = turns as u64 * self.interval;
        Some(Pulse {
            from: self.own.clone(),
            is_stalled: self.is_stalled,
            wants_answer: keeper.fresh_until <= self.ticks + next_ticks
                || self.pulses_per_answer() <= keeper.quiet_pulses + 1,
            next_ms: (next_ticks * TICK_MS) as u16,
            seen: keeper.seen,
            wants_all_notes: self.source.as_ref() == Some(node),
            kept_version: keeper.kept_version,
            notes: self.shared.notes_after(keeper.kept_version),
        })
    }

    fn send_pulse(&mut self, keeper: &NodeId) {
        let Some((pulse, known)) = self.pulse_for(keeper).zip(self.keepers.get_mut(keeper)) else { return };
        known.quiet_pulses = if pulse.wants_answer { 0 } else { known.quiet_pulses + 1 };
        self.output.push(Output::Pulse(keeper.clone(), pulse));
    }

    /// On a keeper, exchanges a pulse with its own board, and sends urgent news to the others.
    fn spread_news(&mut self) {
        if let Some(pulse) = self.pulse_for(&self.own.node)
            && let (Some(own), _) = self.board.receive(pulse, self.ticks)
        {
            self.handle_news(own);
        }
        self.output
            .extend(self.board.take_early_news().into_iter().map(|(node, news)| Output::News(node, news)));
    }
}

fn is_heard(liveness: Liveness) -> bool {
    matches!(liveness, Liveness::Alive | Liveness::Stalled)
}
