//! MGET and EXISTS of several keys.

use super::*;
use ringfort_ring::PartitionId;
use ringfort_session::OUTPUT_PAUSE_BYTES;
use ringfort_wire::distributed::{ALL_HOLDS, AttemptId, Step};

const OLD: &str = "$3\r\nold\r\n";
const NEW: &str = "$3\r\nnew\r\n";

impl Hosted {
    /// Two keys in different slots of a partition that `node` leads.
    fn keys_led_by(&mut self, node: usize) -> (String, String) {
        let key = self.key_led_by(node);
        (self.key_beside(&key), key)
    }

    /// The hits and the misses of all nodes.
    fn lookups(&self) -> [u64; 2] {
        let stores = self.cluster.nodes.iter().flat_map(Core::groups).filter_map(Group::store);
        stores
            .map(|store| store.lookups())
            .fold([0, 0], |[hits, misses], one| [hits + one.hits, misses + one.misses])
    }

    /// Commits a step of a transaction in the partition of `key`, which `node` leads.
    fn log_step(&mut self, node: usize, key: &str, body: &[u8]) {
        let (id, core) = (self.group_of(node, key).id(), &mut self.cluster.nodes[node]);
        let step = Submission::without_session(Origin::None, body);
        core.cx.groups.get_mut(id.0).unwrap().write(OpKind::Command, step, &mut core.cx.ports);
        core.cx.run_queue.push(id.0);
        (0..5).for_each(|_| self.step(|_| false));
    }
}

#[test]
fn a_node_answers_as_leader_and_as_follower_without_a_request_on_a_link() {
    let mut hosted = Hosted::new();
    let [a, b, c] = [0, 1, 2].map(|node| hosted.key_led_by(node));
    assert_eq!(hosted.ask(&[&format!("SET {b} new")], |_| false), "+OK\r\n");
    // A read is not quiet until the follower has heard of the key's last write.
    hosted.ask(&[&format!("GET {b}"), &format!("GET {c}")], |_| false);
    let keys = format!("{c} {b} {{{a}}}none {a} {b}");
    assert_eq!(
        hosted.ask_locally(&[&format!("MGET {keys}"), &format!("exists {keys}"), &format!("GET {b}")]),
        (format!("*5\r\n{OLD}{NEW}$-1\r\n{OLD}{NEW}:4\r\n{NEW}"), true)
    );
}

#[test]
fn a_leader_sends_no_frame_for_up_to_64_keys() {
    let mut hosted = Hosted::new();
    let (a, b) = hosted.keys_led_by(0);
    let mget = format!("MGET{}", format!(" {a} {b}").repeat(32));
    hosted.cluster.nodes[0].turn(&At(at(hosted.cluster.now_us))).unwrap();
    hosted.cluster.nodes[0].send_raft_output(|_, _, _| ());
    let client = hosted.connect();
    assert_eq!(hosted.read_without_link(client, &[&mget]), 64);
    assert_eq!(hosted.proxy.client_output(client), format!("*64\r\n{}+PONG\r\n", OLD.repeat(64)).as_bytes());
    assert!(hosted.proxy.links_with_output().is_empty());
    hosted.cluster.nodes[0].send_raft_output(|node, _, _| panic!("a frame for {node}"));
    assert_eq!(hosted.ask_locally(&[&format!("{mget} {a}")]), (format!("*65\r\n{}", OLD.repeat(65)), false));
}

#[test]
fn the_connections_database_and_protocol_apply() {
    let mut hosted = Hosted::new();
    let (a, b) = hosted.keys_led_by(0);
    assert_eq!(hosted.ask(&["SELECT 3", &format!("SET {b} new")], |_| false), "+OK\r\n+OK\r\n");
    let client = hosted.connect();
    hosted.send(client, &["HELLO 3", "SELECT 3"]);
    let greeting = hosted.replies(client, |_| false);
    hosted.proxy.client_sent(client, greeting.len() + "+PONG\r\n".len());
    assert_eq!(hosted.read_without_link(client, &[&format!("MGET {a} {b}")]), 2);
    assert_eq!(hosted.replies(client, |_| false), format!("*2\r\n_\r\n{NEW}"));
}

