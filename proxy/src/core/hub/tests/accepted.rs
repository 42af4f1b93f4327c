//! Writes under `acknowledge leader`: when their clients are answered, what their lanes keep, and WAIT.

use super::*;
use ringfort_wire::request::CommandBody;
use ringfort_wire::working::Working;

const OK: Status<'static> = Status::Done(b"+OK\r\n");

/// A request that a node has received.
#[derive(Debug, Clone, Copy)]
struct Received {
    node: usize,
    id: u64,
    kind: RequestKind,
    seq: u64,
    is_marked: bool,
}

impl Bench {
    /// Takes the requests of all nodes, after opening the sessions that they ask for.
    fn requests(&mut self) -> Vec<Received> {
        let mut requests = Vec::new();
        while let Some(node) =
            (0..3).find(|node| self.unread[*node].iter().any(|(kind, _)| *kind == FrameKind::Request))
        {
            for body in self.take(node, FrameKind::Request) {
                let Request { id, kind, seq, command, .. } = Request::decode(&body).unwrap();
                let request =
                    Received { node, id, kind, seq, is_marked: CommandBody::is_acceptable(command) };
                match kind {
                    RequestKind::OpenSession => self.reply_to(request, Status::Opened(1)),
                    _ => requests.push(request),
                }
            }
        }
        requests
    }

    fn reply_to(&mut self, request: Received, status: Status<'_>) {
        self.proxy.link_reply(link(request.node), &Reply { id: request.id, status }, self.now_us);
        self.turn();
    }

    fn accept(&mut self, request: Received) {
        let mut bytes = Vec::new();
        Working::Accepted(request.id).encode(&mut bytes);
        self.proxy
            .link_working(link(request.node), &bytes[frame::FRAME_HEADER_BYTES..], self.now_us)
            .unwrap();
        self.turn();
    }

    /// A client that has the OK of a write which is not committed.
    fn with_accepted_write() -> (Self, ClientId, Received) {
        let mut bench = Self::new();
        let client = bench.open("CLIENT ACKNOWLEDGE LEADER\nSET c 1");
        let write = bench.requests()[0];
        assert!(write.is_marked && bench.read(client) == "+OK");
        bench.accept(write);
        assert_eq!((bench.read(client).as_str(), bench.proxy.unconfirmed_writes()), ("+OK", 1));
        (bench, client, write)
    }
}

#[test]
fn the_connection_overrides_the_setting() {
    let mut bench = Bench::new();
    let mut map = testing::unordered(bench.proxy.map().unwrap());
    map.settings.insert("acknowledge".to_owned(), "leader".to_owned());
    assert!(bench.proxy.update_map(map));
    let client = bench.open(
        "SET c 1\nINCR c\nCLIENT ACKNOWLEDGE MAJORITY\nSET c 2\nRESET\nSETEX c 9 3\nMULTI\nSET c 4\nEXEC",
    );
    let marks: Vec<_> = bench.requests().iter().map(|request| request.is_marked).collect();
    assert_eq!(marks, [true, false, false, true, false]);
    bench.proxy.client_close(client);
    let client = bench.open("CLIENT ACKNOWLEDGE\nCLIENT ACKNOWLEDGE nobody");
    assert_eq!(bench.read(client), "leader -ERR syntax error");
}

#[test]
fn an_accepted_write_is_resent_long_after_its_deadline_and_its_client() {
    let (mut bench, client, write) = Bench::with_accepted_write();
    bench.proxy.client_close(client);
    bench.reply_to(write, Status::Retry);
    bench.wait(10 * SECOND_US, &[0]);
    let copies = bench.requests();
    assert!(copies.iter().all(|copy| (copy.kind, copy.seq) == (RequestKind::Write, write.seq)), "{copies:?}");
    bench.reply_to(*copies.last().unwrap(), OK);
    let counts = bench.clients.accepted_writes().counts();
    assert_eq!([counts.accepted, counts.unconfirmed, counts.lost], [1, 0, 0]);
    assert_eq!((bench.proxy.unconfirmed_writes(), bench.proxy.unanswered()), (0, 0));
}

#[test]
fn the_reads_of_a_connection_name_its_accepted_write() {
    let (mut bench, client, write) = Bench::with_accepted_write();
    bench.send(client, "GET c");
    assert_eq!(bench.requests()[0].seq, write.seq);
}

#[test]
fn a_split_mset_is_answered_when_each_part_is_accepted_or_committed() {
    let mut bench = Bench::unordered();
    let client = bench.open("CLIENT ACKNOWLEDGE LEADER\nMSET a 1 c 2\nWAIT 1 0");
    let [first, second] = bench.requests()[..] else { panic!("two parts") };
    assert!(first.is_marked && second.is_marked);
    // A copy of the frame changes nothing.
    (0..2).for_each(|_| bench.accept(first));
    assert_eq!(bench.read(client), "+OK");
    bench.reply_to(second, OK);
    assert_eq!(bench.read(client), "+OK");
    bench.reply_to(first, OK);
    assert_eq!(bench.read(client), ":1");
}

#[test]
fn wait_blocks_until_the_commit() {
    let (mut bench, client, write) = Bench::with_accepted_write();
    bench.send(client, "WAIT 0 0\nMULTI\nWAIT 1 0\nEXEC\nWAIT 1 50\nWAITAOF 0 1 50\nWAIT 1 0\nWAIT 1 0");
    bench.wait(SECOND_US / 2, &[0]);
    assert_eq!(bench.read(client), ":0 +OK +QUEUED :0 :0 :0 :0");
    bench.reply_to(write, OK);
    assert_eq!(bench.read(client), ":1 :1");
}

#[test]
fn the_next_wait_reports_a_write_that_was_refused_after_all() {
    for status in [Status::Done(b"-OOM no room\r\n"), Status::NoSession] {
        let (mut bench, client, write) = Bench::with_accepted_write();
        bench.reply_to(write, status);
        bench.send(client, "WAIT 1 0\nWAIT 1 0");
        let replies = bench.read(client);
        assert!(replies.starts_with("-ERR outcome unknown") && replies.ends_with("lost :1"), "{replies}");
        assert_eq!((bench.clients.accepted_writes().counts().lost, bench.proxy.unconfirmed_writes()), (1, 0));
    }
}

#[test]
fn a_stopping_proxy_waits_for_the_commit() {
    let mut bench = Bench::new();
    let client = bench.open("CLIENT ACKNOWLEDGE LEADER\nSET c 1");
    let write = bench.requests()[0];
    bench.proxy.begin_stop(0);
    bench.accept(write);
    assert_eq!((bench.read(client).as_str(), bench.proxy.unconfirmed_writes()), ("+OK", 0));
}
