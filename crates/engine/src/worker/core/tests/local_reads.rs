//! A proxy inside the first of three nodes.

mod several_keys;

use super::*;
use ringfort_proxy::{ClientId, Proxy};
use ringfort_session::clients::{Address, Clients};
use ringfort_session::link::LinkId;
use ringfort_testing::slot_of;

struct Hosted {
    cluster: Cluster,
    proxy: Proxy,
    clients: Arc<Clients>,
    /// The id of the proxy's link on each node.
    links: [u64; 3],
    /// Number of bytes that the proxy has sent on its links.
    sent_bytes: usize,
}

impl Hosted {
    fn new() -> Self {
        Self::with_map(sample_map())
    }

    fn with_key_order() -> Self {
        let mut map = sample_map();
        map.settings.insert("pipeline-order".to_owned(), "key".to_owned());
        Self::with_map(map)
    }

    fn with_map(map: ClusterMap) -> Self {
        let map = ClusterMap { feature_level: level::NEWEST, ..map };
        let mut cluster = Cluster::new(&map, 1_000_000);
        cluster.run(2_000_000, |_| false);
        let clients = Clients::new(1, Default::default());
        let mut proxy = Proxy::new(1, 5_000_000, clients.worker(0));
        proxy.update_map(map);
        (0..3).for_each(|node| assert!(proxy.link_up(LinkId { node, worker: 0 }, 1, 0)));
        let links = [0, 1, 2].map(|node| cluster.nodes[node].link_open(level::NEWEST));
        Self { cluster, proxy, clients, links, sent_bytes: 0 }
    }

    fn proxy_turn(&mut self, now_us: u64) {
        self.proxy.serve_local_reads(now_us, &mut self.cluster.nodes[0]);
        self.proxy.turn(now_us);
    }

    fn connect(&mut self) -> ClientId {
        let client = self.proxy.client_open(self.clients.accept(u64::MAX).unwrap(), &Address::default());
        // A connection's first command checks for a password, on the general path.
        self.send(client, &[]);
        self.proxy.turn(self.cluster.now_us);
        self.proxy.client_sent(client, "+PONG\r\n".len());
        client
    }

    fn group_of(&self, node: usize, key: &str) -> &Group {
        let partition = sample_map().partitions.of(slot_of(key.as_bytes()));
        self.cluster.nodes[node].group(GroupId::of(partition)).unwrap()
    }

    /// A key whose partition `node` leads, and whose leader has a lease and a session.
    fn key_led_by(&mut self, node: usize) -> String {
        let key =
            (0..).map(|n| format!("k{n}")).find(|key| self.group_of(node, key).raft().is_leader()).unwrap();
        assert_eq!(self.ask(&[&format!("SET {key} old")], |_| false), "+OK\r\n");
        assert_eq!(self.ask(&[&format!("GET {key}")], |_| false), "$3\r\nold\r\n");
        key
    }

    /// Like [`Self::key_led_by`], for a key in the partition of `key` but in another slot.
    fn key_beside(&mut self, key: &str) -> String {
        let (slot, group) = (slot_of(key.as_bytes()), self.group_of(0, key).id());
        let is_beside = |other: &String| {
            self.group_of(0, other).id() == group && slot_of(other.as_bytes()).0 % 1024 != slot.0 % 1024
        };
        let other = (0..).map(|n| format!("k{n}")).find(is_beside).unwrap();
        assert_eq!(self.ask(&[&format!("SET {other} old")], |_| false), "+OK\r\n");
        other
    }

    /// The reads that the first node's replicas have answered as leaders.
    fn lease_reads(&self) -> u64 {
        self.cluster.nodes[0].groups().map(|group| group.counters().lease_reads).sum()
    }

    /// Connects a client whose `write` is in its lane, and has not been sent to a node yet.
    fn connect_with_open_write(&mut self, write: &str) -> ClientId {
        let client = self.connect();
        self.push(client, write);
        self.proxy_turn(self.cluster.now_us);
        client
    }

    /// Sends a pipeline, and runs the proxy and the first node without their link. Returns the number of keys that were
    /// read locally.
    fn read_without_link(&mut self, client: ClientId, commands: &[&str]) -> u64 {
        let (before, now) = (self.lease_reads(), at(self.cluster.now_us));
        self.send(client, commands);
        self.proxy_turn(now.boot_us);
        self.cluster.nodes[0].turn(&At(now)).unwrap();
        self.proxy_turn(now.boot_us);
        self.lease_reads() - before
    }

