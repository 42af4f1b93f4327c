//! XCLAIM and XAUTOCLAIM.
//!
//! No entry is claimed unless the reply holds it. XAUTOCLAIM stops early, and its cursor leads to the rest. XCLAIM has no
//! way to say that it left entries out, so it is refused as a whole.

use std::rc::Rc;

use ringfort_resp::{ReplyWriter, Rules};

use super::{
    StreamError,
    error::{no_key_or_group, quoting},
    group::{Visit, count_delivery},
    ids,
    replies::{FILLED_BYTES_MAX, REPLY_ID_BYTES_MAX, entry_steps, write_id},
};
use crate::{
    Store,
    commands::{Done, is_option},
    error::CommandError,
    number::parse_i64,
    task::{CHANGE, Call, Pace, SEARCH, Started},
    types::stream::{Group, Stream, StreamId},
};

/// Steps to find an entry and assign it to another consumer.
const CLAIM: usize = 4 * CHANGE;
/// XAUTOCLAIM's default COUNT, as in Redis.
const DEFAULT_COUNT: usize = 100;
/// XAUTOCLAIM's maximum COUNT, as in Redis.
const COUNT_MAX: i64 = i64::MAX / 16;
/// Pending entries that XAUTOCLAIM examines per unit of COUNT, as in Redis.
const EXAMINED_PER_COUNT: usize = 10;

/// The options of a claim: which entries qualify, and their new delivery time and count.
#[derive(Debug, Clone, Copy, Default)]
struct Terms {
    /// The rules of the command.
    rules: Rules,
    idle_ms_min: u64,
    is_forced: bool,
    is_id_only: bool,
    delivered_ms: Option<u64>,
    deliveries: Option<u64>,
    last_id: StreamId,
}

/// The result of trying to claim one ID.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Claimed,
    /// The entry was skipped, because it is not pending or has not been idle for long enough.
    Passed,
    /// The entry no longer exists, so its ID was removed from the pending entries list.
    Deleted,
    /// The reply is full. Nothing was changed.
    NoRoom,
}

impl Terms {
    fn new(idle: &[u8], command: &str, rules: Rules) -> Result<Self, CommandError> {
        let idle_ms_min = number(idle, "min-idle-time", command)?.try_into().unwrap_or(0);
        Ok(Self { rules, idle_ms_min, ..Self::default() })
    }

    /// Parses the options of XCLAIM.
    fn parse(&mut self, mut args: &[&[u8]], now_ms: u64) -> Done {
        let mut idle_or_time = None;
        while let Some(name) = args.split_off_first() {
            let mut value_of = |option| if is_option(name, option) { args.split_off_first() } else { None };
            if is_option(name, "force") {
                self.is_forced = true;
            } else if is_option(name, "justid") {
                self.is_id_only = true;
            } else if let Some(idle) = value_of("idle") {
                idle_or_time = (now_ms as i64).checked_sub(number(idle, "IDLE option", "XCLAIM")?);
            } else if let Some(time) = value_of("time") {
                idle_or_time = Some(number(time, "TIME option", "XCLAIM")?);
            } else if let Some(count) = value_of("retrycount") {
                self.deliveries = number(count, "RETRYCOUNT option", "XCLAIM")?.try_into().ok();
            } else if let Some(id) = value_of("lastid") {
                self.last_id = ids::exact(id)?;
            } else {
                return Err(quoting("ERR Unrecognized XCLAIM option '{}'", &[name]));
            }
        }
        // A delivery time that is negative or in the future is replaced by the current time, as in Redis.
        self.delivered_ms = idle_or_time.and_then(|ms| ms.try_into().ok()).filter(|ms| *ms <= now_ms);
        Ok(())
    }

    /// Checks that one reply holds all entries that XCLAIM would claim.
    async fn check_room(
        &self,
        stream: &Stream,
        group: &Group,
        ids: &[StreamId],
        now_ms: u64,
        pace: &mut Pace,
    ) -> Done {
        // Below this level, the entries that do not fit are left out of the reply and stay with their consumers.
        if !self.rules.has_command_corrections() {
            return Ok(());
        }
        let mut bytes = 0;
        for &id in ids {
            bytes += self.reply_bytes_max(stream, group, id, now_ms);
            if bytes > FILLED_BYTES_MAX {
                return Err(CommandError::ItemsTooLong);
            }
            pace.spend(if self.is_id_only { 0 } else { 2 * SEARCH }).await;
        }
        Ok(())
    }

    /// Returns an upper bound on the bytes that claiming an entry adds to the reply.
    fn reply_bytes_max(&self, stream: &Stream, group: &Group, id: StreamId, now_ms: u64) -> usize {
        if self.is_id_only {
            return REPLY_ID_BYTES_MAX;
        }
        let pending = stream.groups.pending(group, id);
        let is_claimed =
            pending.map_or(self.is_forced, |pending| self.idle_ms_min <= pending.idle_ms(now_ms));
        let entry = stream.entries.entry(id).filter(|_| is_claimed);
        entry.map_or(0, |entry| REPLY_ID_BYTES_MAX + entry.reply_bytes_max())
    }

