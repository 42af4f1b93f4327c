//! The messages of scripts follow the order of their sequence numbers.

use super::*;
use ringfort_resp::Command;
use ringfort_wire::Sequence;
use ringfort_wire::carried::reports;
use ringfort_wire::hub::{CHANNEL_CLASSES, channel_class};
use ringfort_wire::request::CommandBody;

fn sequence_number(sequence: u16, number: u64) -> Vec<u8> {
    let mut encoded = Vec::new();
    SequenceNumber { sequence: Sequence(sequence), previous: number - 1, number }.encode(&mut encoded);
    encoded
}

impl Bench {
    /// Lets a new client's write publish `payload` as the run with this number.
    fn commit_run(&mut self, number: u64, payload: &str) -> ClientId {
        let (mut list, mut reply) = (Vec::new(), b"+OK\r\n".to_vec());
        carried::put(&mut list, false, b"c", payload.as_bytes());
        carried::wrap(&list, &mut reply, 0);
        reports::add_sequence_numbers(&mut reply, &sequence_number(1, number));
        let client = self.open("SET c v");
        self.commit(&reply);
        client
    }

    /// Answers the confirmations that any node was sent, and returns the numbers of their sequence numbers.
    fn confirm(&mut self, reply: &[u8]) -> Vec<u64> {
        let mut numbers = Vec::new();
        while let Some((node, body)) =
            (0..3).find_map(|node| Some((node, self.take(node, FrameKind::Request).pop()?)))
        {
            let Request { id, kind, command, .. } = Request::decode(&body).unwrap();
            let status =
                if kind == RequestKind::OpenSession { Status::Opened(1) } else { Status::Done(reply) };
            if let Ok(body) = CommandBody::decode(command) {
                assert_eq!(body.command, Command::ConfirmSequenceNumbers as u16);
                numbers.extend(
                    SequenceNumber::decode_all(body.args().unwrap()[0])
                        .map(|sequence_number| sequence_number.number),
                );
            }
            self.proxy.link_reply(link(node), &Reply { id, status }, self.now_us);
            self.turn();
        }
        numbers
    }

    fn send_order_event(&mut self, node: usize, event: HubEvent<'_>) {
        let mut bytes = Vec::new();
        event.encode(&mut bytes);
        self.proxy.link_hub_event(link(node), &bytes[frame::FRAME_HEADER_BYTES..], self.now_us).unwrap();
        self.turn();
    }

    /// Sends the first message of a publisher.
    fn send_sequenced(&mut self, node: usize, publisher: u64, sequence_numbers: &[u8]) {
        self.send_order_event(
            node,
            HubEvent::Sequenced { partition: LAST, publisher, number: 1, sequence_numbers },
        );
        self.send_events(node, &[message(publisher, 1, publisher.to_string().as_bytes())]);
    }
}

#[test]
fn a_message_waits_for_the_earlier_commit_and_holds_up_only_its_client() {
    let mut bench = Bench::unordered();
    let client = bench.commit_run(2, "second");
    bench.send(client, "PUBLISH c behind");
    bench.open("PUBLISH c other");
    assert_eq!(bench.serve(0), ["await 2", "1 other"]);
    bench.commit_run(1, "first");
    assert_eq!(bench.serve(0), ["2 first", "3 second", "4 behind"]);
}

#[test]
fn a_new_leader_learns_what_is_delivered_and_what_waits() {
    let mut bench = Bench::new();
    bench.commit_run(1, "first");
    bench.commit_run(3, "third");
    bench.send_events(0, &[published(1), HubEvent::Farewell { partition: LAST }]);
    bench.send_events(2, &[new_term(LAST, 2, 1, false)]);
    assert_eq!(bench.serve(2), ["delivered 1", "await 3"]);
    bench.send_order_event(2, HubEvent::Ready { sequence: 1, number: 3 });
    assert_eq!(bench.serve(2), ["2 third"]);
}

