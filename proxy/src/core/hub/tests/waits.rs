//! Clients blocked on the key `c`.

use super::*;
use ringfort_resp::Command;
use ringfort_session::{FinalSave, Standalone};
use ringfort_wire::request::CommandBody;

/// The id of the first wait entry of a hub's first blocked client.
const PLACE: u64 = 1 << 16;
const OFFER: HubEvent<'static> = HubEvent::Offer { partition: P, id: PLACE };
const POPPED: &[u8] = b"*2\r\n$1\r\nc\r\n$1\r\nx\r\n";
const POPPED_WITH_EXPIRY: &[u8] = b"*3\r\n:5000\r\n:7\r\n*2\r\n$1\r\nc\r\n$1\r\nx\r\n";
const HELD: &[u8] = b"-TRYAGAIN A transaction holds the slot\r\n";

fn entered(id: u64, is_offered: bool, after: &[u8]) -> HubEvent<'_> {
    HubEvent::Entered { partition: P, id, is_offered, is_faulty: false, after }
}

impl Bench {
    fn with_waiter(lines: &str) -> (Self, ClientId) {
        let mut bench = Self::new();
        let client = bench.open(lines);
        assert_eq!(bench.entries(0).len(), 1);
        bench.send_events(0, &[entered(PLACE, false, b"7-0")]);
        (bench, client)
    }

    /// Takes the requests about wait entries that a node has received.
    fn entries(&mut self, node: usize) -> Vec<String> {
        let word = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
            HubRequest::Enter { waited_us, after, .. } => {
                Some(format!("enter {waited_us} {}", after.escape_ascii()))
            }
            HubRequest::Pass { .. } => Some("pass".to_owned()),
            HubRequest::Leave { .. } => Some("leave".to_owned()),
            _ => None,
        };
        self.take(node, FrameKind::HubRequest).iter().filter_map(word).collect()
    }

    /// Answers the next command that any node was sent, and returns it.
    fn execute(&mut self, reply: &[u8]) -> Option<String> {
        let (node, body) =
            (0..3).find_map(|node| Some((node, self.take(node, FrameKind::Request).pop()?)))?;
        let Request { id, kind, command, .. } = Request::decode(&body).unwrap();
        let status = if kind == RequestKind::OpenSession { Status::Opened(1) } else { Status::Done(reply) };
        self.proxy.link_reply(link(node), &Reply { id, status }, self.now_us);
        self.turn();
        let Ok(body) = CommandBody::decode(command) else { return self.execute(reply) };
        let (command, args) = (Command::from_u16(body.command)?, body.args().unwrap().join(&b' '));
        Some(format!("{command:?} {}", args.escape_ascii()))
    }

    /// Answers the commands of a lane that may be backing off, and returns them.
    fn execute_for_a_second(&mut self, reply: &[u8]) -> Vec<String> {
        let mut executed = Vec::new();
        for _ in 0..10 {
            executed.extend(self.execute(reply));
            self.wait(100_000, &[0]);
        }
        executed
    }
}

#[test]
fn what_was_popped_for_a_client_that_is_gone_is_put_back() {
    for (line, reply, put_back) in [
        ("BLPOP c 0", POPPED, "lpush c x"),
        ("BLMPOP 0 1 c RIGHT COUNT 2", b"*2\r\n$1\r\nc\r\n*2\r\n$1\r\nz\r\n$1\r\ny\r\n", "rpush c y z"),
        ("BZPOPMIN c 0", b"*3\r\n$1\r\nc\r\n$1\r\nm\r\n,-inf\r\n", "zadd c NX -inf m"),
        ("BLPOP c 0", POPPED_WITH_EXPIRY, "expiring c 5000 7 lpush x"),
        ("LOCK.ACQUIRE c ann 5000 WAIT 0", b":7\r\n", "lock.release c 7 undelivered"),
    ] {
        let (mut bench, client) = Bench::with_waiter(line);
        bench.send_events(0, &[OFFER]);
        bench.proxy.client_end_input(client);
        bench.execute(reply);
        assert_eq!(bench.entries(0), ["leave"]);
        assert_eq!(bench.execute(b"-MISCONF full\r\n"), Some(format!("PutBack {put_back}")));
        assert!(bench.proxy.has_claims());
        bench.wait(200_000, &[0]);
        assert_eq!(bench.execute(b":1\r\n"), Some(format!("PutBack {put_back}")));
        assert!(!bench.proxy.has_claims());
    }
}

