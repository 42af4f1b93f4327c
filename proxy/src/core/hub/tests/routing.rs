//! The partition through which messages go.

use super::*;
use ringfort_wire::hub::REFUSED;

impl Bench {
    /// Takes a node's requests without answering them, and returns the first serial that it is asked to confirm.
    fn take_serial(&mut self, node: usize) -> u64 {
        let serial = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
            HubRequest::Sync { serial } => Some(serial),
            _ => None,
        };
        self.take(node, FrameKind::HubRequest).iter().find_map(serial).unwrap()
    }

    /// Like [`Bench::serve`], but returns the publications with their partitions.
    fn routes(&mut self, node: usize) -> Vec<String> {
        let hub_requests = self.unread[node].iter().filter(|(kind, _)| *kind == FrameKind::HubRequest);
        let word = |(_, body): &(FrameKind, Vec<u8>)| match HubRequest::decode(body).unwrap() {
            HubRequest::Publish { partition, number, payload, .. } => {
                Some(format!("{} as {number} at {partition}", payload.escape_ascii()))
            }
            _ => None,
        };
        let routes = hub_requests.filter_map(word).collect();
        self.serve(node);
        routes
    }
}

#[test]
fn all_channels_go_through_the_last_partition_and_shard_channels_by_slot() {
    let mut bench = Bench::unordered();
    bench.lead_the_rest(0);
    bench.open("PUBLISH c x\nPUBLISH b y\nSPUBLISH c z\nPUBLISH __key w");
    assert_eq!(bench.routes(0), ["x as 1 at 15", "y as 2 at 15", "z as 3 at 7", "w as 4 at 15"]);
}

#[test]
fn patterns_and_queries_need_only_the_last_partition() {
    let mut bench = Bench::new();
    let subscriber = bench.open("PSUBSCRIBE news.*");
    bench.serve(0);
    assert_eq!(bench.read(subscriber), "psubscribe news.* :1");
    for (question, query) in (1..).zip(["NUMSUB b", "NUMPAT", "CHANNELS"]) {
        let client = bench.open(&format!("PUBSUB {query}"));
        assert_eq!(bench.take(0, FrameKind::HubRequest).len(), 1, "{query}");
        bench.send_events(0, &[HubEvent::Answer { question, part: 0, count: 1, names: b"\x01\0\0\0b" }]);
        assert_eq!(bench.read(client), ["b :1", ":1", "b"][question as usize - 1]);
    }
}

#[test]
fn a_new_subscription_is_not_overtaken_by_an_older_one() {
    let mut bench = Bench::new();
    bench.send(bench.subscriber, "SUBSCRIBE d");
    let serial = bench.take_serial(0);
    let ids = &[(1u64 << 32 | 1).to_le_bytes()];
    let first =
        HubEvent::Message { partition: LAST, publisher: 5, number: 1, ids, channel: b"d", payload: b"x" };
    bench.send_events(0, &[HubEvent::Synced { serial }, first, message(5, 2, b"y")]);
    assert_eq!(bench.received(), "subscribe d :2 message d x message c y");
}

#[test]
fn a_refused_publication_fails_and_is_not_sent_again() {
    let mut bench = Bench::new();
    let client = bench.open("PUBLISH c x");
    assert_eq!(bench.routes(0), ["x as 1 at 15"]);
    bench.send_events(
        0,
        &[HubEvent::Published { partition: LAST, number: 1, subscribers: REFUSED, hubs: &[] }],
    );
    assert!(bench.read(client).starts_with("-ERR outcome unknown"));
    assert!(bench.routes(0).is_empty());
}