#[test]
fn a_late_message_disconnects_its_subscribers_even_under_the_next_leader() {
    let mut bench = Bench::new();
    let other = bench.open("SUBSCRIBE other");
    (0..3).for_each(|node| drop(bench.serve(node)));
    bench.send_sequenced(0, 1, &sequence_number(1, 1));
    bench.send_sequenced(0, 3, &sequence_number(1, 3));
    bench.send_events(2, &[new_term(LAST, 2, 1, false)]);
    // Neither a copy nor a lower number of another slot is late.
    bench.send_sequenced(2, 1, &sequence_number(1, 1));
    bench.send_sequenced(2, 4, &sequence_number(2, 1));
    bench.send_events(0, &[HubEvent::Farewell { partition: LAST }]);
    assert_eq!(bench.received(), "message c 1 message c 3 message c 4");
    bench.send_sequenced(2, 2, &[sequence_number(1, 2), sequence_number(3, 1)].concat());
    assert_eq!(bench.received(), "cut");
    assert_eq!(bench.read(other), "subscribe other :1");
}

#[test]
fn a_run_is_confirmed_once_all_its_messages_are_published() {
    let (mut list, mut reply) = (Vec::new(), b"*1\r\n+OK\r\n".to_vec());
    carried::put(&mut list, false, b"c", b"of a script");
    carried::wrap(&list, &mut reply, 0);
    reports::add_sequence_numbers(&mut reply, &sequence_number(1, 1));
    let mut bench = Bench::new();
    bench.open("MULTI\nSET c v\nSPUBLISH c queued\nEXEC");
    bench.commit(&reply);
    bench.send_events(0, &[published(1)]);
    bench.wait(200_000, &[0]);
    assert!(bench.confirm(b"+OK\r\n").is_empty() && bench.proxy.has_unconfirmed_runs());
    bench.send_events(0, &[HubEvent::Published { partition: P, number: 2, subscribers: 0, hubs: &[] }]);
    for (reply, numbers) in [(&b"-MISCONF full\r\n"[..], &[1][..]), (b"+OK\r\n", &[1]), (b"+OK\r\n", &[])] {
        bench.wait(200_000, &[0]);
        assert_eq!(bench.confirm(reply), numbers);
    }
    assert!(!bench.proxy.has_unconfirmed_runs() && !bench.proxy.has_claims());
}

#[test]
fn a_failed_message_leaves_its_run_unconfirmed_or_else_fails_its_script() {
    let (mut list, mut unsequenced) = (Vec::new(), b"+OK\r\n".to_vec());
    carried::put(&mut list, false, b"c", b"m");
    carried::wrap(&list, &mut unsequenced, 0);
    let mut bench = Bench::new();
    let sequenced = bench.commit_run(1, "m");
    let other = bench.open("SET c v");
    bench.commit(&unsequenced);
    bench.wait(3 * SECOND_US, &[0]);
    assert_eq!(bench.read(sequenced), "+OK");
    assert!(bench.read(other).starts_with("-ERR outcome unknown"));
    assert!(bench.confirm(b"+OK\r\n").is_empty());
}

#[test]
fn a_lost_run_disconnects_those_who_had_subscribed_to_its_channels() {
    let mut bench = Bench::new();
    let [pattern, other] = ["PSUBSCRIBE x*", "SUBSCRIBE other"].map(|line| bench.open(line));
    bench.serve(0);
    bench.wait(3 * SECOND_US, &[0]);
    let newer = bench.open("SSUBSCRIBE c");
    bench.serve(0);
    let mut ages_us = [u64::MAX.to_le_bytes(); CHANNEL_CLASSES];
    ages_us[channel_class(b"c")] = (3 * SECOND_US).to_le_bytes();
    bench.send_events(0, &[HubEvent::Lost { partition: P, ages_us: &ages_us }]);
    let are_cut = [bench.subscriber, pattern, other, newer].map(|client| bench.read(client).ends_with("cut"));
    assert_eq!(are_cut, [true, true, false, false]);
}

#[test]
fn no_message_is_delivered_behind_a_gap() {
    let mut bench = Bench::new();
    bench.send_events(0, &[HubEvent::AfterGap { partition: LAST, ids: FIRST }, message(5, 1, b"m")]);
    assert_eq!(bench.received(), "cut");
}
