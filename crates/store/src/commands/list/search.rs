//! LPOS, LINSERT and LREM, which search a list by value.

use ringfort_resp::ReplyWriter;

use super::End;
use crate::{
    Store,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::Reader,
    number::parse_i64,
    task::{BYTES_PER_STEP, CHANGE, Pace, Started},
    types::{List, ListMut, element::Element},
};

/// Elements of a large list that are removed between two chances to pause.
const REMOVED_AT_ONCE: usize = 16;

/// Iterates over the elements with their indexes, starting at the given end.
fn numbered(list: List<'_>, from: End) -> impl Iterator<Item = (usize, Element<'_>)> {
    let (mut forward, mut back) = match from {
        End::Left => (Some((0..).zip(list.iter_at(0))), None),
        End::Right => (None, Some((0..list.len()).rev().zip(list.iter_back()))),
    };
    // A chain of the two would copy each element through several adapters, which takes longer than decoding it.
    core::iter::from_fn(move || match &mut forward {
        Some(forward) => forward.next(),
        None => back.as_mut()?.next(),
    })
}

/// Returns the index of the next element that equals `text`.
async fn find<'a>(
    elements: impl Iterator<Item = (usize, Element<'a>)>,
    text: &[u8],
    pace: &mut Pace,
) -> Option<usize> {
    let wanted = Element::new(text);
    let wanted_len = wanted.encoded_len();
    for (n, element) in elements {
        // Elements of different lengths are unequal without comparing their bytes.
        let compared_bytes = if element.encoded_len() == wanted_len { wanted_len } else { 0 };
        pace.spend(1 + compared_bytes / BYTES_PER_STEP).await;
        if element == wanted {
            return Some(n);
        }
    }
    None
}

/// Returns the steps to search the whole list.
fn search_cost(list: &ListMut) -> usize {
    list.as_list().len() + list.as_list().bytes_len() / BYTES_PER_STEP
}

/// The options of LPOS.
#[derive(Debug, Clone, Copy)]
struct Search {
    from: End,
    /// Number of matches to skip, from RANK.
    passed: usize,
    /// Maximum number of matches to return, from COUNT. `None` returns a single match without an array.
    count: Option<usize>,
    /// Maximum number of elements to examine, from MAXLEN.
    most: usize,
}

