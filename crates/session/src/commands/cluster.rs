//! CLUSTER: presents the cluster map in the terms of Redis Cluster. A node shows all nodes; a proxy shows only itself.

mod announced;

use crate::connection::{NOT_INTEGER, Outcome, integer, text};
use crate::{Args, Host};
use announced::Announced;
use core::fmt::Write as _;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, CommandSpec, ReplyWriter};
use ringfort_ring::{NodeId, PartitionId, SLOTS, Slot};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::MapNode;
use serde::Serialize;
use twox_hash::XxHash3_64;

/// Executes a CLUSTER subcommand. `proxy_address` is the address to advertise if the host is a proxy.
pub(crate) fn execute(
    spec: &'static CommandSpec,
    args: Args<'_>,
    host: &dyn Host,
    proxy_address: String,
    is_tls: bool,
    is_readonly: bool,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let name = spec.short_name();
    if name == "keyslot" {
        out.integer(i64::from(crate::dispatch::implied_tags(host).slot_of(args.get(2)).0));
        return Ok(());
    }
    let Some(map) = host.map() else {
        return Err("CLUSTERDOWN Ringfort is starting: no cluster map yet".to_owned());
    };
    let view = &match host.my_node() {
        Some(_) => Announced::new(map, host, is_tls),
        // Clients should stay with the proxy during an election, so only CLUSTER INFO shows a missing leader.
        None => {
            Announced::of_proxy(map, proxy_address, is_tls, |p| name != "info" || host.leader_of(p).is_some())
        }
    };
    let map = &*view.map;
    match name {
        "slots" if is_readonly && host.my_node().is_some() => {
            write_slots(&ranges_of_readers(map, view), view, is_tls, out)
        }
        "slots" => write_slots(&ranges(map, view), view, is_tls, out),
        "shards" => write_shards(map, view, is_tls, out),
        "info" => text(out, &info(map, view)),
        "nodes" => text(out, &nodes(map, view, is_tls)),
        "links" => write_links(map, view, out),
        "replicas" | "slaves" => return write_replicas(map, args.get(2), view, is_tls, out),
        // There are no failure reports: each partition's voters detect failures themselves.
        "count-failure-reports" => node_by_id(view, args.get(2)).map(|_| out.integer(0))?,
        // "myid" and "myshardid": a shard has the id of the node that leads it.
        _ => {
            let me = view.my_node().ok_or("ERR this process has no node id")?;
            let master = map.node(me).or(view.whole).filter(|_| name == "myshardid");
            let master = master.and_then(|node| master_of(node, &ranges(map, view), view));
            out.bulk(redis_id(master.map_or(me, |node| &node.id)).as_bytes());
        }
    }
    Ok(())
}

/// Returns the command that a partition executes for COUNTKEYSINSLOT or GETKEYSINSLOT; `None` for any other command.
pub(crate) fn slot_query(spec: &CommandSpec) -> Option<&'static CommandSpec> {
    match (spec.command, spec.name) {
        (Command::Cluster, "cluster|countkeysinslot") => Some(Command::SlotCount.spec()),
        (Command::Cluster, "cluster|getkeysinslot") => Some(Command::SlotKeys.spec()),
        _ => None,
    }
}

/// Parses the slot argument of COUNTKEYSINSLOT or GETKEYSINSLOT. The error is the text of the error reply.
pub(crate) fn slot_of_query(query: &CommandSpec, args: Args<'_>) -> Result<Slot, String> {
    let number = |i| integer(args.get(i)).ok_or(NOT_INTEGER);
    let slot = number(2)?;
    let (is_count_bad, error) = match query.command {
        Command::SlotKeys => (number(3)? < 0, "ERR Invalid slot or number of keys"),
        _ => (false, "ERR Invalid slot"),
    };
    let slot = u16::try_from(slot).ok().filter(|slot| *slot < SLOTS && !is_count_bad);
    slot.map(Slot).ok_or_else(|| error.to_owned())
}

