//! Serialises streams for DUMP and rebuilds them for RESTORE, in pieces so that the work can pause.

use ringfort_rdb::payload::StreamPieces;
use ringfort_rdb::stream::Piece;
use ringfort_rdb::write::file::Format;
use ringfort_rdb::write::{self, stream as form};
use ringfort_rdb::{PayloadError, ReadError, StreamEntries, StreamPending, Texts};
use ringfort_resp::Rules;

use super::StreamError;
use crate::{
    MADE_BYTES_MAX, VALUE_BYTES_MAX,
    commands::{Done, Encoding},
    error::CommandError,
    task::{BYTES_PER_STEP, CHANGE, Call, Pace, Pause, SEARCH},
    types::{
        element::Digits,
        stream::{Consumer, Entry, Group, Groups, Pending, Stream, StreamId},
    },
};

/// Maximum number of entries that are serialised in one batch.
const BATCH_LEN: usize = 100;
/// Size in bytes at which a batch ends early.
const BATCH_BYTES: u64 = 16 << 10;
/// Payload bytes that are read in one step. The rate is low because they may be compressed, or hold only deleted
/// entries.
const READ_BYTES_PER_STEP: usize = 8;

const INCONSISTENT: CommandError = CommandError::Payload(PayloadError::Value(ReadError::Damaged("a stream")));

/// Serialises a stream as its RDB type code and content.
///
/// # Errors
/// The payload does not fit in a reply.
pub(in crate::commands) async fn serialize(
    stream: &Stream,
    encoding: Encoding,
    pace: &mut Pace,
) -> Result<Vec<u8>, CommandError> {
    pace.expect(stream.sum().len as usize * SEARCH).await;
    let (mut out, mut blocks) =
        (encoding.buffer((stream.sum().len as usize, stream.sum().bytes as usize)), 0);
    let mut entries = stream.entries.entries_at(0).peekable();
    while entries.peek().is_some() {
        let (mut batch, mut bytes) = (StreamEntries::default(), 0);
        while let Some(entry) = entries.next_if(|_| batch.len() < BATCH_LEN && bytes < BATCH_BYTES) {
            let mut texts = Texts::default();
            entry
                .fields()
                .1
                .flat_map(<[_; 2]>::from)
                .for_each(|it| texts.push(it.text(&mut Digits::default())));
            batch.push(entry.id, &texts);
            bytes += entry.sum().bytes;
        }
        blocks += write::stream::blocks(&batch, encoding.backlen(), &mut out);
        spend(encoding, &out, batch.len() * SEARCH + bytes as usize / BYTES_PER_STEP, pace)?.await;
    }
    // The number of blocks is known only now, so the header is inserted in front of them.
    let has_released = stream.groups.has_released() && keeps_released(encoding);
    let has_active_times = stream.groups.has_consumers() || stream.groups.has_released();
    let has_active_times = has_active_times && !matches!(encoding, Encoding::File(Format::Common, _));
    let mut head = vec![if has_released { form::CODE_WITH_RELEASED } else { form::code(has_active_times) }];
    write::len(blocks, &mut head);
    out.splice(..0, head);
    form::counters(
        stream.len(),
        [stream.last_id, stream.first_id(), stream.max_deleted_id],
        stream.entries_added,
        &mut out,
    );
    let (len, groups) = stream.groups.all();
    write::len(len as u64, &mut out);
    for (name, group) in groups {
        form::group(name, group.last_id, group.entries_read, &mut out);
        spend(encoding, &out, 4 * SEARCH, pace)?.await;
        serialize_group(&stream.groups, &group, encoding, &mut out, pace).await?;
        if has_released {
            serialize_released(&stream.groups, &group, encoding, &mut out, pace).await?;
        }
    }
    if has_released {
        form::no_producers(&mut out);
    }
    Ok(out)
}

/// Whether a pending entry needs no consumer.
fn keeps_released(encoding: Encoding) -> bool {
    matches!(encoding, Encoding::Payload | Encoding::Effect | Encoding::File(Format::RedisFrom8_8, _))
}

