//! Tells whether two states of a partition have come from the same log (`docs/internals/histories.md`).
//!
//! An index cannot tell that, nor can a term: folders that are put back from a copy use both a second time. But each leader
//! begins with an empty entry, and gives its other entries random seeds. So a *span*, a row of entries between two empty ones,
//! has one writer, and its first seed names it.

use crate::frame::{Reader, WireError};
use serde::{Deserialize, Serialize};

/// Most spans of a history. A rolling restart adds about three.
const SPANS_MAX: usize = 128;
/// The spans in a digest. They are fewer than all, so that a replica that is ahead still knows them.
const DIGEST_SPANS: usize = 64;

/// The spans of a partition's log. The children of a split and a recovered group continue it at their higher indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The lowest index whose state id is known.
    from: u64,
    through: u64,
    spans: Vec<Span>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    first: u64,
    last: u64,
    seed: u64,
}

/// Names a state that a partition has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateId {
    index: u64,
    /// Names the last entry up to the index that was not empty; 0 if that is unknown.
    entry: u64,
}

impl History {
    /// The history of which only the last index is known, as below level 9.
    pub fn unknown(through: u64) -> Self {
        Self { from: u64::MAX, through, spans: Vec::new() }
    }

    /// Whether no span is known.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Adds an entry that is not empty.
    #[inline]
    pub fn push(&mut self, index: u64, seed: u64) {
        self.through = index;
        match self.spans.last_mut() {
            Some(span) if span.last.wrapping_add(1) == index => span.last = index,
            _ => self.push_span(Span { first: index, last: index, seed }),
        }
    }

    #[cold]
    fn push_span(&mut self, span: Span) {
        if self.spans.len() == SPANS_MAX {
            self.spans.remove(0);
            self.from = self.from.max(self.spans[0].first);
        }
        self.spans.push(span);
    }

    /// The part from the index `from` on. Any further entries up to `through` must be empty ones.
    #[must_use]
    pub fn between(&self, from: u64, through: u64) -> Self {
        let through = through.max(self.through);
        let from = from.min(through).max(self.from);
        let first = self.spans.partition_point(|span| span.first <= from).saturating_sub(1);
        Self { from, through, spans: self.spans[first..].to_vec() }
    }

    /// The state id of the last state.
    pub fn state_id(&self) -> StateId {
        StateId { index: self.through, entry: self.entry_at(self.through).unwrap_or(0) }
    }

    fn entry_at(&self, index: u64) -> Option<u64> {
        let span = self.spans.iter().rfind(|span| span.first <= index);
        (index >= self.from).then(|| span.map_or(0, |span| span.seed.wrapping_add(span.last.min(index))))
    }

    /// Stands for the last spans up to `index`. Returns `None` if some of those are forgotten.
    ///
    /// A state id would not do for replicas: one that has diverged goes on to append the later spans of the others.
    pub fn digest_at(&self, index: u64) -> Option<u64> {
        let end = self.spans.partition_point(|span| span.first <= index);
        let start =
            if self.from == 0 { end.saturating_sub(DIGEST_SPANS) } else { end.checked_sub(DIGEST_SPANS)? };
        let entries = self.spans[start..end].iter().map(|span| span.seed.wrapping_add(span.last.min(index)));
        Some(entries.fold(0, |digest, entry| digest.rotate_left(7) ^ entry))
    }

    /// Adds what `other` knows of later entries. Returns false, and adds nothing, unless it shows the same log as far as both
    /// reach.
    #[must_use]
    pub fn join(&mut self, other: &Self) -> bool {
        let common = self.through.min(other.through);
        let own = self.entry_at(common);
        if own.is_some_and(|own| own != other.entry_at(common).unwrap_or(0)) {
            return false;
        }
        if other.through < self.through {
            return true;
        }
        if (self.from..=self.through).contains(&other.from) {
            self.spans.retain(|span| other.spans.first().is_none_or(|next| span.first < next.first));
            other.spans.iter().for_each(|span| self.push_span(*span));
            self.through = other.through;
        } else {
            self.clone_from(other);
        }
        true
    }

