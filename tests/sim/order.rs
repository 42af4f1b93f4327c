//! Follows what the leaders of one group propose, and checks ZAB's primary order as their entries are committed.

use crate::laws::{self, CheckResult, Proposal, View};
use ringfort_engine::log::LogEntry;
use ringfort_engine::shard::Group;
use ringfort_engine::shard::raft::ENTRY_NORMAL;
use ringfort_ordered::OrderedMap;
use twox_hash::XxHash3_64;

/// What has been proposed and committed in one incarnation of a group.
#[derive(Debug, Default)]
pub(crate) struct PrimaryOrder {
    /// The first proposal of each entry with operations, by the hash of its data. The data includes the leader's time and
    /// a random seed, so an entry is recognised even if it reappears with another index or term.
    proposals: OrderedMap<u64, Proposal>,
    /// Index and proposal of the last committed entry.
    last: Option<(u64, Proposal)>,
    /// Index of the last committed entry of each term.
    term_ends: OrderedMap<u64, u64>,
}

impl PrimaryOrder {
    /// Records the entries that a leader has appended behind `seen_index`.
    pub(crate) fn record_proposals(&mut self, leader: &Group, seen_index: u64) {
        let raft = leader.raft();
        let entries = (seen_index + 1..=raft.last_index()).filter_map(|index| raft.entry(index));
        for entry in entries.filter(has_operations) {
            let hash = XxHash3_64::oneshot(&entry.data);
            self.proposals.entry(hash).or_insert_with(|| Proposal::of(leader, &entry));
        }
    }

    /// Checks an entry that is committed for the first time. `hash` is that of its data.
    pub(crate) fn check_commit(&mut self, group: &Group, entry: &LogEntry, hash: u64) -> CheckResult {
        let recorded = self.proposals.get(&hash).copied().filter(|_| has_operations(entry));
        let later = recorded.unwrap_or_else(|| Proposal::of(group, entry));
        self.term_ends.insert(entry.term, entry.index);
        match self.last.replace((entry.index, later)) {
            Some((index, earlier)) if index + 1 == entry.index => {
                laws::global_primary_order(&earlier, &later)?;
                laws::local_primary_order(&earlier, &later)
            }
            _ => Ok(()),
        }
    }

    /// Checks a replica that has just answered a read as the leader.
    pub(crate) fn check_read(&self, leader: &View) -> CheckResult {
        let inherited = self.term_ends.range(..leader.term).next_back();
        laws::primary_integrity(leader, inherited.map_or(0, |(_, index)| *index))
    }
}

fn has_operations(entry: &LogEntry) -> bool {
    entry.kind == ENTRY_NORMAL && !entry.data.is_empty()
}
