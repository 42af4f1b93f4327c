//! List commands, such as LPUSH and LRANGE. Searches by value are in `search`, and commands on several lists in
//! `moves`.

pub(super) mod moves;
pub(super) mod search;

use core::ops::Range;

use ringfort_resp::{Command, ReplyWriter};

use super::{
    Done,
    collection::{parse_count, write_element, write_optional},
    is_option,
};
use crate::{
    Store,
    error::CommandError,
    keyspace::Reader,
    number::parse_i64,
    record::Record,
    task::{BYTES_PER_STEP, CHANGE, Call, SPLIT, Started},
    types::{
        List, ListMut,
        element::{Digits, Element},
    },
};

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Left,
    Right,
}

impl End {
    /// Parses LEFT or RIGHT.
    ///
    /// # Errors
    /// The argument is neither.
    pub(super) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        match text {
            text if is_option(text, "left") => Ok(Self::Left),
            text if is_option(text, "right") => Ok(Self::Right),
            _ => Err(CommandError::Syntax),
        }
    }

    /// Returns the indexes of the `count` elements at this end of a list of `len`. Requires `count <= len`.
    fn numbers(self, len: usize, count: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count,
            Self::Right => len - count..len,
        }
    }

    /// Pushes one element onto this end of a list.
    pub(super) fn push(self, list: &mut ListMut, text: &[u8]) {
        list.expect(text.len());
        self.push_expected(list, text);
    }

    /// Pushes an element whose size has already been passed to `ListMut::expect`.
    fn push_expected(self, list: &mut ListMut, text: &[u8]) {
        let at = if self == Self::Left { 0 } else { list.as_list().len() };
        list.insert(at, Element::new(text));
    }

    /// Returns the element at this end, or `None` if the list is empty.
    pub(super) fn peek(self, list: List<'_>) -> Option<Element<'_>> {
        let last = list.len().checked_sub(1)?;
        list.nth(if self == Self::Left { 0 } else { last })
    }

    /// Passes the element at this end to `see`, then removes it. Returns `false` if the list is empty.
    pub(super) fn pop(self, list: &mut ListMut, see: impl FnOnce(Element<'_>)) -> bool {
        let last = list.as_list().len().checked_sub(1);
        last.map(|last| list.pop(if self == Self::Left { 0 } else { last }, see)).is_some()
    }

    /// Removes up to `count` elements from this end, and writes them as an array, outermost first.
    ///
    /// # Errors
    /// The elements do not fit in a reply. The list is then unchanged.
    pub(super) async fn take(self, list: &mut ListMut, count: usize, call: &mut Call<'_>) -> Done {
        let view = list.as_list();
        let (len, count) = (view.len(), count.min(view.len()));
        // Write before removing, so that a reply that is too long loses no elements.
        match self {
            Self::Left => write_items(view.iter_at(0), count, call).await?,
            Self::Right => write_items(view.iter_back(), count, call).await?,
        }
        call.pace.spend(keep_steps(view)).await;
        let taken = self.numbers(len, count);
        call.garbage.extend(list.keep(if self == Self::Left { taken.end..len } else { 0..taken.start }));
        Ok(())
    }
}

/// `LLEN key`, `LINDEX key index`. A missing key counts as an empty list.
pub(super) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let arity = CommandError::Arity(command.spec().name);
    let [key, numbers @ ..] = args else { return Err(arity) };
    // As in Redis, check the key before parsing the index.
    let found = reader.get(key)?.map(Record::list).transpose()?;
    if !reader.expired.is_empty() {
        return Ok(());
    }
    let list = found.unwrap_or_default();
    reader.store().count_work(numbers.len() * list.search_steps());
    match (command, numbers) {
        (Command::LLen, []) => reply.integer(list.len() as i64),
        (Command::LIndex, [_]) if found.is_none() => reply.null(),
        (Command::LIndex, [index]) => {
            write_optional(place_of(parse(index)?, list.len()).and_then(|n| list.nth(n)), reply);
        }
        _ => return Err(arity),
    }
    Ok(())
}

/// `LRANGE key start stop`.
pub(super) fn lrange(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, start, stop] = args else { return Err(CommandError::Arity("lrange")) };
    let range = (parse(start)?, parse(stop)?);
    reader.walk(&[key], &[], reply, async move |inputs, call| {
        let list = inputs.first().list()?;
        let numbers = numbers_of(range, list.len());
        call.pace.spend(list.search_steps()).await;
        write_items(list.iter_at(numbers.start), numbers.len(), call).await
    })
}

