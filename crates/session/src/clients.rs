//! State shared by all client connections of one process, across its workers.
//!
//! Each connection has a record here, which its session writes and CLIENT LIST reads. To affect a connection of another
//! worker (CLIENT KILL, MONITOR lines), a session writes to that connection's record and wakes its worker, which then
//! processes the signal.

mod acl_log;
mod activity;
mod admissions;
mod blocking;
mod bursts;
mod costs;
mod drain;
mod history;
pub(crate) mod hot_keys;
mod lease;
mod load;
pub(crate) mod memory;
mod pause;
mod pushes;
mod record;
pub(crate) mod role;
mod slow_log;
mod top_keys;
mod waits;

use crate::acknowledge::AcceptedWrites;
use crate::advertised::Advertised;
use crate::cluster_queries::ClusterQueries;
use crate::counters::Baselines;
use crate::events::{Episode, journal};
use crate::script_cache::ScriptCache;
use crate::standalone::Standalone;
use crate::stats::{Snapshot, Stats};
use crate::transaction_stats::TransactionCounts;
use crate::{Mode, open_files, protected_mode};
use admissions::Admissions;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use memory::SharedMemory;
use parking_lot::Mutex;
use pause::Pause;
use ringfort_ordered::OrderedMap;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::{self, OutputLimit};
use slow_log::SlowLog;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

pub(crate) use acl_log::AclLog;
pub(crate) use activity::parse_printable;
pub use activity::printable;
pub(crate) use admissions::Claim;
pub(crate) use blocking::{Blocking, Unblock};
pub use drain::Drain;
pub use history::HISTORY_INTERVAL_S;
pub use lease::LeaseState;
use lease::NO_LEASE_NEEDED;
pub use memory::{ClientMemory, HeldBytes, MemoryLimit, PermitUse, ReplyPermit, SMALL_REPLY_BYTES};
pub(crate) use pushes::{DisconnectReason, Pushes};
pub use record::Address;
pub(crate) use record::{Held, Kind, Record};
pub use role::SentinelRole;
pub(crate) use slow_log::SlowEntry;

/// Time over which INFO's operations per second are averaged, at least, µs.
const RATE_US: u64 = 1_000_000;

/// Smallest drift of the wall clock against the monotonic clock that is adopted, µs.
const WALL_STEP_US: u64 = 2_000;

/// Least time between two warnings of HTTP requests, µs: a web page may send thousands.
const HTTP_WARNING_US: u64 = 5_000_000;

/// Limit on the bytes of commands and replies held for all clients of a process, like Redis's `maxmemory-clients`. A process
/// with little memory has a [lower one](MemoryLimit::follow_process).
///
/// Above it, a client that holds more than an equal share and grows further is disconnected. The total therefore never
/// exceeds twice the limit: clients above their share cannot grow, and the others hold at most one share each.
pub const CLIENTS_BYTES_MAX: usize = 1 << 30;
/// Smallest change in a client's memory use that updates the shared total, bytes.
pub(crate) const HELD_STEP: usize = 16 << 10;

