//! Decides from repeated looks at a key whether it differs, or one side is only behind the other. Does no I/O.

use std::time::Duration;

use ringfort_ordered::{OrderedMap, OrderedSet};

use super::digest::Summary;

/// After this many changes, a key counts as one that never rests long enough to be equal.
const CHANGES_MIN: u32 = 16;

/// How the two sides of a key differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Difference {
    /// The cluster lacks the key.
    Missing,
    /// Only the cluster has the key.
    Extra,
    /// These servers of a pool all have the key.
    Duplicate(String),
    Type {
        other: String,
        cluster: String,
    },
    /// The values differ, and have this type.
    Value(String),
    /// The expiries differ. They are in milliseconds since 1970.
    Expiry {
        other: Option<i64>,
        cluster: Option<i64>,
    },
}

/// The result for a key that was not equal at the first look.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    Equal,
    /// The key kept changing on both sides, and nothing in it stayed different.
    Changing,
    Different(Difference),
    /// The text says why.
    NotChecked(String),
}

/// What the looks at one key have shown so far.
#[derive(Debug, Default)]
pub(super) struct Recheck {
    /// The looks at which both sides could be read.
    looks: u32,
    /// The buckets in which neither side has ever reached a sum of the other.
    lasting: OrderedMap<u16, Bucket>,
    /// The total difference at the last look, and since when it has been that.
    last: (u64, Duration),
    pub(super) changes: u32,
    /// The sums that each side has shown in those buckets.
    seen: [OrderedSet<u64>; 2],
}

/// For each side, a bucket's sum at the first look, and how many looks have shown that sum.
#[derive(Debug)]
struct Bucket {
    first: [u64; 2],
    same_looks: [u32; 2],
}

/// The circumstances of one look.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    pub(super) now: Duration,
    /// How long a write may take from one side to the other.
    pub(super) wait: Duration,
    /// The time from which a difference that has lasted is reported.
    pub(super) due: Duration,
    /// How many sums of each side may be remembered.
    pub(super) values_max: usize,
}

impl Difference {
    /// Names the difference of two keys that are not equal, or says why they cannot be compared.
    pub(super) fn of(other: &Summary, cluster: &Summary) -> Result<Self, String> {
        if let Some(servers) = &other.duplicates {
            return Ok(Self::Duplicate(servers.clone()));
        }
        let is_type_known = |summary: &Summary| summary.kind.is_some() || summary.failure.is_none();
        let have_other_types = is_type_known(other) && is_type_known(cluster) && other.kind != cluster.kind;
        if let Some(why) = other.failure.as_ref().or(cluster.failure.as_ref()).filter(|_| !have_other_types) {
            return Err(why.clone());
        }
        Ok(match (other.kind.clone(), cluster.kind.clone()) {
            (_, None) => Self::Missing,
            (None, _) => Self::Extra,
            (Some(other), Some(cluster)) if other != cluster => Self::Type { other, cluster },
            (Some(kind), _) if !other.has_value_of(cluster) => Self::Value(kind),
            _ => Self::Expiry { other: other.expires_ms, cluster: cluster.expires_ms },
        })
    }
}

impl Recheck {
    /// Takes what both sides have now. Returns `None` if the key needs another look.
    pub(super) fn look(&mut self, other: &Summary, cluster: &Summary, look: Look) -> Option<Verdict> {
        if other.equals(cluster) {
            return Some(Verdict::Equal);
        }
        let difference = match Difference::of(other, cluster) {
            Ok(difference) => difference,
            // The key may have been deleted or replaced between two of its reads.
            Err(why) => return (look.now >= look.due).then_some(Verdict::NotChecked(why)),
        };
        self.record(other, cluster, look);
        if self.changes >= CHANGES_MIN && self.lasting.is_empty() {
            return Some(Verdict::Changing);
        }
        // Other elements may pass through the bucket of a lasting difference.
        let has_lasted = self
            .lasting
            .values()
            .flat_map(|bucket| bucket.same_looks)
            .any(|looks| 4 * looks > 3 * self.looks);
        let is_different = has_lasted && self.looks >= CHANGES_MIN || look.now >= self.last.1 + look.wait;
        if look.now >= look.due && is_different {
            return Some(Verdict::Different(difference));
        }
        (look.now >= look.due + look.wait && self.looks >= 2 * CHANGES_MIN)
            .then(|| Verdict::NotChecked("it kept changing, and was never equal".to_owned()))
    }

