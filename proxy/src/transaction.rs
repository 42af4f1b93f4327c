//! Coordinates a proxy worker's transactions over several slots (`docs/internals/distributed-transactions.md`).
//!
//! The transactions of many clients start together as one commit [`group`].
//! [`plan`] divides a transaction among its partitions, and an [`attempt`] takes it through hold, try, commit and run.
//! Plain batches [share](sharing) their holds, and need no try. [`interactive`] executes scripts, and commands whose keys lie in several slots. This file starts attempts, starts them
//! again, and keeps them away from partitions that are not serving; [`timers`] does what depends on time. There is no I/O:
//! requests and replies leave through [`Output`].
//!
//! # Invariants
//! - Each transaction that is begun gets exactly one reply.
//! - A transaction holds nothing while it waits for a partition to serve again.

mod announce;
mod attempt;
mod deadlines;
mod group;
mod held_slots;
mod interactive;
mod memory;
mod observe;
mod patience;
mod plan;
mod sharing;
mod slow_links;
mod split;
mod stamps;
#[cfg(test)]
mod tests;
mod timers;

use attempt::{Attempt, End};
use interactive::Shared;
use memory::TransactionMemory;
use observe::Observer;
use plan::Plan;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, error_reply};
use ringfort_ring::{PartitionId, Slot};
use ringfort_session::clients::WorkerClients;
use ringfort_session::hub::HUB_CLIENT;
use ringfort_session::link::Failure;
use ringfort_session::random::Random;
use ringfort_session::{ClientCommand, Pieces, Ticket};
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, SharedGrant, Step, StepAnswer};
use std::collections::VecDeque;
use std::sync::Arc;

/// Most transactions of one worker that have an attempt under way. Further clients wait.
pub(crate) const TRANSACTIONS_MAX: usize = 1024;
/// Most slices of long scripts in one turn of the worker.
const SLICES_PER_TURN: usize = 2;
/// Bytes of a decision or of replies from which their partition is told at once, because it has room for only a few of them.
const LARGE_DECISION_BYTES: usize = 256 << 10;

/// How long a transaction holds nothing after eviction has first found no room for it, in µs. Its slots can be evicted
/// meanwhile. Each further pause is twice as long.
const NO_ROOM_PAUSE_US: u64 = 100_000;
/// How often a transaction pauses for that reason before its client gets `OOM`.
const NO_ROOM_PAUSES_MAX: u8 = 3;

const WORKER_FULL: &str =
    "TRYAGAIN Too many large transactions are running in this proxy: it was not executed";
const TOO_SLOW: &str = "TRYAGAIN The transaction did not get its keys in time: it was not executed";

/// Identifies the step that an answer belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StepOrigin {
    /// The number of the step's attempt; 0 for a step of no single attempt.
    pub(crate) attempt: u64,
    pub(crate) partition: PartitionId,
    pub(crate) step: Command,
}

/// Something that a script asks, and that no partition knows: INFO, PUBSUB, or how many would receive a message.
#[derive(Debug)]
pub(crate) struct Question {
    /// The number with which to call [`Coordinator::answer_question`].
    pub(crate) attempt: u64,
    /// The encoded command. PUBLISH and SPUBLISH have only their channel.
    pub(crate) command: Vec<u8>,
}

/// What the coordinator wants done.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Encoded steps to send.
    pub(crate) requests: Vec<(StepOrigin, Vec<u8>)>,
    /// The replies of transactions, each with its client and ticket.
    pub(crate) replies: Vec<(u64, Ticket, Vec<u8>)>,
    /// Each must be answered once.
    pub(crate) questions: Vec<Question>,
    /// The command of the question that an attempt has just asked. The coordinator adds the attempt's number.
    asked: Option<Vec<u8>>,
    /// The attempts that go on in a later turn without any answer.
    paused: VecDeque<u64>,
}

