//! Keyspace events and client-side caches.

use super::*;
use ringfort_wire::hub::key_hash;

/// The id of a hub's second subscription.
const SECOND: &[[u8; 8]] = &[(1u64 << 32 | 1).to_le_bytes()];

fn changed() -> HubEvent<'static> {
    HubEvent::Changed { partition: P, hash: key_hash(b"c"), author: 0 }
}

fn event(index: u64, number: u64, payload: &[u8]) -> HubEvent<'_> {
    HubEvent::Event { partition: P, index, number, ids: SECOND, channel: b"__key", payload }
}

impl Bench {
    /// Sets up node 1 as the leader of all partitions in term 2, and a client that has sent `lines` and read the
    /// replies.
    pub(super) fn with(lines: &str) -> (Self, ClientId) {
        let mut bench = Self::new();
        bench.send_events(0, &[P, LAST].map(|partition| HubEvent::Farewell { partition }));
        for partition in 0..16 {
            let leader_term = LeaderTerm { incarnation: 1, term: 2 };
            bench.send_events(
                1,
                &[HubEvent::LeaderTerm { partition, leader_term, previous_term: 1, has_told: false }],
            );
        }
        let client = bench.open(&format!("HELLO 3\n{lines}"));
        (0..3).for_each(|node| drop(bench.serve(node)));
        bench.read(client);
        (bench, client)
    }

    pub(super) fn get(&mut self, client: ClientId) -> String {
        self.send(client, "GET c");
        self.commit(b"+v\r\n");
        self.read(client)
    }

    /// Advances time while node 1 answers the probes, as if each had been in flight for `late_us`.
    fn vouch(&mut self, us: u64, late_us: u64) {
        for _ in 0..us / 100_000 {
            self.wait(100_000, &[0, 1, 2]);
            for body in self.take(1, FrameKind::HubRequest) {
                if let Ok(HubRequest::Probe { partition, asked_us, .. }) = HubRequest::decode(&body) {
                    self.send_events(1, &[HubEvent::Vouched { partition, asked_us: asked_us - late_us }]);
                }
            }
        }
    }
}

#[test]
fn a_key_is_named_before_its_read_also_in_a_bundle() {
    let (mut bench, client) = Bench::with("CLIENT TRACKING ON");
    bench.get(client);
    bench.serve(1);
    bench.send(client, "MGET {c}2 a");
    let kinds: Vec<FrameKind> = bench.unread[1].iter().map(|(kind, _)| *kind).collect();
    assert_eq!(kinds[..3], [FrameKind::HubRequest, FrameKind::HubRequest, FrameKind::ReadMany]);
}

#[test]
fn a_key_is_tracked_in_the_partition_of_its_database() {
    let table = [
        ("SELECT 15\nGET c", P),
        ("SELECT 17\nGET c", 1),
        ("MULTI\nSELECT 31\nGET c\nEXEC", LAST),
        ("SELECT 16\nMULTI\nGET c\nSELECT 0\nEXEC", 0),
    ];
    for (lines, expected) in table {
        let (mut bench, client) = Bench::with("CLIENT TRACKING ON");
        bench.send(client, lines);
        let tracked = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
            HubRequest::Track { partition, .. } => Some(partition),
            _ => None,
        };
        assert_eq!(bench.take(1, FrameKind::HubRequest).iter().find_map(tracked), Some(expected), "{lines}");
        bench.read(client);
        bench.send_events(1, &[HubEvent::Changed { partition: expected, hash: key_hash(b"c"), author: 0 }]);
        assert_eq!(bench.read(client), "invalidate c", "{lines}");
    }
}

#[test]
fn an_invalidation_that_passes_its_read_is_repeated_behind_it() {
    for (event, told) in [(changed(), "invalidate c"), (HubEvent::Flushed { partition: P }, "invalidate _")] {
        let (mut bench, client) = Bench::with("CLIENT TRACKING ON\nGET c\nGET a");
        bench.send_events(1, &[event]);
        assert_eq!(bench.read(client), told);
        bench.commit(b"+old\r\n");
        assert_eq!(bench.read(client), format!("+old {told}"));
    }
}

#[test]
fn a_cache_lasts_only_while_a_leader_vouches_in_time() {
    for (mode, told) in [("", "invalidate c"), ("BCAST", "invalidate _")] {
        let (mut bench, client) = Bench::with(&format!("CLIENT TRACKING ON {mode}"));
        assert_eq!(bench.get(client), "+v");
        bench.vouch(3 * SECOND_US, 0);
        assert_eq!(bench.read(client), "");
        bench.vouch(800_000, SECOND_US);
        assert_eq!(bench.read(client), told);
    }
}

#[test]
fn a_cache_ends_with_its_leader_term_and_none_starts_without_one() {
    let (mut bench, client) = Bench::with("CLIENT TRACKING ON");
    bench.get(client);
    bench.send_events(1, &[HubEvent::Farewell { partition: P }]);
    assert_eq!(bench.read(client), "invalidate c");
    assert_eq!(bench.get(client), "+v invalidate c");
    bench.send(client, &(0..2000).fold("EXISTS".to_owned(), |line, i| format!("{line} {{c}}{i}")));
    bench.commit(b":0\r\n");
    assert_eq!(bench.read(client), ":0 invalidate _", "too many to remember");
}

#[test]
fn the_keys_go_with_the_last_client() {
    let (mut bench, client) = Bench::with("CLIENT TRACKING ON\nGET c");
    let shows = |bench: &mut Bench, count: u64| {
        let asker = bench.open("INFO stats");
        let info = bench.read(asker);
        ["keys", "items"].iter().all(|what| info.contains(&format!("tracking_total_{what}:{count}")))
    };
    assert!(shows(&mut bench, 1));
    bench.commit(b"+v\r\n");
    bench.send(client, "RESET");
    bench.wait(100_000, &[1]);
    assert!(shows(&mut bench, 0));
}

#[test]
fn an_event_is_sent_once_and_a_gap_disconnects_its_subscribers() {
    for (untold, expected) in [(3, "message __key c"), (4, "message __key c"), (5, "cut")] {
        let (mut bench, client) = Bench::with("SUBSCRIBE __key");
        bench.send_events(
            1,
            &[event(4, 0, b"a"), HubEvent::Told { partition: P, index: 4 }, event(5, 0, b"b")],
        );
        assert_eq!(bench.read(client), "message __key a message __key b");
        bench.proxy.link_down(link(1), 0);
        bench.send_events(2, &[new_term(P, 3, 2, false), HubEvent::Untold { partition: P, index: untold }]);
        bench.send_events(2, &[event(4, 0, b"a"), event(5, 0, b"b"), event(5, 1, b"c")]);
        assert_eq!([bench.read(client), bench.received()], [expected, ""]);
    }
}

#[test]
fn a_request_id_that_recurs_is_not_taken_for_a_noloop_clients_write() {
    let (mut bench, client) = Bench::with("CLIENT TRACKING ON NOLOOP");
    bench.send(client, "GET c");
    let author = Request::decode(&bench.take(1, FrameKind::Request)[0]).unwrap().id;
    bench.proxy.link_reply(link(1), &Reply { id: author, status: Status::Done(b"+v\r\n") }, 0);
    bench.vouch(300_000, 0);
    bench.send_events(1, &[HubEvent::Changed { partition: P, hash: key_hash(b"c"), author }]);
    assert_eq!(bench.read(client), "+v invalidate c");
}
