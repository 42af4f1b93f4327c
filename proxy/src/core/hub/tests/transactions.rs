//! Caches, messages and MONITOR around a distributed transaction over the keys `b` and `c`.

use super::*;
use ringfort_resp::Command;
use ringfort_wire::NEXT_SEQUENCE_NUMBERS;
use ringfort_wire::distributed::{StepAnswer, Writes, step_of};
use ringfort_wire::hub::key_hash;
use ringfort_wire::request::CommandBody;

/// The partition of the slot of `b`, which is the transaction's home.
const HOME: u16 = 3;

fn changed(partition: u16, author: u64) -> HubEvent<'static> {
    HubEvent::Changed { partition, hash: key_hash(if partition == P { b"c" } else { b"b" }), author }
}

impl Bench {
    /// Sets up a client like [`Bench::with`], and lanes that send to node 1.
    pub(super) fn with_lanes(lines: &str) -> (Self, ClientId) {
        let (mut bench, client) = Self::with(lines);
        let other = bench.open("DEL c");
        bench.commit(b":0\r\n");
        bench.send(other, "DEL b");
        let id = Request::decode(&bench.take(0, FrameKind::Request)[0]).unwrap().id;
        bench.proxy.link_reply(link(0), &Reply { id, status: Status::NotLeader("n2") }, 0);
        bench.turn();
        bench.commit(b":0\r\n");
        assert_eq!(bench.read(other), ":0 :0");
        (bench, client)
    }

    /// Answers the requests that node 1 has, which must be such steps. Returns the id of the last.
    pub(super) fn answer_steps(&mut self, step: Command, answer: StepAnswer<'_>) -> u64 {
        self.answer_requests(step, &answer.to_vec())
    }

    pub(super) fn answer_requests(&mut self, step: Command, answer: &[u8]) -> u64 {
        let mut last = None;
        for body in self.take(1, FrameKind::Request) {
            let Request { id, command, .. } = Request::decode(&body).unwrap();
            assert_eq!(CommandBody::decode(command).unwrap().command, step as u16);
            self.proxy.link_reply(link(1), &Reply { id, status: Status::Done(answer) }, self.now_us);
            last = Some(id);
        }
        self.turn();
        last.unwrap()
    }

    /// Takes a transaction through all its steps, with `reply` from each `Try`. Returns the ids of `Commit` and `Run`.
    fn transact(&mut self, reply: &[u8]) -> [u64; 2] {
        self.answer_steps(Command::Hold, StepAnswer::Granted(1));
        self.answer_steps(Command::Try, StepAnswer::Tried { reply, writes: Writes::new(&[]), work: 0 });
        [
            self.answer_steps(Command::Commit, StepAnswer::Committed),
            self.answer_steps(Command::Run, StepAnswer::Done),
        ]
    }
}

#[test]
fn keys_are_tracked_before_their_try_and_a_change_is_repeated_behind_the_reply() {
    let (mut bench, client) = Bench::with_lanes("CLIENT TRACKING ON");
    bench.send(client, "MULTI\nGET c\nGET b\nEXEC");
    let tracked = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
        HubRequest::Track { partition, .. } => Some(partition),
        _ => None,
    };
    assert_eq!(
        bench.take(1, FrameKind::HubRequest).iter().filter_map(tracked).collect::<Vec<_>>(),
        [P, HOME]
    );
    bench.send_events(1, &[changed(P, 0)]);
    assert_eq!(bench.read(client), "+OK +QUEUED +QUEUED invalidate c");
    bench.transact(b"*1\r\n+v\r\n");
    assert_eq!(bench.read(client), "+v +v invalidate c");
}

#[test]
fn a_hold_is_sent_although_another_lane_has_used_up_the_link() {
    let (mut bench, client) = Bench::with_lanes("PING");
    bench.proxy.set_limits(crate::limits::Limits { credit_requests: 1, ..Default::default() });
    let steps = |bench: &mut Bench| -> Vec<_> {
        let bodies = bench.take(1, FrameKind::Request);
        let requests = bodies.iter().map(|body| Request::decode(body).unwrap());
        requests.map(|request| (request.partition.0, step_of(request.command))).collect()
    };
    bench.open("DEL b");
    assert_eq!(steps(&mut bench), [(HOME, None)]);
    bench.send(client, "MULTI\nGET c\nGET b\nEXEC");
    assert_eq!(steps(&mut bench), [(P, Some(Command::Hold))]);
    bench.proxy.check_invariants();
}

