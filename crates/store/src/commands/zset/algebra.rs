//! Commands that combine sorted sets: ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD. An input may also be an
//! ordinary set, whose members have score 1.
//!
//! Members are collected in hash order, which large collections of both types provide, and then sorted by score.

use ringfort_resp::{Command, ReplyWriter};

use super::write_ranked;
use crate::Store;
use crate::commands::collection::{REPLY_ELEMENT_BYTES_MIN, Shape};
use crate::commands::{Done, is_option};
use crate::error::CommandError;
use crate::keyspace::Reader;
use crate::number::parse_i64;
use crate::record::WrongType;
use crate::task::{Inputs, Pace, Started};
use crate::types::element::Element;
use crate::types::value::Value;
use crate::types::{Entry, Set, SortedSet, SortedSetMut, score};

/// How the inputs are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// Members of every input.
    Intersection,
    /// Members of at least one input.
    Union,
    /// Members of the first input and of no other.
    Difference,
}

/// The AGGREGATE option: how to combine a member's scores from several inputs.
#[derive(Debug, Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the inputs that have the member.
    Count,
}

impl Aggregate {
    /// What a score of an input with this weight contributes.
    fn weighted(self, score: f64, weight: f64) -> f64 {
        if matches!(self, Self::Count) { weight } else { score * weight }
    }

    /// Combines two scores. As in Redis, a sum that is NaN becomes 0.
    fn of(self, a: f64, b: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => number_or_0(a + b),
            Self::Min if b < a => b,
            Self::Max if a < b => b,
            Self::Min | Self::Max => a,
        }
    }
}

fn number_or_0(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// One input: a sorted set, or an ordinary set whose members have score 1.
#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    Scored(SortedSet<'a>),
    Plain(Set<'a>),
}

impl<'a> Source<'a> {
    fn of(value: Value<'a>) -> Result<Self, WrongType> {
        value.sorted_set().map(Self::Scored).or_else(|_| value.set().map(Self::Plain))
    }

    fn len(self) -> usize {
        match self {
            Self::Scored(set) => set.len(),
            Self::Plain(set) => set.len(),
        }
    }

    fn search_steps(self) -> usize {
        match self {
            Self::Scored(set) => set.search_steps(),
            Self::Plain(set) => set.search_steps(),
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
            Self::Scored(set) => (Some(set.iter_from(0)), None),
            Self::Plain(set) => (None, Some(set.iter().map(|member| (member, 1.0)))),
        };
        scored.into_iter().flatten().chain(plain.into_iter().flatten())
    }
}

/// The operation of a command, and its options.
#[derive(Debug)]
struct Options {
    operation: Operation,
    /// One multiplier per input, applied to its scores.
    weights: Vec<f64>,
    aggregate: Aggregate,
    has_scores: bool,
    /// The count at which ZINTERCARD stops.
    limit: usize,
}

/// Some of a command's arguments.
type Args<'a, 'b> = &'a [&'b [u8]];

