//! XREAD and XREADGROUP. Neither blocks in the store: BLOCK is validated and then ignored, as inside MULTI.
//!
//! A reply that would be too large is shortened, as if COUNT were smaller. The client gets the rest with its next read.

use ringfort_resp::{Command, Protocol, ReplyWriter};

use super::error::quoting;
use super::group::{Visit, count_delivery};
use super::replies::{entry_steps, write_id};
use super::{StreamError, idle, ids, or_all, parse_clamped};
use crate::commands::{Done, c_str, is_option};
use crate::error::CommandError;
use crate::keyspace::Reader;
use crate::number::parse_i64;
use crate::task::{BYTES_PER_STEP, CHANGE, Call, SEARCH, Started};
use crate::types::stream::{Stream, StreamId};
use crate::{Store, VALUE_BYTES_MAX};

/// Steps to add an entry to the pending entries list.
const DELIVERY: usize = 2 * CHANGE;
/// Limit on the combined length of the group and consumer names times the number of streams, because the names are
/// copied and compared for each stream. With one stream, any names fit.
const NAMES_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// How far the time at which a consumer was last seen may lag, in ms. A consumer that polls faster needs no log entry each time.
const SEEN_LAG_MS: u64 = 10;

const LAST_ENTRY_IN_GROUP_READ: &str = "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the \
    history of this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would just return \
    an empty result set.";

/// The parsed arguments of XREAD or XREADGROUP.
#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    pub(super) count: usize,
    /// The group name and the consumer name, if GROUP was given.
    pub(super) names: Option<[&'a [u8]; 2]>,
    pub(super) is_noack: bool,
    /// The idle time from which CLAIM takes pending entries.
    pub(super) claim_idle_ms: Option<u64>,
    /// The arguments after STREAMS: the keys, followed by one ID per key.
    pub(super) streams: &'a [&'a [u8]],
}

impl<'a> Query<'a> {
    pub(super) fn parse(
        command: Command,
        mut args: &'a [&'a [u8]],
        now_ms: u64,
        knows_claim: bool,
    ) -> Result<Self, CommandError> {
        let (mut query, has_group) =
            (Self { count: usize::MAX, ..Self::default() }, command == Command::XReadGroup);
        loop {
            args = match args {
                [name, timeout, rest @ ..] if is_option(name, "block") => {
                    check_timeout(timeout, now_ms).map(|()| rest)?
                }
                [name, count, rest @ ..] if is_option(name, "count") => {
                    query.count = or_all(parse_clamped(count)?);
                    rest
                }
                [name, group, consumer, rest @ ..] if is_option(name, "group") => {
                    query.names = Some([group, consumer]);
                    has_group.then_some(rest).ok_or(StreamError::GroupInRead)?
                }
                [name, idle, rest @ ..] if knows_claim && is_option(name, "claim") => {
                    let idle = has_group.then_some(idle).ok_or(StreamError::ClaimInRead)?;
                    let idle_ms = parse_i64(idle).ok_or(StreamError::IdleNotInteger)?;
                    query.claim_idle_ms = Some(idle_ms.try_into().map_err(|_| StreamError::IdleNegative)?);
                    rest
                }
                [name, rest @ ..] if is_option(name, "noack") => {
                    query.is_noack = true;
                    has_group.then_some(rest).ok_or(StreamError::NoAckInRead)?
                }
                [name, streams @ ..] if is_option(name, "streams") && !streams.is_empty() => {
                    let names_bytes: usize = query.names.iter().flatten().map(|name| name.len()).sum();
                    return match streams.len() % 2 {
                        0 if NAMES_BYTES_MAX < streams.len() / 2 * names_bytes => {
                            Err(StreamError::NamesTooLong.into())
                        }
                        0 => Ok(Self { streams, ..query }),
                        _ if has_group => Err(StreamError::UnbalancedGroupRead.into()),
                        _ => Err(StreamError::UnbalancedRead.into()),
                    };
                }
                _ => return Err(CommandError::Syntax),
            };
        }
    }

    pub(super) fn keys_and_ids(&self) -> (&'a [&'a [u8]], &'a [&'a [u8]]) {
        self.streams.split_at(self.streams.len() / 2)
    }
}

