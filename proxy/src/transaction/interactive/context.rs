//! What an execution can do: hold further slots, try commands on the held ones, and ask questions. The [`Context`] collects
//! the writes of those commands, and checks the limits of the whole execution.
//!
//! # Invariants
//! - A slot is in at most one hold, and so has one time and one overlay throughout the execution.
//! - All keys of a tried command lie in one hold.

use super::writes::KeptWrites;
use super::{Exchange, Granted, Request, Shared, Start, Stop, Strategy};
use crate::transaction::attempt::{COPY_SLICE_BYTES, REPLIES_BYTES_MAX, exceeds_one_answer};
use crate::transaction::deadlines::{time_limit_ms, took_too_long};
use crate::transaction::plan::resolve_writes;
use core::sync::atomic::Ordering::Relaxed;
use core::task::Poll;
use ringfort_lua::Limits;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, Protocol, reply};
use ringfort_ring::{PartitionId, SLOTS, Slot};
use ringfort_session::random::Random;
use ringfort_session::{encode_command, script_client};
use ringfort_wire::distributed::{
    StepAnswer, TryOptions, WRITES_BYTES_MAX, Write, WriteSource, split_removals,
};
use ringfort_wire::frame::put_bytes;
use ringfort_wire::monitored::LIST_BYTES_MAX;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;
use ringfort_wire::{ClusterMap, settings};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Holds in one partition after which the next one takes all its other slots. That bounds the round trips of a script that
/// walks through many keys.
const HOLDS_MAX: usize = 32;
/// Bytes of a worker's other executions from which a large one must start again later.
const WORKER_BYTES_MAX: usize = 256 << 20;
/// Bytes up to which an execution goes on however much the others hold.
const SMALL_BYTES: usize = 512 << 10;

/// Room for what an attempt adds to large writes, which would otherwise be copied once more.
const ADDED_BYTES: usize = 256;

/// Names one hold of the attempt: its partition, and its place among that partition's holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HoldId {
    pub(super) partition: PartitionId,
    index: usize,
}

#[derive(Debug)]
struct Hold {
    number: u8,
    /// Ascending.
    slots: Vec<Slot>,
    /// The number of the last `Try` that has changed the hold's overlay; 0 if none has.
    overlay: u32,
}

/// An encoded command, and the hold of its keys.
pub(super) type Call = (HoldId, Vec<u8>);

/// Whether the writes of tried commands become part of the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Keep,
    Discard,
}

/// What a `Try` takes from the client or the script that has called its commands.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallMode {
    /// The protocol of the replies.
    pub(super) protocol: Protocol,
    /// Whether the commands are executed although memory is full.
    pub(super) is_admitted: bool,
}

/// What one `Try` carries.
#[derive(Debug, Default)]
struct Batch {
    watched_keys: Vec<u8>,
    commands: Vec<u8>,
    /// The index of each command among the caller's.
    positions: Vec<usize>,
    /// The commands of the same hold that wait for a later `Try`.
    rest: Option<Box<Self>>,
}

impl Batch {
    /// Leaves the second half of the commands to a later `Try`.
    fn halve(mut self) -> Self {
        let positions = self.positions.split_off(self.positions.len() / 2);
        let mut later = Commands(&self.commands);
        later.by_ref().take(self.positions.len()).for_each(drop);
        let first_bytes = self.commands.len() - later.0.len();
        let commands = self.commands.split_off(first_bytes);
        self.rest = Some(Box::new(Self { commands, positions, rest: self.rest.take(), ..Self::default() }));
        self
    }
}

