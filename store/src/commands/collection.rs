//! What the commands of all collections share: elements in a reply, and in arguments.

pub(super) mod random;
pub(super) mod scan;

use ringfort_resp::{Protocol, ReplyWriter};

use super::{Done, is_option};
use crate::{
    REPLY_BYTES_MAX, Store,
    error::CommandError,
    number::parse_i64,
    task::{BYTES_PER_STEP, Call, Pause, SEARCH, Started},
    types::{
        Collection,
        element::{Digits, Element},
    },
};

/// Fewest bytes of an element in a reply.
pub(super) const REPLY_ELEMENT_BYTES_MIN: usize = "$0\r\n\r\n".len();

/// From so many parts on a reply gets its room in advance, so much for each.
const RESERVED_PARTS_MIN: usize = 1 << 15;
const RESERVED_PART_BYTES: usize = 48;

/// Writes an element.
pub(super) fn write_element(element: Element<'_>, reply: &mut ReplyWriter<'_>) {
    reply.bulk(element.text(&mut Digits::default()));
}

/// Writes an element, or nil if there is none.
pub(super) fn write_optional(element: Option<Element<'_>>, reply: &mut ReplyWriter<'_>) {
    match element {
        Some(element) => write_element(element, reply),
        None => reply.null(),
    }
}

/// Refuses what would not fit a reply, before any of it is written. An element never takes fewer bytes there than encoded.
pub(super) fn check_reply_len(encoded_len: usize) -> Done {
    if encoded_len <= REPLY_BYTES_MAX { Ok(()) } else { Err(CommandError::ElementsTooLong) }
}

impl Call<'_> {
    /// Refuses a reply that has become longer than [`REPLY_BYTES_MAX`].
    #[inline]
    pub(super) fn check_reply_len(&self) -> Done {
        check_reply_len(self.reply.len() - self.start)
    }

    /// Makes room for so many short parts: a reply of megabytes that must grow is copied in one piece.
    #[inline]
    pub(super) fn reserve(&mut self, len: usize) {
        if RESERVED_PARTS_MIN <= len {
            self.reply.reserve(len.saturating_mul(RESERVED_PART_BYTES).min(REPLY_BYTES_MAX));
        }
    }

    /// Has `write` write a part of the reply, and counts it.
    ///
    /// # Errors
    /// The reply has become too long.
    #[inline]
    pub(super) fn write(&mut self, write: impl FnOnce(&mut ReplyWriter<'_>)) -> Result<Pause, CommandError> {
        let before = self.reply.len();
        write(&mut self.reply);
        self.check_reply_len()?;
        Ok(self.pace.spend(1 + (self.reply.len() - before) / BYTES_PER_STEP))
    }

    /// The same for many parts, at least `len`.
    pub(super) async fn write_all<T>(
        &mut self,
        len: usize,
        parts: impl Iterator<Item = T>,
        write: impl Fn(T, &mut ReplyWriter<'_>),
    ) -> Done {
        self.pace.expect(len).await;
        self.reserve(len);
        for part in parts {
            self.write(|reply| write(part, reply))?.await;
        }
        Ok(())
    }

    /// Writes an array with the answer for each of the call's arguments. `answer` searches for one, in `search_steps`.
    pub(super) async fn answer_each(
        &mut self,
        search_steps: usize,
        answer: impl Fn(Element<'_>, &mut ReplyWriter<'_>),
    ) -> Done {
        self.pace.expect(self.args.len() * search_steps).await;
        self.reply.array(self.args.len());
        for arg in self.args {
            self.write(|reply| answer(Element::new(arg), reply))?.await;
            self.pace.spend(search_steps).await;
        }
        Ok(())
    }

    /// Has `head` write what stands before all parts: their number may be known only behind the last one.
    pub(super) fn write_head(&mut self, head: impl FnOnce(&mut ReplyWriter<'_>)) {
        let tail = self.reply.len();
        head(&mut self.reply);
        self.reply.put_before(self.start, tail);
    }
}

/// `HDEL key field [field ...]`, `SREM`, `ZREM`: how many were there. `remove` takes so many steps.
pub(super) fn remove_each<C: Collection + 'static>(
    store: &mut Store,
    name: &'static str,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
    steps: usize,
    remove: fn(&mut C, Element<'_>) -> bool,
) -> Started {
    let [key, texts @ ..] = args else { return Err(CommandError::Arity(name)) };
    let (place, cost) = (store.place(key)?, |collection: &C| texts.len() * (steps + collection.scan_steps()));
    store.edit_in_turns((place, key), texts, reply, cost, async move |collection, call| {
        let mut removed = 0;
        for text in call.args {
            let (scan_steps, is_removed) = (collection.scan_steps(), remove(collection, Element::new(text)));
            removed += i64::from(is_removed);
            // A search in a compact collection that succeeds ends half way on average.
            call.pace.spend(if is_removed { steps + scan_steps / 2 } else { SEARCH / 2 + scan_steps }).await;
        }
        call.reply.integer(removed);
        Ok(())
    })
}

/// Reads how many elements LPOP, SPOP and ZPOPMIN are asked for.
pub(super) fn parse_count(text: &[u8]) -> Result<usize, CommandError> {
    parse_i64(text).and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::NotPositive)
}

/// How elements are written that have something behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Without it.
    Alone,
    /// Element, value, element, value, ...
    Flat,
    /// Each with its value in an array of its own.
    Paired,
}

