//! Sends consecutive writes, with the reads between them, as one EXEC.
//!
//! An EXEC takes effect wholly and at one moment, which is more than a pipeline needs, but costs hardly more than its
//! commands would. In one slot it is one logged operation, and over several a transaction that joins a commit group.
//!
//! A pipeline must not meet the limits of a transaction, though. An EXEC that is refused has changed nothing, so its commands
//! are sent again in shorter ones, and at last one by one. Each then gets its own reply or error.

use super::gap::LONG_WAIT_US;
use super::{BATCH_BYTES_MAX, Entry, Kind};
use crate::multi::transaction::WRITING_EXEC;
use crate::session::{Handed, Pending};
use crate::{Answer, Args, ClientCommand, Host, PIPELINE_MAX, Session, Slots, Ticket};
use core::ops::Range;
use ringfort_resp::decode::split_whole;
use ringfort_resp::{Command, CommandSpec, ErrorClass, ReplyWriter, discard_cause, reply};
use ringfort_ring::Slot;
use ringfort_wire::monitored;
use ringfort_wire::script::CROSSES_SLOTS;

/// The commits that a transaction over several slots takes one after the other. Writes that need no more go one by one.
const TRANSACTION_COMMITS: usize = 3;
/// Most writes that go one by one if reads stand between them.
const SINGLE_WRITES_MAX: usize = 8;
/// Most reads in a row inside an EXEC. More are cheaper as a run of their own, which holds no keys.
const READS_BETWEEN_MAX: usize = 32;
/// Most commands of one EXEC, so that it can join a commit group.
const COMMANDS_MAX: usize = 4096;
/// An EXEC that is refused after so long is not tried again in halves, each of which could take as long, µs.
const SLOW_REFUSAL_US: u64 = 250_000;

const MALFORMED: &[u8] = b"-ERR a node sent a malformed reply\r\n";
const AMONG_UNKNOWN: &[u8] = b"-TRYAGAIN The read stands between writes that were not confirmed\r\n";

/// What the last EXECs of a session allow the next one.
#[derive(Debug)]
pub(super) struct Limit {
    /// Most entries. It halves when an EXEC is refused, and doubles with each step that succeeds.
    entries: usize,
    /// The last entry that must go alone.
    alone_through: Option<Ticket>,
    /// Whether a script among the next writes has needed more than its slot.
    has_crossed_slots: bool,
    /// The slot of the last step and its reply, if that was refused because memory is full.
    full: Option<(Slot, Vec<u8>)>,
}

impl Limit {
    /// Forgets what held only for a batch that has ended.
    pub(super) fn clear(&mut self) {
        self.full = None;
    }
}

impl Default for Limit {
    fn default() -> Self {
        Self { entries: PIPELINE_MAX, alone_through: None, has_crossed_slots: false, full: None }
    }
}

/// Entries that are in flight as one EXEC, under the ticket of the first.
#[derive(Debug)]
pub(crate) struct Joined {
    entries: Range<usize>,
    spec: &'static CommandSpec,
    slots: Slots,
    /// The ranges of the EXEC's arguments in the batch.
    args: [Range<usize>; 3],
    /// Whether the cluster is a cache that empties lost partitions.
    is_of_cache: bool,
    sent_us: u64,
    /// What the session keeps for the first entry itself.
    first: Option<Pending>,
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

/// Chooses between sending all `writes` as a transaction, and sending only the first ones, which share a slot.
fn cheapest_step(writes: &[Entry]) -> (&[Entry], Slots) {
    let is_write = |entry: &Entry| entry.kind != Kind::Read;
    let by_slot = || writes.chunk_by(Entry::shares_slot_with);
    let commits_of = |step: &[Entry]| if step[0].slots == Slots::Many { TRANSACTION_COMMITS } else { 1 };
    let commits: usize = by_slot().filter(|step| step.iter().any(is_write)).map(commits_of).sum();
    if commits > commits_max(writes.iter().filter(|entry| !is_write(entry)).count()) {
        return (writes, Slots::Many);
    }
    let last = by_slot().next().and_then(|step| step.iter().rposition(is_write)).unwrap_or(0);
    (&writes[..=last], writes[0].slots)
}

impl Session {
    /// Whether the write just decoded, which is in `slot`, is followed by reads and by so few writes that each goes alone. The
    /// reads then stay in the input, where a node's proxy port answers them from its replicas.
    pub(super) fn has_few_writes_ahead(&self, slot: Slot) -> bool {
        let input = self.input.undecoded();
        let (mut start, mut ranges) = (0, Vec::with_capacity(8));
        let (mut writes, mut reads, mut reads_in_a_row) = (1, 0, 0);
        while reads_in_a_row <= READS_BETWEEN_MAX
            && let Some(end) = split_whole(input, start, &mut ranges)
        {
            let arg = |i: usize| ranges.get(i).map_or(&[][..], |arg| &input[arg.clone()]);
            let is_read = matches!(arg(0), b"GET" | b"get")
                || ringfort_resp::commands::lookup(arg(0))
                    .is_some_and(|spec| !spec.is_write && spec.keys.first == 1);
            // A second write of the same slot can share the commit of the first.
            let is_in_slot = || self.connection.tags.slot_in(self.connection.database, arg(1)) == slot;
            if is_read {
                (reads, reads_in_a_row) = (reads + 1, reads_in_a_row + 1);
            } else if writes == commits_max(reads) || start == 0 && is_in_slot() {
                return false;
            } else {
                (writes, reads_in_a_row) = (writes + 1, 0);
            }
            start = end;
            ranges.clear();
        }
        reads != 0
    }