fn check_timeout(text: &[u8], now_ms: u64) -> Result<(), StreamError> {
    match parse_i64(text).ok_or(StreamError::TimeoutNotInteger)? {
        ..0 => Err(StreamError::TimeoutNegative),
        ms => ms.checked_add_unsigned(now_ms).map(drop).ok_or(StreamError::TimeoutTooLong),
    }
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]`. The ID `+` asks for the last entry.
pub(super) fn xread(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let query = Query::parse(Command::XRead, args, reader.now_ms(), reader.rules().has_redis_8_options())?;
    let (count, knows_last_entry) = (query.count, reader.rules().has_command_corrections());
    reader.walk(query.keys_and_ids().0, query.streams, reply, async move |inputs, call| {
        let ((keys, ids), mut served) = (call.args.split_at(inputs.values.len()), 0);
        for ((key, id), value) in keys.iter().zip(ids).zip(inputs.values) {
            let stream = value.stream()?;
            let from = match c_str(id) {
                b"$" => None,
                // The last entry may be older than the stream's last ID, if later ones were deleted.
                b"+" if knows_last_entry => stream.and_then(|stream| Some(stream.entries.last()?.id)),
                b">" => return Err(StreamError::NewInRead.into()),
                _ => ids::exact(id)?.successor(),
            };
            let Some((stream, from)) = stream.zip(from).filter(|(stream, from)| *from <= stream.last_id)
            else {
                continue;
            };
            let (start, mut len) = (call.reply.len(), 0);
            for entry in stream.entries.rising(from).take(count) {
                if !call.has_room_for(entry.reply_bytes_max()) {
                    break;
                }
                call.write_entry(&entry).await;
                len += 1;
            }
            if len != 0 {
                call.write_at(start, |reply| write_stream_head(key, len, reply));
                served += 1;
            }
            call.pace.spend(SEARCH).await;
        }
        call.write_head(|reply| write_head(served, reply));
        Ok(())
    })
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] [NOACK]
/// STREAMS key [key ...] id [id ...]`.
pub(super) fn xreadgroup(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let (now_ms, rules) = (store.usage.log_time_ms, store.rules);
    let query = Query::parse(Command::XReadGroup, args, now_ms, rules.has_redis_8_options())?;
    let Query { count, is_noack, claim_idle_ms, .. } = query;
    let (names, (keys, ids)) = (query.names.ok_or(StreamError::MissingGroup)?, query.keys_and_ids());
    // Validate every stream and estimate the cost before delivering anything, because the edit below cannot fail.
    let (mut histories, mut cost, mut longest) = (Vec::with_capacity(keys.len()), 0_usize, 0);
    for (key, id) in keys.iter().zip(ids) {
        let (history, steps) = check(store, key, names[0], id, &query)?;
        histories.push(history);
        // A delivery has no event, but takes entries from the group's blocked consumers.
        store.changes.awaited.note_taking(crate::Name { key, database: store.database });
        // If a key is named twice, the entries just delivered are pending too, so a history may be as long as any
        // earlier read.
        longest = steps.max(longest);
        cost = cost.saturating_add(if history.is_some() { longest } else { steps });
    }
    // The closure is called once per key, in order. `next` is the index of the current key.
    let (mut next, mut served) = (0, 0);
    store.edit_streams_in_turns(keys, &[&names, keys].concat(), reply, cost, async move |stream, call| {
        let (&names, keys) = call.args.split_first_chunk()?;
        let (mut visit, start) = (Visit::begin(stream, names, now_ms, rules)?, call.reply.len());
        let len = match histories[next] {
            None => {
                let claimed = match claim_idle_ms {
                    Some(idle_ms) => idle::claim(stream, &mut visit, idle_ms, count, call).await,
                    None => 0,
                };
                let has_history = claim_idle_ms.is_some();
                let new = deliver_new(stream, &mut visit, count - claimed, is_noack, has_history, call).await;
                Some(claimed + new.unwrap_or(0)).filter(|len| *len != 0)
            }
            Some(from) => deliver_again(stream, &visit, from, count, call).await,
        };
        if let Some(len) = len {
            call.write_at(start, |reply| write_stream_head(keys[next], len, reply));
            served += 1;
            call.changed += 1;
        }
        next += 1;
        if next == keys.len() {
            call.write_head(|reply| write_head(served, reply));
        }
        // The group and the consumer are looked up and stored by name, again for each stream.
        call.pace.spend(3 * CHANGE + 2 * (names[0].len() + names[1].len()) / BYTES_PER_STEP).await;
        visit.end(stream, &mut call.changed)
    })
}