/// Derives a Redis node id, forty hexadecimal digits, from a node's name.
fn redis_id(node: &NodeId) -> String {
    let [a, b, c] = [0, 1, 2].map(|seed| XxHash3_64::oneshot_with_seed(seed, node.0.as_bytes()));
    format!("{a:016x}{b:016x}{:08x}", c >> 32)
}

/// The reply to RINGFORT MAP: the cluster map as JSON without its settings, with the replicas of each partition by node and
/// its present leader.
pub fn map_json<'a>(map: &ClusterMap, leader_of: impl Fn(PartitionId) -> Option<&'a NodeId>) -> String {
    #[derive(Serialize)]
    struct Shown<'a> {
        #[serde(flatten)]
        map: ClusterMap,
        placement: Vec<Placement<'a>>,
        leaders: Vec<Option<&'a NodeId>>,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        open_addresses: &'a [String],
    }
    #[derive(Serialize)]
    struct Placement<'a> {
        replicas: Vec<&'a NodeId>,
        leader: &'a NodeId,
    }
    let placement = map.groups.iter().map(|group| Placement {
        replicas: group.replicas.iter().map(|replica| &replica.node).collect(),
        leader: &group.leader,
    });
    // A feed needs this number, which is stored like a setting.
    let last_restore = map.settings.get_key_value(ringfort_wire::backup::LAST_RESTORE);
    let shown = Shown {
        // Leave out the settings, which include the password, and the users.
        map: ClusterMap {
            settings: OrderedMap::from_iter(
                last_restore.map(|(name, number)| (name.clone(), number.clone())),
            ),
            ..map.without_functions().without_access_changes().without_users()
        },
        placement: placement.collect(),
        leaders: map.partitions.iter().map(leader_of).collect(),
        open_addresses: crate::protected_mode::open_addresses(map),
    };
    serde_json::to_string(&shown).expect("a map has only string keys and plain values")
}

/// Consecutive partitions with the same leader and followers, as clients are to see them.
struct Range<'a> {
    first_slot: u16,
    last_slot: u16,
    replicas: Replicas<'a>,
}

/// A leader and the followers that are shown with it.
///
/// Clients treat a whole node as either a master or a replica. One that appears in both roles is taken for a replica,
/// and never gets SCAN, KEYS or FLUSHALL. So a node that leads any partition is never shown as a follower, and a node
/// that leads none is shown under the leader of its first partition.
#[derive(PartialEq, Eq)]
struct Replicas<'a> {
    /// The leader comes first. If no leader is known, the preferred leader takes its place.
    nodes: Vec<&'a MapNode>,
    has_leader: bool,
}

fn ranges<'a>(map: &'a ClusterMap, view: &Announced<'_>) -> Vec<Range<'a>> {
    let leaders: Vec<_> = map.partitions.iter().map(|p| leader_of(p, map, view)).collect();
    let followers: Vec<(&MapNode, &MapNode)> = map
        .nodes
        .iter()
        .filter(|node| !leaders.contains(&Some(node)))
        .filter_map(|node| {
            let first = map.groups.iter().position(|group| group.replica_on(&node.id).is_some())?;
            Some((node, leaders[first]?))
        })
        .collect();
    joined(map, view, |_, leader| {
        followers.iter().filter(|(_, master)| *master == leader).map(|(node, _)| *node).collect()
    })
}

