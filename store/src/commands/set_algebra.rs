//! What joins several sets: SINTER, SUNION, SDIFF, the same to be stored, and SINTERCARD.
//!
//! Large sets have one order, so they are walked side by side where that is less work than to search in them.
//!
//! What is stored may take long (about 1 s for each million members), and is done in several turns then: a [`Join`]. A reply is
//! made in one piece, about 0.1 s for each million members that are walked over.

use core::{cmp::Reverse, iter::Peekable};
use std::collections::{BTreeSet, BinaryHeap};

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    elements::{write_counted, write_element},
    is_option, sets,
};
use crate::{
    Store, Thresholds,
    element::Element,
    error::CommandError,
    keyspace::{Place, Reader},
    large::{Body, Members},
    long::Task,
    number::parse_i64,
    record::Record,
    types::{Collection as _, Set, SetMut},
};

/// To search for a member takes as long as to walk over so many.
const WALKED_PER_SEARCH: usize = 16;

/// What is done with several sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// What is in all of them.
    Intersection,
    /// What is in any of them.
    Union,
    /// What is in the first one alone.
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

    /// Whether more members are to be looked at than `steps`, in an order in which one can stop and go on: that of large sets.
    fn is_long(self, sets: &[Set<'_>], steps: usize) -> bool {
        let mut lens = sets.iter().map(|set| set.len());
        let (looked_at, are_in_order) = match self {
            Self::Union => (lens.sum(), sets.iter().any(|set| set.is_large())),
            Self::Difference => (lens.next().unwrap_or(0), sets.first().is_some_and(|set| set.is_large())),
            Self::Intersection => (lens.min().unwrap_or(0), sets.iter().all(|set| set.is_large())),
        };
        steps < looked_at && are_in_order
    }
}

/// `SINTER key [key ...]`, `SUNION key [key ...]`, `SDIFF key [key ...]`.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    if args.is_empty() {
        return Err(CommandError::Arity(command.spec().name));
    }
    let operation = Operation::of(command);
    let keys = without_repetition(operation, args);
    let sets = keys.iter().map(|key| sets::find(reader, key)).collect::<Result<Vec<_>, _>>()?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    with_members(operation, *reader.store().thresholds(), sets, |members| {
        write_counted(reply, |reply, count| reply.set(count), members, write_element)
    })
}

/// `SINTERCARD numkeys key [key ...] [LIMIT limit]`: how many members all of the sets have, but `limit` at most.
pub(super) fn sintercard(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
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
    let keys = without_repetition(Operation::Intersection, keys);
    let sets = keys.iter().map(|key| sets::find(reader, key)).collect::<Result<Vec<_>, _>>()?;
    if reader.expired.is_empty() {
        let limit = if limit == 0 { usize::MAX } else { limit };
        let thresholds = *reader.store().thresholds();
        let count =
            with_members(Operation::Intersection, thresholds, sets, |members| members.take(limit).count());
        reply.integer(count as i64);
    }
    Ok(())
}

