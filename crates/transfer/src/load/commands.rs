//! Turns a key into the commands that store it. Does no I/O.
//!
//! A string is a SET, and a collection a RESTORE. A large value goes in *pieces* of ordinary commands instead.
//!
//! # Invariants
//! After a failover nobody knows whether the last commands were executed, so they are sent again. Therefore each piece
//! has the same effect however often it is executed, and whichever of its commands failed the time before.

use ringfort_rdb::{Stream, StreamGroup, StreamId, StreamPending, Texts, Value};
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::{PartitionCount, PartitionId};
use ringfort_store::VALUE_BYTES_MAX;

use super::{Content, KeyRecord};
use crate::import::core::FIELD_EXPIRY_MS_MAX;

/// Most bytes of a stream's entry, or of a hash's field with its value. One command can carry that much.
pub(super) const ENTRY_BYTES_MAX: usize = 40 << 20;

/// Most bytes of a value that goes as one command. RESTORE takes more, but would hold up its partition for long.
const WHOLE_BYTES_MAX: usize = 4 << 20;
/// More than the bytes that an element takes in a payload beyond its text.
const ELEMENT_BYTES: usize = 24;

/// Bytes and arguments at which a piece ends.
const PIECE_BYTES: usize = 512 << 10;
const PIECE_ARGS: usize = 8192;

/// More than the bytes of a pending entry, and of a group or consumer without its name, in a payload.
pub(super) const PENDING_BYTES: usize = 50;
const HEAD_BYTES: usize = 64;

/// Commands that are sent at once, and again after a failure.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    /// The number of commands.
    pub(super) len: usize,
    /// The count by which the batch names partitions; `None` if it names none.
    pub(super) count: Option<PartitionCount>,
    /// An error that has this text is a reply like any other.
    pub(super) accepted_error: Option<&'static str>,
}

/// What takes the commands of a key.
pub(super) trait Sink {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()>;

    /// Executes the commands since the last call. Later commands rely on their success.
    fn end_piece(&mut self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl Batch {
    /// Starts a batch for the keys of one database in one partition.
    pub(super) fn of(database: u8, partition: PartitionId, count: PartitionCount) -> Self {
        let mut batch = Self::default();
        batch.select(database, partition, count);
        batch
    }

    pub(super) fn select(&mut self, database: u8, partition: PartitionId, count: PartitionCount) {
        self.count = Some(count);
        self.push(&[
            b"RINGFORT",
            b"SELECT",
            database.to_string().as_bytes(),
            partition.0.to_string().as_bytes(),
        ]);
    }

    /// Adds a command, its name first.
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        let mut out = self.start(words.len());
        words.iter().for_each(|word| out.bulk(word));
    }

    /// Starts a command of `len` words, which the caller writes.
    pub(super) fn start(&mut self, len: usize) -> ReplyWriter<'_> {
        self.len += 1;
        let mut out = ReplyWriter::new(&mut self.bytes, Protocol::Resp2);
        out.array(len);
        out
    }
}

impl Sink for Batch {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        let mut out = self.start(1 + args.len());
        out.bulk(command.spec().name.as_bytes());
        args.iter().for_each(|arg| out.bulk(arg));
        Ok(())
    }
}

/// Returns a value's number of elements, and the bytes of their texts. A stream's groups, consumers and pending entries
/// count as elements.
pub(super) fn extent(value: &Value) -> (usize, usize) {
    let bytes = value.text_bytes();
    match value {
        Value::String(_) => (1, bytes),
        Value::List(texts) | Value::Set(texts) => (texts.len(), bytes),
        Value::Hash(hash) => (hash.len(), bytes),
        Value::SortedSet(set) => (set.len(), bytes),
        Value::Stream(stream) => {
            let texts = stream.entries.iter().map(|(_, texts)| texts.len()).sum();
            let groups = stream.groups.iter().map(|group| (3 + 3 * group.pending.len(), group.name.len()));
            let consumers =
                stream.groups.iter().flat_map(|group| &group.consumers).map(|it| (3, it.name.len()));
            groups.chain(consumers).fold((texts, bytes), |sum, size| (sum.0 + size.0, sum.1 + size.1))
        }
    }
}

/// Whether a value is too large to join other keys in a batch.
pub(super) fn is_large(value: &Value) -> bool {
    let (elements, bytes) = extent(value);
    elements * ELEMENT_BYTES + bytes > WHOLE_BYTES_MAX
}

/// Returns the command that returns a value's length, and that length. `None` if the length may fall by itself.
pub(super) fn length(value: &Value) -> Option<(Command, usize)> {
    match value {
        Value::String(string) => Some((Command::StrLen, string.len())),
        Value::List(list) => Some((Command::LLen, list.len())),
        Value::Set(set) => Some((Command::SCard, set.len())),
        Value::Hash(hash) => (!hash.has_expiries()).then(|| (Command::HLen, hash.len())),
        Value::SortedSet(set) => Some((Command::ZCard, set.len())),
        Value::Stream(stream) => Some((Command::XLen, stream.entries.len())),
    }
}

