//! The writes behind one that has failed.

use super::*;

#[test]
fn the_writes_that_had_arrived_behind_a_failed_one_are_refused_and_the_reads_go_on() {
    for (failure, refusal) in [(Failure::NotExecuted, "TRYAGAIN"), (Failure::Unknown, "ERR:TRYAGAIN")] {
        let client = &mut Client::new();
        assert_eq!(client.send("SET a 1;SET b 1;GET c"), "set a");
        assert_eq!(client.send("DEL d;PING;MULTI;INCR e;EXEC;PUBLISH c m;BLPOP l 0;EVAL s 0;GET f"), "");
        assert_eq!([client.answer_last(&failed(failure)), client.answer_last(ONE)], ["get c", "get f"]);
        client.answer_last(ONE);
        let output = client.output();
        let (_, behind) = output.split_once(' ').unwrap();
        let expected = "-? :1 -? +PONG +OK +QUEUED -EXECABORT -? -? -? :1";
        assert_eq!(behind, expected.replace('?', refusal));
        assert!(!client.session.has_hub_ops());
        assert_eq!(client.send("SET a 1"), "set a");
    }
}

#[test]
fn a_write_that_arrives_after_the_failure_is_executed_even_while_the_gap_has_commands() {
    let client = &mut Client::new();
    assert_eq!([client.send("SET a 1"), client.send("GET b;SET c 1")], ["set a", ""]);
    client.session.answer(client.taken[0], failed(Failure::Unknown).as_bytes());
    assert_eq!([client.send("SET d 1"), client.answer_last(ONE)], ["get b", "set d"]);
    assert_eq!(client.output(), "-ERR :1 -ERR:TRYAGAIN");
}

#[test]
fn only_errors_that_one_redis_lacks_open_a_gap() {
    for (command, error, next) in [
        ("INCR a", "WRONGTYPE Operation against a key", "set b"),
        ("INCR a", "OOM command not allowed", "set b"),
        ("GET a", "CLUSTERDOWN partition 1 did not answer in time: the command was not executed", "set b"),
        ("EVAL s 1 a", "BUSY says the script", "set b"),
        ("EVAL s 1 a", "TRYAGAIN says the script", "set b"),
        ("INCR a", crate::PARTITION_LOST, "set b"),
        ("INCR a", "MISCONF Ringfort refuses writes", ""),
        ("EVAL s 1 a", "TRYAGAIN The functions have just changed; the command was not executed", ""),
        ("EVAL s 1 a", "ERR too many steps. Nothing was changed; the limit is 'script-units'.", ""),
        ("MULTI;INCR a;EXEC", "EXECABORT Transaction discarded because of: LOADING Ringfort is loading", ""),
    ] {
        let client = &mut Client::new();
        client.send(&format!("{command};SET b 1"));
        assert_eq!(client.answer_last(&format!("-{error}\r\n")), next, "{command}: {error}");
    }
}

#[test]
fn a_script_that_has_yet_to_be_loaded_is_refused_with_its_requests() {
    for script in
        [format!("EVALSHA {} 1 c", "a".repeat(40)), "EVAL \"#!lua flags=no-writes\\n\" 1 c".to_owned()]
    {
        let client = &mut Client::new();
        assert_eq!(client.send(&format!("SET a 1;SET b 1;{script}")), "set a");
        assert_eq!(client.answer_last(&failed(Failure::Unknown)), "");
        assert_eq!(client.output(), "-ERR -ERR:TRYAGAIN -ERR:TRYAGAIN");
        assert_eq!(client.session.executing_bytes, 0);
    }
}

#[test]
fn a_failed_write_whose_reply_is_dropped_opens_a_gap_too() {
    let client = &mut Client::new();
    assert_eq!(client.send("CLIENT REPLY SKIP;SET a 1;SET b 1"), "set a");
    assert_eq!([client.answer_last(&failed(Failure::Unknown)), client.output()], ["", "-ERR:TRYAGAIN"]);
}

#[test]
fn the_order_key_has_no_gaps() {
    let client = &mut Client::new();
    assert_eq!(client.send("CLIENT ORDER KEY;MSET a 1 b 2;SET c 1"), "[mset a b, set c]+");
    let down = &failed(Failure::NotExecuted);
    assert_eq!([client.answer_last(down), client.answer_last(down)], ["mset a b+", "set c"]);
}

/// As many writes of 64 bytes as a host reads at once.
fn full_read() -> String {
    vec![format!("SET b {}", "x".repeat(56)); 1024].join(";")
}

/// Fails a write behind which the session has read as much as it can.
fn with_backlog() -> Client {
    let mut client = Client::new();
    client.send("SET a 1");
    while client.session.wants_input() {
        client.send(&full_read());
    }
    client.set_now(5_000_000);
    client.answer_last(&failed(Failure::Unknown));
    drain(&mut client);
    client
}

/// Reads replies until the session has decoded all input. Returns what the host gets.
fn drain(client: &mut Client) -> String {
    let mut sent = String::new();
    while !take_output(&mut client.session).is_empty() {
        sent += &client.take();
    }
    sent
}

#[test]
fn the_gap_includes_what_has_waited_in_the_socket_and_no_prompt_retry() {
    let client = &mut with_backlog();
    for piece in [&full_read(), "SET c 1"] {
        assert_eq!([client.send(piece), drain(client)], ["", ""]);
    }
    assert_eq!(client.taken.len(), 1);
    assert_eq!(client.send("SET a 1"), "set a");
}

#[test]
fn a_backlog_that_does_not_come_ends_the_gap() {
    let client = &mut with_backlog();
    client.set_now(6_000_000);
    assert_eq!(client.send("SET a 1"), "set a");
}

#[test]
fn the_gap_of_a_client_that_never_stops_writing_ends() {
    let (client, piece) = (&mut with_backlog(), full_read());
    let refused =
        (0..1000).take_while(|_| client.send(&piece).is_empty() && drain(client).is_empty()).count();
    assert_eq!(refused * (piece.len() + 1025), 16 << 20);
}
