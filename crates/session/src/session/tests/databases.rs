//! Where the commands of the unsharded databases go, and what is refused there.

use super::*;
use ringfort_ring::unsharded_slot;
use ringfort_testing::slot_of;

fn slot(database: u8) -> Slots {
    Slots::One(unsharded_slot(database).unwrap())
}

/// Sends commands, separated by `;`, to a proxy's session. Returns the slots of what the host gets, and the output.
fn run(commands: &str) -> (Vec<Slots>, String) {
    let (mut session, host, mut slots) = (session(Mode::Proxy), proxy(), Vec::new());
    session.push_input(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes());
    while let Some(command) = session.next(&host) {
        slots.push(command.slots);
        let (ticket, is_watch) = (command.ticket, command.spec.command == Command::Watch);
        session.answer(ticket, if is_watch { b"*1\r\n:4\r\n" } else { b"*0\r\n" });
    }
    (slots, String::from_utf8(session.output().to_vec()).unwrap())
}

#[test]
fn every_command_of_an_unsharded_database_goes_whole_to_its_slot() {
    for command in [
        "GET a",
        "HSET {t}a f v",
        "MGET a b",
        "RENAME a b",
        "SORT a BY w* STORE b",
        "XREAD STREAMS a b 0 0",
        "EVAL return 2 a b",
        r#"EVAL "redis.call('get','a')" 0"#,
        "KEYS *",
        "SCAN 123456789012",
        "DBSIZE",
        "RANDOMKEY",
        "FLUSHDB",
    ] {
        for commands in [
            format!("SELECT 17;{command};SELECT 18;SELECT 17;MULTI;{command};EXEC"),
            format!("SELECT 17;MULTI;SET c 1;{command};EXEC;MULTI;{command};EXEC"),
            format!("MULTI;SELECT 17;{command};SET c 1;EXEC;{command}"),
        ] {
            let (slots, output) = run(&commands);
            assert_eq!(slots, [slot(17); 2], "{commands}: {output}");
        }
    }
    assert_eq!(run("SELECT 31;FLUSHALL;SWAPDB 0 1;INFO keyspace").0, [Slots::None, Slots::Many, Slots::None]);
    assert_eq!(run("SELECT 31;MULTI;SELECT 0;GET a;EXEC").0, [Slots::One(slot_of(b"a"))]);
    assert_eq!(run("SELECT 31;WATCH a;SELECT 0;MULTI;EXEC").0, [slot(31); 2]);
}

#[test]
fn a_transaction_uses_one_unsharded_database_or_none() {
    assert_eq!(Slots::One(slot_of(b"\0")), slot(16), "the test needs a sharded key in that slot");
    for commands in [
        r#"MULTI;SET "\x00" 1;SELECT 16;SET a 1;EXEC"#,
        r#"SELECT 16;MULTI;DBSIZE;SELECT 0;SET "\x00" 1;EXEC"#,
        r#"WATCH "\x00";SELECT 16;MULTI;SET a 1;EXEC"#,
        r#"SELECT 16;WATCH a;SELECT 0;MULTI;SET "\x00" 1;EXEC"#,
        "MULTI;EVAL return 0;SELECT 16;SET a 1;EXEC",
        "SELECT 16;MULTI;SET a 1;SELECT 17;SET a 1;EXEC",
    ] {
        let (slots, output) = run(commands);
        assert_eq!(slots.len(), commands.matches("WATCH").count(), "{commands}");
        assert!(
            output.contains("-CROSSSLOT A transaction cannot use both database "),
            "{commands}: {output}"
        );
    }
    let (slots, output) = run("SELECT 16;CLUSTER COUNTKEYSINSLOT 0;CLUSTER GETKEYSINSLOT 0 1");
    assert!(slots.is_empty(), "{output}");
    assert_eq!(output.matches("use DBSIZE or SCAN").count(), 2, "{output}");
}

