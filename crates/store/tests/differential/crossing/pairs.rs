//! Chooses the fixtures for the two keys of a command, and how many of its variants run on each pair.
//!
//! Every option meets every encoding. Combinations of options, and pairs of different encodings, multiply the cases, so
//! the gate runs them where they can matter and leaves the rest to `CROSSING=all`.

use std::ptr;

use ringfort_resp::CommandSpec;

use super::{IS_EXHAUSTIVE, Key, fixtures::Kind, variants::Variant};

/// A number of changes that admits every variant.
const ALL: usize = usize::MAX;

/// The variants that run on a pair of fixtures.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// Whether these are the variants that use the second key, or those that do not.
    has_second_key: bool,
    /// Maximum number of arguments that a variant changes, beyond those that bring in the second key or leave it out.
    changes_max: usize,
}

impl Extent {
    /// Returns the indexes of the variants that run.
    pub(super) fn select(self, variants: &[Variant]) -> impl Iterator<Item = usize> {
        let fits = move |n: &usize| variants[*n].has_second_key == self.has_second_key;
        let least = (0..variants.len()).filter(fits).map(|n| variants[n].changes).min().unwrap_or(0);
        (0..variants.len()).filter(fits).filter(move |n| variants[*n].changes - least <= self.changes_max)
    }
}

/// Returns the pairs of fixtures for a command that works on `kinds`. Each other kind takes part with one fixture.
pub(super) fn of<'a>(spec: &CommandSpec, kinds: &[Kind], keys: &'a [Key]) -> Vec<([&'a Key; 2], Extent)> {
    let is_own = |key: &Key| key.fixture.kind == Kind::Absent || kinds.contains(&key.fixture.kind);
    // Whether a fixture is the first of its kind, among those with an expiry or among those without.
    let is_first = |key: &Key| {
        let class = |key: &Key| (key.fixture.kind, key.fixture.has_key_expiry);
        keys.iter().find(|it| class(it) == class(key)).is_some_and(|it| ptr::eq(it, key))
    };
    let stands_for_kind = |key: &Key| is_first(key) && !key.fixture.has_key_expiry;
    let is_sort = spec.name.starts_with("sort");
    let is_generic = kinds.len() > 3;
    let is_own_second = |key: &Key| match key.fixture.kind {
        // SORT looks its patterns up in the second key.
        kind if is_sort => matches!(kind, Kind::String | Kind::Hash | Kind::Absent),
        _ => is_own(key) && !is_generic,
    };
    let changes_alone = |a: &Key| match (a.fixture.has_key_expiry, is_first(a)) {
        _ if *IS_EXHAUSTIVE => ALL,
        _ if !is_own(a) => 0,
        // Only the commands on strings and on any key have options that concern the key's expiry.
        (true, true) if is_generic || kinds == [Kind::String] => ALL,
        (true, true) => 1,
        (true, false) => usize::from(is_generic || kinds == [Kind::String]),
        (false, false) if is_generic || a.fixture.kind == Kind::Absent || a.fixture.is_long() => 1,
        (false, _) => ALL,
    };
    let changes_with = |a: &Key, b: &Key| {
        let has_expiry = a.fixture.has_key_expiry || b.fixture.has_key_expiry;
        let is_long = a.fixture.is_long() || b.fixture.is_long();
        if ptr::eq(a, b) {
            Some(if is_sort { 1.min(changes_alone(a)) } else { changes_alone(a) })
        } else if *IS_EXHAUSTIVE {
            Some(if has_expiry || is_long { 0 } else { 2 })
        } else if is_sort {
            (!has_expiry && stands_for_kind(a) && a.fixture.kind == Kind::List).then_some(1)
        } else {
            let has_wrong_type = !is_own(a) || !is_own_second(b);
            let is_tried =
                !has_wrong_type || stands_for_kind(a) && stands_for_kind(b) && (is_own(a) || is_own(b));
            (is_tried && !has_expiry).then_some(0)
        }
    };
    let mut pairs = Vec::new();
    for a in keys.iter().filter(|a| is_own(a) || stands_for_kind(a)) {
        pairs.push(([a, &keys[0]], Extent { has_second_key: false, changes_max: changes_alone(a) }));
        for b in keys.iter().filter(|b| is_own_second(b) || stands_for_kind(b) || ptr::eq(a, *b)) {
            let extent = changes_with(a, b).map(|changes_max| Extent { has_second_key: true, changes_max });
            pairs.extend(extent.map(|extent| ([a, b], extent)));
        }
    }
    pairs
}
