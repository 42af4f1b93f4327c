//! Tests a proxy worker across a split from 16 to 32 partitions, against one node whose answers the tests supply.
//!
//! In commands, `@3` stands for a key of child 3. A request is shown with its number of splits and its partition: `1/3`.

use super::PAUSE_US_MAX;
use crate::{ClientId, Limits, Proxy, testing};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, Cursor, level};
use ringfort_ring::{NodeId, PartitionId};
use ringfort_session::clients::{Address, Clients};
use ringfort_session::link::LinkId;
use ringfort_testing::slot_of;
use ringfort_wire::distributed::{StepAnswer, Writes};
use ringfort_wire::hello::Channel;
use ringfort_wire::leads::{LeaderTerm, Leads};
use ringfort_wire::map::split::{NOT_EXECUTED, splits_of, without_splits};
use ringfort_wire::working::Working;
use ringfort_wire::{ClusterMap, FrameKind, Reply, Request, RequestKind, Status, frame};

const LINK: LinkId = LinkId { node: 0, worker: 0 };
const NEVER: Status<'static> = Status::Refused(NOT_EXECUTED);
const PAIR: &str = "MULTI;GET @1;GET @3;EXEC";

struct Bench {
    proxy: Proxy,
    client: ClientId,
    map: ClusterMap,
    now_us: u64,
    /// The id of the last request that was shown in this way.
    ids: OrderedMap<String, u64>,
}

impl Bench {
    fn new() -> Self {
        let (clients, map) = (
            Clients::new(1, Default::default()),
            ClusterMap { feature_level: level::SHARED_HOLDS - 1, settings: [].into(), ..testing::map(3, 16) },
        );
        let mut proxy = Proxy::new(1, 5_000_000, clients.worker(0));
        assert!(proxy.update_map(map.clone()) && proxy.link_up(LINK, 1, 0));
        let client = proxy.client_open(clients.accept(1).unwrap(), &Address::default());
        Self { proxy, client, map, now_us: 0, ids: OrderedMap::new() }
    }

    fn unordered() -> Self {
        let mut bench = Self::new();
        bench.map = testing::unordered(&bench.map);
        bench.send_map();
        bench
    }

    fn newest() -> Self {
        let mut bench = Self::new();
        bench.map.feature_level = level::NEWEST;
        bench.send_map();
        bench
    }

    /// A [`PAIR`] whose `Commit` is unanswered.
    fn committing() -> Self {
        let mut bench = Self::new();
        bench.send(PAIR);
        let tried = StepAnswer::Tried { reply: b"*1\r\n+v\r\n", writes: Writes::new(&[]), work: 0 };
        bench.step("Hold 0/0", StepAnswer::Granted(7));
        bench.step("Hold 0/1", StepAnswer::Granted(7));
        bench.step("Try 0/0", tried);
        assert_eq!(bench.step("Try 0/1", tried), "Commit 0/0");
        bench
    }

    /// Runs turns, and opens the sessions that they ask for. Returns the other requests, and then the client's replies.
    fn turn(&mut self) -> String {
        let (mut shown, mut bytes) = (Vec::new(), Vec::new());
        loop {
            self.proxy.turn(self.now_us);
            self.proxy.check_invariants();
            self.proxy.take_link_output(LINK, &mut bytes);
            let Some(frame) = frame::next(&bytes, Channel::Requests).unwrap() else { break };
            match frame.kind {
                FrameKind::Request => shown.extend(self.take_request(&Request::decode(frame.body).unwrap())),
                FrameKind::Quiet => shown.push(format!("Quiet {}", frame.body[0])),
                _ => {}
            }
            bytes.drain(..frame.consumed);
        }
        let replies = String::from_utf8(self.proxy.client_output(self.client).to_vec()).unwrap();
        self.proxy.client_sent(self.client, replies.len());
        shown.extend((!replies.is_empty()).then(|| replies.trim_end().replace("\r\n", " ")));
        shown.join(", ")
    }