    /// Runs the proxy and then the nodes for 1 ms. A node for which `is_off` holds gets no messages from its peers.
    fn step(&mut self, is_off: impl Fn(usize) -> bool) {
        let now = at(self.cluster.now_us);
        self.proxy_turn(now.boot_us);
        for node in 0..3 {
            let (link, mut bytes) = (LinkId { node, worker: 0 }, Vec::new());
            self.proxy.take_link_output(link, &mut bytes);
            self.sent_bytes += bytes.len();
            self.cluster.nodes[node].link_data(self.links[node], &bytes, now).unwrap();
            self.cluster.nodes[node].turn(&At(now)).unwrap();
            self.cluster.settle(node, now);
        }
        self.cluster.run(1_000, is_off);
        for (node, core) in self.cluster.nodes.iter_mut().enumerate() {
            while let (bytes @ [_, ..], _) = core.link_output(self.links[node]) {
                let count = self.proxy.link_data(LinkId { node, worker: 0 }, bytes, now.boot_us).unwrap();
                core.link_sent(self.links[node], count, now);
            }
        }
    }

    fn push(&mut self, client: ClientId, command: &str) {
        let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        self.proxy.client_data(client, format!("*{}\r\n{}", words.len(), words.concat()).as_bytes());
    }

    /// Sends a pipeline, with a PING that marks the end of its replies.
    fn send(&mut self, client: ClientId, commands: &[&str]) {
        commands.iter().chain(&["PING"]).for_each(|command| self.push(client, command));
    }

    /// Runs until a client has the replies to what [`Self::send`] has sent.
    fn replies(&mut self, client: ClientId, is_off: impl Fn(usize) -> bool) -> String {
        for _ in 0..5_000 {
            self.step(&is_off);
            let output = String::from_utf8_lossy(self.proxy.client_output(client)).into_owned();
            if let Some(replies) = output.strip_suffix("+PONG\r\n") {
                return replies.to_owned();
            }
        }
        panic!("no replies after 5 s");
    }

    /// Sends a pipeline on a new connection, and returns its replies.
    fn ask(&mut self, commands: &[&str], is_off: impl Fn(usize) -> bool) -> String {
        let client = self.connect();
        self.send(client, commands);
        self.replies(client, is_off)
    }

    /// Like [`Self::ask`], and also returns whether the node answered without any request on a link.
    fn ask_locally(&mut self, commands: &[&str]) -> (String, bool) {
        let before = self.sent_bytes;
        (self.ask(commands, |_| false), self.sent_bytes == before)
    }
}

#[test]
fn a_node_answers_as_leader_and_as_follower_without_a_request_on_a_link() {
    let mut hosted = Hosted::new();
    let reads = [0, 1, 2].map(|node| format!("GET {}", hosted.key_led_by(node)));
    let asked = |hosted: &mut Hosted| hosted.cluster.nodes[0].commands.local_reads().requests_sent();
    let pipeline: Vec<&str> = reads.iter().cycle().take(30).map(String::as_str).collect();
    // A read is not quiet until the follower has heard of the key's last write.
    hosted.ask_locally(&pipeline);
    let before = asked(&mut hosted);
    assert_eq!(hosted.ask_locally(&pipeline), ("$3\r\nold\r\n".repeat(30), true));
    assert!(asked(&mut hosted) - before <= 4, "each leader is asked once, and gets the report of the keys");
}

#[test]
fn a_follower_shows_a_write_whose_commit_it_has_not_heard_of() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    assert_eq!(hosted.ask(&[&format!("SET {key} new")], |_| false), "+OK\r\n");
    let [follower, leader] = [0, 1].map(|node| hosted.group_of(node, &key).raft().commit_index());
    assert!(follower < leader);
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$3\r\nnew\r\n".to_owned(), true));
}

#[test]
fn a_follower_that_lacks_a_write_leaves_the_read_to_the_leader() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    assert_eq!(hosted.ask(&[&format!("SET {key} new")], |node| node == 0), "+OK\r\n");
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$3\r\nnew\r\n".to_owned(), false));
}

