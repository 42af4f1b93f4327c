//! An in-process cluster: the sans-I/O cores of nodes and of a proxy, with function calls in place of the network.

use ringfort_cluster::config::Config;
use ringfort_cluster::meta::form::first_map;
use ringfort_engine::clock::{Clock, Now};
use ringfort_engine::log::{LastStop, LogOptions};
use ringfort_engine::shard::limits::Limits;
use ringfort_engine::worker::{Core, Shared, WorkerOptions};
use ringfort_proxy::{ClientId, Proxy};
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_session::clients::{Address, Clients};
use ringfort_session::link::LinkId;
use ringfort_testing::MemDisk;
use ringfort_wire::acl::Request;
use ringfort_wire::hello::Channel;
use ringfort_wire::request::Reply;
use ringfort_wire::{ClusterMap, feed, frame, settings};
use std::sync::Arc;

/// The fixed time that the clock always returns.
const NOW: Now = Now { boot_us: 1_000_000_000, wall_ms: 1_700_000_000_000 };
/// Maximum number of ticks until every partition must have a leader.
const TICKS_MAX: usize = 1000;
/// The deadline of a command, as in `ringfort proxy`.
const DEADLINE_US: u64 = 5_000_000;

/// The rules of the user `app`. Only the last of its key patterns matches the measured keys.
const APP_RULES: &str = "on >secret +@read +@write ~session:* ~cart:* ~key:*";

struct FrozenClock;

impl Clock for FrozenClock {
    fn now(&self) -> Now {
        NOW
    }
}

/// A cluster of single-worker nodes. Every node has a replica of every partition, and the first node leads them all.
#[derive(Debug)]
pub struct Cluster {
    map: ClusterMap,
    nodes: Vec<Core>,
}

impl Cluster {
    /// Starts a cluster of `replicas` nodes, and runs it until every group has a leader.
    pub fn new(replicas: u16) -> Self {
        let mut toml = format!(
            "[cluster]\nname = \"measure\"\nreplicas = {replicas}\ndurability = \"buffered\"\npartitions = 64\nleaders = \"\"\nimplied_tags = []\n"
        );
        for n in 1..=replicas {
            let (client, peer) = (7000 + n, 7100 + n);
            toml += &format!(
                "[[node]]\nid = \"n{n}\"\nclient = \"127.0.0.1:{client}\"\npeer = \"127.0.0.1:{peer}\"\n"
            );
        }
        let config = Config::parse(&toml, "measure").expect("the config above is right");
        let stores: Vec<_> =
            config.nodes.iter().zip(1u128..).map(|(node, id)| (node.id.clone(), id)).collect();
        let mut map = first_map(&config, 1, &stores).expect("the config above allows a placement");
        let first = NodeId("n1".to_owned());
        map.groups.iter_mut().for_each(|group| group.leader = first.clone());
        let app =
            Request::set(b"app", APP_RULES.split(' ').map(str::as_bytes)).and_then(|app| app.to_change(&map));
        map.change_users(&app.expect("the rules above are right"), 0).expect("there is room for a user");
        let nodes = stores.iter().map(|(id, store)| start(&map, id, *store)).collect();
        let mut cluster = Self { map, nodes };
        for _ in 0..TICKS_MAX {
            let is_led = |group: &ringfort_engine::shard::Group| group.raft().is_leader();
            // The first node must lead every partition and the meta group.
            if cluster.nodes[0].groups().filter(|group| is_led(group)).count() > cluster.map.groups.len() {
                return cluster;
            }
            cluster
                .nodes
                .iter_mut()
                .for_each(|node| node.tick(1, NOW).expect("a disk in memory does not fail"));
            cluster.run();
        }
        panic!("no leaders after {TICKS_MAX} ticks");
    }

    /// Runs turns on every node and delivers their messages, until all nodes are idle.
    pub fn run(&mut self) {
        loop {
            for from in 0..self.nodes.len() {
                self.nodes[from].turn(&FrozenClock).expect("a disk in memory does not fail");
                self.deliver_output(from);
            }
            if !self.nodes.iter().any(Core::wants_turn) {
                return;
            }
        }
    }

    fn deliver_output(&mut self, from: usize) {
        for job in self.nodes[from].take_jobs() {
            self.nodes[from].job_done(job.run()).expect("a disk in memory does not fail");
        }
        let (before, rest) = self.nodes.split_at_mut(from);
        let Some((node, after)) = rest.split_first_mut() else { return };
        let mut others: Vec<_> = before.iter_mut().chain(after).collect();
        node.send_raft_output(|to, _, bytes| {
            let to =
                others.iter_mut().find(|other| other.shared().node == *to).expect("it is a node of the map");
            let mut rest = bytes;
            while let Some(frame) = frame::next(rest, Channel::Raft).expect("a node sends whole frames") {
                to.handle_peer_frame(frame.kind, frame.body, NOW)
                    .expect("a node sends what nodes understand");
                rest = &rest[frame.consumed..];
            }
        });
    }
}