#[test]
fn a_declined_key_takes_back_the_reply_and_the_hits() {
    for node in 0..2 {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(node);
        assert_eq!(hosted.ask(&[&format!("HSET {{{b}}}hash f v")], |_| false), ":1\r\n");
        let [hits, misses] = hosted.lookups();
        let replies = hosted.ask_locally(&[&format!("MGET {a} {{{a}}}none {b} {{{b}}}hash")]);
        assert_eq!(replies, (format!("*4\r\n{OLD}$-1\r\n{OLD}$-1\r\n"), false));
        assert_eq!(hosted.lookups(), [hits + 3, misses + 1]);
    }
}

#[test]
fn a_key_that_is_due_is_left_to_the_leader() {
    for (command, reply) in [("MGET", format!("*2\r\n{OLD}$-1\r\n")), ("EXISTS", ":1\r\n".to_owned())] {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(0);
        assert_eq!(hosted.ask(&[&format!("SET {b} new PX 20")], |_| false), "+OK\r\n");
        // Time jumps without a tick, so no leader has removed the key yet.
        hosted.cluster.now_us += 25_000;
        let client = hosted.connect();
        hosted.read_without_link(client, &[&format!("{command} {a} {b}")]);
        assert!(hosted.proxy.client_output(client).is_empty(), "{command}");
        assert_eq!(hosted.replies(client, |_| false), reply);
    }
}

#[test]
fn a_command_that_cannot_be_added_leaves_nothing_in_the_batch() {
    let mut hosted = Hosted::new();
    let (a, b) = hosted.keys_led_by(0);
    // A follower asks its leader only about a partition that was read lately.
    let unread =
        (0..).map(|n| format!("k{n}")).find(|key| hosted.group_of(1, key).raft().is_leader()).unwrap();
    assert_eq!(hosted.ask(&[&format!("SET {b} new")], |_| false), "+OK\r\n");
    assert_eq!(
        hosted.ask_locally(&[&format!("MGET {a} {unread}"), &format!("GET {b}")]),
        (format!("*2\r\n{OLD}$-1\r\n{NEW}"), false)
    );
}

#[test]
fn a_held_slot_of_any_key_makes_the_command_wait() {
    for node in 0..2 {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(node);
        let (id, home, slots) = (AttemptId::new(1, 1), PartitionId(0), vec![slot_of(b.as_bytes())]);
        let hold =
            Step::Hold { id, number: 0, home, may_wait: true, known_fence: u64::MAX, growth: 0, slots };
        hosted.log_step(node, &b, &hold.encode());
        let client = hosted.connect();
        hosted.send(client, &[&format!("MGET {a} {b}")]);
        (0..10).for_each(|_| hosted.step(|_| false));
        assert!(hosted.proxy.client_output(client).is_empty());
        hosted.log_step(node, &b, &Step::Release { id, number: ALL_HOLDS }.encode());
        assert_eq!(hosted.replies(client, |_| false), format!("*2\r\n{OLD}{OLD}"));
    }
}

#[test]
fn an_accepted_write_of_any_key_is_seen() {
    for node in 0..2 {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(node);
        // The leader's appends reach nobody, so the write stays uncommitted.
        let writer = hosted.connect();
        hosted.send(writer, &["CLIENT ACKNOWLEDGE LEADER", &format!("SET {b} new")]);
        assert_eq!(hosted.replies(writer, |other| other == node), "+OK\r\n+OK\r\n");
        hosted.cluster.nodes[node].send_raft_output(|_, _, _| ());
        assert_eq!(hosted.ask(&[&format!("MGET {a} {b}")], |_| false), format!("*2\r\n{OLD}{NEW}"));
    }
}