async fn serialize_group(
    groups: &Groups,
    group: &Group,
    encoding: Encoding,
    out: &mut Vec<u8>,
    pace: &mut Pace,
) -> Done {
    let (len, all) = groups.pending_from(group, None, StreamId::MIN);
    write::len(len as u64, out);
    for pending in all {
        form::pending(pending.id, pending.delivered_ms, pending.deliveries, out);
        spend(encoding, out, 1, pace)?.await;
    }
    let owner = if keeps_released(encoding) { None } else { owner_of_released(groups, group) };
    let (len, consumers) = groups.consumers(group);
    write::len(len as u64 + u64::from(owner.is_some()), out);
    for (name, consumer) in consumers.chain(owner.as_deref().map(|name| (name, Consumer::NOBODY))) {
        match encoding {
            Encoding::File(Format::Common, _) => form::consumer_of_7_0(name, consumer.seen_ms, out),
            _ => form::consumer(name, consumer.seen_ms, consumer.active_ms, out),
        }
        spend(encoding, out, 2 * SEARCH, pace)?.await;
        serialize_owned(groups, group, &consumer, encoding, out, pace).await?;
    }
    Ok(())
}

/// The name of a consumer that the group does not have, if the group has released entries. Only Redis 8.8 reads a pending
/// entry without a consumer, so a file gives them to that one.
fn owner_of_released(groups: &Groups, group: &Group) -> Option<Vec<u8>> {
    let (released, _) = groups.pending_from(group, Some(&Consumer::NOBODY), StreamId::MIN);
    let numbered = (2_u64..).map(|number| format!("released-{number}"));
    let mut names = ["released".to_owned()].into_iter().chain(numbered).map(String::into_bytes);
    (released != 0).then(|| names.find(|name| groups.consumer(group, name).is_none()))?
}

/// Writes the IDs of a consumer's pending entries.
async fn serialize_owned(
    groups: &Groups,
    group: &Group,
    consumer: &Consumer,
    encoding: Encoding,
    out: &mut Vec<u8>,
    pace: &mut Pace,
) -> Done {
    let (len, owned) = groups.pending_from(group, Some(consumer), StreamId::MIN);
    write::len(len as u64, out);
    for pending in owned {
        out.extend_from_slice(&pending.id.to_be_bytes());
        spend(encoding, out, SEARCH, pace)?.await;
    }
    Ok(())
}

/// Writes the IDs of a group's released entries, in the order of their release.
async fn serialize_released(
    groups: &Groups,
    group: &Group,
    encoding: Encoding,
    out: &mut Vec<u8>,
    pace: &mut Pace,
) -> Done {
    let (len, released) = groups.pending_from(group, Some(&Consumer::NOBODY), StreamId::MIN);
    write::len(len as u64, out);
    let (start, mut order) = (out.len(), Vec::with_capacity(len));
    for pending in released {
        order.push((pending.serial, pending.id));
        out.extend_from_slice(&pending.id.to_be_bytes());
        spend(encoding, out, SEARCH, pace)?.await;
    }
    // Feature levels without serial numbers never get here, and so are charged as before.
    if !order.is_sorted() {
        pace.sort(&mut order, 0, Ord::cmp).await;
        out.truncate(start);
        for (_, id) in order {
            out.extend_from_slice(&id.to_be_bytes());
            pace.spend(1).await;
        }
    }
    Ok(())
}

fn spend(encoding: Encoding, out: &[u8], steps: usize, pace: &mut Pace) -> Result<Pause, CommandError> {
    encoding.check_len(out).map(|()| pace.spend(steps))
}

/// Rebuilds a stream from the pieces of a payload.
///
/// # Errors
/// The payload is damaged or too large, or breaks an invariant of streams.
pub(in crate::commands) async fn deserialize(
    pieces: StreamPieces<'_>,
    rules: Rules,
    bytes_max: usize,
    call: &mut Call<'_>,
) -> Result<Stream, CommandError> {
    let mut builder = Builder { rules, ..Builder::default() };
    if let Err(error) = builder.add_all(pieces, bytes_max, &mut call.pace).await {
        // The partial stream may be large, so free it incrementally instead of dropping it here.
        call.garbage.push(builder.stream.into_body());
        return Err(error);
    }
    Ok(builder.stream)
}