/// The state of one execution.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) map: Arc<ClusterMap>,
    pub(super) random: Random,
    pub(super) strategy: Strategy,
    /// How the commands that are tried next are executed.
    pub(super) mode: CallMode,
    /// The messages that scripts have published, encoded to travel in front of the reply.
    pub(super) published: Vec<u8>,
    /// The number of an EXEC's commands that have their replies, if its session must know to which one each message belongs.
    pub(super) answered: Option<usize>,
    /// The budget, which all scripts and commands of the transaction share.
    pub(super) limits: Limits,
    /// The work that counts towards the budget so far, in steps.
    pub(super) work: u64,
    /// Whether the work of the commands that are tried next does not count.
    pub(super) has_no_budget: bool,
    /// See [`Limits::has_tiny_pieces`](crate::Limits::has_tiny_pieces).
    pub(super) has_tiny_pieces: bool,
    /// The memory of the running scripts.
    pub(super) script_bytes: usize,
    /// The replies that wait for the end of an EXEC, in bytes.
    pub(super) reply_bytes: usize,
    /// Most bytes of the commands that MONITOR gets to see of one script.
    pub(super) monitored_bytes_max: usize,
    pub(super) started_us: u64,
    /// What TIME answers in the running script, in µs since 1970.
    pub(super) script_time_us: u64,
    time_limit_ms: u64,
    exchange: Rc<RefCell<Exchange>>,
    holds: OrderedMap<PartitionId, Vec<Hold>>,
    /// `None` if the attempt holds nothing.
    home: Option<PartitionId>,
    last_try: u32,
    writes: KeptWrites,
    /// Whether the attempt holds all slots, and the unsharded databases too.
    pub(super) has_all_databases: bool,
    /// What the present command has collected from earlier requests, in bytes.
    pub(super) command_bytes: usize,
    /// Set while the halves of a [move](Self::move_all) are tried: whether their holds are on the same nodes.
    moves_within_nodes: Option<bool>,
    /// What this execution has added to [`Shared::bytes`].
    counted_bytes: usize,
    /// The bytes of replies that were copied since the last request.
    copied_bytes: usize,
}

impl Context {
    pub(super) fn new(start: Start, exchange: Rc<RefCell<Exchange>>) -> Self {
        let Start { shared, map, command, holds, seed, strategy, has_all_databases, has_tiny_pieces } = start;
        let (units, bytes) =
            (map.setting_integer(settings::SCRIPT_UNITS).cast_unsigned(), map.script_bytes());
        let first_hold =
            |Granted { partition, number, slots }| (partition, vec![Hold { number, slots, overlay: 0 }]);
        Self {
            random: Random::new(seed),
            strategy,
            mode: CallMode { protocol: command.command().protocol, is_admitted: false },
            published: Vec::new(),
            answered: None,
            limits: script_client::limits(map.rules(), units, bytes),
            work: 0,
            script_bytes: 0,
            reply_bytes: 0,
            monitored_bytes_max: LIST_BYTES_MAX,
            started_us: shared.clients.now_us(),
            time_limit_ms: time_limit_ms(&map),
            script_time_us: 0,
            exchange,
            home: holds.first().map(|hold| hold.partition),
            holds: holds.into_iter().map(first_hold).collect(),
            last_try: 0,
            writes: KeptWrites::default(),
            has_tiny_pieces,
            has_no_budget: false,
            has_all_databases,
            command_bytes: 0,
            moves_within_nodes: None,
            counted_bytes: 0,
            copied_bytes: 0,
            shared,
            map,
        }
    }

    /// Suspends the execution until `request` is answered.
    pub(super) async fn request(&mut self, request: Request) -> Result<Vec<Vec<u8>>, Stop> {
        self.copied_bytes = 0;
        *self.exchange.borrow_mut() = Exchange { request: Some(request), answers: None, bytes: self.bytes() };
        let take = || self.exchange.borrow_mut().answers.take().map_or(Poll::Pending, Poll::Ready);
        let answers = core::future::poll_fn(|_| take()).await;
        self.count_bytes(answers.iter().map(Vec::len).sum())?;
        Ok(answers)
    }

    /// Pauses after each [`COPY_SLICE_BYTES`] of copied replies, while the caller holds `held_bytes` of others. A worker
    /// that copied them all at once would send no signs of life, and finishers would abort its attempts.
    pub(super) async fn count_copy(&mut self, copied_bytes: usize, held_bytes: usize) -> Result<(), Stop> {
        self.copied_bytes += copied_bytes;
        if self.copied_bytes >= COPY_SLICE_BYTES {
            self.command_bytes += held_bytes;
            self.request(Request::Pause).await?;
            self.command_bytes -= held_bytes;
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.writes.bytes() + self.command_bytes + self.script_bytes + self.reply_bytes + self.published.len()
    }

    /// Reports the execution's memory to its worker. A short command can make a transaction fetch or write many megabytes,
    /// so the size of the clients' input is no bound on it.
    fn count_bytes(&mut self, answers_bytes: usize) -> Result<(), Stop> {
        let bytes = answers_bytes + self.bytes();
        let before = core::mem::replace(&mut self.counted_bytes, bytes);
        let others = self.shared.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed) - before;
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        let spare = self.shared.spare_bytes();
        if bytes > spare.saturating_mul(2) {
            return Err(Stop::at_limit(
                "ERR the transaction or script holds too much",
                "the memory of this server",
            ));
        }
        if others > WORKER_BYTES_MAX.min(spare) { Err(Stop::WorkerFull) } else { Ok(()) }
    }