fn start(map: &ClusterMap, id: &NodeId, store_id: u128) -> Core {
    let shared = Arc::new(Shared::new(id.clone(), store_id, 1, 1, 7000, 10));
    shared.set_map(map);
    let options = WorkerOptions {
        worker: 0,
        node: id.clone(),
        log: LogOptions { last_stop: LastStop::Process, ..LogOptions::default() },
        is_restart: false,
        has_run: false,
        is_suspect: false,
        seed: store_id as u64,
        compact_bytes_min: u64::MAX,
        disk_free_min: 0,
        limits: Limits::default(),
    };
    let mut core = Core::new(options, shared, map, Arc::new(MemDisk::new())).expect("an empty disk is right");
    core.enable_timings();
    map.nodes
        .iter()
        .filter(|node| node.id != *id)
        .for_each(|node| core.peer_up(node.id.clone(), 1, level::NEWEST));
    core
}

/// Clients that are connected directly to a node.
#[derive(Debug)]
pub struct Direct {
    cluster: Cluster,
    clients: Vec<u64>,
}

impl Direct {
    /// Starts a cluster with one client, connected to the node that leads all partitions.
    pub fn new(replicas: u16) -> Self {
        Self::with_clients(replicas, 1)
    }

    /// Starts a cluster with `count` clients, connected to the node that leads all partitions.
    pub fn with_clients(replicas: u16, count: usize) -> Self {
        let mut cluster = Cluster::new(replicas);
        let node = &mut cluster.nodes[0];
        let open = |_| {
            let admission = node.shared().clients.accept(100_000).expect("there is room for a client");
            node.client_open(admission, &Address::default())
        };
        let clients = (0..count).map(open).collect();
        Self { cluster, clients }
    }

    /// Samples keys from now on, as for an open page.
    pub fn watch_hot_keys(&self) {
        self.cluster.nodes[0].shared().clients.activity_json(None, 0);
    }

    /// Makes every node record its writes, as for a feed.
    pub fn start_recording(&mut self) {
        let keep = feed::Request::Keep { feed: 1, positions: Vec::new(), report: Vec::new() };
        let mut command = Vec::new();
        ringfort_resp::write_command(&keep.words(0), &mut command);
        for number in 0..self.cluster.nodes.len() {
            let node = &mut self.cluster.nodes[number];
            let admission = node.shared().clients.accept(100_000).expect("there is room for a client");
            let client = node.client_open(admission, &Address::default());
            node.client_data(client, &command, NOW);
            self.cluster.run();
            let node = &mut self.cluster.nodes[number];
            node.take_touched_clients(NOW);
            assert!(
                node.client_output(client).is_some_and(|(reply, _)| reply.starts_with(b"$")),
                "it records"
            );
        }
    }

    /// Sends a pipeline and consumes its replies, which must be `reply_bytes` long.
    pub fn ask(&mut self, pipeline: &[u8], reply_bytes: usize) {
        self.ask_together(&[pipeline], reply_bytes);
    }

    /// Sends one pipeline from each of the first clients in the same turn. The replies to each must be `reply_bytes`
    /// long.
    pub fn ask_together(&mut self, pipelines: &[impl AsRef<[u8]>], reply_bytes: usize) {
        for (&client, pipeline) in self.clients.iter().zip(pipelines) {
            self.cluster.nodes[0].client_data(client, pipeline.as_ref(), NOW);
        }
        self.cluster.run();
        let node = &mut self.cluster.nodes[0];
        assert_eq!(node.take_touched_clients(NOW).len(), pipelines.len());
        for &client in &self.clients[..pipelines.len()] {
            assert_eq!(node.client_output(client).map_or(0, |(output, _)| output.len()), reply_bytes);
            node.client_sent(client, reply_bytes, NOW);
        }
    }
}

/// Clients that are connected to a proxy in front of a cluster.
#[derive(Debug)]
pub struct Proxied {
    cluster: Cluster,
    /// The node's ID for its link to the proxy.
    node_link: u64,
    proxy: Proxy,
    /// The state that the proxy's clients share.
    shared: Arc<Clients>,
    link: LinkId,
    clients: Vec<ClientId>,
    to_node: Vec<u8>,
    to_proxy: Vec<u8>,
}

impl Proxied {
    /// Starts a cluster and a proxy with one client.
    pub fn new(replicas: u16) -> Self {
        Self::with_clients(replicas, 1)
    }