/// A stream that is being restored.
#[derive(Default)]
struct Builder {
    stream: Stream,
    /// The rules of the command.
    rules: Rules,
    /// The group to which the next pieces belong.
    group: Option<Group>,
    /// Number of the consumer to which the next owned IDs belong.
    consumer: u64,
    /// Number of pending entries that have not been listed as owned or as released yet. Must be 0 at the end.
    unowned: u64,
}

impl Builder {
    async fn add_all(&mut self, mut pieces: StreamPieces<'_>, bytes_max: usize, pace: &mut Pace) -> Done {
        pieces.derive_entries_read(self.rules.derives_stream_lag());
        let (mut memory, mut left) = (Vec::new(), pieces.bytes_left());
        while let Some(piece) = pieces.next() {
            match piece? {
                Piece::Entries(entries) => {
                    for (id, texts) in entries.iter() {
                        let entry = Entry::new(id, texts, &mut memory).ok_or(StreamError::EntryTooLarge)?;
                        self.stream.push(&entry);
                        pace.spend(CHANGE + entry.sum().bytes as usize / BYTES_PER_STEP).await;
                    }
                }
                Piece::Owned(id) if pieces.is_at_released() => {
                    let serial = self.stream.groups.next_serial(self.rules);
                    self.assign(id, Consumer::NOBODY.number, serial).ok_or(INCONSISTENT)?;
                }
                other => self.add(other).ok_or(INCONSISTENT)?,
            }
            if self.stream.logical_bytes() > MADE_BYTES_MAX.min(bytes_max) as u64 {
                return Err(CommandError::RestoreTooLarge);
            }
            pace.spend(2 * CHANGE + (left - pieces.bytes_left()) / READ_BYTES_PER_STEP).await;
            left = pieces.bytes_left();
        }
        if self.unowned == 0 && self.stream.is_consistent() { Ok(()) } else { Err(INCONSISTENT) }
    }

    /// Adds a piece that follows the entries. Returns `None` if it contradicts the earlier pieces.
    fn add(&mut self, piece: Piece) -> Option<()> {
        let (stream, check) = (&mut self.stream, |holds: bool| holds.then_some(()));
        let groups = &mut stream.groups;
        match piece {
            Piece::Entries(_) => return None,
            Piece::Counters { last_id, max_deleted_id, entries_added } => {
                (stream.last_id, stream.max_deleted_id, stream.entries_added) =
                    (last_id, max_deleted_id, entries_added);
            }
            Piece::Group(group) => {
                check(group.name.len() <= VALUE_BYTES_MAX && groups.group(&group.name).is_none())?;
                self.group = Some(groups.add_group(&group.name, group.last_delivered_id, group.entries_read));
            }
            Piece::Pending(StreamPending { id, delivered_ms, deliveries, .. }) => {
                // The owner is not known until the group's consumers list their entries.
                let pending = Pending::new(id, Consumer::NOBODY.number, delivered_ms, deliveries, 0);
                check(groups.put_pending(&self.group?, &pending).is_none())?;
                self.unowned += 1;
            }
            Piece::Consumer(read) => {
                let consumer = Consumer { active_ms: read.active_ms, ..groups.new_consumer(read.seen_ms) };
                check(
                    read.name.len() <= VALUE_BYTES_MAX
                        && groups.put_consumer(&self.group?, &read.name, &consumer),
                )?;
                self.consumer = consumer.number;
            }
            Piece::Owned(id) => self.assign(id, self.consumer, 0)?,
        }
        Some(())
    }

    /// Gives a pending entry its owner. Returns `None` if the entry is unknown or has an owner already.
    fn assign(&mut self, id: StreamId, consumer: u64, serial: u64) -> Option<()> {
        let (groups, group) = (&mut self.stream.groups, self.group?);
        let pending = groups.pending(&group, id).filter(Pending::is_released)?;
        groups.put_pending(
            &group,
            &Pending::new(id, consumer, pending.delivered_ms, pending.deliveries, serial),
        );
        self.unowned = self.unowned.checked_sub(1)?;
        Some(())
    }
}
