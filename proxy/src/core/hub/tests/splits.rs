//! A hub's way from 16 partitions to 32, for each order in which it can learn of the split.

use super::*;
use ringfort_wire::map::split::{CHILD_TERM, with_splits};

/// The child through which PUBLISH goes.
const CHILD: u16 = 31;
/// The attempt that is decided.
const ATTEMPT: u64 = 2;

fn child_term(previous_term: u64) -> HubEvent<'static> {
    let leader_term = LeaderTerm { incarnation: 2, term: previous_term + 1 };
    HubEvent::LeaderTerm { partition: with_splits(CHILD, 1), leader_term, previous_term, has_told: false }
}

fn child_message(number: u64, payload: &[u8]) -> HubEvent<'_> {
    HubEvent::Message { partition: CHILD, publisher: 5, number, ids: FIRST, channel: b"c", payload }
}

impl Bench {
    fn seal(&mut self, attempt: u64) {
        let mut bytes = Vec::new();
        HubEvent::Sealed { partition: LAST, attempt }.encode(&mut bytes);
        self.proxy.link_hub_event(link(0), &bytes[frame::FRAME_HEADER_BYTES..], self.now_us).unwrap();
        self.turn();
    }

    fn decide(&mut self) {
        let mut map = testing::split(
            &ClusterMap { feature_level: level::NEWEST, settings: [].into(), ..testing::map(3, 16) },
            2,
        );
        map.split_state_mut().number = ATTEMPT;
        assert!(self.proxy.update_map(map));
        self.turn();
    }
}

#[test]
fn a_child_neither_overtakes_nor_repeats_its_parent() {
    let parent: fn(&mut Bench) = |bench| {
        bench.send_events(0, &[message(5, 1, b"a")]);
        bench.seal(ATTEMPT);
    };
    let child: fn(&mut Bench) = |bench| {
        bench.send_events(1, &[child_term(CHILD_TERM), child_message(1, b"a"), child_message(2, b"b")])
    };
    let steps = [parent, child, Bench::decide];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut bench = Bench::new();
        order.into_iter().for_each(|step| steps[step](&mut bench));
        assert_eq!(bench.received(), "message c a message c b", "{order:?}");
    }
}

#[test]
fn a_gap_between_a_parent_and_its_child_disconnects_the_subscribers() {
    for (seal, previous_term) in [(ATTEMPT - 1, CHILD_TERM), (ATTEMPT, CHILD_TERM + 1)] {
        let mut bench = Bench::new();
        bench.seal(seal);
        bench.decide();
        bench.send_events(1, &[child_term(previous_term), child_message(2, b"b")]);
        bench.wait(3 * SECOND_US, &[0, 1]);
        assert_eq!(bench.received(), "cut");
    }
}

#[test]
fn the_child_gets_the_unanswered_publications() {
    let mut bench = Bench::new();
    let publisher = bench.open("PUBLISH c a\nPUBLISH c b");
    bench.send_events(0, &[published(1)]);
    bench.seal(ATTEMPT);
    bench.decide();
    bench.send_events(1, &[child_term(CHILD_TERM)]);
    assert_eq!(bench.serve(1), ["2 b"]);
    bench.send_events(1, &[HubEvent::Published { partition: CHILD, number: 2, subscribers: 7, hubs: &[] }]);
    assert_eq!(bench.read(publisher), ":1 :7");
}

#[test]
fn a_parents_leader_is_not_taken_for_that_of_the_child_with_its_number() {
    let mut bench = Bench::new();
    bench.seal(ATTEMPT);
    bench.decide();
    // The slot of `c` is in child 14.
    bench.send_events(2, &[new_term(14, 9, 8, false)]);
    bench.open("SPUBLISH c a");
    assert_eq!(bench.serve(2), [""; 0]);
}

#[test]
fn a_late_hub_that_a_worker_has_forgotten_attaches_again() {
    let mut bench = Bench::new();
    bench.send_events(1, &[child_term(CHILD_TERM), HubEvent::Forgot {}]);
    bench.wait(6 * SECOND_US, &[0, 2]);
    bench.decide();
    let is_attach = |body: &Vec<u8>| matches!(HubRequest::decode(body), Ok(HubRequest::Attach { .. }));
    assert!(bench.take(1, FrameKind::HubRequest).iter().any(is_attach));
}

#[test]
fn a_waiter_enters_at_the_child_once_in_any_order_of_events() {
    let farewell: fn(&mut Bench) = |bench| bench.send_events(0, &[HubEvent::Farewell { partition: P }]);
    let child: fn(&mut Bench) = |bench| {
        let leader_term = LeaderTerm { incarnation: 2, term: CHILD_TERM + 1 };
        let partition = with_splits(2 * P, 1);
        bench.send_events(
            1,
            &[HubEvent::LeaderTerm { partition, leader_term, previous_term: CHILD_TERM, has_told: false }],
        );
    };
    let entered = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
        HubRequest::Enter { partition, .. } => Some(partition),
        _ => None,
    };
    let steps = [farewell, child, Bench::decide];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut bench = Bench::new();
        bench.open("BLPOP c 0");
        bench.seal(ATTEMPT);
        order.into_iter().for_each(|step| steps[step](&mut bench));
        let partitions: Vec<_> = bench.take(1, FrameKind::HubRequest).iter().filter_map(entered).collect();
        assert_eq!(partitions, [2 * P], "{order:?}");
    }
}

#[test]
fn the_worker_of_a_future_child_gets_the_subscriptions_before_the_split() {
    let mut bench = Bench::new();
    // Of two workers, the first has no replica of `P`, but will have its first child.
    bench.proxy.link_down(link(1), 0);
    assert!(bench.proxy.link_up(link(1), 2, 0));
    bench.open("SSUBSCRIBE {c}sharded");
    let is_subscribed = |bench: &mut Bench| {
        bench
            .take(1, FrameKind::HubRequest)
            .iter()
            .any(|body| String::from_utf8_lossy(body).contains("{c}sharded"))
    };
    assert!(!is_subscribed(&mut bench));

    let mut map = bench.proxy.map().unwrap().clone();
    map.epoch += 1;
    map.split_state_mut().announced = Some(testing::map(3, 32).partitions);
    map.split_state_mut().number = ATTEMPT;
    assert!(bench.proxy.update_map(map));
    bench.turn();
    assert!(is_subscribed(&mut bench));
}
