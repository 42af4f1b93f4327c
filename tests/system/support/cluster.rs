//! Starts and controls a cluster of real processes in a temporary folder, and waits for its states.
//!
//! Nodes are numbered from 0: node `n` has the id `n{n + 1}` in the config file.

use super::client::{Client, call_at, json_at, moved_to};
use super::machine;
use super::process::Process;
use super::timers::Timers;
use super::tool::{stdout_of, subcommand};
use super::wait::{eventually, starts_with};
use ringfort_cluster::config::{Config, NodeConfig};
use ringfort_loadgen::check::{self, Report};
use ringfort_ordered::OrderedMap;
use ringfort_testing::TempFolder;
use rustix::process::Signal;
use serde_json::Value as Json;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Deadline for a cluster to start serving. Most other waits use it too.
pub(crate) const START: Duration = Duration::from_secs(30);
/// Deadline for leadership transfers to finish.
pub(crate) const HAND_OVER: Duration = Duration::from_secs(60);
/// Deadline for the replicas to converge after the last write.
const SETTLE: Duration = Duration::from_secs(30);
/// The fewest acknowledged writes with which a clean check means something.
pub(crate) const ACKNOWLEDGED_MIN: u64 = 100;

/// The size and settings of a test cluster.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) nodes: usize,
    pub(crate) replicas: u8,
    /// By default the variable PARTITIONS or 16, so that a test can be repeated for one partition.
    pub(crate) partitions: u16,
    pub(crate) durability: &'static str,
    /// The key `leaders`. By default it is the variable LEADERS, with which a test can be repeated for gathered leaders.
    pub(crate) leaders: Option<String>,
    /// The key `implied_tags`.
    pub(crate) implied_tags: &'static [&'static str],
    /// The key `sharded`, which the file lacks if this is true.
    pub(crate) is_sharded: bool,
    /// Name of the cluster.
    pub(crate) name: &'static str,
    /// Number of worker threads in each node.
    pub(crate) workers: u8,
    /// The `maxmemory` setting, in bytes.
    pub(crate) maxmemory: u64,
    /// The `move_rate` setting, as written in the config file.
    pub(crate) move_rate: &'static str,
    /// Whether the nodes run with failpoints enabled, each with its own control file.
    #[cfg_attr(not(debug_assertions), expect(dead_code, reason = "only debug builds have failpoints"))]
    pub(crate) failpoints: bool,
    /// Whether the standalone proxy allows a request 30 s instead of 5 s, which a busy machine may need for a large one.
    pub(crate) has_slow_requests: bool,
    /// Whether the nodes count lost time, as in production. A busy machine can then make any of them slow.
    pub(crate) counts_lost_time: bool,
}

impl Options {
    /// One node, with the only replica of each partition.
    pub(crate) fn one_node() -> Self {
        Self { nodes: 1, replicas: 1, ..Self::default() }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            replicas: 3,
            partitions: std::env::var("PARTITIONS").map_or(16, |count| count.parse().expect("a number")),
            durability: "buffered",
            leaders: std::env::var("LEADERS").ok(),
            implied_tags: &[],
            is_sharded: true,
            name: "test",
            workers: 1,
            maxmemory: 1 << 30,
            move_rate: "64mb",
            failpoints: false,
            has_slow_requests: false,
            counts_lost_time: false,
        }
    }
}

/// The addresses of one node.
#[derive(Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
    /// The port of the proxy that is embedded in the node.
    pub(crate) proxy: SocketAddr,
    /// The HTTP port for metrics and health checks.
    pub(crate) metrics: SocketAddr,
}

/// Returns free ports on a loopback address that is chosen for this call, so that nobody can take a port before its node
/// binds it, or while the node is down.
pub(crate) fn free_ports(count: usize) -> Vec<SocketAddr> {
    let host = ringfort_testing::own_host();
    // A process that another test is just starting keeps copies of these sockets for a moment. So they must neither take a
    // connection nor keep the port from its server.
    let bind = || {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(IpAddr::V4(host), 0).into())?;
        socket.set_reuse_address(true).map(|()| socket)
    };
    let sockets: Vec<_> = (0..count).map(|_| bind().expect("a free port")).collect();
    sockets
        .iter()
        .map(|socket| socket.local_addr().ok().and_then(|it| it.as_socket()).expect("its address"))
        .collect()
}

