//! The table of a worker's running replicas.
//!
//! Ticks skip the groups that [doze](crate::worker::core::doze). Whoever may change a group wakes it by the access itself.

use crate::shard::Group;
use ringfort_wire::GroupId;

/// Groups indexed by id. Ids are small and dense, and a turn looks its groups up many times, so this is a table and not
/// a map.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    table: Vec<Option<Box<Group>>>,
    /// One bit for each group that is awake.
    awake: Vec<u64>,
}

impl Groups {
    pub(crate) fn get(&self, id: u16) -> Option<&Group> {
        self.table.get(usize::from(id))?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, id: u16) -> Option<&mut Group> {
        let group = self.table.get_mut(usize::from(id))?.as_deref_mut()?;
        self.awake[usize::from(id / 64)] |= bit(id);
        Some(group)
    }

    /// Like [`Self::get_mut`], for a change that gives the ticks nothing to do.
    pub(crate) fn get_without_waking(&mut self, id: u16) -> Option<&mut Group> {
        self.table.get_mut(usize::from(id))?.as_deref_mut()
    }

    pub(crate) fn insert(&mut self, group: Group) {
        let (id, at) = (group.id().0, usize::from(group.id().0));
        if self.table.len() <= at {
            self.table.resize_with(at + 1, || None);
            self.awake.resize(at / 64 + 1, 0);
        }
        self.table[at] = Some(Box::new(group));
        self.awake[at / 64] |= bit(id);
    }

    pub(crate) fn remove(&mut self, id: u16) -> Option<Group> {
        let group = self.table.get_mut(usize::from(id))?.take()?;
        self.awake[usize::from(id / 64)] &= !bit(id);
        Some(*group)
    }

    /// All groups, in order of id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.table.iter().flatten().map(Box::as_ref)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> {
        (0..).zip(&self.table).filter_map(|(id, group)| group.as_ref().map(|_| id))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        self.wake_all();
        self.table.iter_mut().flatten().map(Box::as_mut)
    }

    /// The groups that do not doze, in order of id.
    pub(crate) fn awake(&self) -> impl Iterator<Item = &Group> {
        set_bits(&self.awake).filter_map(|id| self.table[id].as_deref())
    }

    pub(crate) fn awake_mut(&mut self) -> impl Iterator<Item = &mut Group> {
        let (mut rest, mut next) = (self.table.iter_mut(), 0);
        set_bits(&self.awake)
            .filter_map(move |id| rest.nth(id - std::mem::replace(&mut next, id + 1))?.as_deref_mut())
    }

    pub(crate) fn has_awake_partition(&self) -> bool {
        set_bits(&self.awake).any(|id| id != usize::from(GroupId::META.0))
    }

    pub(crate) fn wake_all(&mut self) {
        for (word, groups) in self.awake.iter_mut().zip(self.table.chunks(64)) {
            *word = groups.iter().rfold(0, |word, group| word << 1 | u64::from(group.is_some()));
        }
    }

    /// Lets the groups doze for which `can_doze` holds.
    pub(crate) fn doze(&mut self, can_doze: impl Fn(&Group) -> bool) {
        for (word, groups) in self.awake.iter_mut().zip(self.table.chunks(64)) {
            for at in set_bits(&[*word]).filter(|at| groups[*at].as_deref().is_some_and(&can_doze)) {
                *word &= !(1 << at);
            }
        }
    }
}

fn bit(id: u16) -> u64 {
    1 << (id % 64)
}

/// The positions of the bits that are set.
fn set_bits(words: &[u64]) -> impl Iterator<Item = usize> {
    words.iter().enumerate().flat_map(|(at, &word)| {
        let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
        rests.take_while(|rest| *rest != 0).map(move |rest| 64 * at + rest.trailing_zeros() as usize)
    })
}
