//! Implied tags, which put the default key names of a library in one slot without a change to the application.
//!
//! In a sharded database, a key that has no hash tag and begins with a listed prefix has that prefix as its tag. The list
//! is fixed when a cluster forms, so a key's slot never changes.
//!
//! A prefix never narrows a pattern to one slot, because `bull:*` also matches `bull:{mail}:wait`.
//!
//! The rule of `sharded = false` is the list of the empty prefix, which also overrides hash tags. Version 0.4.0 cannot read
//! that list, so none of its tools works on such a cluster with the wrong slots.

use crate::slot::{Slot, hash_tag, slot_of, unsharded_slot};
use std::sync::Arc;

/// Most prefixes in a list. Each has one bit in [`Prefixes::by_first_byte`].
const PREFIXES_MAX: usize = 32;
/// Most bytes of a prefix, which bounds the work for one key.
const PREFIX_BYTES_MAX: usize = 64;

/// A cluster's rule for the slots of keys. Clones share their list. The default has no prefix, and is the rule of Redis.
#[derive(Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct ImpliedTags(Option<Arc<Prefixes>>);

#[derive(PartialEq, Eq)]
struct Prefixes {
    /// For each byte, the set of the indices of the prefixes that begin with it. It is empty for most keys.
    by_first_byte: [u32; 256],
    /// Each prefix with its slot, in byte order.
    sorted: Vec<(String, Slot)>,
}

/// Why a list of prefixes is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImpliedTagsError {
    /// The list has this many prefixes.
    #[error("{0} prefixes are too many: list at most {PREFIXES_MAX}")]
    TooMany(usize),
    /// A prefix has this many bytes.
    #[error("a prefix has {0} bytes: it must have 1 to {PREFIX_BYTES_MAX}")]
    Length(usize),
    /// This prefix has a brace or a control character.
    #[error("the prefix {0:?} has a brace or a control character")]
    Character(String),
    /// The first prefix begins with the second.
    #[error("the prefix {0:?} begins with the prefix {1:?}: remove one of them")]
    Overlap(String, String),
}

impl ImpliedTags {
    /// No prefix: the rule of Redis.
    pub const NONE: &'static Self = &Self(None);

    /// Checks a list of prefixes, whose order means nothing.
    ///
    /// # Errors
    /// The first mistake in the list.
    pub fn new(prefixes: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, ImpliedTagsError> {
        let mut prefixes: Vec<String> = prefixes.into_iter().map(Into::into).collect();
        if prefixes.len() > PREFIXES_MAX {
            return Err(ImpliedTagsError::TooMany(prefixes.len()));
        }
        prefixes.sort_unstable();
        let mut list = Prefixes { by_first_byte: [0; 256], sorted: Vec::new() };
        for prefix in prefixes {
            if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
                return Err(ImpliedTagsError::Length(prefix.len()));
            }
            if prefix.contains(['{', '}']) || prefix.contains(char::is_control) {
                return Err(ImpliedTagsError::Character(prefix));
            }
            // In byte order, the texts that begin with a prefix follow it directly.
            if let Some((last, _)) = list.sorted.last().filter(|(last, _)| prefix.starts_with(last.as_str()))
            {
                return Err(ImpliedTagsError::Overlap(prefix, last.clone()));
            }
            list.by_first_byte[usize::from(prefix.as_bytes()[0])] |= 1 << list.sorted.len();
            let slot = Self::NONE.slot_of(prefix.as_bytes());
            list.sorted.push((prefix, slot));
        }
        Ok(Self((!list.sorted.is_empty()).then(|| Arc::new(list))))
    }

    /// The rule of `sharded = false`: databases 0 to 15 have all their keys in slot 0, which is that of the empty key.
    pub fn unsharded() -> Self {
        Self(Some(Arc::new(Prefixes { by_first_byte: [1; 256], sorted: vec![(String::new(), Slot(0))] })))
    }

    /// The slot that databases 0 to 15 share; `None` if they are sharded.
    #[inline]
    pub fn shared_slot(&self) -> Option<Slot> {
        let (prefix, slot) = self.0.as_deref()?.sorted.first()?;
        prefix.is_empty().then_some(*slot)
    }

    /// Whether the keys of databases 0 to 15 are spread over the slots.
    #[inline]
    pub fn is_sharded(&self) -> bool {
        self.shared_slot().is_none()
    }

    /// The slot that has all keys of a database; `None` if the database is sharded.
    #[inline]
    pub fn only_slot(&self, database: u8) -> Option<Slot> {
        unsharded_slot(database).or_else(|| self.shared_slot())
    }

