//! Executes the writes of a committed transaction.
//!
//! Their `Try` has met no limit, and they now find the same keys under the same conditions. So nothing here can fail, and
//! nothing is checked or undone. The same holds for a [batch](super::batches) with shared holds, which has had no `Try`, and
//! whose replies are therefore collected.

use super::Conditions;
use super::queues::Grant;
use crate::shard::machine::prefetch::PrefetchedCommands;
use crate::shard::machine::script::Scripts;
use crate::shard::machine::transaction::{COMMAND_STEPS, apply_one};
use crate::shard::machine::{PartitionMachine, REPLY_GONE, SLICES_PER_TURN, costs, follow_stamp, parse};
use crate::shard::reads::BYTES_PER_STEP;
use bytes::Bytes;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_store::{ApplyContext, KeyLocation, Store, Task};
use ringfort_wire::distributed::{StepAnswer, Write, WriteSource, Writes};
use ringfort_wire::request::CommandBody;
use ringfort_wire::stamp::Stamp;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Takes the place of a read's reply for which the partition has no room. It is no `TRYAGAIN`, for which a library would resend
/// the writes beside it.
const KEYS_HAVE_GROWN: &str =
    "ERR the key has grown too large for this pipeline or transaction: send the read again";

/// The conditions of an attempt's granted holds.
pub(super) struct Grants {
    first: Conditions,
    /// The further holds, with their numbers.
    further: Vec<(u8, Conditions)>,
}

impl Grants {
    /// Collects the conditions of `grants`; `None` if there is no grant.
    pub(super) fn of<'a>(mut grants: impl Iterator<Item = Grant<'a>>) -> Option<Self> {
        let first = grants.next()?.conditions;
        Some(Self { first, further: grants.map(|grant| (grant.number, grant.conditions)).collect() })
    }

    /// The conditions under which `write` was tried.
    fn of_write(&self, write: &Write<'_>) -> Conditions {
        let further = self.further.iter().find(|(number, _)| *number == write.hold);
        further.map_or(self.first, |(_, conditions)| *conditions)
    }
}

/// The replies of a batch.
pub(super) struct Replies {
    /// Empty if nobody needs them.
    array: Vec<u8>,
    /// The number of leading writes that are none of the batch's commands.
    skipped: usize,
    bytes_max: usize,
}

impl Replies {
    /// Prepares for the replies to `count` commands, or for none.
    pub(super) fn new(count: Option<usize>, skipped: usize, bytes_max: usize) -> Self {
        let mut array = Vec::new();
        count.into_iter().for_each(|count| ReplyWriter::new(&mut array, Protocol::Resp2).array(count));
        Self { array, skipped, bytes_max }
    }

    fn push(&mut self, write: &Write<'_>, reply: &[u8]) {
        if self.array.is_empty() || self.skipped != 0 {
            self.skipped = self.skipped.saturating_sub(1);
        } else if self.array.len() + reply.len() <= self.bytes_max || reply.len() <= KEYS_HAVE_GROWN.len() {
            self.array.extend_from_slice(reply);
        } else {
            let is_read = matches!(write.source, WriteSource::Command(command) if parse(command).is_some_and(|(_, name, _)| !name.spec().is_write));
            ReplyWriter::new(&mut self.array, Protocol::Resp2).error(if is_read {
                KEYS_HAVE_GROWN
            } else {
                REPLY_GONE
            });
        }
    }
}

/// The progress of a `Run` through its writes.
struct Progress {
    granted: Grants,
    present: Conditions,
    scripts: Scripts,
    differing_writes: Arc<AtomicU64>,
    /// Steps per slice.
    steps: usize,
    /// Encoded size of the writes that are finished.
    done_bytes: usize,
    /// The next write, if it has started and needs more turns.
    running: Option<Task>,
    prefetched: PrefetchedCommands,
    /// Reusable buffer for the reply of one write.
    reply: Vec<u8>,
    /// `None` if the writes were tried.
    replies: Option<Replies>,
}

impl PartitionMachine {
    /// Executes `writes` under the conditions of their holds. If they need more turns, returns a task that ends with `answer`.
    pub(super) fn execute_writes(
        &mut self,
        granted: Grants,
        writes: Writes<'_>,
        answer: StepAnswer<'static>,
        steps: usize,
    ) -> Option<Task> {
        let writes = self.use_sequence_numbers(writes);
        self.execute_all(granted, writes, None, steps, move |_| answer.to_vec()).err()
    }

    /// Executes the commands of a batch. Returns the array of their `replies`, or else the task that ends with it.
    pub(super) fn execute_batch(
        &mut self,
        granted: Conditions,
        writes: Writes<'_>,
        replies: Replies,
        steps: usize,
    ) -> Result<Vec<u8>, Task> {
        let array = |replies: Option<Replies>| replies.map_or_else(Vec::new, |replies| replies.array);
        self.execute_all(Grants { first: granted, further: Vec::new() }, writes, Some(replies), steps, array)
            .map(array)
    }

