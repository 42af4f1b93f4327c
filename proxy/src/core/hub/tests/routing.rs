//! The partition through which messages go, and the switch to the last one when the feature level rises.

use super::*;
use ringfort_wire::hub::{ONE_PUBLISH_PARTITION, REFUSED};
use ringfort_wire::level;

fn by_slot(number: u64, payload: &[u8]) -> HubEvent<'_> {
    HubEvent::Message { partition: P, publisher: 5, number, ids: FIRST, channel: b"c", payload }
}

fn answer(partition: u16, number: u64, subscribers: u64) -> HubEvent<'static> {
    HubEvent::Published { partition, number, subscribers, hubs: &[] }
}

impl Bench {
    /// A hub below the level. Node 1 leads [`P`] in term 2, and node 0 leads all other partitions.
    fn before_the_switch() -> Self {
        let mut bench = Self::at_level(level::SCRIPTS);
        bench.lead_the_rest(0);
        bench.send_events(0, &[HubEvent::Farewell { partition: P }]);
        bench.send_events(1, &[new_term(P, 2, 1, false)]);
        bench
    }

    fn raise_level(&mut self) {
        let map = self.proxy.map().unwrap().clone();
        self.proxy.update_map(ClusterMap { epoch: map.epoch + 1, feature_level: level::BOUNDS, ..map });
        self.turn();
    }

    /// Takes a node's requests without answering them, and returns the first serial that it is asked to confirm.
    fn take_serial(&mut self, node: usize) -> u64 {
        let serial = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
            HubRequest::Sync { serial } => Some(serial),
            _ => None,
        };
        self.take(node, FrameKind::HubRequest).iter().find_map(serial).unwrap()
    }

    /// Like [`Bench::serve`], but returns the publications with their partitions, and `level` for each request that
    /// passes the level on.
    fn routes(&mut self, node: usize) -> Vec<String> {
        let hub_requests = self.unread[node].iter().filter(|(kind, _)| *kind == FrameKind::HubRequest);
        let word = |(_, body): &(FrameKind, Vec<u8>)| match HubRequest::decode(body).unwrap() {
            HubRequest::Publish { partition, number, payload, .. } => {
                Some(format!("{} as {number} at {partition}", payload.escape_ascii()))
            }
            HubRequest::Notify { letters: ONE_PUBLISH_PARTITION, .. } => Some("level".to_owned()),
            _ => None,
        };
        let routes = hub_requests.filter_map(word).collect();
        self.serve(node);
        routes
    }
}