    /// Whether there is no prefix.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Iterates over the prefixes in byte order, each with its slot.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Slot)> {
        self.0.iter().flat_map(|list| &list.sorted).map(|(prefix, slot)| (prefix.as_str(), *slot))
    }

    /// The slot of a key in a database. Tags mean nothing in an unsharded database.
    #[inline]
    pub fn slot_in(&self, database: u8, key: &[u8]) -> Slot {
        unsharded_slot(database).unwrap_or_else(|| self.slot_of(key))
    }

    /// The slot of a key in a sharded database.
    #[inline]
    #[expect(clippy::disallowed_methods, reason = "the key has no implied tag")]
    pub fn slot_of(&self, key: &[u8]) -> Slot {
        self.implied_slot(key).unwrap_or_else(|| slot_of(key))
    }

    /// The slot of a key's implied tag in a sharded database; `None` if the key has a hash tag, or no listed prefix.
    #[inline(always)]
    pub fn implied_slot(&self, key: &[u8]) -> Option<Slot> {
        let list = self.0.as_deref()?;
        match list.by_first_byte[usize::from(*key.first()?)] {
            0 => None,
            candidates => list.find(candidates, key),
        }
    }

    /// Whether a key of a sharded database has a hash tag or an implied one.
    pub fn is_tagged(&self, key: &[u8]) -> bool {
        hash_tag(key).is_some() || self.implied_slot(key).is_some()
    }
}

impl Prefixes {
    #[inline(never)]
    fn find(&self, mut candidates: u32, key: &[u8]) -> Option<Slot> {
        // An empty set gives the index 32, which no prefix has.
        while let Some((prefix, slot)) = self.sorted.get(candidates.trailing_zeros() as usize) {
            // Most keys differ in the second byte, which is found sooner than `starts_with` has called `memcmp`.
            if key.len() >= prefix.len() && prefix.bytes().zip(key).all(|(own, other)| own == *other) {
                return (prefix.is_empty() || hash_tag(key).is_none()).then_some(*slot);
            }
            candidates &= candidates - 1;
        }
        None
    }
}

/// Shows the prefixes as `["bull:", "rq:"]`.
impl core::fmt::Debug for ImpliedTags {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_list().entries(self.iter().map(|(prefix, _)| prefix)).finish()
    }
}

impl TryFrom<Vec<String>> for ImpliedTags {
    type Error = ImpliedTagsError;

    fn try_from(prefixes: Vec<String>) -> Result<Self, Self::Error> {
        if prefixes == [""] { Ok(Self::unsharded()) } else { Self::new(prefixes) }
    }
}

impl From<ImpliedTags> for Vec<String> {
    fn from(tags: ImpliedTags) -> Self {
        tags.iter().map(|(prefix, _)| prefix.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn plain_slot(key: &str) -> Slot {
        ImpliedTags::NONE.slot_of(key.as_bytes())
    }

    #[test]
    fn a_prefix_is_the_tag_of_a_key_that_has_none() {
        let tags = ImpliedTags::new(["bull:", "bq:"]).unwrap();
        for (key, tag) in [
            ("bull:", "bull:"),
            ("bull:mail:wait", "bull:"),
            ("bq:1", "bq:"),
            ("bull:{}:wait", "bull:"),
            ("bull:{mail", "bull:"),
            ("bull:{mail}:wait", "mail"),
            ("bull", "bull"),
            ("Bull:1", "Bull:1"),
            ("my:bull:1", "my:bull:1"),
            ("", ""),
        ] {
            assert_eq!(tags.slot_in(15, key.as_bytes()), plain_slot(tag), "{key}");
            assert_eq!(Some(tags.slot_in(17, key.as_bytes())), unsharded_slot(17), "{key}");
        }
    }

    #[test]
    fn a_list_is_checked_and_has_no_order() {
        use ImpliedTagsError::{Character, Length, Overlap, TooMany};
        let numbered = |count| ImpliedTags::new((0..count).map(|n: u8| format!("q{n:02}")));
        assert_eq!(numbered(32).unwrap().implied_slot(b"q31x"), Some(plain_slot("q31")));
        assert_eq!(numbered(32).unwrap().implied_slot(b"q32x"), None);
        assert_eq!(numbered(33), Err(TooMany(33)));
        assert_eq!(numbered(0).as_ref(), Ok(ImpliedTags::NONE));
        assert_eq!(ImpliedTags::new([""]), Err(Length(0)));
        assert_eq!(ImpliedTags::new(["a".repeat(65)]), Err(Length(65)));
        for prefix in ["a{", "}", "a\n"] {
            assert_eq!(ImpliedTags::new([prefix]), Err(Character(prefix.into())));
        }
        assert_eq!(ImpliedTags::new(["ab", "b", "a"]), Err(Overlap("ab".into(), "a".into())));
        assert_eq!(ImpliedTags::new(["a", "a"]), Err(Overlap("a".into(), "a".into())));
        assert_eq!(ImpliedTags::new(["b", "a"]), ImpliedTags::new(["a", "b"]));
    }

    proptest! {
        #[test]
        fn an_unsharded_cluster_ignores_braces(key in "[ab{}]{0,6}") {
            let tags = ImpliedTags::try_from(Vec::from(ImpliedTags::unsharded())).unwrap();
            for database in 0..32 {
                prop_assert_eq!(Some(tags.slot_in(database, key.as_bytes())), tags.only_slot(database));
            }
        }

        #[test]
        fn a_narrowed_pattern_has_the_slot_of_every_match(start in "[ab{}]{0,6}", rest in "[ab{}]{0,4}") {
            let tags = ImpliedTags::new(["a", "ba"]).unwrap();
            if let Some(slot) = crate::slot_of_pattern(format!("{start}*").as_bytes()) {
                prop_assert_eq!(tags.slot_of(format!("{start}{rest}").as_bytes()), slot);
            }
        }
    }
}