#[test]
fn an_open_write_of_any_key_is_seen() {
    let mut hosted = Hosted::new();
    let (a, b) = hosted.keys_led_by(0);
    let client = hosted.connect_with_open_write(&format!("SET {b} new"));
    assert_eq!(hosted.read_without_link(client, &[&format!("MGET {a} {b}")]), 0);
    assert_eq!(hosted.replies(client, |_| false), format!("+OK\r\n*2\r\n{OLD}{NEW}"));
}

#[test]
fn a_pipeline_keeps_its_order_for_every_key() {
    for node in 0..2 {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(node);
        let (mget, set_new, set_old) =
            (format!("MGET {a} {b}"), format!("SET {b} new"), format!("SET {b} old"));
        assert_eq!(
            hosted.ask(&[&mget, &set_new, &mget, &set_old, &mget], |_| false),
            format!("*2\r\n{OLD}{OLD}+OK\r\n*2\r\n{OLD}{NEW}+OK\r\n*2\r\n{OLD}{OLD}")
        );
    }
}

#[test]
fn no_read_overtakes_a_declined_command_on_any_of_its_slots() {
    let mut hosted = Hosted::new();
    let (a, b) = hosted.keys_led_by(0);
    assert_eq!(hosted.ask(&[&format!("HSET {{{a}}}hash f v")], |_| false), ":1\r\n");
    let (client, get) = (hosted.connect(), format!("GET {b}"));
    hosted.push(client, &format!("MGET {{{a}}}hash {b}"));
    // The first GET is in the run of the MGET, and the second finds the MGET in its lane.
    hosted.push(client, &get);
    hosted.proxy_turn(hosted.cluster.now_us);
    assert_eq!(hosted.read_without_link(client, &[&format!("EXISTS {{{b}}}none {b}"), &get]), 0);
    assert_eq!(hosted.proxy.unanswered(), 4);
    assert_eq!(hosted.replies(client, |_| false), format!("*2\r\n$-1\r\n{OLD}{OLD}:1\r\n{OLD}"));
}

#[test]
fn a_large_reply_is_left_to_the_lane() {
    let mut hosted = Hosted::new();
    let (a, _) = hosted.keys_led_by(0);
    let value_bytes = OUTPUT_PAUSE_BYTES / 32;
    assert_eq!(hosted.ask(&[&format!("SET {a} {}", "v".repeat(value_bytes))], |_| false), "+OK\r\n");
    for (keys, is_local) in [(31, true), (32, false)] {
        let client = hosted.connect();
        hosted.read_without_link(client, &[&format!("MGET{}", format!(" {a}").repeat(keys))]);
        assert_eq!(hosted.proxy.client_output(client).is_empty(), !is_local, "{keys} keys");
    }
}

#[test]
fn without_batches_an_atomic_read_is_local_only_within_one_slot() {
    let mut hosted = Hosted::with_key_order();
    let (a, b) = hosted.keys_led_by(0);
    assert_eq!(hosted.ask_locally(&[&format!("EXISTS {a} {{{a}}}none")]), (":1\r\n".to_owned(), true));
    assert_eq!(hosted.ask_locally(&[&format!("EXISTS {a} {b}")]), (":2\r\n".to_owned(), false));
}

#[test]
fn a_connection_off_the_fast_path_reads_nothing_locally() {
    for command in ["CLIENT NO-TOUCH ON", "CLIENT TRACKING ON", "MONITOR"] {
        let mut hosted = Hosted::new();
        let (a, b) = hosted.keys_led_by(0);
        let client = hosted.connect();
        let sender = if command == "MONITOR" { hosted.connect() } else { client };
        ["HELLO 3", command].iter().for_each(|command| hosted.push(sender, command));
        (0..10).for_each(|_| hosted.step(|_| false));
        assert!(hosted.proxy.client_output(sender).ends_with(b"+OK\r\n"), "{command}");
        assert_eq!(hosted.read_without_link(client, &[&format!("MGET {a} {b}")]), 0, "{command}");
    }
}
