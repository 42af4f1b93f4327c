//! What joins several sorted sets, and sets, whose members count as having score 1: ZUNION, ZINTER, ZDIFF, the same to be
//! stored, and ZINTERCARD.
//!
//! A command runs in one piece, some microseconds for each member of the result: to be done in several turns once an
//! operation can stop.

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    elements::{Shape, check_reply_len, write_all},
    is_option,
    sorted_sets::write_ranked,
};
use crate::{
    Store, Thresholds,
    element::Element,
    error::CommandError,
    keyspace::{Place, Reader},
    number::parse_i64,
    record::{Record, WrongType},
    score,
    types::{Collection as _, Set, SortedSet, SortedSetMut},
};

/// Fewest bytes of a member in a reply.
const REPLY_MEMBER_BYTES_MIN: usize = "$0\r\n\r\n".len();

/// What is done with several sorted sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// What is in all of them.
    Intersection,
    /// What is in any of them.
    Union,
    /// What is in the first one alone.
    Difference,
}

/// What becomes of the scores that a member has in several sorted sets.
#[derive(Debug, Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    /// As in Redis, a sum that is no number is 0.
    fn of(self, a: f64, b: f64) -> f64 {
        match self {
            Self::Sum => number_or_0(a + b),
            Self::Min => {
                if b < a {
                    b
                } else {
                    a
                }
            }
            Self::Max => {
                if a < b {
                    b
                } else {
                    a
                }
            }
        }
    }
}

fn number_or_0(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// One of the sorted sets.
#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    Scored(SortedSet<'a>),
    Plain(Set<'a>),
}

impl<'a> Source<'a> {
    /// What a key holds; nothing if it is not there.
    fn of(record: Option<Record<'a>>) -> Result<Self, WrongType> {
        let Some(record) = record else { return Ok(Self::Scored(SortedSet::default())) };
        record.sorted_set().map(Self::Scored).or_else(|_| record.set().map(Self::Plain))
    }

    fn len(self) -> usize {
        match self {
            Self::Scored(set) => set.len(),
            Self::Plain(set) => set.len(),
        }
    }

    fn get(self, member: Element<'_>) -> Option<f64> {
        match self {
            Self::Scored(set) => set.get(member),
            Self::Plain(set) => set.contains(member).then_some(1.0),
        }
    }

    fn iter(self) -> impl Iterator<Item = (Element<'a>, f64)> {
        let (scored, plain) = match self {
            Self::Scored(set) => (Some(set.iter()), None),
            Self::Plain(set) => (None, Some(set.iter().map(|member| (member, 1.0)))),
        };
        scored.into_iter().flatten().chain(plain.into_iter().flatten())
    }
}

/// What a command is asked for, but for its keys.
#[derive(Debug)]
struct Options {
    operation: Operation,
    /// A factor for the scores of each sorted set.
    weights: Vec<f64>,
    aggregate: Aggregate,
    has_scores: bool,
    /// Most members that ZINTERCARD counts.
    limit: usize,
}

/// Some of a command's arguments.
type Args<'a, 'b> = &'a [&'b [u8]];