/// Writes the commands that replace a key.
///
/// # Errors
/// The sink fails.
pub(super) fn write(record: &KeyRecord, sink: &mut dyn Sink) -> anyhow::Result<()> {
    let (key, expiry) = (&record.key[..], record.expires_ms.map(|at| at.to_string()));
    match (&record.value, &expiry) {
        (Content::Plain(value), _) if is_large(value) => {
            write_pieces(key, value, sink)?;
            write_expiry(record, sink)
        }
        (Content::Plain(Value::String(string)), None) => sink.command(Command::Set, &[key, string]),
        (Content::Plain(Value::String(string)), Some(at)) => {
            sink.command(Command::Set, &[key, string, b"PXAT", at.as_bytes()])
        }
        (value, _) => restore(key, value, expiry.as_deref().unwrap_or("0"), sink),
    }
}

/// Writes the command that sets a key's expiry. For a value in pieces it comes last, or the pieces after the
/// expiry would form a key that never expires.
pub(super) fn write_expiry(record: &KeyRecord, sink: &mut dyn Sink) -> anyhow::Result<()> {
    let expire = |at: u64| sink.command(Command::PExpireAt, &[&record.key, at.to_string().as_bytes()]);
    record.expires_ms.map_or(Ok(()), expire)
}

fn restore(key: &[u8], value: &Content, expiry: &str, sink: &mut dyn Sink) -> anyhow::Result<()> {
    let payload = value.payload();
    sink.command(Command::Restore, &[key, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])
}

/// Writes the pieces that replace a key with a value, without its expiry.
pub(super) fn write_pieces(key: &[u8], value: &Value, sink: &mut dyn Sink) -> anyhow::Result<()> {
    sink.command(Command::Unlink, &[key])?;
    sink.end_piece()?;
    let mut pieces = Pieces { key, sink, bytes: 0, args: 0 };
    match value {
        Value::String(string) => {
            // The end goes first, so that a key that is evicted meanwhile stays too short. In the other order, SETRANGE
            // would replace the lost pieces by zero bytes.
            for (number, piece) in string.chunks(PIECE_BYTES).enumerate().rev() {
                pieces.command(Command::SetRange, [(number * PIECE_BYTES).to_string().as_bytes(), piece])?;
                pieces.end()?;
            }
        }
        Value::List(list) => {
            let mut len = 0;
            pieces.in_chunks(
                list.iter(),
                |item| item.len(),
                |pieces, items| {
                    // Take back what an earlier execution of this piece has pushed. The range 1 to 0 is empty.
                    let (first, last) = if len == 0 { ("1", 0) } else { ("0", len - 1) };
                    pieces.command(Command::LTrim, [first.as_bytes(), last.to_string().as_bytes()])?;
                    len += items.len();
                    pieces.command(Command::RPush, items.iter().copied())
                },
            )?;
        }
        Value::Set(set) => pieces.in_chunks(
            set.iter(),
            |member| member.len(),
            |pieces, members| pieces.command(Command::SAdd, members.iter().copied()),
        )?,
        Value::SortedSet(set) => pieces.in_chunks(
            set.iter(),
            |(member, _)| member.len(),
            |pieces, entries| {
                let mut args = Texts::default();
                entries
                    .iter()
                    .for_each(|(member, score)| args.extend([format!("{score:e}").as_bytes(), member]));
                pieces.command(Command::ZAdd, &args)
            },
        )?,
        Value::Hash(hash) => pieces.in_chunks(
            hash.iter(),
            // The command that sets a field's expiry repeats the key.
            |(field, value, at)| field.len() + value.len() + at.map_or(0, |_| key.len()),
            |pieces, fields| {
                pieces
                    .command(Command::HSet, fields.iter().flat_map(|(field, value, _)| [*field, *value]))?;
                fields.iter().filter_map(|(field, _, at)| Some((*field, (*at)?))).try_for_each(
                    |(field, at)| {
                        let at = at.min(FIELD_EXPIRY_MS_MAX).to_string();
                        pieces.command(Command::HPExpireAt, [at.as_bytes(), b"FIELDS", b"1", field])
                    },
                )
            },
        )?,
        Value::Stream(stream) => pieces.stream(stream)?,
    }
    pieces.end()
}

/// The pieces of one key.
struct Pieces<'a> {
    key: &'a [u8],
    sink: &'a mut dyn Sink,
    /// The size of the current piece.
    bytes: usize,
    args: usize,
}

