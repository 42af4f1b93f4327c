//! Commands on ranges of a sorted set, by rank, by score or lexicographically: all forms of ZRANGE, ZRANGESTORE,
//! ZCOUNT, ZLEXCOUNT and the ZREMRANGEBY family.
//!
//! Every range is first converted to ranks, called *numbers* here. A sorted set finds a rank as fast as a member.

use core::ops::Range;

use ringfort_resp::{Command, ReplyWriter};

use super::{find, write_ranked};
use crate::{
    Store,
    commands::{
        Done, c_str,
        collection::Shape,
        is_option,
        list::{numbers_of, parse},
    },
    error::CommandError,
    keyspace::Reader,
    record::Record,
    task::{CHANGE, Started},
    tree::Boundary,
    types::{Entry, SortedSet, SortedSetMut, element::Digits, score},
};

/// The kind of a range: by rank, by score (BYSCORE) or by member (BYLEX).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum By {
    Number,
    Score,
    Member,
}

/// The two bounds of a range.
#[derive(Debug, Clone, Copy)]
enum Span<'a> {
    /// Inclusive ranks. Negative ones count from the end.
    Numbers(i64, i64),
    Scores(Boundary<'a>, Boundary<'a>),
    Members(Edge<'a>, Edge<'a>),
}

/// One bound of a lexicographic range.
#[derive(Debug, Clone, Copy)]
enum Edge<'a> {
    /// `-`: before all members.
    First,
    /// `+`: after all members.
    Last,
    /// Just before `member`, or just after it if `is_behind`.
    At { member: &'a [u8], is_behind: bool },
}

impl<'a> Edge<'a> {
    /// Parses `-`, `+`, `[member` or `(member`. `is_max` says that this is the upper bound.
    fn parse(text: &'a [u8], is_max: bool) -> Result<Self, CommandError> {
        match text {
            [b'[', member @ ..] => Ok(Self::At { member, is_behind: is_max }),
            [b'(', member @ ..] => Ok(Self::At { member, is_behind: !is_max }),
            text if c_str(text) == b"-" => Ok(Self::First),
            text if c_str(text) == b"+" => Ok(Self::Last),
            _ => Err(CommandError::MemberBound),
        }
    }

    /// Returns the number of entries before this bound.
    ///
    /// If all scores are equal, this is one ordinary search. Otherwise Redis leaves the result unspecified. Here it
    /// depends only on the set's content, because replicas must agree.
    fn rank(self, set: SortedSet<'_>) -> usize {
        let (member, is_behind) = match self {
            Self::First => return 0,
            Self::Last => return set.len(),
            Self::At { member, is_behind } => (member, is_behind),
        };
        if let Some(score) = only_score(set) {
            return set.rank(Boundary::of_member(score, member, is_behind));
        }
        // Bisect by rank rather than descend the tree, whose shape differs between replicas.
        let is_before = |n| {
            let mut digits = Digits::default();
            set.nth(n).is_some_and(|(other, _)| {
                let other = other.text(&mut digits);
                other < member || is_behind && other == member
            })
        };
        let (mut before, mut end) = (0, set.len());
        while before < end {
            let middle = before.midpoint(end);
            if is_before(middle) {
                before = middle + 1;
            } else {
                end = middle;
            }
        }
        before
    }
}

impl<'a> Span<'a> {
    /// Parses the lower and the upper bound.
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, CommandError> {
        Ok(match by {
            By::Number => Self::Numbers(parse(min)?, parse(max)?),
            By::Score => Self::Scores(parse_score(min, false)?, parse_score(max, true)?),
            By::Member => Self::Members(Edge::parse(min, false)?, Edge::parse(max, true)?),
        })
    }

    /// Returns the steps to compute the range's [ranks](Span::numbers) and to find its first entry.
    fn search_steps(self, set: SortedSet<'_>) -> usize {
        let searches = match self {
            Self::Numbers(..) => 1,
            Self::Scores(..) => 3,
            Self::Members(..) if only_score(set).is_some() => 7,
            // Each end is found by bisection.
            Self::Members(..) => 5 + 2 * set.len().max(1).ilog2() as usize,
        };
        searches * set.search_steps()
    }

    /// Returns the ascending ranks of the entries in the range. With `is_reversed`, rank bounds count from the highest
    /// score.
    fn numbers(self, set: SortedSet<'_>, is_reversed: bool) -> Range<usize> {
        let (start, end) = match self {
            Self::Numbers(start, stop) => {
                let Range { start, end } = numbers_of((start, stop), set.len());
                if is_reversed { (set.len() - end, set.len() - start) } else { (start, end) }
            }
            Self::Scores(min, max) => (set.rank(min), set.rank(max)),
            Self::Members(min, max) => (min.rank(set), max.rank(set)),
        };
        start..end.max(start)
    }
}

/// Returns the score that all members share, or `None` if their scores differ.
fn only_score(set: SortedSet<'_>) -> Option<f64> {
    let score = |n| set.nth(n).map_or(0.0, |(_, score)| score);
    Some(score(0)).filter(|first| *first == score(set.len().saturating_sub(1)))
}