impl Output {
    fn send(&mut self, attempt: u64, partition: PartitionId, step: &Step<'_>) {
        self.requests.push((StepOrigin { attempt, partition, step: step.command() }, step.encode()));
    }
}

/// What attempts need to know of their worker.
#[derive(Debug)]
struct Environment {
    now_us: u64,
    /// `None` until the first transaction begins.
    map: Option<Arc<ClusterMap>>,
    shared: Arc<Shared>,
    /// See [`Limits::has_tiny_pieces`](crate::Limits::has_tiny_pieces).
    has_tiny_pieces: bool,
}

impl Environment {
    /// Whether each partition has several replicas.
    fn has_copies(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.replicas > 1)
    }

    /// Whether a home may restart empty, so that a commit does not prove that the other partitions run their writes.
    fn may_lose_home(&self) -> bool {
        self.map.as_ref().is_some_and(|map| map.empties_lost_partitions())
    }
}

/// A client's EXEC, script or command that has no reply yet. A commit [`group`] goes by its first member's client and ticket.
#[derive(Debug)]
struct Transaction {
    client: u64,
    ticket: Ticket,
    deadlines: deadlines::Deadlines,
    /// `Some` once it has executed for long.
    announced: Option<Box<announce::Announced>>,
    /// How often it has paused because eviction found no room.
    pauses: u8,
    /// `Some` once it has met a [slow link](slow_links).
    yielded: Option<Box<slow_links::Yielded>>,
    /// Whether a batch with shared holds was answered at its commit, and only has to run.
    is_answered: bool,
    plan: Plan,
    memory: TransactionMemory,
}

impl Transaction {
    /// The end of a pause that begins now; `None` if the transaction may not pause again.
    fn pause_until_us(&self, now_us: u64) -> Option<u64> {
        let until_us = now_us + (NO_ROOM_PAUSE_US << self.pauses);
        (self.pauses < NO_ROOM_PAUSES_MAX).then_some(until_us)
    }
}

/// What the coordinator knows of one partition.
#[derive(Debug, Default)]
struct Partition {
    /// The partition's fence, as far as it is known.
    fence: u64,
    /// Whether no attempt may start that needs the partition, until it answers a `KeepAlive`. Otherwise a stream of doomed
    /// attempts would keep the slots of healthy partitions held.
    is_suspect: bool,
    /// Whether the partition is suspect, and has left the last `KeepAlive` unanswered for a whole deadline.
    is_down: bool,
    /// Until when transactions that need the partition are refused, because a request to it has just missed its deadline.
    refused_until_us: u64,
    /// When the oldest unanswered `KeepAlive` was sent.
    asked_us: Option<u64>,
    /// The attempts whose decisions or replies the partition may drop.
    finished: Vec<AttemptId>,
}

/// The distributed transactions of one proxy worker.
#[derive(Debug)]
pub(crate) struct Coordinator {
    /// The random part of this worker's attempt ids.
    worker: u64,
    random: Random,
    /// How long a command may take, in µs.
    deadline_us: u64,
    /// The time at which a stopping proxy gives up its undecided transactions.
    stop_us: u64,
    environment: Environment,
    groups: group::Queue,
    arrivals: group::Arrivals,
    patience: patience::Patience,
    sharing: sharing::Sharing,
    last_stamps: stamps::LastStamps,
    /// Whether a client caches keys, and so must get their invalidations before the reply to its write.
    pub(crate) has_trackers: bool,
    last_attempt: u64,
    /// The attempts under way, by number, and so the oldest first.
    attempts: OrderedMap<u64, Box<(Transaction, Attempt)>>,
    /// The attempts whose `Commit` was unanswered at a [split], or that lacked replies, by the number of their open step.
    late_commits: OrderedMap<u64, (Transaction, Attempt)>,
    /// Whether no attempt may start, because a partition cannot be sealed while it has a hold.
    pub(crate) is_quiescing: bool,
    /// The [lost partitions](ringfort_session::Host::lost_partitions) at the last sweep. No pipeline waits for one.
    pub(crate) lost: Vec<u16>,
    /// The transactions that wait for a place among the attempts.
    queued: VecDeque<Transaction>,
    /// The transactions that wait for a suspect partition.
    suspended: Vec<Transaction>,
    /// The transactions that wait without holds, each after the slot that a long transaction holds.
    yielding: Vec<(Slot, Transaction)>,
    pub(crate) held_slots: held_slots::HeldSlots,
    /// The stopped scripts, each with the time at which its reply is due, and that reply.
    delayed_errors: VecDeque<(u64, Transaction, Vec<u8>)>,
    /// The transactions that wait for eviction or a slow link, each after the time at which it starts again.
    paused: Vec<(u64, Transaction)>,
    /// The transactions that wait for [memory] for their replies.
    awaiting_memory: VecDeque<Transaction>,
    clients: WorkerClients,
    partitions: Vec<Partition>,
    /// Whether some partition has `finished` attempts.
    has_finished: bool,
    next_keep_alive_us: u64,
    next_renew_us: u64,
    next_forget_us: u64,
    pub(crate) output: Output,
    pub(crate) observer: Observer,
}

