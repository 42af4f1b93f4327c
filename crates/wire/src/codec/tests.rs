//! The bytes of released frames, which processes of other versions rely on. Spaces separate the fields.

use crate::distributed::HoldReport;
use crate::feed::{self, Answer, Cursor, Kept, Position, Progress};
use crate::frame::FRAME_HEADER_BYTES;
use crate::frame::clock::{ClockReply, ClockRequest};
use crate::hello::{Channel, Hello, HelloAck, ProbeAck, Responder};
use crate::hub::{HubEvent, HubRequest, Topic, WaitKind};
use crate::leads::{LeaderTerm, Leads};
use crate::read_index::ReadIndex;
use crate::usage::{PartitionUsage, Usage};
use crate::{MetaAnswer, WireError};
use core::fmt::Debug;
use ringfort_ring::{NodeId, PartitionId, Slot};

const TERM: LeaderTerm = LeaderTerm { incarnation: 2, term: 7 };
const POSITION: Position = Position { splits: 1, partition: PartitionId(2), incarnation: 3, index: 4 };

fn n1() -> NodeId {
    NodeId("n1".into())
}

/// Parses hexadecimal fields. `7/4` stands for the number 7 in four bytes.
pub(crate) fn bytes(text: &str) -> Vec<u8> {
    let field = |field: &str| match field.split_once('/') {
        Some((number, len)) => number.parse::<u128>().unwrap().to_le_bytes()[..len.parse().unwrap()].to_vec(),
        None => (0..field.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&field[at..at + 2], 16).unwrap())
            .collect(),
    };
    text.split_whitespace().flat_map(field).collect()
}

/// Asserts that `encode` appends a frame of `kind` with this body, and returns the body.
#[track_caller]
pub(crate) fn assert_frame(encode: &dyn Fn(&mut Vec<u8>), kind: u8, body: &str) -> &'static [u8] {
    let (mut frame, body) = (Vec::new(), bytes(body));
    encode(&mut frame);
    assert_eq!((frame[4], &frame[FRAME_HEADER_BYTES..]), (kind, &body[..]));
    body.leak()
}

