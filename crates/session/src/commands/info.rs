//! INFO: the sections and fields of Redis that tools read, as far as they apply to Ringfort.

use super::modules;
use crate::Host;
use crate::clients::{DisconnectReason, WorkerClients};
use crate::counters::{DataStats, PortCounters};
use crate::stats::Snapshot;
use core::fmt::Write as _;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::{Protocol, ReplyWriter, reply};
use ringfort_wire::counters::{Counters, Port, Section, Table};
use ringfort_wire::hub::Topic;
use ringfort_wire::request::DATABASES;
use ringfort_wire::{budget, settings};

/// The version of Redis whose behaviour clients may expect. redis-py enables client-side caching only from 7.4 on.
pub const REDIS_VERSION: &str = "7.4.0";

/// Smallest data size used to compute `mem_fragmentation_ratio`: about what an empty Redis uses.
const RATIO_BYTES_MIN: u64 = 1 << 20;

/// Each database that has keys, with its numbers of keys, of expiring keys and of hashes with expiring fields.
pub type DatabaseCounts = Vec<(usize, [u64; 3])>;

const NO_COUNTS: &[u8] = b"-CLUSTERDOWN The keys of some partitions cannot be counted now\r\n";

/// What INFO shows of the process that holds a session.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProcessInfo {
    /// Forty hexadecimal digits, chosen at random at each start.
    pub run_id: String,
    /// Operating-system id of the process.
    pub process_id: u32,
    /// The port of the address that clients use.
    pub tcp_port: u16,
    /// Seconds since the start.
    pub uptime_s: u64,
    /// Most client connections, unless the cluster's settings name another number.
    pub clients_max: u64,
    /// The process's memory and CPU use.
    pub usage: Usage,
    /// The key counts of this process; `None` if they are not known.
    pub keyspace: Option<Keyspace>,
}

/// A process's memory and CPU use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Resident memory, bytes.
    pub rss_bytes: u64,
    /// Peak resident memory, bytes.
    pub rss_peak_bytes: u64,
    /// Time in the kernel, ms.
    pub cpu_system_ms: u64,
    /// Time outside of the kernel, ms.
    pub cpu_user_ms: u64,
}

/// Counts of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Keyspace {
    /// Number of keys.
    pub keys: u64,
    /// Number of keys with an expiry time.
    pub expires: u64,
}

/// The sections in Redis's order. `keyspace` must be last, because [`PendingInfo`] appends it.
const SECTIONS: [&str; 13] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "stats",
    "replication",
    "cpu",
    "modules",
    "commandstats",
    "errorstats",
    "latencystats",
    "cluster",
    "keyspace",
];
const KEYSPACE: usize = SECTIONS.len() - 1;
/// Sections that INFO shows only when they are named, or with `all` or `everything`.
const NOT_DEFAULT: [&str; 2] = ["commandstats", "latencystats"];

/// Returns which sections INFO's arguments select. As in Redis, unknown names are ignored.
fn wanted<'a>(asked: impl Iterator<Item = &'a [u8]>) -> [bool; SECTIONS.len()] {
    let default = SECTIONS.map(|section| !NOT_DEFAULT.contains(&section));
    let mut wanted = None;
    for name in asked {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        let all = is("all") || is("everything");
        let wanted = wanted.get_or_insert([false; SECTIONS.len()]);
        for (i, section) in SECTIONS.iter().enumerate() {
            wanted[i] |= all || is(section) || (is("default") && default[i]);
        }
    }
    wanted.unwrap_or(default)
}

/// Whether INFO's arguments select the keyspace section, for which a proxy must query the partitions.
pub(crate) fn is_with_keyspace<'a>(asked: impl Iterator<Item = &'a [u8]>) -> bool {
    wanted(asked)[KEYSPACE]
}

