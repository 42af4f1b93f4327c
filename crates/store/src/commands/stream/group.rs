//! XGROUP, and the group and consumer bookkeeping that XREADGROUP, XCLAIM and XAUTOCLAIM share.

use ringfort_resp::{Command, ReplyWriter, Rules};

use super::{
    StreamError,
    error::{no_group, subcommand_syntax},
    ids, subcommand,
};
use crate::{
    Event, Store,
    commands::{Done, c_str, is_option, list::parse},
    error::CommandError,
    task::{BYTES_PER_STEP, CHANGE, Pace, Started},
    types::stream::{Consumer, Group, Groups, Pending, Stream, StreamId},
};

/// Steps to find and remove a pending entry or a consumer.
const REMOVAL: usize = 3 * CHANGE;

/// Working copies of a group and a consumer during one command. [`Visit::end`] writes them back to the stream.
pub(super) struct Visit<'a> {
    names: [&'a [u8]; 2],
    pub(super) group: Group,
    pub(super) consumer: Consumer,
    /// The rules of the command.
    pub(super) rules: Rules,
}

impl<'a> Visit<'a> {
    /// Looks up the group and the consumer by name, and creates the consumer if needed. Returns `None` if the group is
    /// missing.
    pub(super) fn begin(
        stream: &mut Stream,
        names: [&'a [u8]; 2],
        now_ms: u64,
        rules: Rules,
    ) -> Option<Self> {
        let groups = &mut stream.groups;
        let group = groups.group(names[0])?;
        let consumer = groups.consumer(&group, names[1]).unwrap_or_else(|| groups.new_consumer(now_ms));
        Some(Self { names, group, consumer: Consumer { seen_ms: now_ms, ..consumer }, rules })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.consumer.seen_ms
    }

    /// Assigns an entry to this consumer in the pending entries list, and marks the consumer as active.
    pub(super) fn take(&mut self, groups: &mut Groups, id: StreamId, delivered_ms: u64, deliveries: u64) {
        self.record_delivery(groups, id, delivered_ms, deliveries);
        self.consumer.active_ms = Some(self.now_ms());
    }

    /// Like [`Visit::take`], but the consumer does not count as active.
    pub(super) fn record_delivery(
        &self,
        groups: &mut Groups,
        id: StreamId,
        delivered_ms: u64,
        deliveries: u64,
    ) {
        let serial = groups.next_serial(self.rules);
        groups.put_pending(
            &self.group,
            &Pending::new(id, self.consumer.number, delivered_ms, deliveries, serial),
        );
    }

    /// Stores the group and the consumer. Returns the keyspace event to report if the consumer is new.
    pub(super) fn end(self, stream: &mut Stream, changed: &mut usize) -> Option<Event> {
        if let Some(mut journal) = stream.groups.journal.take() {
            let position = |group: Group| (group.last_id, group.entries_read);
            journal.has_group_moved |=
                stream.groups.group(self.names[0]).map(position) != Some(position(self.group));
            journal.is_consumer_new |= stream.groups.consumer(&self.group, self.names[1]).is_none();
            journal.visited = Some(self.names.map(<[u8]>::to_vec));
            stream.groups.journal = Some(journal);
        }
        stream.groups.put_group(self.names[0], &self.group);
        let is_new = stream.groups.put_consumer(&self.group, self.names[1], &self.consumer);
        *changed += usize::from(is_new);
        is_new.then_some(Event::XGroupCreateConsumer)
    }
}

/// `XGROUP CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER key group ...`.
pub(super) fn xgroup(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    store.count_work(2 * CHANGE);
    match (subcommand(Command::XGroup, args)?, args) {
        ("xgroup|create", _) => create(store, &Position::parse(args, true)?, reply).map(|()| None),
        ("xgroup|setid", _) => set_id(store, &Position::parse(args, false)?, reply).map(|()| None),
        ("xgroup|destroy", [_, key, group]) => destroy(store, key, group, reply),
        ("xgroup|createconsumer", [_, key, group, name]) => {
            create_consumer(store, key, [group, name], reply).map(|()| None)
        }
        ("xgroup|delconsumer", [_, key, group, name]) => delete_consumer(store, key, [group, name], reply),
        _ => Err(CommandError::NotServed),
    }
}

/// Returns a pending entry's delivery count after one more delivery. From level 7 on it stops at the highest
/// integer of a reply, as in Redis 8.8, whose XNACK FATAL marks an entry with that count.
pub(super) fn count_delivery(deliveries: u64, rules: Rules) -> u64 {
    let is_highest = deliveries >= i64::MAX as u64 && rules.has_command_corrections();
    deliveries.wrapping_add(u64::from(!is_highest))
}

/// The arguments of CREATE and SETID: `key group id | $ [MKSTREAM] [ENTRIESREAD entries-read]`.
struct Position<'a> {
    key: &'a [u8],
    name: &'a [u8],
    /// The ID, or `None` for `$`. An error here is deferred, because errors about the key and the group take
    /// precedence.
    id: Result<Option<StreamId>, CommandError>,
    makes_stream: bool,
    entries_read: Option<u64>,
}