#[track_caller]
fn pin<T: PartialEq + Debug>(
    value: T,
    encode: fn(&T, &mut Vec<u8>),
    decode: fn(&'static [u8]) -> Result<T, WireError>,
    kind: u8,
    body: &str,
) {
    assert_eq!(decode(assert_frame(&|out| encode(&value, out), kind, body)), Ok(value));
}

#[test]
fn handshakes_keep_their_bytes() {
    let hello = Hello {
        feature_level: 10,
        channel: Channel::Snapshot,
        cluster_id: 1,
        node: "n1".into(),
        store_id: 2,
        worker: 3,
        to_worker: 4,
        nonce: None,
    };
    let body = "52474632 10/2 03 1/16 2/16 3/2 4/2 2/4 6e31";
    pin(hello.clone(), Hello::encode, Hello::decode, 1, body);
    let with_nonce = Hello { nonce: Some([9; 32]), ..hello };
    pin(with_nonce, Hello::encode, Hello::decode, 1, &format!("{body} {}", "09".repeat(32)));
    let ack = HelloAck { feature_level: 10, cluster_id: 1, store_id: 2, workers: 3, node: "n1".into() };
    assert_frame(&|out| Responder::new(None, [0; 32]).accept(&ack, out), 2, "10/2 1/16 2/16 3/2 2/4 6e31");
    let probe = ProbeAck { node: "n1".into(), store_id: 1, config_hash: 2, map: b"{}".to_vec() };
    pin(probe, ProbeAck::encode, ProbeAck::decode, 41, "1/16 2/8 2/4 6e31 2/4 7b7d");
}

#[test]
fn reports_of_workers_keep_their_bytes() {
    let leads = Leads { node: n1(), worker: 1, workers: 2, leader_terms: vec![(PartitionId(3), TERM)] };
    pin(leads, |leads, out| leads.encode(1, out), Leads::decode, 17, "0120 2/2 2/4 6e31 3/2 2/4 7/8");
    let partitions = vec![(PartitionId(3), PartitionUsage { bytes: 4, commands_per_s: 5 })];
    let usage = Usage { splits: 1, node: n1(), worker: 2, is_busy: true, partitions };
    pin(usage, Usage::encode, Usage::decode, 55, "01 2/2 01 2/4 6e31 3/2 4/8 5/4");
    let holds =
        HoldReport { partition: PartitionId(3), ranges: vec![(Slot(1), Slot(9))], waiting: vec![7, 8] };
    let body = format!("{} 3/2 4/4 1/2 9/2 7/8 8/8", "ff".repeat(16));
    pin(holds, HoldReport::encode, HoldReport::decode, 15, &body);
}

#[test]
fn questions_between_nodes_keep_their_bytes() {
    pin(ClockRequest { sent_us: 5, node: n1() }, ClockRequest::encode, ClockRequest::decode, 70, "5/8 6e31");
    for (agreed_ms, body) in [(None, "5/8 6/8 0/8 6e31"), (Some(7), "5/8 6/8 7/8 6e31")] {
        let reply = ClockReply { asked_us: 5, wall_ms: 6, agreed_ms, node: n1() };
        pin(reply, ClockReply::encode, ClockReply::decode, 71, body);
    }
    for (answer, body) in [
        (MetaAnswer::Done(b"{}".to_vec()), "00 7b7d"),
        (MetaAnswer::NotLeader("n1".into()), "01 6e31"),
        (MetaAnswer::Refused("no".into()), "02 6e6f"),
        (MetaAnswer::Again, "03"),
    ] {
        pin(answer, MetaAnswer::encode, MetaAnswer::decode, 23, body);
    }
    let mut index = ReadIndex::new(1, 2, (3, 4), 5);
    index.add_accepted(3);
    assert_frame(
        &|out| ReadIndex::encode_reply(out, 7, [index].into_iter()),
        11,
        "7/8 1/2 2/4 3/8 4/8 5/8 8/16",
    );
}

#[test]
fn messages_of_hubs_keep_their_bytes() {
    let subscribe = HubRequest::Subscribe { id: 1, topic: Topic::Shard, subscribers: 3, name: b"c" };
    pin(subscribe, HubRequest::encode, HubRequest::decode, 24, "03 1/8 02 3/4 1/4 63");
    let enter = HubRequest::Enter {
        partition: 1,
        leader_term: TERM,
        id: 3,
        waited_us: 4,
        is_first: true,
        need: WaitKind::Followers,
        database: 5,
        key: b"k",
        group: b"",
        after: b"",
    };
    pin(enter, HubRequest::encode, HubRequest::decode, 24, "08 1/2 2/4 7/8 3/8 4/8 01 04 05 1/4 6b 0/4 0/4");
    let gap = HubEvent::AfterGap { partition: 1, ids: &[[2; 8]] };
    pin(gap, HubEvent::encode, HubEvent::decode, 25, "0f 1/2 8/4 0202020202020202");
}

#[test]
fn messages_of_feeds_keep_their_bytes() {
    let cursors = vec![Cursor { after: POSITION, offset: 5 }];
    for (request, fields) in [
        (
            feed::Request::Keep { feed: 9, positions: vec![POSITION], report: b"{}".to_vec() },
            "9/8 2/4 7b7d 01 2/2 3/4 4/8",
        ),
        (
            feed::Request::Read { wait_ms: 9, bytes: 8, cursors, with_histories: true },
            "9/4 08000080 01 2/2 3/4 4/8 5/4",
        ),
        (feed::Request::Drop { feed: 9 }, "9/8"),
        (feed::Request::Lag { state: 9, lag_ms: 8 }, "9/4 8/8"),
    ] {
        assert_eq!(request.words(0)[4], bytes(fields));
    }
    let (kept, mut reply) = (Kept { workers: 1, bytes: 2, bytes_max: 3, recorded_bytes: 4 }, Vec::new());
    kept.encode(&mut reply);
    assert_eq!((Kept::decode(&reply), reply), (Ok(kept), bytes("1/2 2/8 3/8 4/8")));
    let entries = |unread_since_ms| {
        let progress = Progress { through: 7, unread_since_ms, is_leader: true };
        Answer::Entries { entries: b"e", progress }
    };
    for (answer, fields) in [
        (entries(Some(8)), "00 1/4 65 7/8 8/8 01"),
        (entries(None), "00 1/4 65 7/8 ffffffffffffffff 01"),
        (Answer::Piece { bytes: b"e", total: 9 }, "01 1/4 65 9/4"),
        (Answer::Split { first_child: POSITION }, "02 01 2/2 3/4 4/8"),
        (Answer::Lacks, "03"),
        (Answer::NoReplica, "04"),
        (Answer::OtherIncarnation(2), "05 2/4"),
    ] {
        let mut reply = Vec::new();
        answer.encode(&mut reply);
        assert_eq!((Answer::decode_all(&reply), &reply), (Ok(vec![answer]), &bytes(fields)));
    }
}
