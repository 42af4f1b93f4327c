//! Draws random elements from a collection, for SRANDMEMBER, HRANDFIELD, ZRANDMEMBER and SPOP.

use std::collections::BTreeSet;

use ringfort_resp::ReplyWriter;

use super::{REPLY_ELEMENT_BYTES_MIN, Shape, write_optional};
use crate::{
    REPLY_BYTES_MAX,
    commands::{Done, is_option},
    error::CommandError,
    eviction::memory::next_random,
    number::parse_i64,
    task::{Call, Pace, SEARCH},
    types::element::Element,
};

/// Maximum number of elements drawn with repetition. All of them are held in memory until the last is drawn.
const REPEATED_MAX: usize = 1 << 20;

/// Number of entries that can be iterated in the time of one lookup by index.
const WALKED_PER_SEARCH: usize = 32;

/// How many random elements a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Up to this many distinct elements (a non-negative count).
    Distinct(usize),
    /// Exactly this many elements, with repetition (a negative count).
    Repeated(usize),
}

impl Wanted {
    /// Parses the count argument of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER.
    ///
    /// # Errors
    /// The count is not an integer, or is `i64::MIN`, which cannot be negated.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        let count = parse_i64(text).ok_or(CommandError::NotInteger)?;
        let magnitude = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        match count {
            i64::MIN => Err(CommandError::NotLong),
            0.. => Ok(Self::Distinct(magnitude)),
            _ => Ok(Self::Repeated(magnitude)),
        }
    }

    /// Returns how many elements to draw from a collection of `len` entries. Fails if that is too many for one reply.
    pub(crate) fn count(self, len: usize) -> Result<usize, CommandError> {
        let (count, max) = match self {
            Self::Distinct(count) => (count.min(len), usize::MAX),
            Self::Repeated(count) => (if len == 0 { 0 } else { count }, REPEATED_MAX),
        };
        let is_too_much = REPLY_BYTES_MAX / REPLY_ELEMENT_BYTES_MIN < count || max < count;
        if is_too_much { Err(CommandError::ElementsTooLong) } else { Ok(count) }
    }
}

/// The arguments after the key of SRANDMEMBER, HRANDFIELD or ZRANDMEMBER.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Draw {
    /// The count. `None` asks for a single element, which is returned without an array.
    wanted: Option<Wanted>,
    /// Whether each element is returned with its value or score.
    has_values: bool,
}

impl Draw {
    /// Parses `[count [OPTION]]`, where `name` is the option that asks for values.
    ///
    /// # Errors
    /// The arguments do not have this form, or the count is out of range.
    pub(crate) fn parse(options: &[&[u8]], name: &str) -> Result<Self, CommandError> {
        let wanted = options.first().map(|count| Wanted::parse(count)).transpose()?;
        let has_values = match options {
            [] | [_] => false,
            [_, option] if is_option(option, name) => true,
            _ => return Err(CommandError::Syntax),
        };
        if let Some(Wanted::Distinct(count) | Wanted::Repeated(count)) = wanted
            && has_values
            && ((i64::MAX / 2) as usize) < count
        {
            return Err(CommandError::OutOfRange);
        }
        Ok(Self { wanted, has_values })
    }

