//! Sets: SADD, SISMEMBER and their kin. What joins several sets, and SSCAN, have files of their own.

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    elements::{
        Wanted, check_reply_len, distinct, entries_at, random_below, repeated, write_all, write_element,
        write_optional,
    },
};
use crate::{
    Store,
    changes::{Cause, Event},
    compact::Elements,
    element::Element,
    error::CommandError,
    keyspace::{Place, Reader},
    long::Task,
    number::parse_i64,
    record::Record,
    types::{Set, SetMut},
};

/// `SISMEMBER key member`, `SMISMEMBER key member [member ...]`, `SCARD key`, `SMEMBERS key`. A set that is not there is
/// empty.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let arity = CommandError::Arity(command.spec().name);
    let [key, members @ ..] = args else { return Err(arity) };
    let set = find(reader, key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let contains = |member: &[u8]| i64::from(set.contains(Element::new(member)));
    match (command, members) {
        (Command::SIsMember, [member]) => reply.integer(contains(member)),
        (Command::SMIsMember, [_, ..]) => {
            reply.array(members.len());
            members.iter().for_each(|member| reply.integer(contains(member)));
        }
        (Command::SCard, []) => reply.integer(set.len() as i64),
        (Command::SMembers, []) => {
            check_reply_len(set.bytes_len())?;
            write_all(reply, |reply| reply.set(set.len()), set.iter(), write_element)?;
        }
        _ => return Err(arity),
    }
    Ok(())
}

/// `SRANDMEMBER key [count]`.
pub(super) fn srandmember(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (key, wanted) = match args {
        [key] => (key, None),
        [key, count] => (key, Some(Wanted::parse(count)?)),
        _ => return Err(CommandError::Syntax),
    };
    let set = find(reader, key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let (mut random, len) = (reader.random(), set.len());
    let nth = |n| set.nth(n);
    let Some(wanted) = wanted else {
        write_optional(nth(random_below(&mut random, len)), reply);
        return Ok(());
    };
    let count = wanted.count(len)?;
    let head = |reply: &mut ReplyWriter<'_>| reply.array(count);
    match wanted {
        Wanted::Distinct(_) => {
            let numbers = distinct(&mut random, len, count);
            write_all(reply, head, entries_at(numbers, len, nth, set.iter()), write_element)
        }
        Wanted::Repeated(_) => {
            let members = repeated(&mut random, len, count, nth, set.iter());
            write_all(reply, head, members.into_iter(), write_element)
        }
    }
}

/// `SADD key member [member ...]`: how many are new.
pub(super) fn sadd(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, members @ ..] = args else { return Err(CommandError::Arity("sadd")) };
    let [first, ..] = members else { return Err(CommandError::Arity("sadd")) };
    let place = store.place_for_write(key)?;
    let added = store.edit(place, key, |set: &mut SetMut| {
        set.expect(Element::new(first), members.len());
        Ok(members.iter().filter(|member| set.insert(Element::new(member))).count())
    })?;
    reply.integer(added as i64);
    Ok(())
}

/// `SREM key member [member ...]`: how many were there.
pub(super) fn srem(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, members @ ..] = args else { return Err(CommandError::Arity("srem")) };
    let place = store.place(key)?;
    let removed = store.edit(place, key, |set: &mut SetMut| {
        Ok(members.iter().filter(|member| set.remove(Element::new(member))).count())
    })?;
    reply.integer(removed as i64);
    Ok(())
}

/// `SMOVE source destination member`: whether the source had it.
pub(super) fn smove(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [source, target, member] = args else { return Err(CommandError::Arity("smove")) };
    let (from, to) = (store.place(source)?, store.place_for_write(target)?);
    let member = Element::new(member);
    let Some(record) = store.touch(from, source, now_ms) else {
        reply.integer(0);
        return Ok(());
    };
    let has_member = record.set()?.contains(member);
    store.touch(to, target, now_ms).map(Record::set).transpose()?;
    if has_member && source != target {
        store.changes.cause = Cause::Event(Event::SRem);
        store.edit(from, source, |set: &mut SetMut| Ok(set.remove(member)))?;
        store.changes.cause = Cause::Event(Event::SAdd);
        store.edit(to, target, |set: &mut SetMut| {
            set.expect(member, 1);
            Ok(set.insert(member))
        })?;
    }
    reply.integer(has_member.into());
    Ok(())
}

