//! Sorted set commands, such as ZADD and ZSCORE. Range commands are in `ranges`, and commands that combine sets in
//! `algebra`.

pub(super) mod algebra;
pub(super) mod ranges;

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    collection::{Shape, parse_count, parse_several, random::Draw, remove_each},
    is_option,
};
use crate::{
    Store,
    error::CommandError,
    keyspace::{
        Reader,
        changes::{Cause, Event},
    },
    record::Record,
    task::{BYTES_PER_STEP, CHANGE, Call, PARSED_BYTES_PER_STEP, Started},
    tree::Boundary,
    types::{Collection as _, SortedSet, SortedSetMut, element::Element, score},
};

/// `ZCARD key`, `ZSCORE key member`, `ZMSCORE key member [member ...]`, `ZRANK key member [WITHSCORE]`, `ZREVRANK`. A
/// missing key counts as an empty sorted set.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let arity = CommandError::Arity(command.spec().name);
    let [key, members @ ..] = args else { return Err(arity) };
    let is_rank = matches!(command, Command::ZRank | Command::ZRevRank);
    let with_score = match members {
        [_, option] if is_rank && is_option(option, "withscore") => true,
        [_, _] if is_rank => return Err(CommandError::Syntax),
        _ => false,
    };
    if let (Command::ZMScore, [_, ..]) = (command, members) {
        return reader.walk(&[key], members, reply, async |inputs, call| {
            let set = inputs.first().sorted_set()?;
            call.answer_each(set.search_steps(), |member, reply| write_score(set.get(member), reply)).await
        });
    }
    let set = find(reader, key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    reader.store().count_work(if is_rank { 3 } else { members.len() } * set.search_steps());
    let score = |member: &[u8]| set.get(Element::new(member));
    match (command, members) {
        (Command::ZCard, []) => reply.integer(set.len() as i64),
        (Command::ZScore, [member]) => write_score(score(member), reply),
        (Command::ZRank | Command::ZRevRank, [member] | [member, _]) => {
            let place =
                score(member).map(|score| (set.rank(Boundary::of_member(score, member, false)), score));
            let number = |rank| if command == Command::ZRank { rank } else { set.len() - 1 - rank };
            match place {
                None if with_score => reply.null_array(),
                None => reply.null(),
                Some((rank, _)) if !with_score => reply.integer(number(rank) as i64),
                Some((rank, score)) => {
                    reply.array(2);
                    reply.integer(number(rank) as i64);
                    reply.double(score);
                }
            }
        }
        _ => return Err(arity),
    }
    Ok(())
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`.
pub(super) fn zrandmember(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, options @ ..] = args else { return Err(CommandError::Arity("zrandmember")) };
    let (draw, random) = (Draw::parse(options, "withscores")?, reader.random());
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        let set = inputs.first().sorted_set()?;
        call.pace.spend(set.search_steps()).await;
        draw.write(random, set.len(), |n| set.nth(n), set.iter(), |score, reply| reply.double(score), call)
            .await
    })
}

/// The options of ZADD.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Adding {
    /// NX: existing members keep their scores.
    is_nx: bool,
    /// XX: no member is added.
    is_xx: bool,
    /// GT: a score may only increase.
    is_gt: bool,
    /// LT: a score may only decrease.
    is_lt: bool,
    /// CH: the reply also counts members whose score changed.
    is_ch: bool,
    /// INCR: the given number is added to the score.
    is_incr: bool,
}

impl Adding {
    /// Parses the leading options, and returns the remaining arguments.
    pub(super) fn take<'a, 'b>(&mut self, mut args: &'a [&'b [u8]]) -> &'a [&'b [u8]] {
        while let [option, rest @ ..] = args {
            let flag = match option {
                option if is_option(option, "nx") => &mut self.is_nx,
                option if is_option(option, "xx") => &mut self.is_xx,
                option if is_option(option, "gt") => &mut self.is_gt,
                option if is_option(option, "lt") => &mut self.is_lt,
                option if is_option(option, "ch") => &mut self.is_ch,
                option if is_option(option, "incr") => &mut self.is_incr,
                _ => break,
            };
            *flag = true;
            args = rest;
        }
        args
    }

    /// Whether both NX and XX are set.
    pub(super) fn is_contradictory(self) -> bool {
        self.is_nx && self.is_xx
    }

    /// Returns a member's new score, or `None` if the options leave the member unchanged or absent.
    ///
    /// # Errors
    /// The new score would be NaN.
    fn score(self, old: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(old) = old else { return Ok((!self.is_xx).then_some(given)) };
        if self.is_nx {
            return Ok(None);
        }
        let new = if self.is_incr { old + given } else { given };
        if new.is_nan() {
            return Err(CommandError::ScoreNaN);
        }
        let is_kept = (self.is_gt && new <= old) || (self.is_lt && old <= new);
        Ok((!is_kept).then_some(new))
    }
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]`: the number of members added, plus those
/// changed with CH. With INCR, the new score, or nil if an option prevented the update.
///
/// `ZINCRBY key increment member`: the new score.
pub(super) fn zadd(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [key, args @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let mut adding = Adding { is_incr: command == Command::ZIncrBy, ..Adding::default() };
    let (pairs @ [_, ..], []) = adding.take(args).as_chunks::<2>() else { return Err(CommandError::Syntax) };
    if adding.is_contradictory() {
        return Err(CommandError::XxWithNx);
    }
    if 1 < [adding.is_gt, adding.is_lt, adding.is_nx].into_iter().filter(|is_set| *is_set).count() {
        return Err(CommandError::GtLtNx);
    }
    if adding.is_incr && 1 < pairs.len() {
        return Err(CommandError::SeveralIncrements);
    }
    store.count_work(pairs.iter().map(|[score, _]| score.len() / PARSED_BYTES_PER_STEP).sum());
    // Parse all scores before changing anything, so that a bad one cannot leave a partial write.
    let parse = |[score, _]: &[&[u8]; 2]| score::parse(score).ok_or(CommandError::NotFloat);
    let scores = pairs.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    add(store, key, adding, pairs, scores, reply)
}

/// Adds or updates members, for ZADD and GEOADD. Each entry ends with its member, and `scores` has one score per entry.
pub(super) fn add<const WIDTH: usize>(
    store: &mut Store,
    key: &[u8],
    adding: Adding,
    entries: &[[&[u8]; WIDTH]],
    scores: Vec<f64>,
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let place = store.place_for_write(key)?;
    if adding.is_incr {
        store.changes.cause = Cause::Event(Event::ZIncr);
    }
    let cost = |set: &SortedSetMut| entries.len() * 2 * (CHANGE + set.scan_steps());
    store.edit_in_turns((place, key), entries.as_flattened(), reply, cost, async move |set, call| {
        let (entries, mut added, mut changed, mut last) = (call.args.as_chunks::<WIDTH>().0, 0, 0, None);
        let adds_none = adding.is_xx && set.as_sorted_set().len() == 0;
        if !adding.is_incr && !adds_none {
            set.expect(entries.len());
        }
        for (entry, score) in entries.iter().zip(&scores) {
            let mut result = Ok(None);
            set.update(Element::new(entry[WIDTH - 1]), |old| {
                result = adding.score(old, *score);
                let new = result.clone().ok().flatten();
                added += i64::from(old.is_none() && new.is_some());
                changed += i64::from(old.is_some() && new.is_some() && old != new);
                new
            });
            last = result?;
            // A large sorted set stores each member twice, and a compact one is searched twice.
            call.pace.spend(2 * (CHANGE + set.scan_steps() + entry[WIDTH - 1].len() / BYTES_PER_STEP)).await;
        }
        call.changed = (added + changed) as usize;
        match () {
            () if adding.is_incr => write_score(last, &mut call.reply),
            () if adding.is_ch => call.reply.integer(added + changed),
            () => call.reply.integer(added),
        }
        Ok(())
    })
}

/// `ZREM key member [member ...]`: the number of members removed.
pub(super) fn zrem(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    remove_each(store, "zrem", args, reply, 2 * CHANGE, SortedSetMut::remove)
}

/// An end of a sorted set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Min,
    Max,
}

impl End {
    pub(super) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        match text {
            text if is_option(text, "min") => Ok(Self::Min),
            text if is_option(text, "max") => Ok(Self::Max),
            _ => Err(CommandError::Syntax),
        }
    }

    /// Removes up to `count` entries from this end and writes them, outermost first.
    ///
    /// # Errors
    /// The entries do not fit in a reply. The set is then unchanged.
    async fn take(self, set: &mut SortedSetMut, count: usize, shape: Shape, call: &mut Call<'_>) -> Done {
        let view = set.as_sorted_set();
        let (len, count) = (view.len(), count.min(view.len()));
        let numbers = if self == Self::Min { 0..count } else { len - count..len };
        let taken = view.range(numbers.clone(), self == Self::Max).take(count);
        // Write before removing, so that a reply that is too long loses no members.
        shape.write_head(count, &mut call.reply);
        call.write_all(count, taken, |entry, reply| write_ranked(shape, entry, reply)).await?;
        call.garbage.extend(set.remove_range(numbers, &mut call.pace).await);
        Ok(())
    }
}