    /// Checks that the execution may go on with another command. Other clients are waiting for its slots.
    pub(super) fn check_duration(&self) -> Result<(), Stop> {
        if self.shared.clients.now_us().saturating_sub(self.started_us) / 1000 < self.time_limit_ms {
            return Ok(());
        }
        Err(Stop::Refused(took_too_long(self.time_limit_ms, "")))
    }

    /// The slot of a key in a sharded database.
    pub(super) fn slot_of(&self, key: &[u8]) -> Slot {
        self.map.implied_tags().slot_of(key)
    }

    /// The hold that has a slot; `None` if the slot is not held.
    pub(super) fn hold_of(&self, slot: Slot) -> Option<HoldId> {
        let partition = self.map.partitions.of(slot);
        let index =
            self.holds.get(&partition)?.iter().position(|hold| hold.slots.binary_search(&slot).is_ok())?;
        Some(HoldId { partition, index })
    }

    /// The first hold of a partition, which is its only one after [`Self::require_all_slots`].
    pub(super) fn first_hold(partition: PartitionId) -> HoldId {
        HoldId { partition, index: 0 }
    }

    pub(super) fn home(&self) -> Option<PartitionId> {
        self.home
    }

    /// Takes further holds for those of `slots` that are not held yet. Returns the hold of each slot.
    pub(super) async fn hold(&mut self, slots: &[Slot]) -> Result<Vec<HoldId>, Stop> {
        let mut missing: Vec<Slot> =
            slots.iter().copied().filter(|slot| self.hold_of(*slot).is_none()).collect();
        missing.sort_unstable();
        missing.dedup();
        if !missing.is_empty() {
            // The first holds decide the home, so an attempt takes them before it executes anything.
            if self.home.is_none() {
                return Err(Stop::NeedsSlots(missing));
            }
            let partitions = self.map.partitions;
            let by_partition = missing.chunk_by(|a, b| partitions.of(*a) == partitions.of(*b));
            let wanted: Vec<_> = by_partition.map(|slots| self.next_hold(slots)).collect();
            let numbers = self.request(Request::Hold(wanted.clone())).await?;
            for ((partition, slots), number) in wanted.into_iter().zip(numbers.concat()) {
                self.holds.entry(partition).or_default().push(Hold { number, slots, overlay: 0 });
            }
        }
        slots.iter().map(|slot| self.hold_of(*slot).ok_or_else(Stop::malformed)).collect()
    }

    /// The partition and the slots of the hold that gets `slots`, which are some of one partition.
    fn next_hold(&self, slots: &[Slot]) -> (PartitionId, Vec<Slot>) {
        let partition = self.map.partitions.of(slots[0]);
        if self.holds.get(&partition).is_none_or(|holds| holds.len() < HOLDS_MAX) {
            return (partition, slots.to_vec());
        }
        let (first, last) = self.map.partitions.slots(partition);
        (partition, (first.0..=last.0).map(Slot).filter(|slot| self.hold_of(*slot).is_none()).collect())
    }

    /// A hold in which to try a command that has no keys.
    pub(super) fn any_hold(&self) -> Result<HoldId, Stop> {
        self.home.map(Self::first_hold).ok_or_else(|| Stop::NeedsSlots(vec![Slot(0)]))
    }

    /// Starts the transaction again unless each partition has all its slots in one hold, whose overlay then has all writes to
    /// that partition.
    pub(super) fn require_all_slots(&self) -> Result<(), Stop> {
        let first_holds = self.holds.values().flat_map(|holds| holds.first());
        let held_slots: usize = first_holds.map(|hold| hold.slots.len()).sum();
        if held_slots == usize::from(SLOTS) {
            Ok(())
        } else {
            Err(Stop::NeedsSlots((0..SLOTS).map(Slot).collect()))
        }
    }

    /// Compares watched keys, each given in its encoding and with its hold.
    pub(super) async fn compare(&mut self, watched_keys: Vec<Call>) -> Result<(), Stop> {
        let mut batches = OrderedMap::<_, Batch>::new();
        for (hold, watched_key) in watched_keys {
            batches.entry(hold).or_default().watched_keys.extend(watched_key);
        }
        self.try_batches(batches, Effect::Discard, &mut []).await
    }

