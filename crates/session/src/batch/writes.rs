//! Sends consecutive writes, with the reads between them, as one EXEC.
//!
//! An EXEC takes effect wholly and at one moment, which is more than a pipeline needs, but costs hardly more than its
//! commands would. In one partition it is one logged operation, and over several a transaction that joins a commit group.
//!
//! A pipeline must not meet the limits of a transaction, though. An EXEC that is refused has changed nothing, so its commands
//! are sent again in shorter ones, and at last one by one. Each then gets its own reply or error.

use super::gap::LONG_WAIT_US;
use super::units::{Units, slots_of};
use super::{BATCH_BYTES_MAX, Batch, Entry, Kind};
use crate::connection::Connection;
use crate::multi::transaction::WRITING_EXEC;
use crate::replies::ReplyQueue;
use crate::session::{Handed, Pending};
use crate::{Args, Host, PIPELINE_MAX, Slots, Ticket};
use core::ops::Range;
use ringfort_ordered::OrderedMap;
use ringfort_resp::decode::split_whole;
use ringfort_resp::{Command, CommandSpec, ErrorClass};
use ringfort_ring::Slot;

/// The commits that a distributed transaction takes one after the other. Writes that need no more go one by one.
const TRANSACTION_COMMITS: usize = 3;
/// Most writes that go one by one if reads stand between them.
const SINGLE_WRITES_MAX: usize = 8;
/// Most reads in a row inside an EXEC. More are cheaper as a run of their own, which holds no keys.
const READS_BETWEEN_MAX: usize = 32;
/// Most commands of one EXEC, so that it can join a commit group.
const COMMANDS_MAX: usize = 4096;
/// An EXEC that is refused after so long is not tried again in halves, each of which could take as long, µs.
const SLOW_REFUSAL_US: u64 = 250_000;

/// What the last EXECs of a session allow the next one.
#[derive(Debug)]
pub(super) struct Limit {
    /// Most entries. It halves when an EXEC is refused, and doubles with each step that succeeds.
    entries: usize,
    /// The last entry that must go alone.
    alone_through: Option<Ticket>,
    /// The slot of the last step and its reply, if that was refused because memory is full.
    pub(super) full: Option<(Slot, Vec<u8>)>,
}

impl Limit {
    /// Forgets what held only for a batch that has ended.
    pub(super) fn clear(&mut self) {
        self.full = None;
    }

    pub(super) fn widen(&mut self) {
        self.entries = PIPELINE_MAX.min(2 * self.entries);
    }
}

impl Default for Limit {
    fn default() -> Self {
        Self { entries: PIPELINE_MAX, alone_through: None, full: None }
    }
}

/// Entries that are in flight as one EXEC, under the ticket of the first.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(super) entries: Range<usize>,
    spec: &'static CommandSpec,
    slots: Slots,
    /// The ranges of the EXEC's arguments in the batch.
    args: [Range<usize>; 3],
    /// Whether the cluster is a cache that empties lost partitions.
    is_of_cache: bool,
    sent_us: u64,
    /// What the session keeps for the first entry itself.
    pub(super) first: Option<Pending>,
}

/// Whether a write must be kept, so that it can be split among its partitions once one of them counts as lost.
pub(super) fn may_be_split_later(spec: &CommandSpec, slots: Slots, host: &dyn Host) -> bool {
    slots == Slots::Many
        && matches!(spec.command, Command::MSet | Command::Del | Command::Unlink)
        && host.map().is_some_and(|map| map.empties_lost_partitions())
}

/// Most commits for which writes go one by one, if so many reads stand among them. A transaction would hold the keys of those
/// reads too, and costs more than a few writes in any case.
fn commits_max(reads: usize) -> usize {
    SINGLE_WRITES_MAX.min(TRANSACTION_COMMITS + reads)
}

