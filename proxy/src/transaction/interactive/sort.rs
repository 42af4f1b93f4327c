//! SORT and SORT_RO with [patterns](SortPattern) that name keys of other slots.
//!
//! The proxy holds those slots and fetches the strings, and the partition of the sorted key does the sorting. Only the named
//! strings travel, and GET fetches them only for the elements that LIMIT has selected.

use super::context::{Context, Effect, HoldId};
use super::{Request, Stop, copied_keys};
use ringfort_ordered::OrderedSet;
use ringfort_resp::reply::{self, bulk_content};
use ringfort_resp::{Command, ReplyWriter, SortOption, SortPattern, sort_options};
use ringfort_session::{ClientCommand, OwnedCommand};

/// Most bytes of the strings of BY, and of the result, as for the reply of one partition.
const STRINGS_BYTES_MAX: usize = 48 << 20;
/// Most bytes of all lookups of BY, and of all lookups of GET.
const LOOKUPS_BYTES_MAX: usize = 256 << 20;
/// Bytes of the lookups that are handled in one turn.
const ROUND_BYTES: usize = 256 << 10;
/// What a lookup counts besides its key and its field.
const LOOKUP_BYTES: usize = 16;

/// One pattern, applied to one element.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    pattern: SortPattern<'a>,
    element: &'a [u8],
}

/// The lookups of all patterns for all elements, in the order of SORT's result.
#[derive(Clone, Copy)]
struct Lookups<'a> {
    patterns: &'a [SortPattern<'a>],
    /// The remaining elements, as bulk strings.
    elements: &'a [u8],
    /// The next pattern for the first of them.
    next: usize,
}

/// Executes a SORT. `holds` are those of its key and of its destination, if it has one.
pub(super) async fn execute(
    context: &mut Context,
    command: &ClientCommand<'_>,
    holds: &[HoldId],
) -> Result<Vec<u8>, Stop> {
    let (mut by, mut gets) = (SortPattern::Own, Vec::new());
    for option in sort_options(command.args.rest().skip(1)) {
        match option {
            SortOption::By(pattern) => by = by.then_by(pattern),
            SortOption::Get(pattern) => gets.push(pattern),
        }
    }
    if gets.is_empty() {
        gets.push(SortPattern::Own);
    }
    let selected = select(context, command, holds[0], by).await?;
    let Some((len, elements)) = split_array(&selected) else { return Ok(selected) };
    let (args, database) = (command.args, command.database());
    let strings = fetch(context, database, Lookups { patterns: &gets, elements, next: 0 }).await?;
    let Some(destination) = command.spec.keys_among(args.len(), |i| args.get(i)).nth(1) else {
        let mut out = Vec::new();
        ReplyWriter::new(&mut out, context.mode.protocol).array(len * gets.len());
        out.extend(strings);
        return Ok(out);
    };
    let store = context.encode(Command::SortStore, database, &[args.get(destination), &strings]);
    drop(strings);
    let store = OwnedCommand::decode(context.map.implied_tags(), store, command.ticket)
        .ok_or_else(Stop::malformed)?;
    // This makes the list a copy like the result of any other command, which a later one can take out of the commit.
    copied_keys::execute(context, &store.command(), &holds[1..]).await
}

/// Returns the array of the elements that the command selects, or its error.
async fn select(
    context: &mut Context,
    command: &ClientCommand<'_>,
    hold: HoldId,
    by: SortPattern<'_>,
) -> Result<Vec<u8>, Stop> {
    let (database, mut weights) = (command.database(), Vec::new());
    if let SortPattern::Key { .. } = by {
        let list = context.encode(Command::SortRo, database, &[command.args.get(1), b"by", b"nosort"]);
        let all = context.call(hold, list).await?;
        // `SortElements` meets a wrong type again, but reports an error in the options first.
        if let Some((_, elements)) = split_array(&all) {
            weights = fetch(context, database, Lookups { patterns: &[by], elements, next: 0 }).await?;
        }
    }
    let mut args: Vec<&[u8]> = command.args.rest().collect();
    args.extend([command.spec.name.as_bytes(), &weights]);
    context.call(hold, context.encode(Command::SortElements, database, &args)).await
}