/// The processes of a test cluster (its nodes and one standalone proxy), with their config file and data.
pub(crate) struct Cluster {
    nodes: Vec<Option<Process>>,
    proxy: Option<Process>,
    /// `None` if the nodes always have their real timers.
    timers: Option<Timers>,
    pub(crate) addresses: Vec<Addresses>,
    pub(crate) proxy_address: SocketAddr,
    /// The standalone proxy's HTTP port for metrics and health checks.
    pub(crate) proxy_metrics: SocketAddr,
    pub(crate) options: Options,
    /// Holds the logs and, unless a test says otherwise, the nodes' data.
    pub(crate) folder: TempFolder,
    /// Parent of the nodes' data folders.
    pub(crate) data: PathBuf,
    _share: machine::Share,
}

impl Cluster {
    /// Chooses addresses and writes the config file; starts nothing.
    pub(crate) fn prepare(options: Options) -> Self {
        let folder = TempFolder::new();
        let ports = free_ports(4 * options.nodes + 2);
        let addresses = ports[2..]
            .chunks(4)
            .map(|p| Addresses { client: p[0], peer: p[1], proxy: p[2], metrics: p[3] })
            .collect();
        let nodes = (0..options.nodes).map(|_| None).collect();
        let data = folder.0.clone();
        let (proxy_address, proxy_metrics) = (ports[0], ports[1]);
        let cluster = Self {
            nodes,
            proxy: None,
            timers: Timers::create(&folder.0),
            _share: machine::share(),
            addresses,
            proxy_address,
            proxy_metrics,
            options,
            folder,
            data,
        };
        cluster.write_config(cluster.config_text());
        cluster
    }

    /// Prepares a cluster with a copy of an existing config file, and so with its addresses. Starts nothing.
    pub(crate) fn of_file(file: &Path) -> Self {
        let config = Config::load(file).expect("a config file");
        let node = |node: &NodeConfig| Addresses {
            client: node.client,
            peer: node.peer,
            proxy: node.proxy.expect("a proxy within each node"),
            metrics: node.metrics.expect("metrics of each node"),
        };
        let proxy = config.proxy.as_ref().expect("a proxy");
        let folder = TempFolder::new();
        let cluster = Self {
            nodes: config.nodes.iter().map(|_| None).collect(),
            proxy: None,
            timers: None,
            _share: machine::share(),
            addresses: config.nodes.iter().map(node).collect(),
            proxy_address: proxy.listen,
            proxy_metrics: proxy.metrics.expect("metrics of the proxy"),
            options: Options {
                nodes: config.nodes.len(),
                partitions: config.first_partitions(1).get(),
                ..Options::default()
            },
            data: folder.0.clone(),
            folder,
        };
        fs::copy(file, cluster.config_path()).expect("the config file is copied");
        cluster
    }

    /// Adds a node to the config file, without starting it or applying the change. Returns the node's index.
    pub(crate) fn add_node(&mut self) -> usize {
        let ports = free_ports(4);
        let (client, peer, proxy, metrics) = (ports[0], ports[1], ports[2], ports[3]);
        self.addresses.push(Addresses { client, peer, proxy, metrics });
        self.nodes.push(None);
        self.write_config(self.config_text());
        self.nodes.len() - 1
    }

    /// Starts the nodes and the proxy, and waits until the cluster serves.
    pub(crate) fn start(options: Options) -> Self {
        let mut cluster = Self::prepare(options);
        cluster.start_all();
        // If a node was slow to start, its leaderships would return to it in the middle of the test.
        cluster.wait_for_preferred_leaders();
        cluster
    }

    /// Starts a cluster of [one node](Options::one_node).
    pub(crate) fn one_node() -> Self {
        Self::start(Options::one_node())
    }

    /// Starts the processes that are not running, and waits until all partitions can be read through every proxy.
    ///
    /// A majority is enough for the standalone proxy, while a slow node may still be starting. Such a node refuses
    /// clients, and exits on a disk error that a running node survives. A node starts its embedded proxy last.
    #[track_caller]
    pub(crate) fn start_all(&mut self) {
        for n in 0..self.nodes.len() {
            if self.nodes[n].is_none() {
                self.start_node(n);
            }
        }
        if self.proxy.is_none() {
            self.start_proxy();
        }
        self.wait_until_serving();
        self.wait_until_all_serve();
    }