    /// Executes the [pieces](super::pieces) of a write. Returns the array of their replies, or else the task that ends with it.
    pub(super) fn execute_pieces(
        &mut self,
        granted: Grants,
        mut pieces: VecDeque<Bytes>,
        reply_bytes_max: usize,
        steps: usize,
    ) -> Result<Vec<u8>, Task> {
        let has_reply = |write: &Write<'_>| matches!(write.source, WriteSource::Command(command) if !Stamp::is_announcement(command));
        let count = pieces.iter().flat_map(|piece| Writes::new(piece)).filter(has_reply).count();
        let mut progress =
            self.begin_writes(granted, Some(Replies::new(Some(count), 0, reply_bytes_max)), steps);
        let mut slice = move |store: &mut Store| {
            while pieces.pop_front_if(|piece| progress.resume(store, piece, steps)).is_some() {
                (progress.done_bytes, progress.prefetched) = Default::default();
                // Only a replay has slices without an end.
                if steps != usize::MAX {
                    break;
                }
            }
            progress.replies.take_if(|_| pieces.is_empty()).map(|replies| replies.array)
        };
        slice(&mut self.store).ok_or_else(|| Task::from_slices(steps, slice))
    }

    fn begin_writes(&self, granted: Grants, replies: Option<Replies>, steps: usize) -> Progress {
        Progress {
            granted,
            present: self.conditions(),
            scripts: self.scripts.clone(),
            differing_writes: Arc::clone(&self.differing_writes),
            steps,
            done_bytes: 0,
            running: None,
            prefetched: PrefetchedCommands::default(),
            reply: Vec::new(),
            replies,
        }
    }

    fn execute_all(
        &mut self,
        granted: Grants,
        writes: Writes<'_>,
        replies: Option<Replies>,
        steps: usize,
        late_answer: impl Fn(Option<Replies>) -> Vec<u8> + Send + 'static,
    ) -> Result<Option<Replies>, Task> {
        let mut progress = self.begin_writes(granted, replies, steps);
        if progress.resume(&mut self.store, writes.as_bytes(), steps.saturating_mul(SLICES_PER_TURN)) {
            return Ok(progress.replies);
        }
        let rest = writes.as_bytes()[std::mem::take(&mut progress.done_bytes)..].to_vec();
        Err(Task::from_slices(steps, move |store| {
            progress.resume(store, &rest, steps).then(|| late_answer(progress.replies.take()))
        }))
    }

    /// The number of committed writes that have answered differently than in their `Try`, since this replica started. Any
    /// such write shows a bug.
    pub fn differing_writes(&self) -> u64 {
        self.differing_writes.load(Relaxed)
    }
}

impl Progress {
    /// Executes writes for about `steps` steps. Returns whether all are done.
    fn resume(&mut self, store: &mut Store, writes: &[u8], steps: usize) -> bool {
        // The `Try` has counted the hits and misses.
        let lookups = store.lookups();
        let is_done = self.execute_all(store, writes, steps);
        self.present.set(store);
        if self.replies.is_none() {
            store.set_lookups(lookups);
        }
        is_done
    }

    fn execute_all(&mut self, store: &mut Store, writes: &[u8], steps: usize) -> bool {
        let (mut left, mut spent) = (Writes::new(&writes[self.done_bytes..]), 0);
        let mut conditions = None;
        let is_done = loop {
            let from_here = left;
            let Some(write) = left.next() else { break true };
            let granted = self.granted.of_write(&write);
            if conditions.replace(granted) != Some(granted) {
                granted.set(store);
            }
            if spent > steps || !self.execute(store, granted, &write, from_here) {
                break false;
            }
            if !write.has_replied(&self.reply) {
                self.differing_writes.fetch_add(1, Relaxed);
                ringfort_net::event!(
                    ERROR,
                    "a write of a committed transaction has another reply than its client got"
                );
            }
            if let Some(replies) = &mut self.replies {
                replies.push(&write, &self.reply);
                spent += self.reply.len() / BYTES_PER_STEP;
            }
            spent += COMMAND_STEPS + store.take_spent();
            self.done_bytes = writes.len() - left.as_bytes().len();
        };
        store.count_spent(spent);
        is_done
    }

    /// Starts or resumes one write, which is the first of `upcoming`. Returns whether it is finished, and has left its reply.
    fn execute(
        &mut self,
        store: &mut Store,
        granted: Conditions,
        write: &Write<'_>,
        upcoming: Writes<'_>,
    ) -> bool {
        if self.running.is_none() {
            self.reply.clear();
            let commands = upcoming.map(|write| match write.source {
                WriteSource::Command(command) => command,
                WriteSource::Offset(_) => &[],
            });
            let location = self.prefetched.take(store, commands);
            self.running = self.begin(store, granted, write, location);
        }
        let Some(task) = &mut self.running else { return true };
        let Some(reply) = task.resume(store) else { return false };
        (self.running, self.reply) = (None, reply);
        true
    }

    fn begin(
        &mut self,
        store: &mut Store,
        granted: Conditions,
        write: &Write<'_>,
        location: Option<KeyLocation>,
    ) -> Option<Task> {
        let WriteSource::Command(command) = write.source else { return None };
        let body = CommandBody::decode(command).ok()?;
        follow_stamp(store, &body);
        if Stamp::is_announcement(command) {
            return None;
        }
        // What a script has done to the partition's scripts travels among its writes.
        if Command::from_u16(body.command)?.is_about_scripts() {
            let (_, command, args) = parse(command)?;
            let reply = &mut ReplyWriter::new(&mut self.reply, Protocol::Resp2);
            self.scripts.execute_admin(command, &args, store, granted.rules, reply);
            return None;
        }
        let context = ApplyContext { log_time_ms: granted.time_ms, seed: write.seed };
        let reply = &mut ReplyWriter::new(&mut self.reply, body.protocol);
        let spent_before = store.spent();
        let mut task = apply_one(store, &context, u64::MAX, (command, location), self.steps, reply);
        costs::note_if_costly(store, command, store.spent().saturating_sub(spent_before), task.as_mut());
        task
    }
}