impl Search {
    fn parse(options: &[&[u8]]) -> Result<Self, CommandError> {
        let mut search = Self { from: End::Left, passed: 0, count: None, most: usize::MAX };
        let positive = |number, error| {
            let number = parse_i64(number).and_then(|n| usize::try_from(n).ok()).ok_or(error)?;
            Ok::<_, CommandError>(if number == 0 { usize::MAX } else { number })
        };
        let mut options = options.iter();
        while let Some(name) = options.next() {
            let number = options.next().ok_or(CommandError::Syntax)?;
            if is_option(name, "rank") {
                let rank = parse_long(number)?;
                search.from = if rank < 0 { End::Right } else { End::Left };
                search.passed = rank.unsigned_abs().checked_sub(1).ok_or(CommandError::RankZero)? as usize;
            } else if is_option(name, "count") {
                search.count = Some(positive(number, CommandError::NegativeCount)?);
            } else if is_option(name, "maxlen") {
                search.most = positive(number, CommandError::NegativeMaxLen)?;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(search)
    }
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN len]`.
pub(crate) fn lpos(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, wanted, options @ ..] = args else { return Err(CommandError::Arity("lpos")) };
    let Search { from, passed, count, most } = Search::parse(options)?;
    reader.walk(&[key], &[wanted], reply, async move |inputs, call| {
        let list = inputs.first().list()?;
        call.pace.spend(list.search_steps()).await;
        let mut elements = numbered(list, from).take(most);
        let (mut seen, mut told) = (0, 0);
        while told < count.unwrap_or(1)
            && let Some(n) = find(&mut elements, call.args[0], &mut call.pace).await
        {
            seen += 1;
            if passed < seen {
                call.write(|reply| reply.integer(n as i64))?.await;
                told += 1;
            }
        }
        match count {
            Some(_) => call.write_head(|reply| reply.array(told)),
            None if told == 0 => call.reply.null(),
            None => {}
        }
        Ok(())
    })
}

/// `LINSERT key BEFORE|AFTER pivot element`: the new length, -1 if the pivot is missing, or 0 if the key is missing.
pub(crate) fn linsert(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, side, pivot, text] = args else { return Err(CommandError::Arity("linsert")) };
    let is_behind = match side {
        side if is_option(side, "after") => true,
        side if is_option(side, "before") => false,
        _ => return Err(CommandError::Syntax),
    };
    let place = store.place(key)?;
    store.edit_in_turns((place, key), &[pivot, text], reply, search_cost, async move |list, call| {
        let (pivot, text) = (call.args[0], call.args[1]);
        let pivot = find(numbered(list.as_list(), End::Left), pivot, &mut call.pace).await;
        if let Some(n) = pivot {
            list.expect(text.len());
            list.insert(n + usize::from(is_behind), Element::new(text));
            call.pace.spend(CHANGE).await;
        }
        let len = list.as_list().len();
        call.reply.integer(if pivot.is_none() && len != 0 { -1 } else { len as i64 });
        Ok(())
    })
}

/// `LREM key count element`: the number of elements removed. A negative `count` searches from the tail, and 0 removes
/// all matches.
pub(crate) fn lrem(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, count, wanted] = args else { return Err(CommandError::Arity("lrem")) };
    let count = parse_long(count)?;
    let from = if count < 0 { End::Right } else { End::Left };
    let most = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let place = store.place(key)?;
    let cost = |list: &ListMut| search_cost(list) + most.min(list.as_list().len()) * CHANGE;
    store.edit_in_turns((place, key), &[wanted], reply, cost, async move |list, call| {
        let (mut elements, mut numbers) = (numbered(list.as_list(), from), Vec::new());
        while numbers.len() < most
            && let Some(n) = find(&mut elements, call.args[0], &mut call.pace).await
        {
            numbers.push(n);
        }
        drop(elements);
        if from == End::Right {
            numbers.reverse();
        }
        // Remove from the back, so that the remaining indexes stay valid. Each removal rewrites a compact list, so that
        // gets a single batch.
        for last in numbers.rchunks(if list.as_list().is_large() { REMOVED_AT_ONCE } else { usize::MAX }) {
            let steps = if list.as_list().is_large() { last.len() * CHANGE } else { list.as_list().len() };
            list.remove(last);
            call.pace.spend(steps).await;
        }
        call.reply.integer(numbers.len() as i64);
        Ok(())
    })
}

/// Parses an integer that can be negated, which excludes `i64::MIN`.
fn parse_long(number: &[u8]) -> Result<i64, CommandError> {
    match parse_i64(number) {
        None => Err(CommandError::NotInteger),
        Some(i64::MIN) => Err(CommandError::NotLong),
        Some(number) => Ok(number),
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn elements_are_found_from_both_ends() {
        let mut session = Session::new();
        session.run("RPUSH l a b c 1 2 3 c c");
        session.script(
            "LPOS l c -> :2
             LPOS l c RANK 2 -> :6
             LPOS l c RANK -1 -> :7
             LPOS l c COUNT 2 -> *2|:2|:6
             LPOS l c COUNT 0 RANK -2 -> *2|:6|:2
             LPOS l c RANK 4 -> $-1
             LPOS l x -> $-1
             LPOS l x COUNT 1 -> *0
             LPOS l c MAXLEN 2 -> $-1
             LPOS l c COUNT 0 MAXLEN 3 -> *1|:2
             LPOS l 01 -> $-1
             LPOS l 1 -> :3
             LPOS none a -> $-1
             LPOS none a COUNT 0 -> *0
             LPOS l a RANK 9223372036854775807 -> $-1",
        );
    }

    #[test]
    fn options_of_a_search_are_checked() {
        Session::new().script(
            "SET k v -> +OK
             LPOS k a RANK 0 -> -ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list
             LPOS k a RANK x -> -ERR value is not an integer or out of range
             LPOS k a RANK -9223372036854775808 -> -ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807
             LPOS k a COUNT -1 -> -ERR COUNT can't be negative
             LPOS k a COUNT x -> -ERR COUNT can't be negative
             LPOS k a MAXLEN -1 -> -ERR MAXLEN can't be negative
             LPOS k a MAXLEN -> -ERR syntax error
             LPOS k a NOSUCH 1 -> -ERR syntax error
             LPOS k a -> -WRONGTYPE Operation against a key holding the wrong kind of value",
        );
    }

    #[test]
    fn an_element_is_put_beside_another_one() {
        Session::new().script(
            "RPUSH l a c a -> :3
             LINSERT l BEFORE c b -> :4
             LINSERT l after a x -> :5
             LINSERT l AFTER none x -> :-1
             LINSERT l beside a x -> -ERR syntax error
             LINSERT none BEFORE a x -> :0
             EXISTS none -> :0
             LRANGE l 0 -1 -> *5|$1|a|$1|x|$1|b|$1|c|$1|a",
        );
    }

    #[test]
    fn equal_elements_are_removed() {
        Session::new().script(
            "RPUSH l a b a b a b a -> :7
             LREM l 1 a -> :1
             LREM l -2 b -> :2
             LRANGE l 0 -1 -> *4|$1|b|$1|a|$1|a|$1|a
             LREM l 0 x -> :0
             LREM l 0 a -> :3
             LREM l 5 b -> :1
             EXISTS l -> :0
             LREM l 1 a -> :0
             LREM l x a -> -ERR value is not an integer or out of range
             LREM l -9223372036854775808 a -> -ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        );
    }
}