    /// Kills the proxy, starts a new one and waits until it serves.
    #[track_caller]
    pub(crate) fn restart_proxy(&mut self) {
        self.proxy = None;
        self.start_proxy();
        self.wait_until_serving();
    }

    /// Starts the proxy without waiting for it.
    pub(crate) fn start_proxy(&mut self) {
        let log = self.folder.0.join("proxy.log");
        let config = self.config_path();
        let args = ["proxy", "--parent-pipe", "--workers", "1", "--config", text(&config)];
        let mut command = std::process::Command::new(Process::binary());
        if self.options.has_slow_requests && !ringfort_testing::is_long_run() {
            let control = self.folder.0.join("proxy.failpoints");
            fs::write(&control, "limit.request_deadline_ms=30000").expect("the control file is written");
            command.env("RINGFORT_FAILPOINTS", control);
        }
        self.proxy = Some(Process::spawn(command.args(args), &log));
    }

    /// Waits until all partitions can be read through the proxy.
    #[track_caller]
    pub(crate) fn wait_until_serving(&mut self) {
        self.wait_until_proxy_serves(self.proxy_address);
    }

    /// Waits until the embedded proxy of every node serves. The standalone proxy already serves once a majority is up.
    #[track_caller]
    pub(crate) fn wait_until_all_serve(&mut self) {
        for n in 0..self.nodes.len() {
            self.wait_until_proxy_serves(self.addresses[n].proxy);
        }
    }

    /// Waits until every node and the proxy have reached the highest map epoch that any of them has at the start.
    #[track_caller]
    pub(crate) fn wait_until_the_map_has_spread(&self) {
        let mut newest = None;
        eventually("the map everywhere", START, || {
            let mut epochs = vec![self.map_json()["epoch"].as_u64()];
            for n in 0..self.nodes.len() {
                epochs.push(self.node_json(n)?["epoch"].as_u64());
            }
            newest = newest.or_else(|| epochs.iter().flatten().max().copied());
            if epochs.iter().all(|epoch| newest <= *epoch) { Ok(()) } else { Err(format!("{epochs:?}")) }
        });
    }

    /// Waits until all partitions can be read through the proxy at the given address.
    #[track_caller]
    pub(crate) fn wait_until_proxy_serves(&mut self, proxy: SocketAddr) {
        eventually("a cluster that serves", START, || {
            for node in self.nodes.iter_mut().flatten() {
                assert!(node.is_running(), "a node ended:\n{}", node.output());
            }
            starts_with(call_at(proxy, "DBSIZE")?, ":")
        });
    }

    /// Returns the path of the config file.
    pub(crate) fn config_path(&self) -> PathBuf {
        self.folder.0.join("cluster.toml")
    }

    /// Replaces the config file.
    pub(crate) fn write_config(&self, text: impl AsRef<[u8]>) {
        fs::write(self.config_path(), text).expect("the config file is written");
    }

    /// Prepares a subcommand, given as words separated by spaces, with this cluster's `--config`.
    pub(crate) fn tool(&self, line: &str) -> std::process::Command {
        let mut command = subcommand(line.split(' '));
        command.arg("--config").arg(self.config_path());
        command
    }

    /// Generates the text of the config file from the options and addresses.
    pub(crate) fn config_text(&self) -> String {
        let Options { name, partitions, replicas, durability, maxmemory, move_rate, .. } = &self.options;
        let leaders = format!("leaders = {:?}\n", self.options.leaders.as_deref().unwrap_or_default());
        let tags = format!("implied_tags = {:?}\n", self.options.implied_tags);
        let tags = if self.options.is_sharded { tags } else { tags + "sharded = false\n" };
        let mut text = format!(
            "[cluster]\nname = \"{name}\"\npartitions = {partitions}\nreplicas = {replicas}\n\
             durability = \"{durability}\"\nmaxmemory = {maxmemory}\nmove_rate = \"{move_rate}\"\n{leaders}{tags}[proxy]\nlisten = \"{}\"\nmetrics = \"{}\"\n",
            self.proxy_address, self.proxy_metrics
        );
        for (n, Addresses { client, peer, proxy, metrics }) in self.addresses.iter().enumerate() {
            text += &format!(
                "[[node]]\nid = \"n{}\"\nclient = \"{client}\"\npeer = \"{peer}\"\nproxy = \"{proxy}\"\n\
                 metrics = \"{metrics}\"\n",
                n + 1
            );
        }
        text
    }

