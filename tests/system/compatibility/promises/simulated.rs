//! Collects the JSON fields that a real cluster shows only in rare states. The nodes here are mocks, built from the
//! node's own types with every optional field set, and the real binary queries them.

use super::json::Fields;
use super::list::List;
use crate::support::process::Process;
use crate::support::tool::ringfort;
use crate::support::wait::eventually;
use ringfort_cluster::config::{Config, StartKeys};
use ringfort_cluster::meta::form::first_map;
use ringfort_cluster::meta::plan::{ObservedCluster, ObservedGroup, Wanted, plan_change};
use ringfort_cluster::node_report::{FollowerStatus, LongScript, NodeState};
use ringfort_engine::clock::{ClusterTime, Trust};
use ringfort_engine::shard::GroupStatus;
use ringfort_engine::shard::membership::Membership;
use ringfort_engine::shard::scripts::ScriptStatus;
use ringfort_engine::worker::shared::ReplicaStatuses;
use ringfort_engine::worker::status::{DatabaseSizes, WorkerStatus};
use ringfort_engine::worker::{ClockStatus, Shared, SlowReason, View, WorkerHealth};
use ringfort_net::http::health;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::{Event, EventKind, Host as _, RingfortQuery};
use ringfort_store::{ApplyContext, MemoryLimit, Store};
use ringfort_testing::TempFolder;
use ringfort_wire::following::{Change, Completed, FenceStep};
use ringfort_wire::functions::{ChangeOutcome, Functions};
use ringfort_wire::leads::{LeaderTerm, Leads};
use ringfort_wire::map::split::{Parents, SplitState};
use ringfort_wire::map::{
    DurabilityStep, Machine, MapChange, MapQuarantine, MapRecovery, MapReplica, Sizing, WorkerPorts,
};
use ringfort_wire::{ClusterMap, GroupId};
use serde_json::Value as Json;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Adds the fields of the nodes' JSON replies, and of the tools' output that is derived from them.
pub(super) fn add(list: &mut List) {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let addresses = listeners.each_ref().map(|listener| listener.local_addr().expect("its address"));
    let config = config(&addresses, 3);
    let (mut full, plain) =
        (full_map(&config), first_map(&config, 1, &stores(&config)).expect("a placement"));
    let divided = ask(&plain_node(&full), RingfortQuery::Map);
    // `ringfort status` refuses a map of 16 partitions that claims to have split.
    let split = full.split_state_mut();
    (split.announced, split.former_counts, split.parents) =
        (ringfort_ring::PartitionCount::new(32), Vec::new(), None);
    let nodes = || [full_node(&full, &config), plain_node(&plain)];
    let told = |query| nodes().map(|node| ask(&node, query));
    let mut importing = plain.clone();
    importing.change_following(Change::Begin(1, 1));
    importing.change_leader_preference(|preference| preference.name = "auto".to_owned());
    let first_import = ask(&plain_node(&importing), RingfortQuery::Map);
    Fields::of(told(RingfortQuery::Map).into_iter().chain([first_import, divided]))
        .add_to(list, "RINGFORT MAP");
    Fields::of(told(RingfortQuery::Node)).add_to(list, "RINGFORT NODE");
    Fields::of(told(RingfortQuery::Digest)).add_to(list, "RINGFORT DIGEST");
    let answers = [None, Some("it reads its data")].map(|reason| parse(health("up", reason).body.as_bytes()));
    Fields::of(answers).add_to(list, "/health");
    Fields::of(plans(&plain, &addresses)).add_to(list, "ringfort plan --json");

    let [first, others @ ..] = listeners;
    let served = serve(first, Vec::from(nodes()));
    for other in others {
        // This node counts as down, because it closes every connection at once.
        std::thread::spawn(move || other.incoming().for_each(drop));
    }
    let at = addresses[0].to_string();
    let statuses = [0, 1].map(|index| {
        served.store(index, Ordering::SeqCst);
        parse(&ringfort(&["status", "--json", "--at", &at]).stdout)
    });
    Fields::of(statuses).add_to(list, "ringfort status --json");
    Fields::of([watched(addresses[1])]).add_to(list, "ringfort status --watch --json");
}

fn config(addresses: &[SocketAddr], replicas: u16) -> Config {
    let mut toml = format!(
        "[cluster]\nname = \"x\"\npartitions = 16\nreplicas = {replicas}\ndurability = \"buffered\"\nleaders = \"\"\n\
         implied_tags = []\nmaxmemory = \"1gb\"\n"
    );
    for (n, client) in addresses.iter().enumerate() {
        toml += &format!("[[node]]\nid = \"n{n}\"\nclient = \"{client}\"\npeer = \"127.0.0.1:{}\"\n", n + 1);
    }
    Config::parse(&toml, "x.toml").expect("a right config")
}

