//! One call of SCAN in a sharded database, which goes on through the partitions until it has examined COUNT keys.
//!
//! A proxy runs it over all partitions, and a node over those that it leads:
//!
//! 1. Scan the cursor's partition. In a large database the call usually ends there.
//! 2. If that partition ends first, ask several of the next ones for their sizes, all at once.
//! 3. Scan as many of them as hold the remaining keys, all at once. Empty ones need no request. If keys still remain,
//!    go back to step 2, with more partitions.
//!
//! So an empty database of 64 partitions takes three round trips, and a call examines about COUNT keys, or at most twice
//! as many, whatever its MATCH. Skipping a partition that was empty is correct, because a key that exists throughout a
//! scan would have been counted.
//!
//! Partitions take and return full cursors. Only the client's cursor is [shortened](CursorFormat).

use ringfort_resp::scan::{BATCH_BYTES_MAX, COUNT_MAX, CursorFormat};
use ringfort_resp::{Command, Cursor, Protocol, ReplyWriter, ScanArgs, Scope, parse_i64, reply};
use ringfort_ring::{PartitionCount, PartitionId, Slot, unsharded_slot};
use ringfort_session::{ClientCommand, encode_command};
use ringfort_wire::ClusterMap;
use std::collections::VecDeque;

/// Number of partitions whose sizes a call asks for at first. It is small, because one of them usually has enough keys.
const FIRST_WINDOW: usize = 8;
/// Most partitions that a call asks at once. It bounds the replies that the call holds.
const WINDOW_MAX: usize = 64;
/// Bytes of a TYPE argument that are passed on. No type has so long a name, so a longer one still matches nothing.
const TYPE_BYTES_MAX: usize = 32;
const MALFORMED: &[u8] = b"-ERR the partitions' replies do not fit together\r\n";

/// What the host must do next for a [`Scan`].
#[derive(Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// Execute each encoded read on its partition, and pass the reply to [`Scan::answer`] with the index in this list.
    Read(Vec<(PartitionId, Vec<u8>)>),
    /// Send this reply to the client. The call is over.
    Reply(Vec<u8>),
}

/// A partition that the current step has asked.
#[derive(Debug)]
struct Part {
    partition: PartitionId,
    /// The number of keys that the partition had when it was counted; 0 if it has not been.
    size: u64,
    /// The partition's reply; empty until it arrives.
    reply: Vec<u8>,
}

/// The state of one call of SCAN.
#[derive(Debug)]
pub struct Scan {
    /// The MATCH and TYPE options.
    filters: Vec<Vec<u8>>,
    protocol: Protocol,
    database: u8,
    format: CursorFormat,
    partitions: PartitionCount,
    /// The partitions that have not been scanned to their end, in order.
    ahead: VecDeque<PartitionId>,
    /// The full number of the cursor up to which the keys have been examined.
    cursor: u64,
    /// The cursor with which the call started.
    start: u64,
    /// How many more keys to examine.
    left: u64,
    /// The keys found so far, encoded.
    keys: Vec<u8>,
    key_count: usize,
    /// Number of partitions to count next.
    window: usize,
    /// The command of the current step: SCAN or DBSIZE.
    asked: Command,
    parts: Vec<Part>,
    missing: usize,
}

impl Scan {
    /// Whether a command must be executed by a `Scan`. The SCAN of an unsharded database is an ordinary read.
    #[inline]
    pub fn is_for(command: &ClientCommand<'_>) -> bool {
        command.spec.scope == Scope::Cursor && unsharded_slot(command.database()).is_none()
    }

    /// Starts a call over the partitions that `is_served` accepts, and returns it with its first step.
    pub fn start(
        command: &ClientCommand<'_>,
        map: &ClusterMap,
        is_served: impl Fn(PartitionId) -> bool,
    ) -> (Self, ScanStep) {
        let args: Vec<_> = command.args.rest().collect();
        // The session has already refused malformed arguments.
        let empty = ScanArgs { cursor: None, count: 1, pattern: None, type_name: None };
        let mut scan = Self::new(&ScanArgs::parse(&args).unwrap_or(empty), map, is_served);
        (scan.protocol, scan.database) = (command.protocol, command.database());
        let step = scan.first_step();
        (scan, step)
    }