    /// Starts node `n` without waiting for it.
    pub(crate) fn start_node(&mut self, n: usize) {
        self.nodes[n] = Some(self.node_with(n, &self.config_path(), &self.node_folder(n)));
    }

    /// Starts node `n` with another config file.
    pub(crate) fn start_node_from(&mut self, n: usize, config: &Path) {
        self.nodes[n] = Some(self.node_with(n, config, &self.node_folder(n)));
    }

    /// Starts node `n` with the given config file and data folder. The caller owns the process, not the cluster.
    pub(crate) fn node_with(&self, n: usize, config: &Path, data: &Path) -> Process {
        self.node_with_more(n, config, data, &[])
    }

    /// Starts node `n` with further arguments.
    pub(crate) fn start_node_with(&mut self, n: usize, more: &[&str]) {
        if more.contains(&"--faults") {
            self.use_real_timers();
        }
        self.nodes[n] = Some(self.node_with_more(n, &self.config_path(), &self.node_folder(n), more));
    }

    fn node_with_more(&self, n: usize, config: &Path, data: &Path, more: &[&str]) -> Process {
        let (id, workers) = (format!("n{}", n + 1), self.options.workers.to_string());
        let args = [
            "node",
            "--parent-pipe",
            "--config",
            text(config),
            "--id",
            &id,
            "--data-dir",
            text(data),
            "--workers",
            &workers,
        ];
        let args = [&args[..], more].concat();
        // Each start of a node gets a new log file, so that a test does not match the output of an earlier process.
        let log = (0..).map(|i| self.folder.0.join(format!("{id}.{i}.log"))).find(|path| !path.exists());
        let log = log.expect("a free name");
        #[cfg(debug_assertions)]
        if self.options.failpoints {
            return Process::start_with_failpoints(&args, &log, &self.control_path(n));
        }
        if self.options.counts_lost_time {
            return Process::start_counting_lost_time(&args, &log);
        }
        match &self.timers {
            Some(timers) => Process::start_with_timers(&args, &log, timers),
            None => Process::start(&args, &log),
        }
    }

    /// Gives the nodes their real timers for good. A test needs this if it injects faults other than by signals and
    /// failpoints, or asserts that something causes no election.
    pub(crate) fn use_real_timers(&mut self) {
        if let Some(timers) = self.timers.take() {
            timers.use_real();
        }
    }

    /// Starts `ringfort up` with this cluster's config file, instead of starting each process separately.
    pub(crate) fn start_up(&self, data: &Path) -> Process {
        let config = self.config_path();
        Process::start(
            &["up", "--config", text(&config), "--data-dir", text(data)],
            &self.folder.0.join("up.log"),
        )
    }

    /// The control file of node `n`'s failpoints.
    pub(crate) fn control_path(&self, n: usize) -> PathBuf {
        self.folder.0.join(format!("n{}.failpoints", n + 1))
    }

    /// Data folder of node `n`.
    pub(crate) fn node_folder(&self, n: usize) -> PathBuf {
        self.data.join(format!("n{}", n + 1))
    }

    /// The process of node `n`.
    pub(crate) fn node(&mut self, n: usize) -> &mut Process {
        self.nodes[n].as_mut().expect("the node was started")
    }

    /// The proxy's process.
    pub(crate) fn proxy(&mut self) -> &mut Process {
        self.proxy.as_mut().expect("the proxy was started")
    }

    /// Kills node `n` with SIGKILL and waits until it has exited.
    pub(crate) fn kill(&mut self, n: usize) {
        self.nodes[n] = None;
    }

