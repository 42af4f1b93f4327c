//! Lets a proxy inside a node answer reads from that node's replicas: those of one key, and MGET and EXISTS.
//!
//! A client's next [fast-path](ringfort_session::FastCommand) commands form a *run*. Its reads go to the
//! [`LocalReplicas`] as one batch, and the run stays in the client's input until that batch is ready. Then its commands
//! are taken in order: a read is answered straight into the output, and a write, or a read that the replica declines,
//! goes into its lane. A read of several keys is answered or declined as a whole.
//!
//! The run of an [ordered](ringfort_session::Session::is_ordered) session has only reads, and ends with the first one that is
//! declined or not quiet.
//!
//! # Invariants
//! - A client with a run decodes nothing else, so no later command overtakes a local read.
//! - A read is local only if no earlier command of its client on any of its slots is in a lane, and no earlier
//!   script is unanswered, so it overtakes none.

use super::{Client, Gathering, Proxy};
use crate::slot_filter::SlotFilter;
use crate::upstream::Upstream;
use core::ops::Range;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_ring::Slot;
use ringfort_session::clients::ClientMemory;
use ringfort_session::slab::Slab;
use ringfort_session::{Args, ClientCommand, FastCommand, Host as _};

/// Keys at which a run ends: about as many GETs as one read from a socket brings. Each run waits for one round trip.
pub(super) const RUN_KEYS_MAX: usize = 512;
/// The least limit of a run. The limit follows what the last run has got answered, so that a hot key does not make a long
/// pipeline repeat itself again and again.
pub(super) const RUN_KEYS_MIN: usize = 16;
/// Most finished runs that are kept for their allocations.
const SPARES_MAX: usize = 64;
/// Most output that waits for further replies. More fills several packets anyway.
pub(super) const KEPT_BYTES_MAX: usize = 16 << 10;