impl Shape {
    /// What a client gets that asked for values, or did not.
    pub(super) fn new(has_values: bool, reply: &ReplyWriter<'_>) -> Self {
        match (has_values, reply.protocol()) {
            (false, _) => Self::Alone,
            (true, Protocol::Resp2) => Self::Flat,
            (true, Protocol::Resp3) => Self::Paired,
        }
    }

    /// Writes what stands before so many entries.
    pub(super) fn write_head(self, count: usize, reply: &mut ReplyWriter<'_>) {
        reply.array(if self == Self::Flat { 2 * count } else { count });
    }

    /// Writes an entry.
    pub(super) fn write<V>(
        self,
        (element, value): (Element<'_>, V),
        write_value: impl Fn(V, &mut ReplyWriter<'_>),
        reply: &mut ReplyWriter<'_>,
    ) {
        if self == Self::Paired {
            reply.array(2);
        }
        write_element(element, reply);
        if self != Self::Alone {
            write_value(value, reply);
        }
    }
}

/// Reads what LMPOP and ZMPOP are asked for: `numkeys key [key ...] END [COUNT count]`. Returns the keys, the end and the count.
///
/// # Errors
/// It is anything else.
pub(super) fn parse_several<'a, 'b, E>(
    args: &'a [&'b [u8]],
    name: &'static str,
    parse_end: impl FnOnce(&[u8]) -> Result<E, CommandError>,
) -> Result<(&'a [&'b [u8]], E, usize), CommandError> {
    let positive = |number, error| {
        parse_i64(number).and_then(|n| usize::try_from(n).ok()).filter(|n| *n != 0).ok_or(error)
    };
    let [keys_len, rest @ ..] = args else { return Err(CommandError::Arity(name)) };
    let keys_len = positive(keys_len, CommandError::NoKeys)?;
    let (keys, options) = rest.split_at_checked(keys_len).ok_or(CommandError::Syntax)?;
    let [end, options @ ..] = options else { return Err(CommandError::Syntax) };
    let end = parse_end(end)?;
    let count = match options {
        [] => 1,
        [name, count, rest @ ..] if is_option(name, "count") => {
            let count = positive(count, CommandError::CountZero)?;
            if rest.is_empty() { count } else { return Err(CommandError::Syntax) }
        }
        _ => return Err(CommandError::Syntax),
    };
    Ok((keys, end, count))
}