/// Chooses between sending all `writes` as a transaction, and sending only the first ones, which one operation can hold.
fn cheapest_step(writes: &[Entry], units: Units) -> &[Entry] {
    let is_write = |entry: &Entry| entry.kind != Kind::Read;
    let by_unit = || writes.chunk_by(|one, other| units.join(one, other));
    let commits_of = |step: &[Entry]| units.unit_of(step[0].slots).map_or(TRANSACTION_COMMITS, |_| 1);
    let commits: usize = by_unit().filter(|step| step.iter().any(is_write)).map(commits_of).sum();
    if commits > commits_max(writes.iter().filter(|entry| !is_write(entry)).count()) {
        return writes;
    }
    &writes[..=by_unit().next().and_then(|step| step.iter().rposition(is_write)).unwrap_or(0)]
}

/// Whether the write just decoded, which is in `slot`, is followed in `input` by reads and by so few writes that each goes
/// alone. The reads then stay in the input, where a node's proxy port answers them from its replicas.
pub(super) fn has_few_writes_ahead(slot: Slot, input: &[u8], units: Units, connection: &Connection) -> bool {
    let (mut start, mut ranges) = (0, Vec::with_capacity(8));
    let (mut writes, mut reads, mut reads_in_a_row) = (1, 0, 0);
    while reads_in_a_row <= READS_BETWEEN_MAX
        && let Some(end) = split_whole(input, start, &mut ranges)
    {
        let arg = |i: usize| ranges.get(i).map_or(&[][..], |arg| &input[arg.clone()]);
        let is_read = matches!(arg(0), b"GET" | b"get")
            || ringfort_resp::commands::lookup(arg(0))
                .is_some_and(|spec| !spec.is_write && spec.keys.first == 1);
        // A second write can share the commit of the first, unless a read of another partition stands between them.
        let unit_of = |slot| units.unit_of(Slots::One(slot));
        let is_in_unit = || unit_of(connection.tags.slot_in(connection.database, arg(1))) == unit_of(slot);
        if is_read {
            (reads, reads_in_a_row) = (reads + 1, reads_in_a_row + 1);
        } else if writes == commits_max(reads) || units.are_one() || start == 0 && is_in_unit() {
            return false;
        } else {
            (writes, reads_in_a_row) = (writes + 1, 0);
        }
        start = end;
        ranges.clear();
    }
    reads != 0
}

impl Batch {
    /// Notes the `error` of a write that has gone alone, if it says that the write's partition is full.
    pub(super) fn notice_full_memory(&mut self, ticket: Ticket, error: &[u8]) {
        if let Some(&Entry { spec, kind: Kind::Write, slots: Slots::One(slot), .. }) =
            self.position(ticket).map(|i| &self.entries[i])
            && spec.may_need_memory()
            && !spec.command.is_script()
            && self.sent < self.entries.len()
            && ErrorClass::of_text(error) == (ErrorClass::OutOfMemory { is_undone: false })
        {
            self.writes.full = Some((slot, [b"-", error].concat()));
        }
    }

    /// Joins the next entries into an EXEC; `None` if the first one goes alone, or starts a run of reads.
    pub(super) fn join(
        &mut self,
        replies: &ReplyQueue,
        pending: &mut OrderedMap<Ticket, Pending>,
        is_limited: bool,
        connection: &Connection,
        host: &dyn Host,
    ) -> Option<Handed> {
        let start = self.sent;
        if Some(self.entries[start].ticket) <= self.writes.alone_through {
            return None;
        }
        // While memory is short, only a read that goes alone can wait for room for its reply.
        let entries_max = if is_limited { 1 } else { self.writes.entries };
        let writes = match self.entries[start].kind {
            Kind::Write | Kind::Exec(_) => {
                cheapest_step(self.joinable_writes(replies, entries_max), Units::of(host))
            }
            Kind::Read => {
                let count = self.contended_reads(entries_max, replies)?;
                &self.entries[start..start + count]
            }
            Kind::ReadOfAll | Kind::Alone => return None,
        };
        let (entries, limit) = (&self.entries, &self.writes);
        let first = &entries[start];
        let end = start + writes.len();
        let is_kept = may_be_split_later(first.spec, first.slots, host);
        if end == start + 1 && !is_kept {
            self.writes.entries = PIPELINE_MAX.min(limit.entries + 1);
            return None;
        }
        let (ticket, is_write) = (first.ticket, writes.iter().any(|entry| entry.spec.is_write));
        let joined = Joined {
            entries: start..end,
            spec: if is_write { &WRITING_EXEC } else { Command::Exec.spec() },
            slots: slots_of(writes),
            args: [0..0, 0..0, first.bytes.start..entries[end - 1].bytes.end],
            is_of_cache: host.map().is_some_and(|map| map.empties_lost_partitions()),
            sent_us: connection.clients.now_us(),
            first: pending.remove(&ticket),
        };
        pending.insert(ticket, Pending::Joined(Box::new(joined)));
        self.sent = end;
        Some(Handed::Joined(ticket))
    }