/// Parses an inclusive bound `score`, or an exclusive bound `(score`.
fn parse_score(text: &[u8], is_max: bool) -> Result<Boundary<'static>, CommandError> {
    let (text, is_behind) = match text {
        [b'(', text @ ..] => (text, !is_max),
        text => (text, is_max),
    };
    score::parse_bound(text).map(|score| Boundary::of_score(score, is_behind)).ok_or(CommandError::ScoreBound)
}

/// The arguments after the key of a command of the ZRANGE family.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    span: Span<'a>,
    is_reversed: bool,
    /// LIMIT's offset: the number of entries to skip. A negative one skips all.
    offset: i64,
    /// LIMIT's count: the number of entries to return. A negative one returns all.
    count: i64,
    has_scores: bool,
}

impl<'a> Query<'a> {
    /// Parses `min max` and the options that `command` accepts.
    pub(crate) fn parse(command: Command, args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let (mut by, mut is_reversed) = match command {
            Command::ZRevRange => (Some(By::Number), Some(true)),
            Command::ZRangeByScore => (Some(By::Score), Some(false)),
            Command::ZRevRangeByScore => (Some(By::Score), Some(true)),
            Command::ZRangeByLex => (Some(By::Member), Some(false)),
            Command::ZRevRangeByLex => (Some(By::Member), Some(true)),
            _ => (None, None),
        };
        let [min, max, options @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
        let (mut offset, mut count, mut has_scores) = (0, -1, false);
        let mut options = options;
        while let [option, rest @ ..] = options {
            options = rest;
            match rest {
                _ if command != Command::ZRangeStore && is_option(option, "withscores") => has_scores = true,
                [first, second, rest @ ..] if is_option(option, "limit") => {
                    (offset, count) = (parse(first)?, parse(second)?);
                    options = rest;
                }
                _ if is_reversed.is_none() && is_option(option, "rev") => is_reversed = Some(true),
                _ if by.is_none() && is_option(option, "bylex") => by = Some(By::Member),
                _ if by.is_none() && is_option(option, "byscore") => by = Some(By::Score),
                _ => return Err(CommandError::Syntax),
            }
        }
        let (by, is_reversed) = (by.unwrap_or(By::Number), is_reversed.unwrap_or(false));
        match by {
            By::Number if count != -1 => return Err(CommandError::LimitByNumber),
            By::Number => offset = 0,
            By::Member if has_scores => return Err(CommandError::ScoresByMember),
            By::Member | By::Score => {}
        }
        // A reversed range by score or member gives its upper bound first.
        let is_swapped = is_reversed && by != By::Number;
        let (min, max) = if is_swapped { (max, min) } else { (min, max) };
        Ok(Self { span: Span::parse(by, min, max)?, is_reversed, offset, count, has_scores })
    }

    /// Returns the ascending ranks of the selected entries, after applying LIMIT.
    pub(crate) fn numbers(&self, set: SortedSet<'_>) -> Range<usize> {
        let Range { start, end } = self.span.numbers(set, self.is_reversed);
        let passed = usize::try_from(self.offset).unwrap_or(usize::MAX).min(end - start);
        let count = usize::try_from(self.count).unwrap_or(usize::MAX).min(end - start - passed);
        if self.is_reversed {
            end - passed - count..end - passed
        } else {
            start + passed..start + passed + count
        }
    }
}

/// `ZRANGE key min max [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, and the older commands, such as
/// ZREVRANGE, that each provide one of its forms.
pub(crate) fn zrange(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    reader.walk(&[key], args, reply, async move |inputs, call| {
        let (query, set) = (Query::parse(command, call.args)?, inputs.first().sorted_set()?);
        call.pace.spend(query.span.search_steps(set)).await;
        let numbers = query.numbers(set);
        let (len, shape) = (numbers.len(), Shape::new(query.has_scores, &call.reply));
        let entries = set.range(numbers, query.is_reversed).take(len);
        shape.write_head(len, &mut call.reply);
        call.write_all(len, entries, |entry, reply| write_ranked(shape, entry, reply)).await
    })
}

/// `ZRANGESTORE destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]`: the size of the result. It
/// replaces the destination's value and expiry.
pub(crate) fn zrangestore(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [target, source, args @ ..] = args else { return Err(CommandError::Arity("zrangestore")) };
    store.compute_into(target, &[source], args, reply, async |inputs, call| {
        let (query, set) = (Query::parse(Command::ZRangeStore, call.args)?, inputs.first().sorted_set()?);
        call.pace.spend(query.span.search_steps(set)).await;
        let numbers = query.numbers(set);
        let (len, mut bytes) = (numbers.len(), 0);
        call.pace.expect(len).await;
        let mut entries = Vec::with_capacity(len);
        for (member, score) in set.range(numbers, false).take(len) {
            entries.push(Entry::new(member, score));
            bytes += member.encoded_len();
            call.pace.spend_on(1, member).await;
        }
        call.reply.integer(len as i64);
        Ok(SortedSetMut::of(entries, bytes, inputs.thresholds(), &mut call.pace).await)
    })
}

/// `ZCOUNT key min max`, `ZLEXCOUNT key min max`.
pub(crate) fn zcount(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [key, min, max] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let by = if command == Command::ZCount { By::Score } else { By::Member };
    let span = Span::parse(by, min, max)?;
    let set = find(reader, key)?;
    if reader.expired.is_empty() {
        reader.store().count_work(span.search_steps(set));
        reply.integer(span.numbers(set, false).len() as i64);
    }
    Ok(())
}

/// `ZREMRANGEBYRANK key start stop`, `ZREMRANGEBYSCORE key min max`, `ZREMRANGEBYLEX key min max`: the number of
/// members removed.
pub(crate) fn zremrange(
    store: &mut Store,
    now_ms: u64,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [key, min, max] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let by = match command {
        Command::ZRemRangeByRank => By::Number,
        Command::ZRemRangeByScore => By::Score,
        _ => By::Member,
    };
    let span = Span::parse(by, min, max)?;
    let place = store.place(key)?;
    let set = store.touch(place, key, now_ms).map(Record::sorted_set).transpose()?.unwrap_or_default();
    let (numbers, search_steps) = (span.numbers(set, false), span.search_steps(set));
    store.count_work(search_steps);
    store.record_ranks(numbers.clone());
    let steps = numbers.len() * 2 * CHANGE;
    store.edit_in_turns(
        (place, key),
        &[],
        reply,
        |_| steps,
        async move |set: &mut SortedSetMut, call| {
            call.reply.integer(numbers.len() as i64);
            call.garbage.extend(set.remove_range(numbers, &mut call.pace).await);
            Ok(())
        },
    )
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn ranges_are_given_by_number_score_and_member() {
        let mut session = Session::new();
        session.run("ZADD z 1 a 2 b 3 c 4 d");
        session.run("ZADD l 0 a 0 b 0 c 0 d");
        session.script(
            "ZRANGE z 1 2 -> *2|$1|b|$1|c
             ZRANGE z 0 1 REV -> *2|$1|d|$1|c
             ZREVRANGE z -1 -1 WITHSCORES -> *2|$1|a|$1|1
             ZRANGE z (1 3 BYSCORE -> *2|$1|b|$1|c
             ZRANGE z 3 (1 BYSCORE REV LIMIT 1 5 -> *1|$1|b
             ZRANGEBYSCORE z -inf +inf LIMIT 1 2 -> *2|$1|b|$1|c
             ZRANGEBYSCORE z 3 1 -> *0
             ZREVRANGEBYSCORE z 3 1 LIMIT 0 -1 -> *3|$1|c|$1|b|$1|a
             ZRANGEBYSCORE z 1 3 LIMIT -1 5 -> *0
             ZRANGE l [b (d BYLEX -> *2|$1|b|$1|c
             ZREVRANGEBYLEX l + (b -> *2|$1|d|$1|c
             ZLEXCOUNT l - + -> :4
             ZLEXCOUNT z [b [c -> :2
             ZCOUNT z (1 (4 -> :2
             ZREMRANGEBYRANK l 0 0 -> :1
             ZREMRANGEBYLEX l [b (c -> :1
             ZREMRANGEBYSCORE l 0 0 -> :2
             EXISTS l -> :0",
        );
    }

    #[test]
    fn a_range_is_stored() {
        Session::new().script(
            "ZADD z 1 a 2 b 3 c -> :3
             SET to v EX 100 -> +OK
             ZRANGESTORE to z (1 +inf BYSCORE LIMIT 0 1 -> :1
             ZRANGE to 0 -1 WITHSCORES -> *2|$1|b|$1|2
             TTL to -> :-1
             ZRANGESTORE z z 0 1 REV -> :2
             ZRANGE z 0 -1 -> *2|$1|b|$1|c
             ZRANGESTORE to none 0 -1 -> :0
             EXISTS to -> :0
             ZRANGESTORE to z 0 -1 WITHSCORES -> -ERR syntax error",
        );
    }

    #[test]
    fn arguments_are_checked_before_the_key() {
        Session::new().script(
            "SET k v -> +OK
             ZRANGE k 0 x -> -ERR value is not an integer or out of range
             ZRANGE k 0 1 LIMIT 0 1 -> -ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX
             ZRANGE k - + BYLEX WITHSCORES -> -ERR syntax error, WITHSCORES not supported in combination with BYLEX
             ZRANGE k a b BYLEX -> -ERR min or max not valid string range item
             ZRANGEBYSCORE k x 1 -> -ERR min or max is not a float
             ZCOUNT k 1 nan -> -ERR min or max is not a float
             ZREMRANGEBYRANK k x 1 -> -ERR value is not an integer or out of range
             ZRANGE k 0 1 BYLEX BYSCORE -> -ERR syntax error
             ZREVRANGE k 0 1 REV -> -ERR syntax error
             ZRANGE k 0 1 -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }
}
