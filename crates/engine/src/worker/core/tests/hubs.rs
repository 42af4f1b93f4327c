//! Tests of the events that a leader sends to its attached hubs.

mod blocking;

use super::*;
use ringfort_wire::frame;
use ringfort_wire::hello::Channel;
use ringfort_wire::hub::{HubEvent, HubRequest, REFUSED, Topic};

const SUBSCRIBE: HubRequest<'static> =
    HubRequest::Subscribe { id: 1, topic: Topic::Shard, subscribers: 3, name: b"c" };

/// The first node, with the links of hub 1, which publishes, and of hub 2, which has subscribed.
struct HubLinks {
    cluster: Cluster,
    publisher: u64,
    subscriber: u64,
}

impl HubLinks {
    fn new() -> Self {
        let mut cluster = Cluster::new(&sample_map(), 1_000_000);
        cluster.run(200_000, |_| false);
        let mut hubs = Self { cluster, publisher: 0, subscriber: 0 };
        (hubs.publisher, hubs.subscriber) = (hubs.attach(1, 5), hubs.attach(2, 5));
        hubs.send(hubs.subscriber, SUBSCRIBE);
        hubs
    }

    fn attach(&mut self, hub: u64, serial: u64) -> u64 {
        let link = self.cluster.nodes[0].link_open(level::NEWEST);
        self.send(link, HubRequest::Attach { hub, serial, is_foreign: false });
        self.send(link, HubRequest::Sync { serial });
        link
    }

    fn send(&mut self, link: u64, request: HubRequest<'_>) {
        let (mut bytes, now) = (Vec::new(), at(self.cluster.now_us));
        request.encode(&mut bytes);
        self.cluster.nodes[0].link_data(link, &bytes, now).unwrap();
        self.cluster.nodes[0].turn(&At(now)).unwrap();
    }

    fn any_leader_term(&self) -> (u16, ringfort_wire::leads::LeaderTerm) {
        let led = self.cluster.nodes[0]
            .groups()
            .find_map(|group| Some((group.id().partition()?.0, group.leader_term()?)));
        led.unwrap()
    }

    fn publish(&mut self, payload: &[u8]) {
        self.publish_to(Topic::Shard, payload);
    }

    fn publish_to(&mut self, topic: Topic, payload: &[u8]) {
        let (partition, leader_term) = self.any_leader_term();
        self.send(
            self.publisher,
            HubRequest::Publish { partition, leader_term, number: 1, topic, channel: b"c", payload },
        );
    }

    fn read(&mut self, link: u64) -> String {
        let node = &mut self.cluster.nodes[0];
        let (mut words, output, mut start) = (Vec::new(), node.link_output(link).0, 0);
        while let Some(frame) = frame::next(&output[start..], Channel::Requests).unwrap() {
            start += frame.consumed;
            words.push(
                match HubEvent::decode(frame.body).ok().filter(|_| frame.kind == FrameKind::HubEvent) {
                    Some(HubEvent::Entered { id, is_offered: false, .. }) => format!("{id} waits"),
                    Some(HubEvent::Offer { id, .. }) => format!("offer {id}"),
                    Some(HubEvent::Held { followers, .. }) => format!("held by {followers}"),
                    Some(HubEvent::Message { .. }) => "message".to_owned(),
                    Some(HubEvent::Published { subscribers: REFUSED, .. }) => "refused".to_owned(),
                    Some(HubEvent::Published { subscribers, .. }) => format!("{subscribers} reached"),
                    Some(HubEvent::LeaderTerm { has_told: true, .. }) => "has told".to_owned(),
                    Some(HubEvent::Vouched { .. }) => "vouched".to_owned(),
                    Some(HubEvent::Forgot {}) => "forgot".to_owned(),
                    _ => continue,
                },
            );
        }
        node.link_sent(link, start, at(self.cluster.now_us));
        words.join(", ")
    }

    fn read_both(&mut self) -> [String; 2] {
        [self.read(self.subscriber), self.read(self.publisher)]
    }

    fn run(&mut self) {
        self.cluster.settle(0, at(self.cluster.now_us));
        self.cluster.run(5_000, |_| false);
    }
}

