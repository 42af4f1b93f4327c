//! XADD, XTRIM, XDEL and XSETID, which change a stream's entries or its ID counters.

use ringfort_resp::{Command, ReplyWriter, Rules};

use super::{
    StreamError,
    ids::{self, Wanted},
    or_all,
    references::{Policy, References},
    replies::write_id,
};
use crate::{
    Event, Store,
    commands::{Done, c_str, is_option, list::parse},
    error::CommandError,
    task::{BYTES_PER_STEP, CHANGE, Pace, SEARCH, SPLIT, Started},
    types::{
        large::Body,
        stream::{Entry, Stream, StreamId},
    },
};

/// Maximum number of entries that `~` trims without a LIMIT, as in Redis.
const DEFAULT_LIMIT: u64 = 10_000;

/// The trimming threshold: MAXLEN or MINID.
#[derive(Debug, Clone, Copy)]
enum Bound {
    MaxLen(u64),
    MinId(StreamId),
}

/// The options of XADD and XTRIM.
#[derive(Debug, Default)]
struct Options {
    bound: Option<Bound>,
    is_approximate: bool,
    limit: Option<u64>,
    policy: Option<Policy>,
    needs_stream: bool,
    id: Option<Wanted>,
}

impl Options {
    /// Parses the options and removes them from `args`. For XADD, this ends with the entry's ID.
    fn take(command: Command, args: &mut &[&[u8]], rules: Rules) -> Result<Self, CommandError> {
        let (mut options, is_add) = (Self::default(), command == Command::XAdd);
        while options.id.is_none()
            && let Some(&word) = args.split_off_first()
        {
            match *args {
                _ if is_add && word == b"*" => options.id = Some(Wanted::Any),
                [_, ..] if is_option(word, "maxlen") || is_option(word, "minid") => {
                    options.take_bound(word, args)?
                }
                [limit, rest @ ..] if is_option(word, "limit") => {
                    options.limit = Some(parse(limit)?.try_into().map_err(|_| StreamError::NegativeLimit)?);
                    *args = rest;
                }
                _ if rules.has_redis_8_options()
                    && options.policy.is_none()
                    && let Some(policy) = Policy::parse(word) =>
                {
                    options.policy = Some(policy)
                }
                _ if !is_add => return Err(CommandError::Syntax),
                _ if is_option(word, "nomkstream") => options.needs_stream = true,
                _ if rules.names_newer_options()
                    && (word.eq_ignore_ascii_case(b"idmp") || word.eq_ignore_ascii_case(b"idmpauto")) =>
                {
                    return Err(CommandError::newer_option(word));
                }
                _ => options.id = Some(Wanted::parse(word)?),
            }
        }
        match (options.bound, options.limit) {
            (None, Some(1..)) => Err(StreamError::LimitWithoutBound.into()),
            (None, _) if !is_add => Err(StreamError::NoBound.into()),
            (_, Some(_)) if !options.is_approximate => Err(StreamError::ExactLimit.into()),
            _ => Ok(options),
        }
    }

    fn take_bound(&mut self, name: &[u8], args: &mut &[&[u8]]) -> Done {
        if self.bound.is_some() {
            return Err(StreamError::TwoBounds.into());
        }
        if let [sign, _, ..] = *args
            && let sign @ (b"~" | b"=") = c_str(sign)
        {
            self.is_approximate = sign == b"~";
            args.split_off_first();
        }
        let text = args.split_off_first().ok_or(CommandError::Syntax)?;
        self.bound = Some(match is_option(name, "minid") {
            true => Bound::MinId(ids::exact(text)?),
            false => Bound::MaxLen(parse(text)?.try_into().map_err(|_| StreamError::NegativeMaxLen)?),
        });
        Ok(())
    }

    /// The number of entries that trimming removes, unless ACKED keeps some.
    fn excess(&self, stream: &Stream) -> u64 {
        let mut excess = match self.bound {
            None => 0,
            Some(Bound::MaxLen(len)) => stream.len().saturating_sub(len),
            Some(Bound::MinId(id)) => stream.entries.rank(id),
        };
        // Redis's `~` removes only whole nodes. Imitate that with a logical block length, because our leaves differ
        // between replicas.
        if self.is_approximate {
            let limit = or_all(self.limit.unwrap_or(DEFAULT_LIMIT)) as u64;
            let in_blocks = |len: u64| if len < stream.len() { len - len % stream.block_len() } else { len };
            excess = match self.policy.unwrap_or_default() {
                Policy::KeepRef => in_blocks(excess.min(limit)),
                // With these, Redis also removes a part of a node, if the whole node is within the limit.
                Policy::DelRef | Policy::Acked => excess.min(in_blocks(limit)),
            };
        }
        excess
    }