    /// The next entries that one EXEC can hold.
    fn joinable_writes(&self, replies: &ReplyQueue, entries_max: usize) -> &[Entry] {
        let entries = &self.entries[self.sent..];
        let first = &entries[0];
        let (mut end, mut commands) = (1, first.kind.commands());
        for (i, entry) in entries.iter().enumerate().take(entries_max).skip(1) {
            commands += entry.kind.commands();
            let fits = matches!(entry.kind, Kind::Read | Kind::Write | Kind::Exec(_))
                && entry.unsharded == first.unsharded
                && !entry.must_lead
                && entry.bytes.end - first.bytes.start <= BATCH_BYTES_MAX
                && commands <= COMMANDS_MAX
                && i - end <= READS_BETWEEN_MAX
                && !replies.is_answered(entry.ticket);
            if !fits {
                break;
            }
            if entry.kind != Kind::Read {
                end = i + 1;
            }
        }
        &entries[..end]
    }

    /// Lets the entries of an EXEC that has failed with `answer` be sent again, if that is safe and in time. Returns
    /// whether it does.
    pub(super) fn retries_joined(&mut self, joined: &Joined, answer: &[u8], connection: &Connection) -> bool {
        let has_reads = self.entries[joined.entries.clone()].iter().any(|entry| !entry.spec.is_write);
        // The silent partition may be needed by a read alone, or may count as lost by now.
        let fails_all = !has_reads && !joined.is_of_cache && connection.is_batched();
        // After a long wait the client has no time for another.
        let is_late = connection.clients.now_us() >= joined.sent_us + LONG_WAIT_US;
        match ErrorClass::of_cause(&String::from_utf8_lossy(&answer[answer.len().min(1)..])) {
            ErrorClass::OutcomeUnknown => false,
            ErrorClass::ClusterDown if fails_all || is_late => false,
            _ => {
                self.retry_joined(joined, answer, connection);
                true
            }
        }
    }

    /// Lets the entries of an EXEC that has changed nothing be sent again, in a way that avoids its `refusal`.
    fn retry_joined(&mut self, joined: &Joined, refusal: &[u8], connection: &Connection) {
        let count = joined.entries.len();
        self.sent = joined.entries.start;
        self.writes.entries = (count / 2).max(1);
        let is_slow = connection.clients.now_us() >= joined.sent_us + SLOW_REFUSAL_US;
        if is_slow || count <= TRANSACTION_COMMITS || ErrorClass::of(refusal) == Some(ErrorClass::ClusterDown)
        {
            self.writes.alone_through = Some(self.entries[joined.entries.end - 1].ticket);
        }
    }

    /// The parts of the host's command for joined entries.
    pub(crate) fn joined_command<'a>(
        &'a self,
        joined: &'a Joined,
    ) -> (&'static CommandSpec, Slots, Args<'a>) {
        let args = Args { is_batch: true, ..Args::from_ranges(&self.bytes, &joined.args, 0) };
        (joined.spec, joined.slots, args)
    }
}