    /// Kills all nodes with SIGKILL. All are signalled before the first is awaited, so that they die together.
    pub(crate) fn kill_all(&mut self) {
        self.nodes.iter().flatten().for_each(|node| node.signal(Signal::KILL));
        self.nodes.iter_mut().for_each(|node| *node = None);
    }

    /// Stops the proxy with SIGTERM, if it is running, and expects a clean exit.
    #[track_caller]
    pub(crate) fn stop_proxy(&mut self) {
        if let Some(mut proxy) = self.proxy.take() {
            proxy.stop();
        }
    }

    /// Stops node `n` with SIGTERM and expects a clean exit.
    #[track_caller]
    pub(crate) fn stop_node(&mut self, n: usize) {
        self.node(n).stop();
        self.nodes[n] = None;
    }

    /// Stops the proxy and then all nodes with SIGTERM, and expects clean exits.
    #[track_caller]
    pub(crate) fn stop_all(&mut self) {
        self.stop_proxy();
        self.nodes.iter().flatten().for_each(|node| node.signal(Signal::TERM));
        for node in &mut self.nodes {
            let Some(mut node) = node.take() else { continue };
            let status = node.exit_status(Duration::from_secs(20));
            assert!(status.success(), "a planned stop ended with {status}:\n{}", node.output());
        }
    }

    /// Connects to the standalone proxy.
    #[track_caller]
    pub(crate) fn client(&self) -> Client {
        Client::connect(self.proxy_address)
    }

    /// Connects to the client port of node `n`.
    #[track_caller]
    pub(crate) fn node_client(&self, n: usize) -> Client {
        Client::connect(self.addresses[n].client)
    }

    /// Returns a key without a hash tag that starts with `name` and lies in the given partition.
    pub(crate) fn key_in(&self, partition: u16, name: &str) -> String {
        let slots = ringfort_ring::SLOTS / self.options.partitions;
        let is_there = |key: &String| ringfort_testing::slot_of(key.as_bytes()).0 / slots == partition;
        (0..u32::MAX).map(|n| format!("{name}{n}")).find(is_there).expect("every partition has keys")
    }

    /// Waits until a node serves `key` as its partition's leader, and returns that node's index.
    #[track_caller]
    pub(crate) fn leader_of(&self, key: &str) -> usize {
        eventually("a leader", START, || {
            for (n, Addresses { client, .. }) in self.addresses.iter().enumerate() {
                let reply = call_at(*client, &format!("GET {key}"));
                match reply {
                    Ok(reply) if reply.starts_with('$') => return Ok(n),
                    Ok(reply) => {
                        if let Some(to) = moved_to(&reply)
                            && let Some(n) = self.addresses.iter().position(|a| a.client == to)
                            && let Ok(reply) = call_at(to, &format!("GET {key}"))
                            && reply.starts_with('$')
                        {
                            return Ok(n);
                        }
                    }
                    Err(_) => {}
                }
            }
            Err("nobody leads".to_owned())
        })
    }

    /// Waits until the meta group has a leader, and returns that node's index.
    #[track_caller]
    pub(crate) fn meta_leader(&self) -> usize {
        eventually("a leader of the meta group", START, || {
            let leader = &self.status()["meta_leader"];
            (0..self.nodes.len()).find(|n| *leader == format!("n{}", n + 1)).ok_or_else(|| leader.to_string())
        })
    }

    /// Returns the parsed reply of node `n` to `RINGFORT NODE`.
    pub(crate) fn node_json(&self, n: usize) -> Result<Json, String> {
        json_at(self.addresses[n].client, "RINGFORT NODE")
    }

    /// Returns what node `n` reports of each of its replicas.
    pub(crate) fn groups_on(&self, n: usize) -> Result<Vec<Json>, String> {
        Ok(self.node_json(n)?["groups"].as_array().ok_or("no groups")?.clone())
    }

    /// Returns the number of groups that node `n` leads.
    pub(crate) fn leads(&self, n: usize) -> Result<usize, String> {
        led_of(&self.node_json(n)?)
    }