fn stores(config: &Config) -> Vec<(NodeId, u128)> {
    config.nodes.iter().map(|node| node.id.clone()).zip(1..).collect()
}

/// Returns a map in the middle of every kind of change, in which each field has a value in at least one place.
fn full_map(config: &Config) -> ClusterMap {
    let mut map = first_map(config, 1, &stores(config)).expect("a placement");
    map.epoch = 2;
    map.planned_epoch = 1;
    map.former_nodes.insert(NodeId("n9".to_owned()));
    map.settings.insert("requirepass".to_owned(), "secret".to_owned());
    let node = &mut map.nodes[2];
    node.zone = "a".to_owned();
    node.tls_client = Some("127.0.0.1:4".to_owned());
    (node.is_leaving, node.is_drained, node.is_down) = (true, true, true);
    map.change = Some(MapChange {
        at_ms: 1,
        total: 1,
        is_abort: true,
        is_repair: true,
        nodes: map.nodes.clone(),
        replicas: map.replicas,
        moving: map.moving,
    });
    let [first, second, ..] = &mut map.groups[..] else { panic!("there are 16") };
    let placed = first.placed();
    let old = first.replicas.clone();
    // The last place gets a new replica, and the replica of the second place has returned.
    first.replace_replica(&old[2].node, 100);
    first.returned.push(old[1].id);
    first.turned_epoch = 1;
    first.target = Some(placed.clone());
    first.before = Some(placed);
    first.deputy = Some(old[1].node.clone());
    first.asides.push(MapQuarantine { replica: old[0].id, is_suspect: true, term: 1, index: 1 });
    first.loss_accepted_ms = Some(1);
    ringfort_wire::map::succession::stop(first);
    let recovery = |from: Option<&MapReplica>| {
        let (is_loss_accepted, is_awaited) = (true, true);
        let from = from.cloned();
        Some(MapRecovery { at_ms: 1, from, heard: 1, suspects: 1, replicas: 3, is_loss_accepted, is_awaited })
    };
    first.recovery = recovery(Some(&old[0]));
    second.recovery = recovery(None);
    map.meta.clone_from(first);
    ringfort_wire::map::succession::change_cluster_id(&mut map, 2);
    map.record_access_change(1);
    let unconfirmed = [map.nodes[0].id.clone()].into();
    *map.node_leases_mut() = Some(Box::new(ringfort_wire::map::NodeLeases {
        is_on: true,
        epoch: 1,
        unconfirmed,
        before: Some(true),
        tokens: ringfort_wire::map::TokenRange { floor_ms: 1, limit_ms: 2 },
    }));
    let (partitions, unsettled) = (map.partitions, [map.nodes[0].id.clone()].into());
    *map.split_state_mut() = SplitState {
        number: 2,
        announced: Some(partitions),
        cancelled: Some("n1 is down".to_owned()),
        former_counts: vec![partitions],
        parents: Some(Parents {
            number: 1,
            partitions,
            groups: map.groups.clone(),
            incarnation: 2,
            unsettled,
        }),
        needs_placement: true,
    };
    // Only the second prefix is in partition 0, which has a leader.
    let tags = ringfort_ring::ImpliedTags::new(["jobs:", "jobs0:"]);
    map.set_implied_tags(tags.expect("valid prefixes"));
    map.change_leader_preference(|preference| {
        preference.name = "n0".to_owned();
        preference.transferred.insert(1);
        preference.before = Some("auto".to_owned());
    });
    map.change_durability(&DurabilityStep::Request { fsync: true, planned_epoch: 1 })
        .expect("a current plan");
    (map.fsync, map.planned_epoch) = (true, 1);
    let user =
        ringfort_wire::acl::Request::Set("app".to_owned(), Vec::new()).to_change(&map).expect("a new user");
    map.change_users(&user, 1).expect("room for it");
    map.change_following(Change::Fence(1, FenceStep::Begin { version: 0, timeout_ms: 1 }));
    map.change_following(Change::Fence(1, FenceStep::Renew(1)));
    map.change_following(Change::Fence(1, FenceStep::MakeFinal));
    map.change_following(Change::Begin(1, 3));
    map.change_following(Change::Begin(2, 2));
    map.change_following(Change::Load(2, 2));
    map.change_following(Change::Request(1));
    map.change_following(Change::Probe(1, 1));
    map.change_following(Change::Answer(1, 1));
    map.change_following(Change::Refuse(2, 1));
    map.change_following(Change::Begin(3, 4));
    map.change_following(Change::Complete(Completed {
        id: 3,
        databases: 4,
        hold_s: 1,
        complete_until_s: 1,
        omissions: Some(1),
    }));
    map.change_following(Change::Resume { id: 4, state: 1, version: map.following().version() as u32 });
    map.change_following(Change::RequestWithoutSource(4));
    map.change_following(Change::Recovered(1));
    for (node, tls_first) in [("n2", None), ("n3", Some(7))] {
        map.set_worker_ports(&NodeId(node.to_owned()), Some(WorkerPorts { workers: 2, first: 5, tls_first }));
    }
    let library = ringfort_session::functions::named(b"#!lua name=lib\n").expect("a first line");
    let receipts = [ChangeOutcome { id: 1, epoch: 2, error: Some("ERR".to_owned()) }].into();
    *map.functions_mut() = Functions { version: 2, libraries: vec![library], receipts, forgotten_epoch: 1 };
    *map.sizing_mut() = Sizing { is_maxmemory_auto: true, are_partitions_auto: true };
    for node in &mut map.nodes {
        (node.memory, node.machine) = (1, Some(Machine { id: 1, bytes: 2 }));
    }
    assert_eq!(empty_fields(&format!("{map:#?}")), [""; 0], "give these fields of the map a value here");
    map
}