    /// Estimates the steps of [`Options::trim_each`], also after one more entry. Returns `None` if no group has a say, so
    /// that [`Options::trim`] will do.
    fn trim_each_steps(&self, stream: &Stream) -> Option<usize> {
        let policy = self.policy.filter(|policy| *policy != Policy::KeepRef && stream.groups.all().0 != 0)?;
        let excess = match self.bound? {
            Bound::MaxLen(len) => (stream.len() + 1).saturating_sub(len),
            Bound::MinId(id) => stream.entries.rank(id) + 1,
        };
        let kept = if policy == Policy::Acked && excess != 0 { stream.groups.pending_total() } else { 0 };
        Some(policy.steps(&stream.groups, excess as usize + kept))
    }

    /// Trims a stream entry by entry, as DELREF and ACKED need. Returns the number of entries removed.
    async fn trim_each(&self, stream: &mut Stream, pace: &mut Pace) -> u64 {
        let references = References::new(self.policy.unwrap_or_default(), &stream.groups, pace).await;
        let (excess, mut trimmed, mut kept) = (self.excess(stream), 0, 0);
        while trimmed < excess {
            let Some(id) = stream.entries.entries_at(kept).next().map(|entry| entry.id) else { break };
            if id > references.deletable_max || matches!(self.bound, Some(Bound::MinId(min)) if id >= min) {
                break;
            }
            if references.prepare_deletion(&mut stream.groups, id, pace).await {
                stream.entries.remove_id(id);
                if let Some(journal) = stream.groups.journal.as_mut().filter(|_| kept != 0) {
                    journal.deleted.push(id);
                    journal.is_trim = true;
                }
                trimmed += 1;
            } else {
                kept += 1;
            }
            pace.spend(SEARCH + CHANGE).await;
        }
        trimmed
    }

    /// Trims a stream. Returns the number of entries removed, and any part that must be freed incrementally.
    fn trim(&self, stream: &mut Stream) -> (u64, Option<Body>) {
        let excess = self.excess(stream);
        (excess, if excess == 0 { None } else { stream.remove_first(excess) })
    }
}

/// Returns the steps to remove the first `trimmed` entries: a few are removed one by one, and many by splitting the
/// tree.
fn trim_steps(trimmed: u64) -> usize {
    (trimmed as usize * CHANGE).min(SPLIT)
}

/// `XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [MAXLEN | MINID [= | ~] threshold [LIMIT count]]
/// id field value [field value ...]`: the new entry's ID.
pub(super) fn xadd(store: &mut Store, mut args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let Some(key) = args.split_off_first() else { return Err(CommandError::Arity("xadd")) };
    let options = Options::take(Command::XAdd, &mut args, store.rules)?;
    let wanted = match options.id.filter(|_| !args.is_empty() && args.len().is_multiple_of(2)) {
        None => return Err(CommandError::Arity("xadd")),
        Some(Wanted::Exactly(StreamId::MIN)) => return Err(StreamError::IdZero.into()),
        Some(wanted) => wanted,
    };
    let (place, now_ms) = (store.place_for_write(key)?, store.usage.log_time_ms);
    let at = store.touch_at(place, key, store.expiry_time_ms());
    let stream = at.map(|at| store.record(place, at).value()).unwrap_or_default().stream()?;
    if stream.is_none() && options.needs_stream {
        reply.null();
        return Ok(None);
    }
    // A generated ID uses the log time, so every replica generates the same one.
    let id = wanted.after(stream.map_or(StreamId::MIN, |stream| stream.last_id), now_ms)?;
    if let Some(cost) = stream.and_then(|stream| options.trim_each_steps(stream)) {
        return add_and_trim_each(store, key, (id, args), options, cost, reply);
    }
    let mut memory = core::mem::take(&mut store.memory);
    let entry = Entry::new(id, args.iter().copied(), &mut memory).ok_or(StreamError::EntryTooLarge)?;
    let add = |stream: &mut Stream| {
        stream.push(&entry);
        options.trim(stream)
    };
    let (trimmed, garbage) = if let Some(at) = at {
        store.changes.push(Event::XAdd, place.name(key));
        store.update_stream(place, at, add).unwrap_or_default()
    } else {
        let mut stream = Stream::default();
        let added = add(&mut stream);
        store.put_stream(place, key, stream, Event::XAdd);
        added
    };
    // The entry is encoded, and then copied into its leaf.
    store.count_work(CHANGE + trim_steps(trimmed));
    store.count_bytes(2 * entry.sum().bytes as usize);
    if trimmed != 0 {
        store.changes.push(Event::XTrim, place.name(key));
        garbage.into_iter().for_each(|part| store.garbage.push_large(part));
    }
    store.keep_memory(memory);
    write_id(id, reply);
    Ok(None)
}