#[test]
fn a_leader_publishes_when_it_knows_that_it_leads_and_answers_afterwards() {
    let mut hubs = HubLinks::new();
    hubs.cluster.run(400_000, |_| false);
    hubs.publish(b"without a lease");
    assert_eq!(hubs.read_both(), ["", ""]);
    hubs.run();
    assert_eq!(hubs.read_both(), ["message", "3 reached"]);
    hubs.publish(b"with one");
    assert_eq!(hubs.read_both(), ["message", ""]);
    hubs.run();
    assert_eq!(hubs.read_both(), ["", "3 reached"]);
}

#[test]
fn only_the_last_partition_publishes_to_plain_channels() {
    let mut hubs = HubLinks::new();
    let subscribe = HubRequest::Subscribe { id: 2, topic: Topic::Channel, subscribers: 1, name: b"c" };
    hubs.send(hubs.subscriber, subscribe);
    hubs.publish_to(Topic::Channel, b"by slot");
    hubs.run();
    assert_eq!(hubs.read_both(), ["", "refused"]);
}

#[test]
fn a_leader_answers_cache_probes_only_when_it_knows_that_it_leads() {
    let mut hubs = HubLinks::new();
    hubs.cluster.run(400_000, |_| false);
    let (partition, leader_term) = hubs.any_leader_term();
    hubs.send(hubs.subscriber, HubRequest::Probe { partition, leader_term, asked_us: 1 });
    assert_eq!(hubs.read_both(), ["", ""]);
    hubs.run();
    assert_eq!(hubs.read_both(), ["vouched", ""]);
}

#[test]
fn a_hub_that_is_away_is_notified_when_it_returns() {
    let mut hubs = HubLinks::new();
    hubs.cluster.nodes[0].link_close(hubs.subscriber);
    hubs.publish(b"missed");
    hubs.run();
    hubs.subscriber = hubs.attach(2, 7);
    assert_eq!(hubs.read_both(), ["has told", "0 reached"]);
    let late = hubs.attach(2, 6);
    hubs.send(late, SUBSCRIBE);
    hubs.publish(b"to nobody");
    assert_eq!(hubs.read_both(), ["", "0 reached"]);
}

#[test]
fn a_hub_that_does_not_read_is_forgotten_and_holds_no_publisher_up() {
    let mut hubs = HubLinks::new();
    for bytes in [32 << 20, 32 << 20, 1, 1] {
        hubs.publish(&vec![0; bytes]);
        hubs.run();
    }
    let answers = "3 reached, 3 reached, 3 reached, 0 reached";
    assert_eq!(hubs.read_both(), ["message, message, forgot", answers]);
}

#[test]
fn a_node_counts_its_own_subscribers_and_those_of_proxies_in_the_partitions_that_it_leads() {
    let mut hubs = HubLinks::new();
    let partitions = sample_map().partitions;
    let is_led = |name: &String| {
        let partition = partitions.of(ringfort_testing::slot_of(name.as_bytes()));
        hubs.cluster.nodes[0].group(GroupId::of(partition)).is_some_and(|group| group.raft().is_leader())
    };
    let name = (10..).map(|n| format!("c{n}")).find(is_led).unwrap();
    let subscribe =
        HubRequest::Subscribe { id: 2, topic: Topic::Shard, subscribers: 3, name: name.as_bytes() };
    hubs.send(hubs.subscriber, subscribe);
    let other_node = hubs.cluster.nodes[0].link_open(level::NEWEST);
    hubs.send(other_node, HubRequest::Attach { hub: 3, serial: 5, is_foreign: true });
    hubs.send(other_node, subscribe);
    let query = format!("PUBSUB SHARDNUMSUB {name}");
    assert_eq!(hubs.cluster.call(0, &query), format!("*2\r\n$3\r\n{name}\r\n:3\r\n"));
    let with_own = hubs.cluster.call(0, &format!("HELLO 3\r\nSSUBSCRIBE {name}\r\n{query}"));
    assert!(with_own.ends_with(":4\r\n"), "{with_own}");
}
