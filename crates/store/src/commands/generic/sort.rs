//! SORT and SORT_RO.
//!
//! Strings are compared bytewise, ignoring the locale, because replicas must agree. As in Redis Cluster since 7.4, a BY
//! or GET pattern needs a hash tag before its `*` that keeps its keys in the slot of the sorted key. An unsharded
//! database has only one slot, so any pattern is allowed there. A proxy follows other [patterns](Pattern) itself.

use core::{cmp::Ordering, ops::Range};

use ringfort_rdb::Texts;
pub(crate) use ringfort_resp::SortPattern as Pattern;
use ringfort_resp::reply::{self, Item, Scalar};
use ringfort_resp::{Command, ReplyWriter};
use ringfort_resp::{Rules, SORT_IN_SCRIPT};
use ringfort_ring::{ImpliedTags, Slot};

use crate::{
    Store,
    commands::{
        Done,
        collection::write_optional,
        is_option,
        list::{End, parse},
    },
    error::CommandError,
    keyspace::Reader,
    task::{BYTES_PER_STEP, Call, Inputs, PARSED_BYTES_PER_STEP, Pace, SEARCH, Started},
    types::{
        Collection as _, ListMut,
        element::{Digits, Element, Malformed},
        score,
        value::Value,
    },
};

/// Steps to append an element to a list.
const APPEND: usize = 4;

/// The parsed arguments of SORT.
#[derive(Debug, Default)]
pub(crate) struct Query<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) target: Option<&'a [u8]>,
    /// The GET patterns: what to return for each element. Without a GET option, the element itself.
    pub(crate) gets: Vec<Pattern<'a>>,
    /// The BY pattern, which gives each element's sort key.
    by: Pattern<'a>,
    /// The strings of the BY pattern, if a proxy has fetched them.
    fetched: Option<&'a [u8]>,
    /// The offset and count of LIMIT.
    limit: Option<(i64, i64)>,
    is_descending: bool,
    is_alpha: bool,
    is_in_script: bool,
}

/// The slots that the keys of a BY or GET pattern may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PatternSlots {
    /// Only the slot of the sorted key.
    Only(Slot),
    /// Any slot, because the database is unsharded or the command has been checked already.
    Any,
}

/// Checks that a pattern's keys are in `slots`. `name` is the option's name, for the error.
fn confined<'a>(
    pattern: Pattern<'a>,
    slots: PatternSlots,
    name: &'static str,
) -> Result<Pattern<'a>, CommandError> {
    let PatternSlots::Only(slot) = slots else { return Ok(pattern) };
    match pattern.leaves_slot(|before| ImpliedTags::NONE.slot_of(before) == slot) {
        true => Err(CommandError::PatternSlot(name)),
        false => Ok(pattern),
    }
}

/// Looks up the pattern's string for an element and passes it to `take`. Returns the result and the steps spent.
fn follow<T>(
    pattern: Pattern<'_>,
    element: Element<'_>,
    inputs: Inputs<'_>,
    take: impl FnOnce(Option<Element<'_>>) -> T,
) -> (T, usize) {
    let take = |found: Option<Element<'_>>, steps: usize| {
        (take(found), steps + found.map_or(0, |found| found.encoded_len()) / BYTES_PER_STEP)
    };
    let fits_a_key = |len: usize| inputs.look(|reader| len <= reader.store().key_bytes_max());
    match pattern {
        Pattern::Own => take(Some(element), 1),
        Pattern::Key { before, behind, field } if fits_a_key(before.len() + behind.len()) => {
            inputs.look(|reader| {
                let key = [before, element.text(&mut Digits::default()), behind].concat();
                let mut steps = SEARCH;
                let found = reader.get_unnamed(&key).map(|record| (record, reader.time_of_unnamed(record)));
                let found = found.and_then(|(record, now_ms)| match field {
                    _ if record.is_expired(now_ms) => None,
                    Some(field) => {
                        let hash = record.hash().ok()?.at(now_ms);
                        steps += hash.search_steps();
                        hash.get(Element::new(field))
                    }
                    None => record.string().ok().map(Element::new),
                });
                take(found, steps + (key.len() + field.map_or(0, <[u8]>::len)) / BYTES_PER_STEP)
            })
        }
        Pattern::Key { .. } | Pattern::Nothing => take(None, 1),
    }
}