    fn take_request(&mut self, request: &Request<'_>) -> Option<String> {
        if request.kind == RequestKind::OpenSession {
            self.proxy.link_reply(LINK, &Reply { id: request.id, status: Status::Opened(1) }, self.now_us);
            return None;
        }
        let command = Command::from_u16(u16::from_le_bytes(*request.command.first_chunk().unwrap())).unwrap();
        let shown =
            format!("{command:?} {}/{}", splits_of(request.partition.0), without_splits(request.partition.0));
        self.ids.insert(shown.clone(), request.id);
        Some(shown)
    }

    fn send(&mut self, commands: &str) -> String {
        let mut text = format!("{commands};").replace(';', "\r\n");
        for child in 0..10 {
            let key = (0..).map(|n| format!("k{n}")).find(|key| slot_of(key.as_bytes()).0 / 512 == child);
            text = text.replace(&format!("@{child}"), &key.unwrap());
        }
        self.proxy.client_data(self.client, text.as_bytes());
        self.turn()
    }

    fn receive(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        self.proxy.link_data(LINK, &bytes, self.now_us).unwrap();
        self.turn()
    }

    fn answer(&mut self, request: &str, status: Status<'_>) -> String {
        let id = self.ids[request];
        self.receive(|out| Reply { id, status }.encode(out))
    }

    /// Answers with a reply whose lines are separated by spaces.
    fn done(&mut self, request: &str, reply: &str) -> String {
        self.answer(request, Status::Done(format!("{reply} ").replace(' ', "\r\n").as_bytes()))
    }

    fn step(&mut self, request: &str, answer: StepAnswer<'_>) -> String {
        self.answer(request, Status::Done(&answer.to_vec()))
    }

    fn lead(&mut self, splits: u8, p: u16) -> String {
        let leader_terms = vec![(PartitionId(p), LeaderTerm { incarnation: 2, term: 2 })];
        self.receive(|out| {
            Leads { node: NodeId("n1".into()), worker: 0, workers: 1, leader_terms }.encode(splits, out)
        })
    }

    fn announce(&mut self) -> String {
        self.map.split_state_mut().announced = Some(testing::map(3, 32).partitions);
        self.map.split_state_mut().number += 1;
        self.send_map()
    }

    fn split(&mut self) -> String {
        self.map = testing::split(&self.map, 2);
        self.send_map()
    }

    fn send_map(&mut self) -> String {
        self.map.epoch += 1;
        assert!(self.proxy.update_map(self.map.clone()));
        self.turn()
    }
}

#[test]
fn a_worker_is_quiet_once_all_is_answered_and_resumes_with_the_children() {
    let mut bench = Bench::new();
    assert_eq!(bench.send("INCR @3"), "Incr 0/1");
    assert_eq!([bench.announce(), bench.send("GET @3")], ["", ""]);
    assert_eq!(bench.done("Incr 0/1", ":1"), "Quiet 1, :1");
    bench.proxy.link_down(LINK, 0);
    bench.proxy.link_up(LINK, 1, 0);
    assert_eq!(bench.turn(), "Quiet 1");
    assert_eq!(bench.split(), "Get 1/3");
}

#[test]
fn a_worker_resumes_after_a_cancellation_or_after_waiting_in_vain() {
    let mut bench = Bench::unordered();
    assert_eq!([bench.announce(), bench.send("GET @3")], ["Quiet 1", ""]);
    bench.map.split_state_mut().announced = None;
    assert_eq!(bench.send_map(), "Get 0/1");
    bench.done("Get 0/1", "+v");
    assert_eq!([bench.announce(), bench.send("GET @3")], ["Quiet 2", ""]);
    bench.now_us += PAUSE_US_MAX;
    assert_eq!([bench.turn(), bench.send_map(), bench.send("GET @5")], ["Get 0/1", "", "Get 0/2"]);
}

#[test]
fn a_write_in_doubt_holds_up_only_the_children_of_its_partition() {
    let mut bench = Bench::unordered();
    bench.send("INCR @3;DECR @3;GET @3;GET @5");
    assert_eq!(bench.split(), "Get 1/5, Incr 0/1, Decr 0/1");
    assert_eq!(bench.answer("Decr 0/1", NEVER), "");
    assert_eq!(bench.done("Incr 0/1", ":1"), "Decr 1/3, Get 1/3, :1");
}