/// Like [`ranges`], for a client that has sent READONLY: every replica of a partition is shown as a follower, even if
/// its node leads others.
///
/// Such clients give a node the role in which they first see it. So the list starts with one slot of each leader,
/// without followers; otherwise SCAN, KEYS and FLUSHALL would not reach all leaders.
fn ranges_of_readers<'a>(map: &'a ClusterMap, view: &Announced<'_>) -> Vec<Range<'a>> {
    let mut ranges = joined(map, view, |partition, leader| {
        let group = map.groups.get(usize::from(partition.0));
        let has_replica = |node: &&MapNode| group.is_some_and(|g| g.replica_on(&node.id).is_some());
        map.nodes.iter().filter(has_replica).filter(|node| *node != leader).collect()
    });
    let mut fronts: Vec<Range<'a>> = Vec::new();
    for range in &mut ranges {
        let Some(leader) = range.replicas.nodes.first().copied() else { continue };
        if fronts.iter().all(|front| front.replicas.nodes != [leader]) {
            let replicas = Replicas { nodes: vec![leader], has_leader: range.replicas.has_leader };
            fronts.push(Range { first_slot: range.first_slot, last_slot: range.first_slot, replicas });
            range.first_slot += 1;
        }
    }
    fronts.append(&mut ranges);
    fronts
}

fn leader_of<'a>(partition: PartitionId, map: &'a ClusterMap, view: &Announced<'_>) -> Option<&'a MapNode> {
    let wanted = map.groups.get(usize::from(partition.0))?.wanted_leader();
    map.node(view.leader_of(partition).unwrap_or(wanted))
}

/// Lists all partitions in order, each with the nodes that `followers` returns. Neighbours with the same nodes are
/// merged into one range.
fn joined<'a>(
    map: &'a ClusterMap,
    view: &Announced<'_>,
    followers: impl Fn(PartitionId, &'a MapNode) -> Vec<&'a MapNode>,
) -> Vec<Range<'a>> {
    let mut ranges: Vec<Range<'a>> = Vec::new();
    for partition in map.partitions.iter() {
        let leader = leader_of(partition, map, view);
        let followers = leader.map(|leader| followers(partition, leader)).unwrap_or_default();
        let nodes = leader.into_iter().chain(followers).collect();
        let replicas = Replicas { nodes, has_leader: view.leader_of(partition).is_some() };
        let (first, last) = map.partitions.slots(partition);
        match ranges.last_mut() {
            Some(range) if range.replicas == replicas => range.last_slot = last.0,
            _ => ranges.push(Range { first_slot: first.0, last_slot: last.0, replicas }),
        }
    }
    ranges
}

/// Host and port of an address of the map; the port is 0 when the address has none.
fn split_address(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    (host.trim_start_matches('[').trim_end_matches(']'), port.parse().unwrap_or(0))
}

fn write_slots(ranges: &[Range<'_>], view: &Announced<'_>, is_tls: bool, out: &mut ReplyWriter<'_>) {
    out.array(ranges.len());
    for range in ranges {
        // As in Redis, a failed replica is left out, but a range always has its master.
        let mut all = range.replicas.nodes.iter();
        let nodes: Vec<_> = all.next().into_iter().chain(all.filter(|node| !view.has_failed(node))).collect();
        out.array(2 + nodes.len());
        out.integer(i64::from(range.first_slot));
        out.integer(i64::from(range.last_slot));
        for node in nodes {
            let (ip, port) = split_address(node.address(is_tls));
            out.array(4);
            out.bulk(ip.as_bytes());
            out.integer(i64::from(port));
            out.bulk(redis_id(&node.id).as_bytes());
            out.array(0);
        }
    }
}

/// All ranges with the same leader and the same followers.
struct Shard<'a> {
    replicas: Replicas<'a>,
    /// First and last slot of each range.
    slots: Vec<(u16, u16)>,
}

