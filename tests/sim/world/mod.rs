//! The simulated world: a queue of timed events, drawn from the seed and handled in order on one thread.

mod accepted;
mod appends;
mod backups;
mod bulk;
mod busy;
mod caches;
mod channels;
mod clients;
pub(crate) mod clocks;
pub(crate) mod contention;
mod distributed;
mod durability;
mod event;
mod faults;
mod feed;
mod final_checks;
mod folder_backups;
mod folders;
mod functions;
mod growth;
mod hubs;
mod imports;
mod leaders;
mod leads;
mod liveness;
mod local_clients;
mod local_reads;
mod locks;
pub(crate) mod lost;
mod members;
mod memory;
mod network;
mod nodes;
mod numbered;
mod pipelines;
mod proxies;
mod queues;
pub(crate) mod raise;
mod report;
mod requests;
mod rest;
mod restores;
pub(crate) mod reverted_folder;
pub(crate) mod scripts;
mod signals;
pub(crate) mod slow_nodes;
mod snapshots;
mod splits;
mod upgrades;

pub(crate) use accepted::ACCEPTED_SEEDS;
pub(crate) use appends::Appends;
pub(crate) use backups::{BACKUP_SEEDS, is_in as has_backups};
pub(crate) use caches::CACHE_SEEDS;
pub(crate) use channels::CHANNEL_SEEDS;
pub(crate) use durability::{STEPS, Step};
pub(crate) use imports::IMPORT_SEEDS;
pub(crate) use locks::LOCK_SEEDS;
pub(crate) use queues::QUEUE_SEEDS;
pub(crate) use report::Report;

use crate::client::{Client, Via, Workload, has_collections};
use crate::distributed::logs::Logs;
use crate::history::{History, Request};
use crate::invariants::Invariants;
use crate::net::{Conn, Host, Use};
use crate::node::{Clocks, Death, Node};
use crate::options::{Options, PARTITIONS, SECOND};
use crate::pipelines::observer::Observer;
use crate::recorded::Recorder;
use crate::settings::{self, Settings};
use crate::trace::Trace;
use crate::{distributed as workload, transaction};
use event::Event;
use folders::MAP_EVERY_US;
use network::Late;
use proxies::ProxyHost;
use ringfort_cluster::config::Config;
use ringfort_cluster::meta::form::first_map;
use ringfort_ordered::OrderedMap;
use ringfort_testing::Rng;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::{
    HASH_MAX_LISTPACK_ENTRIES, NOTIFY_KEYSPACE_EVENTS, REPLICA_MAX_STALENESS_MS, SCRIPT_UNITS,
    SET_MAX_INTSET_ENTRIES, SET_MAX_LISTPACK_ENTRIES, ZSET_MAX_LISTPACK_ENTRIES,
};
use snapshots::Transfer;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A run with more events than this is assumed to be in an endless loop.
const EVENTS_MAX: u64 = 4_000_000;