    /// Tries one command and keeps its writes. Returns its reply.
    pub(super) async fn call(&mut self, hold: HoldId, command: Vec<u8>) -> Result<Vec<u8>, Stop> {
        Ok(self.call_all(vec![(hold, command)], Effect::Keep).await?.pop().unwrap_or_default())
    }

    /// Tries commands, and returns their replies. Commands of one hold run in their order, and the holds at the same time.
    pub(super) async fn call_all(&mut self, calls: Vec<Call>, effect: Effect) -> Result<Vec<Vec<u8>>, Stop> {
        let (mut batches, mut replies) = (OrderedMap::<_, Batch>::new(), vec![Vec::new(); calls.len()]);
        for (position, (hold, mut command)) in calls.into_iter().enumerate() {
            self.strategy.stamper.iter_mut().for_each(|stamper| stamper.stamp(&mut command));
            let batch = batches.entry(hold).or_default();
            put_bytes(&mut batch.commands, &command);
            batch.positions.push(position);
        }
        self.try_batches(batches, effect, &mut replies).await?;
        Ok(replies)
    }

    /// Tries writes that belong together, and ends the transaction if one of them fails.
    pub(super) async fn write_all(&mut self, calls: Vec<Call>) -> Result<(), Stop> {
        let replies = self.call_all(calls, Effect::Keep).await?;
        replies
            .into_iter()
            .find(|reply| reply.starts_with(b"-"))
            .map_or(Ok(()), |error| Err(Stop::Refused(error)))
    }

    /// Like [`Self::write_all`], for writes that add to one hold what they remove from another.
    pub(super) async fn move_all(&mut self, calls: Vec<Call>) -> Result<(), Stop> {
        match calls[..] {
            [(one, _), (other, _)] => self.move_between([one, other], calls).await,
            _ => self.write_all(calls).await,
        }
    }

    /// Like [`Self::move_all`], for some of the writes of a move between `holds`.
    pub(super) async fn move_between(&mut self, holds: [HoldId; 2], calls: Vec<Call>) -> Result<(), Stop> {
        self.moves_within_nodes =
            Some(super::moves::share_nodes(&self.map, holds.map(|hold| hold.partition)));
        let result = self.write_all(calls).await;
        self.moves_within_nodes = None;
        result
    }

    async fn try_batches(
        &mut self,
        mut batches: OrderedMap<HoldId, Batch>,
        effect: Effect,
        replies: &mut [Vec<u8>],
    ) -> Result<(), Stop> {
        if batches.values().any(|batch| batch.commands.len() > WRITES_BYTES_MAX + (1 << 20)) {
            return Err(too_many_writes(WRITES_BYTES_MAX));
        }
        let mut replies_bytes = 0;
        let command_bytes = self.command_bytes;
        while !batches.is_empty() {
            // A partition gets one `Try` of an attempt at a time.
            let mut last = None;
            let is_next = |id: &HoldId, _: &mut Batch| last.replace(id.partition) != Some(id.partition);
            let round: Vec<_> = batches.extract_if(.., is_next).collect();
            self.last_try += 1;
            let tries = round.iter().map(|(id, batch)| self.encode_try(*id, batch, effect)).collect();
            let (answers, mut needs) = (self.request(Request::Try(tries)).await?, Vec::new());
            let (answers_bytes, mut previous_bytes) = (answers.iter().map(Vec::len).sum(), 0);
            for ((id, batch), answer) in round.into_iter().zip(answers) {
                self.count_copy(previous_bytes, answers_bytes).await?;
                previous_bytes = answer.len();
                match StepAnswer::decode(&answer) {
                    Some(StepAnswer::Tried { reply, writes, work }) => {
                        replies_bytes += reply.len();
                        let elements = reply::array_elements(reply).ok_or_else(Stop::malformed)?;
                        batch
                            .positions
                            .iter()
                            .zip(elements)
                            .for_each(|(at, reply)| replies[*at] = reply.to_vec());
                        self.work = self.work.saturating_add(if self.has_no_budget { 0 } else { work });
                        if effect == Effect::Keep && !writes.as_bytes().is_empty() {
                            self.keep(
                                id,
                                &resolve_writes(writes, &batch.commands).ok_or_else(Stop::malformed)?,
                            )?;
                        } else if let (removals @ [_, ..], _) = split_removals(writes) {
                            // The replies rest on these removals. The overlay needs none: a later `Try` makes them again.
                            self.writes.add(id.partition, removals)?;
                        }
                        batches.extend(batch.rest.map(|rest| (id, *rest)));
                    }
                    Some(StepAnswer::Error(error))
                        if batch.positions.len() > 1 && exceeds_one_answer(error) =>
                    {
                        batches.insert(id, batch.halve());
                    }
                    // Look at the other partitions too, or each that needs room would cost an attempt of its own.
                    Some(StepAnswer::NeedsRoom(bytes)) => needs.push((id.partition, bytes)),
                    Some(StepAnswer::WatchedKeyChanged) => return Err(Stop::WatchedKeyChanged),
                    Some(StepAnswer::Error(error)) => return Err(Stop::Refused(error.to_vec())),
                    _ => return Err(Stop::Again),
                }
            }
            if !needs.is_empty() {
                return Err(Stop::NeedsRoom(needs));
            }
            if self.reply_bytes + replies_bytes > REPLIES_BYTES_MAX {
                return Err(too_many_replies());
            }
            self.command_bytes = command_bytes + replies_bytes;
            self.count_bytes(0)?;
        }
        self.command_bytes = command_bytes;
        // A `Run` checks no limit, so the budget must bound the work of all `Try` steps together.
        if self.work > self.limits.units {
            return Err(Stop::at_limit(
                "ERR the transaction exceeded its budget",
                "the setting script-units",
            ));
        }
        Ok(())
    }