impl Store {
    /// Whether an XREADGROUP would deliver nothing from its only stream, to a consumer that has just been seen.
    pub fn is_empty_group_read(&self, database: u8, now_ms: u64, args: &[&[u8]]) -> bool {
        let is_empty = || {
            let query =
                Query::parse(Command::XReadGroup, args, now_ms, self.rules.has_redis_8_options()).ok()?;
            let (&[key, b">"], [group, consumer], None) = (query.streams, query.names?, query.claim_idle_ms)
            else {
                return None;
            };
            let record =
                self.record_of(crate::Name { key, database }).filter(|record| !record.is_expired(now_ms))?;
            let stream = record.value().stream().ok()??;
            let group = stream.groups.group(group)?;
            let seen_ms = stream.groups.consumer(&group, consumer)?.seen_ms;
            Some(stream.last_id <= group.last_id && now_ms.abs_diff(seen_ms) < SEEN_LAG_MS)
        };
        is_empty() == Some(true)
    }
}

/// Validates one stream of XREADGROUP. Returns the ID from which to reread pending entries (`None` asks for new
/// entries), and the estimated steps.
fn check(
    store: &mut Store,
    key: &[u8],
    name: &[u8],
    id: &[u8],
    &Query { count, claim_idle_ms, .. }: &Query<'_>,
) -> Result<(Option<StreamId>, usize), CommandError> {
    let now_ms = store.usage.log_time_ms;
    let knows_last_entry = store.rules.has_command_corrections();
    let Some((stream, group)) = store.touch_stream(key)?.and_then(|it| Some((it, it.groups.group(name)?)))
    else {
        let text = "NOGROUP No such key '{}' or consumer group '{}' in XREADGROUP with GROUP option";
        return Err(quoting(text, &[key, name]));
    };
    let history = match c_str(id) {
        b"$" => return Err(StreamError::LastInGroupRead.into()),
        b"+" if knows_last_entry => return Err(quoting(LAST_ENTRY_IN_GROUP_READ, &[])),
        b">" => None,
        // As in Redis, the greatest ID means `>`.
        _ => ids::exact(id)?.successor(),
    };
    let len = match history {
        _ if count == 1 => 1,
        None => stream.len_after(group.last_id) as usize,
        Some(from) => stream.groups.pending_from(&group, None, from).0,
    };
    let claim_steps = claim_idle_ms.map_or(0, |idle_ms| idle::steps(stream, &group, idle_ms, count, now_ms));
    Ok((history, CHANGE + claim_steps + len.min(count) * (DELIVERY + entry_steps(stream))))
}