pub(crate) struct World {
    options: Options,
    rng: Rng,
    now: u64,
    next_number: u64,
    queue: BinaryHeap<Reverse<(u64, u64, Event)>>,
    map: ClusterMap,
    nodes: Vec<Node>,
    proxies: Vec<ProxyHost>,
    conns: Vec<Conn>,
    /// `blocked[from][to]`: how many faults block that direction.
    blocked: Vec<Vec<u32>>,
    /// Events held back for each host until its pause ends.
    frozen: Vec<Vec<Event>>,
    /// Leftover bytes of broken connections that are still to be delivered.
    late: OrderedMap<u64, Late>,
    next_late: u64,
    clients: Vec<Client>,
    queues: queues::Queues,
    signals: signals::Signals,
    locks: locks::Locks,
    losses: lost::Losses,
    reverted_folders: reverted_folder::RevertedFolders,
    writer: bulk::Writer,
    accepted: accepted::AcceptedWrites,
    imports: imports::Imports,
    backups: backups::Backups,
    feed: Option<Box<feed::FeedHost>>,
    caches: caches::Caches,
    local_clients: local_clients::LocalClients,
    channels: channels::Channels,
    numbered: numbered::Numbered,
    pipelines: pipelines::Pipelines,
    transactions: distributed::Transactions,
    budgets: memory::Budgets,
    splits: splits::Splits,
    growth: growth::Growth,
    contention: contention::Contention,
    workload: Workload,
    pub(crate) scripts: scripts::Scripts,
    pub(crate) functions: functions::Functions,
    history: History,
    settings: Settings,
    invariants: Invariants,
    knowledge: leads::Knowledge,
    unanswered: requests::Unanswered,
    transfers: OrderedMap<u64, Transfer>,
    next_transfer: u64,
    next_change: u64,
    next_connection: u32,
    turns: u64,
    is_healed: bool,
    healed_at: u64,
    /// Requests that must still be answered after the faults are healed, by client.
    probes: OrderedMap<usize, Vec<Request>>,
    is_settling: bool,
    /// Rounds of probes that were answered in the liveness mode.
    rounds: u32,
    /// The node that lost its folder last.
    last_wiped: Option<usize>,
    /// Number of final checks that found the replicas not yet converged.
    checks: u32,
    leader_check: leaders::LeaderCheck,
    slow_nodes: slow_nodes::SlowNodes,
    wrong_clocks: clocks::WrongClocks,
    report: Report,
    pub(crate) trace: Trace,
}

