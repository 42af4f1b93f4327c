//! `RINGFORT FEED`, as a client of a node's port sees it.

use super::clients::group;
use super::*;
use ringfort_session::clients::Address;
use ringfort_wire::feed::{Answer, BACKLOG_SIZE, Cursor, HAS_FEED, Kept, Position, RecordedEntry, Request};

/// A serving cluster whose map has these settings. Node 0 has `disk`.
fn serving(settings: &[(&str, &str)], disk: &MemDisk) -> (Cluster, ClusterMap) {
    let mut map = sample_map();
    map.settings.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    let mut cluster = Cluster::new(&map, 1_000_000);
    cluster.nodes[0] = start(1, &map, disk, false);
    cluster.run(300_000, |_| false);
    (cluster, map)
}

/// Writes through the leader, and lets the followers apply it.
fn write(cluster: &mut Cluster, lines: &str) {
    let leader = (0..3).find(|n| cluster.nodes[*n].group(group()).unwrap().raft().is_leader()).unwrap();
    assert!(cluster.call(leader, lines).starts_with("+OK"));
    cluster.run(100_000, |_| false);
}

/// Sends a request to node 0, and returns its client.
fn send(cluster: &mut Cluster, request: &Request) -> u64 {
    let (node, now, mut bytes) = (&mut cluster.nodes[0], at(cluster.now_us), Vec::new());
    let permit = node.cx.shared.clients.accept(100).unwrap();
    let client = node.client_open(permit, &Address::default());
    ringfort_resp::write_command(&request.words(0), &mut bytes);
    node.client_data(client, &bytes, now);
    cluster.settle(0, now);
    client
}

/// The string that a client has been answered; `None` if there is none.
fn reply(cluster: &mut Cluster, client: u64) -> Option<Vec<u8>> {
    cluster.nodes[0].take_touched_clients(at(cluster.now_us));
    let output = cluster.nodes[0].client_output(client)?.0.strip_prefix(b"$")?;
    Some(output[output.iter().position(|byte| *byte == b'\n')? + 1..output.len() - 2].to_vec())
}

fn ask(cluster: &mut Cluster, request: &Request) -> Option<Vec<u8>> {
    let client = send(cluster, request);
    let reply = reply(cluster, client);
    cluster.nodes[0].client_close(client);
    reply
}

fn keep(cluster: &mut Cluster, feed: u64, positions: &[Position]) -> Option<u64> {
    let reply = ask(cluster, &Request::Keep { feed, positions: positions.to_vec(), report: Vec::new() })?;
    Some(Kept::decode(&reply).unwrap().bytes)
}

fn position(cluster: &Cluster) -> Position {
    let replica = cluster.nodes[0].group(group()).unwrap();
    let (partition, incarnation) = (group().partition().unwrap(), replica.incarnation());
    Position { splits: 0, partition, incarnation, index: replica.raft().applied_index() }
}

fn request(after: Position, wait_ms: u32) -> Request {
    Request::Read { wait_ms, bytes: 100, cursors: vec![Cursor { after, offset: 0 }], with_histories: true }
}

/// The keys in a reply, or else its answer.
fn shown(reply: &[u8]) -> String {
    match Answer::decode_all(reply).unwrap()[0] {
        Answer::Entries { entries, .. } => keys(entries),
        other => format!("{other:?}"),
    }
}

fn keys(entries: &[u8]) -> String {
    let units = RecordedEntry::decode_all(entries).flat_map(|entry| entry.unwrap().units());
    units
        .flat_map(|unit| unit.unwrap().effects)
        .map(|it| it.args().next().unwrap().escape_ascii().to_string())
        .collect()
}

fn read(cluster: &mut Cluster, after: Position) -> String {
    shown(&ask(cluster, &request(after, 0)).unwrap())
}

#[test]
fn a_read_waits_for_news_and_units_stay_until_every_feed_has_them() {
    let (cluster, _) = &mut serving(&[], &MemDisk::new());
    let early = position(cluster);
    write(cluster, "SET {k}0 v");
    let first = position(cluster);
    assert_eq!(read(cluster, first), "Lacks");
    assert_eq!(
        [1, 2, 3, 4, 5].map(|feed| keep(cluster, feed, &[]).is_some()),
        [true, true, true, true, false]
    );
    (3..=4).for_each(|feed| drop(ask(cluster, &Request::Drop { feed })));
    assert_eq!(read(cluster, early), "Lacks");
    assert!(read(cluster, Position { incarnation: 9, ..first }).starts_with("OtherIncarnation"));

    let [short, long] = [50, 2000].map(|wait_ms| send(cluster, &request(first, wait_ms)));
    cluster.run(200_000, |_| false);
    assert_eq!(shown(&reply(cluster, short).unwrap()), "");
    assert_eq!(reply(cluster, long), None);
    write(cluster, "SET {k}1 v");
    assert_eq!(shown(&reply(cluster, long).unwrap()), "{k}1");

    let last = position(cluster);
    keep(cluster, 1, &[last]);
    assert_eq!(read(cluster, first), "{k}1");
    assert_eq!(keep(cluster, 2, &[last]), Some(0));
    assert_eq!([first, last].map(|after| read(cluster, after)), ["Lacks", ""]);
}