    /// Draws from a collection of `len` entries and writes the reply. [`entries_at`] describes `nth` and `all`.
    pub(crate) async fn write<'a, V: Copy>(
        self,
        mut random: u64,
        len: usize,
        nth: impl Fn(usize) -> Option<(Element<'a>, V)>,
        all: impl Iterator<Item = (Element<'a>, V)>,
        write_value: impl Fn(V, &mut ReplyWriter<'_>),
        call: &mut Call<'_>,
    ) -> Done {
        let Some(wanted) = self.wanted else {
            let entry = nth(random_below(&mut random, len));
            write_optional(entry.map(|(element, _)| element), &mut call.reply);
            return Ok(());
        };
        let count = wanted.count(len)?;
        let (shape, pace) = (Shape::new(self.has_values, &call.reply), &mut call.pace);
        pace.expect(count).await;
        let entries = match wanted {
            Wanted::Distinct(_) => {
                entries_at(distinct(&mut random, len, count, pace).await, len, nth, all, pace).await
            }
            Wanted::Repeated(_) => repeated(&mut random, len, count, nth, all, pace).await,
        };
        shape.write_head(count, &mut call.reply);
        call.write_all(count, entries.into_iter(), |entry, reply| shape.write(entry, &write_value, reply))
            .await
    }
}

/// Returns a uniformly random number in `0..len`.
fn random_below(random: &mut u64, len: usize) -> usize {
    ((u128::from(next_random(random)) * len as u128) >> 64) as usize
}

/// Draws `count` distinct numbers from `0..len`, in ascending order. Every subset is equally likely.
pub(crate) async fn distinct(random: &mut u64, len: usize, count: usize, pace: &mut Pace) -> Vec<usize> {
    // If more than half are wanted, draw the numbers to leave out instead, so that collisions stay rare.
    let is_most = len / 2 < count;
    let mut drawn = BTreeSet::new();
    while drawn.len() < if is_most { len - count } else { count } {
        drawn.insert(random_below(random, len));
        pace.spend(SEARCH / 2).await;
    }
    let (mut drawn, mut all) = (drawn.into_iter().peekable(), 0..len);
    let mut numbers = Vec::with_capacity(count);
    while let Some(n) = if is_most { all.find(|n| drawn.next_if_eq(n).is_none()) } else { drawn.next() } {
        numbers.push(n);
        pace.spend(1).await;
    }
    numbers
}

/// Returns the entries at the indexes `numbers`, which must be sorted and may repeat.
///
/// `nth` looks up one entry and `all` iterates over all `len` of them. The cheaper of the two is used.
pub(crate) async fn entries_at<T: Copy>(
    numbers: Vec<usize>,
    len: usize,
    nth: impl Fn(usize) -> Option<T>,
    mut all: impl Iterator<Item = T>,
    pace: &mut Pace,
) -> Vec<T> {
    let is_walk = len / WALKED_PER_SEARCH < numbers.len();
    let (mut entries, mut passed, mut last) = (Vec::with_capacity(numbers.len()), 0, None);
    for n in numbers {
        let steps = if is_walk { n + 2 - passed } else { WALKED_PER_SEARCH };
        // A repeated index reuses the last entry, because the iterator cannot go back.
        if passed <= n {
            last = if is_walk { all.nth(n - passed) } else { nth(n) };
            passed = n + 1;
        }
        entries.extend(last);
        pace.spend(steps).await;
    }
    entries
}

/// Draws `count` entries with repetition, in random order. [`entries_at`] describes `nth` and `all`.
async fn repeated<T: Copy>(
    random: &mut u64,
    len: usize,
    count: usize,
    nth: impl Fn(usize) -> Option<T>,
    all: impl Iterator<Item = T>,
    pace: &mut Pace,
) -> Vec<T> {
    let mut numbers: Vec<usize> = (0..count).map(|_| random_below(random, len)).collect();
    pace.sort(&mut numbers, 0, usize::cmp).await;
    let mut entries = entries_at(numbers, len, nth, all, pace).await;
    // The indexes were sorted for the lookup, so shuffle the entries (Fisher-Yates).
    for i in (1..entries.len()).rev() {
        entries.swap(i, random_below(random, i + 1));
        pace.spend(1).await;
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::at_once;

    #[test]
    fn every_choice_is_as_likely_as_any_other() {
        let mut random = 7;
        for count in 0..=5 {
            let mut seen = std::collections::BTreeMap::new();
            for _ in 0..2000 {
                let numbers = at_once(distinct(&mut random, 5, count, &mut { Pace::UNLIMITED }));
                assert!(
                    numbers.len() == count
                        && numbers.is_sorted_by(|a, b| a < b)
                        && numbers.iter().all(|n| *n < 5)
                );
                *seen.entry(numbers).or_insert(0) += 1;
            }
            let choices = [1, 5, 10, 10, 5, 1][count];
            assert_eq!(seen.len(), choices, "{seen:?}");
            let expected = 2000 / choices;
            assert!(seen.values().all(|n| (expected / 2..=expected * 2).contains(n)), "{seen:?}");
        }
    }

    #[test]
    fn entries_are_found_one_by_one_and_in_a_walk() {
        let nth = |n: usize| (n < 1000).then_some(n);
        for numbers in
            [vec![], vec![999], vec![3, 3, 7], (0..1000).collect(), (0..500).flat_map(|n| [n, n]).collect()]
        {
            let found: Vec<usize> =
                at_once(entries_at(numbers.clone(), 1000, nth, 0..1000, &mut { Pace::UNLIMITED }));
            assert_eq!(found, numbers);
        }
    }

    #[test]
    fn repeated_ones_come_in_random_order() {
        let drawn = at_once(repeated(&mut 7, 3, 300, Some, 0..3, &mut { Pace::UNLIMITED }));
        assert_eq!(drawn.len(), 300);
        assert!((0..3).all(|n| (60..140).contains(&drawn.iter().filter(|m| **m == n).count())));
        assert!(!drawn.is_sorted());
    }
}