/// `SPOP key [count]`: random members, which are removed; the same ones on every replica, by the seed of the operation.
pub(super) fn spop(store: &mut Store, seed: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (key, count) = match args {
        [key] => (key, None),
        [key, count] => {
            let count = parse_i64(count).and_then(|count| usize::try_from(count).ok());
            (key, Some(count.ok_or(CommandError::NotPositive)?))
        }
        _ => return Err(CommandError::Syntax),
    };
    let place = store.place(key)?;
    let (mut random, steps) = (seed, store.steps);
    let (is_all, left) = store.edit(place, key, |set: &mut SetMut| {
        let len = set.as_set().len();
        let numbers = distinct(&mut random, len, Wanted::Distinct(count.unwrap_or(1)).count(len)?);
        let (is_all, is_long) = (len != 0 && numbers.len() == len, steps < numbers.len());
        let popped = write_popped(set.as_set(), numbers, count.is_some(), reply)?;
        if is_all || is_long {
            return Ok((is_all, popped));
        }
        for member in Elements::new(&popped) {
            set.remove(member);
        }
        Ok((false, Vec::new()))
    })?;
    if is_all {
        store.changes.push_written(place.name(key));
        store.remove(place, key);
    } else if !left.is_empty() {
        store.task = Some(Task::Pop(Pop { place, key: key.to_vec(), popped: left, at: 0 }));
    }
    Ok(())
}

/// An SPOP of many members, whose reply is written.
#[derive(Debug)]
pub(crate) struct Pop {
    place: Place,
    key: Vec<u8>,
    /// All of them, one behind the other.
    popped: Vec<u8>,
    /// Where those begin that are still in the set.
    at: usize,
}

impl Pop {
    /// Removes so many more; `None`: these were the last ones.
    pub(crate) fn go_on(mut self, store: &mut Store, steps: usize) -> Option<Self> {
        let (popped, mut at) = (&self.popped, self.at);
        let removed = store.edit(self.place, &self.key, |set: &mut SetMut| {
            for member in Elements::new(&popped[at..]).take(steps) {
                set.remove(member);
                at += member.encoded_len();
            }
            Ok(())
        });
        debug_assert_eq!(removed, Ok(()), "nothing else has changed the key");
        self.at = at;
        (at < self.popped.len()).then_some(self)
    }
}

/// Writes the members of these numbers, or the first one, and returns the bytes of all that were written.
fn write_popped(
    set: Set<'_>,
    numbers: Vec<usize>,
    is_many: bool,
    reply: &mut ReplyWriter<'_>,
) -> Result<Vec<u8>, CommandError> {
    let (mut popped, popped_len) = (Vec::new(), numbers.len());
    let members = entries_at(numbers, set.len(), |n| set.nth(n), set.iter());
    let mut members = members.inspect(|member| member.push(&mut popped));
    if is_many {
        write_all(reply, |reply| reply.set(popped_len), members, write_element)?;
    } else {
        write_optional(members.next(), reply);
        drop(members);
    }
    Ok(popped)
}

