//! The order of a SCAN that takes several steps among the other commands of its connection.

use super::*;

impl Bench {
    /// Takes the requests that have been sent to any node, and answers them with `reply`. Returns their kinds.
    fn answer_all(&mut self, reply: &[u8]) -> Vec<RequestKind> {
        let sent: Vec<_> = (0..3).map(|node| self.take(node, FrameKind::Request)).collect();
        let mut kinds = Vec::new();
        for (node, body) in
            sent.iter().enumerate().flat_map(|(node, all)| all.iter().map(move |body| (node, body)))
        {
            let Request { id, kind, .. } = Request::decode(body).unwrap();
            // Leave a write without its session, so that it stays unanswered.
            if kind == RequestKind::Read {
                self.proxy.link_reply(link(node), &Reply { id, status: Status::Done(reply) }, self.now_us);
            }
            kinds.push(kind);
        }
        self.turn();
        kinds
    }
}

/// The reply of the first of 16 partitions, if it is empty.
const FIRST_IS_EMPTY: &[u8] = b"*2\r\n$15\r\n562949953421312\r\n*0\r\n";

#[test]
fn no_command_overtakes_a_later_step_of_a_scan() {
    let mut bench = Bench::new();
    let client = bench.open("SCAN 0\nGET c");
    let steps = [FIRST_IS_EMPTY, b":0\r\n", b":0\r\n", b"+v\r\n"].map(|reply| bench.answer_all(reply).len());
    assert_eq!((steps, bench.read(client).as_str()), ([1, 8, 7, 1], "0 +v"));
}

#[test]
fn a_later_step_of_a_scan_waits_for_the_writes_before_it() {
    let mut bench = Bench::unordered();
    bench.open("SET c v\nSCAN 0");
    assert!(bench.answer_all(FIRST_IS_EMPTY).contains(&RequestKind::OpenSession));
    assert_eq!(bench.answer_all(b":0\r\n").len(), 7, "the partition of `c` is not counted before the write");
}