impl<'a> Position<'a> {
    /// The group's count of entries read. As in Redis 8, it is at most the number of entries ever added, because the
    /// group's lag would otherwise be negative.
    fn entries_read_of(&self, stream: &Stream, rules: Rules) -> Option<u64> {
        let max = if rules.has_command_corrections() { stream.entries_added } else { u64::MAX };
        self.entries_read.map(|read| read.min(max))
    }

    fn parse(args: &[&'a [u8]], is_create: bool) -> Result<Self, CommandError> {
        let [word, key, name, id, options @ ..] = args else { return Err(CommandError::Arity("xgroup")) };
        let id = match c_str(id) {
            _ if 3 < options.len() => Err(subcommand_syntax("XGROUP", word)),
            b"$" => Ok(None),
            _ => if is_create { ids::exact(id) } else { ids::bound(id, 0) }.map(Some).map_err(Into::into),
        };
        let (mut position, mut options) =
            (Self { key, name, id, makes_stream: false, entries_read: None }, options);
        loop {
            options = match options {
                [] => return Ok(position),
                [name, rest @ ..] if is_create && is_option(name, "mkstream") => {
                    position.makes_stream = true;
                    rest
                }
                [name, count, rest @ ..] if is_option(name, "entriesread") => {
                    position.entries_read = match parse(count)? {
                        ..-1 => return Err(StreamError::NegativeRead.into()),
                        count => count.try_into().ok(),
                    };
                    rest
                }
                _ => return Err(subcommand_syntax("XGROUP", word)),
            };
        }
    }
}

fn find<'a>(store: &'a mut Store, key: &[u8], name: &[u8]) -> Result<(&'a Groups, Group), CommandError> {
    let groups = &store.touch_stream(key)?.ok_or(StreamError::NoStream)?.groups;
    Ok((groups, groups.group(name).ok_or_else(|| no_group(key, name))?))
}

fn create(store: &mut Store, position: &Position<'_>, reply: &mut ReplyWriter<'_>) -> Done {
    let (&Position { key, name, .. }, rules) = (position, store.rules);
    let stream = store.touch_stream(key)?;
    if stream.is_none() && !position.makes_stream {
        return Err(StreamError::NoStream.into());
    }
    let id = position.id.clone()?;
    match stream {
        Some(stream) if stream.groups.group(name).is_some() => return Err(StreamError::BusyGroup.into()),
        Some(_) => store.edit_stream(key, |stream| {
            stream.groups.add_group(
                name,
                id.unwrap_or(stream.last_id),
                position.entries_read_of(stream, rules),
            );
            Some(Event::XGroupCreate)
        })?,
        None => {
            let mut stream = Stream::default();
            stream.groups.add_group(name, id.unwrap_or_default(), position.entries_read_of(&stream, rules));
            store.put_stream(store.place_for_write(key)?, key, stream, Event::XGroupCreate);
        }
    }
    reply.ok();
    Ok(())
}

