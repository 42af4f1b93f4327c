//! The effects of stream commands, as commands of Redis 7.0 that depend on no clock.
//!
//! Events do not tell what has become of groups and pending entries. So a stream keeps a [`Journal`] of what one command
//! touches, and the effects give each of those things the state that it has afterwards.

use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, commands::is_option};

use super::{EffectLog, EffectWriter, decimal, rules::Finished, values::Wanted};
use crate::{
    Event, Store,
    commands::stream::added_texts,
    task::Pace,
    types::{
        stream::{Group, Stream, StreamId},
        value::Value,
    },
};

/// What one command has touched in a stream.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// The names of the group and the consumer for which the command reads or claims.
    pub(crate) visited: Option<[Vec<u8>; 2]>,
    pub(crate) is_consumer_new: bool,
    pub(crate) has_group_moved: bool,
    /// The pending entries that were added, changed or removed, each with the number of its group.
    pub(crate) pending: Vec<(u64, StreamId)>,
    /// The entries that were removed from behind the first one, or as by XDEL.
    pub(crate) deleted: Vec<StreamId>,
    /// Whether a trim has removed those, which does not raise the greatest deleted ID.
    pub(crate) is_trim: bool,
}

impl Store {
    /// The journal of a stream that the running command is about to edit; `None` unless the command is recorded.
    pub(crate) fn take_journal(&mut self, key: &[u8]) -> Option<Box<Journal>> {
        Some(Box::new(self.effects.as_mut()?.journals.remove(key).unwrap_or_default()))
    }

    /// Keeps the journal of an edited stream until the command has finished.
    pub(crate) fn keep_journal(&mut self, key: &[u8], journal: Option<Box<Journal>>) {
        if let (Some(log), Some(journal)) = (&mut self.effects, journal) {
            log.journals.insert(key.to_vec(), *journal);
        }
    }
}

impl<'a> Finished<'a> {
    pub(super) fn record_streams(&self, log: &mut EffectLog) {
        if let (Command::XSetId, [key, ..]) = (self.command, self.args) {
            return match self.stream(key).filter(|stream| stream.last_id != StreamId::MIN) {
                Some(stream) => {
                    write_counters(key, stream, stream.entries_added, &mut log.writer(self.database))
                }
                // The stream is empty, and a reader that has imitated a trim may refuse this ID; see `Journal::write`.
                None => self.record_value(log, key),
            };
        }
        if let Some((key, stream)) = self.stream_with(Event::XAdd) {
            let (id, texts) = (decimal(stream.last_id), added_texts(self.args, self.store.rules));
            log.writer(self.database).put(Command::XAdd, [key, &id].into_iter().chain(texts.iter().copied()));
        }
        for (key, journal) in core::mem::take(&mut log.journals) {
            self.record_wanted(log, &key, Wanted::Stream(journal));
        }
        if let Some((key, stream)) = self.stream_with(Event::XTrim) {
            log.writer(self.database).put(Command::XTrim, [key, b"MAXLEN", &decimal(stream.len())]);
        }
    }

    pub(super) fn record_group(&self, log: &mut EffectLog) {
        let [verb, key, name, ..] = *self.args else { return };
        match self.stream(key).and_then(|stream| Some((stream, stream.groups.group(name)?))) {
            Some((stream, group)) if is_option(verb, "create") || is_option(verb, "setid") => {
                let mut out = log.writer(self.database);
                if is_option(verb, "create") {
                    out.put(Command::XGroup, [&b"CREATE"[..], key, name, b"0", b"MKSTREAM"]);
                }
                write_position(key, stream, name, &group, &mut out);
            }
            // The other subcommands edit the stream only if they change it.
            _ if log.journals.is_empty() => {}
            _ => self.record_itself(log),
        }
    }

    fn stream(&self, key: &[u8]) -> Option<&'a Stream> {
        self.find(key)?.value().stream().ok()?
    }

    fn stream_with(&self, wanted: Event) -> Option<(&'a [u8], &'a Stream)> {
        let (_, key) = self.events().find(|(event, _)| *event == wanted)?;
        Some((key, self.stream(key)?))
    }
}