/// Returns a bulk string or nil for each lookup.
async fn fetch(context: &mut Context, database: u8, mut lookups: Lookups<'_>) -> Result<Vec<u8>, Stop> {
    let elements_bytes = lookups.elements.len();
    context.command_bytes = elements_bytes;
    hold_keys(context, lookups).await?;
    let mut strings = Vec::new();
    while let Some(round) = lookups.take_round() {
        let mut reads = Vec::new();
        for (key, field) in round.iter().filter_map(Lookup::name) {
            let read = match field {
                Some(field) => context.encode(Command::HGet, database, &[&key, field]),
                None => context.encode(Command::Get, database, &[&key]),
            };
            reads.push((context.hold_of(context.slot_of(&key)).ok_or_else(Stop::malformed)?, read));
        }
        let mut replies = context.call_all(reads, Effect::Discard).await?.into_iter();
        let mut writer = ReplyWriter::new(&mut strings, context.mode.protocol);
        for Lookup { pattern, element } in round {
            match pattern {
                SortPattern::Own => writer.bulk(element),
                // A key of another type has no string either.
                SortPattern::Key { .. }
                    if let Some(text) = replies.next().as_deref().and_then(bulk_content) =>
                {
                    writer.bulk(text)
                }
                _ => writer.null(),
            }
            if writer.len() > STRINGS_BYTES_MAX {
                return Err(too_large("48 MiB of strings"));
            }
        }
        context.command_bytes = elements_bytes + strings.len();
        lookups.pause(context).await?;
    }
    context.command_bytes = 0;
    Ok(strings)
}

/// Holds the slots of all lookups at once. With one more hold for each round, each round would need more `Try` steps.
async fn hold_keys(context: &mut Context, mut lookups: Lookups<'_>) -> Result<(), Stop> {
    let (mut slots, mut bytes) = (OrderedSet::new(), 0);
    while let Some(round) = lookups.take_round() {
        bytes += round.iter().map(Lookup::bytes).sum::<usize>();
        if bytes > LOOKUPS_BYTES_MAX {
            return Err(too_large("256 MiB of names"));
        }
        slots.extend(round.iter().filter_map(Lookup::name).map(|(key, _)| context.slot_of(&key)));
        lookups.pause(context).await?;
    }
    context.hold(&Vec::from_iter(slots)).await.map(drop)
}

impl<'a> Lookups<'a> {
    /// Takes the lookups of one turn; `None` if none is left.
    fn take_round(&mut self) -> Option<Vec<Lookup<'a>>> {
        let (mut round, mut bytes) = (Vec::new(), 0);
        while bytes < ROUND_BYTES
            && let Ok(Some((reply::Item::Scalar(reply::Scalar::Bulk(element)), len))) =
                reply::item(self.elements, 0)
        {
            let lookup = Lookup { pattern: self.patterns[self.next], element };
            bytes += lookup.bytes();
            round.push(lookup);
            self.next = (self.next + 1) % self.patterns.len();
            if self.next == 0 {
                self.elements = &self.elements[len..];
            }
        }
        (!round.is_empty()).then_some(round)
    }

    /// Lets the worker serve its other clients, if another round follows.
    async fn pause(&self, context: &mut Context) -> Result<(), Stop> {
        if !self.elements.is_empty() {
            context.check_duration()?;
            context.request(Request::Pause).await?;
        }
        Ok(())
    }
}

impl<'a> Lookup<'a> {
    /// The key and the field that have the string; `None` if the pattern names no key.
    fn name(&self) -> Option<(Vec<u8>, Option<&'a [u8]>)> {
        let SortPattern::Key { before, behind, field } = self.pattern else { return None };
        Some(([before, self.element, behind].concat(), field))
    }

    fn bytes(&self) -> usize {
        let pattern_bytes = match self.pattern {
            SortPattern::Key { before, behind, field } => {
                before.len() + behind.len() + field.map_or(0, <[u8]>::len)
            }
            _ => 0,
        };
        LOOKUP_BYTES + self.element.len() + pattern_bytes
    }
}

/// The length and the elements of an array; `None` for any other reply.
fn split_array(array: &[u8]) -> Option<(usize, &[u8])> {
    let (reply::Item::Array(len), head) = reply::item(array, 0).ok()?? else { return None };
    Some((len, &array[head..]))
}

fn too_large(limit: &str) -> Stop {
    Stop::at_limit(
        "ERR the patterns of SORT fetch too much from other slots; use LIMIT, one hash tag, or database 16",
        limit,
    )
}