/// Returns the fields that are empty everywhere in `text`, a value printed with `{:#?}`. JSON may omit such fields.
fn empty_fields(text: &str) -> Vec<&str> {
    let fields = || text.lines().filter_map(|line| line.trim().split_once(": "));
    let is_empty = |value: &str| ["None,", "[],", "{},", "false,", "0,", "\"\","].contains(&value);
    let mut names: Vec<_> = fields().filter(|(_, value)| is_empty(value)).map(|(name, _)| name).collect();
    names.retain(|name| fields().all(|(other, value)| other != *name || is_empty(value)));
    names
}

/// Returns a node that leads one partition, whose membership is changing, and knows no leader for another.
fn full_node(map: &ClusterMap, config: &Config) -> View {
    let groups = vec![
        group(GroupId::META, Some(&map.nodes[0].id), &map.nodes[1].id),
        group(GroupId::of(PartitionId(0)), Some(&map.nodes[0].id), &map.nodes[1].id),
        group(GroupId::of(PartitionId(1)), None, &map.nodes[1].id),
    ];
    let node = node(map);
    node.publish_digests(0, groups.iter().map(|group| (group.id, 1, 1)).collect());
    node.diverged.lock().insert(1, 1);
    node.unreached.add(&map.nodes[1].id, &std::io::ErrorKind::TimedOut.into());
    let running = Some(LongScript { name: "f".to_owned(), ms: 1, is_killable: true });
    let scripts = [(groups[1].id, ScriptStatus { kept: [1, 1], running })].into();
    let stuck = serde_json::json!([{"partition": 0, "slots": 1, "slot": 1, "home": 0, "since_ms": 1}]);
    let stuck_slots = serde_json::from_value(stuck).expect("the shape of stuck slots");
    let in_proxies =
        serde_json::json!([{"name": "f", "is_function": true, "client": "id=1", "slots": 2, "ms": 1}]);
    let proxy_scripts = serde_json::from_value(in_proxies).expect("the shape of scripts");
    let mut store = Store::new(0, 1023);
    store.select(16);
    let (context, reply) = (ApplyContext { log_time_ms: 1, seed: 1 }, &mut Vec::new());
    store.apply(&context, Command::Set, &[b"k", b"v"], &mut ReplyWriter::new(reply, Protocol::Resp2));
    let databases = [(groups[1].id, DatabaseSizes::of(&store))].into();
    node.publish(0, 0, ReplicaStatuses { groups, databases, scripts, stuck_slots, proxy_scripts });
    node.publish_worker(0, WorkerStatus { proxy_level: Some(1), ..WorkerStatus::default() });
    node.memory_bytes.store(1, Ordering::Relaxed);
    *node.last_trouble.lock() = Some(Event::trouble(EventKind::Node, "node n1 is lost", 1));
    let mut slow = WorkerHealth::default();
    slow.reason = Some(SlowReason::Cpu);
    node.health.publish(0, slow);
    *node.clock.lock() =
        Some(ClockStatus { time: ClusterTime::own(Trust::Agreed), error_ms: 900, is_wrong: true });
    let leader_terms = vec![(PartitionId(0), LeaderTerm::default())];
    node.leaders
        .receive(&Leads { node: map.nodes[0].id.clone(), worker: 0, workers: 1, leader_terms }, map.splits());
    let keys = StartKeys::of(config, "x.toml".as_ref(), config.nodes.first());
    node.started_with.get_or_init(|| keys);
    node.set_state(NodeState::Up);
    View::new(node)
}

