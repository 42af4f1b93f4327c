//! Serves the clients of the node's own port on the general path, and forwards their commands to the workers that own
//! the keys.

use super::scans;
use super::split_ports::{defer, must_defer};
use crate::clock::Now;
use crate::shard::backup::is_backup_request;
use crate::shard::{Access, Group, Origin, Ports as _, Submission};
use crate::worker::core::Core;
use crate::worker::deferred::{DeferredCommand, Destination};
use crate::worker::exchange::Item;
use crate::worker::ports::{Client, LOADING, PARTITION_MISSED, worker_of};
use crate::worker::shared::View;
use ringfort_proxy::gather::{Gather, Join};
use ringfort_proxy::route::encode_random_key;
use ringfort_proxy::scan::Scan;
use ringfort_resp::{Command, CommandSpec, Protocol, Scope};
use ringfort_ring::Slot;
use ringfort_session::hub::{HUB_CLIENT, InternalCommand};
use ringfort_session::random::Random;
use ringfort_session::{
    ClientCommand, Host as _, InFlight, Mode, OwnedCommand, PendingReads, Session, Slots, Ticket, clients,
    meta_requests,
};
use ringfort_wire::entry::OpKind;
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::{GroupId, MetaChange};
use std::sync::atomic::Ordering::Relaxed;

/// Bytes of input waiting for the turn at which a client's socket is no longer read.
const SCHEDULED_BYTES_MAX: usize = 64 << 10;

impl Core {
    /// Registers a new client, and returns its id.
    pub fn client_open(&mut self, permit: clients::ConnectionPermit, address: &clients::Address) -> u64 {
        let session = Session::new(Mode::Node, permit, address, self.cx.clients.clone());
        let port = address.local.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let worker = self.cx.options.worker;
        let is_own_port = self.cx.shared.worker_ports().zip(port).is_some_and(|(ports, port)| {
            [ports.port(worker, false), ports.port(worker, true)].contains(&Some(port))
        });
        let client = self.cx.ports.clients.insert(Client {
            session,
            in_flight: InFlight::default(),
            scheduled_at: None,
            reads: PendingReads::default(),
            is_held: false,
            awaits_flush_ack: false,
            is_pushed: false,
            port_of: is_own_port.then_some(worker),
            lone_worker: None,
            slots: self.cx.shared.shown_slots.of_new_client(&address.peer, &self.cx.view),
        });
        if let Some(state) = self.cx.ports.clients.get_mut(client) {
            state.session.set_key(client);
        }
        client
    }

    /// Records that a client uses TLS, so that it is given the nodes' TLS addresses.
    pub(crate) fn client_set_tls(&mut self, client: u64) {
        if let Some(state) = self.cx.ports.clients.get_mut(client) {
            state.session.set_tls();
        }
    }

    /// Removes a client. Its commands are still executed, but their replies are dropped.
    pub fn client_close(&mut self, client: u64) {
        // Execute the input that was waiting for the turn: a client may send a write and close at once.
        if let Some(then) = self.cx.ports.clients.get(client).and_then(|state| state.scheduled_at) {
            self.run_general_path(client, then);
        }
        self.settle_departed_client(client);
    }

    /// Resumes a client whose connection is closed, or removes it if it has no commands left.
    fn settle_departed_client(&mut self, client: u64) {
        let Some(state) = self.cx.ports.clients.get_mut(client) else { return };
        if state.session.outlives_connection() {
            self.cx.ports.departed_clients.push(client);
            if state.wants_next() {
                self.cx.ports.touched_clients.push(client);
            }
        } else if self.hubs.local_mut().close(client, &mut state.session) {
            // A hub that still needs the session removes the client later.
            self.cx.ports.clients.remove(client);
        }
    }

    #[cold]
    fn process_departed_clients(&mut self) {
        for client in std::mem::take(&mut self.cx.ports.departed_clients) {
            self.settle_departed_client(client);
        }
    }

    /// Handles bytes received from a client.
    pub fn client_data(&mut self, client: u64, bytes: &[u8], now: Now) {
        self.cx.time.mark_active();
        self.cx.clients.set_now(now.boot_us);
        self.cx.clients.set_wall(self.meta.cluster_time().ms(now).saturating_mul(1000));
        if let Some(state) = self.cx.ports.clients.get_mut(client) {
            state.session.push_input(bytes);
        }
        self.schedule_client(client, now);
    }