#[test]
fn a_proxy_without_the_map_asks_for_it_and_gives_no_error() {
    let mut bench = Bench::unordered();
    bench.send("INCR @3;GET @5");
    bench.proxy.take_map_wanted();
    assert_eq!([bench.answer("Incr 0/1", NEVER), bench.answer("Get 0/2", NEVER)], ["", ""]);
    assert!(bench.proxy.take_map_wanted());
    assert_eq!(bench.split(), "Get 1/5, Incr 1/3");
}

#[test]
fn the_leader_of_a_child_ends_a_backoff_and_may_precede_the_map() {
    let mut bench = Bench::new();
    bench.lead(1, 5);
    assert_eq!(bench.proxy.leader_of(PartitionId(5)), None);
    bench.split();
    assert!(bench.proxy.leader_of(PartitionId(5)).is_some());
    bench.send("GET @3");
    assert_eq!([bench.answer("Get 1/3", Status::NotHere(0)), bench.lead(0, 3)], ["", ""]);
    assert_eq!(bench.lead(1, 3), "Get 1/3");
}

#[test]
fn parts_are_split_once_more() {
    let mut bench = Bench::unordered();
    bench.send("MGET @1 @3 @0");
    assert_eq!(bench.split(), "MGet 1/0, MGet 1/1, MGet 1/3");
    assert_eq!(
        [0, 1, 3].map(|p| bench.done(&format!("MGet 1/{p}"), &format!("*1 +{p}"))),
        ["", "", "*3 +1 +3 +0"]
    );
    bench.send("DBSIZE");
    (1..32).for_each(|p| drop(bench.done(&format!("DbSize 1/{p}"), ":1")));
    assert_eq!(bench.split(), "DbSize 2/0, DbSize 2/1");
    assert_eq!([bench.done("DbSize 2/0", ":100"), bench.done("DbSize 2/1", ":200")], ["", ":331"]);
}

#[test]
fn an_accepted_write_goes_on_to_the_children() {
    let mut bench = Bench::unordered();
    bench.send("CLIENT ACKNOWLEDGE LEADER;MSET @0 a @1 b");
    let id = bench.ids["MSet 0/0"];
    assert_eq!(bench.receive(|out| Working::Accepted(id).encode(out)), "+OK");
    assert_eq!([bench.split(), bench.send("GET @1")], ["MSet 0/0", ""]);
    assert_eq!(bench.answer("MSet 0/0", NEVER), "MSet 1/0, MSet 1/1, Get 1/1");
    for (request, left) in [("MSet 1/0", 1), ("MSet 1/1", 0)] {
        assert_eq!((bench.done(request, "+OK").as_str(), bench.proxy.unconfirmed_writes()), ("", left));
    }
}

#[test]
fn no_split_divides_an_operation() {
    for (commands, request) in
        [("MSET @0 a @1 b", "MSet 0/0"), ("RENAME @0 @1", "Rename 0/0"), ("INCR @0;INCR @1", "Exec 0/0")]
    {
        for is_executed in [true, false] {
            let mut bench = Bench::newest();
            assert_eq!([bench.send(commands), bench.split()], [request; 2]);
            if is_executed {
                assert!(
                    bench
                        .done(request, if request == "Exec 0/0" { "*2 +OK +OK" } else { "+OK" })
                        .starts_with("+OK")
                );
            } else {
                let steps = bench.answer(request, NEVER);
                assert!(
                    steps.starts_with("Hold 1/0") || steps.starts_with("Share 1/0"),
                    "{commands}: {steps}"
                );
            }
        }
    }
}

#[test]
fn a_read_of_several_slots_that_meets_a_hold_goes_through_the_log() {
    let mut bench = Bench::newest();
    assert_eq!(bench.send("SINTER @0 @1"), "SInter 0/0");
    assert_eq!(bench.answer("SInter 0/0", Status::Done(ringfort_wire::request::NEEDS_LOG)), "SInter 0/0");
    assert_eq!([bench.split(), bench.done("SInter 0/0", "*0")], ["SInter 0/0", "*0"]);
}