#[test]
fn all_channels_go_through_the_last_partition_and_shard_channels_by_slot() {
    let mut bench = Bench::new();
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
fn below_the_level_a_subscription_also_waits_for_the_last_partition() {
    let mut bench = Bench::before_the_switch();
    let client = bench.open("SUBSCRIBE {c}2");
    bench.serve(1);
    assert_eq!(bench.read(client), "");
    bench.serve(0);
    assert_eq!(bench.read(client), "subscribe {c}2 :1");
}

#[test]
fn messages_of_the_last_partition_wait_for_those_that_went_by_slot() {
    for has_map in [true, false] {
        let mut bench = Bench::before_the_switch();
        if has_map {
            bench.raise_level();
        }
        bench.send_events(0, &[message(5, 2, b"y")]);
        assert_eq!(bench.routes(0), ["level"]);
        bench.send_events(1, &[by_slot(1, b"x")]);
        assert_eq!(bench.received(), "message c x");
        assert_eq!(bench.routes(1), ["level"]);
        bench.send_events(0, &[message(5, 3, b"z")]);
        assert_eq!(bench.received(), "message c y message c z");
    }
}

#[test]
fn a_client_that_subscribes_during_the_switch_gets_a_held_message_once() {
    let mut bench = Bench::before_the_switch();
    bench.send_events(0, &[HubEvent::Farewell { partition: 0 }]);
    bench.raise_level();
    let client = bench.open("SUBSCRIBE c");
    bench.serve(0);
    bench.send_events(0, &[message(5, 1, b"x")]);
    bench.serve(1);
    bench.serve(2);
    bench.send_events(2, &[new_term(0, 2, 1, false)]);
    assert_eq!(bench.read(client), "subscribe c :1 message c x");
}

#[test]
fn a_client_that_subscribes_during_the_switch_gets_the_messages_by_slot_first() {
    for is_leader_late in [false, true] {
        let mut bench = Bench::before_the_switch();
        let client = bench.open("SUBSCRIBE c");
        let serial = bench.take_serial(1);
        bench.serve(0);
        bench.send_events(0, &[message(5, 2, b"y")]);
        bench.serve(0);
        if is_leader_late {
            bench.wait(SECOND_US, &[0, 1]);
        }
        bench.send_events(1, &[HubEvent::Synced { serial }, by_slot(1, b"x")]);
        bench.serve(1);
        assert_eq!(bench.read(client), "subscribe c :1 message c x message c y", "{is_leader_late}");
    }
}

#[test]
fn a_leader_that_does_not_confirm_the_level_costs_only_its_own_subscribers() {
    let mut bench = Bench::before_the_switch();
    let other = bench.open("SUBSCRIBE b");
    bench.serve(0);
    bench.raise_level();
    bench.serve(0);
    let ids = &[(1u64 << 32 | 1).to_le_bytes()];
    let to_other =
        HubEvent::Message { partition: LAST, publisher: 5, number: 2, ids, channel: b"b", payload: b"y" };
    bench.send_events(0, &[message(5, 1, b"x"), to_other]);
    bench.wait(SECOND_US, &[0, 1]);
    assert_eq!([bench.received(), bench.read(other)], ["cut", "subscribe b :1 message b y"]);
}

#[test]
fn refused_publications_go_through_the_last_partition_before_later_ones() {
    let mut bench = Bench::before_the_switch();
    let client = bench.open("PUBLISH c w\nPUBLISH c x\nPUBLISH c y");
    assert_eq!(bench.routes(1), ["w as 1 at 7", "x as 2 at 7", "y as 3 at 7"]);
    bench.send_events(1, &[answer(P, 1, 1), answer(P, 2, REFUSED)]);
    bench.send(client, "PUBLISH c z\nSPUBLISH a s");
    assert_eq!(bench.routes(1), ["level"]);
    assert_eq!(bench.routes(0), ["level", "s as 5 at 15"]);
    assert!(bench.routes(0).is_empty(), "y is not answered yet");
    bench.send_events(1, &[answer(P, 3, REFUSED)]);
    assert_eq!(bench.routes(0), ["x as 6 at 15", "y as 7 at 15", "z as 8 at 15"]);
    bench.send_events(0, &[5, 6, 7, 8].map(published));
    assert_eq!(bench.read(client), ":1 :1 :1 :1 :1");
}

#[test]
fn a_refused_publication_that_an_earlier_leader_had_is_not_sent_again() {
    let mut bench = Bench::before_the_switch();
    let client = bench.open("PUBLISH c x");
    bench.send_events(1, &[HubEvent::Farewell { partition: P }]);
    bench.send_events(2, &[new_term(P, 3, 2, false), answer(P, 1, REFUSED)]);
    assert!(bench.read(client).starts_with("-ERR outcome unknown"));
}

#[test]
fn some_time_after_the_switch_old_subscriptions_depend_only_on_the_last_partition() {
    for (seconds, expected) in [(1, "cut"), (61, "message c x")] {
        let mut bench = Bench::before_the_switch();
        let pattern = bench.open("PSUBSCRIBE news.*");
        bench.raise_level();
        (0..3).for_each(|node| drop(bench.serve(node)));
        assert_eq!(bench.read(pattern), "psubscribe news.* :1");
        bench.wait(seconds * SECOND_US, &[0, 1, 2]);
        bench.proxy.link_down(link(1), bench.now_us);
        bench.wait(6 * SECOND_US, &[0]);
        bench.send_events(0, &[message(5, 1, b"x")]);
        assert_eq!(bench.received(), expected);
        assert_eq!(bench.read(pattern) == "cut", expected == "cut");
    }
}

#[test]
fn a_worker_without_the_last_partition_forgets_old_subscriptions() {
    let mut bench = Bench::before_the_switch();
    // The last partition belongs to the second of a node's two workers.
    assert!(bench.proxy.link_up(link(2), 2, FEATURE_LEVEL, 0));
    bench.open("PSUBSCRIBE news.*");
    bench.raise_level();
    (0..3).for_each(|node| drop(bench.serve(node)));
    bench.wait(61 * SECOND_US, &[0, 1, 2]);
    let is_withdrawal = |body: &Vec<u8>| {
        matches!(HubRequest::decode(body), Ok(HubRequest::Subscribe { name: b"news.*", subscribers: 0, .. }))
    };
    assert_eq!(
        [0, 2].map(|node| bench.take(node, FrameKind::HubRequest).iter().any(is_withdrawal)),
        [false, true]
    );
}