    /// Records that a client has closed its sending side. The connection ends once all its replies are sent.
    pub(crate) fn client_end_input(&mut self, client: u64) {
        if let Some(state) = self.cx.ports.clients.get_mut(client) {
            state.session.end_input();
        }
    }

    /// Executes a client's buffered commands on the general path, until one must wait or a limit is reached.
    pub(super) fn run_general_path(&mut self, client: u64, now: Now) {
        // A setting that another connection to this node has just changed must hold for the next command here.
        self.cx.view.refresh();
        self.cx.view.set_port_of(self.cx.ports.clients.get(client).and_then(|state| state.port_of));
        let mut crossed_to = None;
        let mut partition_scan = None;
        while let Some(state) = self.cx.ports.clients.get_mut(client)
            && !state.is_held
        {
            let Some(command) = state.session.next(&self.cx.view) else { break };
            if command.is_large() {
                let (ticket, mut command) = (command.ticket, OwnedCommand::copy(&command));
                command.divide(state.session.take_pieces(ticket));
                self.hubs.forward_large(&self.cx, client, command);
                continue;
            }
            // Hold a write back while an earlier read of its keys is unanswered, or that read might see it.
            if command.spec.is_write && state.reads.conflicts_with(&command) {
                state.reads.refine(&command);
                state.session.return_command();
                state.is_held = true;
                break;
            }
            if Scan::is_for(&command)
                && partition_scan != Some(command.ticket)
                && let Some(scan) = scans::start(&command, &self.cx.view)
            {
                let (ticket, is_first) = (command.ticket, command.args.get(1) == b"0");
                if state.session.has_selected_partition() {
                    // After RINGFORT SELECT, SCAN is an ordinary read of one slot. Take it again as that.
                    state.session.return_command();
                    partition_scan = Some(ticket);
                } else if let Some(error) = self.refusal_of_all_keys(client, !is_first) {
                    self.cx.ports.client_reply(client, ticket, format!("-{error}\r\n").as_bytes());
                } else {
                    self.start_scan(client, ticket, scan, now);
                }
                continue;
            }
            let target =
                encode(&command, &self.cx.view, &mut self.commands.random, &mut self.commands.scratch);
            let accepted = AcceptedCommand::record(&command, target, &mut state.reads, &mut state.in_flight);
            // The parts of its reply cannot wait for room, so a client has one KEYS at a time.
            if accepted.spec.command == Command::Keys {
                state.session.await_reply(accepted.ticket);
            }
            if let mark @ 1.. = state.session.import_mark() {
                CommandBody::mark_import(&mut self.commands.scratch, mark);
            }
            // Track the keys before the read is sent, so that no change between the two is missed.
            if state.session.has_tracked() {
                self.hubs.track_reads(&mut self.cx, client, now);
            }
            crossed_to = self.submit(client, accepted, now).or(crossed_to);
        }
        self.record_shown_slots(client);
        if let Some(state) = self.cx.ports.clients.get_mut(client) {
            if let Some((ticket, write)) = state.session.take_meta_request()
                && !self.commands.meta_requests.begin(client, ticket, write)
            {
                state.session.answer_error(ticket, meta_requests::TOO_MANY);
            }
            if state.session.has_hub_ops() {
                state.lone_worker = self.cx.view.lone_worker();
                self.hubs.schedule(client);
            }
            if state.session.is_paused() {
                self.commands.paused_clients.push(client);
            }
            // Hold the output only if there is none yet. Otherwise a client that never pauses would get no replies.
            if let Some(owner) = crossed_to
                && 1 < state.session.unanswered()
                && state.session.output().is_empty()
            {
                self.await_flush_ack(client, owner);
            }
        }
        self.cx.ports.touched_clients.push(client);
    }

    /// Records the slots that a client has now, if it has just asked for them.
    fn record_shown_slots(&mut self, client: u64) {
        if let Some(state) = self.cx.ports.clients.get_mut(client)
            && state.session.take_slots_shown()
        {
            self.cx.shared.shown_slots.record(&mut state.slots, &self.cx.view);
        }
    }