    fn new(args: &ScanArgs<'_>, map: &ClusterMap, is_served: impl Fn(PartitionId) -> bool) -> Self {
        // In an unsharded cluster a cursor must be the same as in MULTI and scripts, which get it from the partition.
        let is_sharded = map.implied_tags().is_sharded();
        let format = if is_sharded { CursorFormat::SHORT } else { CursorFormat::FULL };
        let partitions = map.partitions;
        let cursor = args.cursor.and_then(|sent| format.decode(sent));
        let first = cursor.map_or_else(|| partitions.get(), |cursor| partitions.of(Slot(cursor.slot())).0);
        let pattern = args.pattern.map(|pattern| [&b"match"[..], pattern]);
        let type_name = args.type_name.map(|name| [&b"type"[..], &name[..name.len().min(TYPE_BYTES_MAX)]]);
        let start = cursor.map_or(0, Cursor::number);
        Self {
            filters: pattern.into_iter().chain(type_name).flatten().map(<[u8]>::to_vec).collect(),
            protocol: Protocol::Resp2,
            database: 0,
            format,
            partitions,
            ahead: (first..partitions.get()).map(PartitionId).filter(|p| is_served(*p)).collect(),
            cursor: start,
            start,
            left: args.count.min(COUNT_MAX),
            keys: Vec::new(),
            key_count: 0,
            window: FIRST_WINDOW,
            asked: Command::Scan,
            parts: Vec::new(),
            missing: 0,
        }
    }

    fn first_step(&mut self) -> ScanStep {
        match self.ahead.front() {
            Some(&partition) => self.scan(vec![Part { partition, size: 0, reply: Vec::new() }]),
            None => self.finish(),
        }
    }

    /// Takes the reply to read number `part` of the last step. Each read must be answered once.
    /// Returns the next step once all are.
    pub fn answer(&mut self, part: usize, reply: &[u8]) -> Option<ScanStep> {
        self.parts.get_mut(part)?.reply = reply.to_vec();
        self.missing -= 1;
        if self.missing != 0 {
            return None;
        }
        let parts = core::mem::take(&mut self.parts);
        Some(if self.asked == Command::Scan { self.take_batches(parts) } else { self.take_sizes(parts) })
    }

    /// Ends the call in place of a further `step`, if the map now has other `partitions`. The cursor names a slot, so the
    /// client's next call goes on there.
    pub(crate) fn end_if_split(&self, step: ScanStep, partitions: PartitionCount) -> ScanStep {
        match step {
            ScanStep::Read(_) if partitions != self.partitions => self.finish(),
            step => step,
        }
    }