    fn record(&mut self, other: &Summary, cluster: &Summary, look: Look) {
        let digests = other.digests(cluster);
        let sums = |bucket| digests.each_ref().map(|digest| digest.sum(bucket));
        if self.looks == 0 {
            let buckets = other.minus(cluster).0.into_keys();
            self.lasting = buckets.map(|at| (at, Bucket { first: sums(at), same_looks: [0; 2] })).collect();
        }
        self.looks += 1;
        self.lasting.retain(|at, bucket| {
            let sums = sums(*at);
            for (side, sum) in sums.into_iter().enumerate() {
                bucket.same_looks[side] += u32::from(sum == bucket.first[side]);
            }
            let is_reached = self.seen[0].contains(&sums[1]) || self.seen[1].contains(&sums[0]);
            // A sum belongs to one bucket, except for that of an empty one.
            for (seen, sum) in self.seen.iter_mut().zip(sums).filter(|(_, sum)| *sum != 0) {
                seen.insert(sum);
                if seen.len() > look.values_max {
                    seen.pop_last();
                }
            }
            sums[0] != sums[1] && !is_reached
        });
        let total = digests[0].total().wrapping_sub(digests[1].total());
        if total != self.last.0 {
            self.last = (total, look.now);
            self.changes += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: &str, elements: impl IntoIterator<Item = u32>) -> Summary {
        let mut summary = Summary { kind: Some(kind.to_owned()), ..Summary::default() };
        for (name, element) in (0_u32..).zip(elements) {
            match kind {
                "string" | "hash" => summary.elements.add_named(&name.to_le_bytes(), &element.to_le_bytes()),
                _ => summary.elements.add(&[&element.to_le_bytes()]),
            }
        }
        summary
    }

    /// Looks every 10 ms at the two sides that `sides` returns for the look's number, with a wait of one second.
    fn verdict(sides: impl Fn(u32) -> [Summary; 2]) -> Verdict {
        let (mut recheck, wait) = (Recheck::default(), Duration::from_secs(1));
        let look = |n| {
            let [other, cluster] = sides(n);
            let now = n * Duration::from_millis(10);
            recheck.look(&other, &cluster, Look { now, wait, due: wait, values_max: 99 })
        };
        (0..300).find_map(look).unwrap()
    }

    #[test]
    fn a_side_that_is_only_behind_does_not_differ() {
        assert_eq!(verdict(|n| [key("string", [1]), key("string", [n / 90])]), Verdict::Equal);
        assert_eq!(verdict(|n| [key("string", [n + 30]), key("string", [n])]), Verdict::Changing);
        assert_eq!(verdict(|n| [key("list", n + 30..n + 230), key("list", n..n + 200)]), Verdict::Changing);
    }

    #[test]
    fn writes_hide_no_difference_that_lasts() {
        let differs = |kind: &str| Verdict::Different(Difference::Value(kind.to_owned()));
        assert_eq!(verdict(|n| [key("set", 0..n + 50), key("set", 1..n + 20)]), differs("set"));
        assert_eq!(verdict(|n| [key("string", [n + 1]), key("string", [0])]), differs("string"));
        assert_eq!(
            verdict(|n| [key("string", [n.min(5) + 1]), key("string", [n.min(5)])]),
            differs("string")
        );
        assert_eq!(
            verdict(|n| [key("string", [n]), Summary::default()]),
            Verdict::Different(Difference::Missing)
        );
    }

    #[test]
    fn a_key_that_was_never_seen_equal_is_not_checked() {
        let unreadable = || Summary { failure: Some("NOPERM".to_owned()), ..Summary::default() };
        for verdict in [
            verdict(|n| [key("string", [n + 9000]), key("string", [n])]),
            verdict(|n| [key("hash", [n / 50 + 5]), key("hash", [n / 50])]),
            verdict(|n| [key("hash", [7, n + 9000]), key("hash", [7, n])]),
            verdict(|_| [unreadable(), unreadable()]),
            verdict(|_| [unreadable(), key("set", [1])]),
        ] {
            assert!(matches!(verdict, Verdict::NotChecked(_)), "{verdict:?}");
        }
    }
}