/// `SINTERSTORE destination key [key ...]`, `SUNIONSTORE` and `SDIFFSTORE` with the same arguments: how many members the
/// destination has now. It holds nothing else then, and does not expire.
pub(super) fn write(
    store: &mut Store,
    now_ms: u64,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let [target, sources @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    if sources.is_empty() {
        return Err(CommandError::Arity(command.spec().name));
    }
    let operation = Operation::of(command);
    let to = store.place_for_write(target)?;
    let keys = without_repetition(operation, sources);
    let places = keys.iter().map(|key| store.place(key)).collect::<Result<Vec<Place>, _>>()?;
    for (place, key) in places.iter().zip(&keys) {
        let at = store.touch_at(*place, key, now_ms);
        at.into_iter().for_each(|at| store.count_use(at));
    }
    store.touch(to, target, now_ms);
    let mut result: SetMut = store.new_collection();
    let find = |(place, key): (&Place, &&[u8])| {
        let set = store.find(*place, key).map(Record::set).transpose();
        set.map(Option::unwrap_or_default)
    };
    let sets = places.iter().zip(&keys).map(find).collect::<Result<Vec<_>, _>>()?;
    let thresholds = *store.thresholds();
    if operation.is_long(&sets, store.steps) {
        let mut large: Vec<Members> = sets.iter().filter_map(|set| set.share()).collect();
        if operation == Operation::Intersection {
            large.sort_by_key(|members| members.sum().len);
        }
        let compact = join_compact(&sets, thresholds);
        let join = Join { operation, large, compact, to, target: target.to_vec(), behind: None, result };
        store.task = Some(Task::Join(Box::new(join)));
        return Ok(());
    }
    with_members(operation, thresholds, sets, |members| {
        members.for_each(|member| {
            result.insert(member);
        });
    });
    // What the target held before may have as many leaves as this has members: nobody can build them faster than they go.
    store.garbage.step(result.as_set().len());
    put(store, to, target, result, reply);
    Ok(())
}

/// Stores a result, and replies how many members it has.
fn put(store: &mut Store, to: Place, target: &[u8], result: SetMut, reply: &mut ReplyWriter<'_>) {
    reply.integer(result.as_set().len() as i64);
    store.put_collection(to, target, result);
}

/// What is left of a command that stores members of large sets.
#[derive(Debug)]
pub(crate) struct Join {
    operation: Operation,
    /// The large sets as they were, the first one at the front if it matters.
    large: Vec<Members>,
    /// The members of all others.
    compact: SetMut,
    to: Place,
    target: Vec<u8>,
    /// The last member that was looked at: its hash and bytes.
    behind: Option<(u64, Vec<u8>)>,
    result: SetMut,
}

impl Join {
    /// Looks at so many more members; `None`: these were the last ones, and the result is stored.
    pub(crate) fn go_on(
        mut self: Box<Self>,
        store: &mut Store,
        steps: usize,
        reply: &mut ReplyWriter<'_>,
    ) -> Option<Box<Self>> {
        let compact = (self.operation != Operation::Intersection).then(|| self.compact.as_set());
        let sets: Vec<Set<'_>> = self.large.iter().map(Set::large).chain(compact).collect();
        let behind = self.behind.as_ref().map(|(hash, member)| (*hash, Element::read(member).0));
        let result = &mut self.result;
        let behind = with_candidates(self.operation, *store.thresholds(), &sets, behind, |members| {
            let (mut looked_at, mut last) = (0, None);
            for (member, belongs) in members.take(steps) {
                if belongs {
                    result.insert(member);
                }
                (looked_at, last) = (looked_at + 1, Some(member));
            }
            last.filter(|_| looked_at == steps).map(|last| {
                let mut bytes = Vec::new();
                last.push(&mut bytes);
                (last.hash(), bytes)
            })
        });
        self.behind = behind;
        if self.behind.is_some() {
            return Some(self);
        }
        let Self { large, compact, to, target, result, .. } = *self;
        put(store, to, &target, result, reply);
        let compact = compact.as_set().share();
        large.into_iter().chain(compact).for_each(|members| store.garbage.push_large(Body::Set(members)));
        None
    }
}

/// The keys, each once: a set that is named a thousand times is looked at once. The first one of a difference stands for
/// itself.
fn without_repetition<'a>(operation: Operation, keys: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut seen = BTreeSet::new();
    let is_new =
        |(n, key): &(usize, &&'a [u8])| (operation == Operation::Difference && *n == 0) || seen.insert(**key);
    keys.iter().enumerate().filter(is_new).map(|(_, key)| *key).collect()
}

/// Has `take` take the members of the result, each once, in an order that is the same on every replica: that of the set from
/// which they come, or the canonical one.
fn with_members<R>(
    operation: Operation,
    thresholds: Thresholds,
    mut sets: Vec<Set<'_>>,
    take: impl FnOnce(&mut dyn Iterator<Item = Element<'_>>) -> R,
) -> R {
    if operation == Operation::Intersection {
        sets.sort_by_key(|set| set.len());
    }
    with_candidates(operation, thresholds, &sets, None, |members| {
        take(&mut members.filter(|(_, belongs)| *belongs).map(|(member, _)| member))
    })
}

/// Has `take` take the members that may be in the result, and whether they are. `behind`: large sets are walked over from there
/// on.
fn with_candidates<'a, R>(
    operation: Operation,
    thresholds: Thresholds,
    sets: &[Set<'a>],
    behind: Behind<'a>,
    take: impl FnOnce(&mut dyn Iterator<Item = (Element<'_>, bool)>) -> R,
) -> R {
    let [first, others @ ..] = sets else { return take(&mut core::iter::empty()) };
    match operation {
        Operation::Intersection => {
            let mut others: Vec<_> = others.iter().map(|set| Other::new(*set, *first, behind)).collect();
            let mut is_in_all = |member: Element<'_>| others.iter_mut().all(|other| other.contains(member));
            take(&mut first_members(*first, behind).map(|member| (member, is_in_all(member))))
        }
        Operation::Difference => {
            let joined = join_compact(others, thresholds);
            let others = others.iter().filter(|set| set.is_large()).copied().chain([joined.as_set()]);
            let mut others: Vec<_> = others.map(|set| Other::new(set, *first, behind)).collect();
            let mut is_in_none = |member: Element<'_>| !others.iter_mut().any(|other| other.contains(member));
            take(&mut first_members(*first, behind).map(|member| (member, is_in_none(member))))
        }
        Operation::Union => {
            let joined = join_compact(sets, thresholds);
            let large = sets.iter().filter(|set| set.is_large()).copied();
            match large.clone().next() {
                None => take(&mut joined.as_set().iter().map(|member| (member, true))),
                Some(_) => {
                    take(&mut merged(large.chain([joined.as_set()]), behind).map(|member| (member, true)))
                }
            }
        }
    }
}

/// The members of a set that is walked over, in its own order.
fn first_members<'a>(set: Set<'a>, behind: Behind<'a>) -> Box<dyn Iterator<Item = Element<'a>> + 'a> {
    match behind {
        Some(_) => Box::new(in_order(set, behind).map(|(_, member)| member)),
        None => Box::new(set.iter()),
    }
}

/// The members of all compact sets. As one set, so that no more than the result is held, however many there are.
fn join_compact(sets: &[Set<'_>], thresholds: Thresholds) -> SetMut {
    let mut joined = SetMut::new(thresholds, Vec::new());
    for member in sets.iter().filter(|set| !set.is_large()).flat_map(|set| set.iter()) {
        joined.insert(member);
    }
    joined
}

/// The members of all sets, each once, in canonical order.
fn merged<'a>(sets: impl Iterator<Item = Set<'a>>, behind: Behind<'a>) -> impl Iterator<Item = Element<'a>> {
    let mut rest: Vec<_> = sets.map(|set| in_order(set, behind)).collect();
    let heads = rest.iter_mut().enumerate().filter_map(|(n, members)| Some(Reverse((members.next()?, n))));
    let mut heads: BinaryHeap<_> = heads.collect();
    let mut last = None;
    core::iter::from_fn(move || {
        loop {
            let Reverse((member, n)) = heads.pop()?;
            heads.extend(rest[n].next().map(|next| Reverse((next, n))));
            if last.replace(member) != Some(member) {
                return Some(member.1);
            }
        }
    })
}

/// Members with their hashes, in canonical order.
type InOrder<'a> = Box<dyn Iterator<Item = (u64, Element<'a>)> + 'a>;
/// The last member that was looked at, and its hash, where a walk goes on.
type Behind<'a> = Option<(u64, Element<'a>)>;

/// The members behind one.
fn in_order<'a>(set: Set<'a>, behind: Behind<'a>) -> InOrder<'a> {
    let members = set.iter_from(behind.map_or(0, |(hash, _)| hash)).map(|member| (member.hash(), member));
    let is_passed = move |member: &(u64, Element<'a>)| behind.is_some_and(|behind| *member <= behind);
    if set.is_large() {
        return Box::new(members.skip_while(is_passed));
    }
    let mut members: Vec<_> = members.filter(|member| !is_passed(member)).collect();
    members.sort_unstable();
    Box::new(members.into_iter())
}

/// A set in which the members of another one are looked for, one after the other.
enum Other<'a> {
    /// By a search for each.
    Searched(Set<'a>),
    /// By a walk beside them, for they come in canonical order.
    Walked(Peekable<InOrder<'a>>),
}

impl<'a> Other<'a> {
    fn new(set: Set<'a>, first: Set<'_>, behind: Behind<'a>) -> Self {
        let is_walk = first.is_large() && (!set.is_large() || set.len() / WALKED_PER_SEARCH < first.len());
        if is_walk { Self::Walked(in_order(set, behind).peekable()) } else { Self::Searched(set) }
    }

    fn contains(&mut self, member: Element<'_>) -> bool {
        match self {
            Self::Searched(set) => set.contains(member),
            Self::Walked(members) => {
                let wanted = (member.hash(), member);
                while members.next_if(|next| *next < wanted).is_some() {}
                members.peek().is_some_and(|next| *next == wanted)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use ringfort_resp::{Command, Protocol};

    use super::super::testing::Session;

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
            session.run(&format!("SADD a{members}"));
        }
        for _ in 0..50 {
            session.run("SUNIONSTORE b a");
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

    /// Adds every `step`-th number from `start` on, `len` of them, or texts if `is_text`.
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
        #![proptest_config(ProptestConfig::with_cases(40))]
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
