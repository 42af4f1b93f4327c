//! Lets a proxy inside a node answer single-key reads from that node's replicas.
//!
//! A client's next [fast-path](ringfort_session::FastCommand) commands form a *run*. Its reads go to the
//! [`LocalReplicas`] as one batch, and the run stays in the client's input until that batch is ready. Then its commands
//! are taken in order: a read is answered straight into the output, and a write, or a read that the replica declines,
//! goes into its lane.
//!
//! # Invariants
//! - A client with a run decodes nothing else, so no later command overtakes a local read.
//! - A read is local only if no earlier command of its client on that slot is in a lane, and no earlier script
//!   is unanswered, so it overtakes none.

use super::{Client, Gathering, Proxy};
use crate::slot_filter::SlotFilter;
use crate::upstream::Upstream;
use core::ops::Range;
use ringfort_resp::{Command, ReplyWriter};
use ringfort_session::internal::ClientMemory;
use ringfort_session::slab::Slab;
use ringfort_session::{Args, ClientCommand, FastCommand};

/// Most commands in a run: about as many GETs as one read from a socket brings. Each run waits for one round trip.
const RUN_COMMANDS_MAX: usize = 512;
/// Most finished runs that are kept for their allocations.
const SPARES_MAX: usize = 64;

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
}

/// The runs that wait for their batches, by tag.
#[derive(Debug, Default)]
pub(super) struct Runs {
    waiting: Slab<Run>,
    spares: Vec<Run>,
}

#[derive(Debug, Default)]
struct Run {
    client: u64,
    since_us: u64,
    /// Each command, and whether it is a read in the batch.
    commands: Vec<(FastCommand, bool)>,
    args: Vec<Range<usize>>,
    /// Number of leading `commands` that are answered or in their lanes.
    taken: usize,
}

impl Runs {
    fn reuse(&mut self, mut run: Run) {
        if self.spares.len() < SPARES_MAX {
            run.commands.clear();
            run.args.clear();
            run.args.shrink_to(4 * RUN_COMMANDS_MAX);
            self.spares.push(Run { taken: 0, ..run });
        }
    }
}

impl Proxy {
    /// Like [`Proxy::turn`], for a proxy inside a node. Call it before the node's turn, to hand over new reads, and after
    /// that turn, to answer those that are ready.
    pub fn turn_with(&mut self, now_us: u64, replicas: &mut dyn LocalReplicas) {
        self.set_now(now_us);
        // A client that was killed or has lost its password must read nothing more.
        self.process_signalled_clients(now_us);
        while let Some(tag) = replicas.take_ready() {
            if let Some(run) = self.runs.waiting.remove(tag) {
                self.finish_run(run, replicas);
            }
        }
        // Only a read in a lane can be deferred until its reply has room.
        if !ClientMemory(self.shared.all()).is_short() {
            let mut to_decode = core::mem::take(&mut self.to_decode);
            to_decode.retain(|&id| !self.start_run(id, replicas));
            self.to_decode = to_decode;
        }
        self.turn(now_us);
    }

    /// Submits a client's commands up to its first local read, and starts a run there. Returns `false` if there is no
    /// such read, and the rest of the input takes the general path.
    fn start_run(&mut self, id: u64, replicas: &mut dyn LocalReplicas) -> bool {
        let Some(client) = self.clients.get_mut(id).filter(|client| client.wants_next()) else {
            return false;
        };
        client.forget_answered_writes();
        let mut run = self.runs.spares.pop().unwrap_or_default();
        client
            .session
            .look_ahead(RUN_COMMANDS_MAX, &mut run.args, |fast, _| run.commands.push((fast, false)));
        let (mut has_reads, mut may_roam) = (false, None);
        for (fast, is_local) in &mut run.commands {
            // A script that roams runs later, on any keys, and a local read would overtake it unnoticed.
            *is_local = client.may_read_locally(fast, &self.upstream)
                && !*may_roam.get_or_insert_with(|| client.session.may_roam())
                && replicas.add_read(&client.session.peek_fast(fast, &run.args));
            has_reads |= *is_local;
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
        let tag = self.runs.waiting.insert(Run { client: id, since_us: self.upstream.now_us(), ..run });
        replicas.submit_reads(tag);
        true
    }

    /// Takes the commands of a run whose batch is ready, until the client has to wait. The rest joins a later run.
    fn finish_run(&mut self, mut run: Run, replicas: &mut dyn LocalReplicas) {
        let id = run.client;
        if let Some(client) = self.clients.get_mut(id) {
            client.has_run = false;
            let waited_us = self.upstream.now_us().saturating_sub(run.since_us);
            let (mut in_lanes, mut index) = (SlotFilter::default(), 0);
            // MONITOR or CLIENT PAUSE may have started meanwhile.
            let commands = if client.session.can_use_fast_path() { &run.commands[run.taken..] } else { &[] };
            for (fast, is_local) in commands {
                // A session that has ended has dropped its input, and with it the run's arguments.
                if !client.wants_next() {
                    break;
                }
                let is_answered = *is_local
                    && !in_lanes.may_contain(fast.slot)
                    && client.session.answer_fast(fast, &run.args, waited_us, |args, reply| {
                        replicas.answer_read(index, args, reply)
                    });
                index += usize::from(*is_local);
                if !is_answered {
                    if !client.submit_fast(id, (fast, &run.args), &mut self.upstream, &mut self.gatherings) {
                        break;
                    }
                    in_lanes.insert(fast.slot);
                }
                run.taken += 1;
            }
            client.end_run(&run);
            self.plan_decode(id);
            self.touch(id);
        }
        self.runs.reuse(run);
    }
}

impl Client {
    /// Whether a command is a read that any replica can answer, and that has no earlier command to wait for.
    #[inline]
    fn may_read_locally(&self, fast: &FastCommand, upstream: &Upstream) -> bool {
        // TOUCH is meant for the leader's eviction, and only the leader knows who waits for a lock.
        let needs_leader =
            matches!(fast.spec.command, Command::Touch | Command::LockFence | Command::LockInfo);
        !fast.spec.is_write
            && !needs_leader
            && !self.reads.has(fast.slot)
            && !upstream.has_open_write(fast.slot, &self.last_writes)
    }

    /// Puts the next command into its lane. Returns `false` if it is a write that has to wait for an earlier read.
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
        if let Some(p) = upstream.submit(id, &mut self.last_writes, &command, gatherings) {
            self.is_blocked = true;
            upstream.block(p, id);
        }
        true
    }

    fn end_run(&mut self, run: &Run) {
        if let Some((last, _)) = run.commands[..run.taken].last() {
            self.session.end_run(last);
        }
    }
}
