//! The sans-I/O core of one proxy worker. Client bytes, frames and the time go in; bytes to send and requests to the
//! *shell* (`server.rs`, which owns the sockets) come out.
//!
//! ```text
//!  client_data -> Session -> route -> Lane (numbers the writes) --turn--> take_link_output
//!                    ^                  |
//!  client_output <---+---- gather <-----+<------------------------- link_reply
//! ```
//!
//! The core is deterministic: it reads no clock, and its only source of randomness is the seed.

mod accepted;
mod deferred_reads;
mod gatherings;
mod hub;
mod links;
mod local_reads;
mod misses;
mod questions;
mod scans;
mod split;
mod transactions;

pub(crate) use gatherings::Gathering;
pub use local_reads::LocalReplicas;

use crate::lane::LastWrites;
use crate::limits::Limits;
use crate::scan::{Scan, ScanStep};
use crate::transaction::Coordinator;
use crate::upstream::{BundledPart, Origin, Outcome, Upstream, WantedLink, WithdrawnRead, is_of_bundle};
use bytes::Bytes;
use deferred_reads::DeferredReads;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::clients::{Address, ConnectionPermit, WorkerClients};
use ringfort_session::hub::{HUB_CLIENT, Hub};
use ringfort_session::internal::{ClientMemory, HeldBytes, TOO_MANY_LARGE};
use ringfort_session::link::{Failure, LinkId};
use ringfort_session::meta_requests::{self, MetaRequests};
use ringfort_session::slab::Slab;
use ringfort_session::{
    Answer, Mode, OwnedCommand, PIPELINE_MAX, PendingReads, ProcessInfo, Session, Ticket,
};
use ringfort_wire::internal::HoldReport;
use ringfort_wire::request::ReplyPart;
use ringfort_wire::working::{Subject, Working};
use ringfort_wire::{ClusterMap, MetaWrite, Reply, Status, WireError};
use std::collections::BTreeMap;

/// Interval between checks for expired deadlines and silent nodes, in µs.
pub(crate) const SWEEP_US: u64 = 10_000;
/// Interval between checks for idle clients and unused buffers, in µs.
const IDLE_CHECK_US: u64 = 1_000_000;
/// Arguments after which further clients wait for the next turn: about 20 ms of splitting. Inside a node the proxy shares
/// its thread with Raft, whose heartbeats must not wait for many huge commands at once.
const TURN_ARGS_MAX: usize = 100_000;
/// Bytes of writes after which the clients with [`LARGE_INPUT_BYTES`] wait for the next turn, while the others go on.
const TURN_WRITTEN_BYTES_MAX: usize = 2 << 20;
const LARGE_INPUT_BYTES: usize = 128 << 10;
/// The placeholder for a large reply that was discarded because no client needs it.
const UNWANTED: &[u8] = b"-ERR the client is gone\r\n";

/// Identifies a client connection of one [`Proxy`]. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub(crate) u64);

#[derive(Debug)]
struct Client {
    session: Session,
    /// The client's latest write in each partition, which its reads must see. Cleared when all its commands are
    /// answered and all its writes committed.
    last_writes: LastWrites,
    /// The keys of the client's unanswered reads, in ticket order.
    reads: PendingReads,
    /// Whether decoding waits for room in a full lane. This is unrelated to blocking commands such as BLPOP.
    is_blocked: bool,
    /// Whether the client's next command is a write that must wait for one of its earlier reads, or follows a command
    /// that waits for a long hold or [crowds the lanes](Upstream::is_crowded_by). Any reply ends that.
    is_held: bool,
    /// Whether the client's next commands wait for [local reads](local_reads).
    has_run: bool,
    /// Whether the client's output [waits for further replies](Proxy::send_with_pending_replies).
    keeps_output: bool,
    /// Whether the client is in `Proxy::touched`.
    is_touched: bool,
    /// Whether the client is in `Proxy::to_decode`.
    is_to_decode: bool,
    /// Whether the client was the first to skip a turn, and so does not skip the next one.
    is_next: bool,
}