/// A node that has just started.
fn plain_node(map: &ClusterMap) -> View {
    View::new(node(map))
}

fn node(map: &ClusterMap) -> Arc<Shared> {
    let node = Shared::new(map.nodes[0].id.clone(), 1, 1, 1, 1, 1);
    assert!(node.set_map(map), "it had none");
    Arc::new(node)
}

fn group(id: GroupId, leader: Option<&NodeId>, follower: &NodeId) -> GroupStatus {
    GroupStatus {
        id,
        replica: 1,
        is_leader: leader.is_some(),
        leader: leader.cloned(),
        term: 1,
        commit: 1,
        applied: 1,
        last: 1,
        keys: 1,
        expires: 1,
        bytes: 1,
        limit: MemoryLimit::default(),
        evicted_keys: 1,
        followers: vec![FollowerStatus { node: follower.clone(), behind: 1, in_sync: true }],
        membership: Membership { epoch: 1, voters: vec![1], outgoing: vec![2], learners: vec![3] },
    }
}

fn ask(node: &View, query: RingfortQuery) -> Json {
    parse(node.ringfort(query).expect("it has a map").as_bytes())
}

fn parse(json: &[u8]) -> Json {
    serde_json::from_slice(json).unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(json)))
}

/// Answers the queries of `ringfort status`, as the one of `nodes` whose index is in the result.
fn serve(listener: TcpListener, nodes: Vec<View>) -> Arc<AtomicUsize> {
    let chosen = Arc::new(AtomicUsize::new(0));
    let index = Arc::clone(&chosen);
    std::thread::spawn(move || {
        for query in [RingfortQuery::Map, RingfortQuery::Node].into_iter().cycle() {
            let (mut stream, _) = listener.accept().expect("a connection");
            let _ = stream.read(&mut [0; 256]).expect("a question");
            let json = nodes[index.load(Ordering::SeqCst)].ringfort(query).expect("it has a map");
            write!(stream, "${}\r\n{json}\r\n", json.len()).expect("somebody reads");
        }
    });
    chosen
}

/// Returns the output of `ringfort status --watch --json` for a cluster that does not answer.
fn watched(nobody: SocketAddr) -> Json {
    let folder = TempFolder::new();
    let args = ["status", "--watch", "--json", "--at", &nobody.to_string()];
    let watch = Process::start(&args, &folder.0.join("log"));
    let line = eventually("a line", Duration::from_secs(20), || {
        watch.output().split_once('\n').map(|(line, _)| line.to_owned()).ok_or_else(|| "none".to_owned())
    });
    parse(line.as_bytes())
}

/// Returns the output of `ringfort plan --json` for these changes: replacing a node, shrinking to one node, growing
/// from one, and giving the nodes two zones, or three of which one is small.
fn plans(map: &ClusterMap, addresses: &[SocketAddr]) -> [Json; 5] {
    let plan = |map: &ClusterMap, wanted: &Wanted| {
        let live = map.nodes.iter().map(|node| node.id.clone()).collect();
        let group = ObservedGroup { leader: Some(map.nodes[0].id.clone()), live, keys: 1, bytes: 1 };
        let partitions = vec![group.clone(); map.groups.len()];
        let plan = plan_change(
            map,
            wanted,
            map.leader_preference(),
            &ObservedCluster { partitions, meta: group, ..ObservedCluster::default() },
        );
        serde_json::to_value(plan.expect("it is not refused")).expect("a plan is JSON")
    };
    let mut other = Wanted::of_map(map);
    let (_, mut node) = other.nodes.pop_last().expect("there are three");
    node.client = "127.0.0.1:5".to_owned();
    node.peer = "127.0.0.1:6".to_owned();
    other.nodes.insert(NodeId("n8".to_owned()), node);
    let single = config(&addresses[..1], 1);
    let single_map = first_map(&single, 1, &stores(&single)).expect("a placement");
    let mut sized = map.clone();
    sized.nodes.iter_mut().for_each(|node| node.memory = 1 << 30);
    let zoned = |zones: [&str; 4]| {
        let mut wanted = Wanted::of_map(&sized);
        wanted.nodes.extend(other.nodes.last_key_value().map(|(id, node)| (id.clone(), node.clone())));
        for (node, zone) in wanted.nodes.values_mut().zip(zones) {
            (node.zone, node.memory) = (zone.to_owned(), if zone == "small" { 1 << 20 } else { 1 << 30 });
        }
        plan(&sized, &wanted)
    };
    [
        zoned(["a", "a", "b", "b"]),
        zoned(["a", "a", "b", "small"]),
        plan(map, &other),
        plan(map, &Wanted::of_config(&single, &single_map)),
        plan(&single_map, &Wanted::of_map(map)),
    ]
}