/// `ZPOPMIN key [count]`, `ZPOPMAX key [count]`.
pub(super) fn pop(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let end = if command == Command::ZPopMin { End::Min } else { End::Max };
    let (key, count) = match args {
        [key] => (key, None),
        [key, count] => (key, Some(parse_count(count)?)),
        _ => return Err(CommandError::Syntax),
    };
    // Without a count, the member and its score form a flat array even in RESP3.
    let shape = if count.is_some() { Shape::new(true, reply) } else { Shape::Flat };
    let (place, count) = (store.place(key)?, count.unwrap_or(1));
    store.edit_in_turns((place, key), &[], reply, pop_cost(count), async move |set, call| {
        end.take(set, count, shape, call).await
    })
}

/// `ZMPOP numkeys key [key ...] MIN|MAX [COUNT count]`: the first existing key and the members popped from it, or nil.
pub(super) fn zmpop(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let (keys, end, count) = parse_several(args, "zmpop", End::parse)?;
    for key in keys {
        let place = store.place(key)?;
        if store.touch(place, key, now_ms).map(Record::sorted_set).transpose()?.is_none() {
            continue;
        }
        let event = if end == End::Min { Event::ZPopMin } else { Event::ZPopMax };
        store.changes.cause = Cause::Event(event);
        return store.edit_in_turns((place, key), &[key], reply, pop_cost(count), async move |set, call| {
            call.reply.array(2);
            call.args.iter().for_each(|key| call.reply.bulk(key));
            end.take(set, count, Shape::Paired, call).await
        });
    }
    reply.null_array();
    Ok(None)
}