impl Journal {
    /// The number of things that [`Self::write`] looks at, and the bytes of the names that it repeats.
    pub(super) fn estimate(&self, value: Value<'_>) -> (usize, usize) {
        let stream = value.stream().ok().flatten().filter(|_| self.needs_all_groups());
        let names_bytes: usize = self.visited.iter().flatten().map(Vec::len).sum();
        let groups_len = stream.map_or(0, |stream| stream.groups.all().0);
        (groups_len + self.pending.len() + self.deleted.len(), (1 + self.pending.len()) * names_bytes)
    }

    fn needs_all_groups(&self) -> bool {
        self.visited.is_none() && !self.pending.is_empty()
    }

    pub(super) async fn write(
        &self,
        key: &[u8],
        stream: &Stream,
        out: &mut EffectWriter<'_>,
        pace: &mut Pace,
    ) {
        let mut groups = OrderedMap::new();
        if self.needs_all_groups() {
            for (name, group) in stream.groups.all().1 {
                groups.insert(group.number(), (name, group));
                pace.spend(1).await;
            }
        } else if let Some([name, consumer]) = &self.visited
            && let Some(group) = stream.groups.group(name)
        {
            groups.insert(group.number(), (&name[..], group));
            if self.is_consumer_new {
                out.put(Command::XGroup, [&b"CREATECONSUMER"[..], key, name, consumer]);
            }
            if self.has_group_moved {
                write_position(key, stream, name, &group, out);
            }
        }
        for (number, id) in &self.pending {
            if let Some(group) = groups.get(number) {
                out.paced(pace, |out| write_pending(key, stream, *group, *id, out)).await;
            }
        }
        // A feed leaves this trim out if its target lacks ACKED. For any other, the effects after it change nothing.
        match self.deleted.last().filter(|_| self.is_trim).map(|last| last.successor()) {
            Some(Some(kept)) => out.put(Command::XTrim, [key, b"MINID", &decimal(kept), b"ACKED"]),
            Some(None) => out.put(Command::XTrim, [key, b"MAXLEN", b"0", b"ACKED"]),
            None => {}
        }
        for id in &self.deleted {
            out.paced(pace, |out| out.put(Command::XDel, [key, &decimal(id)])).await;
        }
        if self.is_trim {
            // Unlike a trim, XDEL raises the greatest deleted ID.
            write_counters(key, stream, stream.entries_added, out);
        }
    }
}

fn write_counters(key: &[u8], stream: &Stream, entries_added: u64, out: &mut EffectWriter<'_>) {
    let [last, deleted] = [stream.last_id, stream.max_deleted_id].map(decimal);
    let added = decimal(entries_added.min(i64::MAX as u64));
    out.put(Command::XSetId, [key, &last, b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted]);
}

fn write_position(key: &[u8], stream: &Stream, name: &[u8], group: &Group, out: &mut EffectWriter<'_>) {
    // Newer servers lower the count to that of the entries added, so that one is raised for a moment.
    let raised = group.entries_read.filter(|read| *read > stream.entries_added);
    if let Some(added) = raised {
        write_counters(key, stream, added, out);
    }
    let read = decimal(group.entries_read.and_then(|read| i64::try_from(read).ok()).unwrap_or(-1));
    out.put(Command::XGroup, [&b"SETID"[..], key, name, &decimal(group.last_id), b"ENTRIESREAD", &read]);
    if raised.is_some() {
        write_counters(key, stream, stream.entries_added, out);
    }
}

fn write_pending(
    key: &[u8],
    stream: &Stream,
    (name, group): (&[u8], Group),
    id: StreamId,
    out: &mut EffectWriter<'_>,
) {
    let Some(pending) = stream.groups.pending(&group, id) else {
        return out.put(Command::XAck, [key, name, &decimal(id)]);
    };
    // A deleted entry has only been marked as such. XCLAIM would remove it from the pending entries.
    if stream.entries.entry(id).is_some() {
        let (id, time, count) =
            (decimal(id), decimal(pending.delivered_ms), decimal(pending.deliveries.min(i64::MAX as u64)));
        let claim: [&[u8]; 5] = [key, name, stream.groups.owner(&group, &pending), b"0", &id];
        let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
        out.put(Command::XClaim, claim.into_iter().chain(options));
    }
}