    /// Starts a cluster and a proxy with `count` clients.
    pub fn with_clients(replicas: u16, count: usize) -> Self {
        let mut cluster = Cluster::new(replicas);
        let shared = Clients::new(1, Default::default());
        let mut proxy = Proxy::new(1, DEADLINE_US, shared.worker(0));
        assert!(proxy.update_map(cluster.map.clone()), "the proxy had no map");
        let link = proxy.wanted_links()[0].link;
        assert!(proxy.link_up(link, 1, NOW.boot_us), "the proxy wanted the link");
        let node_link = cluster.nodes[0].link_open(level::NEWEST);
        let open = |_| {
            let admission = shared.accept(100_000).expect("there is room for a client");
            proxy.client_open(admission, &Address::default())
        };
        let clients = (0..count).map(open).collect();
        Self { cluster, node_link, proxy, shared, link, clients, to_node: Vec::new(), to_proxy: Vec::new() }
    }

    /// Gives up the order of pipelines and the atomicity of commands with several keys.
    #[must_use]
    pub fn unordered(mut self) -> Self {
        let mut map = self.cluster.map.clone();
        map.epoch += 1;
        map.settings.insert(settings::PIPELINE_ORDER.to_owned(), "key".to_owned());
        map.settings.insert(settings::ATOMIC_MULTIKEY.to_owned(), "no".to_owned());
        assert!(self.proxy.update_map(map), "the map is newer");
        self
    }

    /// Samples keys from now on, as for an open page.
    pub fn watch_hot_keys(&self) {
        self.shared.activity_json(None, 0);
    }

    /// Sends a pipeline and consumes its replies, which must be `reply_bytes` long. `in_node` receives the node's work
    /// as a closure and must call it, which lets the caller exclude it from a measurement.
    pub fn ask(&mut self, pipeline: &[u8], reply_bytes: usize, in_node: impl Fn(&mut dyn FnMut())) {
        self.ask_together(&[pipeline], reply_bytes, in_node);
    }

    /// Sends one pipeline from each of the first clients in the same turn. The other arguments are those of
    /// [`Self::ask`].
    pub fn ask_together(
        &mut self,
        pipelines: &[impl AsRef<[u8]>],
        reply_bytes: usize,
        in_node: impl Fn(&mut dyn FnMut()),
    ) {
        for (&client, pipeline) in self.clients.iter().zip(pipelines) {
            self.proxy.client_data(client, pipeline.as_ref());
        }
        self.proxy_turn();
        while !self.to_node.is_empty() {
            in_node(&mut || self.node_answers());
            self.proxy_receives();
            self.proxy_turn();
        }
        self.take_replies(pipelines.len(), reply_bytes);
    }

    /// Like [`Self::ask_together`], with the proxy inside the node, as on its proxy port.
    pub fn ask_on_proxy_port(&mut self, pipelines: &[impl AsRef<[u8]>], reply_bytes: usize) {
        for (&client, pipeline) in self.clients.iter().zip(pipelines) {
            self.proxy.client_data(client, pipeline.as_ref());
        }
        loop {
            self.proxy.serve_local_reads(NOW.boot_us, &mut self.cluster.nodes[0]);
            self.proxy.turn(NOW.boot_us);
            self.take_requests();
            if self.to_node.is_empty() && !self.cluster.nodes[0].wants_turn() {
                return self.take_replies(pipelines.len(), reply_bytes);
            }
            self.node_answers();
            self.proxy_receives();
        }
    }

    /// Consumes the replies of the first `count` clients.
    #[inline]
    fn take_replies(&mut self, count: usize, reply_bytes: usize) {
        assert_eq!(self.proxy.take_touched().len(), count);
        for &client in &self.clients[..count] {
            assert_eq!(self.proxy.client_output(client).len(), reply_bytes);
            self.proxy.client_sent(client, reply_bytes);
        }
    }

    fn proxy_turn(&mut self) {
        self.proxy.turn(NOW.boot_us);
        self.take_requests();
    }

    fn take_requests(&mut self) {
        for link in self.proxy.links_with_output() {
            assert_eq!(link, self.link, "there is one");
            self.proxy.take_link_output(link, &mut self.to_node);
        }
    }

    fn node_answers(&mut self) {
        let node = &mut self.cluster.nodes[0];
        node.link_data(self.node_link, &self.to_node, NOW).expect("a proxy sends what nodes understand");
        self.to_node.clear();
        self.cluster.run();
        let node = &mut self.cluster.nodes[0];
        for link in node.take_touched_links(NOW) {
            while let (output @ [_, ..], _) = node.link_output(link) {
                let count = output.len();
                self.to_proxy.extend_from_slice(output);
                node.link_sent(link, count, NOW);
            }
        }
    }

    fn proxy_receives(&mut self) {
        let mut rest = &self.to_proxy[..];
        while let Some(frame) = frame::next(rest, Channel::Requests).expect("a node sends whole frames") {
            if frame.kind == frame::FrameKind::Reply {
                let reply = Reply::decode(frame.body).expect("a node sends what proxies understand");
                self.proxy.link_reply(self.link, &reply, NOW.boot_us);
            }
            rest = &rest[frame.consumed..];
        }
        self.to_proxy.clear();
    }
}