#[test]
fn sets_of_several_partitions_are_read_from_copies_only_if_all_are_quiet() {
    let versioned = |changed, reply: &str| {
        let mut out = Vec::new();
        ringfort_wire::Version { changed, index: 5 }.put(&mut out);
        [&out, reply.as_bytes(), b"\r\n"].concat()
    };
    for (last, next) in
        [(versioned(0, "$-1"), "*0"), (versioned(5, "$-1"), "Hold"), (versioned(0, "-CROSSSLOT"), "Hold")]
    {
        let mut bench = Bench::newest();
        assert_eq!(bench.send("SUNION @0 @3"), "Export 0/0, Export 0/1");
        assert_eq!(bench.answer("Export 0/0", Status::Done(&versioned(0, "$-1"))), "");
        let shown = bench.answer("Export 0/1", Status::Done(&last));
        assert!(shown.starts_with(next), "{shown}");
    }
}

#[test]
fn a_watched_key_is_checked_in_the_sibling_that_it_goes_to() {
    let mut bench = Bench::new();
    bench.send("WATCH @0");
    bench.done("Watch 0/0", "*1 :4");
    bench.send("MULTI;INCR @1;EXEC");
    assert_eq!(bench.split(), "Hold 1/0, Hold 1/1");
}

#[test]
fn a_deferred_read_goes_to_its_child() {
    let mut bench = Bench::new();
    bench.proxy.deferred.set_limits(&Limits { lane_bytes: 0, ..Limits::default() });
    bench.send("GET @1;GET @3");
    assert_eq!([bench.done("Get 0/1", "+b"), bench.split()], ["", "Get 1/1"]);
    assert_eq!(bench.done("Get 1/1", "+a"), "Get 1/3, +a");
}

#[test]
fn a_scan_ends_with_the_step_that_met_the_split() {
    let mut bench = Bench::new();
    assert_eq!(bench.send("SCAN 0"), "Scan 0/0");
    let end = Cursor::slot_start(1024).number().to_string();
    bench.done("Scan 0/0", &format!("*2 ${} {end} *0", end.len()));
    bench.split();
    let reply: String =
        (2..18).map(|p| bench.done(&format!("DbSize 1/{p}"), &format!(":{}", p / 5))).collect();
    let cursor = reply.split(' ').nth(2).unwrap();
    assert_eq!([bench.send(&format!("SCAN {cursor}")), bench.split()], ["Scan 1/4", "Scan 2/8"]);
}

#[test]
fn an_undecided_attempt_is_planned_again() {
    let mut bench = Bench::new();
    bench.send(PAIR);
    bench.step("Hold 0/0", StepAnswer::Granted(7));
    assert_eq!(bench.split(), "Hold 1/1, Hold 1/3");
    assert_eq!(bench.step("Hold 0/1", StepAnswer::Granted(7)), "");
}

#[test]
fn a_quiescing_worker_ends_its_attempts_and_starts_none() {
    let mut bench = Bench::committing();
    assert_eq!(bench.announce(), "");
    assert_eq!(bench.step("Commit 0/0", StepAnswer::Aborted), "Release 0/0, Release 0/1");
    assert_eq!(
        ["Release 0/0", "Release 0/1"].map(|step| bench.step(step, StepAnswer::Done)),
        ["", "Quiet 1"]
    );
    assert_eq!(bench.split(), "Hold 1/1, Hold 1/3");
}

#[test]
fn a_commit_is_decided_by_its_parent() {
    for (answer, expected) in [
        (StepAnswer::Committed, "*2 +v +v"),
        (StepAnswer::Aborted, "Hold 1/1, Hold 1/3"),
        (StepAnswer::Unknown, "-ERR outcome unknown"),
    ] {
        for is_refused in [false, true] {
            let mut bench = Bench::committing();
            if is_refused {
                bench.answer("Commit 0/0", Status::Refused(b"-MISCONF full\r\n"));
            }
            assert_eq!(bench.split(), "Commit 0/0");
            assert_eq!(bench.step("Commit 0/0", answer).split(':').next(), Some(expected));
        }
    }
}

#[test]
fn a_committed_attempt_has_run_everywhere() {
    let mut bench = Bench::committing();
    assert_eq!(bench.step("Commit 0/0", StepAnswer::Committed), "Run 0/1");
    assert_eq!(bench.split(), "*2 +v +v");
    assert!(bench.proxy.unanswered() == 0 && !bench.proxy.has_transactions());
}