impl Coordinator {
    pub(crate) fn new(seed: u64, deadline_us: u64, clients: WorkerClients) -> Self {
        // The worker's hub and lanes draw from the same seed.
        let mut random = Random::new(!seed);
        Self {
            worker: random.next(),
            random,
            deadline_us,
            awaiting_memory: VecDeque::new(),
            clients: clients.clone(),
            environment: Environment {
                now_us: 0,
                map: None,
                shared: Arc::new(Shared::new(clients)),
                has_tiny_pieces: false,
            },
            groups: group::Queue::default(),
            arrivals: group::Arrivals::default(),
            patience: patience::Patience::default(),
            sharing: sharing::Sharing::default(),
            last_stamps: stamps::LastStamps::default(),
            has_trackers: false,
            last_attempt: 0,
            attempts: OrderedMap::new(),
            late_commits: OrderedMap::new(),
            is_quiescing: false,
            lost: Vec::new(),
            queued: VecDeque::new(),
            suspended: Vec::new(),
            yielding: Vec::new(),
            held_slots: held_slots::HeldSlots::default(),
            delayed_errors: VecDeque::new(),
            stop_us: u64::MAX,
            paused: Vec::new(),
            partitions: Vec::new(),
            has_finished: false,
            next_keep_alive_us: 0,
            next_renew_us: 0,
            next_forget_us: 0,
            output: Output::default(),
            observer: Observer::default(),
        }
    }

