//! The turn of a worker: checks its timers, decodes the clients' commands and submits them, within a budget.

use super::local_reads::RUN_KEYS_MIN;
use super::set_reads::is_read_from_copies;
use super::{Client, Proxy, SWEEP_US};
use crate::lane::LastWrites;
use crate::route::only_partition;
use crate::scan::Scan;
use crate::upstream::Upstream;
use ringfort_resp::level;
use ringfort_session::Host as _;
use ringfort_session::clients::ClientMemory;
use ringfort_session::{OwnedCommand, PendingReads, Slots, meta_requests};

/// Interval between checks for idle clients and unused buffers, in µs.
const IDLE_CHECK_US: u64 = 1_000_000;
/// Arguments after which further clients wait for the next turn: about 20 ms of splitting. Inside a node the proxy shares
/// its thread with Raft, whose heartbeats must not wait for many huge commands at once.
const TURN_ARGS_MAX: usize = 100_000;
/// Bytes of writes after which the clients with [`LARGE_INPUT_BYTES`] wait for the next turn, while the others go on.
const TURN_WRITTEN_BYTES_MAX: usize = 2 << 20;
const LARGE_INPUT_BYTES: usize = 128 << 10;

impl Proxy {
    /// Fails the commands that have timed out, decodes the clients' input, and fills the links' outputs.
    pub fn turn(&mut self, now_us: u64) {
        self.set_now(now_us);
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + SWEEP_US;
            for (p, origin, failure) in self.upstream.sweep() {
                self.coordinator.note_timeout(p, now_us);
                self.deliver_failure(p, origin, failure);
            }
            self.coordinator.held_slots.expire(now_us);
            if !self.coordinator.is_idle() {
                self.sweep_transactions();
            }
            self.sweep_memory(now_us);
            self.send_kept_output();
        }
        if !self.deferred.is_empty() {
            // This discards the output of departed clients, whose next read would otherwise wait for another turn.
            self.process_departed_clients();
            self.resume_deferred_reads();
        }
        if self.coordinator.has_paused() {
            self.resume_scripts();
        }
        if !self.coordinator.output.questions.is_empty() {
            self.take_questions();
        }
        let is_quiescing = self.split_pause.is_on() && self.continue_split_pause(now_us);
        self.process_signalled_clients(now_us);
        let mut unblocked = Vec::new();
        self.turn_args = 0;
        if self.upstream.has_late_calls() {
            self.reroute_late_calls();
        }
        // Sending makes room in the lanes, which unblocks clients that have more to decode. Repeat until none is left.
        loop {
            if self.hub.has_trackers() {
                self.record_output_ends();
            }
            // Decoding may append to `to_decode`. Those clients are handled in the next pass.
            let count = self.to_decode.len();
            let mut done = 0;
            while done < count && self.turn_args < TURN_ARGS_MAX {
                self.decode(self.to_decode[done]);
                done += 1;
            }
            self.to_decode.drain(..done);
            if !self.departed.is_empty() {
                self.process_departed_clients();
            }
            // Only now, so that the transactions of all clients of this turn can start together.
            if self.coordinator.may_start_group() {
                self.start_transactions();
            }
            // The hub runs before `send`, so that its internal commands leave in this turn.
            if self.hub.is_awake() {
                self.turn_hub(now_us);
            }
            self.upstream.send(&mut unblocked);
            // The reads are sent first, because a reply to one of them ends the silence.
            if self.upstream.has_silent_partitions() {
                self.answer_misses(&mut unblocked);
            }
            for id in unblocked.drain(..) {
                if let Some(client) = self.clients.get_mut(id) {
                    client.is_blocked = false;
                    self.plan_decode(id);
                    self.touch(id);
                }
            }
            if self.to_decode.is_empty() || TURN_ARGS_MAX <= self.turn_args {
                break;
            }
        }
        if core::mem::take(&mut self.upstream.written_bytes) >= TURN_WRITTEN_BYTES_MAX {
            if let Some(first) = self.skipping.first().and_then(|id| self.clients.get_mut(*id)) {
                first.is_next = true;
            }
            self.to_decode.append(&mut self.skipping);
        }
        if is_quiescing {
            self.report_quiet();
        }
    }

    /// Frees and counts what no session counts, and acts on the memory of all clients.
    fn sweep_memory(&mut self, now_us: u64) {
        if core::mem::take(&mut self.has_abandoned_commands) {
            self.gatherings.remove_if(|gathering| self.clients.get(gathering.client).is_none());
        }
        self.defer_queued_reads();
        self.lane_excess.set(self.shared.all(), self.upstream.excess_bytes());
        self.upstream.delay_large_replies(ClientMemory(self.shared.all()).delays_large_replies(now_us));
    }

    /// Handles signals from other connections, resumes clients after CLIENT PAUSE, and disconnects idle clients.
    pub(super) fn process_signalled_clients(&mut self, now_us: u64) {
        for id in self.shared.take_signalled() {
            if let Some(client) = self.clients.get_mut(id) {
                client.session.process_signals();
                let may_decode = client.session.finish_wait();
                // The hub checks the subscriptions of a client whose user has changed.
                if client.session.has_hub_ops() {
                    self.hub.schedule(id);
                }
                self.hub.wake_waiter(id);
                self.touch(id);
                if may_decode {
                    self.plan_decode(id);
                }
            }
        }
        if !self.paused.is_empty() && !self.shared.is_paused() {
            for id in core::mem::take(&mut self.paused) {
                if let Some(client) = self.clients.get_mut(id) {
                    client.session.resume();
                    self.plan_decode(id);
                }
            }
        }
        if self.next_idle_check_us <= now_us {
            self.next_idle_check_us = now_us + IDLE_CHECK_US;
            // The hub removes some clients only after their connections have closed.
            self.has_abandoned_commands = true;
            for id in self.clients.keys() {
                if let Some(client) = self.clients.get_mut(id) {
                    client.session.disconnect_if_idle();
                    if client.session.free_buffers() && !client.session.has_unconfirmed_writes() {
                        client.reads = PendingReads::default();
                        client.noted = Default::default();
                        client.last_writes = LastWrites::default();
                    }
                    if client.session.is_over() || client.session.drops_input() {
                        self.touch(id);
                    }
                }
            }
        }
    }

    /// Whether another turn should run at once.
    pub fn has_work(&self) -> bool {
        !self.to_decode.is_empty()
            || self.coordinator.has_paused()
            || self.coordinator.may_start_group()
            || !self.coordinator.output.questions.is_empty()
    }

    /// The latest time for the next turn; `None` if none is needed until new input arrives.
    pub fn next_wakeup_us(&self) -> Option<u64> {
        let holds_memory = !self.deferred.is_empty() || self.lane_excess.get() > 0;
        let sweep = (self.upstream.calls() > 0
            || !self.coordinator.is_idle()
            || holds_memory
            || self.runs.keeps_output())
        .then_some(self.next_sweep_us);
        let pause_end = self.shared.pause_end_us().filter(|_| !self.paused.is_empty());
        let idle_check = (self.clients.len() > 0).then_some(self.next_idle_check_us);
        let split = self.split_pause.next_wakeup_us(self.upstream.now_us());
        [sweep, pause_end, split, idle_check, self.upstream.next_wakeup_us(), self.hub.next_wakeup_us()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Schedules a client for decoding, if it can take another command.
    #[inline(always)]
    pub(super) fn plan_decode(&mut self, id: u64) {
        if let Some(client) = self.clients.get_mut(id)
            && client.wants_next()
            && !client.is_to_decode
        {
            client.is_to_decode = true;
            self.to_decode.push(id);
        }
    }

    /// Decodes and submits a client's commands until its input runs out or it has to wait.
    fn decode(&mut self, id: u64) {
        let Some(client) = self.clients.get_mut(id) else { return };
        if client.must_skip_turn(&self.upstream) {
            return self.skipping.push(id);
        }
        (client.is_to_decode, client.is_next) = (false, false);
        client.run_keys_max = client.run_keys_max.max(RUN_KEYS_MIN);
        client.forget_answered_writes();
        self.upstream.import_mark = client.session.import_mark();
        // Writes that may overtake each other have no order to keep.
        let is_stamped = self.upstream.needs_stamps && client.session.is_ordered();
        // A script that turns out to write would lack its stamp.
        let tries_scripts = client.session.tries_scripts()
            && !self.upstream.needs_stamps
            && self.upstream.map().is_some_and(|map| map.feature_level >= level::ONE_PARTITION);
        while let Some(client) = self.clients.get_mut(id)
            && !client.is_blocked
            && !client.is_held
            && let Some(mut command) = client.session.next(&self.upstream)
        {
            self.turn_args += command.args.len();
            let is_atomic = command.is_distributed(&self.upstream);
            let only = is_atomic.then(|| only_partition(&command, self.upstream.map()?)).flatten();
            if is_atomic && only.is_none() {
                let (is_large, ticket, mut command) =
                    (command.is_large(), command.ticket, OwnedCommand::copy(&command));
                if is_large {
                    command.divide(client.session.take_pieces(ticket));
                }
                let is_import = self.upstream.import_mark != 0;
                match self.upstream.map().is_some_and(|map| is_read_from_copies(&command.command(), map)) {
                    true if !is_import && !is_large => self.read_copies(id, command),
                    _ => self.coordinate(id, command, is_import),
                }
                continue;
            }
            if tries_scripts && let Some(read) = command.tried_script() {
                command = read;
            }
            if !command.spec.is_write {
                if command.wants_version() && client.reads.oldest().is_none() {
                    client.noted = self.heard.note(self.upstream.partition_count());
                }
                client.reads.add(&command);
                if Scan::is_for(&command)
                    && let Some(map) = self.upstream.map()
                {
                    let (ticket, scan) = (command.ticket, Scan::start(&command, map, |_| true));
                    client.start_scan(id, ticket, scan, &mut self.upstream, &mut self.gatherings);
                    continue;
                }
            } else if client.reads.conflicts_with(&command) {
                // A read may be retried, and would then see this later write. Hold the write until the read is
                // answered.
                client.reads.refine(&command);
                client.session.return_command();
                client.is_held = true;
                break;
            } else if is_atomic && self.upstream.needs_stamps
                || is_stamped && matches!(command.slots, Slots::One(_)) && !command.is_acceptable()
            {
                self.upstream.stamp = Some(self.coordinator.stamp_of_write(id, self.upstream.now_us()));
            }
            let (upstream, last_writes) = (&mut self.upstream, &mut client.last_writes);
            let full = match only {
                Some(partition) => upstream.submit_atomic(id, last_writes, &command, partition),
                None => upstream.submit(id, last_writes, &client.reads, &command, &mut self.gatherings),
            };
            // Backpressure: the command is queued, but nothing more is decoded until the lane has room.
            if let Some(p) = full {
                client.is_blocked = true;
                self.upstream.block(p, id);
            }
            // The rest of a pipeline waits in the client's input, where it takes no room from other clients.
            if self.coordinator.held_slots.delays(&command) || self.upstream.is_crowded_by(&command) {
                client.is_held = true;
                break;
            }
        }
        self.upstream.import_mark = 0;
        let Some(client) = self.clients.get_mut(id) else { return };
        if client.session.has_hub_ops() {
            self.hub.schedule(id);
        }
        if let Some((ticket, write)) = client.session.take_meta_request()
            && !self.meta_requests.begin(id, ticket, write)
        {
            client.session.answer_error(ticket, meta_requests::TOO_MANY);
            self.plan_decode(id);
        } else if client.session.is_paused() {
            self.paused.push(id);
        }
        self.send_output(id);
    }
}

impl Client {
    /// Whether the client's large values have to wait, because this turn has copied enough of them.
    #[inline]
    pub(super) fn must_skip_turn(&self, upstream: &Upstream) -> bool {
        TURN_WRITTEN_BYTES_MAX <= upstream.written_bytes
            && LARGE_INPUT_BYTES <= self.session.input_bytes()
            && !self.is_next
    }
}