/// `LPUSH key element [element ...]`, `RPUSH`, `LPUSHX`, `RPUSHX`: the new length. The X forms do not create a list.
pub(super) fn push(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let [key, texts @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
    let end = if matches!(command, Command::LPush | Command::LPushX) { End::Left } else { End::Right };
    let makes_list = matches!(command, Command::LPush | Command::RPush);
    let place = if makes_list { store.place_for_write(key)? } else { store.place(key)? };
    let cost = |_: &ListMut| texts.len() * CHANGE / 2;
    store.edit_in_turns((place, key), texts, reply, cost, async move |list, call| {
        if makes_list || list.as_list().len() != 0 {
            list.expect(call.args.iter().map(|text| text.len()).sum());
            for text in call.args {
                end.push_expected(list, text);
                call.pace.spend(CHANGE / 2 + text.len() / BYTES_PER_STEP).await;
            }
        }
        call.reply.integer(list.as_list().len() as i64);
        Ok(())
    })
}

/// `LPOP key [count]`, `RPOP key [count]`.
pub(super) fn pop(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let end = if command == Command::LPop { End::Left } else { End::Right };
    let (key, count) = match args {
        [key] => (key, None),
        [key, count] => (key, Some(parse_count(count)?)),
        _ => return Err(CommandError::Arity(command.spec().name)),
    };
    let place = store.place(key)?;
    let Some(count) = count else {
        let pop = |list: &mut ListMut| Ok(end.pop(list, |element| write_element(element, reply)));
        if !store.edit(place, key, pop)? {
            reply.null();
        }
        return Ok(None);
    };
    let cost = |list: &ListMut| count.min(list.as_list().len());
    store.edit_in_turns((place, key), &[], reply, cost, async move |list, call| {
        if list.as_list().len() == 0 {
            call.reply.null_array();
            return Ok(());
        }
        end.take(list, count, call).await
    })
}

/// `LSET key index element`.
pub(super) fn lset(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, index, text] = args else { return Err(CommandError::Arity("lset")) };
    let place = store.place(key)?;
    store.edit(place, key, |list: &mut ListMut| {
        let len = list.as_list().len();
        if len == 0 {
            return Err(CommandError::NoSuchKey);
        }
        let n = place_of(parse(index)?, len).ok_or(CommandError::IndexOutOfRange)?;
        list.expect(text.len());
        list.replace(n, Element::new(text));
        Ok(())
    })?;
    reply.ok();
    Ok(())
}

/// `LTRIM key start stop`.
pub(super) fn ltrim(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, start, stop] = args else { return Err(CommandError::Arity("ltrim")) };
    let range = (parse(start)?, parse(stop)?);
    let place = store.place(key)?;
    let (mut is_same, mut steps) = (false, 0);
    let rest = store.edit(place, key, |list: &mut ListMut| {
        let len = list.as_list().len();
        let numbers = numbers_of(range, len);
        is_same = len != 0 && numbers.len() == len;
        steps = if is_same { 0 } else { keep_steps(list.as_list()) };
        Ok(list.keep(numbers))
    })?;
    store.count_work(steps);
    rest.into_iter().for_each(|part| store.garbage.push_large(part));
    if is_same {
        // Redis reports a write even if nothing was trimmed.
        store.changes.push_written(place.name(key));
        store.changes.count.leave_out_command();
    }
    reply.ok();
    Ok(())
}

/// Returns the steps to trim both ends of a list. A compact list costs nothing extra, since every change is already
/// charged one pass over it.
fn keep_steps(list: List<'_>) -> usize {
    if list.is_large() { 2 * SPLIT } else { 0 }
}

/// Writes the first `count` of `items` as an array. There must be at least that many.
///
/// # Errors
/// The elements do not fit in a reply.
async fn write_items<'a>(
    items: impl Iterator<Item = Element<'a>>,
    count: usize,
    call: &mut Call<'_>,
) -> Done {
    call.reply.array(count);
    call.write_all(count, items.take(count), write_element).await.map_err(|_| CommandError::ItemsTooLong)
}

/// Copies an element's bytes, so that the collection that holds it can be changed.
pub(super) fn copy(element: Element<'_>) -> Vec<u8> {
    element.text(&mut Digits::default()).to_vec()
}

/// Parses an integer argument, such as an index.
pub(super) fn parse(number: &[u8]) -> Result<i64, CommandError> {
    parse_i64(number).ok_or(CommandError::NotInteger)
}

/// Resolves an index, which counts from the end if it is negative. Returns `None` if it is out of range.
fn place_of(index: i64, len: usize) -> Option<usize> {
    let n = if index < 0 { index + len as i64 } else { index };
    usize::try_from(n).ok().filter(|n| *n < len)
}

