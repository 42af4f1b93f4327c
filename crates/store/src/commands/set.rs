//! Set commands, such as SADD and SISMEMBER. Commands that combine sets are in `algebra`, and SSCAN in
//! `collection::scan`.

pub(super) mod algebra;

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    collection::{
        parse_count,
        random::{Draw, Wanted, distinct, entries_at},
        remove_each, write_element,
    },
};
use crate::{
    Store,
    error::CommandError,
    keyspace::{
        Reader,
        changes::{Cause, Event},
    },
    record::Record,
    task::{CHANGE, Started},
    types::{Collection as _, Set, SetMut, compact::Elements, element::Element},
};

/// `SISMEMBER key member`, `SMISMEMBER key member [member ...]`, `SCARD key`. A missing key counts as an empty set.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let arity = CommandError::Arity(command.spec().name);
    let [key, members @ ..] = args else { return Err(arity) };
    if let (Command::SMIsMember, [_, ..]) = (command, members) {
        return reader.walk(&[key], members, reply, async |inputs, call| {
            let set = inputs.first().set()?;
            call.answer_each(set.search_steps(), |member, reply| reply.integer(set.contains(member).into()))
                .await
        });
    }
    let set = find(reader, key)?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    reader.store().count_work(members.len() * set.search_steps());
    let contains = |member: &[u8]| i64::from(set.contains(Element::new(member)));
    match (command, members) {
        (Command::SIsMember, [member]) => reply.integer(contains(member)),
        (Command::SCard, []) => reply.integer(set.len() as i64),
        _ => return Err(arity),
    }
    Ok(())
}

/// `SMEMBERS key`.
pub(super) fn smembers(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key] = args else { return Err(CommandError::Arity("smembers")) };
    reader.walk(&[key], &[], reply, async |inputs, call| {
        let set = inputs.first().set()?;
        call.check_room(set.bytes_len())?;
        call.reply.set(set.len());
        call.write_all(set.len(), set.iter(), write_element).await
    })
}

/// `SRANDMEMBER key [count]`.
pub(super) fn srandmember(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let ([key] | [key, _]) = args else { return Err(CommandError::Syntax) };
    let (draw, random) = (Draw::parse(&args[1..], "")?, reader.random());
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        let (set, alone) = (inputs.first().set()?, |member| (member, ()));
        call.pace.spend(set.search_steps()).await;
        draw.write(random, set.len(), |n| set.nth(n).map(alone), set.iter().map(alone), |(), _| {}, call)
            .await
    })
}

/// `SADD key member [member ...]`: the number of members added.
pub(super) fn sadd(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, members @ ..] = args else { return Err(CommandError::Arity("sadd")) };
    let (place, cost) =
        (store.place_for_write(key)?, |set: &SetMut| members.len() * (CHANGE + set.scan_steps()));
    store.edit_in_turns((place, key), members, reply, cost, async |set, call| {
        let [first, ..] = call.args else { return Err(CommandError::Arity("sadd")) };
        set.expect(Element::new(first), call.args.len());
        let mut added = 0;
        for member in call.args {
            let member = Element::new(member);
            added += i64::from(set.insert(member));
            call.pace.spend_on(CHANGE + set.scan_steps(), member).await;
        }
        call.reply.integer(added);
        Ok(())
    })
}

/// `SREM key member [member ...]`: the number of members removed.
pub(super) fn srem(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    remove_each(store, "srem", args, reply, CHANGE, SetMut::remove)
}

/// `SMOVE source destination member`: 1 if the member was in the source, otherwise 0.
pub(super) fn smove(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [source, target, member] = args else { return Err(CommandError::Arity("smove")) };
    let (from, to) = (store.place(source)?, store.place_for_write(target)?);
    let member = Element::new(member);
    let Some(record) = store.touch(from, source, now_ms) else {
        reply.integer(0);
        return Ok(());
    };
    let set = record.set()?;
    let (has_member, search_steps) = (set.contains(member), set.search_steps());
    store.count_work(search_steps);
    // Check the destination's type before changing anything, so that an error cannot lose the member.
    store.touch(to, target, now_ms).map(Record::set).transpose()?;
    if has_member && source != target {
        store.changes.cause = Cause::Event(Event::SRem);
        store.edit(from, source, |set: &mut SetMut| Ok(set.remove(member)))?;
        store.changes.cause = Cause::Event(Event::SAdd);
        let is_added = store.edit(to, target, |set: &mut SetMut| {
            set.expect(member, 1);
            Ok(set.insert(member))
        })?;
        store.changes.count.raise_to(1 + usize::from(is_added));
    }
    reply.integer(has_member.into());
    Ok(())
}

/// `SPOP key [count]`: random members, which are removed. All replicas get the same `seed`, so they pop the same
/// members.
pub(super) fn spop(store: &mut Store, seed: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let (key, count) = match args {
        [key] => (key, None),
        [key, count] => (key, Some(parse_count(count)?)),
        _ => return Err(CommandError::Syntax),
    };
    let cost = |set: &SetMut| count.unwrap_or(1).min(set.as_set().len()) * 2 * CHANGE;
    store.edit_in_turns((store.place(key)?, key), &[], reply, cost, async move |set, call| {
        let (view, mut random) = (set.as_set(), seed);
        let (len, popped_len) = (view.len(), Wanted::Distinct(count.unwrap_or(1)).count(view.len())?);
        let numbers = distinct(&mut random, len, popped_len, &mut call.pace).await;
        let members = entries_at(numbers, len, |n| view.nth(n), view.iter(), &mut call.pace).await;
        match count {
            Some(_) => call.reply.set(popped_len),
            None if len == 0 => call.reply.null(),
            None => {}
        }
        // The members borrow from the set, so copy them while writing the reply. Remove them only afterwards: a reply
        // that is too long must leave the set unchanged.
        let mut popped = Vec::new();
        call.write_all(
            popped_len,
            members.into_iter().inspect(|member| member.push(&mut popped)),
            write_element,
        )
        .await?;
        if len != 0 && popped_len == len {
            call.garbage.extend(set.clear());
            return Ok(());
        }
        for member in Elements::new(&popped) {
            set.remove(member);
            call.pace.spend_on(CHANGE + set.scan_steps(), member).await;
        }
        Ok(())
    })
}

/// Returns the set at a key. A missing key gives an empty set.
fn find<'a>(reader: &mut Reader<'a>, key: &[u8]) -> Result<Set<'a>, CommandError> {
    Ok(reader.get(key)?.map(Record::set).transpose()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringfort_resp::{Command, Protocol};

    use crate::commands::testing::{Session, apply};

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

    /// Returns the members in a reply.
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