/// Takes the first of the strings that a proxy has fetched for a [pattern](Pattern); `None` if its key has none.
fn take_fetched<'a>(strings: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Malformed> {
    let (text, len) = match reply::item(strings, 0) {
        Ok(Some((Item::Scalar(Scalar::Bulk(text)), len))) => (Some(text), len),
        Ok(Some((Item::Scalar(Scalar::Null), len))) => (None, len),
        _ => return Err(Malformed),
    };
    *strings = &strings[len..];
    Ok(text)
}

/// Like [`follow`], but takes the next of the `fetched` strings if there are such.
fn weigh<T>(
    by: Pattern<'_>,
    fetched: &mut Option<&[u8]>,
    element: Element<'_>,
    inputs: Inputs<'_>,
    take: impl FnOnce(Option<Element<'_>>) -> T,
) -> Result<(T, usize), Malformed> {
    let (Pattern::Key { .. }, Some(strings)) = (by, fetched) else {
        return Ok(follow(by, element, inputs, take));
    };
    let text = take_fetched(strings)?;
    Ok((take(text.map(Element::new)), 1 + text.map_or(0, <[u8]>::len) / BYTES_PER_STEP))
}

impl<'a> Query<'a> {
    /// Parses a command in `database`. In a sharded database, the keys of its patterns must share the slot of its key.
    pub(crate) fn parse_in(
        store: &Store,
        database: u8,
        command: Command,
        args: &[&'a [u8]],
    ) -> Result<Self, CommandError> {
        let tags = store.implied_tags();
        let key = args.first().filter(|_| tags.only_slot(database).is_none());
        let slots = key.map_or(PatternSlots::Any, |key| PatternSlots::Only(tags.slot_of(key)));
        Self::parse(command, args, slots)?.known_by(store.rules)
    }

    /// Refuses an option that the replicas of an older feature level do not know.
    fn known_by(self, rules: Rules) -> Result<Self, CommandError> {
        let is_unknown = self.is_in_script && !rules.sorts_sets_in_scripts();
        if is_unknown { Err(CommandError::Syntax) } else { Ok(self) }
    }

    /// Parses `key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]`.
    fn parse(command: Command, args: &[&'a [u8]], slots: PatternSlots) -> Result<Self, CommandError> {
        let [key, options @ ..] = args else { return Err(CommandError::Arity(command.spec().name)) };
        let (mut query, mut options) = (Self { key, ..Self::default() }, options);
        while let [option, rest @ ..] = options {
            options = rest;
            match rest {
                _ if is_option(option, "asc") => query.is_descending = false,
                _ if is_option(option, "desc") => query.is_descending = true,
                _ if is_option(option, "alpha") => query.is_alpha = true,
                _ if *option == SORT_IN_SCRIPT => query.is_in_script = true,
                [offset, count, rest @ ..] if is_option(option, "limit") => {
                    (query.limit, options) = (Some((parse(offset)?, parse(count)?)), rest);
                }
                [target, rest @ ..] if command == Command::Sort && is_option(option, "store") => {
                    (query.target, options) = (Some(*target), rest);
                }
                [text, rest @ ..] if is_option(option, "by") => {
                    query.by = query.by.then_by(confined(Pattern::of_by(text), slots, "BY")?);
                    options = rest;
                }
                [text, rest @ ..] if is_option(option, "get") => {
                    query.gets.push(confined(Pattern::of_get(text), slots, "GET")?);
                    options = rest;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        if query.gets.is_empty() {
            query.gets.push(Pattern::Own);
        }
        Ok(query)
    }

    /// Returns the indexes that LIMIT selects among `len` sorted elements.
    pub(crate) fn numbers(&self, len: usize) -> Range<usize> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(offset).unwrap_or(0).min(len);
        start..start + usize::try_from(count).unwrap_or(usize::MAX).min(len - start)
    }

    /// Returns the selected elements in their final order.
    async fn elements<'v>(&self, inputs: Inputs<'v>, pace: &mut Pace) -> Result<Elements<'v>, CommandError> {
        let value = inputs.first();
        let (len, bytes) = value.size();
        let numbers = self.numbers(len);
        // A set has no order of its own, so with STORE and in a script it is sorted even if BY turns sorting off, as in Redis.
        let is_forced = (self.target.is_some() || self.is_in_script) && value.set().is_ok();
        if self.by == Pattern::Nothing && !is_forced {
            return Ok(Box::new(walk(value, numbers.start, self.is_descending)?.take(numbers.len())));
        }
        let elements = walk(value, 0, false)?;
        pace.expect(len).await;
        let turn = |order: Ordering| if self.is_descending { order.reverse() } else { order };
        let mut items = Vec::with_capacity(len);
        if self.is_alpha && matches!(self.by, Pattern::Key { .. }) {
            let (texts, bytes) = self.weights(elements, inputs, pace).await?;
            let mut weighed = Vec::with_capacity(len);
            for item in texts.iter().zip(walk(value, 0, false)?) {
                weighed.push(item);
                pace.spend(1).await;
            }
            pace.sort(&mut weighed, bytes, |a, b| turn(a.0.cmp(b.0))).await;
            for (_, element) in weighed {
                items.push((0.0, element));
                pace.spend(1).await;
            }
        } else {
            // Sort by number, then by the element's bytes. With ALPHA all numbers are 0, so only the bytes count.
            let by = if self.is_alpha { Pattern::Nothing } else { self.by };
            let mut fetched = self.fetched;
            for element in elements {
                let parse = |found: Element<'_>| (number(found), found.encoded_len() / PARSED_BYTES_PER_STEP);
                let ((number, parse_steps), steps) =
                    weigh(by, &mut fetched, element, inputs, |found| found.map_or((Some(0.0), 0), parse))?;
                pace.spend(steps + parse_steps).await;
                items.push((number.ok_or(CommandError::SortScore)?, element));
            }
            pace.sort(&mut items, bytes, |a, b| {
                turn(score::compare(a.0, b.0).then_with(|| a.1.cmp_text(b.1)))
            })
            .await;
        }
        Ok(Box::new(numbers.map(move |n| items[n].1)))
    }

    /// Returns each element's BY string, and their total size. Strings get a one-byte prefix, so that a missing string
    /// sorts before an empty one.
    async fn weights(
        &self,
        elements: Elements<'_>,
        inputs: Inputs<'_>,
        pace: &mut Pace,
    ) -> Result<(Texts, usize), CommandError> {
        let (mut texts, mut bytes) = (Texts::default(), 0);
        let mut fetched = self.fetched;
        let bytes_max = inputs.look(|reader| reader.store().limit().command_bytes as usize);
        for element in elements {
            let copy = |found: Element<'_>| [b"+", found.text(&mut Digits::default())].concat();
            let (text, steps) =
                weigh(self.by, &mut fetched, element, inputs, |found| found.map(copy).unwrap_or_default())?;
            bytes += text.len();
            if bytes > bytes_max {
                return Err(CommandError::SortTooLarge(bytes_max));
            }
            texts.push(&text);
            pace.spend(steps).await;
        }
        Ok((texts, bytes))
    }
}

type Elements<'a> = Box<dyn Iterator<Item = Element<'a>> + 'a>;

/// Iterates over a list, set or sorted set in its own order, skipping `passed` elements. A set ignores `is_reversed`.
fn walk(value: Value<'_>, passed: usize, is_reversed: bool) -> Result<Elements<'_>, CommandError> {
    let (len, _) = value.size();
    if let Ok(list) = value.list() {
        return Ok(if is_reversed {
            Box::new(list.iter_before(len - passed))
        } else {
            Box::new(list.iter_at(passed))
        });
    }
    if let Ok(set) = value.set() {
        return Ok(Box::new(set.iter_at(passed)));
    }
    let numbers = if is_reversed { 0..len - passed } else { passed..len };
    Ok(Box::new(value.sorted_set()?.range(numbers, is_reversed).map(|(member, _)| member)))
}

/// Parses an element as a numeric sort key. Returns `None` if it is not a number.
fn number(element: Element<'_>) -> Option<f64> {
    match element {
        Element::Integer(integer) => Some(integer as f64),
        Element::Text(text) => score::parse_weight(text),
    }
}

/// `SORT_RO key [options]`.
pub(crate) fn sort_ro(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let query = Query::parse_in(reader.store(), reader.database, Command::SortRo, args)?;
    reader.walk(&[query.key], args, reply, write_sorted)?;
    // Such a pattern looks up other keys as the task runs, so no write may be applied until it finishes.
    if query.gets.iter().chain([&query.by]).any(|pattern| matches!(pattern, Pattern::Key { .. })) {
        reader.needs_keyspace();
    }
    Ok(())
}

/// `SORT key [options]`: the sorted elements or, with STORE, the length of the stored list.
pub(crate) fn sort(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let query = Query::parse_in(store, store.database, Command::Sort, args)?;
    match query.target {
        Some(target) => store.compute_into(target, &[query.key], args, reply, list_of_sorted),
        None => store.compute(&[query.key], args, reply, write_sorted, |_, ()| {}),
    }
}

/// `SortElements key [options] name strings`: the elements that SORT selects, given the strings of its BY pattern.
pub(crate) fn sort_elements(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let key = parse_with_fetched(args)?.known_by(reader.store().rules)?.key;
    reader.walk(&[key], args, reply, async |inputs, call| {
        let query = Query { gets: vec![Pattern::Own], ..parse_with_fetched(call.args)? };
        write_query(&query, inputs, call).await
    })
}

fn parse_with_fetched<'a>(args: &[&'a [u8]]) -> Result<Query<'a>, CommandError> {
    let [args @ .., name, strings] = args else { return Err(CommandError::Arity("sort")) };
    let command = if is_option(name, "sort") { Command::Sort } else { Command::SortRo };
    Ok(Query { fetched: Some(strings), ..Query::parse(command, args, PatternSlots::Any)? })
}

/// `SortStore destination strings`: stores the result of a SORT as its option STORE does.
pub(crate) fn sort_store(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [target, strings] = args else { return Err(CommandError::Arity("sort")) };
    store.compute_into(target, &[], &[strings], reply, async |_, call| {
        let (mut list, mut strings) = (ListMut::building(), call.args[0]);
        while !strings.is_empty() {
            let text = take_fetched(&mut strings)?.unwrap_or_default();
            End::Right.push(&mut list, text);
            call.pace.spend(APPEND + text.len() / BYTES_PER_STEP).await;
        }
        call.changed = list.as_list().len();
        call.reply.integer(call.changed as i64);
        Ok(list.built())
    })
}

async fn write_sorted(inputs: Inputs<'_>, call: &mut Call<'_>) -> Done {
    let query = Query::parse(Command::Sort, call.args, PatternSlots::Any)?;
    write_query(&query, inputs, call).await
}

async fn write_query(query: &Query<'_>, inputs: Inputs<'_>, call: &mut Call<'_>) -> Done {
    let len = query.numbers(inputs.first().size().0).len() * query.gets.len();
    call.pace.expect(len).await;
    call.reserve(len);
    call.reply.array(len);
    for element in query.elements(inputs, &mut call.pace).await? {
        for get in &query.gets {
            let ((), steps) = follow(*get, element, inputs, |found| write_optional(found, &mut call.reply));
            call.check_reply_len().map_err(|_| CommandError::ItemsTooLong)?;
            call.pace.spend(steps).await;
        }
    }
    Ok(())
}

async fn list_of_sorted(inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<ListMut, CommandError> {
    let query = Query::parse(Command::Sort, call.args, PatternSlots::Any)?;
    let mut list = ListMut::building();
    let made_bytes_max = inputs.look(|reader| reader.store().limit().command_bytes as usize);
    let bytes_max = made_bytes_max.max(inputs.first().size().1);
    for element in query.elements(inputs, &mut call.pace).await? {
        for get in &query.gets {
            let ((), steps) = follow(*get, element, inputs, |found| {
                End::Right.push(&mut list, found.unwrap_or(Element::Text(b"")).text(&mut Digits::default()));
            });
            if bytes_max < list.as_list().bytes_len() {
                call.garbage.extend(list.into_large());
                return Err(CommandError::SortTooLarge(made_bytes_max));
            }
            call.pace.spend(APPEND + steps).await;
        }
    }
    call.changed = list.as_list().len();
    call.reply.integer(call.changed as i64);
    Ok(list.built())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;
    use ringfort_resp::Rules;

    #[test]
    fn numbers_and_texts_are_sorted() {
        Session::new().script(
            "RPUSH l 10 9 1.5 -3 -> :4
             SORT l -> *4|$2|-3|$3|1.5|$1|9|$2|10
             SORT_RO l ALPHA DESC LIMIT 1 2 -> *2|$2|10|$3|1.5
             SORT l BY nosort DESC LIMIT 1 -1 -> *3|$3|1.5|$1|9|$2|10
             SORT l LIMIT 0 1 STORE l -> :1
             LRANGE l 0 -1 -> *1|$2|-3
             SORT none STORE l -> :0
             EXISTS l -> :0
             SADD s b a -> :2
             SORT s -> -ERR One or more scores can't be converted into double
             SORT s BY nosort STORE l -> :2
             LRANGE l 0 -1 -> *2|$1|a|$1|b
             SORT_RO s STORE l -> -ERR syntax error",
        );
    }

    #[test]
    fn a_script_gets_a_set_sorted_whatever_by_says() {
        let mut session = Session::new();
        session.script(
            "SADD s b aa a c -> :4
             SORT s in-script BY _ -> *4|$1|a|$2|aa|$1|b|$1|c
             SORT_RO s in-script BY _ DESC LIMIT 1 2 -> *2|$1|b|$2|aa
             RPUSH l b a -> :2
             SORT l in-script BY _ -> *2|$1|b|$1|a",
        );
        session.store.set_rules(Rules::at(9));
        session.script("SORT s in-script BY _ -> -ERR syntax error");
    }

    #[test]
    fn patterns_lead_to_keys_of_the_same_slot() {
        let mut session = Session::new();
        session.script(
            "RPUSH {u}ids 1 2 3 -> :3
             MSET {u}age:1 40 {u}age:2 30 -> +OK
             HSET {u}:1 name ann -> :1
             SORT {u}ids BY {u}age:* GET # GET {u}:*->name -> *6|$1|3|$-1|$1|2|$-1|$1|1|$3|ann
             SORT {u}ids BY {u}:*->name ALPHA DESC -> *3|$1|1|$1|2|$1|3
             SORT {u}ids GET {u}age:* STORE {u}to -> :3
             LRANGE {u}to 0 -1 -> *3|$2|40|$2|30|$0",
        );
        for pattern in ["age:*", "{v}*", "*{u}", "{u*}", "{}{u}*"] {
            assert!(
                session
                    .run(&format!("SORT {{u}}ids BY {pattern}"))
                    .starts_with("-ERR BY option of SORT denied")
            );
            assert!(
                session
                    .run(&format!("SORT {{u}}ids GET {pattern}"))
                    .starts_with("-ERR GET option of SORT denied")
            );
        }
    }
}
