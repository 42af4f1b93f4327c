//! What a worker has learned about which scripts stay in their slot, so that later commands can be sent behind them.
//!
//! Only connections with the order `key` ask. It describes texts rather than what the partitions store, so it outlives SCRIPT FLUSH.

use super::Reach;
use ringfort_ordered::OrderedMap;
use twox_hash::XxHash3_64;

/// Most scripts that a worker remembers. Forgetting one that stays costs one wait.
const SCRIPTS_MAX: usize = 1 << 14;

/// A script together with the kind of keys that it is given. One script may stay with tagged keys and cross slots with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScriptUse {
    hash: u64,
    is_tagged: bool,
}

impl ScriptUse {
    /// `script` is a text, a SHA1, or the name of a function whose library has `version`.
    #[inline]
    pub(crate) fn new(script: &[u8], version: u64, is_tagged: bool) -> Self {
        Self { hash: XxHash3_64::oneshot(script).wrapping_add(version), is_tagged }
    }

    /// Identifies the script by `name` instead, such as by the SHA1 of its text, and keeps the kind of keys.
    pub(crate) fn renamed(self, name: &[u8]) -> Self {
        Self::new(name, 0, self.is_tagged)
    }
}

/// What is known of a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Record {
    /// The text leaves it open. In the table: a run has stayed in its slot, and the next use decides by the text.
    Unknown,
    Stays,
    /// The script has crossed slots, or its text makes that likely.
    CrossesSlots,
}

#[derive(Debug, Default)]
pub(crate) struct Pipelining {
    records: OrderedMap<ScriptUse, Record>,
}

impl Pipelining {
    /// What to expect of a run of the script. `reach` is called only until that is settled.
    #[inline]
    pub(crate) fn judge(&mut self, script: ScriptUse, reach: impl FnOnce() -> Reach) -> Record {
        match self.records.get(&script) {
            Some(known @ (Record::Stays | Record::CrossesSlots)) => *known,
            record => self.decide(script, record.is_some(), reach()),
        }
    }

    #[cold]
    fn decide(&mut self, script: ScriptUse, has_stayed: bool, reach: Reach) -> Record {
        let record = if reach.is_likely_to_cross_slots(script.is_tagged) {
            Record::CrossesSlots
        } else if has_stayed || reach.is_likely_to_stay(script.is_tagged) {
            Record::Stays
        } else {
            return Record::Unknown;
        };
        self.insert(script, record);
        record
    }

    /// Records that a run has ended in its slot.
    pub(crate) fn record_stay(&mut self, script: ScriptUse) {
        if !self.records.contains_key(&script) {
            self.insert(script, Record::Unknown);
        }
    }

    /// Records that a run has crossed slots. Returns whether that is news.
    pub(crate) fn record_cross_slot(&mut self, script: ScriptUse) -> bool {
        let is_news = self.records.get(&script) != Some(&Record::CrossesSlots);
        if is_news {
            self.insert(script, Record::CrossesSlots);
        }
        is_news
    }

    fn insert(&mut self, script: ScriptUse, record: Record) {
        // A client that generates texts must not push out the scripts that cross slots.
        if self.records.len() >= SCRIPTS_MAX {
            self.records.retain(|_, record| *record == Record::CrossesSlots);
            if self.records.len() >= SCRIPTS_MAX / 2 {
                self.records.clear();
            }
        }
        self.records.insert(script, record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_scripts_that_stay_do_not_push_out_one_that_has_crossed_slots() {
        let (mut pipelining, crossing) = (Pipelining::default(), ScriptUse::new(b"crossing", 0, true));
        assert!(pipelining.record_cross_slot(crossing) && !pipelining.record_cross_slot(crossing));
        for version in 0..2 * SCRIPTS_MAX as u64 {
            assert_eq!(
                pipelining.judge(ScriptUse::new(b"other", version, true), || Reach::CALLS),
                Record::Stays
            );
        }
        assert!(
            pipelining.judge(crossing, || Reach::CALLS) == Record::CrossesSlots
                && pipelining.records.len() <= SCRIPTS_MAX
        );
    }
}