    /// Waits until node `n` reports that its disk is `what` (`full` or `slow`) and that it leads no group. Both must be
    /// in the same report: leading nothing might otherwise date from before the fault.
    #[track_caller]
    pub(crate) fn wait_until_its_disk_has_it_lead_nothing(&self, n: usize, what: &str) {
        eventually("a node that leads nothing, for its disk's sake", START, || {
            let node = self.node_json(n)?;
            match (node[format!("is_disk_{what}")].as_bool(), led_of(&node)?) {
                (Some(true), 0) => Ok(()),
                seen => Err(format!("{what}, leads: {seen:?}")),
            }
        });
    }

    /// Waits until every partition is led by its preferred leader, and every replica knows its leader.
    #[track_caller]
    pub(crate) fn wait_for_preferred_leaders(&self) {
        self.timers.iter().for_each(Timers::return_quickly);
        eventually("preferred leaders", HAND_OVER, || {
            let status = self.status();
            let partitions = status["partitions"].as_array().ok_or("no partitions")?;
            match partitions.iter().filter(|partition| partition["leader"] != partition["preferred"]).count()
            {
                0 => Ok(()),
                others => Err(format!("{others} are led by others")),
            }
        });
        (0..self.nodes.len()).for_each(|n| self.wait_until_joined(n));
        self.timers.iter().for_each(Timers::keep_leaders);
    }

    /// Returns the proxy's parsed reply to `RINGFORT MAP`.
    pub(crate) fn map_json(&self) -> Json {
        json_at(self.proxy_address, "RINGFORT MAP").expect("a map")
    }

    /// Returns the number of keys in all replicas on node `n`. Fails while one of them has unapplied entries.
    pub(crate) fn keys_on(&self, n: usize) -> Result<u64, String> {
        Ok(replicas(&self.node_json(n)?)?.values().map(|replica| replica.keys).sum())
    }

    /// Waits until a running load has written 50 keys to node `n`. Unlike [`Self::keys_on`], this accepts replicas with
    /// unapplied entries, which under load they may always have.
    #[track_caller]
    pub(crate) fn wait_for_load(&self, n: usize) {
        eventually("load", START, || {
            let groups = self.groups_on(n)?;
            match groups.iter().filter_map(|group| group["keys"].as_u64()).sum() {
                0..50 => Err("too few keys".to_owned()),
                _ => Ok(()),
            }
        });
    }

    /// Waits until all replicas of each partition have the same applied index, key count and size in bytes.
    #[track_caller]
    pub(crate) fn wait_until_equal(&self) {
        eventually("equal replicas", SETTLE, || {
            let mut first = None;
            for n in 0..self.options.nodes {
                let own = replicas(&self.node_json(n)?)?;
                // A node that is still loading its data reports no replicas.
                if own.len() != usize::from(self.options.partitions) {
                    return Err(format!("{} replicas on n{}", own.len(), n + 1));
                }
                match &first {
                    None => first = Some(own),
                    Some(first) => {
                        for (group, replica) in &own {
                            let other = first.get(group);
                            if other != Some(replica) {
                                return Err(format!(
                                    "group {group}: {other:?} on n1, {replica:?} on n{}",
                                    n + 1
                                ));
                            }
                        }
                    }
                }
            }
            Ok(())
        });
    }

    /// Waits until all nodes report the same `RINGFORT DIGEST` for every group.
    #[track_caller]
    pub(crate) fn wait_until_digests_are_equal(&self) {
        eventually("equal digests", SETTLE, || {
            let digests = |n: usize| {
                let json = json_at(self.addresses[n].client, "RINGFORT DIGEST")?;
                let groups = json["groups"].as_array().cloned().unwrap_or_default();
                match groups.len() == usize::from(self.options.partitions) + 1 {
                    true => Ok(groups),
                    false => Err(format!("{json} on n{}", n + 1)),
                }
            };
            let first = digests(0)?;
            for n in 1..self.options.nodes {
                let own = digests(n)?;
                if own != first {
                    return Err(format!("{first:?} on n1\n{own:?} on n{}", n + 1));
                }
            }
            Ok(())
        });
    }

