//! The patterns of SORT and SORT_RO, which name keys that are not among the command's arguments.

use crate::Command;
use crate::commands::is_option;

/// An option of SORT and SORT_RO that only the host of a script adds. As in Redis, a script gets the members of a set
/// sorted even if BY turns sorting off.
pub const SORT_IN_SCRIPT: &[u8] = b"in-script";

/// A BY or GET pattern, which maps an element to a string.
///
/// A proxy follows the patterns that leave the slot of the sorted key, and leaves the rest to two internal commands. Their
/// *strings* are one argument, a series of bulk strings and nils in RESP.
///
/// | command | arguments | reply |
/// | --- | --- | --- |
/// | `SortElements` | those of SORT; `sort` or `sort_ro`; the strings of BY, in the order of `BY nosort` | the elements that the command selects, in its order |
/// | `SortStore` | destination, strings | the length of the list |
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SortPattern<'a> {
    /// The element itself.
    #[default]
    Own,
    /// No string, because the pattern has no `*`. With BY, this turns sorting off.
    Nothing,
    /// The string at the key `before + element + behind`, or the given field of the hash at that key.
    Key {
        /// The text before the `*`.
        before: &'a [u8],
        /// The text between the `*` and any `->`.
        behind: &'a [u8],
        /// The text behind `->`.
        field: Option<&'a [u8]>,
    },
}

/// An option of SORT that has a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortOption<'a> {
    /// What to sort by.
    By(SortPattern<'a>),
    /// What to return for each element.
    Get(SortPattern<'a>),
}

impl<'a> SortPattern<'a> {
    /// Parses the `before*behind->field` of BY.
    pub fn of_by(text: &'a [u8]) -> Self {
        let Some(star) = c_str(text).iter().position(|byte| *byte == b'*') else { return Self::Nothing };
        let (before, rest) = (&text[..star], &text[star + 1..]);
        match c_str(rest).windows(3).position(|part| part.starts_with(b"->")) {
            Some(arrow) => Self::Key { before, behind: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { before, behind: rest, field: None },
        }
    }

    /// Parses the pattern of GET, which may also be `#`.
    pub fn of_get(text: &'a [u8]) -> Self {
        if c_str(text) == b"#" { Self::Own } else { Self::of_by(text) }
    }

    /// The pattern that counts after a `later` BY. As in Redis, none overrides one that has turned sorting off.
    #[must_use]
    pub fn then_by(self, later: Self) -> Self {
        if self == Self::Nothing { self } else { later }
    }

    /// Whether the pattern may name a key of another slot. `is_in_slot` judges a key that has a hash tag.
    pub fn leaves_slot(self, is_in_slot: impl FnOnce(&[u8]) -> bool) -> bool {
        let Self::Key { before, .. } = self else { return false };
        // The hash tag must be complete before the `*`. Otherwise the element could change the slot, also
        // behind the prefix of an implied tag.
        let mut tag = before.iter().skip_while(|byte| **byte != b'{').skip(1);
        tag.position(|byte| *byte == b'}').is_none_or(|len| len == 0) || !is_in_slot(before)
    }
}

/// The options BY and GET among the arguments of SORT that follow its key.
pub fn sort_options<'a>(mut args: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = SortOption<'a>> {
    core::iter::from_fn(move || {
        loop {
            match args.next()? {
                word if is_option(word, "by") => {
                    return Some(SortOption::By(SortPattern::of_by(args.next()?)));
                }
                word if is_option(word, "get") => {
                    return Some(SortOption::Get(SortPattern::of_get(args.next()?)));
                }
                // Skip the values of other options, so that a key called "get" is not mistaken for the keyword.
                word if is_option(word, "store") => args.next()?,
                word if is_option(word, "limit") => args.nth(1)?,
                _ => continue,
            };
        }
    })
}

/// Whether a command is a SORT or SORT_RO with a pattern that may leave the slot of its key. `args` follow the name.
#[inline]
pub fn sort_leaves_slot<'a, S: PartialEq>(
    command: Command,
    mut args: impl Iterator<Item = &'a [u8]>,
    slot_of: impl Fn(&[u8]) -> S,
) -> bool {
    matches!(command, Command::Sort | Command::SortRo)
        && args.next().map(&slot_of).is_some_and(|slot| {
            sort_options(args).any(|(SortOption::By(pattern) | SortOption::Get(pattern))| {
                pattern.leaves_slot(|key| slot_of(key) == slot)
            })
        })
}

/// An argument up to its first zero byte, as Redis's C string functions see it.
fn c_str(arg: &[u8]) -> &[u8] {
    arg.split(|byte| *byte == 0).next().unwrap_or_default()
}
