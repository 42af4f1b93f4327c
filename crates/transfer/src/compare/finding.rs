//! Judges one look at a key for a cut-over, which cannot wait until both sides have expired what is due. Does no I/O.

use super::digest::Summary;
use super::{Difference, Verdict};

/// By how much the clocks of the two sides may differ. Each side hides a key or field by its own clock.
const SKEW_MS: i64 = 10_000;
/// A key whose elements fill more buckets than this takes several reads.
const SMALL_BUCKETS_MAX: usize = 128;

/// What one look has shown. Two findings are equal if the key has differed in the same way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) verdict: Verdict,
    pub(crate) is_large: bool,
    /// A hash of what differs.
    difference: u64,
}

impl Finding {
    /// A server before Redis 7.0 `sends_relative_expiries`, which move by the time that its stream takes.
    pub(super) fn of(other: &Summary, cluster: &Summary, now_ms: i64, sends_relative_expiries: bool) -> Self {
        let is_soon = |at_ms: Option<i64>| at_ms.is_some_and(|at_ms| at_ms < now_ms + SKEW_MS);
        let key_expires = is_soon(other.expires_ms) || is_soon(cluster.expires_ms);
        let field_expires = is_soon(other.field_expires_ms) || is_soon(cluster.field_expires_ms);
        let verdict = match Difference::of(other, cluster) {
            _ if other.equals(cluster) => Verdict::Equal,
            // A key that is only hidden still counts, so the numbers of keys show whether it is there.
            Ok(Difference::Missing | Difference::Extra) if key_expires || field_expires => Verdict::Equal,
            Ok(Difference::Value(_)) if field_expires => {
                Verdict::NotChecked("its fields are expiring".to_owned())
            }
            Ok(Difference::Expiry { other: Some(_), cluster: Some(_) }) if sends_relative_expiries => {
                Verdict::Equal
            }
            Ok(difference) => Verdict::Different(difference),
            Err(why) => Verdict::NotChecked(why),
        };
        let difference =
            if matches!(verdict, Verdict::Different(_)) { other.minus(cluster).total() } else { 0 };
        Self {
            verdict,
            is_large: other.elements.0.len().max(cluster.elements.0.len()) > SMALL_BUCKETS_MAX,
            difference,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_about_to_expire_may_be_missing() {
        let hash = |field: &[u8], expires_ms, field_expires_ms| {
            let mut summary =
                Summary { kind: Some("hash".to_owned()), expires_ms, field_expires_ms, ..Summary::default() };
            summary.elements.add(&[field]);
            summary
        };
        let [soon, late] = [Some(SKEW_MS - 1), Some(9 * SKEW_MS)];
        for (one, other, differs) in [
            (hash(b"a", soon, None), Summary::default(), false),
            (hash(b"a", None, soon), Summary::default(), false),
            (hash(b"a", late, late), Summary::default(), true),
            (hash(b"a", None, soon), hash(b"b", None, None), false),
            (hash(b"a", soon, None), hash(b"b", soon, None), true),
            (hash(b"a", soon, None), hash(b"a", late, None), true),
        ] {
            for Finding { verdict, .. } in
                [Finding::of(&one, &other, 0, false), Finding::of(&other, &one, 0, false)]
            {
                assert_eq!(matches!(verdict, Verdict::Different(_)), differs, "{one:?} and {other:?}");
            }
        }
    }
}