/// Resolves two inclusive indexes, negative ones counting from the end, to a range within `0..len`.
pub(super) fn numbers_of((start, stop): (i64, i64), len: usize) -> Range<usize> {
    let from_front = |index: i64| if index < 0 { index + len as i64 } else { index };
    let (start, stop) = (from_front(start).max(0), from_front(stop).min(len as i64 - 1));
    if stop < start { 0..0 } else { start as usize..stop as usize + 1 }
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Protocol};

    use crate::commands::testing::{Session, apply};

    #[test]
    fn elements_are_pushed_read_and_popped_at_both_ends() {
        Session::new().script(
            "RPUSH l b c -> :2
             LPUSH l a 10 -> :4
             LRANGE l 0 -1 -> *4|$2|10|$1|a|$1|b|$1|c
             LLEN l -> :4
             LINDEX l 1 -> $1|a
             LINDEX l -1 -> $1|c
             LINDEX l 4 -> $-1
             LINDEX l -5 -> $-1
             LPOP l -> $2|10
             RPOP l 2 -> *2|$1|c|$1|b
             LPOP l 0 -> *0
             TYPE l -> +list
             OBJECT ENCODING l -> $8|listpack
             LPOP l 5 -> *1|$1|a
             EXISTS l -> :0",
        );
    }

    #[test]
    fn a_range_is_cut_to_what_there_is() {
        let mut session = Session::new();
        session.run("RPUSH l a b c d e");
        session.script(
            "LRANGE l 1 2 -> *2|$1|b|$1|c
             LRANGE l -2 100 -> *2|$1|d|$1|e
             LRANGE l -100 0 -> *1|$1|a
             LRANGE l 3 2 -> *0
             LRANGE l 5 9 -> *0
             LRANGE l 0 -6 -> *0
             LRANGE l -9223372036854775808 9223372036854775807 -> *5|$1|a|$1|b|$1|c|$1|d|$1|e
             LTRIM l 1 -2 -> +OK
             LRANGE l 0 -1 -> *3|$1|b|$1|c|$1|d
             LTRIM l 0 100 -> +OK
             LLEN l -> :3
             LTRIM l 3 5 -> +OK
             EXISTS l -> :0",
        );
    }

    #[test]
    fn a_list_that_is_not_there_is_empty() {
        let mut session = Session::new();
        let script = "LLEN l -> :0
             LRANGE l 0 -1 -> *0
             LPUSHX l a -> :0
             RPUSHX l a -> :0
             LTRIM l 0 1 -> +OK
             LSET l 0 a -> -ERR no such key
             DBSIZE -> :0";
        session.script(script);
        session.script("LPOP l -> $-1\nRPOP l 1 -> *-1\nLPOP l 0 -> *-1\nLINDEX l x -> $-1");
        session.protocol = Protocol::Resp3;
        session.script(script);
        session.script("LPOP l -> _\nRPOP l 1 -> _\nLINDEX l x -> _");
    }

    #[test]
    fn an_element_is_replaced() {
        Session::new().script(
            "RPUSH l a b c -> :3
             LSET l 1 x -> +OK
             LSET l -1 12345 -> +OK
             LSET l 3 x -> -ERR index out of range
             LSET l -4 x -> -ERR index out of range
             LSET l x x -> -ERR value is not an integer or out of range
             LRANGE l 0 -1 -> *3|$1|a|$1|x|$5|12345
             LPUSHX l first -> :4
             RPUSHX l last -> :5",
        );
    }

    #[test]
    fn arguments_are_looked_at_before_the_key_but_for_an_index() {
        let wrong_type = "-WRONGTYPE Operation against a key holding the wrong kind of value";
        let mut session = Session::new();
        session.script(
            "SET k v -> +OK
             LPOP k x -> -ERR value is out of range, must be positive
             RPOP k -1 -> -ERR value is out of range, must be positive
             LPOP k 1 2 -> -ERR wrong number of arguments for 'lpop' command
             LRANGE k x 1 -> -ERR value is not an integer or out of range
             LTRIM k 1 x -> -ERR value is not an integer or out of range",
        );
        for line in ["LINDEX k x", "LSET k x a", "LPUSH k a", "LPUSHX k a", "LLEN k", "LPOP k", "RPOP k 0"] {
            assert_eq!(session.run(line), wrong_type, "{line}");
        }
    }

    #[test]
    fn what_fits_no_reply_is_refused_and_stays() {
        let mut session = Session::new();
        let text = vec![b'x'; 1 << 20];
        (0..50).for_each(|_| apply(&mut session.store, Command::RPush, &[b"l", &text]));
        let refusal = "-ERR the reply is too large; ask for fewer elements at once";
        for line in ["LRANGE l 0 -1", "LPOP l 50", "RPOP l 50", "LMPOP 1 l LEFT COUNT 50"] {
            assert_eq!(session.run(line), refusal, "{line}");
        }
        assert!(session.run("LPOP l 40").starts_with("*40|"));
        session.script("LLEN l -> :10");
    }

    #[test]
    fn a_long_list_is_large_and_compact_again_when_it_is_short() {
        let mut session = Session::new();
        for n in 0..100_000 {
            apply(&mut session.store, Command::RPush, &[b"l", format!("element {n}").as_bytes()]);
        }
        session.script(
            "OBJECT ENCODING l -> $9|quicklist
             LLEN l -> :100000
             LINDEX l 77777 -> $13|element 77777
             LRANGE l -2 -1 -> *2|$13|element 99998|$13|element 99999
             LTRIM l 500 -500 -> +OK
             LPOP l -> $11|element 500
             RPOP l 2 -> *2|$13|element 99500|$13|element 99499
             LLEN l -> :98998
             EXPIRE l 100 -> :1
             LTRIM l 0 99 -> +OK
             OBJECT ENCODING l -> $8|listpack
             TTL l -> :100
             LINDEX l 0 -> $11|element 501",
        );
        while session.store.reclaim(100) {}
    }
}