/// The fields and values among the arguments of an XADD that has succeeded.
pub(crate) fn added_texts<'a>(args: &'a [&'a [u8]], rules: Rules) -> &'a [&'a [u8]] {
    let mut rest = args.get(1..).unwrap_or_default();
    if Options::take(Command::XAdd, &mut rest, rules).is_ok() { rest } else { &[] }
}

/// Executes an XADD whose trimming may take several turns. The entry appears only once that is done.
#[cold]
fn add_and_trim_each(
    store: &mut Store,
    key: &[u8],
    (id, texts): (StreamId, &[&[u8]]),
    options: Options,
    cost: usize,
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let mut memory = Vec::new();
    Entry::new(id, texts.iter().copied(), &mut memory).ok_or(StreamError::EntryTooLarge)?;
    // The key is edited twice, because adding and trimming have an event each.
    store.edit_streams_in_turns(&[key, key], texts, reply, cost, async move |stream, call| {
        if stream.last_id == id {
            return (options.trim_each(stream, &mut call.pace).await != 0).then_some(Event::XTrim);
        }
        stream.push(&Entry::new(id, call.args.iter().copied(), &mut memory)?);
        write_id(id, &mut call.reply);
        call.pace.spend(CHANGE + call.args.len() + 3 * memory.len() / BYTES_PER_STEP).await;
        Some(Event::XAdd)
    })
}

/// `XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]`: the number of entries removed.
pub(super) fn xtrim(store: &mut Store, mut args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let key = args.split_off_first().ok_or(CommandError::Arity("xtrim"))?;
    let options = Options::take(Command::XTrim, &mut args, store.rules)?;
    let (mut trimmed, mut garbage) = (0, None);
    if let Some(stream) = store.touch_stream(key)? {
        if let Some(cost) = options.trim_each_steps(stream) {
            return store.edit_streams_in_turns(&[key], &[], reply, cost, async move |stream, call| {
                let trimmed = options.trim_each(stream, &mut call.pace).await;
                call.changed = trimmed as usize;
                call.reply.integer(trimmed as i64);
                (trimmed != 0).then_some(Event::XTrim)
            });
        }
        store.edit_stream(key, |stream| {
            (trimmed, garbage) = options.trim(stream);
            (trimmed != 0).then_some(Event::XTrim)
        })?;
    }
    garbage.into_iter().for_each(|part| store.garbage.push_large(part));
    store.count_work(trim_steps(trimmed));
    store.changes.count.raise_to(trimmed as usize);
    reply.integer(trimmed as i64);
    Ok(None)
}

/// `XDEL key id [id ...]`: the number of entries removed.
pub(super) fn xdel(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, ids @ ..] = args else { return Err(CommandError::Arity("xdel")) };
    if store.touch_stream(key)?.is_none() {
        reply.integer(0);
        return Ok(None);
    }
    // Parse all IDs first, so that a bad one cannot leave a partial deletion.
    let ids = ids::all_exact(ids)?;
    store.edit_streams_in_turns(&[key], &[], reply, ids.len() * CHANGE, async move |stream, call| {
        let mut deleted = 0;
        for &id in &ids {
            let is_deleted = stream.delete(id);
            deleted += i64::from(is_deleted);
            call.pace.spend(if is_deleted { CHANGE } else { SEARCH / 2 }).await;
        }
        call.changed = deleted as usize;
        call.reply.integer(deleted);
        (deleted != 0).then_some(Event::XDel)
    })
}

/// `XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]`.
pub(super) fn xsetid(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, id, options @ ..] = args else { return Err(CommandError::Arity("xsetid")) };
    let (id, mut added, mut deleted) = (ids::exact(id)?, None, None);
    for option in options.chunks(2) {
        match option {
            [name, count] if is_option(name, "entriesadded") => {
                added = Some(u64::try_from(parse(count)?).map_err(|_| StreamError::NegativeAdded)?);
            }
            [name, text] if is_option(name, "maxdeletedid") => {
                deleted = Some(ids::exact(text)?).filter(|deleted| *deleted != StreamId::MIN);
                if Some(id) < deleted {
                    return Err(StreamError::BelowGivenDeleted.into());
                }
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    let stream = store.touch_stream(key)?.ok_or(CommandError::NoSuchKey)?;
    if id < stream.max_deleted_id {
        return Err(StreamError::BelowDeleted.into());
    }
    if stream.entries.last().is_some_and(|last| id < last.id) {
        return Err(StreamError::BelowLastEntry.into());
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(StreamError::AddedBelowLen.into());
    }
    store.edit_stream(key, |stream| {
        stream.last_id = id;
        stream.entries_added = added.unwrap_or(stream.entries_added);
        stream.max_deleted_id = deleted.unwrap_or(stream.max_deleted_id);
        Some(Event::XSetId)
    })?;
    reply.ok();
    Ok(())
}