impl World {
    pub(crate) fn new(options: Options, is_traced: bool) -> Self {
        let mut rng = Rng::new(options.seed);
        let config = Config::parse(&options.toml(), "sim").expect("the simulator's config is right");
        let stores: Vec<_> = config.nodes.iter().zip(1u128..).map(|(n, i)| (n.id.clone(), i)).collect();
        let mut map = first_map(&config, 7, &stores).expect("the simulator's config allows a placement");
        map.feature_level = options.first_level();
        map.settings.extend(
            options.order_settings().iter().map(|&(name, value)| (name.to_owned(), value.to_owned())),
        );
        if let Some(ms) = options.read_age_ms {
            map.settings.insert(REPLICA_MAX_STALENESS_MS.to_owned(), ms.to_string());
        }
        if scripts::is_in(options.seed) {
            map.settings.insert(SCRIPT_UNITS.to_owned(), scripts::UNITS.to_string());
        }
        if let Some(units) = transaction::tiny_budget(&options) {
            map.settings.insert(SCRIPT_UNITS.to_owned(), units.to_string());
        }
        if caches::is_in(options.seed) {
            map.settings.insert(NOTIFY_KEYSPACE_EVENTS.to_owned(), caches::LETTERS.to_owned());
        }
        if imports::is_in(&options) {
            map.change_following(imports::BEGIN);
        }
        if options.is_cache() {
            lost::adjust_map(&options, &mut map);
        }
        let feed = feed::FeedHost::of(&options, &mut map);
        if has_collections(options.seed) {
            // Lower the thresholds, so that collections soon leave their compact encodings.
            let small = [
                HASH_MAX_LISTPACK_ENTRIES,
                SET_MAX_LISTPACK_ENTRIES,
                SET_MAX_INTSET_ENTRIES,
                ZSET_MAX_LISTPACK_ENTRIES,
            ];
            map.settings.extend(small.map(|name| (name.to_owned(), "6".to_owned())));
        }
        let nodes: Vec<Node> = (0..options.nodes)
            .map(|n| {
                let (rate_ppm, wall_error_ms) = (rng.signed(options.drift_ppm), rng.signed(options.skew_ms));
                let clocks = Clocks::new(rate_ppm, wall_error_ms);
                let mut node = Node::new(n, &options, clocks, &map);
                if raise::is_in(options.seed) && node.kept.is_some() {
                    raise::write_old_logs(&mut node, &map);
                }
                node
            })
            .collect();
        let observer = crate::pipelines::is_in(options.seed)
            .then(|| Observer::new(crate::pipelines::database(options.seed)));
        let needs_logs = workload::is_in(options.seed)
            || observer.is_some()
            || feed.is_some()
            || options.splits() && !options.is_cache();
        let invariants =
            Invariants::new(needs_logs.then(|| Logs::new(map.partitions, map.implied_tags(), observer)));
        let hosts = options.nodes + options.proxies + options.direct_clients + 1;
        let mut world = Self {
            rng,
            now: 0,
            next_number: 0,
            queue: BinaryHeap::new(),
            map,
            nodes,
            proxies: Vec::new(),
            conns: Vec::new(),
            blocked: vec![vec![0; hosts]; hosts],
            frozen: vec![Vec::new(); hosts],
            late: OrderedMap::new(),
            next_late: 0,
            clients: Vec::new(),
            queues: Default::default(),
            signals: Default::default(),
            locks: Default::default(),
            losses: Default::default(),
            reverted_folders: Default::default(),
            writer: Default::default(),
            accepted: Default::default(),
            imports: Default::default(),
            backups: Default::default(),
            feed,
            caches: Default::default(),
            local_clients: Default::default(),
            channels: Default::default(),
            numbered: Default::default(),
            pipelines: Default::default(),
            transactions: distributed::Transactions::of(&options),
            budgets: Default::default(),
            splits: splits::Splits::of(&options),
            growth: Default::default(),
            contention: Default::default(),
            workload: Workload::of(options.seed),
            scripts: scripts::Scripts::default(),
            functions: Default::default(),
            history: History::default(),
            settings: Settings::default(),
            invariants,
            knowledge: leads::Knowledge::default(),
            unanswered: requests::Unanswered::new(),
            transfers: OrderedMap::new(),
            next_transfer: 0,
            next_change: 0,
            next_connection: 0,
            turns: 0,
            is_healed: false,
            healed_at: 0,
            probes: OrderedMap::new(),
            is_settling: false,
            rounds: 0,
            last_wiped: None,
            checks: 0,
            leader_check: Default::default(),
            slow_nodes: Default::default(),
            wrong_clocks: Default::default(),
            report: Report::default(),
            trace: Trace::new(is_traced),
            options,
        };
        world.build();
        world
    }

