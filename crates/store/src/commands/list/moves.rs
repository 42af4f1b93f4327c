//! LMOVE, RPOPLPUSH and LMPOP, the list commands that take several keys.

use ringfort_resp::ReplyWriter;

use super::{End, copy};
use crate::{
    Store,
    commands::{Done, collection::parse_several},
    error::CommandError,
    keyspace::changes::{Cause, Event},
    record::Record,
    task::{CHANGE, Started},
    types::ListMut,
};

impl End {
    /// The keyspace event for a push at this end.
    fn pushed(self) -> Event {
        if self == Self::Left { Event::LPush } else { Event::RPush }
    }

    /// The keyspace event for a pop at this end.
    fn popped(self) -> Event {
        if self == Self::Left { Event::LPop } else { Event::RPop }
    }
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`, `RPOPLPUSH source destination`: the moved element, or nil if the
/// source is missing.
pub(crate) fn lmove(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (source, target, from, to) = match args {
        [source, target] => (source, target, End::Right, End::Left),
        [source, target, from, to] => (source, target, End::parse(from)?, End::parse(to)?),
        _ => return Err(CommandError::Arity("lmove")),
    };
    let (source_place, target_place) = (store.place(source)?, store.place_for_write(target)?);
    let Some(record) = store.touch(source_place, source, now_ms) else {
        reply.null();
        return Ok(());
    };
    let text = from.peek(record.list()?).map(copy).unwrap_or_default();
    // Check the destination's type before changing anything, so that an error cannot lose the element.
    store.touch(target_place, target, now_ms).map(Record::list).transpose()?;
    store.changes.cause = Cause::Event(to.pushed());
    if source == target {
        // A rotation is one edit with two changes, so charge the second change here.
        store.count_work(CHANGE);
        store.edit(source_place, source, |list: &mut ListMut| {
            from.pop(list, |_| {});
            to.push(list, &text);
            Ok(())
        })?;
        store.changes.push(from.popped(), source_place.name(source));
    } else {
        store.edit(target_place, target, |list: &mut ListMut| {
            to.push(list, &text);
            Ok(())
        })?;
        store.changes.cause = Cause::Event(from.popped());
        store.edit(source_place, source, |list: &mut ListMut| {
            from.pop(list, |_| {});
            Ok(())
        })?;
    }
    reply.bulk(&text);
    Ok(())
}

/// `LMPOP numkeys key [key ...] LEFT|RIGHT [COUNT count]`: the first existing key and the elements popped from it, or
/// nil.
pub(crate) fn lmpop(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let (keys, end, count) = parse_several(args, "lmpop", End::parse)?;
    for key in keys {
        let place = store.place(key)?;
        if store.touch(place, key, now_ms).map(Record::list).transpose()?.is_none() {
            continue;
        }
        store.changes.cause = Cause::Event(end.popped());
        let cost = |list: &ListMut| count.min(list.as_list().len());
        return store.edit_in_turns((place, key), &[key], reply, cost, async move |list, call| {
            call.reply.array(2);
            call.args.iter().for_each(|key| call.reply.bulk(key));
            end.take(list, count, call).await
        });
    }
    reply.null_array();
    Ok(None)
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn an_element_moves() {
        Session::new().script(
            "RPUSH l a b c -> :3
             RPOPLPUSH l m -> $1|c
             LMOVE l m LEFT RIGHT -> $1|a
             LRANGE m 0 -1 -> *2|$1|c|$1|a
             EXPIRE l 100 -> :1
             RPOPLPUSH l l -> $1|b
             TTL l -> :100
             LMOVE l m right left -> $1|b
             EXISTS l -> :0
             RPOPLPUSH m m -> $1|a
             LMOVE m m LEFT RIGHT -> $1|a
             LRANGE m 0 -1 -> *3|$1|b|$1|c|$1|a
             LMOVE none m LEFT LEFT -> $-1
             LMOVE m m up LEFT -> -ERR syntax error
             SET k v -> +OK
             LMOVE none k LEFT LEFT -> $-1
             RPOPLPUSH m k -> -WRONGTYPE Operation against a key holding the wrong kind of value
             RPOPLPUSH k m -> -WRONGTYPE Operation against a key holding the wrong kind of value
             LLEN m -> :3",
        );
    }

    #[test]
    fn elements_are_taken_from_the_first_list_that_is_there() {
        Session::new().script(
            "RPUSH {l}2 a b c d -> :4
             LMPOP 2 {l}1 {l}2 LEFT -> *2|$4|{l}2|*1|$1|a
             LMPOP 2 {l}1 {l}2 right COUNT 2 -> *2|$4|{l}2|*2|$1|d|$1|c
             LMPOP 1 {l}2 LEFT COUNT 10 -> *2|$4|{l}2|*1|$1|b
             LMPOP 2 {l}1 {l}2 LEFT -> *-1
             SET k v -> +OK
             LMPOP 1 k LEFT -> -WRONGTYPE Operation against a key holding the wrong kind of value
             LMPOP 0 k LEFT -> -ERR numkeys should be greater than 0
             LMPOP x k LEFT -> -ERR numkeys should be greater than 0
             LMPOP 2 k LEFT -> -ERR syntax error
             LMPOP 1 k up -> -ERR syntax error
             LMPOP 1 k LEFT COUNT 0 -> -ERR count should be greater than 0
             LMPOP 1 k LEFT COUNT 1 COUNT 2 -> -ERR syntax error
             LMPOP 1 k LEFT COUNT -> -ERR syntax error",
        );
    }
}