/// The clients of one process, proxy or node.
#[derive(Debug)]
pub struct Clients {
    workers: Box<[Worker]>,
    advertised: OnceLock<Advertised>,
    pub(crate) standalone: OnceLock<Standalone>,
    /// The memory that the process may use, bytes; 0 if it is unknown.
    pub(crate) machine_bytes: AtomicU64,
    role: Mutex<SentinelRole>,
    /// The record of each connection, by CLIENT ID.
    records: Mutex<OrderedMap<u64, Arc<Record>>>,
    /// What is added to the number of a connection to give its CLIENT ID.
    id_offset: AtomicU64,
    cluster_queries: ClusterQueries,
    /// Open connections.
    open: AtomicU64,
    /// Connections accepted since the start, those turned away included.
    accepted: AtomicU64,
    /// Connections turned away since the start.
    turned_away: AtomicU64,
    /// The totals at the last CONFIG RESETSTAT.
    base: Mutex<Snapshot>,
    pub(crate) baselines: Baselines,
    transactions: TransactionCounts,
    accepted_writes: AcceptedWrites,
    rate: Mutex<Rate>,
    admissions: Admissions,
    lease: lease::PortLease,
    acl_log: Mutex<AclLog>,
    pause: Pause,
    pushes: Pushes,
    /// The connections that have sent MONITOR.
    monitors: Mutex<Vec<Arc<Record>>>,
    /// Whether `monitors` is non-empty, readable without the lock.
    is_monitored: AtomicBool,
    slow_log: Mutex<SlowLog>,
    history: Mutex<history::History>,
    hot_keys: hot_keys::HotKeys,
    script_flushes: AtomicU64,
    /// Earliest time for the next warning about an HTTP request, µs.
    http_warning_us: AtomicU64,
    /// Whether the last map left the cluster open to anybody.
    is_exposed: AtomicBool,
    limits: Limits,
    /// The epoch of the map from which the settings were copied.
    settings_epoch: Mutex<u64>,
    memory_limit: MemoryLimit,
    memory: SharedMemory,
}

/// Copies of the cluster settings that are read for every command or connection.
#[derive(Debug)]
struct Limits {
    /// `slowlog-log-slower-than`, µs.
    slow_us: AtomicI64,
    /// `slowlog-max-len`.
    slow_log: AtomicI64,
    /// `timeout`, s.
    idle_s: AtomicI64,
    /// `tcp-keepalive`, s.
    keepalive_s: AtomicU64,
    /// `maxclients`; 0: not set.
    clients: AtomicI64,
    /// Whether `pipeline-order` is `connection` on a proxy, and on a cluster port.
    keeps_connection_order: [AtomicBool; 2],
    /// The fields of the [`OutputLimit`] of subscribers and monitors.
    pubsub: [AtomicU64; 3],
}

/// Two samples of the time in µs and the command count. `later` becomes `earlier` once it is [`RATE_US`] old.
#[derive(Debug, Default)]
struct Rate {
    earlier: (u64, u64),
    later: (u64, u64),
}

/// One worker's share of [`Clients`].
#[derive(Default)]
struct Worker {
    /// The time of its last turn, µs of the host's clock.
    now_us: AtomicU64,
    /// The end of the port's access lease, as of the signals that the worker has taken.
    lease_until_us: AtomicU64,
    /// The Unix time at which that monotonic clock was zero, µs.
    zero_us: AtomicU64,
    stats: Stats,
    /// Keys of the clients that have signals to process.
    signalled: Mutex<Vec<u64>>,
    has_signalled: AtomicBool,
    is_paused_for_split: AtomicBool,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The second, on the host's clock, of the worker's last slow log entry. `slow_entries` counts the entries in that
    /// second.
    slow_second: AtomicU64,
    slow_entries: AtomicU32,
    /// One more than the id of the worker's last slow log entry.
    slow_mark: AtomicU64,
    costs: costs::Costs,
    sampler: hot_keys::Sampler,
    scripts: Mutex<ScriptCache>,
}

impl core::fmt::Debug for Worker {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Worker").field("now_us", &self.now_us).finish_non_exhaustive()
    }
}

impl Worker {
    /// Queues a signal for the client with this key, and wakes the worker.
    fn signal(&self, key: u64) {
        self.signalled.lock().push(key);
        self.has_signalled.store(true, Relaxed);
        self.wake();
    }

    fn wake(&self) {
        if let Some(wake) = self.wake.get() {
            wake();
        }
    }
}

