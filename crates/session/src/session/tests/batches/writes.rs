//! Writes that travel as one EXEC.

use super::*;

const TOO_LARGE: &str =
    "-EXECABORT Transaction discarded because of: ERR too large. Nothing was changed.\r\n";

#[test]
fn writes_are_joined_if_that_saves_commits() {
    for (commands, first_step) in [
        ("SET {t}a 1;GET {t}b;SET {t}c 1;GET {t}d", "[set {t}a, get {t}b, set {t}c]"),
        ("SET a 1;SET b 1;SET c 1", "set a"),
        ("SET a 1;SET a 2;SET b 1;SET c 1", "[set a, set a]"),
        ("SET a 1;SET b 1;GET x;SET c 1;SET d 1", "set a"),
        (
            "SET a 1;SET b 1;GET x;SET c 1;SET d 1;SET e 1;GET y",
            "[set a, set b, get x, set c, set d, set e]+",
        ),
        ("MSET a 1 b 2", "mset a b+"),
        ("MSET a 1 b 2;SET c 1", "[mset a b, set c]+"),
        ("SET a 1;SET a 2;WATCH a;SET a 3", "[set a, set a]"),
        ("SET a 1;SET a 2;DBSIZE;SET a 3", "[set a, set a]"),
        ("SET a 1;SELECT 1;SET a 2;SELECT 16;SET a 3", "[set a, set a]"),
        ("SELECT 16;SET a 1;SET b 1;SET c 1;SET d 1", "[set a, set b, set c, set d]"),
    ] {
        assert_eq!(Client::new().send(commands), first_step, "{commands}");
    }
}

#[test]
fn many_reads_between_writes_are_a_run_of_their_own() {
    let client = &mut Client::new().warmed_up();
    assert_eq!(client.send(&format!("SET a 1;SET a 2;{}SET a 3", "GET a;".repeat(40))), "[set a, set a]");
    assert_eq!(client.answer_last(&ones(2)), ["get a"; 40].join("; "));
}

#[test]
fn each_command_and_each_transaction_gets_its_part_of_the_reply() {
    let client = &mut Client::new();
    let sent = client.send("INCR a;MULTI;INCR b;GET c;EXEC;PING;CLIENT;INCR d");
    assert_eq!(sent, "[incr a, incr b, get c, incr d]+");
    client.answer_last("*4\r\n:1\r\n-WRONGTYPE no\r\n$1\r\nx\r\n:4\r\n");
    assert_eq!(client.output(), ":1 +OK +QUEUED +QUEUED *2 -WRONGTYPE $1 x +PONG -ERR :4");
    assert_eq!(client.session.executing_bytes, 0);
}

#[test]
fn a_refused_exec_is_sent_again_in_halves_and_at_last_one_by_one() {
    let client = &mut Client::new();
    client.send(&["INCR a"; 4].join(";"));
    assert_eq!([(); 2].map(|()| client.answer_last(TOO_LARGE)), ["[incr a, incr a]", "incr a"]);
    assert_eq!([client.answer_last(ONE), client.answer_last("-ERR overflow\r\n")], ["incr a", "incr a"]);
    assert_eq!([client.answer_last(ONE), client.answer_last(ONE)], ["incr a", ""]);
    assert_eq!(client.output(), ":1 -ERR :1 :1");
    assert_eq!(client.send("INCR a;INCR a"), "[incr a, incr a]");
}

#[test]
fn a_full_partition_refuses_its_next_writes_at_once_until_one_could_free_memory() {
    let client = &mut Client::new();
    assert_eq!(client.send("INCR a;INCR b;INCR a;INCR a;DEL a;INCR a"), "incr a");
    let steps = ["-OOM command not allowed\r\n", ONE, &ones(2)].map(|reply| client.answer_last(reply));
    assert_eq!(steps, ["incr b", "[del a, incr a]", ""]);
    assert_eq!(client.output(), "-OOM :1 -OOM -OOM :1 :1");
}

#[test]
fn a_refusal_that_took_long_is_not_risked_again() {
    let client = &mut Client::new();
    client.send(&["INCR a"; 8].join(";"));
    client.set_now(1_000_000);
    assert_eq!([client.answer_last(TOO_LARGE), client.answer_last(ONE)], ["incr a"; 2]);
}

#[test]
fn reads_among_writes_of_unknown_outcome_fail_because_they_could_see_later_ones() {
    let client = &mut Client::new();
    assert_eq!(client.send("SET {t}a 1;GET {t}b;SET {t}b 2;GET c"), "[set {t}a, get {t}b, set {t}b]");
    assert_eq!(client.answer_last(&failed(Failure::Unknown)), "get c");
    assert_eq!(client.output(), "-ERR -ERR:TRYAGAIN -ERR");
}

#[test]
fn a_silent_partition_that_only_a_read_needs_fails_no_write() {
    let client = &mut Client::new();
    client.send("SET a 1;SET b 1;GET x;SET c 1;SET d 1;SET e 1");
    let down = &failed(Failure::NotExecuted);
    let steps = [down, OK, OK, down, OK, OK, OK].map(|reply| client.answer_last(reply));
    assert_eq!(steps, ["set a", "set b", "get x", "set c", "set d", "set e", ""]);
    assert_eq!(client.output(), "+OK +OK -ERR:CLUSTERDOWN +OK +OK +OK");
}

#[test]
fn a_failed_exec_fails_no_later_read_of_its_partitions() {
    let client = &mut Client::new();
    client.send("SET a 1;SET b 1;SET c 1;SET d 1;GET a");
    assert_eq!(client.answer_last(&failed(Failure::NotExecuted)), "get a");
    assert_eq!(client.output(), ["-CLUSTERDOWN"; 4].join(" "));
}

#[test]
fn a_write_that_its_leader_may_accept_goes_alone() {
    let client = &mut Client::new();
    client.send("CLIENT ACKNOWLEDGE LEADER");
    assert_eq!(client.output(), "+OK");
    client.session.push_input(b"SET a 1\r\nSET a 2\r\n");
    for _ in 0..2 {
        let command = client.session.next(&client.host).unwrap();
        assert!(command.is_acceptable());
        let ticket = command.ticket;
        client.session.answer(ticket, OK.as_bytes());
    }
}

#[test]
fn under_the_order_key_only_a_transaction_starts_a_batch() {
    let client = &mut Client::new();
    assert_eq!(client.send("CLIENT ORDER KEY;SET a 1;GET b;RENAME a b;GET c"), "set a; get b");
    assert_eq!([client.answer(1, ONE), client.answer(0, OK)], ["", "rename a b+"]);
    assert_eq!([client.answer_last(OK), client.answer_last(ONE)], ["get c", ""]);
    assert_eq!(client.send("SET a 1;SET b 1"), "set a; set b");
}

#[test]
fn under_the_order_key_a_long_pipeline_leaves_the_batch_of_its_transaction() {
    let client = &mut Client::new().warmed_up();
    let first = client.send(&format!("CLIENT ORDER KEY;RENAME a b;{}", ["SET c 1"; 100].join(";")));
    let joined = first.matches("set c").count();
    assert!(joined < 20, "{first}");
    assert_eq!(client.answer_last(&ones(1 + joined)), vec!["set c"; 100 - joined].join("; "));
}
