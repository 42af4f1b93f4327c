//! Collects consecutive writes of a stream that may be sent at the same time.
//!
//! A proxy keeps the order of one slot's writes only while they succeed. If one is refused for now, as with `TRYAGAIN`, a
//! later one may still be executed. So a round has *groups* that share no slot, and each group is executed wholly or not at
//! all: as one command, or as a transaction in one slot. Groups can then be sent in any order, and a refused one again.

use std::collections::BTreeMap;

use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_ring::internal::ImpliedTags;

use super::Write;

/// Most writes of a round. As one transaction, they stay far below its limits.
const WRITES_MAX: usize = 4096;
/// Bytes of arguments from which a round takes no more writes.
const BYTES_MAX: usize = 1 << 20;

/// A slot, and for an unsharded database its number, because no transaction may mix that with another database.
type Place = (u16, Option<u8>);

/// The writes of one round.
#[derive(Debug, Default)]
pub struct Round {
    tags: ImpliedTags,
    groups: Vec<Vec<Write>>,
    /// The index of each used slot's group; `None` if that group is a write over several slots, which stays alone.
    by_place: BTreeMap<Place, Option<usize>>,
    writes: usize,
    bytes: usize,
}

impl Round {
    /// Creates an empty round for a cluster with this rule for the slots of keys.
    #[doc(hidden)]
    pub fn new(tags: &ImpliedTags) -> Self {
        Self { tags: tags.clone(), ..Self::default() }
    }

    /// Adds a write, whose database must be one of the cluster.
    ///
    /// # Errors
    /// Returns the write if it must wait for this round. An empty round takes any write.
    pub fn add(&mut self, write: Write) -> Result<(), Write> {
        let database = write.database as u8;
        let unsharded = UNSHARDED_DATABASES.contains(&database).then_some(database);
        let mut places: Vec<Place> =
            write.keys().map(|key| (self.tags.slot_in(database, key).0, unsharded)).collect();
        places.dedup();
        if self.writes >= WRITES_MAX || self.bytes >= BYTES_MAX {
            return Err(write);
        }
        let group = match places[..] {
            [place] if let Some(Some(group)) = self.by_place.get(&place) => *group,
            _ if places.iter().any(|place| self.by_place.contains_key(place)) => return Err(write),
            _ => {
                let open = (places.len() == 1).then_some(self.groups.len());
                self.by_place.extend(places.into_iter().map(|place| (place, open)));
                self.groups.push(Vec::new());
                self.groups.len() - 1
            }
        };
        (self.writes, self.bytes) =
            (self.writes + 1, self.bytes + write.args.iter().map(Vec::len).sum::<usize>());
        self.groups[group].push(write);
        Ok(())
    }

    /// Ends the round. Returns the groups of one slot, and the writes over several slots as groups of their own.
    pub fn take(&mut self) -> [Vec<Vec<Write>>; 2] {
        let Self { mut groups, by_place, tags, .. } = std::mem::take(self);
        self.tags = tags;
        let of_one_slot =
            by_place.into_values().flatten().map(|group| std::mem::take(&mut groups[group])).collect();
        groups.retain(|group| !group.is_empty());
        [of_one_slot, groups]
    }
}

#[cfg(test)]
mod tests {
    use super::super::Action;
    use super::super::rewrite::tests::actions;
    use super::*;

    /// The rounds of `lines`, each as the sorted lengths of its groups of one slot, and its number of other writes.
    fn rounds(lines: &str) -> Vec<(Vec<usize>, usize)> {
        let (mut round, mut taken) = (Round::default(), Vec::new());
        for action in actions(lines).unwrap() {
            let Action::Write(write) = action else { panic!("{action:?}") };
            if let Err(write) = round.add(write) {
                taken.push(round.take());
                round.add(write).unwrap();
            }
        }
        taken.push(round.take());
        let summary = |[of_one_slot, others]: [Vec<Vec<Write>>; 2]| {
            let mut lens: Vec<usize> = of_one_slot.iter().map(Vec::len).collect();
            lens.sort_unstable();
            (lens, others.len())
        };
        taken.into_iter().map(summary).collect()
    }

    #[test]
    fn a_write_over_several_slots_shares_none_with_its_round() {
        assert_eq!(
            rounds("INCR a\nINCR b\nINCR {a}x\nRENAME c d\nINCR a\nRENAME a e\nINCR b\nINCR e"),
            [(vec![1, 3], 1), (vec![1], 1), (vec![1], 0)]
        );
    }

    #[test]
    fn an_unsharded_database_is_one_group() {
        assert_eq!(
            rounds("INCR a\nSELECT 1\nINCR a\nSELECT 16\nINCR a\nRENAME a b\nINCR c"),
            [(vec![2, 3], 0)]
        );
    }

    #[test]
    fn a_round_is_bounded() {
        assert_eq!(rounds(&"INCR a\n".repeat(WRITES_MAX + 1)), [(vec![WRITES_MAX], 0), (vec![1], 0)]);
    }
}