    /// Notes the `error` of a write that has gone alone, if it says that the write's partition is full.
    pub(super) fn notice_full_memory(&mut self, ticket: Ticket, error: &[u8]) {
        let batch = &mut self.batch;
        if let Some(&Entry { spec, kind: Kind::Write, slots: Slots::One(slot), .. }) =
            batch.position(ticket).map(|i| &batch.entries[i])
            && spec.may_need_memory()
            && !spec.command.is_script()
            && batch.sent < batch.entries.len()
            && ErrorClass::of_text(error) == (ErrorClass::OutOfMemory { is_undone: false })
        {
            batch.writes.full = Some((slot, [b"-", error].concat()));
        }
    }

    /// Refuses the next writes of a partition that has just been full, up to a command that could free memory. No EXEC with them
    /// would succeed, so each would take a commit of its own.
    pub(super) fn refuse_writes_of_full_partition(&mut self, host: &dyn Host) {
        let Some(((full, error), map)) = self.batch.writes.full.take().zip(host.map()) else { return };
        for index in self.batch.sent..self.batch.entries.len() {
            match self.batch.entries[index] {
                Entry { spec, kind: Kind::Read, .. } if !spec.is_write => {}
                Entry { ticket, spec, kind: Kind::Write, slots, .. }
                    if spec.may_need_memory() && !spec.command.is_script() =>
                {
                    if matches!(slots, Slots::One(slot) if map.partitions.of(slot) == map.partitions.of(full))
                        && !self.replies.is_answered(ticket)
                    {
                        self.answer(ticket, &error);
                    }
                }
                _ => break,
            }
        }
        // Those answers have passed for refusals of their own.
        self.batch.writes.full = None;
    }

    /// Joins the next entries into an EXEC; `None` if the first one goes alone.
    pub(super) fn join_writes(&mut self, host: &dyn Host) -> Option<Handed> {
        let (start, has_crossed_slots) =
            (self.batch.sent, core::mem::take(&mut self.batch.writes.has_crossed_slots));
        let (entries, limit) = (&self.batch.entries, &self.batch.writes);
        let first = &entries[start];
        if !matches!(first.kind, Kind::Write | Kind::Exec(_)) || Some(first.ticket) <= limit.alone_through {
            return None;
        }
        let (writes, slots) = cheapest_step(self.joinable_writes());
        let end = start + writes.len();
        let is_kept = may_be_split_later(first.spec, first.slots, host);
        if end == start + 1 && !is_kept {
            self.batch.writes.entries = PIPELINE_MAX.min(limit.entries + 1);
            return None;
        }
        let (ticket, is_write) = (first.ticket, writes.iter().any(|entry| entry.spec.is_write));
        let joined = Joined {
            entries: start..end,
            spec: if is_write { &WRITING_EXEC } else { Command::Exec.spec() },
            slots: if has_crossed_slots { Slots::Many } else { slots },
            args: [0..0, 0..0, first.bytes.start..entries[end - 1].bytes.end],
            is_of_cache: host.map().is_some_and(|map| map.empties_lost_partitions()),
            sent_us: self.connection.clients.now_us(),
            first: self.pending.remove(&ticket),
        };
        self.pending.insert(ticket, Pending::Joined(Box::new(joined)));
        self.batch.sent = end;
        Some(Handed::Joined(ticket))
    }

    /// The next entries that one EXEC can hold.
    fn joinable_writes(&self) -> &[Entry] {
        let entries = &self.batch.entries[self.batch.sent..];
        let first = &entries[0];
        // While memory is short, only a read that goes alone can wait for room for its reply.
        let entries_max = if self.memory.is_limited() { 1 } else { self.batch.writes.entries };
        let (mut end, mut commands) = (1, first.kind.commands());
        for (i, entry) in entries.iter().enumerate().take(entries_max).skip(1) {
            commands += entry.kind.commands();
            let fits = matches!(entry.kind, Kind::Read | Kind::Write | Kind::Exec(_))
                && entry.unsharded == first.unsharded
                && entry.bytes.end - first.bytes.start <= BATCH_BYTES_MAX
                && commands <= COMMANDS_MAX
                && i - end <= READS_BETWEEN_MAX
                && !self.replies.is_answered(entry.ticket);
            if !fits {
                break;
            }
            if entry.kind != Kind::Read {
                end = i + 1;
            }
        }
        &entries[..end]
    }