#[test]
fn a_refused_write_that_is_in_doubt_does_not_repeat_the_steps_in_flight() {
    let (mut bench, client) = Bench::with_lanes("PING");
    // Returns the ids of the ordinary writes, and whether a `Commit` was sent.
    let take = |bench: &mut Bench| {
        let bodies = bench.take(1, FrameKind::Request);
        let requests = || bodies.iter().map(|body| Request::decode(body).unwrap());
        let writes = requests().filter(|request| request.kind == RequestKind::Write && request.session != 0);
        let has_commit = requests().any(|request| step_of(request.command) == Some(Command::Commit));
        (Vec::from_iter(writes.map(|request| request.id)), has_commit)
    };
    bench.send(client, "MULTI\nINCR b\nINCR c\nEXEC");
    bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
    bench.tried(b"*1\r\n:1\r\n");
    (0..2).for_each(|_| _ = bench.open("DEL b"));
    let (mut writes, mut has_commit) = take(&mut bench);
    assert!(has_commit && writes.len() == 2);
    // The first refusal makes the lane send the second write again, so its first copy is in doubt at the next one.
    for _ in 0..2 {
        let refusal = Reply { id: writes[0], status: Status::Refused(b"-BUSY\r\n") };
        bench.proxy.link_reply(link(1), &refusal, bench.now_us);
        bench.wait(100_000, &[1]);
        (writes, has_commit) = take(&mut bench);
        assert!(!has_commit && writes.len() == 1, "{writes:?}");
    }
}

#[test]
fn noloop_hides_only_the_changes_of_the_clients_own_commit_and_run() {
    let (mut bench, client) = Bench::with_lanes("CLIENT TRACKING ON NOLOOP");
    bench.send(client, "MULTI\nGET b\nGET c\nINCR b\nINCR c\nEXEC");
    let [commit, run] = bench.transact(b"*2\r\n+1\r\n:2\r\n");
    bench.send_events(1, &[changed(HOME, commit), changed(P, run)]);
    assert!(bench.read(client).ends_with("+QUEUED +1 +1 :2 :2"));
    bench.open("MULTI\nINCR b\nINCR c\nEXEC");
    let [commit, run] = bench.transact(b"*1\r\n:3\r\n");
    bench.send_events(1, &[changed(HOME, commit), changed(P, run)]);
    assert_eq!(bench.read(client), "invalidate b invalidate c");
}

#[test]
fn a_transaction_is_finished_and_publishes_even_when_its_client_is_gone() {
    let (mut list, mut tried) = (Vec::new(), b"*1\r\n:1\r\n".to_vec());
    carried::put(&mut list, false, b"c", b"script");
    carried::wrap(&list, &mut tried, 4);
    let (mut bench, client) = Bench::with_lanes("PING");
    bench.send(client, "MULTI\nEVAL x 1 b\nEVAL x 1 c\nPUBLISH c own\nEXEC");
    bench.proxy.client_close(client);
    assert!(bench.serve(1).is_empty() && bench.proxy.has_transactions());
    bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
    bench.answer_steps(Command::Try, StepAnswer::Tried { reply: &tried, writes: Writes::new(&[]), work: 0 });
    bench.answer_requests(Command::NextSequenceNumbers, &[NEXT_SEQUENCE_NUMBERS]);
    bench.answer_steps(Command::Commit, StepAnswer::Committed);
    bench.answer_steps(Command::Run, StepAnswer::Done);
    assert_eq!(bench.serve(1), ["1 script", "2 script", "3 own"]);
    bench.send_events(1, &[1, 2, 3].map(published));
    bench.wait(200_000, &[1]);
    bench.answer_steps(Command::Forget, StepAnswer::Done);
    assert!(!bench.proxy.has_transactions());
}

