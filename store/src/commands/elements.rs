//! What the commands of all collections share: elements in a reply, and random ones.

use ringfort_resp::{Protocol, ReplyWriter};

use super::{Done, is_option};
use crate::{
    REPLY_BYTES_MAX,
    element::{Digits, Element},
    error::CommandError,
    memory::next_random,
    number::parse_i64,
};

/// Fewest bytes of an element in a reply.
const REPLY_ELEMENT_BYTES_MIN: usize = "$0\r\n\r\n".len();

/// Most elements that a command draws when one may come several times: all are held until the last one is drawn.
const REPEATED_MAX: usize = 1 << 20;

/// To find an entry by its number takes as long as to walk over so many.
const WALKED_PER_SEARCH: usize = 32;

/// Writes an element.
pub(super) fn write_element(element: Element<'_>, reply: &mut ReplyWriter<'_>) {
    reply.bulk(element.text(&mut Digits::default()));
}

/// Writes an element, or nil if there is none.
pub(super) fn write_optional(element: Option<Element<'_>>, reply: &mut ReplyWriter<'_>) {
    match element {
        Some(element) => write_element(element, reply),
        None => reply.null(),
    }
}

/// Refuses what would not fit a reply, before any of it is written. An element never takes fewer bytes there than encoded.
pub(super) fn check_reply_len(encoded_len: usize) -> Done {
    if encoded_len <= REPLY_BYTES_MAX { Ok(()) } else { Err(CommandError::ElementsTooLong) }
}

