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
    assert_eq!(write, MetaChange::Set(pairs.clone().into()));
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
    session.return_command();
    assert!(session.next(&proxy()).is_some_and(|write| !reads.conflicts_with(&write)));
}

#[test]
fn a_write_of_many_keys_waits_for_a_read_of_many_without_comparing_them() {
    for (keys, waits) in [(10, false), (1_000, true), (5_000, true)] {
        let mut session = session(Mode::Proxy);
        let (read, written) = (" a b".repeat(keys / 2), " c d".repeat(keys / 2));
        session.push_input(format!("MGET{read}\r\nDEL{written}\r\n").as_bytes());
        let mut reads = PendingReads::default();
        reads.add(&session.next(&proxy()).unwrap());
        assert_eq!(reads.conflicts_with(&session.next(&proxy()).unwrap()), waits, "{keys} keys");
    }
}

#[test]
fn info_of_a_proxy_waits_for_the_number_of_keys() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"INFO keyspace\r\nINFO server\r\nINFO\r\nINFO\r\nINFO keyspace\r\n");
    let asks: Vec<_> = core::iter::from_fn(|| {
        session.next(&proxy()).map(|command| (command.ticket, command.spec.command, command.args.len()))
    })
    .collect();
    assert_eq!(
        asks.iter().map(|command| (command.1, command.2)).collect::<Vec<_>>(),
        [(Command::Keyspace, 1); 4]
    );
    session.answer(asks[0].0, b"*1\r\n:7\r\n");
    let first = String::from_utf8_lossy(session.output()).into_owned();
    assert!(first.starts_with("$44\r\n# Keyspace\r\ndb0:keys=7,expires=0,avg_ttl=0\r\n\r\n$"), "{first}");
    session.sent(session.output().len());
    session.answer(asks[1].0, b"-CLUSTERDOWN nobody leads\r\n");
    let plain = String::from_utf8_lossy(session.output()).into_owned();
    assert!(plain.contains("# Server") && !plain.contains("# Keyspace"), "no counts are known: {plain}");
    session.answer(asks[2].0, b"*1\r\n:0\r\n");
    assert!(session.output().ends_with(b"# Keyspace\r\n\r\n"), "as Redis without keys");
    session.answer(asks[3].0, b"-CLUSTERDOWN nobody leads\r\n");
    assert!(session.output().ends_with(b"-CLUSTERDOWN nobody leads\r\n"));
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

/// Whether `write` waits for `read`, for a client in this database whose keys are compared.
fn write_waits(database: u8, read: &str, write: &str) -> bool {
    let (mut session, host) = (session(Mode::Proxy), proxy());
    let lines = format!("SELECT {database};SET {{t}}first 1;{read};{write};");
    session.push_input(lines.replace(';', "\r\n").as_bytes());
    let mut reads = PendingReads::default();
    reads.refine(&session.next(&host).unwrap());
    reads.add(&session.next(&host).unwrap());
    session.next(&host).is_none_or(|write| reads.conflicts_with(&write))
}

#[test]
fn within_a_slot_a_write_waits_only_for_reads_that_may_see_it() {
    let many = format!("MGET{}", " {t}a".repeat(17));
    for (read, write, waits) in [
        ("GET {t}a", "SET {t}b 1", false),
        ("MGET {t}a {t}b", "RENAME {t}c {t}d", false),
        ("GET {t}a", "SET {t}a 1", true),
        ("MGET {t}a {t}b", "RENAME {t}c {t}b", true),
        ("GET {t}a", "MSET x 1 {t}a 1", true),
        ("GET {t}a", "EVAL return 1 {t}b", true),
        ("GET {t}a", "MULTI;SET {t}b 1;EXEC", true),
        ("GET {t}a", "SORT {t}b STORE {t}c", true),
        ("GET {t}a", "FLUSHDB", true),
        ("GET {t}a", "FLUSHALL", true),
        ("MULTI;GET {t}a;EXEC", "SET {t}b 1", true),
        ("SORT_RO {t}a BY {t}*", "SET {t}b 1", true),
        ("DBSIZE", "SET {t}b 1", true),
        ("SCAN 0", "SET {t}b 1", true),
        (&many, "SET {t}b 1", true),
    ] {
        for database in [0, 16] {
            assert_eq!(write_waits(database, read, write), waits, "{database}: {read}; {write}");
        }
    }
}