#[test]
fn a_large_entry_comes_in_pieces_and_the_oldest_go_at_the_bound() {
    let (cluster, _) = &mut serving(&[(BACKLOG_SIZE, "5000")], &MemDisk::new());
    keep(cluster, 1, &[]);
    let [first, _, third] = [1, 2, 3].map(|n| {
        let before = position(cluster);
        write(cluster, &format!("SET {{k}}{n} {}", "v".repeat(2000)));
        before
    });
    assert_eq!(read(cluster, first), "Lacks");
    let mut entry = Vec::new();
    for offset in [0, 1000, 2000] {
        let cursors = vec![Cursor { after: third, offset }];
        let reply =
            ask(cluster, &Request::Read { wait_ms: 0, bytes: 1000, cursors, with_histories: false }).unwrap();
        let Answer::Piece { bytes, .. } = Answer::decode_all(&reply).unwrap()[0] else { panic!("no piece") };
        entry.extend_from_slice(bytes);
    }
    assert_eq!(keys(&entry), "{k}3");
}

#[test]
fn units_outlive_their_replica_and_return_with_the_replay_of_its_log() {
    let disk = MemDisk::new();
    let (cluster, map) = &mut serving(&[(HAS_FEED, "yes")], &disk);
    let first = position(cluster);
    write(cluster, "SET k v");
    cluster.run(200_000, |_| false);
    let last = position(cluster);
    cluster.nodes[0].forget_group(group().0);
    assert_eq!([first, last].map(|after| read(cluster, after)), ["k", "NoReplica"]);
    cluster.nodes[0] = start(1, map, &disk, true);
    cluster.nodes[0].replay(at(cluster.now_us)).unwrap();
    assert_eq!(read(cluster, first), "k");
}

#[test]
fn saved_units_beyond_the_end_of_the_log_are_dropped() {
    let disk = MemDisk::new();
    let (cluster, map) = &mut serving(&[(HAS_FEED, "yes")], &disk);
    let (first, shorter) = (position(cluster), disk.fork());
    write(cluster, "SET k lost");
    cluster.nodes[0].save_recordings(&shorter);
    cluster.nodes[0] = start(1, map, &shorter, true);
    cluster.nodes[0].replay(at(cluster.now_us)).unwrap();
    assert_eq!(read(cluster, first), "");
}

#[test]
fn units_before_a_snapshot_survive_a_planned_stop_unless_their_file_is_damaged() {
    let disk = MemDisk::new();
    let (cluster, map) = &mut serving(&[(HAS_FEED, "yes")], &disk);
    let first = position(cluster);
    write(cluster, "SET k unread");
    cluster.nodes[0].storage.snapshots_mut().request(group().0);
    cluster.run(200_000, |_| false);
    for expected in ["k", "k", "Lacks"] {
        cluster.nodes[0].save_recordings(&disk);
        if expected == "Lacks" {
            let file = disk.open("recordings-0").unwrap();
            let mut bytes = vec![0; file.bytes().unwrap() as usize];
            file.read_at(0, &mut bytes).unwrap();
            let at = bytes.windows(6).position(|it| it == b"unread").unwrap();
            bytes[at] ^= 1;
            disk.create("recordings-0").unwrap().write_at(0, &bytes).unwrap();
        }
        cluster.nodes[0] = start(1, map, &disk, true);
        cluster.nodes[0].replay(at(cluster.now_us)).unwrap();
        assert_eq!(read(cluster, first), expected);
        assert!(disk.open("recordings-0").is_err());
    }
}

#[test]
fn a_node_leaves_once_the_feed_can_do_without_it_or_has_had_its_time() {
    let (cluster, map) = &mut serving(&[], &MemDisk::new());
    map.nodes[2].is_leaving = true;
    let early = position(cluster);
    write(cluster, "SET k v");
    let late = position(cluster);
    for (kept, ticks, is_delayed) in
        [(early, 0, true), (late, 1, false), (early, 5000, true), (early, 9000, false)]
    {
        keep(cluster, 1, &[kept]);
        let Core { feeds, cx, .. } = &mut cluster.nodes[0];
        assert_eq!(
            feeds.delays_departure(cx.groups.get(group().0).unwrap(), map, ticks),
            is_delayed,
            "{ticks}"
        );
    }
}