#[test]
fn the_connection_of_a_client_that_has_hung_up_ends_only_after_the_put_back() {
    for replies in [&[POPPED, b":1\r\n"][..], &[POPPED, b"-WRONGTYPE other\r\n"], &[b"*-1\r\n"]] {
        let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
        bench.send_events(0, &[OFFER]);
        bench.proxy.client_end_input(client);
        for reply in replies {
            assert!(!bench.proxy.client_is_over(client));
            bench.execute(reply).unwrap();
        }
        assert!(bench.proxy.client_is_over(client));
    }
}

#[test]
fn a_client_that_has_hung_up_does_not_wait_for_a_delivered_or_overdue_pop() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.execute(POPPED);
    assert_eq!(bench.read(client), "c x");
    bench.send(client, "BLPOP c 0");
    bench.proxy.client_end_input(client);
    assert!(bench.proxy.client_is_over(client));

    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.proxy.client_end_input(client);
    bench.wait(6 * SECOND_US, &[0]);
    assert!(bench.proxy.client_is_over(client) && bench.proxy.has_claims());
}

#[test]
fn an_unsharded_database_is_waited_for_and_put_back_to_in_its_own_partition() {
    let mut bench = Bench::new();
    let client = bench.open("SELECT 31\nBLPOP b c 0");
    let entered = |body: &Vec<u8>| match HubRequest::decode(body).unwrap() {
        HubRequest::Enter { partition, database, .. } => Some((partition, database)),
        _ => None,
    };
    assert_eq!(
        bench.take(0, FrameKind::HubRequest).iter().filter_map(entered).collect::<Vec<_>>(),
        [(LAST, 31); 2]
    );
    let offered =
        HubEvent::Entered { partition: LAST, id: PLACE, is_offered: true, is_faulty: false, after: b"" };
    bench.send_events(0, &[offered]);
    bench.proxy.client_end_input(client);
    assert_eq!(bench.execute(b"*2\r\n$1\r\nb\r\n$1\r\nx\r\n").unwrap(), "BLPop b 0");
    let body = (0..3).find_map(|node| bench.take(node, FrameKind::Request).pop()).unwrap();
    let Request { partition, command, .. } = Request::decode(&body).unwrap();
    let put_back = CommandBody::decode(command).unwrap();
    assert_eq!((partition.0, put_back.command, put_back.database()), (LAST, Command::PutBack as u16, 31));
}

/// Returns a single server, a client whose pop is in flight, and one that has then sent `shutdown`.
fn shut_down_during_pop(shutdown: &str) -> (Bench, ClientId, ClientId) {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.clients.set_standalone(Standalone {
        request_stop: Some(Box::new(|| {})),
        keeps_data: false,
        shown: Default::default(),
        disabled: Vec::new().into(),
        saves: Arc::default(),
    });
    bench.send_events(0, &[OFFER]);
    let stopping = bench.open(shutdown);
    bench.proxy.start_final_save();
    bench.turn();
    (bench, client, stopping)
}

#[test]
fn shutdown_save_does_not_wait_for_a_pop_forever() {
    for (shutdown, overdue, later) in [
        ("SHUTDOWN SAVE", FinalSave::Failed, FinalSave::NotRequested),
        ("SHUTDOWN SAVE FORCE", FinalSave::Done, FinalSave::Done),
    ] {
        let (bench, ..) = shut_down_during_pop(shutdown);
        let states = [false, true, false].map(|is_overdue| FinalSave::poll(&bench.clients, is_overdue));
        assert_eq!(states, [FinalSave::Running, overdue, later]);
    }
}