    /// The error for a command on all keys of this port, if its reply would hide keys from the client.
    pub(super) fn refusal_of_all_keys(&mut self, client: u64, is_within_scan: bool) -> Option<&'static str> {
        if self.cx.shared.leaders.is_any_loading() {
            return Some(LOADING);
        }
        self.record_shown_slots(client);
        let state = self.cx.ports.clients.get_mut(client)?;
        self.cx.shared.shown_slots.check(&mut state.slots, is_within_scan, &self.cx.view).err()
    }

    /// Holds a client's output until worker `owner` has run a turn, so that all replies leave in one write.
    pub(super) fn await_flush_ack(&mut self, client: u64, owner: u16) {
        if let Some(state) = self.cx.ports.clients.get_mut(client)
            && !std::mem::replace(&mut state.awaits_flush_ack, true)
        {
            self.cx.ports.workers.put(
                owner,
                Item::FlushRequest { worker: self.cx.options.worker, client },
                &[],
            );
        }
    }

    /// Submits the command that is encoded in `scratch`. Returns the worker that owns its slot, if that is another one.
    pub(super) fn submit(&mut self, client: u64, accepted: AcceptedCommand, now: Now) -> Option<u16> {
        let AcceptedCommand { ticket, spec, protocol, access, target } = accepted;
        let (state, partitions) = (self.cx.ports.clients.get(client)?, self.cx.view.map()?.partitions);
        let (is_after_queued, is_tls) =
            (state.in_flight.is_last_behind(&state.session), state.session.is_tls());
        let worker = self.cx.options.worker;
        let origin = |slot| Origin::Client { worker, client, ticket, slot, is_tls };
        let (body, mut crossed_to) = (std::mem::take(&mut self.commands.scratch), None);
        match target {
            Target::Everywhere if spec.name == "ringfort|feed" => {
                self.feeds.serve_feed(&mut self.cx, &mut self.meta, origin(Slot(0)), &body)
            }
            // These commands leave out what this node does not lead. A FLUSHALL would miss keys that return after the replay.
            Target::Everywhere if self.cx.shared.leaders.is_any_loading() => {
                self.cx.ports.client_reply(client, ticket, format!("-{LOADING}\r\n").as_bytes());
            }
            Target::Everywhere
                if is_about_keys(spec.command)
                    && let Some(error) = self.refusal_of_all_keys(client, false) =>
            {
                self.cx.ports.client_reply(client, ticket, format!("-{error}\r\n").as_bytes());
            }
            Target::Slot(slot) => {
                let group = GroupId::of(partitions.of(slot));
                if self.cx.view.serves(group) {
                    crossed_to =
                        Some(worker_of(group, self.cx.shared.workers)).filter(|owner| *owner != worker);
                    self.execute(origin(slot), group, access, is_after_queued, &body, now);
                } else {
                    self.redirect(origin(slot), spec.command, group);
                }
            }
            Target::Everywhere => {
                let join = Join::everywhere(spec.command, self.commands.random.next(), false);
                let workers = self.cx.view.lone_worker().map_or(0..self.cx.shared.workers, |w| w..w + 1);
                let gather = Gather::new(join, protocol, workers.len());
                let gather = self.cx.ports.gather(gather, origin(Slot(0)));
                let splits = self.cx.splits;
                for other in workers.filter(|&w| w != worker) {
                    let item = Item::Everywhere { origin: gather, splits, command: spec.command, protocol };
                    self.cx.ports.workers.put(other, item, &body);
                }
                self.execute_everywhere(gather, splits, spec.command, protocol, &body, now);
            }
        }
        self.commands.scratch = body;
        crossed_to
    }

    /// Redirects a command that arrived on this worker's own port but belongs to another worker, as a Redis Cluster
    /// node would.
    fn redirect(&mut self, origin: Origin, command: Command, group: GroupId) {
        let Origin::Client { slot, is_tls, .. } = origin else { return };
        let address = group.partition().and_then(|partition| {
            // If no leader is known, redirect to this node's worker for the partition, which can say why.
            let node = self.cx.view.leader_of(partition).unwrap_or(&self.cx.options.node);
            self.cx.view.map()?.client_address(node, partition, is_tls)
        });
        let is_primary = || self.cx.view.next_led(Slot(0)).is_some();
        match (command, address) {
            (Command::SlotCount, _) if is_primary() => self.cx.ports.reply_bytes(origin, b":0\r\n"),
            (Command::SlotKeys, _) if is_primary() => self.cx.ports.reply_bytes(origin, b"*0\r\n"),
            (_, Some(to)) => {
                self.cx.ports.reply_bytes(origin, format!("-MOVED {} {to}\r\n", slot.0).as_bytes())
            }
            (_, None) => self.cx.ports.reply(origin, Status::NotHere(self.cx.shared.epoch())),
        }
    }

    /// Handles the signals that other connections have sent to this worker's clients, and resumes paused clients.
    pub(in crate::worker::core) fn process_client_requests(&mut self, now: Now) {
        for client in self.cx.clients.take_signalled() {
            if let Some(state) = self.cx.ports.clients.get_mut(client) {
                state.session.process_signals();
                let may_decode = state.session.finish_wait();
                // The hub checks the subscriptions of a client whose user has changed.
                if state.session.has_hub_ops() {
                    self.hubs.schedule(client);
                }
                self.hubs.local_mut().wake_waiter(client);
                self.cx.ports.touched_clients.push(client);
                if may_decode {
                    self.run_general_path(client, now);
                }
            }
        }
        if !self.commands.paused_clients.is_empty() && !self.cx.clients.is_paused() {
            for client in std::mem::take(&mut self.commands.paused_clients) {
                if let Some(state) = self.cx.ports.clients.get_mut(client) {
                    state.session.resume();
                    self.run_general_path(client, now);
                }
            }
        }
    }

    /// Disconnects clients that have been silent for longer than the `timeout` setting, and frees the buffers of idle
    /// ones.
    pub(in crate::worker::core) fn process_idle_clients(&mut self) {
        for client in self.cx.ports.clients.keys() {
            if let Some(state) = self.cx.ports.clients.get_mut(client) {
                state.session.disconnect_if_idle();
                if state.session.free_buffers() {
                    state.reads = PendingReads::default();
                    state.in_flight = InFlight::default();
                }
                if state.session.is_over() || state.session.drops_input() {
                    self.cx.ports.touched_clients.push(client);
                }
            }
        }
    }

    /// Answers the clients that would otherwise soon give up, and resend their writes.
    pub(in crate::worker::core) fn fail_overdue_clients(&mut self) {
        let working_us = self.cx.shared.working_us.load(Relaxed);
        for client in self.cx.ports.clients.keys() {
            if let Some(state) = self.cx.ports.clients.get_mut(client)
                && state.session.is_overdue(working_us)
            {
                state.session.fail_overdue();
                state.reads = PendingReads::default();
                state.is_held = false;
                self.cx.ports.touched_clients.push(client);
            }
        }
    }

    /// Executes a command of a client of this node on the worker that owns the partition.
    pub(super) fn execute(
        &mut self,
        origin: Origin,
        group: GroupId,
        access: Access,
        is_after_queued: bool,
        body: &[u8],
        now: Now,
    ) {
        let owner = worker_of(group, self.cx.shared.workers);
        let to = Destination { splits: self.cx.splits, group };
        if owner != self.cx.options.worker {
            let item = Item::Command { origin, group: to.encode(), access, is_after_queued };
            return self.cx.ports.workers.put(owner, item, body);
        }
        if must_defer(&self.cx, &self.replicas, to, access, is_after_queued) && !is_backup_request(body) {
            return defer(&mut self.cx, to, DeferredCommand::new(origin, access, body, now.boot_us));
        }
        let submission = Submission { origin, session: 0, seq: 0, acked: 0, is_after_queued, body };
        if access == Access::Write {
            self.commands.submit_write(&mut self.cx, &self.storage, group, OpKind::Command, submission);
        } else if is_backup_request(body) {
            if let Some(probe) = self.storage.serve_backup(&mut self.cx, &self.replicas, group, submission) {
                self.commands.queue_read(&mut self.cx, group, probe, false, now);
            }
        } else {
            self.commands.queue_read(&mut self.cx, group, submission, access == Access::ReadReplica, now);
        }
    }

    /// Executes a command on every partition that this worker leads, and sends the joined reply to `origin`. The
    /// client's worker has followed `splits` splits.
    pub(super) fn execute_everywhere(
        &mut self,
        origin: Origin,
        splits: u8,
        command: Command,
        protocol: Protocol,
        body: &[u8],
        now: Now,
    ) {
        if splits != self.cx.splits || self.replicas.are_children_starting() {
            return self.execute_on_children(origin, splits, command, protocol, body, now);
        }
        let is_led_elsewhere =
            |partition| self.cx.view.leader_of(partition).is_some_and(|node| *node != self.cx.options.node);
        // The client's earlier commands may wait for an election that this node wins, and must not be overtaken.
        let may_lead = |g: &Group| {
            g.raft().is_leader()
                || self.cx.ports.deferred.has(Destination { splits, group: g.id() })
                // No other node answers for these keys, so the command waits for a leader, or fails.
                || is_about_keys(command) && !g.id().partition().is_some_and(is_led_elsewhere)
        };
        let led: Vec<(GroupId, bool)> = self
            .cx
            .groups
            .iter()
            .filter(|g| g.id() != GroupId::META && may_lead(g))
            .map(|g| (g.id(), g.raft().is_leader()))
            .collect();
        let join = Join::everywhere(command, self.commands.random.next(), true);
        if led.is_empty() {
            self.cx.ports.reply_bytes(origin, &Gather::empty(join, protocol));
            return;
        }
        let gather = self.cx.ports.gather(Gather::new(join, protocol, led.len()), origin);
        let access = if command.spec().is_write { Access::Write } else { Access::Read };
        for (group, is_leader) in led {
            let part = self.part_of_led(gather, command, protocol, is_leader);
            self.execute(part, group, access, true, body, now);
        }
    }

    /// The origin for one part of a command on all that this node leads. If another node takes the partition over meanwhile,
    /// a command on keys fails, and so does any write if the partition `was_led` here: a reply would hide what it has missed.
    /// A redirection would hide it too: it names one port, and the partitions may have gone to several.
    pub(super) fn part_of_led(
        &mut self,
        gather: Origin,
        command: Command,
        protocol: Protocol,
        was_led: bool,
    ) -> Origin {
        if is_about_keys(command) || was_led && command.spec().is_write {
            return self.cx.ports.part_if_led(gather, PARTITION_MISSED.to_vec());
        }
        self.cx.ports.part_if_led(gather, Gather::empty(Join::everywhere(command, 0, true), protocol))
    }

    /// The bytes to send to a client, and whether its connection ends after them. Report what was sent with
    /// [`Self::client_sent`].
    pub fn client_output(&mut self, client: u64) -> Option<(&[u8], bool)> {
        let state = self.cx.ports.clients.get_mut(client)?;
        let is_over = state.session.is_over();
        Some((state.session.output(), is_over))
    }

    /// Whether the client's output leaves at the [pace](ringfort_net::pace) of large replies.
    pub(crate) fn client_is_bulk(&mut self, client: u64) -> bool {
        self.cx.ports.clients.get_mut(client).is_some_and(|state| state.session.is_bulk())
    }

    /// Drops `count` sent bytes from the client's output, and resumes decoding if that made room.
    pub fn client_sent(&mut self, client: u64, count: usize, now: Now) {
        let Some(state) = self.cx.ports.clients.get_mut(client) else { return };
        state.session.sent(count);
        if state.wants_next() {
            self.schedule_client(client, now);
        }
    }

    /// Whether the client's session [has ended while it may still be writing](Session::is_dismissed).
    pub(in crate::worker) fn client_is_dismissed(&self, client: u64) -> bool {
        self.cx.ports.clients.get(client).is_some_and(|state| state.session.is_dismissed())
    }

    /// Whether the client is in a blocking command.
    pub(crate) fn client_is_waiting(&self, client: u64) -> bool {
        self.cx.ports.clients.get(client).is_some_and(|state| state.session.is_blocked())
    }

    pub(crate) fn client_session(&mut self, client: u64) -> Option<&mut Session> {
        self.cx.ports.clients.get_mut(client).map(|state| &mut state.session)
    }

    /// Whether the client's socket should be read.
    pub(crate) fn client_wants_input(&mut self, client: u64) -> bool {
        self.cx.ports.clients.get_mut(client).is_some_and(|state| match state.scheduled_at {
            Some(_) => state.session.takes_more(SCHEDULED_BYTES_MAX),
            None => !state.is_held && state.session.wants_input(),
        })
    }

    /// Takes the clients that may have output, and resumes those that can run their next command.
    pub fn take_touched_clients(&mut self, now: Now) -> Vec<u64> {
        if !self.cx.ports.departed_clients.is_empty() {
            self.process_departed_clients();
        }
        let mut touched = std::mem::take(&mut self.cx.ports.touched_clients);
        touched.sort_unstable();
        touched.dedup();
        for &client in &touched {
            if self.cx.ports.clients.get_mut(client).is_some_and(|c| c.wants_next()) {
                self.schedule_client(client, now);
            }
        }
        // Resuming touches these clients again, but they are being returned already.
        self.cx.ports.touched_clients.retain(|client| touched.binary_search(client).is_err());
        touched.retain(|&client| {
            self.cx.ports.clients.get_mut(client).is_none_or(|state| {
                state.is_pushed = false;
                !state.awaits_flush_ack
            })
        });
        touched
    }

    /// Takes the meta requests of this worker's clients, with their numbers.
    #[inline]
    pub(crate) fn take_meta_requests(&mut self) -> Vec<(u64, MetaChange)> {
        self.commands.meta_requests.take()
    }

    /// Answers a meta request with success or the text of an error reply. On success this node's map already contains
    /// the change.
    pub(crate) fn meta_request_done(&mut self, number: u64, outcome: &Result<(), String>) {
        if let Some((client, ticket)) = self.commands.meta_requests.end(number) {
            self.cx.ports.client_reply(client, ticket, &meta_requests::reply(outcome));
        }
    }

    /// Executes a command that the hub has issued for its clients.
    pub(in crate::worker::core) fn execute_internal_command(&mut self, command: InternalCommand, now: Now) {
        let Some(map) = self.cx.view.map() else { return };
        if command.is_patient {
            return self.hubs.forward(&self.cx, command);
        }
        let InternalCommand { ticket, slot, is_tls, .. } = command;
        let (group, worker) = (GroupId::of(map.partitions.of(slot)), self.cx.options.worker);
        let origin = Origin::Client { worker, client: HUB_CLIENT, ticket, slot, is_tls };
        let access = if command.is_write { Access::Write } else { Access::Read };
        self.execute(origin, group, access, false, &command.body, now);
    }
}