/// Milliseconds since 1970; 0 when the clock is before that.
#[expect(clippy::disallowed_methods, reason = "only `accept_socket`, which shells call, reads the clock")]
fn wall_clock_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl Clients {
    /// Sets how a proxy answers CLUSTER. Call it before the first client connects.
    pub fn set_advertised(&self, advertised: Advertised) {
        self.advertised.get_or_init(|| advertised);
    }

    /// Lets the clients of this port stop the process. Call it before the first client connects.
    pub fn set_standalone(&self, standalone: Standalone) {
        self.disable_commands(&self.standalone.get_or_init(|| standalone).disabled);
    }

    /// Sets `total_system_memory` of INFO.
    pub fn set_machine_memory(&self, bytes: Option<u64>) {
        self.machine_bytes.store(bytes.unwrap_or(0), Relaxed);
    }

    /// Lets this proxy count its CLIENT IDs from a `random` number, so that they differ from those of other proxies even
    /// before it has reached a node. They stay below 2^53, up to which JavaScript's numbers are exact, and above those of a
    /// cluster port. Call it before the first client connects.
    pub fn start_ids_at(&self, random: u64) {
        self.id_offset.store((1 << 50) + random % (1 << 52), Relaxed);
    }

    /// The queries of these clients for the whole cluster.
    pub fn cluster_queries(&self) -> &ClusterQueries {
        &self.cluster_queries
    }

    pub(crate) fn advertised(&self) -> &Advertised {
        self.advertised.get_or_init(Advertised::default)
    }

    /// The limit that these clients share with those of any other port that is given it.
    pub fn memory_limit(&self) -> MemoryLimit {
        self.memory_limit.clone()
    }

    /// Creates the shared state for a port with this many workers.
    pub fn new(workers: usize, memory_limit: MemoryLimit) -> Arc<Self> {
        let OutputLimit { hard_bytes, soft_bytes, soft_s } = OutputLimit::default();
        Arc::new(Self {
            memory_limit,
            memory: SharedMemory::default(),
            workers: (0..workers)
                .map(|_| Worker { lease_until_us: NO_LEASE_NEEDED.into(), ..Worker::default() })
                .collect(),
            records: Mutex::default(),
            advertised: OnceLock::new(),
            standalone: OnceLock::new(),
            machine_bytes: AtomicU64::new(0),
            role: Mutex::default(),
            id_offset: AtomicU64::new(0),
            cluster_queries: ClusterQueries::default(),
            open: AtomicU64::new(0),
            accepted: AtomicU64::new(0),
            turned_away: AtomicU64::new(0),
            base: Mutex::default(),
            baselines: Baselines::default(),
            transactions: TransactionCounts::default(),
            accepted_writes: AcceptedWrites::default(),
            rate: Mutex::default(),
            admissions: Admissions::default(),
            lease: lease::PortLease::default(),
            acl_log: Mutex::default(),
            pause: Pause::default(),
            pushes: Pushes::default(),
            monitors: Mutex::default(),
            is_monitored: AtomicBool::new(false),
            slow_log: Mutex::default(),
            history: Mutex::default(),
            hot_keys: hot_keys::HotKeys::default(),
            script_flushes: AtomicU64::new(0),
            http_warning_us: AtomicU64::new(0),
            is_exposed: AtomicBool::new(false),
            settings_epoch: Mutex::new(0),
            limits: Limits {
                slow_us: AtomicI64::new(10_000),
                slow_log: AtomicI64::new(128),
                idle_s: AtomicI64::new(0),
                keepalive_s: AtomicU64::new(300),
                clients: AtomicI64::new(0),
                keeps_connection_order: Default::default(),
                pubsub: [hard_bytes, soft_bytes, soft_s].map(AtomicU64::new),
            },
        })
    }

    /// The handle of one worker.
    ///
    /// # Panics
    /// There is no worker of that number.
    pub fn worker(self: &Arc<Self>, number: usize) -> WorkerClients {
        assert!(number < self.workers.len(), "there is no worker {number}");
        WorkerClients { clients: Arc::clone(self), worker: number }
    }

    /// Adopts the settings of a newer map.
    pub fn follow(&self, map: &ClusterMap) {
        self.follow_users(map);
        // Each worker of a proxy calls this, and a late one must not undo a CONFIG SET that another one has answered.
        let mut epoch = self.settings_epoch.lock();
        if map.epoch < *epoch {
            return;
        }
        *epoch = map.epoch;
        self.accepted_writes.follow(map);
        self.slow_log.lock().partitions = Some(map.partitions);
        let Limits { slow_us, slow_log, idle_s, keepalive_s, clients, keeps_connection_order, pubsub } =
            &self.limits;
        let OutputLimit { hard_bytes, soft_bytes, soft_s } = OutputLimit::of(map);
        pubsub.iter().zip([hard_bytes, soft_bytes, soft_s]).for_each(|(limit, n)| limit.store(n, Relaxed));
        // A cluster port promises by default what Redis Cluster does: an order for each slot.
        let is_ordered = map.setting(settings::PIPELINE_ORDER) == "connection";
        keeps_connection_order[Mode::Proxy as usize].store(is_ordered, Relaxed);
        keeps_connection_order[Mode::Node as usize]
            .store(is_ordered && map.settings.contains_key(settings::PIPELINE_ORDER), Relaxed);
        slow_us.store(map.setting_integer(settings::SLOWLOG_LOG_SLOWER_THAN), Relaxed);
        slow_log.store(map.setting_integer(settings::SLOWLOG_MAX_LEN), Relaxed);
        idle_s.store(map.setting_integer(settings::TIMEOUT), Relaxed);
        keepalive_s.store(map.setting_integer(settings::TCP_KEEPALIVE).unsigned_abs(), Relaxed);
        let is_set = map.settings.contains_key(settings::MAXCLIENTS);
        clients.store(if is_set { map.setting_integer(settings::MAXCLIENTS) } else { 0 }, Relaxed);
        let warning = protected_mode::warning(protected_mode::open_addresses(map));
        // Warn only when the cluster becomes exposed, not for every map.
        if !self.is_exposed.swap(warning.is_some(), Relaxed)
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
    }

    /// Returns the limit on open connections: `maxclients` if set, else `default`, capped by the limit on open files.
    pub fn max(&self, default: u64) -> u64 {
        let wanted = match u64::try_from(self.limits.clients.load(Relaxed)) {
            Ok(max @ 1..) => max,
            _ => default,
        };
        wanted.min(open_files::clients_max())
    }

    /// Counts a newly accepted connection. Returns `None` if it must be refused because the limit is reached, which is
    /// `max` unless `maxclients` is set.
    pub fn accept(self: &Arc<Self>, max: u64) -> Option<ConnectionPermit> {
        self.accept_below(self.max(max))
    }

    /// Like [`Clients::accept`], but also refuses a socket whose file descriptor is reserved for the process's own use.
    pub fn accept_socket(self: &Arc<Self>, socket: impl AsFd, max: u64) -> Option<ConnectionPermit> {
        let max = if open_files::is_reserved(socket) { 0 } else { self.max(max) };
        let Some(mut permit) = self.accept_below(max) else {
            journal().continue_episode(Episode::TooManyClients, wall_clock_ms());
            return None;
        };
        permit.has_socket = true;
        Some(permit)
    }

    /// Counts a connection of the process to itself. It has all rights, and no client can see or close it.
    pub fn accept_own(self: &Arc<Self>) -> ConnectionPermit {
        let mut permit = self.accept_below(u64::MAX).expect("the limit cannot be reached");
        permit.is_own = true;
        permit
    }

    fn accept_below(self: &Arc<Self>, max: u64) -> Option<ConnectionPermit> {
        let id = self.id_offset.load(Relaxed) + self.accepted.fetch_add(1, Relaxed) + 1;
        if self.open.fetch_add(1, Relaxed) >= max {
            self.open.fetch_sub(1, Relaxed);
            self.turned_away.fetch_add(1, Relaxed);
            return None;
        }
        Some(ConnectionPermit { clients: Arc::clone(self), id, has_socket: false, is_own: false })
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> u64 {
        self.open.load(Relaxed)
    }

    /// The connections that were refused since the process started.
    pub fn rejected_connections(&self) -> u64 {
        self.turned_away.load(Relaxed)
    }

    /// Returns the counters accumulated since the process started.
    pub fn totals(&self) -> Snapshot {
        let mut totals = Snapshot {
            connections: self.accepted.load(Relaxed),
            rejected_connections: self.rejected_connections(),
            ..Snapshot::default()
        };
        self.workers.iter().for_each(|worker| totals.add(&worker.stats));
        totals
    }

    /// The counts of transactions over several slots.
    pub fn transactions(&self) -> &TransactionCounts {
        &self.transactions
    }

    /// Returns the number of commands answered for clients or requested by proxies since the process started.
    pub fn executed(&self) -> u64 {
        self.workers.iter().map(|worker| worker.stats.executed()).sum()
    }

    /// Returns the counters accumulated since the last [`Clients::reset_stats`].
    pub(crate) fn counted(&self) -> Snapshot {
        self.totals().since(&self.base.lock())
    }

    /// Executes CONFIG RESETSTAT: INFO's counters restart at zero. [`Clients::totals`] is not affected.
    pub fn reset_stats(&self) {
        *self.base.lock() = self.totals();
        self.acl_log().reset_counts();
    }

    /// Returns the commands per second, averaged over at least one second once the process has run that long.
    pub(crate) fn rate(&self, now_us: u64, totals: u64) -> u64 {
        let mut rate = self.rate.lock();
        if now_us.saturating_sub(rate.later.0) >= RATE_US {
            rate.earlier = core::mem::replace(&mut rate.later, (now_us, totals));
        }
        let (at_us, count) = rate.earlier;
        let us = now_us.saturating_sub(at_us).max(1);
        totals.saturating_sub(count).saturating_mul(1_000_000) / us
    }

    /// Bytes held for all clients.
    #[inline]
    pub fn held(&self) -> usize {
        self.memory_limit.held().load(Relaxed)
    }

    /// Whether clients may accumulate more replies. An eighth of the limit is left for replies in flight, so that those
    /// disconnect nobody.
    pub(crate) fn has_room_to_spare(&self) -> bool {
        self.held() < self.memory_limit.bytes_max() / 8 * 7
    }

    /// Updates a connection's share of the total from `counted` to `held` bytes. Returns whether the connection must be
    /// disconnected.
    pub(crate) fn count_held(&self, counted: &mut usize, held: usize) -> bool {
        let before = core::mem::replace(counted, held);
        if held <= before {
            self.memory_limit.held().fetch_sub(before - held, Relaxed);
            ClientMemory(self).handle_freed();
            return false;
        }
        let total = self.memory_limit.held().fetch_add(held - before, Relaxed) + held - before;
        total > self.memory_limit.fatal_bytes() && held > ClientMemory(self).equal_share()
    }

    /// Every connection, oldest first.
    pub(crate) fn records(&self) -> Vec<Arc<Record>> {
        self.records.lock().values().cloned().collect()
    }

    /// Returns the record of the connection with this CLIENT ID.
    pub(crate) fn record(&self, id: u64) -> Option<Arc<Record>> {
        self.records.lock().get(&id).cloned()
    }

    /// Ends a connection's blocking command. Returns `false` if it has none.
    pub(crate) fn unblock(&self, id: u64, how: Unblock) -> bool {
        self.record(id)
            .filter(|record| record.blocking.unblock(how))
            .inspect(|record| self.signal(record))
            .is_some()
    }

    /// Marks a connection as killed, and signals its worker to close it.
    pub(crate) fn kill(&self, record: &Record) {
        record.is_killed.store(true, Relaxed);
        self.signal(record);
    }

    /// Kills every connection.
    pub fn kill_all(&self) {
        self.records().iter().for_each(|record| self.kill(record));
    }

    pub(crate) fn signal(&self, record: &Record) {
        if let Some(worker) = self.workers.get(record.worker) {
            worker.signal(record.key());
        }
    }

    pub(crate) fn pushes(&self) -> &Pushes {
        &self.pushes
    }

    /// Counts the connections with subscriptions.
    pub(crate) fn subscribers(&self) -> usize {
        self.records.lock().values().filter(|record| record.kind() == Kind::Subscriber).count()
    }

    /// Counts the connections with CLIENT TRACKING on.
    pub(crate) fn trackers(&self) -> usize {
        self.records.lock().values().filter(|record| 0 <= record.redirect()).count()
    }

    /// Passes an invalidation to the connection with this id. Returns `false` if there is none.
    pub(crate) fn redirect(&self, id: u64, keys: &[u8]) -> bool {
        let Some(record) = self.record(id) else { return false };
        if record.push_redirected(keys, self.queued_bytes_max()) {
            self.signal(&record);
        }
        true
    }

    /// CLIENT PAUSE and UNPAUSE.
    pub(crate) fn pause(&self) -> &Pause {
        &self.pause
    }

    /// Executes CLIENT UNPAUSE, and wakes all workers so that paused clients resume at once.
    pub fn unpause(&self) {
        self.pause.end();
        self.wake_workers();
    }

    /// Makes every worker run a turn.
    pub fn wake_workers(&self) {
        self.workers.iter().for_each(Worker::wake);
    }

    /// The setting `acknowledge`, and the counts of the writes that were answered before their commit.
    #[inline]
    pub fn accepted_writes(&self) -> &AcceptedWrites {
        &self.accepted_writes
    }

    /// Whether the setting `pipeline-order` is `connection` on this kind of port.
    #[inline]
    pub(crate) fn keeps_connection_order(&self, mode: Mode) -> bool {
        self.limits.keeps_connection_order[mode as usize].load(Relaxed)
    }

    /// The class `pubsub` of the setting `client-output-buffer-limit`.
    #[inline]
    pub(crate) fn pubsub_limit(&self) -> OutputLimit {
        let [hard_bytes, soft_bytes, soft_s] = self.limits.pubsub.each_ref().map(|limit| limit.load(Relaxed));
        OutputLimit { hard_bytes, soft_bytes, soft_s }
    }

    /// Most bytes that other connections may queue in a [`Record`] before its session has taken them. They are not
    /// counted as [held](Clients::held) yet, so there is a limit even if the setting has none.
    fn queued_bytes_max(&self) -> usize {
        self.pubsub_limit().hard_bytes.min(crate::OUTPUT_BYTES_MAX as u64) as usize
    }

    /// Whether any connection has sent MONITOR.
    pub(crate) fn is_monitored(&self) -> bool {
        self.is_monitored.load(Relaxed)
    }

    /// Sends a line to every monitor.
    pub(crate) fn monitor(&self, line: &[u8]) {
        for record in self.monitors.lock().iter() {
            if record.push_line(line, self.queued_bytes_max()) {
                self.signal(record);
            }
        }
    }

    pub(crate) fn add_monitor(&self, record: &Arc<Record>) {
        let mut monitors = self.monitors.lock();
        if !record.is_monitor.swap(true, Relaxed) {
            monitors.push(Arc::clone(record));
        }
        self.is_monitored.store(true, Relaxed);
    }

    pub(crate) fn remove_monitor(&self, id: u64) {
        let mut monitors = self.monitors.lock();
        monitors.retain(|record| {
            let stays = record.id != id;
            record.is_monitor.store(stays, Relaxed);
            stays
        });
        self.is_monitored.store(!monitors.is_empty(), Relaxed);
    }

    /// Clears every worker's script cache after SCRIPT FLUSH or NOSCRIPT.
    #[cold]
    pub(crate) fn forget_scripts(&self) {
        self.workers.iter().for_each(|worker| worker.scripts.lock().clear());
        self.script_flushes.fetch_add(1, Relaxed);
    }

    /// How often this process has learned that scripts were flushed or evicted.
    pub fn script_flushes(&self) -> u64 {
        self.script_flushes.load(Relaxed)
    }

    /// Reports to every worker's script cache that a script of this size was loaded.
    pub(crate) fn count_loaded_script(&self, bytes: usize) {
        self.workers.iter().for_each(|worker| worker.scripts.lock().count_loaded(bytes));
    }

    pub(crate) fn acl_log(&self) -> parking_lot::MutexGuard<'_, AclLog> {
        self.acl_log.lock()
    }

    pub(crate) fn slow_log(&self) -> &Mutex<SlowLog> {
        &self.slow_log
    }
}