#[test]
fn shutdown_save_lets_a_pop_in_flight_reach_its_client() {
    let (mut bench, client, stopping) = shut_down_during_pop("SHUTDOWN SAVE");
    bench.execute(POPPED);
    assert_eq!(bench.read(client), "c x");
    bench.proxy.start_final_save();
    bench.turn();
    assert_eq!(bench.read(client), "cut");
    assert_eq!(bench.read(stopping), "");
}

#[test]
fn a_pop_outlives_its_waiter_and_holds_no_other_write_up() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0.1");
    bench.send_events(0, &[OFFER]);
    let other = bench.open("DEL c");
    bench.wait(3 * SECOND_US, &[0]);
    assert!(bench.read(client).starts_with("-ERR outcome unknown"));
    assert!(bench.read(other).starts_with("-CLUSTERDOWN"));
    assert_eq!(bench.execute_for_a_second(POPPED), ["BLPop c 0.1", "PutBack lpush c x"]);
}

#[test]
fn a_pop_in_flight_is_awaited_beyond_the_timeout_like_any_write() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0.1");
    bench.send_events(0, &[OFFER]);
    bench.wait(1_300_000, &[0]);
    assert_eq!(bench.execute_for_a_second(POPPED), ["BLPop c 0.1"]);
    assert_eq!(bench.read(client), "c x");
}

#[test]
fn the_client_does_not_see_the_expiry_in_the_reply_to_its_pop() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.execute(POPPED_WITH_EXPIRY);
    assert_eq!(bench.proxy.client_output(client), POPPED);
}

#[test]
fn an_overdue_pop_is_neither_repeated_nor_put_back_while_its_client_waits() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.wait(3 * SECOND_US, &[0]);
    bench.send_events(0, &[HubEvent::Farewell { partition: P }, new_term(P, 2, 1, false)]);
    bench.send_events(0, &[entered(PLACE, true, b"")]);
    assert_eq!(bench.execute_for_a_second(POPPED), ["BLPop c 0"]);
    assert_eq!(bench.read(client), "c x");
    assert!(!bench.proxy.has_claims());
}

#[test]
fn a_key_is_claimed_again_after_its_overdue_pop_has_found_nothing() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.wait(3 * SECOND_US, &[0]);
    assert_eq!(bench.execute_for_a_second(b"*-1\r\n"), ["BLPop c 0"]);
    assert_eq!(bench.entries(0), ["pass"]);
    bench.send_events(0, &[OFFER]);
    bench.execute(POPPED);
    assert_eq!(bench.read(client), "c x");
}

#[test]
fn a_waiter_with_an_overdue_pop_takes_no_element_of_another_key() {
    let mut bench = Bench::new();
    let client = bench.open("BLPOP c {c}2 0");
    bench.send_events(0, &[entered(PLACE, true, b""), entered(PLACE + 1, false, b"")]);
    bench.wait(3 * SECOND_US, &[0]);
    assert_eq!(bench.read(client), "");
    bench.send_events(0, &[HubEvent::Offer { partition: P, id: PLACE + 1 }]);
    assert!(bench.read(client).starts_with("-ERR outcome unknown"));
    assert_eq!(bench.execute_for_a_second(POPPED), ["BLPop c 0", "PutBack lpush c x"]);
}

#[test]
fn a_waiter_for_a_lock_keeps_its_place_until_its_time_is_up() {
    let (mut bench, client) = Bench::with_waiter("LOCK.ACQUIRE c ann 5000 WAIT 300");
    bench.send_events(0, &[OFFER]);
    assert_eq!(bench.execute(b"$-1\r\n").unwrap(), "LockAcquire c ann 5000 WAIT 300");
    assert_eq!(bench.entries(0), ["pass"]);
    bench.wait(400_000, &[0]);
    assert_eq!(bench.proxy.client_output(client), b"$-1\r\n");
}

#[test]
fn a_waiter_enters_at_the_next_leader_with_its_time_and_its_id() {
    let (mut bench, _) = Bench::with_waiter("XREAD BLOCK 0 STREAMS c $");
    bench.wait(SECOND_US, &[0, 1]);
    bench.send_events(0, &[HubEvent::Farewell { partition: P }]);
    bench.send_events(1, &[new_term(P, 2, 1, false)]);
    assert_eq!(bench.entries(1), ["enter 1000000 7-0"]);
}