    /// The memory of the keys and replies so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.keys.capacity() + self.parts.iter().map(|part| part.reply.len()).sum::<usize>()
    }

    /// Joins the batches in the order of the partitions, up to the first that has not reached its partition's end.
    fn take_batches(&mut self, parts: Vec<Part>) -> ScanStep {
        for Part { partition, size, reply } in parts {
            let Some((next, count, keys)) = parse_batch(&reply) else { return self.fail(&reply) };
            self.keys.extend_from_slice(keys);
            self.key_count += count;
            self.left = self.left.saturating_sub(size.max(count as u64));
            // The later batches are dropped here, because the next call returns their keys.
            if next != self.end_of(partition) {
                self.cursor = next;
                return self.finish();
            }
            self.pass_partition();
            if BATCH_BYTES_MAX <= self.keys.len() {
                return self.finish();
            }
        }
        self.count()
    }

    /// Chooses the partitions that hold the remaining keys, and scans them.
    fn take_sizes(&mut self, parts: Vec<Part>) -> ScanStep {
        let (mut chosen, mut sum) = (Vec::new(), 0);
        for Part { partition, reply, .. } in parts {
            let size = reply::integer(&reply).and_then(|size| u64::try_from(size).ok());
            match size {
                None if chosen.is_empty() => return self.fail(&reply),
                None => {
                    // End the call before the failed partition, instead of waiting for it a second time.
                    self.window = 0;
                    break;
                }
                Some(0) if chosen.is_empty() => self.pass_partition(),
                // Forget an empty partition between two chosen ones. The cursor passes it when it reaches the next.
                Some(0) => self.ahead.retain(|other| *other != partition),
                Some(size) => {
                    chosen.push(Part { partition, size, reply: Vec::new() });
                    sum = size.saturating_add(sum);
                    if self.left <= sum {
                        break;
                    }
                }
            }
        }
        if chosen.is_empty() { self.count() } else { self.scan(chosen) }
    }

    /// Asks the next partitions for their sizes, or ends the call if it has done enough.
    fn count(&mut self) -> ScanStep {
        if self.left == 0 || self.window == 0 || self.ahead.is_empty() {
            return self.finish();
        }
        let next = self.ahead.iter().take(core::mem::replace(&mut self.window, WINDOW_MAX));
        let parts: Vec<_> = next.map(|&partition| Part { partition, size: 0, reply: Vec::new() }).collect();
        let db_size = encode_command(Command::DbSize, self.protocol, self.database, &[]);
        let reads = parts.iter().map(|part| (part.partition, db_size.clone())).collect();
        (self.asked, self.missing, self.parts) = (Command::DbSize, parts.len(), parts);
        ScanStep::Read(reads)
    }

    /// Asks each partition for as many keys as remain after those before it.
    fn scan(&mut self, parts: Vec<Part>) -> ScanStep {
        let (mut reads, mut left) = (Vec::new(), self.left);
        for part in &parts {
            let [cursor, count] =
                [self.cursor.max(self.start_of(part.partition)), left].map(|n| n.to_string());
            let mut args = vec![cursor.as_bytes(), b"count", count.as_bytes()];
            args.extend(self.filters.iter().map(Vec::as_slice));
            reads.push((part.partition, encode_command(Command::Scan, self.protocol, self.database, &args)));
            left = left.saturating_sub(part.size);
        }
        (self.asked, self.missing, self.parts) = (Command::Scan, parts.len(), parts);
        ScanStep::Read(reads)
    }

    /// Moves the cursor to the start of the next partition that is ahead, or to 0 after the last.
    fn pass_partition(&mut self) {
        self.ahead.pop_front();
        self.cursor = self.ahead.front().map_or(0, |partition| self.start_of(*partition));
    }

    fn start_of(&self, partition: PartitionId) -> u64 {
        Cursor::slot_start(self.partitions.slots(partition).0.0).number()
    }

    /// The cursor that follows a partition's last key. It is 0 for the last partition.
    fn end_of(&self, partition: PartitionId) -> u64 {
        Cursor::slot_start(self.partitions.slots(partition).1.0 + 1).number()
    }

    /// Ends the call at a partition that has failed. The client gets the error only if the cursor has not moved, and
    /// otherwise meets it in its next call.
    fn fail(&self, reply: &[u8]) -> ScanStep {
        if self.cursor != self.start {
            return self.finish();
        }
        ScanStep::Reply(if reply.starts_with(b"-") { reply } else { MALFORMED }.to_vec())
    }

    fn finish(&self) -> ScanStep {
        let cursor = if self.ahead.is_empty() { 0 } else { self.format.encode(self.cursor) };
        let mut reply = Vec::with_capacity(self.keys.len() + 40);
        let mut out = ReplyWriter::new(&mut reply, self.protocol);
        out.array(2);
        out.bulk(cursor.to_string().as_bytes());
        out.array(self.key_count);
        out.raw(&self.keys);
        ScanStep::Reply(reply)
    }
}

/// Splits a partition's reply to SCAN into its cursor, the number of its keys, and those keys as they are encoded. Returns `None`
/// for any other reply.
fn parse_batch(batch: &[u8]) -> Option<(u64, usize, &[u8])> {
    let [cursor, keys] = reply::array_elements(batch)?[..] else { return None };
    let (reply::Item::Array(count), start) = reply::item(keys, 0).ok()?? else { return None };
    Some((parse_i64(reply::bulk_content(cursor)?)?.try_into().ok()?, count, &keys[start..]))
}

#[cfg(test)]
mod tests;
