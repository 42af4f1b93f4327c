//! Tells for each change the stamp of its write, by which a hub orders the events of several partitions.

use super::Event;
use crate::Store;
use std::collections::VecDeque;
use twox_hash::XxHash3_64;

/// The stamp of the write that is being executed. It holds until the next one, or the next operation.
#[derive(Debug, Default)]
pub(super) struct Stamps {
    /// 0 if there is no stamp.
    pub(super) id: u64,
    rank: u32,
    /// The hash and the rank of each key that the write may still change, in its order.
    keys: VecDeque<(u64, u32)>,
    /// The encoded stamps that are to be announced, each after the index of its entry.
    pub(super) announced: Vec<(u64, Vec<u8>)>,
}

impl Stamps {
    /// The id and the rank of a change.
    pub(super) fn of(&mut self, event: Event, key: &[u8]) -> (u64, u32) {
        let hash = (self.id != 0 && !self.keys.is_empty()).then(|| XxHash3_64::oneshot(key));
        if let Some(at) = hash.and_then(|hash| self.keys.iter().position(|(other, _)| *other == hash)) {
            self.rank = self.keys[at].1;
            // A key that has expired is still to be written.
            self.keys.drain(..at + usize::from(event != Event::Expired));
        }
        (self.id, self.rank)
    }
}

impl Store {
    /// Stamps the next changes with `id`, and with the rank of their key. `announced` is kept for [`Store::take_announced`].
    pub fn set_stamp<'a>(
        &mut self,
        id: u64,
        ranks: impl Iterator<Item = (&'a [u8], u32)>,
        announced: Option<&[u8]>,
    ) {
        let (index, stamps) = (self.changes.index, &mut self.changes.stamps);
        if self.changes.wanted != 0 {
            stamps.keys.clear();
            stamps.keys.extend(ranks.map(|(key, rank)| (XxHash3_64::oneshot(key), rank)));
            (stamps.id, stamps.rank) = (id, stamps.keys.front().map_or(0, |(_, rank)| *rank));
            stamps.announced.extend(announced.map(|stamp| (index, stamp.to_vec())));
        }
    }

    /// Takes the stamps that the entries up to `index` have announced.
    pub fn take_announced(&mut self, index: u64) -> Vec<Vec<u8>> {
        let announced = self.changes.stamps.announced.extract_if(.., |(of_entry, _)| *of_entry <= index);
        announced.map(|(_, stamp)| stamp).collect()
    }
}
