//! What a worker does for the batches of its clients: it judges versions, and joins the replies of their steps.

use super::*;
use ringfort_resp::level;
use ringfort_ring::Slot;
use ringfort_session::{Args, ClientCommand, TOO_MANY_LARGE};

/// A request that a node has received.
#[derive(Debug)]
struct Sent {
    link: LinkId,
    id: u64,
    key: String,
}

/// A proxy with default settings and one client. The keys `a`, `b` and `c` are in different partitions.
struct Bench {
    proxy: Proxy,
    client: ClientId,
    now_us: u64,
    /// The requests that have not been answered.
    open: Vec<Sent>,
}

impl Bench {
    fn new() -> Self {
        let clients = Clients::new(1, Default::default());
        let mut proxy = Proxy::new(1, DEADLINE_US, clients.worker(0));
        proxy.update_map(ClusterMap {
            feature_level: level::NEWEST,
            settings: [].into(),
            ..testing::map(3, PARTITIONS)
        });
        (0..3).for_each(|node| assert!(proxy.link_up(LinkId { node, worker: 0 }, 1, 0)));
        let client = proxy.client_open(clients.accept(1).unwrap(), &Address::default());
        Self { proxy, client, now_us: 0, open: Vec::new() }
    }

    /// A proxy that has heard the index 10 of the partitions of `a`, `b` and `c`.
    fn informed() -> Self {
        let mut bench = Self::new();
        bench.send("GET a;GET b;GET c");
        ["a", "b", "c"].iter().for_each(|key| drop(bench.answer(key, 0, 10)));
        bench.output();
        bench
    }

    fn push(&mut self, commands: &str) {
        for command in commands.split(';') {
            let words: Vec<_> =
                command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            self.proxy.client_data(self.client, format!("*{}\r\n{}", words.len(), words.concat()).as_bytes());
        }
    }

    fn send(&mut self, commands: &str) -> String {
        self.push(commands);
        self.turn()
    }

    /// Runs a turn, and returns the sorted keys of the new reads. The nodes decline bundles, so each part is a request.
    fn turn(&mut self) -> String {
        let known = self.open.len();
        for _ in 0..2 {
            self.proxy.turn(self.now_us);
            self.proxy.check_invariants();
            for link in self.proxy.links_with_output() {
                self.receive(link);
            }
        }
        let mut keys: Vec<_> = self.open[known..].iter().map(|sent| sent.key.as_str()).collect();
        keys.sort_unstable();
        keys.join(" ")
    }

    fn receive(&mut self, link: LinkId) {
        let mut bytes = Vec::new();
        self.proxy.take_link_output(link, &mut bytes);
        let mut rest = &bytes[..];
        while let Some(frame) = frame::next(rest, Channel::Requests).unwrap() {
            rest = &rest[frame.consumed..];
            if frame.kind == FrameKind::ReadMany {
                let id = ReadMany::decode(frame.body).unwrap().id;
                self.proxy.link_reply(link, &Reply { id, status: Status::Done(&[]) }, self.now_us);
            } else if frame.kind == FrameKind::Request {
                let request = Request::decode(frame.body).unwrap();
                let key = CommandBody::decode(request.command).ok().and_then(|body| body.first_arg());
                let key = key.map_or_else(|| "session".into(), String::from_utf8_lossy).into_owned();
                self.open.push(Sent { link, id: request.id, key });
            }
        }
    }

    /// Answers the oldest request for `key`, and returns the keys of the new ones.
    fn settle(&mut self, key: &str, status: Status<'_>) -> String {
        let Sent { link, id, .. } =
            self.open.remove(self.open.iter().position(|sent| sent.key == key).unwrap());
        self.proxy.link_reply(link, &Reply { id, status }, self.now_us);
        self.turn()
    }

    /// Answers a read with a version, and with the index as its value.
    fn answer(&mut self, key: &str, changed: u64, index: u64) -> String {
        let mut reply = Vec::new();
        Version { changed, index }.put(&mut reply);
        reply.extend(format!("*1\r\n:{index}\r\n").bytes());
        self.settle(key, Status::Done(&reply))
    }