fn set_id(store: &mut Store, position: &Position<'_>, reply: &mut ReplyWriter<'_>) -> Done {
    let (_, mut group) = find(store, position.key, position.name)?;
    let (id, rules) = (position.id.clone()?, store.rules);
    store.edit_stream(position.key, |stream| {
        (group.last_id, group.entries_read) =
            (id.unwrap_or(stream.last_id), position.entries_read_of(stream, rules));
        stream.groups.put_group(position.name, &group);
        Some(Event::XGroupSetId)
    })?;
    reply.ok();
    Ok(())
}

fn destroy(store: &mut Store, key: &[u8], name: &[u8], reply: &mut ReplyWriter<'_>) -> Started {
    let groups = &store.touch_stream(key)?.ok_or(StreamError::NoStream)?.groups;
    let Some(group) = groups.group(name) else {
        reply.integer(0);
        return Ok(None);
    };
    let cost = (groups.pending_len(&group, None) + groups.consumers(&group).0) * REMOVAL;
    store.edit_streams_in_turns(&[key], &[name], reply, cost, async move |stream, call| {
        let first = |groups: &Groups| groups.consumers(&group).1.next().map(|(name, it)| (name.to_vec(), it));
        while let Some((name, consumer)) = first(&stream.groups) {
            remove_consumer(&mut stream.groups, &group, (&name, consumer), &mut call.pace).await;
        }
        remove_owned(&mut stream.groups, &group, &Consumer::NOBODY, &mut call.pace).await;
        stream.groups.remove_group(call.args[0]);
        call.reply.integer(1);
        Some(Event::XGroupDestroy)
    })
}

fn create_consumer(store: &mut Store, key: &[u8], names: [&[u8]; 2], reply: &mut ReplyWriter<'_>) -> Done {
    let (now_ms, rules) = (store.usage.log_time_ms, store.rules);
    let (groups, group) = find(store, key, names[0])?;
    let is_new = groups.consumer(&group, names[1]).is_none();
    if is_new {
        store.edit_stream(key, |stream| Visit::begin(stream, names, now_ms, rules)?.end(stream, &mut 0))?;
    }
    reply.integer(is_new.into());
    Ok(())
}

fn delete_consumer(
    store: &mut Store,
    key: &[u8],
    [group, name]: [&[u8]; 2],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let (groups, group) = find(store, key, group)?;
    let Some(consumer) = groups.consumer(&group, name) else {
        reply.integer(0);
        return Ok(None);
    };
    let len = groups.pending_len(&group, Some(&consumer));
    store.edit_streams_in_turns(&[key], &[name], reply, len * REMOVAL, async move |stream, call| {
        remove_consumer(&mut stream.groups, &group, (call.args[0], consumer), &mut call.pace).await;
        call.reply.integer(len as i64);
        Some(Event::XGroupDelConsumer)
    })
}

/// Removes a consumer with its pending entries.
async fn remove_consumer(
    groups: &mut Groups,
    group: &Group,
    (name, consumer): (&[u8], Consumer),
    pace: &mut Pace,
) {
    remove_owned(groups, group, &consumer, pace).await;
    groups.remove_consumer(group, name);
    pace.spend(REMOVAL + name.len() / BYTES_PER_STEP).await;
}

/// Removes the pending entries of a consumer.
async fn remove_owned(groups: &mut Groups, group: &Group, consumer: &Consumer, pace: &mut Pace) {
    let first = |groups: &Groups| groups.pending_from(group, Some(consumer), StreamId::MIN).1.next();
    while let Some(pending) = first(groups) {
        groups.remove_pending(group, pending.id);
        pace.spend(REMOVAL).await;
    }
}