    /// Whether [`Self::sweep`] has nothing to do.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
            && self.late_commits.is_empty()
            && self.queued.is_empty()
            && self.groups.is_empty()
            && self.suspended.is_empty()
            && self.yielding.is_empty()
            && self.delayed_errors.is_empty()
            && self.paused.is_empty()
            && self.awaiting_memory.is_empty()
            && !self.has_finished
    }

    /// The client whose transaction an attempt belongs to.
    pub(crate) fn client_of(&self, attempt: u64) -> Option<u64> {
        self.attempts.get(&attempt).map(|entry| entry.0.client)
    }

    /// Begins a transaction at once and alone, in no order with others. That of a client is [submitted](Self::submit) instead.
    pub(crate) fn begin(&mut self, client: u64, command: &ClientCommand<'_>, map: &ClusterMap, now_us: u64) {
        self.environment.now_us = now_us;
        self.follow_map(map);
        let plan = Plan::of(command, self.stamper(&[], map), map);
        self.begin_planned(client, command, plan);
        // A split waits for the commands that wait behind a blocked client's claim.
        if self.is_quiescing
            && client == HUB_CLIENT
            && let Some(claim) = self.queued.pop_back()
        {
            self.start(claim);
        }
    }

    fn follow_map(&mut self, map: &ClusterMap) {
        if self.environment.map.as_ref().is_none_or(|known| known.epoch != map.epoch) {
            self.environment.map = Some(Arc::new(map.clone()));
            self.partitions.resize_with(usize::from(map.partitions.get()), Partition::default);
        }
    }

    fn begin_planned(&mut self, client: u64, command: &ClientCommand<'_>, plan: Plan) {
        let memory = TransactionMemory::new(
            &self.clients,
            command.args.body_bytes() + plan.pieces().map_or(0, Pieces::held_bytes),
        );
        self.queued.push_back(Transaction {
            client,
            ticket: command.ticket,
            deadlines: deadlines::Deadlines::default(),
            announced: None,
            pauses: 0,
            yielded: None,
            is_answered: false,
            plan,
            memory,
        });
        self.start_queued();
    }

    fn start_queued(&mut self) {
        self.grant_memory();
        while self.attempts.len() < TRANSACTIONS_MAX
            && !self.is_quiescing
            && let Some(transaction) = self.queued.pop_front()
        {
            self.start(transaction);
        }
    }

    /// Starts a new attempt of a transaction, unless it must wait or is too late.
    fn start(&mut self, mut transaction: Transaction) {
        if self.is_quiescing && transaction.client != HUB_CLIENT {
            return self.queued.push_back(transaction);
        }
        self.environment.map.iter().for_each(|map| transaction.follow_splits(map));
        transaction.plan.adopt_met_slots();
        transaction.plan.set_home(None);
        if let Some(mut transaction) = self.admit(transaction) {
            if transaction.plan.is_shared {
                self.choose_home(&mut transaction.plan);
                // This shares a log entry with the hold, and keeps the home's order short.
                transaction.plan.partitions().for_each(|p| self.forget(p));
            }
            self.last_attempt += 1;
            let (id, plan) = (AttemptId::new(self.worker, self.last_attempt), &transaction.plan);
            let fence = plan.partitions().next().map_or(0, |home| self.partitions[usize::from(home.0)].fence);
            let attempt = Attempt::start(
                id,
                self.random.next(),
                fence,
                self.environment.now_us,
                plan,
                &mut self.output,
            );
            self.output.paused.extend((!attempt.is_waiting()).then_some(self.last_attempt));
            self.attempts.insert(self.last_attempt, Box::new((transaction, attempt)));
        }
    }

    /// Handles the answer to a step; `None` if there was none in time, or its outcome is unknown.
    pub(crate) fn answer(&mut self, origin: StepOrigin, bytes: Option<&[u8]>, now_us: u64) {
        self.environment.now_us = now_us;
        let StepOrigin { attempt: number, partition: p, step } = origin;
        if let Some((transaction, attempt)) = self.late_commits.remove(&number) {
            return self.end_late_commit(transaction, attempt, bytes);
        }
        if step == Command::ScriptBody {
            let failure = || error_reply(Failure::NotExecuted.text(p.0));
            return self.resume(number, vec![bytes.map_or_else(failure, <[u8]>::to_vec)]);
        }
        if step == Command::Announce {
            return self.announcement_answered(number, bytes);
        }
        let answer = bytes.and_then(StepAnswer::decode);
        let partition = &mut self.partitions[usize::from(p.0)];
        match answer {
            _ if step == Command::KeepAlive => return self.keep_alive_answered(p, answer.is_some()),
            Some(StepAnswer::Fenced(fence)) => partition.fence = fence,
            Some(StepAnswer::Delayed) => partition.is_suspect = true,
            Some(StepAnswer::Unshared(slot)) => self.sharing.note_refusal(slot, now_us),
            Some(StepAnswer::Granted(_))
                if bytes.and_then(SharedGrant::of).is_some_and(|grant| grant.is_contended) =>
            {
                self.sharing.note_contention(now_us)
            }
            Some(StepAnswer::Busy(slot)) if let Some(map) = &self.environment.map => {
                self.sharing.note_contention(now_us);
                self.observer.slot_busy(slot, map.implied_tags(), now_us, || {
                    self.attempts.get(&number)?.0.plan.exec_with_keys_of(p)
                })
            }
            _ => {}
        }
        if step == Command::Try {
            self.end_without_memory(number, bytes.map_or(0, <[u8]>::len));
        }
        match self.attempts.get_mut(&number) {
            Some(entry) => {
                let (transaction, attempt) = &mut **entry;
                if bytes.is_none() {
                    transaction.deadlines.note_failure(now_us);
                } else if step.spec().is_write {
                    let (round_us, is_first_of_several) = attempt.round(now_us);
                    self.patience.observe(round_us, is_first_of_several, step == Command::Hold, now_us);
                }
                let end =
                    attempt.answer(p, bytes, &self.environment, &mut transaction.plan, &mut self.output);
                transaction.memory.count_attempt(&self.clients, attempt.held_bytes());
                if end.is_none() && step == Command::Order {
                    self.answer_early(number);
                }
                self.follow(number, end);
            }
            // The attempt has ended, and its `Release` may have overtaken this hold.
            None if matches!(answer, Some(StepAnswer::Granted(_))) => {
                self.output.send(
                    0,
                    p,
                    &Step::Release { id: AttemptId::new(self.worker, number), number: ALL_HOLDS },
                );
            }
            None => {}
        }
    }

    /// Handles the RESP reply to a [`Question`].
    pub(crate) fn answer_question(&mut self, attempt: u64, reply: &[u8], now_us: u64) {
        self.environment.now_us = now_us;
        self.resume(attempt, vec![reply.to_vec()]);
    }

    /// Whether [`Self::resume_paused`] has anything to do.
    #[inline]
    pub(crate) fn has_paused(&self) -> bool {
        !self.output.paused.is_empty()
    }

    /// Runs a slice of the scripts that have waited longest for one.
    pub(crate) fn resume_paused(&mut self, now_us: u64) {
        self.environment.now_us = now_us;
        for _ in 0..SLICES_PER_TURN {
            let Some(number) = self.output.paused.pop_front() else { return };
            self.resume(number, Vec::new());
        }
    }

    /// Lets an attempt's execution go on, unless the attempt has ended meanwhile.
    fn resume(&mut self, number: u64, answers: Vec<Vec<u8>>) {
        if let Some((transaction, attempt)) = self.attempts.get_mut(&number).map(|entry| &mut **entry) {
            let end = attempt.resume(answers, &self.environment, &mut transaction.plan, &mut self.output);
            transaction.memory.count_attempt(&self.clients, attempt.held_bytes());
            self.follow(number, end);
        }
    }

    /// Acts on what an attempt has just done.
    fn follow(&mut self, number: u64, end: Option<End>) {
        if let Some(end) = end {
            self.end(number, end);
            self.start_queued();
        } else if let Some(command) = self.output.asked.take() {
            self.output.questions.push(Question { attempt: number, command });
        }
    }

    fn end(&mut self, number: u64, end: End) {
        let Some((mut transaction, attempt)) = self.attempts.remove(&number).map(|entry| *entry) else {
            return;
        };
        transaction.memory.count_attempt(&self.clients, 0);
        if self.must_dissolve(&transaction, &end) {
            self.observer.restarted();
            attempt.release(&mut self.output);
            return self.groups.dissolve(transaction.client);
        }
        transaction.deadlines.executed_us += attempt.executed_us(self.environment.now_us);
        let end = match end {
            // A permit has not helped, so the worker's other scripts hold the memory.
            End::AwaitsMemory if transaction.memory.has_permit() => End::NoRoom(error_reply(WORKER_FULL)),
            end => end,
        };
        match end {
            End::Committed { reply, decision_bytes } => {
                for (p, bytes) in attempt
                    .home()
                    .map(|home| (home, decision_bytes))
                    .into_iter()
                    .chain(attempt.kept_replies())
                {
                    self.partitions[usize::from(p.0)].finished.push(attempt.id());
                    self.has_finished = true;
                    if bytes >= LARGE_DECISION_BYTES {
                        self.forget(p);
                    }
                }
                self.announce_end(&transaction, None);
                self.answer_committed(&transaction, reply);
            }
            End::NoRoom(_) if let Some(until_us) = transaction.pause_until_us(self.environment.now_us) => {
                attempt.release(&mut self.output);
                self.paused.push((until_us, Transaction { pauses: transaction.pauses + 1, ..transaction }));
            }
            End::NotExecuted(reply) | End::NoRoom(reply) => {
                attempt.release(&mut self.output);
                let reply = transaction.plan.refusal(reply);
                self.refuse(transaction, reply);
            }
            End::Again => {
                self.observer.restarted();
                attempt.release(&mut self.output);
                self.start(transaction);
            }
            End::AwaitsMemory => {
                self.observer.restarted();
                attempt.release(&mut self.output);
                self.awaiting_memory.push_back(transaction);
            }
            // The attempt may be committed, so it must release nothing. Finishers end it once its signs of life stop.
            End::Unknown(p) => self.answer_unknown(&transaction, &attempt, Some(p)),
        }
    }

    /// Answers `outcome unknown`. The error carries the flushes of a script, so that they become events.
    fn answer_unknown(&mut self, transaction: &Transaction, attempt: &Attempt, silent: Option<PartitionId>) {
        if transaction.is_answered {
            return;
        }
        self.answer_all(transaction, &error_reply(Failure::Unknown.text(silent.map_or(0, |p| p.0))));
        if !transaction.plan.is_group()
            && let Some((_, _, reply)) = self.output.replies.last_mut()
        {
            attempt.add_flushes_to(reply);
        }
    }

    /// Answers a transaction that has changed nothing, or dissolves it if it is a group.
    fn refuse(&mut self, transaction: Transaction, reply: Vec<u8>) {
        self.announce_end(&transaction, Some(&reply));
        match self.delayed_until_us(&transaction) {
            _ if transaction.plan.is_group() => self.groups.dissolve(transaction.client),
            Some(until_us) => self.delayed_errors.push_back((until_us, transaction, reply)),
            None => self.answer_all(&transaction, &reply),
        }
    }

    fn keep_alive(&mut self, p: PartitionId, ids: Vec<AttemptId>) {
        self.partitions[usize::from(p.0)].asked_us.get_or_insert(self.environment.now_us);
        self.output.send(0, p, &Step::KeepAlive { ids });
    }

    fn keep_alive_answered(&mut self, p: PartitionId, is_serving: bool) {
        let partition = &mut self.partitions[usize::from(p.0)];
        partition.asked_us = None;
        if partition.is_suspect {
            partition.is_suspect = !is_serving;
            partition.is_down = !is_serving;
            // A suspended transaction that still cannot start asks again whether its partitions are serving.
            let waiting: Vec<_> = self
                .suspended
                .extract_if(.., |waiting| waiting.plan.partitions().any(|other| other == p))
                .collect();
            for transaction in waiting.into_iter().rev() {
                // Each was started alone only to get its error in time.
                let is_free =
                    !transaction.plan.partitions().any(|p| self.partitions[usize::from(p.0)].is_suspect);
                match is_free && transaction.deadlines.is_new() && self.groups.may_regroup(transaction.client)
                {
                    true => self.groups.regroup(transaction.client),
                    false => self.queued.push_front(transaction),
                }
            }
            self.start_queued();
        }
    }

    fn forget(&mut self, home: PartitionId) {
        let ids = core::mem::take(&mut self.partitions[usize::from(home.0)].finished);
        if !ids.is_empty() {
            self.output.send(0, home, &Step::Forget { ids, is_from_finisher: false });
        }
    }
}