/// The set of a key; an empty one if there is none.
pub(super) fn find<'a>(reader: &mut Reader<'a>, key: &[u8]) -> Result<Set<'a>, CommandError> {
    Ok(reader.get(key)?.map(Record::set).transpose()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringfort_resp::{Command, Protocol};

    use super::super::testing::{Session, apply};

    #[test]
    fn members_are_added_found_and_removed() {
        Session::new().script(
            "SADD s b a b -> :2
             SADD s a c -> :1
             SCARD s -> :3
             SMEMBERS s -> *3|$1|b|$1|a|$1|c
             SISMEMBER s a -> :1
             SISMEMBER s x -> :0
             SMISMEMBER s x c -> *2|:0|:1
             SREM s a x b -> :2
             SREM s c -> :1
             EXISTS s -> :0
             SADD i 10 9 -1 -> :3
             SMEMBERS i -> *3|$2|-1|$1|9|$2|10
             SADD five 1 01 +1 -0 1.0 -> :5",
        );
    }

    #[test]
    fn a_set_that_is_not_there_is_empty() {
        let mut session = Session::new();
        let script = "SCARD s -> :0
             SISMEMBER s a -> :0
             SMISMEMBER s a b -> *2|:0|:0
             SRANDMEMBER s 3 -> *0
             SREM s a -> :0
             SMOVE s t a -> :0
             DBSIZE -> :0";
        session.script(script);
        session.script("SMEMBERS s -> *0\nSPOP s 3 -> *0\nSPOP s -> $-1\nSRANDMEMBER s -> $-1");
        session.protocol = Protocol::Resp3;
        session.script(script);
        session.script("SMEMBERS s -> ~0\nSPOP s 3 -> ~0\nSPOP s -> _\nSRANDMEMBER s -> _");
    }

    #[test]
    fn a_member_moves() {
        Session::new().script(
            "SADD s a b -> :2
             SMOVE s s a -> :1
             SMOVE s t x -> :0
             EXISTS t -> :0
             SMOVE s t a -> :1
             SADD s a -> :1
             SMOVE s t a -> :1
             SMEMBERS s -> *1|$1|b
             SMOVE s t b -> :1
             EXISTS s -> :0
             SMEMBERS t -> *2|$1|a|$1|b
             SET k v -> +OK
             SMOVE x k a -> :0
             SMOVE t k x -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SMOVE k t a -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }

    #[test]
    fn arguments_are_looked_at_before_the_key() {
        Session::new().script(
            "SET k v -> +OK
             SPOP k x -> -ERR value is out of range, must be positive
             SPOP k -1 -> -ERR value is out of range, must be positive
             SPOP k 1 2 -> -ERR syntax error
             SPOP k 1 -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SRANDMEMBER k x -> -ERR value is not an integer or out of range
             SRANDMEMBER k 1 2 -> -ERR syntax error
             SRANDMEMBER k -> -WRONGTYPE Operation against a key holding the wrong kind of value
             SADD k a -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }

    /// The members in a reply.
    fn members(reply: &str) -> BTreeSet<String> {
        reply.split('|').skip(1).filter(|word| !word.starts_with('$')).map(str::to_owned).collect()
    }

    #[test]
    fn what_is_popped_is_gone_compact_and_large() {
        for len in [20, 2000] {
            let mut session = Session::new();
            let all: Vec<String> = (0..len).map(|n| format!("m{n}")).collect();
            let args: Vec<&[u8]> =
                core::iter::once(&b"s"[..]).chain(all.iter().map(|m| m.as_bytes())).collect();
            session.run_args(Command::SAdd, &args);
            let all = members(&session.run("SMEMBERS s"));
            let (one, popped) = (session.run("SPOP s"), members(&session.run("SPOP s 7")));
            let one = one.split('|').nth(1).unwrap().to_owned();
            let left = members(&session.run("SMEMBERS s"));
            assert_eq!((popped.len(), left.len()), (7, len - 8));
            assert!(!popped.contains(&one) && popped.is_disjoint(&left) && !left.contains(&one));
            assert_eq!(popped.iter().chain(&left).chain([&one]).cloned().collect::<BTreeSet<_>>(), all);
            assert_eq!(members(&session.run(&format!("SPOP s {len}"))), left);
            assert_eq!(session.run("EXISTS s"), ":0");
        }
    }

    #[test]
    fn random_members_are_each_there_once_or_as_many_as_asked_for() {
        for len in [5, 1000] {
            let mut session = Session::new();
            for n in 0..len {
                apply(&mut session.store, Command::SAdd, &[b"s", format!("m{n}").as_bytes()]);
            }
            let all = members(&session.run("SMEMBERS s"));
            for count in [1, 3, len - 1, len, len + 5] {
                let drawn = session.run(&format!("SRANDMEMBER s {count}"));
                assert!(drawn.starts_with(&format!("*{}", count.min(len))));
                assert!(members(&drawn).len() == count.min(len) && members(&drawn).is_subset(&all));
                let drawn = session.run(&format!("SRANDMEMBER s -{count}"));
                assert!(drawn.starts_with(&format!("*{count}")) && members(&drawn).is_subset(&all));
            }
            let drawn: BTreeSet<String> = (0..200).map(|_| session.read("SRANDMEMBER s").0).collect();
            assert!(len.min(100) <= drawn.len(), "{} different ones", drawn.len());
        }
    }
}