#[test]
fn keys_are_claimed_in_their_order_and_one_at_a_time() {
    let mut bench = Bench::new();
    let client = bench.open("BLPOP {c}1 c 0\nPING");
    bench.send_events(0, &[entered(PLACE + 1, true, b"")]);
    assert_eq!(bench.execute(POPPED), None);
    bench.send_events(0, &[entered(PLACE, true, b"")]);
    assert_eq!(bench.execute(b"*-1\r\n").unwrap(), "BLPop {c}1 0");
    assert_eq!(bench.execute(POPPED).unwrap(), "BLPop c 0");
    assert_eq!(bench.entries(0)[2..], ["pass", "leave", "leave"]);
    assert_eq!(bench.read(client), "c x +PONG");
}

#[test]
fn a_pause_holds_claims_up_but_no_timeouts() {
    for (timeout, reply) in [("0.3", &b"*-1\r\n"[..]), ("0", POPPED)] {
        let (mut bench, client) = Bench::with_waiter(&format!("BLPOP c {timeout}"));
        bench.open("CLIENT PAUSE 800 WRITE");
        bench.send_events(0, &[OFFER]);
        bench.wait(700_000, &[0]);
        assert_eq!(bench.execute(POPPED), None);
        bench.wait(100_000, &[0]);
        bench.execute(POPPED);
        assert_eq!(bench.proxy.client_output(client), reply);
    }
}

#[test]
fn a_waiter_is_not_idle_and_holds_no_buffers() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 5");
    let mut map = bench.proxy.map().unwrap().clone();
    map.settings.insert("timeout".to_owned(), "1".to_owned());
    bench.proxy.update_map(ClusterMap { epoch: map.epoch + 1, ..map });
    bench.wait(4 * SECOND_US, &[0]);
    let other = bench.open("CLIENT LIST ID 2");
    let listed = bench.read(other);
    assert!(listed.contains("flags=b") && listed.contains("qbuf-free=0"), "{listed}");
    bench.wait(2 * SECOND_US, &[0]);
    assert_eq!(bench.proxy.client_output(client), b"*-1\r\n");
}

#[test]
fn a_waiter_whose_slot_is_held_claims_again_after_a_pause() {
    let entry = b"*1\r\n*2\r\n$1\r\nc\r\n*0\r\n";
    for (line, reply) in [
        ("BLPOP c 0", POPPED),
        ("BLMOVE c {c}2 LEFT LEFT 0", b"$1\r\nx\r\n"),
        ("XREAD BLOCK 0 STREAMS c 7-0", entry),
        ("XREADGROUP GROUP g me BLOCK 0 STREAMS c >", entry),
    ] {
        let (mut bench, client) = Bench::with_waiter(line);
        bench.send_events(0, &[OFFER]);
        for _ in 0..3 {
            assert!(bench.execute(HELD).is_some(), "{line}");
            assert_eq!(bench.execute(HELD), None, "{line}");
            bench.wait(100_000, &[0]);
        }
        bench.execute(reply);
        assert_eq!(bench.proxy.client_output(client), reply, "{line}");
    }
}

#[test]
fn a_held_slot_delays_neither_the_other_keys_nor_the_timeout() {
    let mut bench = Bench::new();
    let client = bench.open("BLPOP {c}1 c 0");
    bench.send_events(0, &[entered(PLACE, true, b""), entered(PLACE + 1, true, b"")]);
    assert_eq!(bench.execute(HELD).unwrap(), "BLPop {c}1 0");
    assert_eq!(bench.execute(POPPED).unwrap(), "BLPop c 0");
    assert_eq!(bench.read(client), "c x");

    let (mut bench, client) = Bench::with_waiter("BLPOP c 0.05");
    bench.send_events(0, &[OFFER]);
    bench.execute(HELD);
    bench.now_us = 50_000;
    bench.turn();
    assert_eq!(bench.proxy.client_output(client), HELD);
}