    /// Builds the host's command for the entries that are joined under this ticket.
    pub(crate) fn joined_command(&self, ticket: Ticket) -> Option<ClientCommand<'_>> {
        let Pending::Joined(joined) = self.pending.get(&ticket)? else { return None };
        let args = Args { is_batch: true, ..Args::from_ranges(&self.batch.bytes, &joined.args, 0) };
        Some(self.client_command(ticket, joined.spec, joined.slots, args))
    }

    /// Divides the reply to an EXEC among its entries, or lets them be sent again.
    pub(crate) fn answer_joined(&mut self, ticket: Ticket, mut joined: Joined, answer: &Answer<'_>) {
        self.pending.extend(joined.first.take().map(|first| (ticket, first)));
        // A session that has dropped its replies has dropped its batch too.
        if self.replies.is_answered(ticket) {
            return;
        }
        let answer = answer.bytes();
        if let Ok(Some((reply::Item::Array(_), head))) = reply::item(&answer, 0) {
            self.batch.writes.entries = PIPELINE_MAX.min(2 * self.batch.writes.entries);
            return self.answer_each(joined.entries, &answer[head..]);
        }
        let has_reads = self.batch.entries[joined.entries.clone()].iter().any(|entry| !entry.spec.is_write);
        // The silent partition may be needed by a read alone, or may count as lost by now.
        let fails_all = !has_reads && !joined.is_of_cache && self.connection.is_batched();
        // After a long wait the client has no time for another.
        let is_late = self.connection.clients.now_us() >= joined.sent_us + LONG_WAIT_US;
        match ErrorClass::of_cause(&String::from_utf8_lossy(&answer[answer.len().min(1)..])) {
            ErrorClass::OutcomeUnknown => self.fail_each(joined.entries, &answer),
            ErrorClass::ClusterDown if fails_all || is_late => self.fail_each(joined.entries, &answer),
            _ => self.retry_joined(&joined, &answer),
        }
    }

    /// Lets the entries of an EXEC that has changed nothing be sent again, in a way that avoids its `refusal`.
    fn retry_joined(&mut self, joined: &Joined, refusal: &[u8]) {
        let (batch, count) = (&mut self.batch, joined.entries.len());
        batch.sent = joined.entries.start;
        if refusal == CROSSES_SLOTS && joined.slots != Slots::Many {
            batch.writes.has_crossed_slots = true;
            return;
        }
        batch.writes.entries = (count / 2).max(1);
        let is_slow = self.connection.clients.now_us() >= joined.sent_us + SLOW_REFUSAL_US;
        if is_slow || count <= TRANSACTION_COMMITS || ErrorClass::of(refusal) == Some(ErrorClass::ClusterDown)
        {
            batch.writes.alone_through = Some(batch.entries[joined.entries.end - 1].ticket);
        }
    }

    /// Answers the entries of an EXEC with its error. A read cannot run again, because it could see the writes behind it.
    fn fail_each(&mut self, entries: Range<usize>, answer: &[u8]) {
        let error = discard_cause(answer).map_or_else(|| answer.to_vec(), |cause| [b"-", cause].concat());
        for i in entries {
            let Entry { ticket, spec, .. } = self.batch.entries[i];
            self.answer(ticket, if spec.is_write { &error } else { AMONG_UNKNOWN });
        }
    }

    /// Answers each entry from the front of the `elements` of an EXEC's reply.
    fn answer_each(&mut self, entries: Range<usize>, mut elements: &[u8]) {
        let mut array = Vec::new();
        for i in entries {
            let Entry { ticket, kind, .. } = self.batch.entries[i];
            let (all, count) = (elements, kind.commands());
            for _ in 0..count {
                elements =
                    elements.strip_prefix(crate::replies::OK).unwrap_or_else(|| monitored::split(elements).2);
            }
            match (&all[..all.len() - elements.len()], kind) {
                ([], _) => self.answer(ticket, MALFORMED),
                (own, Kind::Exec(_)) => {
                    array.clear();
                    ReplyWriter::new(&mut array, self.protocol()).array(count);
                    array.extend_from_slice(own);
                    self.answer(ticket, &array);
                }
                (own, _) => self.answer(ticket, own),
            }
        }
    }
}
