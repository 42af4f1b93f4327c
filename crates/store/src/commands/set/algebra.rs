//! Commands that combine sets: SINTER, SUNION, SDIFF, their STORE forms, and SINTERCARD.
//!
//! All large sets iterate in the same *canonical order*, by hash. They are therefore walked side by side, as in a merge
//! join, whenever that is cheaper than one lookup per member.

use core::{cmp::Reverse, iter::Peekable};
use std::collections::{BTreeSet, BinaryHeap};

use ringfort_resp::{Command, ReplyWriter};

use crate::{
    Store,
    commands::{Done, collection::write_element, is_option},
    error::CommandError,
    keyspace::Reader,
    number::parse_i64,
    task::{BYTES_PER_STEP, CHANGE, Inputs, Pace, SEARCH, Started},
    types::{Collection as _, Set, SetMut, element::Element},
};

/// Number of members that can be iterated in the time of one lookup.
const WALKED_PER_SEARCH: usize = 16;

/// How the sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// Members of every set.
    Intersection,
    /// Members of at least one set.
    Union,
    /// Members of the first set and of no other.
    Difference,
}

impl Operation {
    fn of(command: Command) -> Self {
        match command {
            Command::SUnion | Command::SUnionStore => Self::Union,
            Command::SDiff | Command::SDiffStore => Self::Difference,
            _ => Self::Intersection,
        }
    }
}