/// A reply to INFO that still lacks the section `keyspace`.
///
/// Clients and health checks send a plain INFO when they connect, so that must work while a partition is down. It then shows the
/// last known counts, or else lacks the section. Whoever names the section relies on it, and gets an error instead.
#[derive(Debug)]
pub struct PendingInfo {
    protocol: Protocol,
    text: String,
    has_keyspace: bool,
    is_keyspace_named: bool,
    last_counts: Option<DatabaseCounts>,
}

impl PendingInfo {
    /// Builds all other sections that INFO's arguments select.
    pub(crate) fn new<'a>(
        mut asked: impl Iterator<Item = &'a [u8]> + Clone,
        protocol: Protocol,
        host: &dyn Host,
        clients: &WorkerClients,
    ) -> Self {
        let process_info = host.facts();
        let data_stats = data_stats(host);
        let info = Info { host, clients, process_info, data_stats, counted: clients.all().counted() };
        let (wanted, mut text) = (wanted(asked.clone()), String::new());
        for (section, _) in SECTIONS[..KEYSPACE].iter().zip(wanted).filter(|(_, is_wanted)| *is_wanted) {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            info.write_section(section, &mut Lines(&mut text));
        }
        Self {
            protocol,
            text,
            has_keyspace: wanted[KEYSPACE],
            is_keyspace_named: asked.any(|name| name.eq_ignore_ascii_case(SECTIONS[KEYSPACE].as_bytes())),
            last_counts: wanted[KEYSPACE].then(|| host.key_counts()).flatten(),
        }
    }

    /// Whether the reply has the section `keyspace`.
    pub(crate) fn has_keyspace(&self) -> bool {
        self.has_keyspace
    }

    /// Builds the reply, given the partitions' joined reply to `Command::Keyspace`.
    pub fn complete(mut self, counts: &[u8]) -> Vec<u8> {
        if !counts.starts_with(b"-") {
            self.last_counts = Some(database_counts(counts));
        } else if self.is_keyspace_named {
            return counts.to_vec();
        }
        self.complete_from_last_counts()
    }

    /// Builds the reply without asking the partitions.
    pub(crate) fn complete_from_last_counts(self) -> Vec<u8> {
        let Self { protocol, mut text, has_keyspace, is_keyspace_named, last_counts } = self;
        match last_counts.filter(|_| has_keyspace) {
            Some(databases) => {
                if !text.is_empty() {
                    text.push_str("\r\n");
                }
                let lines = &mut Lines(&mut text);
                lines.title("Keyspace");
                databases.into_iter().for_each(|(database, counts)| write_keyspace(database, counts, lines));
            }
            None if is_keyspace_named => return NO_COUNTS.to_vec(),
            None => {}
        }
        let mut reply = Vec::new();
        crate::connection::text(&mut ReplyWriter::new(&mut reply, protocol), &text);
        reply
    }
}

/// The stats of the data behind the host's port.
pub(super) fn data_stats(host: &dyn Host) -> DataStats {
    host.figures().unwrap_or_else(|| unreported_stats(host))
}

/// Resident memory of the nodes divided by the logical bytes of their replicas, and the difference of the two.
pub(super) fn fragmentation(stats: &DataStats) -> (f64, u64) {
    let Counters { resident_bytes, replica_bytes, .. } = stats.counters;
    (
        resident_bytes as f64 / replica_bytes.max(RATIO_BYTES_MIN) as f64,
        resident_bytes.saturating_sub(replica_bytes),
    )
}

/// The nodes behind the host's port that have used up their memory budget.
pub(super) fn full_nodes(host: &dyn Host) -> Vec<&str> {
    let full = node_budgets(host).into_iter().filter(|&(_, used, budget)| budget::is_full(used, budget));
    full.map(|(node, ..)| node.0.as_str()).collect()
}

/// Each node behind the host's port, with its bytes and its budget.
fn node_budgets(host: &dyn Host) -> Vec<(&ringfort_ring::NodeId, u64, u64)> {
    let budgets = host.map().map(|map| budget::of_members(map, &host.partition_bytes())).unwrap_or_default();
    let nodes = host.node_bytes().into_iter();
    nodes.map(|(node, used)| (node, used, budgets.get(node).copied().unwrap_or(0))).collect()
}