    fn build(&mut self) {
        if clocks::is_in(self.options.seed) {
            self.after(0, Event::WrongClocks);
        }
        for n in 0..self.nodes.len() {
            let after = self.rng.below(50_000);
            self.after(after, Event::Start { node: n });
            if self.options.follows_map() {
                self.after(MAP_EVERY_US, Event::FollowMap { node: n });
            }
            for m in 0..n {
                self.add_conn([m, n], Use::Peers);
            }
        }
        for first in 0..self.conns.len() {
            self.add_conn(self.conns[first].ends, Use::Bulk);
        }
        if self.options.has_large_values {
            self.after(bulk::FIRST_US, Event::LargeValues);
        }
        for p in 0..self.options.proxies {
            let seed = self.rng.next_u64();
            self.proxies.push(ProxyHost {
                core: self.new_proxy(seed),
                level: self.options.first_version(),
                life: 0,
                paused_until: 0,
                next_turn: u64::MAX,
                conns: OrderedMap::new(),
                known: Vec::new(),
                local_batches: Default::default(),
            });
            for node in 0..self.nodes.len() {
                for worker in 0..self.nodes[node].workers_len() {
                    let conn = self.add_conn([self.nodes.len() + p, node], Use::Requests { worker });
                    self.proxies[p].conns.insert((node, worker), conn);
                }
            }
            self.prepare_proxy(p);
        }
        for c in 0..self.options.proxy_clients {
            self.clients.push(Client::new(Via::Proxy(c % self.options.proxies)));
        }
        // The extra, last client is used only after the faults are healed.
        for d in 0..=self.options.direct_clients {
            let mut client = Client::new(Via::Nodes);
            client.is_readonly = d < self.options.replica_clients;
            for node in 0..self.nodes.len() {
                let worker = self.rng.below(self.nodes[node].workers_len().into()) as u16;
                let host = self.nodes.len() + self.options.proxies + d;
                client.conns.push(self.add_conn([host, node], Use::Client { worker }));
            }
            client.guess = (0..PARTITIONS).map(|_| self.rng.index(self.nodes.len())).collect();
            self.clients.push(client);
        }
        for client in 0..self.clients.len() - 1 {
            let after = self.rng.below(500_000);
            self.after(after, Event::Request { client });
        }
        let after = self.rng.below(self.options.fault_every_us);
        self.after(after, Event::Fault);
        self.after(self.options.faults_us, Event::Heal);
        if self.options.changes_members() {
            let after = self.rng.below(self.options.change_us);
            self.after(after, Event::Change);
        }
        if self.options.changes_durability() {
            self.after(SECOND, Event::Durability);
        }
        if slow_nodes::has_scenario(self.options.seed) {
            self.after(slow_nodes::START_US, Event::SlowNodes);
        }
        if self.options.mistakes_folders() {
            self.after(SECOND, Event::Folders);
        }
        if self.options.is_cache() {
            self.after(SECOND, Event::LostPartitions);
            self.after(MAP_EVERY_US, Event::ProxyMaps);
        }
        if self.options.changes_leaders() {
            self.after(5 * SECOND, Event::Leaders);
        }
        if self.options.splits() {
            self.after(0, Event::SpreadMaps);
            self.after(
                splits::FIRST_US,
                if self.options.growth.is_empty() { Event::Split } else { Event::Grow },
            );
        }
        if queues::is_in(self.options.seed) {
            self.after(signals::STEP_US, Event::Signals);
            self.after(0, Event::Queues);
        }
        if self.options.changes_members() || self.options.is_upgrading {
            self.after(MAP_EVERY_US, Event::ProxyMaps);
        }
        if caches::is_in(self.options.seed) {
            self.after(0, Event::Caches);
        }
        if locks::is_in(self.options.seed) {
            self.after(0, Event::Locks);
        }
        if accepted::is_in(self.options.seed) {
            self.after(0, Event::AcceptedWrites);
        }
        if imports::is_in(&self.options) {
            self.after(0, Event::Import);
        }
        if backups::is_in(self.options.seed) {
            self.after(0, Event::Backups);
        }
        if self.feed.is_some() {
            self.after(0, Event::Feed);
        }
        if channels::is_in(self.options.seed) {
            self.after(0, Event::Channels);
        }
        if self.options.crowd.is_some() {
            self.after(0, Event::Crowd);
        }
        if crate::pipelines::is_in(self.options.seed) {
            self.after(0, Event::Pipelines);
        }
        if workload::is_in(self.options.seed) {
            self.after(0, Event::Transactions);
        }
        if settings::is_in(self.options.seed) {
            self.after(settings::EVERY_US, Event::Setting);
        }
        if self.options.is_upgrading {
            self.after(settings::EVERY_US, Event::Upgrade);
        }
        if raise::is_in(self.options.seed) {
            self.after(0, Event::Raise);
        }
    }

    fn after(&mut self, us: u64, event: Event) {
        self.queue.push(Reverse((self.now + us, self.next_number, event)));
        self.next_number += 1;
    }

    fn line(&mut self, text: impl FnOnce() -> String) {
        self.trace.line(self.now, text);
    }

    /// Runs the simulation to its end, and returns the entries that it has committed.
    pub(crate) fn run_recorded(mut self) -> Result<Recorder, String> {
        self.invariants.recorder = Some(Recorder::new(self.map.clone()));
        self.run()?;
        Ok(self.invariants.recorder.unwrap())
    }