/// Delivers entries that the group has not read yet. Returns their number, or `None` if none was delivered.
async fn deliver_new(
    stream: &mut Stream,
    visit: &mut Visit<'_>,
    count: usize,
    is_noack: bool,
    has_history: bool,
    call: &mut Call<'_>,
) -> Option<usize> {
    let (from, mut len) = (visit.group.last_id.successor().filter(|from| *from <= stream.last_id)?, 0);
    for entry in stream.entries.rising(from).take(count) {
        // Check for room before advancing the group, or an entry would count as delivered without being sent.
        if !call.has_room_for(entry.reply_bytes_max()) {
            break;
        }
        stream.advance(&mut visit.group, entry.id);
        if !is_noack {
            visit.take(&mut stream.groups, entry.id, visit.now_ms(), 1);
            call.pace.spend(DELIVERY).await;
        }
        match has_history {
            true => call.write_entry_with_history(&entry, 0, 0).await,
            false => call.write_entry(&entry).await,
        }
        len += 1;
    }
    (len != 0).then_some(len)
}

/// Delivers the consumer's pending entries again, and returns their number. Returns `None` if the reply has no room for
/// any, because an empty list would claim that nothing is pending.
async fn deliver_again(
    stream: &mut Stream,
    visit: &Visit<'_>,
    from: StreamId,
    count: usize,
    call: &mut Call<'_>,
) -> Option<usize> {
    let (mut from, mut len) = (Some(from), 0);
    while len < count {
        let next = from
            .and_then(|from| stream.groups.pending_from(&visit.group, Some(&visit.consumer), from).1.next());
        let entry = next.and_then(|pending| stream.entries.entry(pending.id));
        if !call.has_room_for(entry.map_or(0, |entry| entry.reply_bytes_max())) {
            return (len != 0).then_some(len);
        }
        let Some(pending) = next else { break };
        if let Some(entry) = entry {
            let deliveries = count_delivery(pending.deliveries, visit.rules);
            visit.record_delivery(&mut stream.groups, pending.id, visit.now_ms(), deliveries);
            call.write_entry(&entry).await;
        } else {
            // The entry was deleted while pending. As in Redis, reply with its ID and nil.
            call.reply.array(2);
            write_id(pending.id, &mut call.reply);
            call.reply.null_array();
        }
        call.pace.spend(DELIVERY).await;
        (from, len) = (pending.id.successor(), len + 1);
    }
    Some(len)
}

/// Writes the header of a reply with `len` streams, or nil if there are none.
fn write_head(len: usize, reply: &mut ReplyWriter<'_>) {
    match reply.protocol() {
        _ if len == 0 => reply.null_array(),
        Protocol::Resp2 => reply.array(len),
        Protocol::Resp3 => reply.map(len),
    }
}

/// Writes a stream's key and the header for its `len` entries.
fn write_stream_head(key: &[u8], len: usize, reply: &mut ReplyWriter<'_>) {
    if reply.protocol() == Protocol::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
    reply.array(len);
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Rules, level};

    use crate::commands::testing::Session;

    #[test]
    fn plus_reads_the_last_entry_that_exists() {
        let mut session = Session::of_tag();
        session.script(
            "XREAD STREAMS t + -> *-1
             XGROUP CREATE t g $ MKSTREAM -> +OK
             XREAD BLOCK 0 STREAMS t + -> *-1
             XADD t 1 f a -> $3|1-0
             XADD t 2 f b -> $3|2-0
             XREAD COUNT 5 STREAMS {t}none t + + -> *1|*2|$1|t|*1|*2|$3|2-0|*2|$1|f|$1|b
             XDEL t 2 -> :1
             XREAD STREAMS t + -> *1|*2|$1|t|*1|*2|$3|1-0|*2|$1|f|$1|a",
        );
        assert!(session.run("XREADGROUP GROUP g c STREAMS t +").starts_with("-ERR The + ID is meaningless"));

        session.store.set_rules(Rules::at(level::SCRIPTS));
        for line in ["XREAD STREAMS t +", "XREADGROUP GROUP g c STREAMS t +"] {
            assert_eq!(session.run(line), "-ERR Invalid stream ID specified as stream command argument");
        }
        assert!(session.read("XREAD STREAMS t +").0.starts_with("*1|"), "an idle partition's level lags");
    }
}