/// Divides `numkeys key [key ...] [options]` into the keys and the options.
fn split<'a, 'b>(command: Command, args: Args<'a, 'b>) -> Result<(Args<'a, 'b>, Args<'a, 'b>), CommandError> {
    let [count, rest @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let count = parse_i64(count).ok_or(CommandError::NotInteger)?;
    let count = usize::try_from(count).ok().filter(|count| *count != 0);
    let count = count.ok_or_else(|| CommandError::NoInputKeys(command.spec().name))?;
    rest.split_at_checked(count).ok_or(CommandError::Syntax)
}

impl Options {
    fn parse(command: Command, keys_len: usize, mut args: &[&[u8]]) -> Result<Self, CommandError> {
        let operation = match command {
            Command::ZUnion | Command::ZUnionStore => Operation::Union,
            Command::ZDiff | Command::ZDiffStore => Operation::Difference,
            _ => Operation::Intersection,
        };
        let is_count = command == Command::ZInterCard;
        let has_weights = operation != Operation::Difference && !is_count;
        let is_read = !command.spec().is_write && !is_count;
        let mut options = Self {
            operation,
            weights: vec![1.0; keys_len],
            aggregate: Aggregate::Sum,
            has_scores: false,
            limit: usize::MAX,
        };
        while let [option, rest @ ..] = args {
            args = rest;
            match rest {
                _ if has_weights && keys_len <= rest.len() && is_option(option, "weights") => {
                    let (weights, rest) = rest.split_at(keys_len);
                    let weights =
                        weights.iter().map(|weight| score::parse(weight).ok_or(CommandError::Weight));
                    options.weights = weights.collect::<Result<_, _>>()?;
                    args = rest;
                }
                [name, rest @ ..] if has_weights && is_option(option, "aggregate") => {
                    options.aggregate = match name {
                        name if is_option(name, "sum") => Aggregate::Sum,
                        name if is_option(name, "min") => Aggregate::Min,
                        name if is_option(name, "max") => Aggregate::Max,
                        _ => return Err(CommandError::Syntax),
                    };
                    args = rest;
                }
                _ if is_read && is_option(option, "withscores") => options.has_scores = true,
                [limit, rest @ ..] if is_count && is_option(option, "limit") => {
                    let limit = parse_i64(limit).and_then(|limit| usize::try_from(limit).ok());
                    let limit = limit.ok_or(CommandError::NegativeLimit)?;
                    options.limit = if limit == 0 { usize::MAX } else { limit };
                    args = rest;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(options)
    }

    /// Joins sorted sets into an empty one. `check` may stop it as it grows.
    fn join(
        &self,
        sources: Vec<Source<'_>>,
        thresholds: Thresholds,
        result: &mut SortedSetMut,
        check: impl Fn(usize) -> Done,
    ) -> Done {
        let mut sources: Vec<_> = sources.into_iter().zip(self.weights.iter().copied()).collect();
        if self.operation == Operation::Union {
            return self.unite(sources, thresholds, result, check);
        }
        self.each_common(&mut sources, |member, score| {
            result.update(member, |_| Some(score));
            check(result.as_sorted_set().len())
        })
    }

    /// Adds the members of all sorted sets to the result. A large one is taken as it is, and only the others are walked over.
    fn unite(
        &self,
        mut sources: Vec<(Source<'_>, f64)>,
        thresholds: Thresholds,
        result: &mut SortedSetMut,
        check: impl Fn(usize) -> Done,
    ) -> Done {
        // The smallest first, as in Redis: the order in which several scores are added up shows in the last digits.
        sources.sort_by_key(|(source, _)| source.len());
        if sources.len() <= 2
            && let Some((Source::Scored(largest), weight)) = sources.last()
            && *weight == 1.0
            && (thresholds.sorted_set_entries as usize) < largest.len()
            && let Some(shared) = largest.share(thresholds)
        {
            check(largest.len())?;
            *result = shared;
            sources.pop();
        }
        for (source, weight) in sources {
            for (member, score) in source.iter() {
                let score = number_or_0(weight * score);
                result.update(member, |old| Some(old.map_or(score, |old| self.aggregate.of(old, score))));
                check(result.as_sorted_set().len())?;
            }
        }
        Ok(())
    }

    /// Has `take` take the members of an intersection or a difference, each once, until it returns an error.
    fn each_common(
        &self,
        sources: &mut [(Source<'_>, f64)],
        mut take: impl FnMut(Element<'_>, f64) -> Done,
    ) -> Done {
        if self.operation == Operation::Intersection {
            sources.sort_by_key(|(source, _)| source.len());
        }
        let [(first, weight), others @ ..] = sources else { return Ok(()) };
        for (member, score) in first.iter() {
            let mut found = others.iter().map(|(source, weight)| Some(source.get(member)? * weight));
            if self.operation == Operation::Difference {
                if found.all(|score| score.is_none()) {
                    take(member, score)?;
                }
            } else if let Some(score) = found
                .try_fold(number_or_0(score * *weight), |sum, score| Some(self.aggregate.of(sum, score?)))
            {
                take(member, score)?;
            }
        }
        Ok(())
    }
}

/// `ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`, `ZINTER` with the same
/// arguments, `ZDIFF numkeys key [key ...] [WITHSCORES]`, `ZINTERCARD numkeys key [key ...] [LIMIT limit]`.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let (keys, options) = split(command, args)?;
    let mut sources = Vec::with_capacity(keys.len());
    for key in keys {
        sources.push(Source::of(reader.get(key)?)?);
    }
    let options = Options::parse(command, keys.len(), options)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    if command == Command::ZInterCard {
        let (mut sources, mut count) =
            (sources.into_iter().map(|source| (source, 1.0)).collect::<Vec<_>>(), 0);
        // It ends where enough were found.
        let _ = options.each_common(&mut sources, |_, _| {
            count += 1;
            if count < options.limit { Ok(()) } else { Err(CommandError::Syntax) }
        });
        reply.integer(count as i64);
        return Ok(());
    }
    let thresholds = *reader.store().thresholds();
    let mut result = SortedSetMut::new(thresholds, Vec::new());
    options.join(sources, thresholds, &mut result, |len| check_reply_len(len * REPLY_MEMBER_BYTES_MIN))?;
    let (set, shape) = (result.as_sorted_set(), Shape::new(options.has_scores, reply));
    let head = |reply: &mut ReplyWriter<'_>| shape.write_head(set.len(), reply);
    write_all(reply, head, set.iter(), |entry, reply| write_ranked(shape, entry, reply))
}

/// `ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS ...] [AGGREGATE ...]`, `ZINTERSTORE` with the same arguments,
/// `ZDIFFSTORE destination numkeys key [key ...]`: how many members the destination has now. It holds nothing else then, and does
/// not expire.
pub(super) fn write(
    store: &mut Store,
    now_ms: u64,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [target, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let (keys, options) = split(command, args)?;
    let to = store.place_for_write(target)?;
    let places = keys.iter().map(|key| store.place(key)).collect::<Result<Vec<Place>, _>>()?;
    for (place, key) in places.iter().zip(keys) {
        let at = store.touch_at(*place, key, now_ms);
        at.into_iter().for_each(|at| store.count_use(at));
    }
    store.touch(to, target, now_ms);
    let mut result: SortedSetMut = store.new_collection();
    let find = |(place, key): (&Place, &&[u8])| Source::of(store.find(*place, key));
    let sources = places.iter().zip(keys).map(find).collect::<Result<Vec<_>, _>>()?;
    let options = Options::parse(command, keys.len(), options)?;
    options.join(sources, *store.thresholds(), &mut result, |_| Ok(()))?;
    put(store, to, target, result, reply);
    Ok(())
}

/// Has a key hold this result and nothing else, and replies how many members it has.
pub(super) fn put(
    store: &mut Store,
    to: Place,
    target: &[u8],
    result: SortedSetMut,
    reply: &mut ReplyWriter<'_>,
) {
    let len = result.as_sorted_set().len();
    reply.integer(len as i64);
    // What the target held before may have as many leaves as this has members: nobody can build them faster than they go.
    store.garbage.step(len);
    store.put_collection(to, target, result);
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Protocol;

    use super::super::testing::Session;

    #[test]
    fn scores_are_joined() {
        let mut session = Session::new();
        session.run("ZADD a 1 x 2 y 3 z");
        session.run("ZADD b 10 y 20 z 30 w");
        session.run("SADD s y z");
        session.script(
            "ZUNION 2 a b WITHSCORES -> *8|$1|x|$1|1|$1|y|$2|12|$1|z|$2|23|$1|w|$2|30
             ZUNION 2 a b WEIGHTS 2 0.5 AGGREGATE MAX WITHSCORES -> *8|$1|x|$1|2|$1|y|$1|5|$1|z|$2|10|$1|w|$2|15
             ZINTER 3 a b s WITHSCORES -> *4|$1|y|$2|13|$1|z|$2|24
             ZINTER 2 a b AGGREGATE MIN WITHSCORES -> *4|$1|y|$1|2|$1|z|$1|3
             ZDIFF 2 a s WITHSCORES -> *2|$1|x|$1|1
             ZINTERCARD 2 a b -> :2
             ZINTERCARD 2 a b LIMIT 1 -> :1
             ZUNIONSTORE to 2 a s -> :3
             ZRANGE to 0 -1 WITHSCORES -> *6|$1|x|$1|1|$1|y|$1|3|$1|z|$1|4
             ZINTERSTORE to 2 to b WEIGHTS 0 1 -> :2
             ZDIFFSTORE to 2 b b -> :0
             EXISTS to -> :0
             ZADD i inf x -> :1
             ZADD j -inf x -> :1
             ZUNION 2 i j WITHSCORES -> *2|$1|x|$1|0
             ZUNION 1 i WEIGHTS 0 WITHSCORES -> *2|$1|x|$1|0",
        );
        session.protocol = Protocol::Resp3;
        session.script("ZDIFF 2 a s WITHSCORES -> *1|*2|$1|x|,1\nZUNION 1 none -> *0");
    }

    #[test]
    fn a_large_one_is_taken_as_it_is() {
        let mut session = Session::new();
        let members: String = (0..300).map(|n| format!(" {n} m{n}")).collect();
        session.run(&format!("ZADD large{members}"));
        session.script(
            "ZADD small 1000 m7 5 new -> :2
             ZUNIONSTORE to 2 large small -> :301
             ZREVRANGE to 0 0 WITHSCORES -> *2|$2|m7|$4|1007
             ZSCORE large m7 -> $1|7
             ZCARD large -> :300
             ZUNIONSTORE large 1 large -> :300",
        );
    }

    #[test]
    fn arguments_and_types_are_checked() {
        Session::new().script(
            "SET k v -> +OK
             ZUNION x k -> -ERR value is not an integer or out of range
             ZUNION 0 k -> -ERR at least 1 input key is needed for 'zunion' command
             ZINTERSTORE to 2 k -> -ERR syntax error
             ZUNION 1 k FOO -> -WRONGTYPE Operation against a key holding the wrong kind of value
             ZUNION 1 none FOO -> -ERR syntax error
             ZUNION 2 a b WEIGHTS 1 -> -ERR syntax error
             ZUNION 1 a WEIGHTS x -> -ERR weight value is not a float
             ZUNION 1 a AGGREGATE avg -> -ERR syntax error
             ZDIFF 1 a WEIGHTS 1 -> -ERR syntax error
             ZUNIONSTORE to 1 a WITHSCORES -> -ERR syntax error
             ZINTERCARD 1 a LIMIT -1 -> -ERR LIMIT can't be negative
             ZINTERCARD 1 a WITHSCORES -> -ERR syntax error",
        );
    }
}
