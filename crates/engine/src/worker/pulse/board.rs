//! A keeper's board: the last notes of every node, and whether its pulses arrive. It lives only in memory.
//!
//! A pulse gets at most two answers, one at once and one with urgent news. So trouble adds little traffic, however much there is.

use super::OVERDUE_TICKS;
use crate::shard::raft::TICK_MS;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::pulse::{BoardNews, Liveness, Note, Process, Pulse, Row, Topic};

#[derive(Debug)]
pub(super) struct Board {
    own: Process,
    rows: OrderedMap<NodeId, KeptRow>,
    last: Changes,
}

/// The numbers of the last change, and of the last urgent one.
#[derive(Debug, Clone, Copy, Default)]
struct Changes {
    any: u64,
    urgent: u64,
}

impl Changes {
    /// Gives a change of a row the board's next number, and returns it.
    fn add(&mut self, of_row: &mut Self, is_urgent: bool) -> u64 {
        self.any += 1;
        of_row.any = self.any;
        if is_urgent {
            (self.urgent, of_row.urgent) = (self.any, self.any);
        }
        self.any
    }

    fn last(self, counts_all_notes: bool) -> u64 {
        if counts_all_notes { self.any } else { self.urgent }
    }
}

#[derive(Debug)]
struct KeptRow {
    process: Process,
    liveness: Liveness,
    /// The tick at which the next pulse is overdue.
    due_at: u64,
    /// Each note, with the number of its change.
    notes: OrderedMap<Topic, (Note, u64)>,
    /// The version up to which no note is missing.
    kept_version: u64,
    last: Changes,
    wants_all_notes: bool,
    /// The last change that the node was sent, while it may get one more answer.
    sent: Option<u64>,
}

impl KeptRow {
    fn new(process: &Process) -> Self {
        Self {
            process: process.clone(),
            liveness: Liveness::Late,
            due_at: 0,
            notes: OrderedMap::new(),
            kept_version: 0,
            last: Changes::default(),
            wants_all_notes: false,
            sent: None,
        }
    }

    /// Returns whether that is a change.
    fn set_liveness(&mut self, liveness: Liveness, of_board: &mut Changes) -> bool {
        let is_changed = std::mem::replace(&mut self.liveness, liveness) != liveness;
        if is_changed {
            of_board.add(&mut self.last, true);
        }
        is_changed
    }
}

impl Board {
    pub(super) fn new(own: Process) -> Self {
        Self { own, rows: OrderedMap::new(), last: Changes::default() }
    }

    /// Drops the rows of all other nodes.
    pub(super) fn retain(&mut self, members: &OrderedSet<&NodeId>) {
        self.rows.retain(|node, _| members.contains(&node));
    }

    /// Marks the nodes whose pulses are overdue at the tick `now`. Returns whether there is a new one.
    pub(super) fn tick(&mut self, now: u64) -> bool {
        let overdue =
            self.rows.values_mut().filter(|row| row.due_at <= now && row.liveness != Liveness::Closed);
        overdue.fold(false, |has_news, row| row.set_liveness(Liveness::Late, &mut self.last) | has_news)
    }

    /// Whether the pulse of a node that is heard will be overdue before the tick `end`.
    pub(super) fn has_due_before(&self, end: u64) -> bool {
        self.rows.values().any(|row| row.due_at < end && super::is_heard(row.liveness))
    }

    /// Marks a node whose link has closed. Returns whether that is news.
    pub(super) fn close(&mut self, node: &NodeId) -> bool {
        self.rows.get_mut(node).is_some_and(|row| row.set_liveness(Liveness::Closed, &mut self.last))
    }

    /// Records a pulse at the tick `now`. Returns its answer if it needs one, and whether it has brought urgent news.
    pub(super) fn receive(&mut self, pulse: Pulse, now: u64) -> (Option<BoardNews>, bool) {
        let urgent_before = self.last.urgent;
        let row = self.rows.entry(pulse.from.node.clone()).or_insert_with(|| KeptRow::new(&pulse.from));
        if row.process != pulse.from {
            *row = KeptRow::new(&pulse.from);
        }
        row.due_at = now + u64::from(pulse.next_ms) / TICK_MS + OVERDUE_TICKS;
        row.set_liveness(if pulse.is_stalled { Liveness::Stalled } else { Liveness::Alive }, &mut self.last);
        // After this keeper's restart, the node leaves out notes that the board lacks.
        if pulse.kept_version <= row.kept_version {
            row.kept_version = pulse.notes.iter().map(|note| note.version).fold(row.kept_version, u64::max);
        }
        let wants_answer = pulse.wants_answer || !pulse.notes.is_empty();
        for note in pulse.notes {
            if row.notes.get(&note.topic).is_none_or(|(kept, _)| kept.version < note.version) {
                let change = self.last.add(&mut row.last, note.topic.is_urgent());
                row.notes.insert(note.topic, (note, change));
            }
        }
        let kept = (row.process.run, row.kept_version);
        let seen = if pulse.seen.0 == self.own.run { pulse.seen.1 } else { 0 };
        let is_answered = wants_answer || seen < self.last.last(pulse.wants_all_notes);
        (row.wants_all_notes, row.sent) =
            (pulse.wants_all_notes, Some(if is_answered { self.last.any } else { seen }));
        let news = is_answered.then(|| self.news(kept, seen, pulse.wants_all_notes));
        (news, urgent_before < self.last.urgent)
    }

    /// The second answers to the nodes that lack urgent news.
    pub(super) fn take_early_news(&mut self) -> Vec<(NodeId, BoardNews)> {
        let urgent = self.last.urgent;
        let lacking = self.rows.iter_mut().filter_map(|(node, row)| {
            let sent = row.sent.take_if(|sent| *sent < urgent)?;
            Some((node.clone(), (row.process.run, row.kept_version), sent, row.wants_all_notes))
        });
        let lacking: Vec<_> = lacking.collect();
        lacking
            .into_iter()
            .map(|(node, kept, sent, wants_all)| (node, self.news(kept, sent, wants_all)))
            .collect()
    }

    fn news(&self, kept: (u64, u64), after: u64, has_all_notes: bool) -> BoardNews {
        let changed_part = |row: &KeptRow| {
            let is_wanted = |note: &Note| has_all_notes || note.topic.is_urgent();
            let notes = row.notes.values().filter(|(note, change)| after < *change && is_wanted(note));
            let notes = notes.map(|(note, _)| note.clone()).collect();
            Row { process: row.process.clone(), liveness: row.liveness, notes }
        };
        let mut rows = Vec::new();
        if after < self.last.last(has_all_notes) {
            rows.extend(
                self.rows.values().filter(|row| after < row.last.last(has_all_notes)).map(changed_part),
            );
        }
        BoardNews { from: self.own.clone(), kept, changes: (after, self.last.any), has_all_notes, rows }
    }
}