    fn encode_try(&self, id: HoldId, batch: &Batch, effect: Effect) -> (PartitionId, TryOptions, Vec<u8>) {
        let hold = &self.holds[&id.partition][id.index];
        let mut exec = self.encode(Command::Exec, 0, &[&batch.watched_keys, &batch.commands]);
        if self.strategy.is_of_pipelines || !self.strategy.members.is_empty() {
            CommandBody::mark_batch(&mut exec);
        }
        let mut options = TryOptions::new(self.last_try, hold.number, hold.overlay);
        options.moves_within_nodes = self.moves_within_nodes == Some(true);
        options.has_no_budget = self.has_no_budget;
        options.moves_between_nodes = self.moves_within_nodes == Some(false);
        (id.partition, options.keeping_writes(effect == Effect::Keep).admitted(self.mode.is_admitted), exec)
    }

    /// Adds the encoded writes with which the last `Try` has changed the overlay of a hold.
    fn keep(&mut self, id: HoldId, writes: &[u8]) -> Result<(), Stop> {
        self.holds.entry(id.partition).and_modify(|holds| holds[id.index].overlay = self.last_try);
        self.writes.add(id.partition, writes)
    }

    /// Adds a command that needs no `Try` to the writes of the home, if there is one.
    pub(super) fn write_in_home(&mut self, command: &[u8]) -> Result<(), Stop> {
        let mut write = Vec::new();
        Write::new(0, None, WriteSource::Command(command)).encode(&mut write);
        self.home.map_or(Ok(()), |home| self.writes.add(home, &write))
    }

    /// Takes the encoded writes for each partition's `Run`.
    pub(super) async fn take_writes(&mut self) -> Result<OrderedMap<PartitionId, Vec<u8>>, Stop> {
        let (bytes, mut all) = (self.writes.bytes(), OrderedMap::new());
        for (partition, pieces) in core::mem::take(&mut self.writes).into_pieces() {
            let (len, mut pieces) = (pieces.iter().map(Vec::len).sum::<usize>(), pieces.into_iter());
            let mut joined = pieces.next().unwrap_or_default();
            if joined.len() < len {
                joined.reserve_exact(len + ADDED_BYTES - joined.len());
            }
            for piece in pieces {
                joined.extend_from_slice(&piece);
                self.count_copy(piece.len(), bytes).await?;
            }
            all.insert(partition, joined);
        }
        Ok(all)
    }

    /// Encodes a command in `database`, with the protocol of the next `Try`.
    pub(super) fn encode(&self, command: Command, database: u8, args: &[&[u8]]) -> Vec<u8> {
        encode_command(command, self.mode.protocol, database, args)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        self.shared.bytes.fetch_sub(self.counted_bytes, Relaxed);
    }
}

pub(super) fn too_many_writes(bytes_max: usize) -> Stop {
    Stop::at_limit(
        "ERR the transaction writes too much; split it into several, give its keys one hash tag, or use database 16",
        &format!("{} MiB of writes", bytes_max >> 20),
    )
}

pub(super) fn too_many_replies() -> Stop {
    Stop::at_limit(
        "ERR the replies of the transaction are too large; ask for less at once",
        "256 MiB of replies",
    )
}