fn write_shards(map: &ClusterMap, view: &Announced<'_>, is_tls: bool, out: &mut ReplyWriter<'_>) {
    let mut shards: Vec<Shard<'_>> = Vec::new();
    for range in ranges(map, view) {
        let slots = (range.first_slot, range.last_slot);
        match shards.iter_mut().find(|shard| shard.replicas == range.replicas) {
            Some(shard) => shard.slots.push(slots),
            None => shards.push(Shard { replicas: range.replicas, slots: vec![slots] }),
        }
    }
    out.array(shards.len());
    for Shard { replicas, slots } in shards {
        out.map(2);
        out.bulk(b"slots");
        out.array(slots.len() * 2);
        for (first, last) in slots {
            out.integer(i64::from(first));
            out.integer(i64::from(last));
        }
        out.bulk(b"nodes");
        out.array(replicas.nodes.len());
        for (i, node) in replicas.nodes.into_iter().enumerate() {
            let (ip, _) = split_address(node.address(is_tls));
            let plain = Some(&node.client)
                .filter(|address| !address.is_empty() && Some(*address) != node.tls_client.as_ref());
            let ports = [("port", plain), ("tls-port", node.tls_client.as_ref())];
            let ports = ports.into_iter().filter_map(|(key, address)| Some((key, split_address(address?).1)));
            out.map(6 + ports.clone().count());
            out.bulk(b"id");
            out.bulk(redis_id(&node.id).as_bytes());
            for (key, port) in ports {
                out.bulk(key.as_bytes());
                out.integer(i64::from(port));
            }
            for (key, value) in
                [("ip", ip), ("endpoint", ip), ("role", if i == 0 { "master" } else { "replica" })]
            {
                out.bulk(key.as_bytes());
                out.bulk(value.as_bytes());
            }
            out.bulk(b"replication-offset");
            out.integer(0);
            out.bulk(b"health");
            let is_online = if i == 0 { replicas.has_leader } else { !view.has_failed(node) };
            out.bulk(if is_online { b"online" } else { b"fail" });
        }
    }
}

fn info(map: &ClusterMap, view: &Announced<'_>) -> String {
    let ranges = ranges(map, view);
    let led = || ranges.iter().filter(|r| r.replicas.has_leader);
    let leaders = map.nodes.iter().filter(|n| led().any(|r| r.replicas.nodes.first() == Some(n))).count();
    let slots_ok = led().map(|r| u64::from(r.last_slot - r.first_slot) + 1).sum::<u64>();
    let slots = u64::from(SLOTS);
    let mut text = String::new();
    for (name, value) in [
        ("cluster_enabled", 1),
        ("cluster_slots_assigned", slots),
        ("cluster_slots_ok", slots_ok),
        ("cluster_slots_pfail", 0),
        ("cluster_slots_fail", slots - slots_ok),
        ("cluster_known_nodes", map.nodes.iter().chain(view.whole).count() as u64),
        ("cluster_size", leaders as u64),
        ("cluster_current_epoch", map.epoch),
        ("cluster_my_epoch", map.epoch),
    ] {
        write!(text, "{name}:{value}\r\n").expect("a String takes every write");
        if name == "cluster_enabled" {
            let state = if slots_ok == slots { "ok" } else { "fail" };
            write!(text, "cluster_state:{state}\r\n").expect("a String takes every write");
        }
    }
    text
}

/// Returns the master under which a node is shown; `None` if it is shown as a master.
///
/// Clients look for `myself` among the nodes, and add up the keys of all masters. So a node whose workers are announced
/// separately appears, on its own port, as a replica in its first worker's shard.
fn master_of<'a>(node: &MapNode, ranges: &[Range<'a>], view: &'a Announced<'_>) -> Option<&'a MapNode> {
    if view.whole == Some(node) {
        let worker = view.first_worker(node)?;
        return master_of(worker, ranges, view).or(Some(worker));
    }
    if ranges.iter().any(|r| r.replicas.nodes.first() == Some(&node)) {
        return None;
    }
    ranges.iter().find(|r| r.replicas.nodes.contains(&node))?.replicas.nodes.first().copied()
}