/// Returns the cost estimate for popping up to `count` members.
fn pop_cost(count: usize) -> impl FnOnce(&SortedSetMut) -> usize {
    move |set| count.min(set.as_sorted_set().len()) * 2 * CHANGE
}

/// Returns the sorted set at a key. A missing key gives an empty set.
pub(super) fn find<'a>(reader: &mut Reader<'a>, key: &[u8]) -> Result<SortedSet<'a>, CommandError> {
    Ok(reader.get(key)?.map(Record::sorted_set).transpose()?.unwrap_or_default())
}

/// Writes a member, and its score if `shape` includes values.
pub(super) fn write_ranked(shape: Shape, entry: (Element<'_>, f64), reply: &mut ReplyWriter<'_>) {
    shape.write(entry, |score, reply| reply.double(score), reply);
}

fn write_score(score: Option<f64>, reply: &mut ReplyWriter<'_>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Protocol};

    use crate::commands::testing::{Session, apply};

    #[test]
    fn members_get_scores() {
        Session::new().script(
            "ZADD z 3 c 1 a 2 b -> :3
             ZADD z 3 a 4 d -> :1
             ZRANGE z 0 -1 WITHSCORES -> *8|$1|b|$1|2|$1|a|$1|3|$1|c|$1|3|$1|d|$1|4
             ZADD z CH 3 a 5 d 6 e -> :2
             ZADD z NX 9 a 7 f -> :1
             ZADD z XX CH 9 a 7 g -> :1
             ZADD z GT CH 8 a 10 b -> :1
             ZADD z LT CH 8 a 20 b 1 h -> :2
             ZADD z INCR 0.5 a -> $3|8.5
             ZADD z NX INCR 1 a -> $-1
             ZADD z GT INCR -1 a -> $-1
             ZADD none XX INCR 1 a -> $-1
             ZINCRBY z -8.5 a -> $1|0
             ZINCRBY new 0.1 a -> $3|0.1
             ZINCRBY new 0.2 a -> $19|0.30000000000000004
             ZSCORE z b -> $2|10
             ZSCORE z none -> $-1
             ZMSCORE z b none c -> *3|$2|10|$-1|$1|3
             ZCARD z -> :7
             ZREM z a none b -> :2
             ZREM new a -> :1
             EXISTS new none -> :0
             ZADD z 3 a 4 a -> :1
             ZSCORE z a -> $1|4",
        );
    }

    #[test]
    fn arguments_of_zadd_are_checked_in_order() {
        let mut session = Session::new();
        session.script(
            "SET k v -> +OK
             ZADD k 1 -> -ERR syntax error
             ZADD k NX XX 1 -> -ERR syntax error
             ZADD k NX XX GT x a -> -ERR XX and NX options at the same time are not compatible
             ZADD k NX GT x a -> -ERR GT, LT, and/or NX options at the same time are not compatible
             ZADD k GT LT x a -> -ERR GT, LT, and/or NX options at the same time are not compatible
             ZADD k INCR x a 1 b -> -ERR INCR option supports a single increment-element pair
             ZADD k 1 a x b -> -ERR value is not a valid float
             ZADD k nan a -> -ERR value is not a valid float
             ZADD k 1 a -> -WRONGTYPE Operation against a key holding the wrong kind of value
             ZADD z inf a -> :1
             ZINCRBY z -inf a -> -ERR resulting score is not a number (NaN)
             ZSCORE z a -> $3|inf",
        );
    }

    #[test]
    fn ranks_count_from_both_ends() {
        let mut session = Session::new();
        session.run("ZADD z 1 a 1 b 0.5 c");
        let script = "ZRANK z a -> :1
             ZREVRANK z c -> :2
             ZRANK z a WITHSCORES -> -ERR syntax error
             ZCOUNT z 0.5 (1 -> :1";
        session.script(script);
        session.script(
            "ZRANK z none -> $-1\nZRANK z none WITHSCORE -> *-1\nZREVRANK z c WITHSCORE -> *2|:2|$3|0.5",
        );
        session.protocol = Protocol::Resp3;
        session.script(script);
        session.script("ZRANK none a WITHSCORE -> _\nZREVRANK z c WITHSCORE -> *2|:2|,0.5");
    }

    #[test]
    fn members_are_popped_at_both_ends() {
        let mut session = Session::new();
        session.run("ZADD z 1 a 2 b 3 c 4 d 5 e 6 f");
        session.script(
            "ZPOPMIN z -> *2|$1|a|$1|1
             ZPOPMAX z 2 -> *4|$1|f|$1|6|$1|e|$1|5
             ZPOPMIN z 0 -> *0
             ZPOPMIN none -> *0
             ZPOPMIN z -1 -> -ERR value is out of range, must be positive
             ZMPOP 2 none z MIN -> *2|$1|z|*1|*2|$1|b|$1|2",
        );
        session.protocol = Protocol::Resp3;
        session.script(
            "ZPOPMAX z -> *2|$1|d|,4
             ZPOPMAX z 1 -> *1|*2|$1|c|,3
             EXISTS z -> :0
             ZMPOP 1 z MIN -> _
             ZMPOP 1 z up -> -ERR syntax error",
        );
    }

    #[test]
    fn a_set_of_many_members_is_large() {
        let mut session = Session::new();
        for n in 0..20_000 {
            let (score, member) = ((n * 7 % 20_000).to_string(), format!("m{n}"));
            apply(&mut session.store, Command::ZAdd, &[b"z", score.as_bytes(), member.as_bytes()]);
        }
        session.script(
            "OBJECT ENCODING z -> $8|skiplist
             ZCARD z -> :20000
             ZRANGE z 700 701 -> *2|$4|m100|$6|m17243
             ZREVRANK z m100 -> :19299
             ZREMRANGEBYRANK z 10 19989 -> :19980
             ZCARD z -> :20
             OBJECT ENCODING z -> $8|skiplist
             ZRANGESTORE y z 0 -1 -> :20
             OBJECT ENCODING y -> $8|listpack
             ZPOPMIN z 2 -> *4|$2|m0|$1|0|$6|m17143|$1|1",
        );
    }
}