    /// Runs the simulation to its end. An error names the broken invariant.
    pub(crate) fn run(&mut self) -> Result<Report, String> {
        while let Some(Reverse((at, _, event))) = self.queue.pop() {
            assert!(self.now <= at, "virtual time went back");
            self.now = at;
            if EVENTS_MAX < self.trace.events() && self.options.growth.is_empty() {
                return Err(format!("more than {EVENTS_MAX} events: something goes round in circles"));
            }
            if let Some((host, until)) = self.paused(event) {
                if self.frozen[host].is_empty() {
                    self.after(until - at, Event::Resume { host });
                }
                self.frozen[host].push(event);
                continue;
            }
            if matches!(event, Event::Settled) {
                break;
            }
            self.trace_event(event);
            self.handle(event)?;
        }
        self.trace_pipeline_keys();
        self.losses.check()?;
        self.check_corrected_clocks()?;
        self.report.undecided = self.history.check()?;
        self.report.pipelines = self.check_pipelines()?;
        self.report.numbered_messages = self.numbered.check()?;
        self.transactions.history.check()?;
        self.report.distributed = self.invariants.logs.as_ref().map(|logs| logs.counts).unwrap_or_default();
        self.report.distributed.moves = self.transactions.history.elements.moves;
        self.report.distributed.searches = self.transactions.history.elements.searches;
        self.report.hash = self.trace.hash();
        self.report.events = self.trace.events();
        self.report.virtual_us = self.now;
        self.report.done = self.history.done;
        self.report.failed = self.history.failed;
        self.report.unknown = self.history.unknown;
        self.report.elections = self.invariants.elections;
        self.report.busy_changes = self.invariants.busy_changes;
        self.report.replay_appends = self.invariants.replay_appends;
        self.report.member_steps = self.invariants.member_steps;
        self.report.turned = self.invariants.turned;
        self.report.downs = self.invariants.downs;
        self.report.resizes = std::mem::take(&mut self.invariants.resizes);
        let cores = self.nodes.iter().flat_map(|n| n.workers.iter().filter_map(|w| w.core.as_ref()));
        for counters in cores.flat_map(|core| core.groups()).map(|group| group.counters()) {
            self.report.evicted += counters.evicted_keys;
            self.report.follower_reads += counters.follower_reads;
        }
        self.count_splits();
        self.check_hot_partition()?;
        Ok(self.report.clone())
    }

    /// Returns a host's name for the trace.
    fn host_name(&self, host: Host) -> String {
        let proxy = host.checked_sub(self.nodes.len());
        match proxy.map(|p| (p, p.checked_sub(self.options.proxies))) {
            None => format!("n{}", host + 1),
            Some((proxy, None)) => format!("proxy{proxy}"),
            Some((_, Some(client))) => format!("client{}", self.options.proxy_clients + client),
        }
    }