/// A command that a session has decoded, without its arguments.
pub(super) struct AcceptedCommand {
    ticket: Ticket,
    spec: &'static CommandSpec,
    protocol: Protocol,
    access: Access,
    target: Target,
}

impl AcceptedCommand {
    /// Records a command among its client's unanswered ones.
    #[inline]
    pub(super) fn record(
        command: &ClientCommand<'_>,
        target: Target,
        reads: &mut PendingReads,
        in_flight: &mut InFlight,
    ) -> Self {
        let ClientCommand { ticket, spec, protocol, .. } = *command;
        let access = match (spec.is_write, command.is_readonly) {
            (true, _) => Access::Write,
            (false, false) => Access::Read,
            (false, true) => Access::ReadReplica,
        };
        in_flight.add(command);
        if !spec.is_write {
            reads.add(command);
        }
        Self { ticket, spec, protocol, access, target }
    }
}

/// Where a command of a client is executed.
pub(super) enum Target {
    /// On the partition of this slot.
    Slot(Slot),
    /// On every partition that the node leads.
    Everywhere,
}

/// Whether a command that is executed [everywhere](Target::Everywhere) reads or deletes keys.
fn is_about_keys(command: Command) -> bool {
    matches!(
        command,
        Command::DbSize | Command::Keys | Command::RandomKey | Command::FlushAll | Command::FlushDb
    )
}

/// Encodes a command into `body`, replacing its contents, and returns where it is executed.
fn encode(command: &ClientCommand<'_>, view: &View, random: &mut Random, body: &mut Vec<u8>) -> Target {
    let args = command.args.rest();
    body.clear();
    match command.slots {
        // Any partition will do for a script without KEYS, and will refuse a command whose keys cannot be determined.
        Slots::None if command.spec.scope == Scope::Slot => {
            command.encode(body);
            Target::Slot(view.next_led(Slot(0)).unwrap_or(Slot(0)))
        }
        Slots::One(slot) => {
            command.encode(body);
            Target::Slot(slot)
        }
        Slots::None | Slots::Many => {
            if command.spec.command == Command::RandomKey {
                *body = encode_random_key(command.protocol, random.next());
            } else {
                CommandBody::encode(body, command.spec.command as u16, command.protocol, args);
                if let Some(flush_time) = command.args.flush_time() {
                    CommandBody::append_rights(body, 0, flush_time);
                }
            }
            Target::Everywhere
        }
    }
}