#[test]
fn only_a_proxy_has_unsharded_databases() {
    assert!(reply(&node(), "SELECT 16").ends_with("only a proxy has them\r\n"));
    assert_eq!(run("SELECT 31;SELECT 32").1, "+OK\r\n-ERR DB index is out of range\r\n");
    for (host, databases) in [(node(), 16), (proxy(), 32)] {
        assert!(reply(&host, "CONFIG GET databases").ends_with(&format!("\r\n{databases}\r\n")));
        for commands in ["RENAME a b", "MULTI\r\nRENAME a b", "MULTI\r\nDBSIZE"] {
            let output = reply(&host, commands);
            assert_eq!(output.contains("-CROSSSLOT "), databases == 16, "{output}");
            assert!(!output.contains("database 16"), "{output}");
        }
    }
}

#[test]
fn a_long_key_is_shortened_in_crossslot() {
    let output = reply(&node(), &format!("MULTI\r\nRENAME {} b", "a".repeat(5000)));
    assert!(output.len() < 400 && output.contains("aaa...' and 'b'"), "{output}");
}

#[test]
fn keys_of_two_slots_are_named_with_their_cure() {
    for (command, cure) in
        [("MSETNX {u}a 1 b 2", "'{u}a' and '{u}b'"), ("RENAME a \"x\\r\\ny\"", "'{tag}a' and '{tag}x  y'")]
    {
        let output = reply(&node(), &format!("MULTI\r\n{command}"));
        assert!(
            output.starts_with("+OK\r\n-CROSSSLOT ") && output.ends_with(&format!("{cure}\r\n")),
            "{output}"
        );
    }
}

#[test]
fn a_node_takes_any_keys_of_a_selected_partition() {
    let host = node();
    let partitions = host.map.as_ref().unwrap().partitions;
    let (a, here) = (slot_of(b"a"), partitions.of(slot_of(b"a")));
    let key = |is_here: bool| {
        let is_wanted = |slot| slot != a && (partitions.of(slot) == here) == is_here;
        (0..).map(|n| format!("k{n}")).find(|key| is_wanted(slot_of(key.as_bytes()))).unwrap()
    };
    let run = |commands: &str| {
        let (mut session, mut sent) = (session(Mode::Node), Vec::new());
        session.push_input(
            format!("RINGFORT SELECT 3 {}\r\n{}\r\n", here.0, commands.replace(';', "\r\n")).as_bytes(),
        );
        while let Some(command) = session.next(&host) {
            sent.push((command.database(), command.slots));
        }
        (sent, String::from_utf8(session.output().to_vec()).unwrap())
    };
    let (together, apart) = (format!("MSET a 1 {} 2", key(true)), format!("MSET a 1 {} 2", key(false)));
    let whole = (3, Slots::One(partitions.slots(here).0));
    assert_eq!(run(&format!("{together};DBSIZE;FLUSHDB")).0, [(3, Slots::One(a)), whole, whole]);
    assert_eq!(run(&format!("RINGFORT SELECT 17 0;{apart};FLUSHDB")).0, [(17, slot(17)); 2]);
    assert_eq!(run("SCAN 0").0, [(3, Slots::One(Slot(0)))]);
    assert_eq!(run("SELECT 0;DBSIZE").0, [(0, Slots::None)]);
    for command in [&apart, "MULTI", "WATCH a", "KEYS *", "FLUSHALL", "BLPOP a 0", "EVAL return 1 a"] {
        let (sent, output) = run(command);
        assert!(sent.is_empty() && output.contains("only plain commands"), "{command}: {output}");
    }
    for command in ["RINGFORT SELECT 32 0", "RINGFORT SELECT 0 1024", "RINGFORT SELECT -1 0"] {
        assert!(run(command).1.contains("out of range"), "{command}");
    }
    assert!(reply(&proxy(), "RINGFORT SELECT 0 0").contains("use SELECT"));
}