    /// Returns the host that an event concerns, or `None` if it is global or its subject no longer exists.
    fn host_of(&self, event: Event) -> Option<Host> {
        match event {
            Event::Tick { node, .. }
            | Event::Turn { node, .. }
            | Event::Flush { node, .. }
            | Event::Mail { node, .. }
            | Event::JobRun { node, .. }
            | Event::JobDone { node, .. }
            | Event::Restart { node }
            | Event::Flap { node }
            | Event::Start { node }
            | Event::Die { node, .. }
            | Event::Room { node }
            | Event::FollowMap { node } => Some(node),
            Event::Deliver { conn, end, .. } | Event::Lost { conn, end, .. } => {
                Some(self.conns[conn].ends[end])
            }
            Event::Connect { conn, .. } => Some(self.conns[conn].ends[0]),
            Event::Late { number } => self.late.get(&number).map(|late| late.to),
            Event::Snapshot { number } => self.transfers.get(&number).map(|t| t.to),
            Event::SnapshotReport { number, .. } => self.transfers.get(&number).map(|t| t.from),
            Event::ProxyTurn { proxy, .. } => Some(self.nodes.len() + proxy),
            Event::Resume { host } => Some(host),
            Event::Block { from, .. } | Event::Unblock { from, .. } => Some(from),
            Event::Request { .. }
            | Event::Timeout { .. }
            | Event::Queues
            | Event::Signals
            | Event::Locks
            | Event::LargeValues
            | Event::AcceptedWrites
            | Event::Import
            | Event::Backups
            | Event::Feed
            | Event::Setting
            | Event::Caches
            | Event::Channels
            | Event::Pipelines
            | Event::Crowd
            | Event::Transactions
            | Event::ReplaceProxy { .. }
            | Event::Change
            | Event::Durability
            | Event::Leaders
            | Event::Split
            | Event::SpreadMaps
            | Event::SplitFault { .. }
            | Event::Grow
            | Event::LeaderCheck
            | Event::SlowNodes
            | Event::WrongClocks
            | Event::LostPartitions
            | Event::Folders
            | Event::PowerLoss { .. }
            | Event::ProxyMaps
            | Event::Upgrade
            | Event::Raise
            | Event::Fault
            | Event::Heal
            | Event::FinalCheck
            | Event::Settled => None,
        }
    }

    /// Adds a line with the event and its host to the trace.
    fn trace_event(&mut self, event: Event) {
        if self.trace.lines.is_none() {
            return;
        }
        let host = self.host_of(event).map(|host| self.host_name(host)).unwrap_or_default();
        self.line(|| format!("{host:<8} . {event:?}"));
    }

    /// If an event must wait for a paused host, returns that host and the end of its pause.
    fn paused(&self, event: Event) -> Option<(Host, u64)> {
        // These events come from outside the process, so a pause does not delay them.
        let is_done_to_it = matches!(
            event,
            Event::Restart { .. }
                | Event::Flap { .. }
                | Event::Start { .. }
                | Event::Die { .. }
                | Event::Room { .. }
                | Event::FollowMap { .. }
                | Event::Connect { .. }
                | Event::Resume { .. }
                | Event::Block { .. }
                | Event::Unblock { .. }
        );
        let host = self.host_of(event).filter(|_| !is_done_to_it)?;
        Some((host, self.paused_until(host))).filter(|&(_, until)| self.now < until)
    }

    /// Releases the events held back during a host's pause, unless the pause was extended.
    fn resume(&mut self, host: Host) {
        let until = self.paused_until(host);
        if self.now < until {
            self.after(until - self.now, Event::Resume { host });
            return;
        }
        for event in std::mem::take(&mut self.frozen[host]) {
            self.after(0, event);
        }
    }