/// Counts one connection towards the limit on open connections, until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    clients: Arc<Clients>,
    id: u64,
    has_socket: bool,
    /// See [`Clients::accept_own`].
    is_own: bool,
}

impl ConnectionPermit {
    /// The setting `tcp-keepalive` for this connection.
    pub fn keepalive(&self) -> core::time::Duration {
        core::time::Duration::from_secs(self.clients.limits.keepalive_s.load(Relaxed))
    }

    /// The CLIENT ID.
    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.clients.open.fetch_sub(1, Relaxed);
        let record = self.clients.records.lock().remove(&self.id);
        if record.is_some_and(|record| record.is_monitor.load(Relaxed)) {
            self.clients.remove_monitor(self.id);
        }
    }
}

/// One worker's handle of [`Clients`]; used by the worker's own thread only.
#[derive(Debug, Clone)]
pub struct WorkerClients {
    clients: Arc<Clients>,
    worker: usize,
}

impl WorkerClients {
    /// Returns the state of the whole process.
    pub fn all(&self) -> &Arc<Clients> {
        &self.clients
    }

    /// Locks this worker's script cache.
    pub(crate) fn scripts(&self) -> parking_lot::MutexGuard<'_, ScriptCache> {
        self.me().scripts.lock()
    }

    /// Sets the function that wakes this worker from any thread. Only the first call has an effect.
    pub fn set_wake(&self, wake: impl Fn() + Send + Sync + 'static) {
        // A second function would wake the same worker, so it can be ignored.
        let _ = self.me().wake.set(Box::new(wake));
    }

    /// Sets the time for this worker's sessions, which read no clock themselves. `now_us` must come from a monotonic
    /// clock that all workers of the process share.
    #[inline]
    pub fn set_now(&self, now_us: u64) {
        self.me().now_us.store(now_us, Relaxed);
    }

    /// Returns the time from the last [`WorkerClients::set_now`], µs.
    #[inline]
    pub fn now_us(&self) -> u64 {
        self.me().now_us.load(Relaxed)
    }

    /// Sets the wall-clock time that corresponds to the last [`WorkerClients::set_now`], µs since 1970.
    pub fn set_wall(&self, wall_us: u64) {
        let zero_us = wall_us.saturating_sub(self.now_us());
        // The wall clock may be coarser than the monotonic one. Ignore small differences, so that time does not jitter
        // backwards.
        if zero_us.abs_diff(self.me().zero_us.load(Relaxed)) > WALL_STEP_US {
            self.me().zero_us.store(zero_us, Relaxed);
        }
    }

    /// The time of day, µs since 1970.
    pub fn wall_us(&self) -> u64 {
        self.me().zero_us.load(Relaxed).saturating_add(self.now_us())
    }

    /// Returns this worker's number.
    pub(crate) fn number(&self) -> usize {
        self.worker
    }

    /// Returns this worker's counters.
    pub fn stats(&self) -> &Stats {
        &self.me().stats
    }

    /// Takes the keys of the clients for which [`Session::process_signals`](crate::Session::process_signals) must be
    /// called.
    #[inline]
    pub fn take_signalled(&self) -> Vec<u64> {
        let me = self.me();
        // Copy the lease first, so that the signals of the changes that it needs are among those taken.
        me.lease_until_us.store(self.clients.lease.until_us(), Relaxed);
        if !me.has_signalled.load(Relaxed) {
            return Vec::new();
        }
        // Clear the flag before taking the list, so that a signal sent in between is not lost.
        me.has_signalled.store(false, Relaxed);
        core::mem::take(&mut *me.signalled.lock())
    }

    /// Starts or ends a pause of this worker, in which sessions start no command that needs a partition, and the hub
    /// claims nothing for a blocked client. The host resumes the sessions as after CLIENT PAUSE.
    #[inline]
    pub fn pause_for_split(&self, is_paused: bool) {
        self.me().is_paused_for_split.store(is_paused, Relaxed);
    }

    /// See [`WorkerClients::pause_for_split`].
    #[inline]
    pub fn is_paused_for_split(&self) -> bool {
        self.me().is_paused_for_split.load(Relaxed)
    }

    /// Whether a CLIENT PAUSE is in effect, or the pause of a split.
    pub fn is_paused(&self) -> bool {
        self.is_paused_for_split() || self.is_paused_by_client()
    }

    pub(crate) fn is_paused_by_client(&self) -> bool {
        self.clients.pause.until_us().is_some_and(|until_us| self.now_us() < until_us)
    }

    /// When the pause ends by itself, µs; `None` when there is none.
    pub fn pause_end_us(&self) -> Option<u64> {
        self.clients.pause.until_us().filter(|_| !self.is_paused_for_split())
    }

    /// Returns the idle seconds after which a client is disconnected; `None` if there is no limit.
    pub(crate) fn idle_max_s(&self) -> Option<u64> {
        u64::try_from(self.clients.limits.idle_s.load(Relaxed)).ok().filter(|&idle_s| idle_s > 0)
    }

    /// Whether a command that took `us` belongs in the slow log.
    #[inline]
    pub(crate) fn is_slow(&self, us: u64) -> bool {
        u64::try_from(self.clients.limits.slow_us.load(Relaxed)).is_ok_and(|slow_us| us >= slow_us)
    }

    /// Whether the arguments of a command may be needed when it is answered: for the slow log, or to sample its keys.
    pub(crate) fn keeps_args(&self) -> bool {
        self.clients.limits.slow_us.load(Relaxed) >= 0 || self.clients.hot_keys.is_sampling()
    }

    /// Adds to the slow log, unless there were too many in this second.
    pub(crate) fn log_slow(&self, entry: impl FnOnce() -> SlowEntry) {
        let me = self.me();
        let second = self.now_us() / 1_000_000;
        if me.slow_second.swap(second, Relaxed) != second {
            me.slow_entries.store(0, Relaxed);
        }
        if me.slow_entries.fetch_add(1, Relaxed) < slow_log::ENTRIES_PER_SECOND {
            let max = usize::try_from(self.clients.limits.slow_log.load(Relaxed)).unwrap_or(0);
            let id = self.clients.slow_log.lock().push(entry(), max);
            me.slow_mark.store(id + 1, Relaxed);
        }
    }

    /// Whether to log a warning about an HTTP request now. If so, further ones are suppressed for [`HTTP_WARNING_US`].
    pub(crate) fn takes_http_warning(&self) -> bool {
        let (now_us, next) = (self.now_us(), &self.clients.http_warning_us);
        let is_due = |due_us| (due_us <= now_us).then_some(now_us + HTTP_WARNING_US);
        next.fetch_update(Relaxed, Relaxed, is_due).is_ok()
    }

    /// Creates and registers the record of a new connection.
    pub(crate) fn register(&self, permit: &ConnectionPermit, address: &Address) -> Arc<Record> {
        let record = Arc::new(Record::new(permit.id, address.clone(), self.worker, self.now_us()));
        if permit.is_own {
            record.admission.grant_all();
            return record;
        }
        self.clients.records.lock().insert(permit.id, Arc::clone(&record));
        if permit.has_socket {
            self.clients.admit_if_open(&record, self.now_us());
        }
        record
    }

    #[inline]
    fn me(&self) -> &Worker {
        &self.clients.workers[self.worker]
    }
}