/// `SINTER key [key ...]`, `SUNION key [key ...]`, `SDIFF key [key ...]`.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    if args.is_empty() {
        return Err(CommandError::Arity(command.spec().name));
    }
    let operation = Operation::of(command);
    reader.walk(&without_repetition(operation, args), &[], reply, async move |inputs, call| {
        let join = Join::new(operation, inputs, &mut call.pace).await?;
        let (mut members, mut count) = (join.members(&mut call.pace).await, 0);
        while let Some(member) = members.next(&mut call.pace).await {
            call.write(|reply| write_element(member, reply))?.await;
            count += 1;
        }
        call.write_head(|reply| reply.set(count));
        Ok(())
    })
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`: the size of the intersection, capped at `limit` unless that is 0.
pub(crate) fn sintercard(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [count, keys @ ..] = args else { return Err(CommandError::Arity("sintercard")) };
    let count = parse_i64(count).and_then(|count| usize::try_from(count).ok()).filter(|count| *count != 0);
    let (keys, options) =
        keys.split_at_checked(count.ok_or(CommandError::NoKeys)?).ok_or(CommandError::TooManyKeys)?;
    let mut limit = 0;
    for option in options.chunks(2) {
        let [name, value] = option else { return Err(CommandError::Syntax) };
        if !is_option(name, "limit") {
            return Err(CommandError::Syntax);
        }
        let value = parse_i64(value).and_then(|limit| usize::try_from(limit).ok());
        limit = value.ok_or(CommandError::NegativeLimit)?;
    }
    reader.walk(&without_repetition(Operation::Intersection, keys), &[], reply, async move |inputs, call| {
        let join = Join::new(Operation::Intersection, inputs, &mut call.pace).await?;
        let (mut members, mut count) = (join.members(&mut call.pace).await, 0);
        while (limit == 0 || count < limit) && members.next(&mut call.pace).await.is_some() {
            count += 1;
        }
        call.reply.integer(count as i64);
        Ok(())
    })
}

/// `SINTERSTORE destination key [key ...]`, `SUNIONSTORE`, `SDIFFSTORE`: the size of the result. It replaces the
/// destination's value and expiry.
pub(crate) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [target, sources @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    if sources.is_empty() {
        return Err(CommandError::Arity(command.spec().name));
    }
    let operation = Operation::of(command);
    store.compute_into(
        target,
        &without_repetition(operation, sources),
        &[],
        reply,
        async move |inputs, call| {
            let join = Join::new(operation, inputs, &mut call.pace).await?;
            let (mut members, mut result) =
                (join.members(&mut call.pace).await, SetMut::new(inputs.thresholds(), Vec::new()));
            while let Some(member) = members.next(&mut call.pace).await {
                result.insert(member);
                call.pace.spend_on(CHANGE + result.scan_steps(), member).await;
            }
            call.reply.integer(result.as_set().len() as i64);
            Ok(result)
        },
    )
}

/// Removes duplicate keys, so that a set named a thousand times is read once. The first key of a difference does not
/// count as seen, because repeating it subtracts the set from itself.
fn without_repetition<'a>(operation: Operation, keys: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut seen = BTreeSet::new();
    let is_new =
        |(n, key): &(usize, &&'a [u8])| (operation == Operation::Difference && *n == 0) || seen.insert(**key);
    keys.iter().enumerate().filter(is_new).map(|(_, key)| *key).collect()
}

/// The inputs of one set operation.
struct Join<'a> {
    operation: Operation,
    /// The sets that were not merged into `compact`. The first supplies the members that are looked up in the others.
    sets: Vec<Set<'a>>,
    /// The compact inputs of a union, or those subtracted in a difference, merged into one set. Memory thus grows with
    /// their distinct members, not with the number of inputs.
    compact: SetMut,
}

impl<'a> Join<'a> {
    async fn new(operation: Operation, inputs: Inputs<'a>, pace: &mut Pace) -> Result<Self, CommandError> {
        let mut join =
            Self { operation, sets: Vec::new(), compact: SetMut::new(inputs.thresholds(), Vec::new()) };
        for (n, value) in inputs.values.iter().enumerate() {
            let set = value.set()?;
            if set.is_large()
                || operation == Operation::Intersection
                || (operation, n) == (Operation::Difference, 0)
            {
                join.sets.push(set);
                continue;
            }
            for member in set.iter() {
                join.compact.insert(member);
                pace.spend(CHANGE / 2 + join.compact.scan_steps()).await;
            }
        }
        // The smallest set supplies the candidates, which minimises the lookups.
        if operation == Operation::Intersection {
            join.sets.sort_by_key(|set| set.len());
        }
        Ok(join)
    }

    /// Returns the distinct members of the result. The order is the same on every replica: either that of the set that
    /// supplies them, or canonical order.
    async fn members(&self, pace: &mut Pace) -> Members<'_> {
        let (compact, is_in_others) = (self.compact.as_set(), self.operation == Operation::Intersection);
        let mut others = Vec::new();
        let candidates: Box<dyn Iterator<Item = _>> = match &self.sets[..] {
            [] => Box::new(compact.iter()),
            sets if self.operation == Operation::Union => {
                pace.spend(sets.iter().map(|set| start_steps(*set)).sum()).await;
                Box::new(merged(sets.iter().copied().chain([compact])))
            }
            [first, rest @ ..] => {
                for set in rest.iter().copied().chain((!is_in_others).then_some(compact)) {
                    let other = Other::new(set, *first);
                    pace.spend(if let Other::Walked(_) = other { start_steps(set) } else { 1 }).await;
                    others.push(other);
                }
                Box::new(first.iter())
            }
        };
        Members { candidates, last: None, others, is_in_others }
    }
}

/// An iterator over the result: the candidates that are in all of `others` if `is_in_others`, otherwise in none of
/// them.
struct Members<'a> {
    /// Possible members. In a union, a member appears once per set that has it, consecutively.
    candidates: Box<dyn Iterator<Item = Element<'a>> + 'a>,
    last: Option<Element<'a>>,
    others: Vec<Other<'a>>,
    is_in_others: bool,
}

impl<'a> Members<'a> {
    async fn next(&mut self, pace: &mut Pace) -> Option<Element<'a>> {
        'candidates: loop {
            let member = self.candidates.next()?;
            pace.spend_on(SEARCH / 2, member).await;
            if self.last.replace(member) == Some(member) {
                continue;
            }
            for other in &mut self.others {
                let (is_there, steps) = other.contains(member);
                pace.spend_on(steps, member).await;
                if is_there != self.is_in_others {
                    continue 'candidates;
                }
            }
            return Some(member);
        }
    }
}

/// Merges the sets in canonical order, keeping duplicates.
fn merged<'a>(sets: impl Iterator<Item = Set<'a>>) -> impl Iterator<Item = Element<'a>> {
    let mut rest: Vec<_> = sets.map(in_order).collect();
    let heads = rest.iter_mut().enumerate().filter_map(|(n, members)| Some(Reverse((members.next()?, n))));
    let mut heads: BinaryHeap<_> = heads.collect();
    core::iter::from_fn(move || {
        let Reverse(((_, member), n)) = heads.pop()?;
        heads.extend(rest[n].next().map(|next| Reverse((next, n))));
        Some(member)
    })
}

/// Returns the steps to start iterating [in canonical order](in_order). A compact set must be sorted first.
fn start_steps(set: Set<'_>) -> usize {
    if set.is_large() { SEARCH } else { 1 + 2 * set.len() }
}

/// Members with their hashes, in canonical order.
type InOrder<'a> = Box<dyn Iterator<Item = (u64, Element<'a>)> + 'a>;

fn in_order(set: Set<'_>) -> InOrder<'_> {
    let members = set.iter().map(|member| (member.hash(), member));
    if set.is_large() {
        return Box::new(members);
    }
    let mut members: Vec<_> = members.collect();
    members.sort_unstable();
    Box::new(members.into_iter())
}

/// A set in which the members of the first set are looked up, one after another.
enum Other<'a> {
    /// Each member gets its own lookup.
    Searched(Set<'a>),
    /// The set is iterated alongside the members, which must arrive in canonical order.
    Walked(Peekable<InOrder<'a>>),
}

impl<'a> Other<'a> {
    fn new(set: Set<'a>, first: Set<'_>) -> Self {
        let is_walk = first.is_large() && (!set.is_large() || set.len() / WALKED_PER_SEARCH < first.len());
        if is_walk { Self::Walked(in_order(set).peekable()) } else { Self::Searched(set) }
    }

    /// Returns whether the set contains `member`, and the steps spent.
    fn contains(&mut self, member: Element<'_>) -> (bool, usize) {
        match self {
            Self::Searched(set) => (set.contains(member), set.search_steps()),
            Self::Walked(members) => {
                let (wanted, mut steps) = ((member.hash(), member), 2);
                while let Some((_, passed)) = members.next_if(|next| *next < wanted) {
                    steps += 1 + passed.encoded_len() / BYTES_PER_STEP;
                }
                (members.peek().is_some_and(|next| *next == wanted), steps)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use ringfort_resp::{Command, Protocol};

    use crate::commands::testing::Session;

    #[test]
    fn sets_are_joined_and_stored() {
        Session::new().script(
            "SADD a 1 2 3 x -> :4
             SADD b 3 2 y -> :3
             SINTER a b -> *2|$1|2|$1|3
             SDIFF a b -> *2|$1|1|$1|x
             SDIFF a a -> *0
             SDIFF a none -> *4|$1|1|$1|2|$1|3|$1|x
             SUNION b a -> *5|$1|2|$1|3|$1|y|$1|1|$1|x
             SUNION a a a -> *4|$1|1|$1|2|$1|3|$1|x
             SINTER a none -> *0
             SUNION none -> *0
             SINTERCARD 2 a b -> :2
             SINTERCARD 2 a b LIMIT 1 -> :1
             SINTERCARD 2 a b LIMIT 0 -> :2
             SET c v EX 100 -> +OK
             SUNIONSTORE c a b -> :5
             TTL c -> :-1
             SINTERSTORE c a c -> :4
             SDIFFSTORE a a b -> :2
             SMEMBERS a -> *2|$1|1|$1|x
             SET d v -> +OK
             SINTERSTORE d a none -> :0
             EXISTS d -> :0",
        );
    }

    #[test]
    fn what_is_replaced_goes_as_fast_as_it_comes() {
        let mut session = Session::new();
        for first in (0..5000).step_by(100) {
            let members: String = (first..first + 100).map(|n| format!(" {n:0100}")).collect();
            session.fill(&format!("SADD a{members}"));
        }
        for _ in 0..50 {
            session.fill("SUNIONSTORE b a");
        }
        assert!(!session.store.reclaim(20), "the leaves of one set at most are left, not of fifty");
    }

    #[test]
    fn arguments_and_types_are_checked() {
        Session::new().script(
            "SET k v -> +OK
             SINTERCARD 0 k -> -ERR numkeys should be greater than 0
             SINTERCARD x k -> -ERR numkeys should be greater than 0
             SINTERCARD 2 k -> -ERR Number of keys can't be greater than number of args
             SINTERCARD 1 k LIMIT -> -ERR syntax error
             SINTERCARD 1 k FOO 1 -> -ERR syntax error
             SINTERCARD 1 k LIMIT -1 -> -ERR LIMIT can't be negative
             SINTERCARD 1 k LIMIT x -> -ERR LIMIT can't be negative
             SINTERCARD 2 none k -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SINTER none k -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SUNIONSTORE k none k -> -WRONGTYPE Operation against a key holding the wrong kind of value
             GET k -> $1|v",
        );
    }

    #[test]
    fn results_are_sets_in_resp3() {
        let mut session = Session::new();
        session.protocol = Protocol::Resp3;
        session.script(
            "SADD s 1 -> :1\nSINTER s s -> ~1|$1|1\nSUNION s -> ~1|$1|1\nSDIFF s -> ~1|$1|1\nSINTER s x -> ~0",
        );
    }

    /// Adds `len` members: every `step`-th number from `start`, as non-integer strings if `is_text`.
    fn fill(
        session: &mut Session,
        key: &[u8],
        (start, step, len, is_text): (u32, u32, u32, bool),
    ) -> BTreeSet<String> {
        let prefix = if is_text { "t" } else { "" };
        let members: BTreeSet<String> = (0..len).map(|n| format!("{prefix}{}", start + n * step)).collect();
        let args: Vec<&[u8]> =
            core::iter::once(key).chain(members.iter().map(|member| member.as_bytes())).collect();
        if 1 < args.len() {
            session.run_args(Command::SAdd, &args);
        }
        members
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(ringfort_testing::repetitions(40) as u32))]
        #[test]
        fn every_size_is_joined_as_a_model_joins(
            sizes in prop::collection::vec(
                (0..300_u32, 1..4_u32, prop_oneof![0..9_u32, 100..140_u32, 500..1500_u32, 9000..9001_u32], prop::bool::weighted(0.3)),
                1..5,
            ),
        ) {
            let mut session = Session::new();
            let keys: Vec<String> = (0..sizes.len()).map(|n| format!("{{t}}{n}")).collect();
            let model: Vec<BTreeSet<String>> =
                keys.iter().zip(sizes).map(|(key, size)| fill(&mut session, key.as_bytes(), size)).collect();
            let (first, others) = model.split_first().unwrap();
            let expected = [
                ("INTER", first.iter().filter(|m| others.iter().all(|s| s.contains(*m))).cloned().collect::<BTreeSet<_>>()),
                ("DIFF", first.iter().filter(|m| !others.iter().any(|s| s.contains(*m))).cloned().collect()),
                ("UNION", model.iter().flatten().cloned().collect()),
            ];
            let keys = keys.join(" ");
            for (name, expected) in expected {
                let reply = session.read(&format!("S{name} {keys}")).0;
                let members: Vec<_> = reply.split('|').skip(2).step_by(2).collect();
                prop_assert_eq!(members.len(), expected.len(), "{}", name);
                prop_assert_eq!(members.into_iter().map(str::to_owned).collect::<BTreeSet<_>>(), expected.clone());
                let stored = session.run(&format!("S{name}STORE {{t}}to {keys}"));
                prop_assert_eq!(stored, format!(":{}", expected.len()));
                let stored = session.run("SMEMBERS {t}to");
                prop_assert_eq!(stored.split('|').skip(2).step_by(2).map(str::to_owned).collect::<BTreeSet<_>>(), expected);
            }
        }
    }
}