#[test]
fn monitor_the_slow_log_and_the_statistics_show_each_command_once() {
    let (mut bench, client) = Bench::with_lanes("PING");
    let mut map = bench.proxy.map().unwrap().clone();
    map.settings.insert("slowlog-log-slower-than".to_owned(), "0".to_owned());
    bench.proxy.update_map(ClusterMap { epoch: map.epoch + 1, ..map });
    let monitor = bench.open("MONITOR");
    bench.send(client, "MULTI\nMSET b 1 c 2\nEXEC");
    bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
    bench.answer_steps(Command::Try, StepAnswer::NeedsRoom(1000));
    // The first attempt's releases need no answer.
    bench.unread[1].retain(|(_, body)| Request::decode(body).is_ok_and(|request| request.session != 0));
    bench.transact(b"*1\r\n+OK\r\n");
    assert_eq!(bench.read(client), "+OK +QUEUED +OK");
    assert_eq!(bench.read(monitor).matches(r#""MSET" "b" "1" "c" "2""#).count(), 1);
    bench.send(client, "SLOWLOG GET\nINFO commandstats");
    let shown = bench.read(client);
    assert!(shown.matches("mset b 1 c 2").count() == 1 && shown.contains("cmdstat_mset:calls=1,"), "{shown}");
}

/// The id of the first wait entry of a hub's first blocked client.
const WAIT_ENTRY: u64 = 1 << 16;

fn entered(partition: u16, id: u64, is_offered: bool) -> HubEvent<'static> {
    HubEvent::Entered { partition, id, is_offered, is_faulty: false, after: b"" }
}

impl Bench {
    /// Answers the next `Try` of both partitions.
    fn tried(&mut self, reply: &[u8]) {
        self.answer_steps(Command::Try, StepAnswer::Tried { reply, writes: Writes::new(&[]), work: 0 });
    }

    /// Takes the requests that node 1 has, and returns the step that each is.
    fn steps(&mut self) -> Vec<Option<Command>> {
        self.take(1, FrameKind::Request)
            .iter()
            .map(|body| step_of(Request::decode(body).unwrap().command))
            .collect()
    }
}

#[test]
fn a_move_between_slots_holds_nothing_while_it_waits_and_goes_on_waiting_after_tryagain() {
    let (mut bench, client) = Bench::with_lanes("PING");
    bench.send(client, "BLMOVE c b LEFT LEFT 0");
    bench.send_events(1, &[entered(P, WAIT_ENTRY, false)]);
    assert!(bench.steps().is_empty() && !bench.proxy.has_transactions());
    bench.send_events(1, &[HubEvent::Offer { partition: P, id: WAIT_ENTRY }]);
    for body in bench.take(1, FrameKind::Request) {
        let id = Request::decode(&body).unwrap().id;
        let status = Status::Done(b"-TRYAGAIN A transaction holds the slot\r\n");
        bench.proxy.link_reply(link(1), &Reply { id, status }, bench.now_us);
    }
    bench.turn();
    assert!(!bench.steps().contains(&Some(Command::Hold)));
    bench.wait(100_000, &[1]);
    assert!(bench.proxy.client_is_waiting(client));
    bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
    // The source's element and the destination's length, and then the push and the pop.
    (0..2).for_each(|_| bench.tried(b"*1\r\n$1\r\nx\r\n"));
    bench.answer_steps(Command::Commit, StepAnswer::Committed);
    bench.answer_steps(Command::Run, StepAnswer::Done);
    assert_eq!(bench.read(client), "x");
}

#[test]
fn only_the_first_read_of_a_blocked_group_is_a_transaction() {
    let (mut bench, client) = Bench::with_lanes("PING");
    bench.send(client, "XREADGROUP GROUP g me BLOCK 0 STREAMS c b > >");
    bench.send_events(1, &[entered(P, WAIT_ENTRY, false), entered(HOME, WAIT_ENTRY + 1, false)]);
    bench.answer_steps(Command::Hold, StepAnswer::Granted(1));
    (0..2).for_each(|_| bench.tried(b"*1\r\n_\r\n"));
    bench.answer_steps(Command::Commit, StepAnswer::Committed);
    bench.answer_steps(Command::Run, StepAnswer::Done);
    assert!(bench.steps().is_empty() && bench.proxy.client_is_waiting(client));
    bench.send_events(1, &[HubEvent::Offer { partition: P, id: WAIT_ENTRY }]);
    assert_eq!(bench.steps(), [None]);
}
