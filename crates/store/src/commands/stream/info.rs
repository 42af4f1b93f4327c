//! XINFO.

use ringfort_resp::{Command, ReplyWriter};

use super::{
    error::{no_group, subcommand_syntax},
    or_all,
    replies::write_id,
    subcommand,
};
use crate::{
    commands::{Done, is_option, list::parse},
    error::CommandError,
    keyspace::Reader,
    task::{Call, SEARCH},
    types::stream::{Consumer, Group, Groups, Stream, StreamId},
};

/// Default COUNT of FULL. It limits the entries, and the pending entries of each group and consumer.
const DEFAULT_COUNT: usize = 10;

/// `XINFO STREAM key [FULL [COUNT count]]`, `XINFO GROUPS key`, `XINFO CONSUMERS key group`.
pub(super) fn xinfo(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let (name, now_ms) = (subcommand(Command::XInfo, args)?, reader.now_ms());
    let [_, key, ..] = args else { return Err(CommandError::NotServed) };
    reader.walk(&[key], args, reply, async move |inputs, call| {
        let stream = inputs.first().stream()?.ok_or(CommandError::NoSuchKey)?;
        call.pace.spend(4 * SEARCH).await;
        match (name, &call.args[2..]) {
            ("xinfo|groups", _) => groups(stream, call).await,
            ("xinfo|consumers", [name]) => {
                let group = stream.groups.group(name).ok_or_else(|| no_group(call.args[1], name))?;
                consumers(&stream.groups, &group, now_ms, call).await
            }
            (_, []) => summary(stream, call).await,
            (_, [word]) if is_option(word, "full") => full(stream, DEFAULT_COUNT, call).await,
            (_, [word, name, count]) if is_option(word, "full") && is_option(name, "count") => {
                full(stream, parse(count)?.try_into().map_or(DEFAULT_COUNT, or_all), call).await
            }
            _ => Err(subcommand_syntax("XINFO", call.args[0])),
        }
    })
}

async fn groups(stream: &Stream, call: &mut Call<'_>) -> Done {
    let (len, all) = stream.groups.all();
    call.reply.array(len);
    for (name, group) in all {
        begin_named(6, name, call).await?;
        field("consumers", call).integer(stream.groups.consumers(&group).0 as i64);
        field("pending", call).integer(stream.groups.pending_len(&group, None) as i64);
        write_position(stream, &group, call);
    }
    Ok(())
}

async fn consumers(groups: &Groups, group: &Group, now_ms: u64, call: &mut Call<'_>) -> Done {
    let ((len, all), since) = (groups.consumers(group), |ms| now_ms.saturating_sub(ms) as i64);
    call.reply.array(len);
    for (name, consumer) in all {
        begin_named(4, name, call).await?;
        field("pending", call).integer(groups.pending_len(group, Some(&consumer)) as i64);
        field("idle", call).integer(since(consumer.seen_ms));
        field("inactive", call).integer(consumer.active_ms.map_or(-1, since));
    }
    Ok(())
}

async fn summary(stream: &Stream, call: &mut Call<'_>) -> Done {
    call.reply.map(10);
    write_counters(stream, call);
    field("groups", call).integer(stream.groups.all().0 as i64);
    for (name, entry) in [("first-entry", stream.entries.first()), ("last-entry", stream.entries.last())] {
        field(name, call);
        match entry {
            Some(entry) => call.write_entry(&entry).await,
            None => call.reply.null(),
        }
    }
    call.check_reply_len().map_err(|_| CommandError::ItemsTooLong)
}

async fn full(stream: &Stream, count: usize, call: &mut Call<'_>) -> Done {
    call.reply.map(9);
    write_counters(stream, call);
    field("entries", call);
    call.write_entries(stream.entries.entries_at(0).take(count)).await?;
    let (len, groups) = stream.groups.all();
    field("groups", call).array(len);
    for (name, group) in groups {
        begin_named(7, name, call).await?;
        write_position(stream, &group, call);
        write_pending(&stream.groups, &group, None, count, call).await?;
        let (len, consumers) = stream.groups.consumers(&group);
        field("consumers", call).array(len);
        for (name, consumer) in consumers {
            begin_named(5, name, call).await?;
            field("seen-time", call).integer(consumer.seen_ms as i64);
            field("active-time", call).integer(consumer.active_ms.map_or(-1, |ms| ms as i64));
            write_pending(&stream.groups, &group, Some(&consumer), count, call).await?;
        }
    }
    Ok(())
}

/// Writes the name of a reply field, and returns the writer for its value.
fn field<'a, 'b>(name: &str, call: &'a mut Call<'b>) -> &'a mut ReplyWriter<'b> {
    call.reply.bulk(name.as_bytes());
    &mut call.reply
}

/// Starts the map of `fields` pairs that describes a group or a consumer, and writes its name.
async fn begin_named(fields: usize, name: &[u8], call: &mut Call<'_>) -> Done {
    call.reply.map(fields);
    field("name", call);
    call.write_part(|reply| reply.bulk(name))?.await;
    call.pace.spend(4 * SEARCH).await;
    Ok(())
}

fn write_counters(stream: &Stream, call: &mut Call<'_>) {
    // There is no radix tree here, so its sizes are estimated from the stream's logical size.
    let blocks = stream.len().div_ceil(stream.block_len()) as i64;
    field("length", call).integer(stream.len() as i64);
    field("radix-tree-keys", call).integer(blocks);
    field("radix-tree-nodes", call).integer(blocks + 1);
    write_id(stream.last_id, field("last-generated-id", call));
    write_id(stream.max_deleted_id, field("max-deleted-entry-id", call));
    field("entries-added", call).integer(stream.entries_added as i64);
    write_id(stream.first_id(), field("recorded-first-entry-id", call));
}

fn write_position(stream: &Stream, group: &Group, call: &mut Call<'_>) {
    write_id(group.last_id, field("last-delivered-id", call));
    for (name, count) in [("entries-read", group.entries_read), ("lag", stream.lag(group))] {
        match count {
            Some(count) => field(name, call).integer(count as i64),
            None => field(name, call).null(),
        }
    }
}

async fn write_pending(
    groups: &Groups,
    group: &Group,
    consumer: Option<&Consumer>,
    count: usize,
    call: &mut Call<'_>,
) -> Done {
    let (len, all) = groups.pending_from(group, consumer, StreamId::MIN);
    field("pel-count", call).integer(len as i64);
    field("pending", call).array(len.min(count));
    for pending in all.take(count) {
        let owner = consumer.is_none().then(|| groups.owner(group, &pending));
        let write = |reply: &mut ReplyWriter<'_>| {
            reply.array(3 + usize::from(owner.is_some()));
            write_id(pending.id, reply);
            owner.into_iter().for_each(|name| reply.bulk(name));
            reply.integer(pending.delivered_ms as i64);
            reply.integer(pending.deliveries as i64);
        };
        call.write_part(write)?.await;
        call.pace.spend(SEARCH).await;
    }
    Ok(())
}
