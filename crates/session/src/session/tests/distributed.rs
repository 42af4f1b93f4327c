//! Which commands outside MULTI a proxy's session hands on as distributed transactions, and when.

use super::*;

fn atomic() -> Fake {
    let mut host = proxy();
    host.map.as_mut().unwrap().settings.insert("atomic-multikey".to_owned(), "yes".to_owned());
    host
}

/// Sends a command between two others, and returns whether it is distributed. If so, checks that the host has it alone.
fn is_distributed(host: &Fake, command: &str) -> bool {
    let mut session = session(Mode::Proxy);
    session.push_input(format!("GET x\r\n{command}\r\nGET y\r\n").as_bytes());
    let first = session.next(host).unwrap().ticket;
    if let Some(next) = session.next(host) {
        assert!(!next.is_distributed(host), "{command} overtakes an earlier command");
        return false;
    }
    session.answer(first, b":1\r\n");
    let next = session.next(host).unwrap();
    assert!(next.is_distributed(host) && next.slots == Slots::Many, "{command}");
    let ticket = next.ticket;
    assert!(session.next(host).is_none(), "{command} is overtaken");
    session.answer(ticket, b"+OK\r\n");
    assert_eq!(session.next(host).unwrap().args.get(1), b"y");
    assert_eq!(session.output(), b":1\r\n+OK\r\n");
    true
}

#[test]
fn a_command_that_cannot_be_split_is_a_transaction() {
    for command in [
        "RENAME a b",
        "SINTER a b",
        "SORT a STORE b",
        "MSETNX a 1 b 2",
        "MSETEX 2 a 1 b 2 NX",
        "LMPOP 2 a b LEFT",
        "XREADGROUP GROUP g c STREAMS a b > >",
        "BLMOVE a b UP DOWN 0",
    ] {
        assert!(is_distributed(&proxy(), command), "{command}");
    }
    assert!(!is_distributed(&proxy(), "RENAME {t}a {t}b"));
}

#[test]
fn atomic_multikey_makes_transactions_of_split_writes() {
    for command in ["MSET a 1 b 2", "MSETEX 2 a 1 b 2 EX 9", "DEL a b", "UNLINK a b"] {
        assert!(!is_distributed(&proxy(), command), "{command}");
        assert!(is_distributed(&atomic(), command), "{command}");
    }
    for command in ["WATCH a b", "MGET {t}a {t}b", "DEL a"] {
        assert!(!is_distributed(&atomic(), command), "{command}");
    }
}

#[test]
fn a_transaction_that_waits_for_earlier_commands_is_shown_and_silenced_once() {
    let mut pair = Pair::new();
    assert_eq!(pair.say(1, "MONITOR"), "+OK\r\n");
    let session = &mut pair.sessions[0];
    session.push_input(b"GET x\r\nCLIENT REPLY SKIP\r\nRENAME a b\r\nGET y\r\n");
    let first = session.next(&pair.host).unwrap().ticket;
    assert!(session.next(&pair.host).is_none());
    session.answer(first, b":1\r\n");
    assert_eq!(pair.go_on(0), ":1\r\n+get\r\n");
    assert_eq!(pair.go_on(1).matches("\"RENAME\"").count(), 1);
}

#[test]
fn a_pause_of_writes_holds_only_a_transaction_that_writes() {
    let mut pair = Pair::new();
    assert_eq!(pair.say(1, "CLIENT PAUSE 1000 WRITE"), "+OK\r\n");
    assert_eq!(pair.say(0, "SINTER a b\r\nRENAME a b"), "+sinter\r\n");
    assert!(pair.sessions[0].is_paused());
}

#[test]
fn the_keys_of_a_distributed_read_are_tracked() {
    let mut session = session(Mode::Proxy);
    session.connection.start_tracking(Default::default());
    session.push_input(b"SUNION a b\r\n");
    assert!(session.next(&proxy()).is_some());
    assert!(
        session.connection.cache.take_tracked().unwrap().with_slots().map(|(_, key)| key).eq([b"a", b"b"])
    );
}