    /// Takes the client's output, and returns the numbers in it.
    fn output(&mut self) -> String {
        let output = String::from_utf8(self.proxy.client_output(self.client).to_vec()).unwrap();
        self.proxy.client_sent(self.client, output.len());
        output.lines().filter_map(|line| line.strip_prefix(':')).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn reads_whose_keys_have_not_changed_since_the_heard_index_take_one_round() {
    let bench = &mut Bench::informed();
    assert_eq!(bench.send("GET a;GET b"), "a b");
    assert_eq!([bench.answer("b", 10, 20), bench.answer("a", 3, 21), bench.output()], ["", "", "21 20"]);
}

#[test]
fn the_reads_behind_one_whose_key_has_changed_are_repeated_with_fresher_indexes() {
    let bench = &mut Bench::informed();
    bench.send("GET a;GET b;GET c");
    assert_eq!(
        [bench.answer("b", 15, 20), bench.answer("a", 11, 21), bench.answer("c", 0, 22)],
        ["", "", "b c"]
    );
    assert_eq!([bench.answer("c", 0, 31), bench.answer("b", 15, 30), bench.output()], ["", "", "21 30 31"]);
}

#[test]
fn an_index_that_is_heard_after_a_read_was_sent_does_not_make_it_quiet() {
    let bench = &mut Bench::informed();
    bench.send("GET a;GET {a}x;GET b");
    bench.answer("a", 0, 20);
    assert_eq!([bench.answer("{a}x", 15, 20), bench.answer("b", 0, 20)], ["", "b"]);
}

#[test]
fn a_partition_that_has_started_anew_is_heard_anew() {
    let bench = &mut Bench::informed();
    bench.send("GET a;GET b");
    assert_eq!([bench.answer("b", 0, 10), bench.answer("a", 0, 2), bench.answer("b", 0, 10)], ["", "b", ""]);
    bench.send("GET a;GET b");
    assert_eq!([bench.answer("b", 0, 10), bench.answer("a", 5, 12)], ["", "b"]);
}

#[test]
fn a_split_makes_the_heard_indexes_void() {
    let bench = &mut Bench::informed();
    assert!(bench.proxy.update_map(testing::split(bench.proxy.map().unwrap(), 2)));
    bench.turn();
    assert_eq!(bench.send("GET a;GET b"), "a b");
    assert_eq!([bench.answer("b", 5, 20), bench.answer("a", 5, 20)], ["", "b"]);
}

#[test]
fn a_read_that_has_run_ahead_of_a_hold_does_not_follow_a_changed_one() {
    let (bench, Version { changed, index }) = (&mut Bench::informed(), Version::AHEAD_OF_HOLD);
    bench.send("GET a;GET {a}x");
    assert_eq!([bench.answer("a", 15, 20), bench.answer("{a}x", changed, index)], ["", "{a}x"]);
}

#[test]
fn an_mget_is_repeated_until_all_its_parts_are_quiet() {
    let bench = &mut Bench::informed();
    assert_eq!(bench.send("MGET a b"), "a b");
    assert_eq!([bench.answer("a", 0, 20), bench.answer("b", 15, 21)], ["", "a b"]);
    assert_eq!([bench.answer("a", 0, 30), bench.answer("b", 15, 31), bench.output()], ["", "", "30 31"]);
}

#[test]
fn a_deferred_read_behind_a_cut_does_not_hold_up_its_batch() {
    let bench = &mut Bench::informed();
    bench.send("MGET a b;GET c");
    assert_eq!(bench.settle("c", Status::Refused(TOO_MANY_LARGE)), "");
    assert_eq!([bench.answer("a", 0, 20), bench.answer("b", 15, 21)], ["", "a b c"]);
    ["a", "b", "c"].iter().for_each(|key| drop(bench.answer(key, 0, 30)));
    assert_eq!(bench.output(), "30 30 30");
    assert!(bench.proxy.deferred.is_empty() && bench.open.is_empty());
}

#[test]
fn the_replies_of_a_pipeline_leave_together_unless_a_step_stalls() {
    let bench = &mut Bench::informed();
    bench.send("GET a;GET b");
    bench.proxy.take_touched();
    bench.answer("a", 0, 20);
    assert!(bench.proxy.take_touched().is_empty());
    bench.now_us += SWEEP_US;
    bench.turn();
    assert_eq!(bench.proxy.take_touched(), [bench.client]);
}

#[test]
fn a_client_whose_lane_is_full_is_still_read_so_that_a_failure_finds_what_it_has_sent() {
    let bench = &mut Bench::informed();
    bench.send("SET a 1");
    bench.proxy.clients.get_mut(bench.client.0).unwrap().is_blocked = true;
    assert!(bench.proxy.client_wants_input(bench.client));
}

/// Replicas that answer each read with its number in its run. Only the reads of `changed` are not quiet.
#[derive(Default)]
struct Replicas {
    changed: &'static str,
    submitted: Option<u64>,
}

impl LocalReplicas for Replicas {
    fn add_read(&mut self, _: &ClientCommand<'_>) -> bool {
        true
    }

    fn submit_reads(&mut self, tag: u64) {
        self.submitted = Some(tag);
    }

    fn take_ready(&mut self) -> Option<u64> {
        self.submitted.take()
    }

    fn answer_read(&mut self, index: usize, _: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool {
        reply.integer(index as i64);
        true
    }

    fn is_quiet(&self, _: usize, key: &[u8]) -> bool {
        key != self.changed.as_bytes()
    }

    fn add_keys(&mut self, _: &ClientCommand<'_>, _: &[Slot]) -> bool {
        true
    }

    fn answer_keys(&mut self, first: usize, _: Command, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool {
        self.answer_read(first, args, reply)
    }
}

#[test]
fn a_run_of_local_reads_ends_behind_the_slot_of_a_changed_key() {
    for (commands, first_run, in_lanes) in [
        ("GET a;GET c;MGET a c", "0 1 2", ""),
        ("GET a;GET b;GET {b}x;GET c", "0 1 2", ""),
        ("GET b;MGET {b}x c", "0", ""),
        ("GET a;MGET b c;GET a", "0", "a b c"),
    ] {
        let (mut bench, mut replicas) = (Bench::informed(), Replicas { changed: "b", ..Replicas::default() });
        bench.push(commands);
        (0..2).for_each(|_| bench.proxy.serve_local_reads(0, &mut replicas));
        assert_eq!([bench.output(), bench.turn()], [first_run, in_lanes], "{commands}");
    }
}
