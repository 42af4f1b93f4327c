//! Runs of reads, and which of their replies are kept.

use super::*;
use Freshness::{AheadOfHold, Changed, Torn};

const TWO: &str = ":2\r\n";
const PAIR: &str = "*2\r\n:1\r\n:2\r\n";

#[test]
fn the_reads_behind_a_changed_one_are_sent_again() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;GET b;GET c;GET d"), "get a; get b; get c; get d");
    assert_eq!(
        [client.answer(2, ONE), client.answer_as(1, Changed, ONE), client.answer(0, ONE)],
        ["", "", ""]
    );
    assert!(client.session.is_stale(client.taken[3]));
    assert_eq!(client.answer(3, ONE), "get c; get d");
    assert_eq!([client.answer(4, TWO), client.answer_as(5, Changed, TWO)], ["", ""]);
    assert_eq!(client.output(), ":1 :1 :2 :2");
}

#[test]
fn reads_of_the_same_slot_may_follow_a_changed_one_unless_their_replies_came_first() {
    let client = &mut Client::new();
    client.send("GET {t}a;GET {t}b;GET c");
    assert_eq!([client.answer_as(0, Changed, ONE), client.answer_as(1, Changed, ONE)], ["", ""]);
    assert_eq!([client.answer(2, ONE), client.answer_last(TWO)], ["get c", ""]);
    assert_eq!(client.output(), ":1 :1 :2");

    client.send("GET {t}a;GET {t}b");
    assert_eq!([client.answer(5, ONE), client.answer_as(4, Changed, ONE)], ["", "get {t}b"]);
}

#[test]
fn a_read_that_has_run_ahead_of_a_hold_is_kept_only_as_the_first() {
    let client = &mut Client::new();
    client.send("GET {t}a;GET {t}b");
    assert_eq!([client.answer_as(0, Changed, ONE), client.answer_as(1, AheadOfHold, ONE)], ["", "get {t}b"]);
    assert_eq!(client.answer_as(2, AheadOfHold, TWO), "");
    assert_eq!(client.output(), ":1 :2");
}

#[test]
fn a_torn_read_is_repeated_and_then_becomes_a_transaction() {
    for (command, shown) in [("MGET a b", "mget a b"), ("EXISTS a b", "exists a b"), ("DBSIZE", "dbsize")] {
        let client = &mut Client::new();
        assert_eq!([client.send(command), client.answer_as(0, Torn, PAIR)], [shown, shown]);
        assert_eq!(client.answer_as(1, Torn, PAIR), format!("{shown}+"));
        assert_eq!([client.answer_last(ONE), client.output()], ["", ":1"]);
    }
}

#[test]
fn a_torn_read_is_kept_without_atomic_multikey() {
    let client = &mut Client::new();
    client.set("atomic-multikey", "no");
    client.send("MGET a b;GET c");
    assert_eq!([client.answer_as(0, Torn, PAIR), client.answer(1, ONE)], ["", "get c"]);
    assert_eq!(client.output(), "*2 :1 :2");
}

/// Sends 100 reads, and answers each as changed until the host gets an EXEC. Returns the number of its reads.
fn read_changing_keys(client: &mut Client) -> usize {
    let mut answered = client.taken.len();
    let mut next = client.send(&["GET a;GET b"; 50].join(";"));
    while !next.starts_with('[') {
        next = client.answer_as(answered, Changed, ONE);
        answered += 1;
    }
    assert!(next.ends_with("]+"), "{next}");
    next.matches("get").count()
}

#[test]
fn reads_of_keys_that_keep_changing_become_one_transaction() {
    let client = &mut Client::new().warmed_up();
    for _ in 0..2 {
        assert_eq!(read_changing_keys(client), 97);
        assert_eq!(client.answer_last(&ones(97)), "");
        assert_eq!(client.output().matches(":1").count(), 100);
    }
    assert!(client.taken.len() <= 2 * (100 + 8 + 8 + 1), "{} requests", client.taken.len());
}

#[test]
fn reads_go_as_a_run_again_if_their_transaction_finds_a_silent_partition() {
    let client = &mut Client::new().warmed_up();
    read_changing_keys(client);
    assert_eq!(client.answer_last(&failed(Failure::NotExecuted)).matches("; get").count(), 96);
    assert_eq!(client.output(), ":1 :1 :1");
}

#[test]
fn a_repeated_read_is_counted_silenced_and_shown_once() {
    let client = &mut Client::new();
    client.send("CLIENT REPLY OFF;GET a;STRLEN b");
    assert_eq!([client.answer(1, ONE), client.answer_as(0, Changed, ONE)], ["", "strlen b"]);
    client.answer_last(ONE);
    client.send("CLIENT REPLY ON;INFO commandstats");
    let output = String::from_utf8(take_output(&mut client.session)).unwrap();
    assert!(output.starts_with("+OK\r\n$") && output.contains("cmdstat_strlen:calls=1,"), "{output}");
}

#[test]
fn a_silent_partition_fails_its_later_reads_at_once_and_no_others() {
    let client = &mut Client::new();
    assert_eq!(client.send("GET a;SET b 1;GET a;GET b"), "get a");
    assert_eq!(client.answer_last(&failed(Failure::NotExecuted)), "set b");
    assert_eq!([client.answer_last(OK), client.answer_last(ONE)], ["get b", ""]);
    assert_eq!(client.output(), "-ERR:CLUSTERDOWN +OK -ERR:CLUSTERDOWN :1");
    assert_eq!(client.send("GET a;GET b"), "get a; get b");
}

#[test]
fn a_very_large_read_joins_no_run() {
    let client = &mut Client::new();
    let keys = ringfort_resp::Limits::default().args_max;
    let command =
        format!("GET a\r\nGET b\r\n*{}\r\n$6\r\nEXISTS\r\n{}", keys + 1, "$1\r\nk\r\n".repeat(keys));
    client.session.push_input(command.as_bytes());
    assert_eq!(client.take(), "get a; get b");
    client.session.resume();
    assert_eq!([client.take(), client.answer(0, ONE), client.answer(1, ONE)], ["", "", ""]);
    let mut later_turns = (0..200).map(|_| {
        client.session.resume();
        client.take()
    });
    assert_eq!(later_turns.find(|taken| !taken.is_empty()).unwrap(), "exists k k k k+");
}