    /// Tries to claim one entry and write it, leaving `reserved` bytes of the reply free.
    async fn claim(
        &self,
        stream: &mut Stream,
        visit: &mut Visit<'_>,
        id: StreamId,
        reserved: usize,
        call: &mut Call<'_>,
    ) -> Outcome {
        let entry = stream.entries.entry(id);
        call.pace.spend(if entry.is_some() { CLAIM } else { CLAIM / 2 }).await;
        if !call
            .has_room_for(reserved + entry.filter(|_| !self.is_id_only).map_or(0, |it| it.reply_bytes_max()))
        {
            return Outcome::NoRoom;
        }
        let Some(entry) = entry else {
            call.changed += usize::from(stream.groups.remove_pending(&visit.group, id));
            return Outcome::Deleted;
        };
        let now_ms = visit.now_ms();
        let before = match stream.groups.pending(&visit.group, id) {
            Some(pending) if self.idle_ms_min <= pending.idle_ms(now_ms) => pending.deliveries,
            None if self.is_forced => 1,
            _ => return Outcome::Passed,
        };
        let counted = if self.is_id_only { before } else { count_delivery(before, self.rules) };
        let deliveries = self.deliveries.unwrap_or(counted);
        visit.take(&mut stream.groups, id, self.delivered_ms.unwrap_or(now_ms), deliveries);
        call.changed += 1;
        if self.is_id_only {
            write_id(id, &mut call.reply);
        } else {
            call.write_entry(&entry).await;
        }
        Outcome::Claimed
    }
}

fn number(text: &[u8], what: &str, command: &str) -> Result<i64, CommandError> {
    parse_i64(text)
        .ok_or_else(|| quoting("ERR Invalid {} argument for {}", &[what.as_bytes(), command.as_bytes()]))
}

fn find<'a>(store: &'a mut Store, key: &[u8], name: &[u8]) -> Result<(&'a Stream, Group), CommandError> {
    // The group and the consumer are written back even if nothing is claimed.
    store.count_work(2 * CHANGE);
    let found = store.touch_stream(key)?.and_then(|stream| Some((stream, stream.groups.group(name)?)));
    found.ok_or_else(|| no_key_or_group(key, name))
}

/// `XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`.
pub(super) fn xclaim(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, group, consumer, idle, rest @ ..] = args else { return Err(CommandError::Arity("xclaim")) };
    let (now_ms, rules) = (store.usage.log_time_ms, store.rules);
    let (stream, found) = find(store, key, group)?;
    let mut terms = Terms::new(idle, "XCLAIM", rules)?;
    // The first argument that is not an ID starts the options.
    let ids: Rc<[_]> = rest.iter().map_while(|text| ids::exact(text).ok()).collect();
    terms.parse(&rest[ids.len()..], now_ms)?;
    let cost = ids.len() * (CLAIM + entry_steps(stream));
    let checked_ids = Rc::clone(&ids);
    let check = async move |stream: &Stream, pace: &mut Pace| {
        terms.check_room(stream, &found, &checked_ids, now_ms, pace).await
    };
    store.check_and_edit_stream_in_turns(
        key,
        &[group, consumer],
        reply,
        cost,
        check,
        async move |stream, call| {
            let (mut visit, mut len) =
                (Visit::begin(stream, *call.args.first_chunk()?, now_ms, terms.rules)?, 0);
            visit.group.last_id = visit.group.last_id.max(terms.last_id);
            for &id in &*ids {
                len += usize::from(terms.claim(stream, &mut visit, id, 0, call).await == Outcome::Claimed);
            }
            call.write_head(|reply| reply.array(len));
            visit.end(stream, &mut call.changed)
        },
    )
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`: the next cursor, the claimed entries,
/// and the IDs of deleted entries.
pub(super) fn xautoclaim(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, name, consumer, idle, start, options @ ..] = args else {
        return Err(CommandError::Arity("xautoclaim"));
    };
    let (mut terms, start) = (Terms::new(idle, "XAUTOCLAIM", store.rules)?, ids::start(start)?);
    let (mut options, mut count) = (options.iter(), DEFAULT_COUNT);
    while let Some(option) = options.next() {
        if is_option(option, "justid") {
            terms.is_id_only = true;
        } else {
            let text = options.next().filter(|_| is_option(option, "count")).ok_or(CommandError::Syntax)?;
            count = parse_i64(text).filter(|n| (1..=COUNT_MAX).contains(n)).ok_or(StreamError::ClaimCount)?
                as usize;
        }
    }
    let now_ms = store.usage.log_time_ms;
    let (stream, group) = find(store, key, name)?;
    let looks = stream.groups.pending_from(&group, None, start).0.min(count * EXAMINED_PER_COUNT);
    let cost = looks * CLAIM + looks.min(count) * entry_steps(stream);
    store.edit_streams_in_turns(&[key], &[name, consumer], reply, cost, async move |stream, call| {
        let mut visit = Visit::begin(stream, *call.args.first_chunk()?, now_ms, terms.rules)?;
        let first =
            |stream: &Stream, from| stream.groups.pending_from(&group, None, from).1.next().map(|it| it.id);
        let (mut next, mut len, mut deleted) = (first(stream, start), 0, Vec::new());
        for _ in 0..looks {
            let Some(id) = next.filter(|_| len + deleted.len() < count) else { break };
            // Reserve room for the deleted IDs, which are written after the entries.
            match terms.claim(stream, &mut visit, id, deleted.len() * REPLY_ID_BYTES_MAX, call).await {
                Outcome::Claimed => len += 1,
                Outcome::Passed => {}
                Outcome::Deleted => deleted.push(id),
                Outcome::NoRoom => break,
            }
            next = id.successor().and_then(|from| first(stream, from));
        }
        call.write_head(|reply| {
            reply.array(3);
            write_id(next.unwrap_or_default(), reply);
            reply.array(len);
        });
        call.reply.array(deleted.len());
        for id in deleted {
            write_id(id, &mut call.reply);
            call.pace.spend(1).await;
        }
        visit.end(stream, &mut call.changed)
    })
}