/// The replicas of the node in which a proxy runs.
///
/// A read that they answer is linearizable: it sees the state at a moment after it was added.
pub trait LocalReplicas {
    /// Adds a read of one key to the open batch. Returns `false` if it is better sent to its leader.
    fn add_read(&mut self, read: &ClientCommand<'_>) -> bool;

    /// Closes the open batch. [`Self::take_ready`] returns `tag` within a bounded time.
    fn submit_reads(&mut self, tag: u64);

    /// Returns the tag of a batch that waits no more, and drops the batch that was returned before.
    fn take_ready(&mut self) -> Option<u64>;

    /// Answers the read that was added as number `index`, from 0, to the batch that [`Self::take_ready`] returned last.
    /// Returns `false`, with nothing written, if its leader must answer.
    fn answer_read(&mut self, index: usize, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool;

    /// Whether the reply to the read that was added as number `index`, whose key is `key`, is true of a moment that all such
    /// reads of its batch share, and that no other read of the batch precedes.
    fn is_quiet(&self, index: usize, key: &[u8]) -> bool;

    /// Adds an MGET or EXISTS to the open batch, as one read for each key; `slots` has their slots. Returns `false`, and
    /// adds nothing, if any key is better sent to its leader.
    fn add_keys(&mut self, read: &ClientCommand<'_>, slots: &[Slot]) -> bool;

    /// Like [`Self::answer_read`], for a command that [`Self::add_keys`] has added from number `first` on. Its keys of
    /// one partition are read from one state.
    fn answer_keys(
        &mut self,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool;
}

/// The runs that wait for their batches, by tag.
#[derive(Debug, Default)]
pub(super) struct Runs {
    waiting: Slab<LocalReadsRun>,
    spares: Vec<LocalReadsRun>,
    /// The clients whose output has waited for further replies since the last sweep.
    pub(super) keeping: Vec<u64>,
}

#[derive(Debug, Default)]
struct LocalReadsRun {
    client: u64,
    since_us: u64,
    commands: Vec<RunCommand>,
    args: Vec<Range<usize>>,
    /// The slot of each key of the commands.
    slots: Vec<Slot>,
    /// Number of leading `commands` that are answered or in their lanes.
    taken: usize,
}

#[derive(Debug)]
struct RunCommand {
    fast: FastCommand,
    /// The indices of the command's keys in [`LocalReadsRun::slots`].
    keys: Range<usize>,
    /// Whether the command is a read in the batch.
    is_local: bool,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.len() == 0
    }

    pub(super) fn keeps_output(&self) -> bool {
        !self.keeping.is_empty()
    }

    fn reuse(&mut self, mut run: LocalReadsRun) {
        if self.spares.len() < SPARES_MAX {
            run.commands.clear();
            run.slots.clear();
            run.args.clear();
            run.args.shrink_to(4 * RUN_KEYS_MAX);
            self.spares.push(LocalReadsRun { taken: 0, ..run });
        }
    }
}

impl Proxy {
    /// Answers the local reads that are ready, and hands over new ones. A proxy inside a node calls this before each
    /// [`Proxy::turn`], and runs both before and after the node's turn.
    pub fn serve_local_reads(&mut self, now_us: u64, replicas: &mut dyn LocalReplicas) {
        self.set_now(now_us);
        // A client that was killed or has lost its password must read nothing more.
        self.process_signalled_clients(now_us);
        while let Some(tag) = replicas.take_ready() {
            if let Some(run) = self.runs.waiting.remove(tag) {
                self.finish_run(run, replicas);
            }
        }
        // Only a read in a lane can be deferred until its reply has room. And only the general path stops a pipeline at a
        // slot that is held for long.
        if !ClientMemory(self.shared.all()).is_short() && self.coordinator.held_slots.is_empty() {
            let mut to_decode = core::mem::take(&mut self.to_decode);
            to_decode.retain(|&id| !self.start_run(id, replicas));
            self.to_decode = to_decode;
        }
    }

    /// Submits a client's commands up to its first local read, and starts a run there. Returns `false` if there is no
    /// such read, and the rest of the input takes the general path.
    fn start_run(&mut self, id: u64, replicas: &mut dyn LocalReplicas) -> bool {
        let may_start = |client: &&mut Client| {
            client.wants_next() && client.run_keys_max != 0 && !client.must_skip_turn(&self.upstream)
        };
        let Some(client) = self.clients.get_mut(id).filter(may_start) else {
            return false;
        };
        client.forget_answered_writes();
        let is_ordered = client.session.is_ordered();
        let mut run = self.runs.spares.pop().unwrap_or_default();
        let LocalReadsRun { commands, args, slots, .. } = &mut run;
        client.session.look_ahead_with_slots(
            &self.upstream,
            client.run_keys_max,
            args,
            slots,
            |fast, keys| {
                commands.push(RunCommand { fast, keys, is_local: false });
            },
        );
        let mut has_reads = false;
        for RunCommand { fast, keys, is_local } in &mut run.commands {
            let slots = &run.slots[keys.clone()];
            *is_local = client.may_read_locally(fast, slots, &self.upstream)
                && match (client.session.peek_fast(fast, &run.args), slots) {
                    (read, [_]) => replicas.add_read(&read),
                    (read, _) => replicas.add_keys(&read, slots),
                };
            has_reads |= *is_local;
            if is_ordered && !*is_local {
                break;
            }
            if !has_reads {
                let is_taken =
                    client.submit_fast(id, (fast, &run.args), &mut self.upstream, &mut self.gatherings);
                run.taken += usize::from(is_taken);
                if !is_taken || !client.wants_next() {
                    break;
                }
            }
        }
        if !has_reads {
            client.end_run(&run);
            self.runs.reuse(run);
            return false;
        }
        (client.has_run, client.is_to_decode) = (true, false);
        let tag =
            self.runs.waiting.insert(LocalReadsRun { client: id, since_us: self.upstream.now_us(), ..run });
        replicas.submit_reads(tag);
        true
    }

    /// Takes the commands of a run whose batch is ready, until the client has to wait. The rest joins a later run.
    fn finish_run(&mut self, mut run: LocalReadsRun, replicas: &mut dyn LocalReplicas) {
        let (id, waited_us) = (run.client, self.upstream.now_us().saturating_sub(run.since_us));
        if let Some(client) = self.clients.get_mut(id).filter(|client| client.session.is_ordered()) {
            client.has_run = false;
            client.answer_in_order(&mut run, waited_us, self.upstream.is_multikey_atomic(), replicas);
            client.end_run(&run);
            self.send_output(id);
            self.plan_decode(id);
        } else if let Some(client) = self.clients.get_mut(id) {
            client.has_run = false;
            let (mut in_lanes, mut index) = (SlotFilter::default(), 0);
            // MONITOR or CLIENT PAUSE may have started meanwhile.
            let commands = if client.session.can_use_fast_path() { &run.commands[run.taken..] } else { &[] };
            for RunCommand { fast, keys, is_local } in commands {
                // A session that has ended has dropped its input, and with it the run's arguments.
                if !client.wants_next() || !fast.is_in_one_slot() && self.upstream.is_multikey_atomic() {
                    break;
                }
                let slots = &run.slots[keys.clone()];
                let is_answered = *is_local
                    && !slots.iter().any(|slot| in_lanes.may_contain(*slot))
                    && client.session.answer_fast(fast, &run.args, waited_us, |args, reply| match slots {
                        [_] => replicas.answer_read(index, args, reply),
                        _ => replicas.answer_keys(index, fast.spec.command, args, reply),
                    });
                if *is_local {
                    index += slots.len();
                }
                if !is_answered {
                    if !client.submit_fast(id, (fast, &run.args), &mut self.upstream, &mut self.gatherings) {
                        break;
                    }
                    slots.iter().for_each(|slot| in_lanes.insert(*slot));
                }
                run.taken += 1;
            }
            client.end_run(&run);
            match client.session.unanswered() {
                0 => self.touch(id),
                _ => self.send_with_pending_replies(id),
            }
            self.plan_decode(id);
        }
        self.runs.reuse(run);
    }

    /// Keeps the output of a run until its commands in lanes are answered too, or until the next sweep. A pipeline of reads and
    /// writes then costs one system call and one packet for its replies, instead of two or more.
    #[inline(never)]
    fn send_with_pending_replies(&mut self, id: u64) {
        let Some(client) = self.clients.get_mut(id) else { return };
        // A connection that many callers share sends more before it has its replies, and would always have some pending.
        if client.keeps_output || client.is_touched || client.session.output().len() > KEPT_BYTES_MAX {
            return self.touch(id);
        }
        client.keeps_output = true;
        self.runs.keeping.push(id);
    }

    /// Ends all waits of [`Self::send_with_pending_replies`], so that a stalled write does not hold up the reads before it.
    pub(super) fn send_kept_output(&mut self) {
        while let Some(id) = self.runs.keeping.pop() {
            if self.clients.get(id).is_some_and(|client| client.keeps_output) {
                self.touch(id);
            }
        }
    }
}

impl Client {
    /// Whether a command is a read that any replica can answer, and that has no earlier command to wait for.
    #[inline]
    fn may_read_locally(&self, fast: &FastCommand, slots: &[Slot], upstream: &Upstream) -> bool {
        // TOUCH is meant for the leader's eviction, and only the leader knows who waits for a lock.
        let needs_leader =
            matches!(fast.spec.command, Command::Touch | Command::LockFence | Command::LockInfo);
        !fast.spec.is_write
            && !needs_leader
            && !slots.iter().any(|slot| self.reads.has(*slot))
            && !slots.iter().any(|slot| upstream.has_open_write(*slot, &self.last_writes))
    }

    /// Answers the reads of a run for as long as their replies are in order.
    fn answer_in_order(
        &mut self,
        run: &mut LocalReadsRun,
        waited_us: u64,
        is_atomic: bool,
        replicas: &mut dyn LocalReplicas,
    ) {
        // MONITOR or CLIENT PAUSE may have started meanwhile.
        let commands = if self.session.can_use_fast_path() { &run.commands[run.taken..] } else { &[] };
        // A replica executes the reads of one slot in order, so those may follow one that is not quiet.
        let (mut index, mut changed) = (0, None);
        for RunCommand { fast, keys, is_local } in commands {
            let is_behind_change = |slot: Option<Slot>| !fast.is_in_one_slot() || slot != Some(fast.slot);
            if !*is_local || !self.wants_next() {
                break;
            }
            if changed.is_some_and(is_behind_change) {
                self.run_keys_max = (2 * index).clamp(RUN_KEYS_MIN, RUN_KEYS_MAX);
                return;
            }
            let is_answered = self.session.answer_fast(fast, &run.args, waited_us, |args, reply| {
                if !(index..).zip(args.rest().take(keys.len())).all(|(i, key)| replicas.is_quiet(i, key)) {
                    changed = Some(fast.is_in_one_slot().then_some(fast.slot));
                }
                match keys.len() {
                    1 => replicas.answer_read(index, args, reply),
                    _ if changed == Some(None) && is_atomic => false,
                    _ => replicas.answer_keys(index, fast.spec.command, args, reply),
                }
            });
            if !is_answered {
                self.run_keys_max = 0;
                return;
            }
            (index, run.taken) = (index + keys.len(), run.taken + 1);
        }
        self.run_keys_max = RUN_KEYS_MAX.min(2 * self.run_keys_max);
    }

    /// Puts the next command into its lanes or bundles. Returns `false` if it is a write that has to wait for an earlier read.
    fn submit_fast(
        &mut self,
        id: u64,
        (fast, args): (&FastCommand, &[Range<usize>]),
        upstream: &mut Upstream,
        gatherings: &mut Slab<Gathering>,
    ) -> bool {
        // The general path takes over from here, because it can compare keys instead of slots.
        if fast.spec.is_write && self.reads.has(fast.slot) {
            return false;
        }
        let command = self.session.take_fast(fast, args);
        if !fast.spec.is_write {
            self.reads.add(&command);
        }
        if let Some(p) = upstream.submit(id, &mut self.last_writes, &self.reads, &command, gatherings) {
            self.is_blocked = true;
            upstream.block(p, id);
        }
        self.is_held |= upstream.is_crowded_by(&command);
        true
    }

    fn end_run(&mut self, run: &LocalReadsRun) {
        if let Some(last) = run.commands[..run.taken].last() {
            self.session.end_run(&last.fast);
        }
    }
}