    /// Appends the first and the last known index, and of each span its first index, last index and seed (8 bytes each).
    /// The number of spans (1) precedes them.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.from, self.through].into_iter().flat_map(u64::to_le_bytes));
        out.push(self.spans.len() as u8);
        out.extend(
            self.spans.iter().flat_map(|span| [span.first, span.last, span.seed]).flat_map(u64::to_le_bytes),
        );
    }

    /// Reads a history, or fails if it is cut short or too long.
    pub fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (from, through, len) = (r.u64()?, r.u64()?, usize::from(r.u8()?));
        if len > SPANS_MAX {
            return Err(r.malformed());
        }
        let spans = (0..len).map(|_| Ok(Span { first: r.u64()?, last: r.u64()?, seed: r.u64()? }));
        Ok(Self { from, through, spans: spans.collect::<Result<_, WireError>>()? })
    }
}

impl StateId {
    /// The first partition that cannot show that it has had its state in `state_ids`. The leaders must have been asked for the
    /// `histories` after the state ids were known. Partitions may have split in between.
    pub fn first_lost(state_ids: &[Self], histories: &[History]) -> Option<usize> {
        histories.iter().enumerate().position(|(partition, history)| {
            state_ids.get(partition * state_ids.len() / histories.len()).is_some_and(
                |&Self { index, entry }| {
                    index > history.through || entry != 0 && history.entry_at(index) != Some(entry)
                },
            )
        })
    }

    /// Encodes each state id in 16 bytes.
    pub fn encode_all(state_ids: &[Self]) -> Vec<u8> {
        state_ids
            .iter()
            .flat_map(|state_id| [state_id.index, state_id.entry])
            .flat_map(u64::to_le_bytes)
            .collect()
    }

    /// Reads state ids, or fails if the last is cut short.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, WireError> {
        super::decode_rest(&mut Reader::new(bytes, "state ids"), |r| {
            Ok(Self { index: r.u64()?, entry: r.u64()? })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history of a log in which a letter is an entry of that leader, and a dot is an empty one.
    fn of(log: &str) -> History {
        let mut history = History::default();
        for (index, leader) in (1..).zip(log.bytes()).filter(|(_, leader)| *leader != b'.') {
            history.push(index, u64::from(leader) << 32);
        }
        history.between(0, log.len() as u64)
    }

    #[test]
    fn only_a_longer_form_of_the_same_log_has_its_state_id() {
        let is_lost = |log| StateId::first_lost(&[of(".aa.bb.").state_id()], &[of(log), of(log)]).is_some();
        assert_eq!([".aa.bb.", ".aa.bb.cc.d"].map(is_lost), [false; 2]);
        assert_eq!([".aa.b", ".aa.cc.", ".aa.b....", ".aa.bbb", "........"].map(is_lost), [true; 5]);
    }

    #[test]
    fn a_digest_shows_a_difference_in_an_earlier_span() {
        let digest = |log: &str| of(log).digest_at(9);
        assert_eq!(digest(".aa.bb.cc"), digest(".aa.bb.ccc.d"));
        for other in [".aa.xx.cc", ".a..bb.cc", ".aa.bb.c."] {
            assert_ne!(digest(other), digest(".aa.bb.cc"), "{other}");
        }
        let (short, long) = (of(&".a".repeat(SPANS_MAX)), of(&".a".repeat(SPANS_MAX + 9)));
        assert_eq!(long.digest_at(2 * SPANS_MAX as u64), short.digest_at(2 * SPANS_MAX as u64));
        assert_eq!(long.digest_at(40), None);
    }

    #[test]
    fn parts_of_one_log_join_and_those_of_another_do_not() {
        let mut known = of(".a");
        for (log, from) in [(".aa.b", 2), (".aa", 5), (".aa.bb..", 5)] {
            assert!(known.join(&of(log).between(from, 0)), "{log}");
        }
        for other in [of(".aa.c"), of(".aa.bb.cc"), History::unknown(9)] {
            assert!(!known.join(&other), "{other:?}");
        }
        assert_eq!(known, of(".aa.bb.."));
    }

    #[test]
    fn a_forgotten_span_proves_nothing() {
        let (long, mut bytes) = (of(&".a".repeat(SPANS_MAX + 1)), Vec::new());
        long.encode(&mut bytes);
        let decoded = [History::decode(&mut Reader::new(&bytes, "history")).unwrap()];
        assert_eq!(
            [".a", ".a.a"].map(|log| StateId::first_lost(&[of(log).state_id()], &decoded)),
            [Some(0), None]
        );
    }
}
