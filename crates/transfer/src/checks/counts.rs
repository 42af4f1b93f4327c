//! Compares the numbers of keys of a source and of the target that follows it.
//!
//! Both sides count a key that is due until they delete it, and a target deletes only what the stream tells it to. So at one
//! offset of the stream the numbers are equal, whatever the clocks say and even if every key has an expiry.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_toolkit::terminal::output::grouped;

use crate::import::core::Info;

/// The number of keys in each database, including those that are due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyCounts(OrderedMap<u64, u64>);

/// By how much a target may differ from its source.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tolerance {
    /// The most keys that it may lack, in all databases together.
    pub(crate) missing: u64,
    /// Whether it may have keys and elements of its own.
    pub(crate) has_own_data: bool,
}

impl KeyCounts {
    /// Takes the counts from a reply to INFO. `None` if it does not show them.
    pub(crate) fn of_info(info: &Info) -> Option<Self> {
        // A feed always has the heading, but counts only behind its fence.
        info.get(if info.get("ringfort_feed").is_some() { "feed_keys_counted" } else { "# Keyspace" })?;
        let parse = |(name, value): (&String, &String)| {
            let keys = value.split(',').find_map(|part| part.strip_prefix("keys="))?;
            Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
        };
        Some(info.0.iter().filter_map(parse).collect())
    }

    pub(crate) fn of(&self, database: u64) -> u64 {
        self.0.get(&database).copied().unwrap_or(0)
    }

    /// Each database with its number of keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().map(|(database, keys)| (*database, *keys))
    }

    /// Describes a database in which these counts of a target differ from those of its source.
    ///
    /// A source that is not paused goes on deleting expired keys. It is therefore counted `before` and `after` the target,
    /// whose numbers must lie in between.
    pub(crate) fn difference(&self, [before, after]: [&Self; 2], tolerance: Tolerance) -> Option<String> {
        let databases: OrderedSet<u64> = self.0.keys().chain(before.0.keys()).copied().collect();
        let mut missing = 0_u64;
        databases.into_iter().find_map(|database| {
            let [own, before, after] = [self, before, after].map(|all| all.of(database));
            missing = missing.saturating_add(before.min(after).saturating_sub(own));
            (missing > tolerance.missing || own > before.max(after) && !tolerance.has_own_data).then(|| {
                format!(
                    "the number of keys in database {database} is {} instead of {}",
                    grouped(own),
                    grouped(after)
                )
            })
        })
    }
}

/// Adds up pairs of a database and a number of keys.
impl FromIterator<(u64, u64)> for KeyCounts {
    fn from_iter<I: IntoIterator<Item = (u64, u64)>>(pairs: I) -> Self {
        let mut sums = OrderedMap::<u64, u64>::new();
        for (database, keys) in pairs {
            let sum = sums.entry(database).or_default();
            *sum = sum.saturating_add(keys);
        }
        Self(sums)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_may_differ_only_by_expiries_meanwhile_and_by_its_tolerance() {
        let counts = |keys: [u64; 3]| (0..).zip(keys).filter(|(_, keys)| *keys != 0).collect::<KeyCounts>();
        let source = [&counts([9, 5, 0]), &counts([7, 5, 0])];
        for (target, missing, has_own_data, differs) in [
            ([9, 5, 0], 0, false, false),
            ([7, 5, 0], 0, false, false),
            ([6, 5, 0], 0, true, true),
            ([7, 0, 5], 0, true, true),
            ([7, 5, 1], 9, false, true),
            ([10, 5, 1], 0, true, false),
            ([6, 4, 0], 1, false, true),
            ([6, 4, 0], 2, false, false),
        ] {
            let difference = counts(target).difference(source, Tolerance { missing, has_own_data });
            assert_eq!(difference.is_some(), differs, "{target:?}: {difference:?}");
        }
    }
}