#[test]
fn a_follower_never_answers_by_an_index_from_before_the_read() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    let read = format!("GET {key}");
    assert_eq!(hosted.ask_locally(&[&read]), ("$3\r\nold\r\n".to_owned(), true));
    // The follower is cut off from its peers, so it misses both the write and the reply to its next request.
    assert_eq!(hosted.ask(&[&format!("SET {key} new")], |node| node == 0), "+OK\r\n");
    let client = hosted.connect();
    hosted.send(client, &[&read]);
    for _ in 0..150 {
        hosted.step(|node| node == 0);
        hosted.cluster.nodes[0].send_raft_output(|_, _, _| ());
    }
    assert_eq!(hosted.replies(client, |node| node == 0), "$3\r\nnew\r\n");
}

#[test]
fn a_follower_leaves_a_slot_with_an_accepted_write_to_the_leader() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    // The leader's appends reach nobody, so the write stays uncommitted.
    let writer = hosted.connect();
    hosted.send(writer, &["CLIENT ACKNOWLEDGE LEADER", &format!("SET {key} new")]);
    assert_eq!(hosted.replies(writer, |node| node == 1), "+OK\r\n+OK\r\n");
    hosted.cluster.nodes[1].send_raft_output(|_, _, _| ());
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$3\r\nnew\r\n".to_owned(), false));
}

#[test]
fn no_read_shows_half_of_a_transaction() {
    let mut hosted = Hosted::new();
    let (one, other) = (hosted.key_led_by(1), hosted.key_led_by(2));
    let writer = hosted.connect();
    hosted.send(writer, &["MULTI", &format!("SET {one} new"), &format!("SET {other} new"), "EXEC"]);
    // Each step starts a reader of each key. Once any reader has seen the transaction, all later ones must.
    let mut readers = Vec::new();
    for _ in 0..20 {
        for key in [&one, &other] {
            let has_seen = |reader: &ClientId| hosted.proxy.client_output(*reader).starts_with(b"$3\r\nnew");
            let is_committed = readers.iter().map(|(reader, _)| reader).any(has_seen);
            let reader = hosted.connect();
            hosted.send(reader, &[&format!("GET {key}")]);
            readers.push((reader, is_committed));
        }
        hosted.step(|_| false);
    }
    assert!(readers.iter().any(|(_, is_committed)| *is_committed));
    for (reader, _) in readers.into_iter().filter(|(_, is_committed)| *is_committed) {
        assert_eq!(hosted.replies(reader, |_| false), "$3\r\nnew\r\n");
    }
}

#[test]
fn a_leader_without_a_lease_gives_no_index() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    let (id, now_us) = (hosted.group_of(1, &key).id(), hosted.cluster.now_us);
    let leader = hosted.cluster.nodes[1].cx.groups.get_mut(id.0).unwrap();
    assert!(leader.read_index(at(now_us)).is_some());
    assert!(leader.read_index(at(now_us + crate::shard::lease::LEASE_US)).is_none());
}

#[test]
fn a_key_is_due_by_the_leaders_time_and_then_left_to_the_leader() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    assert_eq!(hosted.ask(&[&format!("SET {key} new PX 20")], |_| false), "+OK\r\n");
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$3\r\nnew\r\n".to_owned(), true));
    // Time jumps without a tick, so no leader has removed the key yet.
    hosted.cluster.now_us += 25_000;
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$-1\r\n".to_owned(), false));
}

#[test]
fn a_pipeline_keeps_its_order_across_local_reads_and_lanes() {
    let mut hosted = Hosted::new();
    for node in 0..2 {
        let key = hosted.key_led_by(node);
        let (get, append) = (format!("GET {key}"), format!("APPEND {key} x"));
        assert_eq!(
            hosted.ask(&[&get, &append, &get, &append, &get], |_| false),
            "$3\r\nold\r\n:4\r\n$4\r\noldx\r\n:5\r\n$5\r\noldxx\r\n"
        );
        assert_eq!(hosted.ask(&[&append, &get], |_| false), ":6\r\n$6\r\noldxxx\r\n");
    }
}

#[test]
fn an_open_write_moves_only_the_reads_of_its_slot_into_the_lane() {
    let mut hosted = Hosted::with_key_order();
    let key = hosted.key_led_by(0);
    let other = hosted.key_beside(&key);
    let client = hosted.connect_with_open_write(&format!("SET {key} new"));
    assert_eq!(hosted.read_without_link(client, &[&format!("GET {other}"), &format!("GET {key}")]), 1);
    assert_eq!(hosted.replies(client, |_| false), "+OK\r\n$3\r\nold\r\n$3\r\nnew\r\n");
}