/// The data stats of a proxy to which no node has reported yet.
fn unreported_stats(host: &dyn Host) -> DataStats {
    DataStats { partitions: host.map().map_or(0, |map| map.partitions.get().into()), ..DataStats::default() }
}

/// Parses the partitions' reply to `Command::Keyspace`.
pub(crate) fn database_counts(counts: &[u8]) -> DatabaseCounts {
    // The reply has a block for each 16 databases: the keys and expiring keys of each, then the `subexpiry` of each.
    const BLOCK: usize = 16;
    let counts = reply::array_elements(counts).unwrap_or_default();
    let count = |i: usize| counts.get(i).and_then(|n| reply::integer(n)).map_or(0, i64::unsigned_abs);
    let of_database = |database: usize| {
        let (start, i) = (database / BLOCK * 3 * BLOCK, database % BLOCK);
        (database, [2 * i, 2 * i + 1, 2 * BLOCK + i].map(|at| count(start + at)))
    };
    (0..usize::from(DATABASES)).map(of_database).filter(|(_, [keys, ..])| *keys != 0).collect()
}

fn write_keyspace(database: usize, [keys, expires, hashes]: [u64; 3], out: &mut Lines<'_>) {
    let timed = if hashes == 0 { String::new() } else { format!(",subexpiry={hashes}") };
    out.line(&format!("db{database}"), &format_args!("keys={keys},expires={expires},avg_ttl=0{timed}"));
}

/// Writes INFO's `name:value` lines.
struct Lines<'a>(&'a mut String);

impl Lines<'_> {
    fn title(&mut self, title: &str) {
        write!(self.0, "# {title}\r\n").expect("a String takes every write");
    }

    fn line(&mut self, name: &str, value: &dyn core::fmt::Display) {
        write!(self.0, "{name}:{value}\r\n").expect("a String takes every write");
    }

    fn lines(&mut self, lines: &[(&str, &dyn core::fmt::Display)]) {
        lines.iter().for_each(|(name, value)| self.line(name, *value));
    }

    /// Writes a size twice: in bytes, and as `name_human` with a unit.
    fn bytes(&mut self, name: &str, bytes: u64) {
        self.line(name, &bytes);
        self.line(&format!("{name}_human"), &human(bytes));
    }
}

/// Bytes with a unit, as Redis writes them.
fn human(bytes: u64) -> String {
    let units = ["B", "K", "M", "G", "T", "P"];
    let i = (bytes.max(1).ilog2() / 10).min(5);
    if i == 0 {
        return format!("{bytes}B");
    }
    format!("{:.2}{}", bytes as f64 / (1u64 << (10 * i)) as f64, units[i as usize])
}

/// The sources from which INFO's sections are built.
struct Info<'a> {
    host: &'a dyn Host,
    clients: &'a WorkerClients,
    process_info: ProcessInfo,
    data_stats: DataStats,
    counted: Snapshot,
}