#[test]
fn two_keys_that_refuse_slowly_do_not_outlast_the_timeout() {
    let mut bench = Bench::new();
    let client = bench.open("BLPOP {c}1 c 0.05");
    bench.send_events(0, &[entered(PLACE, true, b""), entered(PLACE + 1, true, b"")]);
    for _ in 0..2 {
        bench.wait(100_000, &[0]);
        assert!(bench.execute(HELD).is_some());
    }
    assert_eq!(bench.proxy.client_output(client), HELD);
}

#[test]
fn an_element_is_put_back_however_long_its_slot_is_held() {
    let (mut bench, client) = Bench::with_waiter("BLPOP c 0");
    bench.send_events(0, &[OFFER]);
    bench.proxy.client_end_input(client);
    bench.execute(POPPED);
    // Any other refusal is retried for 600 sweeps.
    for _ in 0..700 {
        assert_eq!(bench.execute(HELD).unwrap(), "PutBack lpush c x");
        bench.wait(100_000, &[0]);
    }
    bench.execute(b":1\r\n");
    assert!(!bench.proxy.has_claims());
}

#[test]
fn nil_needs_the_word_of_a_live_leader_for_every_key() {
    for line in [
        "BLPOP c 1",
        "BZMPOP 1 1 c MIN",
        "BLMOVE c {c}2 LEFT LEFT 1",
        "XREAD BLOCK 1000 STREAMS c 7-0",
        "LOCK.ACQUIRE c ann 5000 WAIT 1000",
    ] {
        for (is_answered, alive, is_nil) in [(true, 0, true), (false, 0, false), (true, 1, false)] {
            let mut bench = Bench::new();
            let client = bench.open(line);
            bench.send_events(0, is_answered.then(|| entered(PLACE, false, b"7-0")).as_slice());
            bench.wait(2_100_000, &[alive]);
            let reply = bench.proxy.client_output(client);
            let is_right =
                if is_nil { reply.ends_with(b"-1\r\n") } else { reply.starts_with(b"-CLUSTERDOWN") };
            assert!(is_right, "{line}, {is_answered}, {alive}: {}", reply.escape_ascii());
        }
    }
    let (mut bench, client) = Bench::with_waiter("BLPOP c leaderless 1");
    bench.wait(2_100_000, &[0]);
    assert!(bench.read(client).starts_with("-CLUSTERDOWN"));
}

#[test]
fn a_timeout_during_a_failover_waits_for_the_next_leader() {
    for (is_offered, reply) in [(false, &b"*-1\r\n"[..]), (true, POPPED)] {
        let (mut bench, client) = Bench::with_waiter("BLPOP c 0.1");
        bench.send_events(0, &[HubEvent::Farewell { partition: P }]);
        bench.wait(800_000, &[0]);
        bench.send_events(0, &[new_term(P, 2, 1, false)]);
        assert_eq!(bench.read(client), "");
        bench.send_events(0, &[entered(PLACE, is_offered, b"")]);
        bench.execute(POPPED);
        assert_eq!(bench.proxy.client_output(client), reply);
    }
}

#[test]
fn a_read_leaves_out_no_stream_that_has_not_answered() {
    let mut bench = Bench::new();
    let client = bench.open("XREAD BLOCK 0 STREAMS c leaderless 0 0");
    bench.send_events(0, &[entered(PLACE, true, b"0-0")]);
    bench.wait(2_100_000, &[0]);
    assert!(bench.read(client).starts_with("-CLUSTERDOWN"));
}

#[test]
fn the_invalidation_that_a_claim_causes_follows_its_reply_unless_that_is_slow() {
    let changed = HubEvent::Changed { partition: P, hash: ringfort_wire::hub::key_hash(b"c"), author: 0 };
    for (delay_us, expected) in [(0, "x invalidate c"), (100_000, "invalidate c x")] {
        let (mut bench, client) = Bench::with("CLIENT TRACKING ON");
        bench.get(client);
        bench.send(client, "BLMOVE {c}2 c LEFT LEFT 0");
        bench.send_events(1, &[entered(PLACE, true, b"")]);
        bench.send_events(1, &[changed]);
        bench.wait(delay_us, &[1]);
        bench.execute(b"$1\r\nx\r\n");
        assert_eq!(bench.read(client), expected);
    }
}