    /// Waits until every node has a voting replica of every group, and no group has learners or leaving replicas.
    #[track_caller]
    pub(crate) fn wait_until_whole(&self) {
        eventually("a whole cluster", SETTLE, || {
            for n in 0..self.options.nodes {
                let groups = self.groups_on(n)?;
                let count = usize::from(self.options.partitions) + 1;
                if groups.len() != count {
                    return Err(format!("{} groups on n{}", groups.len(), n + 1));
                }
                for group in groups {
                    let ids = |key: &str| group[key].as_array().cloned().unwrap_or_default();
                    let is_whole = ids("voters").len() == usize::from(self.options.replicas)
                        && ids("voters").contains(&group["replica"])
                        && ids("learners").is_empty()
                        && ids("leaving").is_empty();
                    if !is_whole {
                        return Err(format!("n{}: {group}", n + 1));
                    }
                }
            }
            Ok(())
        });
    }

    /// Waits until node `n` knows a leader of each of its groups.
    #[track_caller]
    pub(crate) fn wait_until_joined(&self, n: usize) {
        eventually("a node that has joined", START, || {
            let node = self.node_json(n)?;
            let groups = node["groups"].as_array().filter(|groups| !groups.is_empty()).ok_or("no groups")?;
            match groups.iter().find(|group| group["leader"].is_null()) {
                None => Ok(()),
                Some(group) => Err(format!("{group}")),
            }
        });
    }

    /// Returns the parsed output of `ringfort status --json`.
    #[track_caller]
    pub(crate) fn status(&self) -> Json {
        serde_json::from_str(&stdout_of(&mut self.tool("status --json"))).expect("JSON")
    }

    /// Returns options for the consistency checker that target the proxy, with a load small enough for two cores.
    pub(crate) fn check_options(&self, duration: Duration) -> check::Options {
        check::Options {
            clients: 8,
            duration,
            keys: 512,
            ..check::Options::new(self.proxy_address.to_string())
        }
    }
}

/// Asserts that no write was lost, stale or duplicated, and that enough writes succeeded for that to be meaningful.
#[track_caller]
#[expect(clippy::print_stdout, reason = "a test's numbers, shown with --nocapture")]
pub(crate) fn assert_clean(report: &Report) {
    assert!(report.is_clean(), "{report}\n{:#?}\nkeys unread {}", report.violations, report.keys_unread);
    assert!(
        report.acknowledged >= ACKNOWLEDGED_MIN,
        "only {} writes were acknowledged: {:?}",
        report.acknowledged,
        report.errors
    );
    println!("{report}, failed {}, errors {:?}", report.failed, report.errors);
}

/// The state that must be equal on all replicas of a group.
#[derive(Debug, PartialEq)]
struct Replica {
    applied: u64,
    last: u64,
    keys: u64,
    bytes: u64,
}

/// Counts the groups that a node leads, given its reply to `RINGFORT NODE`.
fn led_of(node: &Json) -> Result<usize, String> {
    let groups = node["groups"].as_array().ok_or("no groups")?;
    Ok(groups.iter().filter(|group| group["role"] == "leader").count())
}

/// Extracts the state of each partition's replica from a reply to `RINGFORT NODE`. Fails if one has unapplied entries.
fn replicas(node: &Json) -> Result<OrderedMap<u64, Replica>, String> {
    let groups = node["groups"].as_array().ok_or("no groups")?;
    let number = |group: &Json, key: &str| group[key].as_u64().ok_or_else(|| format!("no {key} in {group}"));
    let of_partition = groups.iter().filter(|group| !group["partition"].is_null());
    of_partition
        .map(|group| {
            let replica = Replica {
                applied: number(group, "applied")?,
                last: number(group, "last")?,
                keys: number(group, "keys")?,
                bytes: number(group, "bytes")?,
            };
            if replica.applied != replica.last {
                return Err(format!("not all is applied: {group}"));
            }
            Ok((number(group, "partition")?, replica))
        })
        .collect()
}

/// Converts a path to a command-line argument.
fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

impl Drop for Cluster {
    #[expect(clippy::print_stderr, reason = "what the processes of a failed test said, after its panic")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for process in self.nodes.iter().chain([&self.proxy]).flatten() {
                let output = process.output();
                let lines: Vec<_> = output.lines().collect();
                let last = lines[lines.len().saturating_sub(30)..].join("\n");
                eprintln!("-- a process of the cluster:\n{last}\n{}", process.threads());
            }
        }
    }
}