#[test]
fn an_open_write_without_a_single_slot_moves_all_reads_of_its_partitions_into_the_lanes() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(0);
    let mset = format!("MSET {} new {key} new", hosted.key_beside(&key));
    for (write, reply) in [(&*mset, "$3\r\nnew\r\n"), ("FLUSHALL", "$-1\r\n")] {
        let client = hosted.connect_with_open_write(write);
        assert_eq!(hosted.read_without_link(client, &[&format!("GET {key}")]), 0, "{write}");
        assert_eq!(hosted.replies(client, |_| false), format!("+OK\r\n{reply}"));
    }
}

#[test]
fn no_read_is_local_behind_a_script_that_may_cross_slots() {
    let mut hosted = Hosted::with_key_order();
    let (own, other) = (hosted.key_led_by(0), hosted.key_led_by(1));
    let script = "if(ARGV[1]~='none')then\tredis.call('set',ARGV[1],'new')end";
    let client = hosted.connect();
    hosted.push(client, &format!("EVAL {script} 1 {{{other}}}x {own}"));
    hosted.proxy_turn(hosted.cluster.now_us);
    hosted.send(client, &[&format!("GET {own}")]);
    let replies = hosted.replies(client, |_| false);
    assert_eq!(replies, "$-1\r\n$3\r\nnew\r\n");
}

#[test]
fn huge_commands_of_several_clients_are_split_in_separate_turns() {
    let mut hosted = Hosted::new();
    let command = format!("EXISTS{}", " a b".repeat(50_000));
    for client in [hosted.connect(), hosted.connect()] {
        hosted.push(client, &command);
    }
    hosted.proxy.turn(hosted.cluster.now_us);
    let parts = hosted.proxy.unanswered();
    assert!(hosted.proxy.has_work());
    hosted.proxy.turn(hosted.cluster.now_us);
    assert_eq!(hosted.proxy.unanswered(), 2 * parts);
}

#[test]
fn a_followers_read_counts_as_a_use_on_the_leader() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    hosted.cluster.run(3_000_000, |_| false);
    // EXISTS renews the lease, but is no use of the key.
    (0..2).for_each(|_| drop(hosted.ask(&[&format!("EXISTS {key}")], |_| false)));
    let idle_time = format!("OBJECT IDLETIME {key}");
    assert_eq!(hosted.ask(&[&idle_time], |_| false), ":3\r\n");
    assert_eq!(hosted.ask_locally(&[&format!("GET {key}")]), ("$3\r\nold\r\n".to_owned(), true));
    (0..30).for_each(|_| hosted.step(|_| false));
    assert!([":0\r\n", ":1\r\n"].contains(&&*hosted.ask(&[&idle_time], |_| false)));
}

#[test]
fn a_client_that_is_killed_while_its_reads_wait_gets_no_reply() {
    let mut hosted = Hosted::new();
    let key = hosted.key_led_by(1);
    let client = hosted.connect();
    hosted.send(client, &[&format!("GET {key}")]);
    hosted.proxy_turn(hosted.cluster.now_us);
    hosted.clients.kill_all();
    (0..5).for_each(|_| hosted.step(|_| false));
    assert!(hosted.proxy.client_output(client).is_empty() && hosted.proxy.client_is_over(client));
}

#[test]
fn a_mixed_pipeline_is_answered_in_one_piece_unless_its_write_stalls() {
    for (is_stalled, within_ms, expected) in
        [(false, 8, "$3\r\nold\r\n+OK\r\n$3\r\nold\r\n"), (true, 10, "$3\r\nold\r\n")]
    {
        let mut hosted = Hosted::new();
        let key = hosted.key_led_by(0);
        let other = hosted.key_beside(&key);
        // Start right after a sweep, which the turn of `connect` makes.
        hosted.cluster.run(10_000, |_| false);
        let client = hosted.connect();
        hosted.proxy.take_touched();
        hosted.push(client, &format!("GET {key}"));
        hosted.push(client, &format!("SET {key} new"));
        hosted.push(client, &format!("GET {other}"));
        let is_sent = (0..=within_ms).any(|_| {
            hosted.step(|node| is_stalled && node != 0);
            hosted.proxy.take_touched().contains(&client)
        });
        assert!(is_sent);
        assert_eq!(String::from_utf8_lossy(hosted.proxy.client_output(client)), expected);
    }
}
