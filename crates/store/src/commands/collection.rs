//! Helpers that the commands of all collection types share, for parsing arguments and writing elements in replies.

pub(super) mod random;
pub(super) mod scan;

use ringfort_resp::{Protocol, ReplyWriter};

use super::{Done, is_option};
use crate::{
    Store,
    error::CommandError,
    number::parse_i64,
    task::{BYTES_PER_STEP, Call, Pause, SEARCH, Started},
    types::{
        Collection,
        element::{Digits, Element},
    },
};

/// Minimum size of an element in a reply, in bytes.
pub(super) const REPLY_ELEMENT_BYTES_MIN: usize = "$0\r\n\r\n".len();

/// Number of parts from which a reply's buffer is reserved in advance.
const RESERVED_PARTS_MIN: usize = 1 << 15;
/// Bytes reserved for each part of such a reply.
const RESERVED_PART_BYTES: usize = 48;

/// Writes an element as a bulk string.
pub(super) fn write_element(element: Element<'_>, reply: &mut ReplyWriter<'_>) {
    reply.bulk(element.text(&mut Digits::default()));
}

/// Writes an element, or nil if there is none.
#[inline]
pub(super) fn write_optional(element: Option<Element<'_>>, reply: &mut ReplyWriter<'_>) {
    match element {
        Some(element) => write_element(element, reply),
        None => reply.null(),
    }
}

impl Call<'_> {
    /// Rejects a reply that would be too large. Callers can check the encoded size before writing anything, because an
    /// element is never shorter in a reply than in its encoding.
    #[inline]
    pub(super) fn check_room(&self, encoded_len: usize) -> Done {
        if encoded_len <= self.reply_bytes_max { Ok(()) } else { Err(CommandError::ElementsTooLong) }
    }

    /// Fails if the reply has grown too large.
    #[inline]
    pub(super) fn check_reply_len(&self) -> Done {
        self.check_room(self.reply.len() - self.start)
    }

    /// Reserves room for `len` short parts, because growing a reply of megabytes would copy it without a chance to
    /// pause.
    #[inline]
    pub(super) fn reserve(&mut self, len: usize) {
        if RESERVED_PARTS_MIN <= len {
            self.reply.reserve(len.saturating_mul(RESERVED_PART_BYTES).min(self.reply_bytes_max));
        }
    }

    /// Writes one part of the reply with `write`, and counts the work. The caller awaits the returned pause.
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

    /// Writes each of `parts` with `write`, pausing as needed. `len` is a lower bound on their number.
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

    /// Writes an array with one answer per argument of the call. Each call of `answer` is charged `search_steps`.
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

    /// Inserts what `head` writes at the start of the reply, for an aggregate whose length is known only at the end.
    pub(super) fn write_head(&mut self, head: impl FnOnce(&mut ReplyWriter<'_>)) {
        let tail = self.reply.len();
        head(&mut self.reply);
        self.reply.put_before(self.start, tail);
    }
}

/// `HDEL key field [field ...]`, `SREM`, `ZREM`: the number of elements removed. `steps` is the cost of one `remove`.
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
            // A successful search in a compact collection stops halfway on average.
            call.pace.spend(if is_removed { steps + scan_steps / 2 } else { SEARCH / 2 + scan_steps }).await;
        }
        call.reply.integer(removed);
        Ok(())
    })
}

/// Parses the count argument of LPOP, SPOP or ZPOPMIN.
pub(super) fn parse_count(text: &[u8]) -> Result<usize, CommandError> {
    parse_i64(text).and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::NotPositive)
}

/// The reply layout for elements that have a value or a score.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// Elements only, without their values.
    Alone,
    /// Element, value, element, value, ...
    Flat,
    /// One two-item array per element and its value, as in RESP3.
    Paired,
}

impl Shape {
    /// Chooses the layout from the client's protocol, and from whether it asked for values.
    pub(super) fn new(has_values: bool, reply: &ReplyWriter<'_>) -> Self {
        match (has_values, reply.protocol()) {
            (false, _) => Self::Alone,
            (true, Protocol::Resp2) => Self::Flat,
            (true, Protocol::Resp3) => Self::Paired,
        }
    }

    /// Writes the array header for `count` entries.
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

/// Parses the arguments of LMPOP or ZMPOP: `numkeys key [key ...] END [COUNT count]`. Returns the keys, the end and the
/// count.
///
/// # Errors
/// The arguments do not have this form, or a number is not positive.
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