/// Writes a reply of many parts.
///
/// # Errors
/// It would be longer than [`REPLY_BYTES_MAX`]; nothing is written then.
pub(super) fn write_all<T>(
    reply: &mut ReplyWriter<'_>,
    head: impl FnOnce(&mut ReplyWriter<'_>),
    parts: impl Iterator<Item = T>,
    write: impl Fn(T, &mut ReplyWriter<'_>),
) -> Done {
    let start = reply.len();
    head(reply);
    write_parts(reply, start, parts, write).map(drop)
}

/// Writes a reply whose head needs the number of its parts, which is known behind the last one.
///
/// # Errors
/// As [`write_all`].
pub(super) fn write_counted<T>(
    reply: &mut ReplyWriter<'_>,
    head: impl FnOnce(&mut ReplyWriter<'_>, usize),
    parts: impl Iterator<Item = T>,
    write: impl Fn(T, &mut ReplyWriter<'_>),
) -> Done {
    let start = reply.len();
    let count = write_parts(reply, start, parts, write)?;
    let tail = reply.len();
    head(reply, count);
    reply.put_before(start, tail);
    Ok(())
}

fn write_parts<T>(
    reply: &mut ReplyWriter<'_>,
    start: usize,
    parts: impl Iterator<Item = T>,
    write: impl Fn(T, &mut ReplyWriter<'_>),
) -> Result<usize, CommandError> {
    let mut count = 0;
    for part in parts {
        write(part, reply);
        count += 1;
        if REPLY_BYTES_MAX < reply.len() - start {
            reply.truncate(start);
            return Err(CommandError::ElementsTooLong);
        }
    }
    Ok(count)
}

/// How many random elements a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// So many, or all, each once.
    Distinct(usize),
    /// Exactly so many; one may come several times.
    Repeated(usize),
}

impl Wanted {
    /// Reads the argument of HRANDFIELD and SRANDMEMBER.
    ///
    /// # Errors
    /// It is no integer, or the one whose negation is none.
    pub(super) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        let count = parse_i64(text).ok_or(CommandError::NotInteger)?;
        let magnitude = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        match count {
            i64::MIN => Err(CommandError::NotLong),
            0.. => Ok(Self::Distinct(magnitude)),
            _ => Ok(Self::Repeated(magnitude)),
        }
    }

    /// How many these are of a collection of `len` entries, if there may be that many in a reply.
    pub(super) fn count(self, len: usize) -> Result<usize, CommandError> {
        let (count, max) = match self {
            Self::Distinct(count) => (count.min(len), usize::MAX),
            Self::Repeated(count) => (if len == 0 { 0 } else { count }, REPEATED_MAX),
        };
        let is_too_much = REPLY_BYTES_MAX / REPLY_ELEMENT_BYTES_MIN < count || max < count;
        if is_too_much { Err(CommandError::ElementsTooLong) } else { Ok(count) }
    }
}

/// What HRANDFIELD and ZRANDMEMBER are asked for behind the key.
#[derive(Debug, Clone, Copy)]
pub(super) struct RandomPairs {
    /// `None`: one element, by itself.
    wanted: Option<Wanted>,
    /// Whether what stands behind an element comes with it.
    has_values: bool,
}

impl RandomPairs {
    /// Reads `[count [OPTION]]`.
    ///
    /// # Errors
    /// It is anything else, or more than any reply could hold.
    pub(super) fn parse(options: &[&[u8]], name: &str) -> Result<Self, CommandError> {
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

    /// Draws from a collection and writes the reply. For the arguments see [`entries_at`].
    pub(super) fn write<'a, V: Copy>(
        self,
        mut random: u64,
        len: usize,
        nth: impl Fn(usize) -> Option<(Element<'a>, V)>,
        all: impl Iterator<Item = (Element<'a>, V)>,
        write_value: impl Fn(V, &mut ReplyWriter<'_>),
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let Some(wanted) = self.wanted else {
            let entry = nth(random_below(&mut random, len));
            write_optional(entry.map(|(element, _)| element), reply);
            return Ok(());
        };
        let count = wanted.count(len)?;
        let shape = Shape::new(self.has_values, reply);
        let head = |reply: &mut ReplyWriter<'_>| shape.write_head(count, reply);
        let write = |entry, reply: &mut ReplyWriter<'_>| shape.write(entry, &write_value, reply);
        match wanted {
            Wanted::Distinct(_) => {
                let numbers = distinct(&mut random, len, count);
                write_all(reply, head, entries_at(numbers, len, nth, all), write)
            }
            Wanted::Repeated(_) => {
                let entries = repeated(&mut random, len, count, nth, all);
                write_all(reply, head, entries.into_iter(), write)
            }
        }
    }
}

/// How elements are written that have something behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Without it.
    Alone,
    /// Element, value, element, value, ...
    Flat,
    /// Each with its value in an array of its own.
    Paired,
}

impl Shape {
    /// What a client gets that asked for values, or did not.
    pub(super) fn new(has_values: bool, reply: &ReplyWriter<'_>) -> Self {
        match (has_values, reply.protocol()) {
            (false, _) => Self::Alone,
            (true, Protocol::Resp2) => Self::Flat,
            (true, Protocol::Resp3) => Self::Paired,
        }
    }

    /// Writes what stands before so many entries.
    pub(super) fn write_head(self, count: usize, reply: &mut ReplyWriter<'_>) {
        reply.array(if self == Self::Flat { 2 * count } else { count });
    }

    /// Writes an entry.
    pub(super) fn write<V>(
        self,
        (element, value): (Element<'_>, V),
        write_value: impl Fn(V, &mut ReplyWriter<'_>),
        reply: &mut ReplyWriter<'_>,
    ) {
        if self == Self::Paired {
            reply.array(2);
        }
        write_element(element, reply);
        if self != Self::Alone {
            write_value(value, reply);
        }
    }
}

/// Reads what LMPOP and ZMPOP are asked for: `numkeys key [key ...] END [COUNT count]`. Returns the keys, the end and the count.
///
/// # Errors
/// It is anything else.
pub(super) fn parse_several<'a, 'b, E>(
    args: &'a [&'b [u8]],
    name: &'static str,
    parse_end: impl FnOnce(&[u8]) -> Result<E, CommandError>,
) -> Result<(&'a [&'b [u8]], E, usize), CommandError> {
    let positive = |number, error| {
        parse_i64(number).and_then(|n| usize::try_from(n).ok()).filter(|n| *n != 0).ok_or(error)
    };
    let [keys_len, rest @ ..] = args else { return Err(CommandError::Arity(name)) };
    let keys_len = positive(keys_len, CommandError::NoKeys)?;
    let (keys, options) = rest.split_at_checked(keys_len).ok_or(CommandError::Syntax)?;
    let [end, options @ ..] = options else { return Err(CommandError::Syntax) };
    let end = parse_end(end)?;
    let count = match options {
        [] => 1,
        [name, count, rest @ ..] if is_option(name, "count") => {
            let count = positive(count, CommandError::CountZero)?;
            if rest.is_empty() { count } else { return Err(CommandError::Syntax) }
        }
        _ => return Err(CommandError::Syntax),
    };
    Ok((keys, end, count))
}

/// One of the numbers below `len`, each as likely as any other.
pub(super) fn random_below(random: &mut u64, len: usize) -> usize {
    ((u128::from(next_random(random)) * len as u128) >> 64) as usize
}

/// So many of the numbers below `len`, each once, ascending. All choices are equally likely.
pub(super) fn distinct(random: &mut u64, len: usize, count: usize) -> Vec<usize> {
    if len / 2 < count {
        let without = distinct(random, len, len - count);
        let mut without = without.into_iter().peekable();
        return (0..len).filter(|n| without.next_if_eq(n).is_none()).collect();
    }
    let mut drawn = Vec::with_capacity(count);
    while drawn.len() < count {
        let missing = count - drawn.len();
        drawn.extend((0..missing).map(|_| random_below(random, len)));
        drawn.sort_unstable();
        drawn.dedup();
    }
    drawn
}

/// The entries of a collection whose numbers these are. They ascend, and one may come several times.
///
/// `nth` finds one entry, `all` walks over all of them: what takes less time is used.
pub(super) fn entries_at<T: Copy>(
    numbers: Vec<usize>,
    len: usize,
    nth: impl Fn(usize) -> Option<T>,
    mut all: impl Iterator<Item = T>,
) -> impl Iterator<Item = T> {
    let is_walk = len / WALKED_PER_SEARCH < numbers.len();
    let (mut passed, mut last) = (0, None);
    numbers.into_iter().filter_map(move |n| {
        if !is_walk {
            return nth(n);
        }
        if passed <= n {
            last = all.nth(n - passed);
            passed = n + 1;
        }
        last
    })
}

/// So many random entries of a collection, one maybe several times, in random order. For the rest see [`entries_at`].
pub(super) fn repeated<T: Copy>(
    random: &mut u64,
    len: usize,
    count: usize,
    nth: impl Fn(usize) -> Option<T>,
    all: impl Iterator<Item = T>,
) -> Vec<T> {
    let mut numbers: Vec<usize> = (0..count).map(|_| random_below(random, len)).collect();
    numbers.sort_unstable();
    let mut entries: Vec<T> = entries_at(numbers, len, nth, all).collect();
    for i in (1..entries.len()).rev() {
        entries.swap(i, random_below(random, i + 1));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_choice_is_as_likely_as_any_other() {
        let mut random = 7;
        for count in 0..=5 {
            let mut seen = std::collections::BTreeMap::new();
            for _ in 0..2000 {
                let numbers = distinct(&mut random, 5, count);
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
            let found: Vec<usize> = entries_at(numbers.clone(), 1000, nth, 0..1000).collect();
            assert_eq!(found, numbers);
        }
    }

    #[test]
    fn repeated_ones_come_in_random_order() {
        let drawn = repeated(&mut 7, 3, 300, Some, 0..3);
        assert_eq!(drawn.len(), 300);
        assert!((0..3).all(|n| (60..140).contains(&drawn.iter().filter(|m| **m == n).count())));
        assert!(!drawn.is_sorted());
    }
}