/// Splits `numkeys key [key ...] [options]` into the keys and the options.
fn split<'a, 'b>(command: Command, args: Args<'a, 'b>) -> Result<(Args<'a, 'b>, Args<'a, 'b>), CommandError> {
    let [count, rest @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let count = parse_i64(count).ok_or(CommandError::NotInteger)?;
    let count = usize::try_from(count).ok().filter(|count| *count != 0);
    let count = count.ok_or_else(|| CommandError::NoInputKeys(command.spec().name))?;
    rest.split_at_checked(count).ok_or(CommandError::Syntax)
}

impl Options {
    fn parse(
        command: Command,
        keys_len: usize,
        mut args: &[&[u8]],
        knows_count: bool,
    ) -> Result<Self, CommandError> {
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
                        name if knows_count && is_option(name, "count") => Aggregate::Count,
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
}

/// The inputs and options of one operation.
struct Join<'a> {
    options: Options,
    /// The inputs, each with its weight.
    sources: Vec<(Source<'a>, f64)>,
    /// Average size of an input entry, in bytes.
    entry_bytes: usize,
}

impl<'a> Join<'a> {
    /// Opens the inputs and parses the options. As in Redis, a key of the wrong type is reported before a bad option.
    fn new(
        command: Command,
        inputs: Inputs<'a>,
        options: &[&[u8]],
        knows_count: bool,
    ) -> Result<Self, CommandError> {
        let sources = inputs.values.iter().map(|value| Source::of(*value)).collect::<Result<Vec<_>, _>>()?;
        let options = Options::parse(command, sources.len(), options, knows_count)?;
        let mut sources: Vec<_> = sources.into_iter().zip(options.weights.iter().copied()).collect();
        if options.operation != Operation::Difference {
            // Smallest first, as in Redis, because the order in which scores are added affects the last digits of the
            // sum.
            sources.sort_by_key(|(source, _)| source.len());
        }
        let (len, bytes) =
            inputs.values.iter().map(|value| value.size()).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
        Ok(Self { options, sources, entry_bytes: bytes / len.max(1) })
    }

    /// Returns the entries of the result in no particular order, and an estimate of their size in bytes.
    async fn entries(&self, pace: &mut Pace) -> (Vec<Entry<'a>>, usize) {
        let mut entries = Vec::new();
        if self.options.operation == Operation::Union {
            entries = self.unite(pace).await;
        } else {
            entries.reserve(self.sources.first().map_or(0, |(first, _)| first.len()));
            self.for_each_common(pace, |member, score| entries.push(Entry::new(member, score))).await;
        }
        let bytes = entries.len() * self.entry_bytes;
        (entries, bytes)
    }

    /// Computes a union. Duplicates are merged whenever the number of entries has doubled, so that memory grows with
    /// the result, not with the sum of the inputs.
    async fn unite(&self, pace: &mut Pace) -> Vec<Entry<'a>> {
        let expected = self.sources.iter().rev().take(3).map(|(source, _)| source.len()).sum();
        pace.expect(expected).await;
        let (mut entries, mut folded_len) = (Vec::with_capacity(expected), 0);
        for (n, (source, weight)) in self.sources.iter().enumerate() {
            for (member, score) in source.iter() {
                entries
                    .push(Entry::new(member, number_or_0(self.options.aggregate.weighted(score, *weight))));
                pace.spend_on(2, member).await;
            }
            if n + 1 == self.sources.len() || (n != 0 && 2 * folded_len < entries.len()) {
                self.fold(&mut entries, pace).await;
                folded_len = entries.len();
            }
        }
        entries
    }

    /// Merges the entries of each member into one, aggregating their scores in input order.
    async fn fold(&self, entries: &mut Vec<Entry<'a>>, pace: &mut Pace) {
        let bytes = entries.len() * self.entry_bytes;
        pace.sort(entries, bytes, Entry::by_hash).await;
        let mut last = 0;
        for n in 1..entries.len() {
            let entry = entries[n];
            if entries[last].by_hash(&entry).is_eq() {
                entries[last].score = self.options.aggregate.of(entries[last].score, entry.score);
            } else {
                last += 1;
                entries[last] = entry;
            }
            pace.spend_on(1, entry.member).await;
        }
        entries.truncate(last + 1);
    }

    /// Calls `take` for each member of an intersection or difference, up to the limit. Returns their number.
    async fn for_each_common(&self, pace: &mut Pace, mut take: impl FnMut(Element<'a>, f64)) -> usize {
        let [(first, weight), others @ ..] = &self.sources[..] else { return 0 };
        let Options { operation, aggregate, limit, .. } = self.options;
        let mut count = 0;
        'members: for (member, score) in first.iter() {
            let mut score = number_or_0(aggregate.weighted(score, *weight));
            pace.spend_on(2, member).await;
            for (other, weight) in others {
                pace.spend_on(other.search_steps(), member).await;
                match (operation, other.get(member)) {
                    (Operation::Intersection, Some(found)) => {
                        score = aggregate.of(score, aggregate.weighted(found, *weight))
                    }
                    (Operation::Difference, None) => {}
                    _ => continue 'members,
                }
            }
            take(member, score);
            count += 1;
            if count == limit {
                break;
            }
        }
        count
    }
}

/// `ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT] [WITHSCORES]`, `ZINTER` with the same
/// arguments, `ZDIFF numkeys key [key ...] [WITHSCORES]`, `ZINTERCARD numkeys key [key ...] [LIMIT limit]`.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let (keys, options) = split(command, args)?;
    let knows_count = reader.rules().has_redis_8_options();
    reader.walk(keys, options, reply, async move |inputs, call| {
        let join = Join::new(command, inputs, call.args, knows_count)?;
        if command == Command::ZInterCard {
            call.reply.integer(join.for_each_common(&mut call.pace, |_, _| {}).await as i64);
            return Ok(());
        }
        let (mut entries, bytes) = join.entries(&mut call.pace).await;
        call.check_room(entries.len() * REPLY_ELEMENT_BYTES_MIN)?;
        call.pace.sort(&mut entries, bytes, Entry::by_score).await;
        let shape = Shape::new(join.options.has_scores, &call.reply);
        shape.write_head(entries.len(), &mut call.reply);
        let ranked = entries.iter().map(|entry| (entry.member, entry.score));
        call.write_all(entries.len(), ranked, |entry, reply| write_ranked(shape, entry, reply)).await
    })
}

/// `ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS ...] [AGGREGATE ...]`, `ZINTERSTORE` with the same
/// arguments, `ZDIFFSTORE destination numkeys key [key ...]`: the size of the result. It replaces the destination's
/// value and expiry.
pub(crate) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [target, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let (keys, options) = split(command, args)?;
    let knows_count = store.rules.has_redis_8_options();
    store.compute_into(target, keys, options, reply, async move |inputs, call| {
        let (entries, bytes) =
            Join::new(command, inputs, call.args, knows_count)?.entries(&mut call.pace).await;
        call.reply.integer(entries.len() as i64);
        Ok(SortedSetMut::of(entries, bytes, inputs.thresholds(), &mut call.pace).await)
    })
}

#[cfg(test)]
mod tests {
    use ringfort_resp::Protocol;

    use crate::commands::testing::Session;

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
    fn a_large_source_stays_as_it_is() {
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

    #[test]
    fn count_adds_weights_and_ignores_scores() {
        Session::new().script(
            "ZADD z 7 a 0 b -> :2
             SADD s a -> :1
             ZUNION 2 z s WEIGHTS 2 3 AGGREGATE COUNT WITHSCORES -> *4|$1|b|$1|2|$1|a|$1|5
             ZINTER 2 z s AGGREGATE COUNT WITHSCORES -> *2|$1|a|$1|2",
        );
    }
}
