//! Following databases in the state machine: who may write, by which path, and when the set changes.

use super::*;
use crate::laws::changed_by_import_alone;

fn follow(version: u64, databases: u32) -> Vec<u8> {
    follow_for(version, databases, 1)
}

fn follow_for(version: u64, databases: u32, mark: u8) -> Vec<u8> {
    let state = [&databases.to_le_bytes()[..], &(1_u64 << mark).to_le_bytes()].concat();
    encode(Command::Follow, &[&version.to_le_bytes()[..], &state])
}

fn imported(mut body: Vec<u8>) -> Vec<u8> {
    CommandBody::mark_import(&mut body, 1);
    body
}

fn following() -> Partition {
    let mut p = Partition::new();
    assert_eq!(p.send(&follow(1, 1)), "+OK");
    p
}

#[test]
fn an_import_that_was_replaced_changes_nothing() {
    let mut p = following();
    assert_eq!(p.send(&imported(command("INCR f"))), ":1");
    assert_eq!(p.send(&follow_for(2, 1, 2)), "+OK");
    assert_eq!(p.send(&imported(follow_for(2, 1, 2))), "+OK");
    for write in [command("INCR f"), command("SET f 5"), exec(&[], &["INCR f"])] {
        assert!(p.send(&imported(write)).contains("not following an import"));
    }
    assert_eq!(p.peek("GET f"), "$1|1");
}

#[test]
fn a_due_key_is_hidden_from_clients_and_kept_for_the_import() {
    let mut p = following();
    p.send(&imported(command("SET f 0 PXAT 5")));
    for n in 1..4 {
        assert_eq!(p.peek("GET f"), "$-1");
        assert_eq!(p.send(&exec(&[], &["GET f"])), "*1|$-1");
        p.log(&[op(OpKind::Expire, &[&5_u64.to_le_bytes()[..], b"f"].concat())]);
        let counter = p.send(&imported(command("INCR f")))[1..].parse().unwrap();
        changed_by_import_alone(counter, n..=n).unwrap();
    }
    p.send(&follow(2, 0));
    assert!(p.send(&imported(command("INCR f"))).contains("is not following"));
    assert!(p.send(&imported(exec(&[], &["SET f 1"]))).contains("is not following"));
    assert_eq!(p.write("INCR f"), ":1");
}

#[test]
fn every_write_of_a_client_is_refused() {
    let mut p = following();
    p.send(&imported(command("RPUSH b element")));
    for line in [
        "SET f v",
        "BLPOP b 0",
        "LOCK.ACQUIRE f ann 1000",
        "EVAL return~redis.call('SET',KEYS[1],1) 1 f",
        "FLUSHALL",
    ] {
        assert!(p.write(line).contains("READONLY"), "{line}");
    }
    let refused = "-EXECABORT Transaction discarded because of: READONLY";
    assert!(p.send(&exec(&[], &["GET f", "SET f v"])).starts_with(refused));
    assert_eq!(p.send(&hold(1, "f")), "Granted");
    assert!(p.try_commands(1, &["SET f v"]).0.starts_with(refused));
    assert_eq!(p.send(&in_database(UNSHARDED_DATABASE, "SET f v")), "+OK");
    assert_eq!(p.leader.store().len(), 2);
}

#[test]
fn a_hold_of_the_import_that_has_waited_writes_due_keys() {
    let mut p = following();
    p.send(&imported(command("SET f 7 PXAT 5")));
    assert_eq!(p.send(&hold(1, "f")), "Granted");
    assert_eq!(p.send(&imported(hold(2, "f"))), WAITS);
    p.send(&release(1, ALL_HOLDS));
    let (replies, writes) = p.try_commands(2, &["INCR f", "PERSIST f"]);
    assert_eq!(replies, "*2|:8|:1");
    // The set must not change between a `Try` and its `Run`.
    assert_eq!(p.send(&follow(2, 0)), WAITS);
    assert!(p.leader.queues().has_waiting_follow());
    p.send(&run(2, &writes));
    assert_eq!((p.peek("GET f"), p.leader.differing_writes()), ("$1|8".to_owned(), 0));
    assert_eq!(p.write("INCR f"), ":9");
}

#[test]
fn an_older_set_does_not_replace_a_newer_one() {
    let mut p = following();
    p.send(&follow(2, 0));
    assert_eq!(p.send(&follow(1, 1)), "+OK");
    assert_eq!(p.write("SET f v"), "+OK");
}

#[test]
fn a_loading_database_answers_no_client_even_after_a_snapshot() {
    let mut p = following();
    let state = [&1_u32.to_le_bytes()[..], &2_u64.to_le_bytes(), &1_u32.to_le_bytes()].concat();
    assert_eq!(p.send(&encode(Command::Follow, &[&2_u64.to_le_bytes()[..], &state])), "+OK");
    p.leader.pass_through_snapshot();
    assert_eq!(p.send(&imported(exec(&[], &["INCR f", "GET f"]))), "*2|:1|$1|1");
    assert!(p.peek("GET f").starts_with("-LOADING"));
    assert!(p.send(&exec(&[], &["GET f"])).starts_with("*1|-LOADING"));
    p.send(&follow(3, 1));
    assert_eq!(p.peek("GET f"), "$1|1");
}

#[test]
fn a_restore_refuses_writes_with_loading_before_it_refuses_reads_even_after_a_snapshot() {
    let (mut p, mut mapped) = (following(), ringfort_wire::following::Following::default());
    for version in [0, 1] {
        let id = ringfort_wire::following::FIRST_RESTORE_ID;
        mapped.apply(ringfort_wire::following::Change::Claim { id, databases: 1, version });
    }
    assert_eq!(p.send(&mapped.encode_command()), "+OK");
    p.leader.pass_through_snapshot();
    assert!(p.write("SET f v").starts_with("-LOADING"));
    assert!(p.send(&exec(&[], &["SET f v"])).contains("because of: LOADING"));
    assert_eq!(p.peek("EXISTS f"), ":0");
}

fn place(value: &[&[u8]]) -> Vec<u8> {
    encode(Command::ImportPlace, &[&[&b"IMPORT"[..], b"PLACE", b"f"], value].concat())
}

fn exec_with_place(texts: &[&str], value: &[u8]) -> Vec<u8> {
    let mut commands = queued(texts);
    ringfort_wire::frame::put_bytes(&mut commands, &place(&[value]));
    encode(Command::Exec, &[&[][..], &commands])
}

#[test]
fn a_place_is_stored_with_all_its_writes_or_not_at_all() {
    let mut p = following();
    assert_eq!(p.send(&imported(exec_with_place(&["INCR f"], b"a"))), "*2|:1|+PLACED");
    assert!(p.send(&imported(exec_with_place(&["LPOP f", "INCR f"], b"b"))).starts_with("-EXECABORT"));
    assert!(p.send(&place(&[b"c"])).starts_with("-READONLY"));
    assert_eq!(p.send(&imported(hold(1, "f"))), "Granted");
    assert_eq!(shown(&p.try_exec(1, 1, &exec_with_place(&["INCR f"], b"d"))), "*2|:2|+PLACED");
    p.send(&release(1, ALL_HOLDS));
    assert_eq!(p.peek("GET f"), "$1|1");
    p.send(&imported(command("FLUSHDB")));
    p.leader.pass_through_snapshot();
    assert_eq!(p.send(&imported(place(&[]))), "$1|a");
}