    fn paused_until(&self, host: Host) -> u64 {
        match host.checked_sub(self.nodes.len()) {
            None => self.nodes[host].paused_until,
            Some(p) => self.proxies.get(p).map_or(0, |p| p.paused_until),
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        let is_current = |node: usize, life: u64| self.nodes[node].is_up && self.nodes[node].life == life;
        match event {
            Event::Tick { node, worker, life } if is_current(node, life) => self.tick(node, worker),
            Event::Turn { node, worker, life } if is_current(node, life) => self.turn(node, worker),
            Event::Flush { node, worker, life } if is_current(node, life) => self.flush(node, worker),
            Event::Mail { node, worker, life } if is_current(node, life) => {
                self.mail(node, worker);
                Ok(())
            }
            Event::JobRun { node, worker, life } if is_current(node, life) => {
                self.run_job(node, worker);
                Ok(())
            }
            Event::JobDone { node, worker, life } if is_current(node, life) => self.finish_job(node, worker),
            Event::Deliver { conn, end, life } if self.conns[conn].life == life => self.deliver(conn, end),
            Event::Lost { conn, end, life } => self.lose(conn, end, life),
            Event::Connect { conn, life } if self.conns[conn].life == life => self.connect(conn),
            Event::LargeValues => self.write_large_values(),
            Event::Late { number } => self.deliver_late(number),
            Event::Resume { host } => {
                self.resume(host);
                Ok(())
            }
            Event::Snapshot { number } => self.receive_snapshot(number),
            Event::SnapshotReport { number, is_delivered } => {
                self.report_snapshot(number, is_delivered);
                Ok(())
            }
            Event::ProxyTurn { proxy, life } if self.proxies[proxy].life == life => self.proxy_turn(proxy),
            Event::Request { client } => self.ask(client),
            Event::Timeout { client, asked } => self.time_out(client, asked),
            Event::Setting => {
                self.change_settings();
                Ok(())
            }
            Event::Change => {
                self.change_members();
                Ok(())
            }
            Event::Durability => {
                self.change_durability();
                Ok(())
            }
            Event::Leaders => {
                self.change_leaders();
                Ok(())
            }
            Event::Split => {
                self.request_split();
                Ok(())
            }
            Event::SpreadMaps => self.spread_maps(),
            Event::SplitFault { node } => self.inject_during_split(node),
            Event::Grow => self.grow(),
            Event::LeaderCheck => self.check_leaders(),
            Event::SlowNodes => self.slow_down_nodes(),
            Event::Folders => {
                self.mistake_folders();
                Ok(())
            }
            Event::WrongClocks => self.set_clocks_wrong(),
            Event::LostPartitions => {
                self.lose_partitions();
                Ok(())
            }
            Event::PowerLoss { node } => {
                self.lose_power(node);
                Ok(())
            }
            Event::ProxyMaps => {
                self.follow_maps_in_proxies();
                Ok(())
            }
            Event::Caches => self.use_caches(),
            Event::Channels => self.use_channels(),
            Event::Crowd => self.options.crowd.map_or(Ok(()), |crowd| self.use_crowd(crowd)),
            Event::Pipelines => self.use_pipelines(),
            Event::Transactions => self.use_transactions(),
            Event::ReplaceProxy { proxy } => self.replace_proxy(proxy),
            Event::Upgrade => self.upgrade(),
            Event::Raise => self.disturb_raise(),
            Event::Queues => self.use_queues(),
            Event::Signals => self.send_signals(),
            Event::Locks => self.use_locks(),
            Event::AcceptedWrites => self.use_accepted_writes(),
            Event::Import => self.use_import(),
            Event::Backups => self.use_backups(),
            Event::Feed => self.use_feed(),
            Event::Fault => self.fault(),
            Event::Block { from, to } => {
                let names = (self.host_name(from), self.host_name(to));
                self.line(|| format!("{} -> {} is blocked", names.0, names.1));
                self.blocked[from][to] += 1;
                Ok(())
            }
            Event::Unblock { from, to } => {
                self.unblock(from, to);
                Ok(())
            }
            Event::Restart { node } => self.restart(node),
            Event::Start { node } => self.start(node),
            Event::Die { node, life, is_crash } if is_current(node, life) => {
                self.die(node, if is_crash { Death::Crash } else { Death::Kill });
                Ok(())
            }
            Event::Room { node } => {
                self.give_room(node);
                Ok(())
            }
            Event::FollowMap { node } => {
                // The node is about to store its map, which may end a step of a change of the durability.
                if self.nodes[node].durability_step == Some(Step::BufferedSeen) {
                    self.check_synced(node)?;
                }
                self.follow_map(node);
                self.follow_durability(node)
            }
            Event::Heal => self.heal(),
            Event::Flap { node } => {
                self.flap(node);
                Ok(())
            }
            Event::FinalCheck if self.options.is_liveness => self.check_majority_progress(),
            Event::FinalCheck => self.check_liveness(),
            _ => Ok(()),
        }
    }
}
