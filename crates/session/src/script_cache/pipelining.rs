//! What a worker has learned about which scripts stay in their slot, so that later commands can be sent behind them.
//!
//! It also tells which scripts keep roaming, so that a pipeline of them need not start in their partitions.
//! It describes texts rather than what the
//! partitions store, so it outlives SCRIPT FLUSH.

use super::Reach;
use std::collections::BTreeMap;
use twox_hash::XxHash3_64;

/// Most scripts that a worker remembers. Forgetting one that stays costs one wait.
const SCRIPTS_MAX: usize = 1 << 14;
/// Most runs in a row of a script that skip its partition. The next one finds out whether it still roams.
const SKIPS_MAX: u16 = 1024;

/// A script together with the kind of keys that it is given. One script may stay with tagged keys and roam with others.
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Record {
    /// A run has stayed in its slot, and the next use decides by the text.
    Stayed,
    Pipelined,
    /// The script has roamed, or its text makes that likely.
    Awaited(Skips),
}

/// How many pipelined runs of a script may skip its partition. The number grows while every run there roams, so a script that
/// roams only now and then keeps the speed of one slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Skips {
    left: u16,
    /// What `left` becomes if the next run in the partition roams.
    next: u16,
}

#[derive(Debug, Default)]
pub(crate) struct Pipelining {
    records: BTreeMap<ScriptUse, Record>,
}

impl Pipelining {
    /// Whether later commands must wait for a run of the script. `reach` is called only until that is settled.
    #[inline]
    pub(crate) fn must_await(&mut self, script: ScriptUse, reach: impl FnOnce() -> Reach) -> bool {
        match self.records.get(&script) {
            Some(Record::Pipelined) => false,
            Some(Record::Awaited(_)) => true,
            record => self.decide(script, record.is_some(), reach()),
        }
    }

    #[cold]
    fn decide(&mut self, script: ScriptUse, has_stayed: bool, reach: Reach) -> bool {
        if reach.is_likely_to_roam(script.is_tagged) {
            self.insert(script, Record::Awaited(Skips::default()));
        } else if has_stayed || reach.is_likely_to_stay(script.is_tagged) {
            self.insert(script, Record::Pipelined);
            return false;
        }
        true
    }

    /// Records that a run has ended in its slot.
    pub(crate) fn record_stay(&mut self, script: ScriptUse) {
        match self.records.get_mut(&script) {
            None => self.insert(script, Record::Stayed),
            Some(Record::Awaited(skips)) => *skips = Skips::default(),
            Some(_) => {}
        }
    }

    /// Records that a run has roamed. Returns whether that is news.
    pub(crate) fn record_roaming(&mut self, script: ScriptUse) -> bool {
        let Some(Record::Awaited(skips)) = self.records.get_mut(&script) else {
            self.insert(script, Record::Awaited(Skips::default()));
            return true;
        };
        *skips = Skips { left: skips.next, next: (4 * skips.next).clamp(2, SKIPS_MAX) };
        false
    }

    /// Whether a run of the script may skip its partition. If so, that is counted.
    pub(crate) fn take_skip(&mut self, script: ScriptUse) -> bool {
        let Some(Record::Awaited(Skips { left: left @ 1.., .. })) = self.records.get_mut(&script) else {
            return false;
        };
        *left -= 1;
        true
    }

    fn insert(&mut self, script: ScriptUse, record: Record) {
        // A client that generates texts must not push out the scripts that roam.
        if self.records.len() >= SCRIPTS_MAX {
            self.records.retain(|_, record| matches!(record, Record::Awaited(_)));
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
    fn a_script_skips_its_partition_only_while_it_keeps_roaming() {
        let (mut pipelining, script) = (Pipelining::default(), ScriptUse::new(b"roamer", 0, false));
        let skips_after_roaming = |pipelining: &mut Pipelining| {
            pipelining.record_roaming(script);
            (0..).take_while(|_| pipelining.take_skip(script)).count()
        };
        assert_eq!(
            [(); 9].map(|()| skips_after_roaming(&mut pipelining)),
            [0, 0, 2, 8, 32, 128, 512, 1024, 1024]
        );
        pipelining.record_stay(script);
        assert_eq!(skips_after_roaming(&mut pipelining), 0);
    }

    #[test]
    fn many_scripts_that_stay_do_not_push_out_one_that_has_roamed() {
        let (mut pipelining, roamer) = (Pipelining::default(), ScriptUse::new(b"roamer", 0, true));
        assert!(pipelining.record_roaming(roamer) && !pipelining.record_roaming(roamer));
        for version in 0..2 * SCRIPTS_MAX as u64 {
            assert!(!pipelining.must_await(ScriptUse::new(b"other", version, true), || Reach::CALLS));
        }
        assert!(pipelining.must_await(roamer, || Reach::CALLS) && pipelining.records.len() <= SCRIPTS_MAX);
    }
}
