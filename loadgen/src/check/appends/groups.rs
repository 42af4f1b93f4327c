//! Lets [`crate::serial`] judge MSET, DEL, MGET and EXISTS, although it knows only lists.
//!
//! A *group* is a few strings in different slots. One MSET creates them, and at most one DEL deletes them, which is sent
//! after the reply to the MSET. So a group is like a list to which [`CREATED`] and then [`DELETED`] are appended, and every
//! read must find all of its keys or none.

use ringfort_load::rng::Rng;

/// Number of keys in a group.
pub(super) const KEYS: usize = 3;
/// The value that stands for a group's MSET. It is also the list's length after that.
pub(super) const CREATED: u64 = 1;
/// The value that stands for a group's DEL, and the list's length after it.
pub(super) const DELETED: u64 = 2;
/// A read picks among the groups of so many latest writes, which are likely to be in flight.
const RECENT_WRITES: usize = 12;

/// A command on all keys of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    MSet,
    Del,
    MGet,
    Exists,
}

/// The groups of a round, each known by its index.
#[derive(Debug, Default)]
pub(super) struct Groups {
    all: Vec<Group>,
    /// The groups whose MSET is acknowledged, and that have no DEL yet.
    deletable: Vec<usize>,
    /// The group of each write that was drawn.
    written: Vec<usize>,
}

#[derive(Debug, Default)]
struct Group {
    /// When the MSET was acknowledged.
    created_at: Option<u64>,
    has_del: bool,
}

impl Verb {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MSet => "MSET",
            Self::Del => "DEL",
            Self::MGet => "MGET",
            Self::Exists => "EXISTS",
        }
    }
}

impl Groups {
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Draws the MSET of a new group, or the DEL of one that exists.
    pub(super) fn draw_write(&mut self, rng: &mut Rng) -> (Verb, usize) {
        let (verb, group) = if rng.below(2) == 0
            && let Some(group) = self.deletable.pop()
        {
            self.all[group].has_del = true;
            (Verb::Del, group)
        } else {
            self.all.push(Group::default());
            (Verb::MSet, self.all.len() - 1)
        };
        self.written.push(group);
        (verb, group)
    }

    /// Draws a read of a group that was written lately. `None` while there is no group.
    pub(super) fn draw_read(&self, rng: &mut Rng) -> Option<(Verb, usize)> {
        let recent = &self.written[self.written.len().saturating_sub(RECENT_WRITES)..];
        let group = *recent.get(rng.index(recent.len()))?;
        Some((if rng.below(3) == 0 { Verb::Exists } else { Verb::MGet }, group))
    }

    /// Records that the MSET of a group was acknowledged.
    pub(super) fn acknowledge(&mut self, group: usize, now: u64) {
        self.all[group].created_at = Some(now);
        self.deletable.push(group);
    }

    /// The list that stands for a read that was sent at `invoked`, and has found none of a group's keys. `None` if the read
    /// may have run before the MSET as well as after the DEL.
    pub(super) fn list_if_absent(&self, group: usize, invoked: u64) -> Option<Vec<u64>> {
        let Group { created_at, has_del } = self.all[group];
        if !has_del {
            return Some(Vec::new());
        }
        created_at.is_some_and(|at| at < invoked).then(|| vec![CREATED, DELETED])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_acknowledged_group_is_deleted_and_only_once() {
        let (mut groups, mut rng) = (Groups::default(), Rng::new(1, 0));
        assert_eq!(groups.draw_read(&mut rng), None);
        let mut deletions = |groups: &mut Groups| -> Vec<_> {
            (0..50).map(|_| groups.draw_write(&mut rng)).filter(|(verb, _)| *verb == Verb::Del).collect()
        };
        assert_eq!(deletions(&mut groups), []);
        groups.acknowledge(7, 10);
        assert_eq!(deletions(&mut groups), [(Verb::Del, 7)]);
    }

    #[test]
    fn absent_keys_count_as_deleted_only_if_the_read_began_after_their_mset() {
        let (mut groups, mut rng) = (Groups::default(), Rng::new(1, 0));
        let (_, group) = groups.draw_write(&mut rng);
        groups.acknowledge(group, 10);
        assert_eq!(groups.list_if_absent(group, 11), Some(Vec::new()), "which shows a lost MSET");
        while groups.draw_write(&mut rng).0 != Verb::Del {}
        assert_eq!(groups.list_if_absent(group, 10), None);
        assert_eq!(groups.list_if_absent(group, 11), Some(vec![CREATED, DELETED]));
    }
}
