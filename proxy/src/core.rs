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
mod clients;
mod deferred_reads;
mod gatherings;
mod hub;
mod links;
mod local_reads;
mod misses;
mod questions;
mod replies;
mod scans;
mod set_reads;
mod split;
mod transactions;
mod turn;
mod versions;

pub(crate) use gatherings::Gathering;
pub use local_reads::LocalReplicas;

use crate::lane::LastWrites;
use crate::limits::Limits;
use crate::transaction::Coordinator;
use crate::upstream::Upstream;
use deferred_reads::DeferredReads;
use ringfort_ordered::OrderedMap;
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::clients::{HeldBytes, WorkerClients};
use ringfort_session::hub::Hub;
use ringfort_session::link::LinkId;
use ringfort_session::meta_requests::{self, MetaRequests};
use ringfort_session::slab::Slab;
use ringfort_session::{Answer, PIPELINE_MAX, PendingReads, ProcessInfo, Session};
use ringfort_wire::{ClusterMap, MetaChange};

/// Interval between checks for expired deadlines and silent nodes, in µs.
pub(crate) const SWEEP_US: u64 = 10_000;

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
    /// What the worker had heard when the oldest of those reads was submitted.
    noted: versions::Heard,
    /// Most keys of the client's next run of [local reads](local_reads). With 0 its next command takes the lanes.
    run_keys_max: usize,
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
    heard: versions::Heard,
    /// The commands that clients have added to full lanes.
    lane_excess: HeldBytes,
    meta_requests: MetaRequests,
    upstream: Upstream,
    coordinator: Coordinator,
    /// The INFO commands of the coordinator's scripts that wait for key counts, by attempt.
    counting: OrderedMap<u64, questions::CountingInfo>,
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
            counting: OrderedMap::new(),
            runs: local_reads::Runs::default(),
            split_pause: split::SplitPause::default(),
            has_abandoned_commands: false,
            deferred: DeferredReads::new(shared.clone()),
            heard: versions::Heard::default(),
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

    /// The number of commands that this worker has answered.
    pub fn executed(&self) -> u64 {
        self.shared.stats().executed()
    }

    /// The number of commands that are waiting for the cluster. A split command counts once per part.
    pub fn unanswered(&self) -> usize {
        self.upstream.calls()
    }

    /// Sets the information about this process that INFO shows.
    pub(crate) fn set_process_info(&mut self, process_info: ProcessInfo) {
        self.upstream.set_process_info(process_info);
    }

    /// Sets the JSON of the field `started_with` in the reply to RINGFORT MAP.
    pub(crate) fn set_started_with(&mut self, json: Option<String>) {
        self.upstream.started_with = json;
    }

    /// The cluster map.
    pub fn map(&self) -> Option<&ClusterMap> {
        use ringfort_session::Host as _;
        self.upstream.map()
    }

    /// Whether a newer map should be fetched at once. Clears the flag.
    pub(crate) fn take_map_wanted(&mut self) -> bool {
        self.upstream.take_map_wanted()
    }

    /// The node that is known to lead a partition.
    pub fn leader_of(&self, partition: PartitionId) -> Option<&NodeId> {
        ringfort_session::Host::leader_of(&self.upstream, partition)
    }

    fn set_now(&mut self, now_us: u64) {
        self.shared.set_now(now_us);
        self.upstream.set_now(now_us);
    }

    /// Takes the changes that clients have requested from the meta group, each with its request number.
    pub(crate) fn take_meta_requests(&mut self) -> Vec<(u64, MetaChange)> {
        self.meta_requests.take()
    }

    /// Answers a meta request with success or the text of an error. After a success, call [`Proxy::update_map`] first,
    /// so that the client's next command sees the change.
    pub(crate) fn meta_request_done(&mut self, meta_request: u64, outcome: &Result<(), String>) {
        if let Some((client, ticket)) = self.meta_requests.end(meta_request) {
            self.answer(client, ticket, Answer::Copied(&meta_requests::reply(outcome)));
        }
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.upstream.check_invariants();
    }
}

#[cfg(test)]
mod tests;