impl Info<'_> {
    fn write_section(&self, section: &str, out: &mut Lines<'_>) {
        match section {
            "server" => self.server(out),
            "clients" => self.clients(out),
            "memory" => self.memory(out),
            "persistence" => self.persistence(out),
            "stats" => self.stats(out),
            "replication" => self.replication(out),
            "cpu" => self.cpu(out),
            "modules" => {
                out.title("Modules");
                for name in modules::NAMES {
                    let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
                    out.line("module", &format_args!("name={name},ver={},{rest}", modules::VERSION));
                }
            }
            "commandstats" => self.command_stats(out),
            "errorstats" => self.error_stats(out),
            "latencystats" => self.latency_stats(out),
            _ => {
                out.title("Cluster");
                out.line("cluster_enabled", &u8::from(self.host.my_node().is_some()));
                out.line("ringfort_leaderless_partitions", &self.leaderless_partitions());
            }
        }
    }

    fn port(&self) -> Port {
        if self.host.my_node().is_some() { Port::Cluster } else { Port::Proxy }
    }

    /// Writes the rows of a table that belong into `section`, with `prefix` before each name.
    fn table<T: Table>(&self, section: Section, prefix: &str, table: &T, out: &mut Lines<'_>) {
        for (row, value) in T::ROWS.iter().zip(table.values()) {
            if let Some((_, name)) = row.info.filter(|info| info.0 == section && row.is_shown_at(self.port()))
            {
                out.line(&format!("{prefix}{name}"), &value);
            }
        }
    }

    /// Writes the counters of the port, of its data and of each database that belong into `section`.
    fn counters(&self, section: Section, out: &mut Lines<'_>) {
        let (clients, data) = (self.clients.all(), self.data_stats.counters);
        let (own, data) = match section {
            Section::Stats => clients.counters_since_reset(self.process_info.tcp_port, data),
            Section::Memory | Section::Replication => (PortCounters::of(clients), data),
        };
        self.table(section, "", &own, out);
        self.table(section, "", &data, out);
        for (database, counters) in self.host.databases() {
            self.table(section, &format!("ringfort_db{database}_"), &counters, out);
        }
    }

    fn leaderless_partitions(&self) -> usize {
        let partitions = self.host.map().into_iter().flat_map(|map| map.partitions.iter());
        partitions.filter(|partition| self.host.leader_of(*partition).is_none()).count()
    }

    fn server(&self, out: &mut Lines<'_>) {
        let is_node = self.port() == Port::Cluster;
        let process_info = &self.process_info;
        out.title("Server");
        out.lines(&[
            ("redis_version", &REDIS_VERSION),
            ("redis_git_sha1", &"00000000"),
            ("redis_git_dirty", &0),
            ("redis_mode", &if is_node { "cluster" } else { "standalone" }),
            ("ringfort_version", &env!("CARGO_PKG_VERSION")),
            ("ringfort_role", &if is_node { "node" } else { "proxy" }),
            ("ringfort_sharded", &u8::from(crate::dispatch::implied_tags(self.host).is_sharded())),
            ("os", &std::env::consts::OS),
            ("arch_bits", &usize::BITS),
            ("multiplexing_api", &"epoll"),
            ("process_id", &process_info.process_id),
            ("process_supervised", &"no"),
            ("run_id", &process_info.run_id),
            ("tcp_port", &process_info.tcp_port),
            ("server_time_usec", &self.clients.wall_us()),
            ("uptime_in_seconds", &process_info.uptime_s),
            ("uptime_in_days", &(process_info.uptime_s / 86400)),
            ("config_file", &""),
            ("io_threads_active", &0),
        ]);
    }

    fn clients(&self, out: &mut Lines<'_>) {
        let all = self.clients.all();
        let records = all.records();
        let blocked = records.iter().filter(|record| record.is_blocked()).count();
        let watched = || records.iter().map(|record| record.watched_keys.load(Relaxed));
        out.title("Clients");
        out.lines(&[
            ("connected_clients", &all.open()),
            ("cluster_connections", &0),
            ("maxclients", &all.max(self.process_info.clients_max)),
            ("blocked_clients", &blocked),
            ("tracking_clients", &all.trackers()),
            ("pubsub_clients", &all.subscribers()),
            ("watching_clients", &watched().filter(|keys| *keys != 0).count()),
            ("clients_in_timeout_table", &0),
            ("total_watched_keys", &watched().sum::<u64>()),
        ]);
    }

    fn memory(&self, out: &mut Lines<'_>) {
        let usage = &self.process_info.usage;
        let DataStats { partitions, used_bytes, peak_bytes, .. } = self.data_stats;
        let map = self.host.map();
        let maxmemory = map.map_or(0, |map| map.setting_integer(settings::MAXMEMORY).unsigned_abs());
        // Show only this port's share of the cluster-wide limit, to match `used_memory`.
        let share = u128::from(maxmemory) * u128::from(partitions)
            / map.map_or(1, |map| u128::from(map.partitions.get()));
        out.title("Memory");
        // A proxy that has started during an outage has never heard how large some partitions are.
        let is_size_known = self.leaderless_partitions() == 0 || self.host.key_counts().is_some();
        if is_size_known {
            out.bytes("used_memory", used_bytes);
        }
        out.bytes("used_memory_rss", usage.rss_bytes);
        if is_size_known {
            out.bytes("used_memory_peak", peak_bytes.max(used_bytes));
            out.line("used_memory_dataset", &used_bytes);
        }
        out.bytes("total_system_memory", self.clients.all().machine_bytes.load(Relaxed));
        let [scripts, script_bytes] = self.host.scripts();
        out.line("number_of_cached_scripts", &scripts);
        let [libraries, functions] = super::function::counts(self.host);
        out.line("number_of_functions", &functions);
        out.line("number_of_libraries", &libraries);
        out.bytes("used_memory_scripts", script_bytes);
        out.bytes("maxmemory", share as u64);
        out.line(
            "maxmemory_policy",
            &map.map_or("noeviction", |map| map.setting(settings::MAXMEMORY_POLICY)),
        );
        let (ratio, fragmented_bytes) = fragmentation(&self.data_stats);
        out.line("mem_fragmentation_ratio", &format_args!("{ratio:.2}"));
        out.line("mem_fragmentation_bytes", &fragmented_bytes);
        out.line("mem_clients_normal", &self.clients.all().held());
        out.line("mem_allocator", &"mimalloc");
        self.counters(Section::Memory, out);
        for (node, used, budget) in node_budgets(self.host) {
            out.line(&format!("ringfort_memory_{node}"), &format_args!("used={used},budget={budget}"));
        }
        out.line("ringfort_full_nodes", &full_nodes(self.host).join(","));
    }

    fn persistence(&self, out: &mut Lines<'_>) {
        let appends = self.clients.all().saves().is_none_or(|saves| saves.persistence.lock().appends);
        let saves = self.clients.all().save_state();
        out.title("Persistence");
        out.lines(&[
            ("loading", &u8::from(self.host.map().is_none())),
            ("async_loading", &0),
            ("rdb_changes_since_last_save", &saves.unsaved_changes),
            ("rdb_bgsave_in_progress", &u8::from(saves.is_in_progress())),
            ("rdb_last_save_time", &super::server::last_save_s(self.host, self.clients.all())),
            ("rdb_last_bgsave_status", &if saves.error.is_some() { "err" } else { "ok" }),
            ("rdb_last_bgsave_time_sec", &-1),
            ("rdb_current_bgsave_time_sec", &-1),
            ("aof_enabled", &u8::from(appends)),
            ("aof_rewrite_in_progress", &0),
            ("aof_rewrite_scheduled", &0),
            ("aof_last_rewrite_time_sec", &-1),
            ("aof_current_rewrite_time_sec", &-1),
            ("aof_last_bgrewrite_status", &"ok"),
            ("aof_last_write_status", &"ok"),
        ]);
    }

    fn stats(&self, out: &mut Lines<'_>) {
        let totals = self.clients.all().totals();
        let commands = self.counted.calls() + self.counted.proxy_requests;
        let rate = self.clients.all().rate(self.clients.now_us(), totals.calls() + totals.proxy_requests);
        let pushes = self.clients.all().pushes();
        let denied = self.clients.all().acl_log().counts;
        let failed_logins = self.clients.all().acl_log().failed_logins;
        out.title("Stats");
        out.lines(&[
            ("total_commands_processed", &commands),
            ("instantaneous_ops_per_sec", &rate),
            ("sync_full", &0),
            ("sync_partial_ok", &0),
            ("sync_partial_err", &0),
            ("pubsub_channels", &pushes.names(Topic::Channel)),
            ("pubsub_patterns", &pushes.names(Topic::Pattern)),
            ("pubsubshard_channels", &pushes.names(Topic::Shard)),
            ("latest_fork_usec", &0),
            ("total_forks", &0),
            ("tracking_total_keys", &pushes.tracked()[0]),
            ("tracking_total_items", &pushes.tracked()[1]),
            ("tracking_total_prefixes", &pushes.names(Topic::Prefix)),
            ("total_error_replies", &self.counted.errors.values().sum::<u64>()),
            ("client_output_buffer_limit_disconnections", &pushes.disconnects(DisconnectReason::Slow)),
            ("acl_access_denied_auth", &failed_logins),
            ("acl_access_denied_cmd", &denied[0]),
            ("acl_access_denied_key", &denied[1]),
            ("acl_access_denied_channel", &denied[2]),
        ]);
        self.counters(Section::Stats, out);
    }

    fn replication(&self, out: &mut Lines<'_>) {
        out.title("Replication");
        out.lines(&[
            ("role", &"master"),
            ("connected_slaves", &0),
            ("master_failover_state", &"no-failover"),
            ("master_replid", &self.process_info.run_id),
            ("master_replid2", &"0000000000000000000000000000000000000000"),
            ("master_repl_offset", &0),
            ("second_repl_offset", &-1),
            ("repl_backlog_active", &0),
            ("repl_backlog_size", &0),
            ("repl_backlog_first_byte_offset", &0),
            ("repl_backlog_histlen", &0),
        ]);
        out.line("acknowledge", &self.clients.all().accepted_writes().setting());
        self.counters(Section::Replication, out);
        if self.port() == Port::Cluster {
            out.line(
                "follower_read_age_ms_max",
                &self.data_stats.counters.follower_age_us_max.div_ceil(1000),
            );
        }
    }

    fn cpu(&self, out: &mut Lines<'_>) {
        let Usage { cpu_system_ms, cpu_user_ms, .. } = self.process_info.usage;
        let seconds = |ms: u64| format!("{}.{:06}", ms / 1000, ms % 1000 * 1000);
        out.title("CPU");
        out.lines(&[
            ("used_cpu_sys", &seconds(cpu_system_ms)),
            ("used_cpu_user", &seconds(cpu_user_ms)),
            ("used_cpu_sys_children", &"0.000000"),
            ("used_cpu_user_children", &"0.000000"),
        ]);
    }

    fn command_stats(&self, out: &mut Lines<'_>) {
        out.title("Commandstats");
        for (spec, c) in self.counted.used() {
            let per_call = c.charged_us as f64 / c.calls.max(1) as f64;
            out.line(
                &format!("cmdstat_{}", spec.name),
                &format_args!(
                    "calls={},usec={},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
                    c.calls, c.charged_us, c.rejected, c.failed
                ),
            );
        }
    }

    fn error_stats(&self, out: &mut Lines<'_>) {
        out.title("Errorstats");
        for (word, count) in self.counted.errors.iter().filter(|(_, count)| **count > 0) {
            // Scripts choose their own error codes, which must not break INFO's format.
            let word = word.replace([':', '#'], "_");
            out.line(&format!("errorstat_{word}"), &format_args!("count={count}"));
        }
    }

    fn latency_stats(&self, out: &mut Lines<'_>) {
        out.title("Latencystats");
        let map = self.host.map();
        if map.is_some_and(|map| !map.setting_is_on(settings::LATENCY_TRACKING)) {
            return;
        }
        let percentiles =
            map.map_or("50 99 99.9", |map| map.setting(settings::LATENCY_TRACKING_INFO_PERCENTILES));
        let percentiles: Vec<(&str, f64)> =
            percentiles.split_ascii_whitespace().filter_map(|p| Some((p, p.parse().ok()?))).collect();
        for (spec, command) in self.counted.used().filter(|(_, command)| command.calls > 0) {
            let values: Vec<_> = percentiles
                .iter()
                .map(|(text, percent)| format!("p{text}={}.000", command.latency.percentile_us(*percent)))
                .collect();
            out.line(&format!("latency_percentiles_usec_{}", spec.name), &values.join(","));
        }
    }
}