impl Pieces<'_> {
    /// Adds a command on the key to the current piece.
    fn command<'b>(
        &mut self,
        command: Command,
        rest: impl IntoIterator<Item = &'b [u8]>,
    ) -> anyhow::Result<()> {
        let mut args = vec![self.key];
        rest.into_iter().for_each(|arg| args.push(arg));
        self.args += args.len();
        self.bytes += args.iter().map(|arg| arg.len()).sum::<usize>();
        self.sink.command(command, &args)
    }

    fn end(&mut self) -> anyhow::Result<()> {
        (self.bytes, self.args) = (0, 0);
        self.sink.end_piece()
    }

    fn end_if_full(&mut self) -> anyhow::Result<()> {
        if self.bytes >= PIECE_BYTES || self.args >= PIECE_ARGS { self.end() } else { Ok(()) }
    }

    /// Divides `items` into chunks, and makes a piece of the commands that `write` adds for each.
    fn in_chunks<T>(
        &mut self,
        items: impl Iterator<Item = T>,
        bytes_of: impl Fn(&T) -> usize,
        mut write: impl FnMut(&mut Self, &[T]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (mut items, mut chunk, mut bytes) = (items.peekable(), Vec::new(), 0);
        while let Some(item) = items.next() {
            // An item may get a command of its own, which repeats the key.
            bytes += bytes_of(&item) + self.key.len();
            chunk.push(item);
            if bytes >= PIECE_BYTES || chunk.len() >= PIECE_ARGS / 2 || items.peek().is_none() {
                write(self, &chunk)?;
                self.end()?;
                chunk.clear();
                bytes = 0;
            }
        }
        Ok(())
    }

    /// Writes a stream. Commands cannot create all states of a group, so the groups come first, as the RESTORE of a
    /// *skeleton* without entries. Pending entries that do not fit into it are claimed afterwards.
    fn stream(&mut self, stream: &Stream) -> anyhow::Result<()> {
        let (ids, mut room) =
            (entry_ids(stream), VALUE_BYTES_MAX.saturating_sub(skeleton_bytes(stream)) / PENDING_BYTES);
        let (mut skeleton, mut claimed) = (Stream::default(), Vec::new());
        for group in &stream.groups {
            let (kept, rest): (Vec<_>, Vec<_>) = group.pending.iter().copied().partition(|pending| {
                !can_be_claimed(pending, &ids) || room.checked_sub(1).inspect(|left| room = *left).is_some()
            });
            let (name, consumers) = (group.name.clone(), group.consumers.clone());
            skeleton.groups.push(StreamGroup { name, consumers, pending: kept, ..*group });
            claimed.push((group, rest));
        }
        restore(self.key, &Content::Plain(Value::Stream(Box::new(skeleton))), "0", self.sink)?;
        self.end()?;
        for (id, texts) in stream.entries.iter() {
            let id = id.to_string();
            self.command(
                Command::XAdd,
                [id.as_bytes()].into_iter().chain(texts.map(|text| -> &[u8] { text })),
            )?;
            self.end_if_full()?;
        }
        // Once the last ID is set, an XADD that has failed could no longer be repeated.
        self.end()?;
        let (last, added, deleted) =
            (stream.last_id.to_string(), stream.entries_added.to_string(), stream.max_deleted_id.to_string());
        self.command(
            Command::XSetId,
            [&*last, "ENTRIESADDED", &added, "MAXDELETEDID", &deleted].map(str::as_bytes),
        )?;
        for (group, pending) in
            claimed.iter().flat_map(|(group, rest)| rest.iter().map(move |it| (group, it)))
        {
            let (id, at, count) =
                (pending.id.to_string(), pending.delivered_ms.to_string(), pending.deliveries.to_string());
            let options = ["0", &id, "TIME", &at, "RETRYCOUNT", &count, "FORCE", "JUSTID"].map(str::as_bytes);
            let names = [&group.name[..], &group.consumers[pending.consumer].name];
            self.command(Command::XClaim, names.into_iter().chain(options))?;
            self.end_if_full()?;
        }
        Ok(())
    }
}

/// Returns the IDs of a stream's entries in order, if it has pending entries.
fn entry_ids(stream: &Stream) -> Vec<StreamId> {
    let has_pending = stream.groups.iter().any(|group| !group.pending.is_empty());
    stream.entries.iter().take_while(|_| has_pending).map(|(id, _)| id).collect()
}

/// Whether XCLAIM can create a pending entry. It needs an owner, and the entry among `ids`.
fn can_be_claimed(pending: &StreamPending, ids: &[StreamId]) -> bool {
    let are_numbers_valid = i64::try_from(pending.deliveries | pending.delivered_ms).is_ok();
    !pending.is_released() && are_numbers_valid && ids.binary_search(&pending.id).is_ok()
}

/// Returns an upper bound on the bytes of what only RESTORE can give a stream: its groups, its consumers, and the pending
/// entries that cannot be claimed.
pub(super) fn skeleton_bytes(stream: &Stream) -> usize {
    let ids = entry_ids(stream);
    let of_group = |group: &StreamGroup| {
        let consumers: usize = group.consumers.iter().map(|consumer| HEAD_BYTES + consumer.name.len()).sum();
        let pending = group.pending.iter().filter(|pending| !can_be_claimed(pending, &ids)).count();
        HEAD_BYTES + group.name.len() + consumers + pending * PENDING_BYTES
    };
    HEAD_BYTES + stream.groups.iter().map(of_group).sum::<usize>()
}

#[cfg(test)]
pub(super) mod tests;
