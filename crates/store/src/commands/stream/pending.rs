//! XACK and XPENDING.

use ringfort_resp::ReplyWriter;

use super::{error::no_key_or_group, ids, parse_clamped, replies::write_id};
use crate::{
    Store,
    commands::{Done, is_option},
    error::CommandError,
    keyspace::Reader,
    task::{CHANGE, Call, SEARCH, Started},
    types::stream::{Group, Groups, StreamId},
};

/// `XACK key group id [id ...]`: the number of IDs that were pending.
pub(super) fn xack(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [key, name, ids @ ..] = args else { return Err(CommandError::Arity("xack")) };
    let Some(group) = store.touch_stream(key)?.and_then(|stream| stream.groups.group(name)) else {
        reply.integer(0);
        return Ok(None);
    };
    let ids = ids::all_exact(ids)?;
    store.edit_streams_in_turns(&[key], &[], reply, ids.len() * 2 * CHANGE, async move |stream, call| {
        let mut acknowledged = 0;
        for &id in &ids {
            let was_pending = stream.groups.remove_pending(&group, id);
            acknowledged += i64::from(was_pending);
            call.pace.spend(if was_pending { 2 * CHANGE } else { SEARCH }).await;
        }
        call.changed = acknowledged as usize;
        call.reply.integer(acknowledged);
        None
    })
}

/// Which pending entries XPENDING lists.
struct Filter {
    idle_ms_min: u64,
    count: usize,
    start: StreamId,
    end: StreamId,
    consumer: Option<Vec<u8>>,
}

impl Filter {
    fn parse(args: &[&[u8]]) -> Result<Self, CommandError> {
        let (idle_ms_min, args) = match args {
            _ if !(3..=6).contains(&args.len()) => return Err(CommandError::Syntax),
            [name, idle, rest @ ..] if is_option(name, "idle") => (parse_clamped(idle)?, rest),
            _ => (0, args),
        };
        let [start, end, count, rest @ ..] = args else { return Err(CommandError::Syntax) };
        let (count, consumer) = (parse_clamped(count)? as usize, rest.first().map(|name| name.to_vec()));
        Ok(Self { idle_ms_min, count, start: ids::start(start)?, end: ids::end(end)?, consumer })
    }
}

/// `XPENDING key group [[IDLE min-idle-time] start end count [consumer]]`.
pub(super) fn xpending(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, _, filter @ ..] = args else { return Err(CommandError::Arity("xpending")) };
    let (filter, now_ms) =
        (if filter.is_empty() { None } else { Some(Filter::parse(filter)?) }, reader.now_ms());
    reader.walk(&[key], args, reply, async move |inputs, call| {
        let (key, name) = (call.args[0], call.args[1]);
        let found = inputs.first().stream()?.and_then(|it| Some((&it.groups, it.groups.group(name)?)));
        let (groups, group) = found.ok_or_else(|| no_key_or_group(key, name))?;
        call.pace.spend(4 * SEARCH).await;
        match &filter {
            Some(filter) => list(groups, &group, filter, now_ms, call).await,
            None => summarize(groups, &group, call).await,
        }
    })
}

/// Writes the summary form of XPENDING: the total, the lowest and highest ID, and the count per consumer.
async fn summarize(groups: &Groups, group: &Group, call: &mut Call<'_>) -> Done {
    call.reply.array(4);
    call.reply.integer(groups.pending_len(group, None) as i64);
    let Some(ends) = groups.pending_ends(group) else {
        call.reply.null();
        call.reply.null();
        call.reply.null_array();
        return Ok(());
    };
    ends.into_iter().for_each(|id| write_id(id, &mut call.reply));
    let (start, mut len) = (call.reply.len(), 0);
    for (name, consumer) in groups.consumers(group).1 {
        call.pace.spend(2 * SEARCH).await;
        let pending = groups.pending_len(group, Some(&consumer));
        if pending != 0 {
            call.reply.array(2);
            call.write_part(|reply| reply.bulk(name))?.await;
            call.reply.bulk(pending.to_string().as_bytes());
            len += 1;
        }
    }
    call.write_at(start, |reply| reply.array(len));
    Ok(())
}

async fn list(groups: &Groups, group: &Group, filter: &Filter, now_ms: u64, call: &mut Call<'_>) -> Done {
    let consumer = filter.consumer.as_ref().map(|name| groups.consumer(group, name));
    // An unknown consumer gives an empty list. Without this, it would be treated as no filter.
    let (count, mut len) = (if matches!(consumer, Some(None)) { 0 } else { filter.count }, 0);
    for pending in groups.pending_from(group, consumer.flatten().as_ref(), filter.start).1 {
        if len == count || filter.end < pending.id {
            break;
        }
        // One consumer's entries need a lookup each, whereas the group's are stored consecutively.
        call.pace.spend(if consumer.is_some() { SEARCH } else { 2 }).await;
        if filter.idle_ms_min <= pending.idle_ms(now_ms) {
            call.pace.spend(SEARCH).await;
            call.reply.array(4);
            write_id(pending.id, &mut call.reply);
            call.write_part(|reply| reply.bulk(groups.owner(group, &pending)))?.await;
            call.reply.integer(pending.idle_ms(now_ms) as i64);
            call.reply.integer(pending.deliveries as i64);
            len += 1;
        }
    }
    call.write_head(|reply| reply.array(len));
    Ok(())
}