impl Client {
    #[inline(always)]
    fn wants_next(&self) -> bool {
        !self.is_blocked && !self.is_held && !self.has_run && self.session.wants_next()
    }

    /// Whether the client's large values have to wait, because this turn has copied enough of them.
    #[inline]
    fn must_skip_turn(&self, upstream: &Upstream) -> bool {
        TURN_WRITTEN_BYTES_MAX <= upstream.written_bytes
            && LARGE_INPUT_BYTES <= self.session.input_bytes()
            && !self.is_next
    }

    #[inline]
    fn forget_answered_writes(&mut self) {
        // A new leader may lack an accepted write until the lane has resent it, so the client's reads must still name it.
        if self.session.unanswered() == 0 && !self.session.has_unconfirmed_writes() {
            self.last_writes.clear();
        }
    }
}

/// One proxy worker.
///
/// Inputs may arrive at any time, and [`Proxy::turn`] then acts on them. Times are in µs of any monotonic clock.
#[derive(Debug)]
pub struct Proxy {
    clients: Slab<Client>,
    /// The client state that is shared with other workers.
    shared: WorkerClients,
    gatherings: Slab<Gathering>,
    /// Whether a client may have left with unanswered commands since the last sweep.
    has_abandoned_commands: bool,
    deferred: DeferredReads,
    /// The commands that clients have added to full lanes.
    lane_excess: HeldBytes,
    meta_requests: MetaRequests,
    upstream: Upstream,
    coordinator: Coordinator,
    /// The INFO commands of the coordinator's scripts that wait for key counts, by attempt.
    counting: BTreeMap<u64, questions::CountingInfo>,
    hub: Hub,
    runs: local_reads::Runs,
    split_pause: split::SplitPause,
    /// The length of each link's output before clients were decoded. Set only while a client uses CLIENT TRACKING.
    output_ends: Option<Vec<(LinkId, usize)>>,
    /// Clients whose sockets the shell should check; see [`Proxy::take_touched`].
    touched: Vec<ClientId>,
    /// Clients whose sessions may hold a command.
    to_decode: Vec<u64>,
    /// Clients whose next command waits for the end of CLIENT PAUSE.
    paused: Vec<u64>,
    /// Clients whose connection is closed, and whose sessions still have commands to execute.
    departed: Vec<u64>,
    /// Number of arguments that this turn has decoded.
    turn_args: usize,
    /// The clients of `to_decode` that [skip this turn](Client::must_skip_turn).
    skipping: Vec<u64>,
    next_idle_check_us: u64,
    next_sweep_us: u64,
    /// Maximum number of unanswered commands of a client.
    pipeline_max: usize,
    /// See [`Proxy::unconfirmed_writes`].
    unconfirmed_writes: usize,
}

impl Proxy {
    /// Creates a worker that has no clients, links or map yet.
    ///
    /// `deadline_us` is how long a command may take before its client gets an error. `shared` is the client state that
    /// is shared with other workers.
    pub fn new(seed: u64, deadline_us: u64, shared: WorkerClients) -> Self {
        Self {
            clients: Slab::default(),
            hub: Hub::new(seed, None, deadline_us, shared.clone()),
            coordinator: Coordinator::new(seed, deadline_us, shared.clone()),
            counting: BTreeMap::new(),
            runs: local_reads::Runs::default(),
            split_pause: split::SplitPause::default(),
            has_abandoned_commands: false,
            deferred: DeferredReads::new(shared.clone()),
            lane_excess: HeldBytes::default(),
            shared,
            output_ends: None,
            gatherings: Slab::default(),
            meta_requests: MetaRequests::default(),
            upstream: Upstream::new(seed, deadline_us),
            touched: Vec::new(),
            to_decode: Vec::new(),
            paused: Vec::new(),
            departed: Vec::new(),
            turn_args: 0,
            skipping: Vec::new(),
            next_idle_check_us: 0,
            next_sweep_us: 0,
            pipeline_max: PIPELINE_MAX,
            unconfirmed_writes: 0,
        }
    }