/// Sends commands, separated by `;`, and returns how many the host gets before each time that it answers them all.
fn batches(session: &mut Session, commands: &str) -> Vec<usize> {
    let (host, mut sizes) = (proxy(), Vec::new());
    session.push_input(format!("{commands};").replace(';', "\r\n").as_bytes());
    while session.wants_next() {
        let mut tickets: Vec<_> = core::iter::from_fn(|| Some(session.next(&host)?.ticket)).collect();
        tickets.extend(core::iter::from_fn(|| Some(session.take_hub_op()?.0)));
        sizes.push(tickets.len());
        tickets.into_iter().rev().for_each(|ticket| session.answer(ticket, b"*0\r\n"));
    }
    sizes
}

#[test]
fn under_connection_order_a_cluster_port_has_only_commands_of_one_slot_in_flight() {
    for (commands, sizes) in [
        ("SET a 1;SET b 1;GET a;GET b", &[1, 1, 1, 1][..]),
        ("SET {t}a 1;PING;SET {t}b 1;GET {t}a;GET {t}c;SET {t}d 1", &[4, 1]),
        ("SELECT 16;SET a 1;MULTI;SET b 1;EXEC;MGET a b;SCAN 0;SET c 1", &[4, 1]),
        ("SET a 1;MULTI;SET b 1;EXEC;SET b 2", &[1, 2]),
        ("DBSIZE;DBSIZE;SCAN 0;SCAN 0", &[1, 1, 1, 1]),
        ("GET a;CLIENT ORDER KEY;GET b;CLIENT ORDER CONNECTION;GET a", &[2, 1]),
        ("RESET;GET a;GET b", &[2]),
    ] {
        let commands = format!("CLIENT ORDER CONNECTION;{commands}");
        assert_eq!(batches(&mut session(Mode::Node), &commands), sizes, "{commands}");
    }
}

#[test]
fn under_connection_order_only_publications_of_one_partition_are_in_flight() {
    let commands =
        "CLIENT ORDER CONNECTION;PUBLISH a 1;PUBLISH b 1;SPUBLISH a 1;SPUBLISH a 2;SPUBLISH b 1;SET b 1";
    assert_eq!(batches(&mut session(Mode::Proxy), commands), [2, 2, 1, 1]);
}

#[test]
fn a_cluster_port_keeps_the_order_of_a_connection_only_if_the_setting_is_stored() {
    let mut map = ClusterMap { feature_level: level::NEWEST, settings: [].into(), ..testing::map(3, 16) };
    for sizes in [&[2][..], &[1, 1]] {
        let mut session = session(Mode::Node);
        session.connection.clients.all().follow(&map);
        assert_eq!(batches(&mut session, "GET a;GET b"), sizes);
        map.settings.insert("pipeline-order".to_owned(), "connection".to_owned());
    }
}

#[test]
fn client_order_overrides_the_setting() {
    let mut pair = Pair::new();
    assert_eq!(pair.say(0, "CLIENT ORDER\r\nCLIENT ORDER slot"), "$3\r\nkey\r\n-ERR syntax error\r\n");
    pair.set("pipeline-order", "connection");
    assert_eq!(pair.say(0, "CLIENT ORDER"), "$10\r\nconnection\r\n");
    // A proxy sends reads together under either order, so a cluster port shows the difference.
    let mut session = session(Mode::Node);
    session.connection.clients.all().follow(pair.host.map.as_ref().unwrap());
    assert_eq!(batches(&mut session, "GET a;GET b"), [1, 1]);
    assert_eq!(batches(&mut session, "CLIENT ORDER KEY;GET a;GET b"), [2]);
    assert_eq!(batches(&mut session, "CLIENT ORDER DEFAULT;GET a;GET b"), [1, 1]);
}

#[test]
fn an_unsharded_database_does_not_overtake_the_sharded_keys_of_its_slot() {
    let is_there =
        |key: &String| Some(ringfort_testing::slot_of(key.as_bytes())) == ringfort_ring::unsharded_slot(16);
    let key = (0..).map(|n| n.to_string()).find(is_there).unwrap();
    for next in ["SET a 1", "GET a"] {
        let commands = format!("CLIENT ORDER CONNECTION;SET {key} 1;SELECT 1;SET {key} 1;SELECT 16;{next}");
        assert_eq!(batches(&mut session(Mode::Node), &commands), [2, 1], "{next}");
    }
}

#[test]
fn a_distributed_transaction_is_alone_under_any_order() {
    for (commands, sizes) in [
        ("SET a 1;GET c;MULTI;INCR a;INCR b;EXEC;GET a;GET c", &[2, 1, 2][..]),
        ("SET a 1;GET c;MULTI;INCR {t}a;INCR {t}b;EXEC;GET a;GET c", &[5]),
    ] {
        assert_eq!(batches(&mut session(Mode::Proxy), commands), sizes, "{commands}");
    }
}
