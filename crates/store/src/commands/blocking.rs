//! BLPOP and the other blocking pops, as they behave inside MULTI: the timeout is validated, but they never block.

use ringfort_resp::{Command, ReplyWriter, timeout};

use super::{
    Done,
    collection::{parse_several, write_element},
    list::{self, moves},
    zset,
};
use crate::{
    Store,
    error::CommandError,
    task::Started,
    types::{ListMut, SortedSetMut, element::Element},
};

/// Executes any blocking pop without blocking. Replies nil if there is nothing to pop.
pub(super) fn pop(
    store: &mut Store,
    now_ms: u64,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let name = command.spec().name;
    let check = |text: &[u8]| timeout::parse_seconds(text, now_ms).map_err(CommandError::Timeout);
    // Report errors in Redis's order: the other arguments first, then the timeout, then the types of the keys.
    match (command, args) {
        (Command::BLMPop, [timeout, args @ ..]) => {
            parse_several(args, name, list::End::parse)?;
            check(timeout)?;
            moves::lmpop(store, now_ms, args, reply)
        }
        (Command::BZMPop, [timeout, args @ ..]) => {
            parse_several(args, name, zset::End::parse)?;
            check(timeout)?;
            zset::zmpop(store, now_ms, args, reply)
        }
        (Command::BLMove | Command::BRPopLPush, [args @ .., timeout]) => {
            args.iter().skip(2).try_for_each(|end| list::End::parse(end).map(drop))?;
            check(timeout)?;
            moves::lmove(store, now_ms, args, reply).map(|()| None)
        }
        (_, [keys @ .., timeout]) => {
            check(timeout)?;
            pop_first(store, command, keys, reply).map(|()| None)
        }
        (_, []) => Err(CommandError::Arity(name)),
    }
}

/// `BLPOP key [key ...] timeout`, `BRPOP`, `BZPOPMIN`, `BZPOPMAX`: the first existing key, and the element popped from
/// it.
fn pop_first(store: &mut Store, command: Command, keys: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    for key in keys {
        let place = store.place(key)?;
        let is_popped = match command {
            Command::BLPop | Command::BRPop => {
                store.edit(place, key, |list| Ok(pop_item(list, command, key, reply)))
            }
            _ => store.edit(place, key, |set| Ok(pop_member(set, command, key, reply))),
        };
        if is_popped? {
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

/// Pops one list element and writes `[key, element]`. Returns `false`, and writes nothing, if the list is empty.
fn pop_item(list: &mut ListMut, command: Command, key: &[u8], reply: &mut ReplyWriter<'_>) -> bool {
    let end = if command == Command::BLPop { list::End::Left } else { list::End::Right };
    end.pop(list, |item| {
        reply.array(2);
        reply.bulk(key);
        write_element(item, reply);
    })
}

/// Pops one member and writes `[key, member, score]`. Returns `false`, and writes nothing, if the sorted set is empty.
fn pop_member(set: &mut SortedSetMut, command: Command, key: &[u8], reply: &mut ReplyWriter<'_>) -> bool {
    let view = set.as_sorted_set();
    let n = if command == Command::BZPopMin { 0 } else { view.len().saturating_sub(1) };
    let Some((member, score)) = view.nth(n) else { return false };
    let member = list::copy(member);
    reply.array(3);
    reply.bulk(key);
    reply.bulk(&member);
    reply.double(score);
    set.remove(Element::new(&member))
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn what_is_there_is_taken_and_nobody_waits() {
        Session::new().script(
            "RPUSH l a b -> :2
             BRPOP none l 0 -> *2|$1|l|$1|b
             BLMOVE l m LEFT LEFT 0.5 -> $1|a
             BLPOP l none 0 -> *-1
             BLMPOP 0 1 l LEFT -> *-1
             BRPOPLPUSH l m 0 -> $-1
             ZADD z 1.5 a -> :1
             BZPOPMAX none z m 0 -> *3|$1|z|$1|a|$3|1.5
             BZPOPMIN z 0 -> *-1
             BZMPOP 0 1 z MIN -> *-1
             BZPOPMIN z m 0 -> -WRONGTYPE Operation against a key holding the wrong kind of value
             BZPOPMIN m -1 -> -ERR timeout is negative
             BLPOP m inf -> -ERR timeout is out of range
             BLMPOP x 0 m LEFT -> -ERR numkeys should be greater than 0
             BLMOVE m l UP LEFT x -> -ERR syntax error",
        );
    }
}