    /// Sets the limits. They apply to new clients, and to the lanes from the next map on.
    pub fn set_limits(&mut self, limits: Limits) {
        self.pipeline_max = limits.pipeline;
        self.deferred.set_limits(&limits);
        self.coordinator.set_limits(&limits);
        self.upstream.set_limits(limits);
    }

    // The client side.

    /// Registers a new client connection.
    pub fn client_open(&mut self, permit: ConnectionPermit, address: &Address) -> ClientId {
        let id = self.clients.insert(Client {
            session: Session::new(Mode::Proxy, permit, address, self.shared.clone()),
            last_writes: LastWrites::default(),
            reads: PendingReads::default(),
            is_blocked: false,
            is_held: false,
            has_run: false,
            keeps_output: false,
            is_touched: false,
            is_to_decode: false,
            is_next: false,
        });
        if let Some(client) = self.clients.get_mut(id) {
            client.session.set_key(id);
            client.session.set_pipeline_max(self.pipeline_max);
        }
        self.upstream.add_client(id);
        ClientId(id)
    }

    /// Marks a client as connected by TLS, so that it is given the nodes' TLS addresses.
    pub fn client_set_tls(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.set_tls();
        }
    }

    /// Handles a client's disconnection. The commands that it has sent are still executed, but their replies are
    /// dropped. Once all are submitted, a large reply is cancelled at its first part.
    pub fn client_close(&mut self, id: ClientId) {
        let Some(client) = self.clients.get_mut(id.0) else { return };
        self.has_abandoned_commands |= client.session.unanswered() != 0;
        if client.session.outlives_connection() {
            self.departed.push(id.0);
            self.plan_decode(id.0);
        } else if self.hub.close(id.0, &mut client.session) {
            self.clients.remove(id.0);
        }
    }

    /// Resumes the clients whose connection is closed, and removes those that have no commands left.
    #[cold]
    fn process_departed_clients(&mut self) {
        for id in core::mem::take(&mut self.departed) {
            self.client_close(ClientId(id));
        }
    }

    /// Buffers bytes received from a client. The next turn decodes them.
    pub fn client_data(&mut self, id: ClientId, bytes: &[u8]) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.push_input(bytes);
            if client.session.is_over() {
                self.touch(id.0);
            }
            self.plan_decode(id.0);
        }
    }

    /// Whether the client's socket should be read now.
    pub fn client_wants_input(&self, id: ClientId) -> bool {
        self.clients
            .get(id.0)
            .is_some_and(|client| !client.is_blocked && !client.is_held && client.session.wants_input())
    }

    /// Bytes to send to the client.
    pub fn client_output(&self, id: ClientId) -> &[u8] {
        self.clients.get(id.0).map_or(&[], |client| client.session.output())
    }

    /// Whether the client's output is sent at the [pace](ringfort_net::pace) of large replies.
    pub fn client_is_bulk(&mut self, id: ClientId) -> bool {
        self.clients.get_mut(id.0).is_some_and(|client| client.session.is_bulk())
    }

    /// Drops `count` sent bytes from the client's output. That may let decoding resume, so run a turn if
    /// [`Proxy::has_work`].
    pub fn client_sent(&mut self, id: ClientId, count: usize) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.sent(count);
            self.plan_decode(id.0);
        }
    }

    /// Whether the client's connection should be closed now.
    pub fn client_is_over(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_none_or(|client| client.session.is_over())
    }

    /// Whether the client's session [has ended while it may still be writing](Session::is_dismissed).
    pub(crate) fn client_is_dismissed(&self, id: ClientId) -> bool {
        self.clients.get(id.0).is_some_and(|client| client.session.is_dismissed())
    }

    /// Handles the end of a client's input. The connection closes once all its commands are answered and the replies
    /// sent.
    pub fn client_end_input(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.end_input();
            self.touch(id.0);
        }
    }

    /// Stops decoding a client's input, and ends its session once the commands already decoded are answered.
    pub fn client_finish(&mut self, id: ClientId) {
        if let Some(client) = self.clients.get_mut(id.0) {
            client.session.close();
            self.touch(id.0);
        }
    }

    /// Returns the clients that, since the last call, may have new output, have started or stopped wanting input, or
    /// have ended.
    pub fn take_touched(&mut self) -> Vec<ClientId> {
        let touched = core::mem::take(&mut self.touched);
        for id in &touched {
            if let Some(client) = self.clients.get_mut(id.0) {
                client.is_touched = false;
            }
        }
        touched
    }

    /// Starts the shutdown: every command gets a reply or an error within one more deadline, even if its leader is
    /// working.
    pub(crate) fn begin_stop(&mut self, now_us: u64) {
        self.set_now(now_us);
        self.upstream.begin_stop();
        self.coordinator.begin_stop(now_us);
    }

    /// The number of clients, including those whose commands outlive their connection.
    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    /// The number of commands that are waiting for the cluster. A split command counts once per part.
    pub fn unanswered(&self) -> usize {
        self.upstream.calls()
    }

    /// Sets the information about this process that INFO shows.
    pub fn set_process_info(&mut self, process_info: ProcessInfo) {
        self.upstream.set_process_info(process_info);
    }

    /// Sets the JSON of the field `started_with` in the reply to RINGFORT MAP.
    pub(crate) fn set_started_with(&mut self, json: Option<String>) {
        self.upstream.started_with = json;
    }

    // The node side.

    /// The cluster map.
    pub fn map(&self) -> Option<&ClusterMap> {
        use ringfort_session::Host as _;
        self.upstream.map()
    }

    /// Whether a newer map should be fetched at once. Clears the flag.
    pub fn take_map_wanted(&mut self) -> bool {
        self.upstream.take_map_wanted()
    }

    /// The links that the shell should keep open.
    pub fn wanted_links(&self) -> Vec<WantedLink> {
        self.upstream.wanted_links()
    }

    /// Whether [`Proxy::wanted_links`] may have changed since the last call.
    pub fn take_links_changed(&mut self) -> bool {
        self.upstream.take_links_changed()
    }

    /// Marks a link as up after its handshake. The node has `workers` workers, and supports the feature levels up to
    /// `level`. Returns `false` if the link is unusable and should be closed.
    pub fn link_up_at(&mut self, link: LinkId, workers: u16, level: u16, now_us: u64) -> bool {
        self.set_now(now_us);
        let is_used = self.upstream.link_up(link, workers, level);
        if is_used && ringfort_wire::hub::LEVEL <= level {
            self.hub.link_up(link, self.upstream.node_id(link).clone(), workers);
        }
        is_used
    }

    /// Handles the loss of a link. Its unsent output is dropped, and its unanswered requests are retried.
    pub fn link_down(&mut self, link: LinkId, now_us: u64) {
        self.set_now(now_us);
        self.upstream.link_down(link);
        self.hub.link_down(link);
    }

    /// Moves the frames to send on a link to the end of `out`.
    pub fn take_link_output(&mut self, link: LinkId, out: &mut Vec<u8>) {
        if let Some(output) = self.upstream.link_output(link) {
            if out.is_empty() {
                core::mem::swap(out, output);
            } else {
                out.append(output);
            }
        }
    }

    /// Links with frames to send.
    pub fn links_with_output(&self) -> Vec<LinkId> {
        self.upstream.links_with_output().collect()
    }

    /// Resets a link's silence timer, because bytes arrived. They need not complete a frame.
    pub fn link_received(&mut self, link: LinkId, now_us: u64) {
        self.set_now(now_us);
        self.upstream.link_received(link);
    }

    /// Handles a [`Working`](ringfort_wire::Kind::Working) frame, in which a leader reports progress.
    ///
    /// # Errors
    /// The frame is malformed. The caller should drop the link.
    pub fn link_working(&mut self, link: LinkId, body: &[u8], now_us: u64) -> Result<(), WireError> {
        if HoldReport::is_in(body) {
            return HoldReport::decode(body).map(|report| self.follow_hold_report(link, report, now_us));
        }
        let working = Working::decode(body)?;
        self.set_now(now_us);
        if let Working::Accepted(request) = working {
            self.answer_accepted(link, request);
            return Ok(());
        }
        if let Working::Timing(timing) = working {
            self.shared.add_link_timing(link, timing);
            return Ok(());
        }
        for (origin, error) in self.upstream.working(link, working) {
            self.deliver(origin, Answer::Copied(error));
        }
        Ok(())
    }

    /// The node that is known to lead a partition.
    pub fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        ringfort_session::Host::leader_of(&self.upstream, partition)
    }

    /// Handles a part of a large reply. Once the reply is complete, delivers it and returns its pieces. If no client
    /// needs the reply any more, asks the node not to send the rest.
    ///
    /// # Errors
    /// The part does not match the earlier parts. The caller should drop the link.
    pub fn link_part(
        &mut self,
        link: LinkId,
        part: &ReplyPart<'_>,
        now_us: u64,
    ) -> Result<Option<Vec<Bytes>>, WireError> {
        self.defer_large(link, part);
        self.upstream.delay_large_replies(ClientMemory(self.shared.all()).delays_large_replies(now_us));
        let has_client = |origin| match origin {
            Origin::Whole { client, .. } => client == HUB_CLIENT || self.clients.get(client).is_some(),
            Origin::Part { gather, .. } => {
                self.gatherings.get(gather).is_some_and(|g| self.clients.get(g.client).is_some())
            }
            Origin::Step(origin) if origin.step == Command::Try => {
                self.coordinator.client_of(origin.attempt).is_some()
            }
            Origin::Step(_) | Origin::Accepted { .. } => true,
        };
        if !self.upstream.is_waited_for(part, has_client) {
            self.upstream.refuse_part(link, part);
            // Settle the request as `Done`: a write has been executed even though its reply is dropped.
            self.handle_large_reply(
                link,
                &Reply { id: part.id, status: Status::Done(UNWANTED) },
                None,
                now_us,
            );
            return Ok(None);
        }
        let whole = self.upstream.take_part(link, part)?;
        if let Some(pieces) = &whole {
            self.handle_large_reply(
                link,
                &Reply { id: part.id, status: Status::Done(&[]) },
                Some(pieces),
                now_us,
            );
        }
        Ok(whole)
    }

    /// Handles a reply from a link.
    pub fn link_reply(&mut self, link: LinkId, reply: &Reply<'_>, now_us: u64) {
        if is_of_bundle(reply) {
            return self.handle_bundle(link, reply, now_us);
        }
        match reply.status {
            Status::Done(bytes) if self.deferred.checks(bytes.len()) => {
                self.defer_without_room(link, reply.id, bytes.len())
            }
            Status::Refused(TOO_MANY_LARGE) => self.defer_refused(link, reply.id),
            _ => {}
        }
        self.handle_reply(link, reply, None, now_us);
    }

    #[inline(never)]
    fn handle_bundle(&mut self, link: LinkId, reply: &Reply<'_>, now_us: u64) {
        self.set_now(now_us);
        let mut whole = None;
        self.upstream.handle_bundle(link, reply, |BundledPart { gather, part, partition, body }, reply| {
            let origin = Origin::Part { gather, part };
            if self.deferred.checks(reply.len())
                && self.deferred.must_defer(origin, reply.len(), &self.clients, &self.gatherings)
            {
                let read = WithdrawnRead { partition, origin, body: body.to_vec() };
                self.deferred.add(read, &mut self.clients, &self.gatherings);
            } else if let Some(gathering) = self.gatherings.get_mut(gather)
                && let Some(ScanStep::Reply(joined)) =
                    gathering.answer(part as usize, reply, &mut self.clients)
            {
                whole = Some((gather, joined));
            }
        });
        if let Some((gather, joined)) = whole {
            let mark = self.shared.slow_mark();
            self.answer_gathered(gather, &joined);
            if mark != self.shared.slow_mark() {
                // A bundle waits in no lane.
                self.shared.trace_on_link(mark, link, Subject::Turn, 0);
            }
        }
    }

    /// Calls [`Self::handle_reply`], which is inlined only for small replies.
    #[inline(never)]
    fn handle_large_reply(&mut self, link: LinkId, reply: &Reply<'_>, pieces: Option<&[Bytes]>, now_us: u64) {
        self.handle_reply(link, reply, pieces, now_us);
    }

    /// Handles the reply to a lane's request. For a large reply, `pieces` replaces the payload and is not copied.
    #[inline(always)]
    fn handle_reply(&mut self, link: LinkId, reply: &Reply<'_>, pieces: Option<&[Bytes]>, now_us: u64) {
        self.set_now(now_us);
        let (p, outcome) = self.upstream.handle_reply(link, reply);
        let bytes = match reply.status {
            Status::Done(bytes) | Status::Refused(bytes) => bytes,
            _ => &[],
        };
        match outcome {
            Outcome::Nothing => {}
            Outcome::Deliver(origin) => {
                if self.hub.has_trackers() {
                    self.record_author(link, reply.id, origin);
                }
                let mark = self.shared.slow_mark();
                let answer = match pieces {
                    None => Answer::Copied(bytes),
                    Some(pieces) => Answer::Shared(pieces.to_vec()),
                };
                self.deliver(origin, answer);
                if mark != self.shared.slow_mark() {
                    self.trace_slow(mark, link, PartitionId(p), origin);
                }
            }
            Outcome::Roams(origin, body) => self.answer_roaming(origin, &body),
            Outcome::DeliverAll(origins) => {
                origins.into_iter().for_each(|origin| self.deliver(origin, Answer::Copied(bytes)))
            }
            Outcome::Lost(origins) => {
                origins.into_iter().for_each(|origin| self.deliver_failure(p, origin, Failure::Unknown));
            }
        }
    }

    /// Adds to the slow log's new entries which request has answered them.
    #[cold]
    fn trace_slow(&self, mark: u64, link: LinkId, partition: PartitionId, origin: Origin) {
        // A step ends a transaction of many requests, whose time does not divide like that of one.
        if matches!(origin, Origin::Whole { .. } | Origin::Part { .. }) {
            let (sent_us, is_read) = self.upstream.last_answered;
            let subject = if is_read { Subject::Reads(partition) } else { Subject::Writes(partition) };
            self.shared.trace_on_link(mark, link, subject, sent_us);
        }
    }

    fn set_now(&mut self, now_us: u64) {
        self.shared.set_now(now_us);
        self.upstream.set_now(now_us);
    }

    /// Takes the changes that clients have requested from the meta group, each with its request number.
    pub fn take_meta_requests(&mut self) -> Vec<(u64, MetaWrite)> {
        self.meta_requests.take()
    }

    /// Answers a meta request with success or the text of an error. After a success, call [`Proxy::update_map`] first,
    /// so that the client's next command sees the change.
    pub fn meta_request_done(&mut self, meta_request: u64, outcome: &Result<(), String>) {
        if let Some((client, ticket)) = self.meta_requests.end(meta_request) {
            self.answer(client, ticket, Answer::Copied(&meta_requests::reply(outcome)));
        }
    }

    // The turn.

    /// Fails the commands that have timed out, decodes the clients' input, and fills the links' outputs.
    pub fn turn(&mut self, now_us: u64) {
        self.set_now(now_us);
        if self.next_sweep_us <= now_us {
            self.next_sweep_us = now_us + SWEEP_US;
            for (p, origin, failure) in self.upstream.sweep() {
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
            if self.coordinator.has_waiters() {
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
    fn process_signalled_clients(&mut self, now_us: u64) {
        for id in self.shared.take_signalled() {
            if let Some(client) = self.clients.get_mut(id) {
                client.session.process_signals();
                let is_answered = client.session.finish_cluster_query();
                // The hub checks the subscriptions of a client whose user has changed.
                if client.session.has_hub_ops() {
                    self.hub.schedule(id);
                }
                self.hub.wake_waiter(id);
                self.touch(id);
                if is_answered {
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
    fn plan_decode(&mut self, id: u64) {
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
        client.forget_answered_writes();
        self.upstream.import_mark = client.session.import_mark();
        while !client.is_blocked
            && !client.is_held
            && let Some(command) = client.session.next(&self.upstream)
        {
            self.turn_args += command.args.len();
            if command.is_distributed(&self.upstream) {
                let command = OwnedCommand::copy(&command);
                // Partitions take all writes of an attempt for those of one client, which matters to these two.
                let may_join = self.upstream.import_mark == 0 && !client.session.is_no_loop();
                if let Some(map) = ringfort_session::Host::map(&self.upstream) {
                    self.coordinator.submit(id, command, may_join, map);
                }
                continue;
            }
            if !command.spec.is_write {
                client.reads.add(&command);
                if Scan::is_for(&command)
                    && let Some(map) = ringfort_session::Host::map(&self.upstream)
                {
                    let (ticket, scan) = (command.ticket, Scan::start(&command, map, |_| true));
                    client.start_scan(id, ticket, scan, &mut self.upstream, &mut self.gatherings);
                    continue;
                }
            } else if client.reads.conflicts_with(&command) {
                // A read may be retried, and would then see this later write. Hold the write until the read is
                // answered.
                client.reads.refine(&command);
                client.session.put_back();
                client.is_held = true;
                break;
            }
            let full = self.upstream.submit(id, &mut client.last_writes, &command, &mut self.gatherings);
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
        self.touch(id);
    }

    fn touch(&mut self, id: u64) {
        if let Some(client) = self.clients.get_mut(id)
            && !client.is_touched
        {
            client.is_touched = true;
            client.keeps_output = false;
            self.touched.push(ClientId(id));
        }
    }

    #[inline(always)]
    fn deliver(&mut self, origin: Origin, reply: Answer<'_>) {
        match origin {
            Origin::Whole { client, ticket, .. } => self.answer(client, ticket, reply),
            Origin::Part { gather, part } => {
                self.deliver_part(gather, part as usize, &reply.bytes());
            }
            Origin::Step(origin) => self.answer_step(origin, Some(&reply.bytes())),
            Origin::Accepted { client } => self.confirm_accepted(client, &reply.bytes()),
        }
    }

    fn deliver_failure(&mut self, p: u16, origin: Origin, failure: Failure) {
        if let Origin::Step(origin) = origin {
            return self.answer_step(origin, None);
        }
        let mut reply = Vec::new();
        ReplyWriter::new(&mut reply, Protocol::Resp2).error(&failure.text(p));
        self.deliver(origin, Answer::Copied(&reply));
    }

    fn answer(&mut self, id: u64, ticket: Ticket, reply: Answer<'_>) {
        // The reply also carries messages that a script published, which the hub has to send on.
        if reply.is_wrapped() {
            return self.publish_carried(id, ticket, &reply);
        }
        // No client has the id `HUB_CLIENT`, so the reply to a pop for a blocked client goes to the hub here.
        let Some(client) = self.clients.get_mut(id) else { return self.answer_hub(id, ticket, &reply) };
        client.session.answer_with(ticket, reply);
        client.reads.remove(ticket);
        // This may be the read that a held write waits for. If not, `decode` holds the write again.
        client.is_held = false;
        if !client.keeps_output || client.session.unanswered() == 0 {
            self.touch(id);
        }
        self.plan_decode(id);
    }

    /// Returns a script that needs more than its slot to its session, which hands it on as a distributed transaction.
    #[cold]
    fn answer_roaming(&mut self, origin: Origin, body: &[u8]) {
        let Origin::Whole { client: id, ticket, .. } = origin else { return };
        let Some(client) = self.clients.get_mut(id) else { return };
        client.session.answer_roaming(ticket, body);
        client.reads.remove(ticket);
        client.is_held = false;
        self.plan_decode(id);
        self.touch(id);
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.upstream.check_invariants();
    }
}

#[cfg(test)]
mod tests;