/// A node's line of CLUSTER NODES: a node that leads anything is a master with the slots that it leads.
fn node_line(node: &MapNode, epoch: u64, ranges: &[Range<'_>], view: &Announced<'_>, is_tls: bool) -> String {
    let master = master_of(node, ranges, view);
    let (ip, port) = split_address(node.address(is_tls));
    let (_, peer_port) = split_address(&node.peer);
    let (failure, link) = if view.has_failed(node) { (",fail", "disconnected") } else { ("", "connected") };
    let mut line = format!(
        "{} {ip}:{port}@{peer_port} {}{}{failure} {} 0 0 {} {link}",
        redis_id(&node.id),
        if view.my_node() == Some(&node.id) { "myself," } else { "" },
        if master.is_some() { "slave" } else { "master" },
        master.map_or_else(|| "-".to_owned(), |m| redis_id(&m.id)),
        epoch,
    );
    for range in ranges.iter().filter(|r| r.replicas.nodes.first() == Some(&node)) {
        write!(line, " {}-{}", range.first_slot, range.last_slot).expect("a String takes every write");
    }
    line
}

/// Builds the reply to CLUSTER NODES, with one line per node.
fn nodes(map: &ClusterMap, view: &Announced<'_>, is_tls: bool) -> String {
    let ranges = ranges(map, view);
    map.nodes
        .iter()
        .chain(view.whole)
        .map(|node| node_line(node, map.epoch, &ranges, view, is_tls) + "\n")
        .collect()
}

/// Finds the node with this Redis node id.
fn node_by_id<'a>(view: &'a Announced<'_>, id: &[u8]) -> Result<&'a MapNode, String> {
    let found = view.map.nodes.iter().chain(view.whole).find(|node| redis_id(&node.id).as_bytes() == id);
    found.ok_or_else(|| format!("ERR Unknown node {}", String::from_utf8_lossy(id)))
}

/// CLUSTER REPLICAS: the lines of the nodes that lead nothing and follow this one.
fn write_replicas(
    map: &ClusterMap,
    id: &[u8],
    view: &Announced<'_>,
    is_tls: bool,
    out: &mut ReplyWriter<'_>,
) -> Outcome {
    let node = node_by_id(view, id)?;
    let ranges = ranges(map, view);
    if master_of(node, &ranges, view).is_some() {
        return Err("ERR The specified node is not a master".to_owned());
    }
    let followers: Vec<_> = map.nodes.iter().filter(|n| master_of(n, &ranges, view) == Some(node)).collect();
    out.array(followers.len());
    for follower in followers {
        out.bulk(node_line(follower, map.epoch, &ranges, view, is_tls).as_bytes());
    }
    Ok(())
}

/// CLUSTER LINKS: reports one connection to and one from every other node that has not failed. A proxy reports none.
fn write_links(map: &ClusterMap, view: &Announced<'_>, out: &mut ReplyWriter<'_>) {
    let is_other =
        |node: &&MapNode| view.my_node().is_some_and(|me| *me != node.id) && !view.has_failed(node);
    let others: Vec<_> = map.nodes.iter().filter(is_other).collect();
    out.array(others.len() * 2);
    for node in others {
        for direction in ["to", "from"] {
            out.map(3);
            for (key, value) in [("direction", direction), ("node", &redis_id(&node.id)), ("events", "rw")] {
                out.bulk(key.as_bytes());
                out.bulk(value.as_bytes());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_map_has_leaders_and_no_settings() {
        let mut map = crate::testing::map(3, 16);
        map.settings.insert("requirepass".to_owned(), "a secret".to_owned());
        let leader = NodeId("n2".to_owned());
        let shown = map_json(&map, |partition| (partition.0 == 1).then_some(&leader));
        assert!(!shown.contains("secret") && !shown.contains("settings"), "{shown}");
        let json: serde_json::Value = serde_json::from_str(&shown).unwrap();
        assert_eq!((&json["leaders"][0], &json["leaders"][1]), (&serde_json::Value::Null, &"n2".into()));
        assert_eq!(
            json["placement"][0],
            serde_json::json!({"replicas": ["n1", "n2", "n3"], "leader": map.groups[0].leader})
        );
        let read: ClusterMap = serde_json::from_str(&shown).expect("a map");
        assert_eq!(read, ClusterMap { settings: OrderedMap::new(), ..map });
    }
}
