//! Commands that wait for earlier commands, or that later commands wait for.

use super::*;

#[test]
fn what_follows_a_change_of_settings_waits_for_it() {
    let mut host = proxy();
    let mut session = session(Mode::Proxy);
    session.push_input(b"config set timeout 5 slowlog-max-len 7\r\nCONFIG GET timeout\r\nGET k\r\n");
    assert!(session.next(&host).is_none());
    let (ticket, write) = session.take_meta_request().unwrap();
    let pairs = [("timeout", "5"), ("slowlog-max-len", "7")].map(|(n, v)| (n.to_owned(), v.to_owned()));
    assert_eq!(write, MetaWrite::Set(pairs.clone().into()));
    assert!(session.take_meta_request().is_none() && !session.wants_next() && !session.wants_input());
    assert!(session.next(&host).is_none() && session.output().is_empty());

    host.map.as_mut().unwrap().settings = pairs.into();
    session.answer(ticket, b"+OK\r\n");
    assert!(session.wants_next());
    assert_eq!(session.next(&host).unwrap().spec.name, "get");
    assert_eq!(session.output(), b"+OK\r\n*2\r\n$7\r\ntimeout\r\n$1\r\n5\r\n");
}

#[test]
fn a_write_waits_for_a_scan() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"SCAN 0\r\nSET k v\r\n");
    let mut reads = PendingReads::default();
    let scan = session.next(&proxy()).map(|command| {
        reads.add(&command);
        command.ticket
    });
    assert!(session.next(&proxy()).is_some_and(|write| reads.conflicts_with(&write)));
    reads.remove(scan.unwrap());
    session.put_back();
    assert!(session.next(&proxy()).is_some_and(|write| !reads.conflicts_with(&write)));
}

#[test]
fn info_of_a_proxy_waits_for_the_number_of_keys() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"INFO keyspace\r\nINFO server\r\nINFO\r\nINFO\r\n");
    let asks: Vec<_> = core::iter::from_fn(|| {
        session.next(&proxy()).map(|command| (command.ticket, command.spec.command, command.args.len()))
    })
    .collect();
    assert_eq!(
        asks.iter().map(|command| (command.1, command.2)).collect::<Vec<_>>(),
        [(Command::DbSize, 1); 3]
    );
    session.answer(asks[0].0, b":7\r\n");
    let first = String::from_utf8_lossy(session.output()).into_owned();
    assert!(first.starts_with("$44\r\n# Keyspace\r\ndb0:keys=7,expires=0,avg_ttl=0\r\n\r\n$"), "{first}");
    session.sent(session.output().len());
    session.answer(asks[1].0, b"-CLUSTERDOWN nobody leads\r\n");
    assert!(session.output().ends_with(b"# Keyspace\r\n\r\n"), "INFO works without the partitions");
    session.answer(asks[2].0, b":0\r\n");
    assert!(session.output().ends_with(b"# Keyspace\r\n\r\n"), "as Redis without keys");
}

#[test]
fn a_change_of_the_functions_waits_for_all_commands_before_it() {
    let (mut session, host) = (session(Mode::Proxy), proxy());
    session.push_input(b"GET a\r\nGET b\r\nPING\r\nFUNCTION LOAD \"#!lua name=lib\\n\"\r\n");
    let [a, b] = [(); 2].map(|()| session.next(&host).unwrap().ticket);
    for ticket in [b, a] {
        assert!(session.next(&host).is_none() && session.take_meta_request().is_none());
        session.answer(ticket, b"+OK\r\n");
    }
    assert!(session.next(&host).is_none());
    let (ticket, _) = session.take_meta_request().unwrap();
    session.answer(ticket, b"+OK\r\n");
    assert_eq!(session.output(), b"+OK\r\n+OK\r\n+PONG\r\n$3\r\nlib\r\n");
}
