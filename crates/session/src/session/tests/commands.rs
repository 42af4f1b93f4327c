//! Commands that a session answers by itself, and its checks of keys and slots.

use super::*;

#[test]
fn connection_commands_answer_as_redis_does() {
    for (command, expected) in [
        ("PING", "+PONG\r\n"),
        ("ping hi", "$2\r\nhi\r\n"),
        ("PING a b", "-ERR wrong number of arguments for 'ping' command\r\n"),
        ("ECHO x", "$1\r\nx\r\n"),
        ("ECHO", "-ERR wrong number of arguments for 'echo' command\r\n"),
        ("NOPE a b", "-ERR unknown command 'NOPE', with args beginning with: 'a' 'b' \r\n"),
        ("get", "-ERR wrong number of arguments for 'get' command\r\n"),
        ("mset a 1 b", "-ERR wrong number of arguments for 'mset' command\r\n"),
        ("SELECT 0", "+OK\r\n"),
        ("SELECT 32", "-ERR DB index is out of range\r\n"),
        (
            "SELECT 99999999999",
            "-ERR value is out of range, value must between -2147483648 and 2147483647\r\n",
        ),
        ("SELECT x", "-ERR value is not an integer or out of range\r\n"),
        ("CLIENT", "-ERR wrong number of arguments for 'client' command\r\n"),
        ("CLIENT FOO", "-ERR unknown subcommand 'FOO'. Try CLIENT HELP.\r\n"),
        ("CLIENT SETNAME", "-ERR wrong number of arguments for 'client|setname' command\r\n"),
        (
            "CLIENT SETNAME \"a b\"",
            "-ERR Client names cannot contain spaces, newlines or special characters.\r\n",
        ),
        ("CLIENT GETNAME", "$-1\r\n"),
        ("CLIENT ID", ":1\r\n"),
        ("CLIENT SETINFO lib-name x", "+OK\r\n"),
        ("CLIENT SETINFO foo x", "-ERR Unrecognized option 'foo'\r\n"),
        ("HELLO x", "-ERR Protocol version is not an integer or out of range\r\n"),
        ("HELLO 4", "-NOPROTO unsupported protocol version\r\n"),
        ("HELLO 2 FOO", "-ERR Syntax error in HELLO option 'FOO'\r\n"),
        ("HELLO 2 AUTH a b", "-WRONGPASS invalid username-password pair or user is disabled.\r\n"),
        ("AUTH default b", "+OK\r\n"),
        ("AUTH a b c", "-ERR syntax error\r\n"),
        ("AUTH", "-ERR wrong number of arguments for 'auth' command\r\n"),
        ("CONFIG GET save", "*2\r\n$4\r\nsave\r\n$0\r\n\r\n"),
        ("CONFIG GET append[o]nly* nope", "*2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n"),
        ("CONFIG GET nope", "*0\r\n"),
        ("CONFIG FOO", "-ERR unknown subcommand 'FOO'. Try CONFIG HELP.\r\n"),
        ("COMMAND INFO nope config|nope", "*2\r\n$-1\r\n$-1\r\n"),
        ("COMMAND LIST FILTERBY PATTERN Config|[gs]et", "*2\r\n$10\r\nconfig|get\r\n$10\r\nconfig|set\r\n"),
        ("COMMAND LIST FILTERBY ACLCAT nope", "*0\r\n"),
        ("COMMAND LIST FILTERBY MODULE x", "*0\r\n"),
        ("COMMAND LIST FILTERBY nope x", "-ERR syntax error\r\n"),
        ("COMMAND COUNT x", "-ERR wrong number of arguments for 'command|count' command\r\n"),
        ("COMMAND GETKEYS object encoding x", "*1\r\n$1\r\nx\r\n"),
        ("COMMAND GETKEYS object nope x", "-ERR Invalid command specified\r\n"),
        ("COMMAND GETKEYSANDFLAGS mset a 1", "*1\r\n*2\r\n$1\r\na\r\n*2\r\n+OW\r\n+update\r\n"),
        (
            "COMMAND GETKEYSANDFLAGS copy a b",
            "*2\r\n*2\r\n$1\r\na\r\n*2\r\n+RO\r\n+access\r\n*2\r\n$1\r\nb\r\n*2\r\n+OW\r\n+update\r\n",
        ),
        (
            "CONFIG GET PORT max*-policy port",
            "*4\r\n$16\r\nmaxmemory-policy\r\n$10\r\nnoeviction\r\n$4\r\nport\r\n$4\r\n6379\r\n",
        ),
        ("CONFIG GET cluster-enabled", "*2\r\n$15\r\ncluster-enabled\r\n$2\r\nno\r\n"),
        ("CONFIG GET", "-ERR wrong number of arguments for 'config|get' command\r\n"),
        ("CONFIG SET timeout", "-ERR wrong number of arguments for 'config|set' command\r\n"),
        ("CONFIG SET timeout 5 x", "-ERR syntax error\r\n"),
        ("CONFIG SET nope 5", "-ERR Unknown option or number of arguments for CONFIG SET - 'nope'\r\n"),
        ("CONFIG SET save \"\"", "+OK\r\n"),
        ("CONFIG RESETSTAT", "+OK\r\n"),
        ("CONFIG RESETSTAT x", "-ERR wrong number of arguments for 'config|resetstat' command\r\n"),
        ("CONFIG HELP x", "-ERR wrong number of arguments for 'config|help' command\r\n"),
        ("CONFIG REWRITE x", "-ERR wrong number of arguments for 'config|rewrite' command\r\n"),
        ("COMMAND GETKEYS mset a 1 b 2", "*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        ("COMMAND GETKEYS ping x", "-ERR The command has no key arguments\r\n"),
        ("COMMAND FOO", "-ERR unknown subcommand 'FOO'. Try COMMAND HELP.\r\n"),
        ("RINGFORT MAP", "$2\r\n{}\r\n"),
        ("RINGFORT NODE", "-ERR not a node\r\n"),
        ("READONLY", "+OK\r\n"),
        ("READWRITE", "+OK\r\n"),
        ("RESET", "+RESET\r\n"),
        ("CLUSTER KEYSLOT foo", ":12182\r\n"),
        (
            "CLUSTER COUNTKEYSINSLOT",
            "-ERR wrong number of arguments for 'cluster|countkeysinslot' command\r\n",
        ),
        ("CLUSTER COUNTKEYSINSLOT x", "-ERR value is not an integer or out of range\r\n"),
        ("CLUSTER COUNTKEYSINSLOT 16384", "-ERR Invalid slot\r\n"),
        ("CLUSTER COUNTKEYSINSLOT -1", "-ERR Invalid slot\r\n"),
        ("CLUSTER GETKEYSINSLOT 5", "-ERR wrong number of arguments for 'cluster|getkeysinslot' command\r\n"),
        ("CLUSTER GETKEYSINSLOT 5 x", "-ERR value is not an integer or out of range\r\n"),
        ("CLUSTER GETKEYSINSLOT 16384 1", "-ERR Invalid slot or number of keys\r\n"),
        ("CLUSTER GETKEYSINSLOT 5 -1", "-ERR Invalid slot or number of keys\r\n"),
        ("cluster getkeysinslot 5 1", "+cluster getkeysinslot 5 1\r\n"),
        ("SCAN x COUNT x", "-ERR invalid cursor\r\n"),
        ("SCAN 0 COUNT 0", "-ERR syntax error\r\n"),
        ("SCAN 0 MATCH", "-ERR syntax error\r\n"),
        ("SCAN 0 MATCH a*", "+SCAN 0 MATCH a*\r\n"),
        ("RANDOMKEY x", "-ERR wrong number of arguments for 'randomkey' command\r\n"),
        ("CLUSTER LINKS", "*0\r\n"),
        ("CLUSTER REPLICAS x", "-ERR Unknown node x\r\n"),
        ("CLUSTER COUNT-FAILURE-REPORTS x", "-ERR Unknown node x\r\n"),
        ("ASKING", "+OK\r\n"),
        ("ROLE", "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n"),
        ("WAIT 0 0", ":1\r\n"),
        ("WAIT -1 100", ":1\r\n"),
        ("WAIT 0 -1", "-ERR timeout is negative\r\n"),
        ("WAIT a b", "-ERR value is not an integer or out of range\r\n"),
        ("WAIT 0 b", "-ERR timeout is not an integer or out of range\r\n"),
        ("CLIENT CAPA redirect other", "+OK\r\n"),
        ("WAITAOF 2 1 0", "-ERR value is out of range, must be between 0 and 1\r\n"),
        ("WAITAOF 0 -1 0", "-ERR value is out of range, must be positive\r\n"),
    ] {
        assert_eq!(reply(&proxy(), command), expected, "{command}");
    }
}

#[test]
fn hello_switches_the_protocol_from_its_own_reply_on() {
    let (out, _) = talk(
        Mode::Proxy,
        &proxy(),
        b"HELLO 3 SETNAME me\r\nCLIENT GETNAME\r\nRESET\r\nCLIENT GETNAME\r\n",
        7,
    );
    assert!(out.starts_with("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n"), "{out}");
    assert!(out.contains("$5\r\nproto\r\n:3\r\n") && out.contains("standalone"), "{out}");
    assert!(out.ends_with("$2\r\nme\r\n+RESET\r\n$-1\r\n"), "{out}");
    assert!(reply(&node(), "HELLO").contains("$7\r\ncluster\r\n"));
}

#[test]
fn info_has_the_sections_asked_for() {
    let all = reply(&node(), "INFO");
    for line in [
        "redis_version:7.4.0",
        "redis_mode:cluster",
        "connected_clients:1",
        "cluster_enabled:1",
        "role:master",
    ] {
        assert!(all.contains(&format!("{line}\r\n")), "{line} in {all}");
    }
    assert!(all.contains("\r\n\r\n# Keyspace\r\ndb0:keys=5,expires=1,avg_ttl=0\r\n"), "{all}");
    assert_eq!(
        reply(&proxy(), "INFO cluster"),
        "$64\r\n# Cluster\r\ncluster_enabled:0\r\nringfort_leaderless_partitions:0\r\n\r\n"
    );
    assert_eq!(reply(&proxy(), "INFO nope"), "$0\r\n\r\n");
}

#[test]
fn cluster_shows_the_nodes_with_their_own_addresses() {
    let slots = reply(&node(), "CLUSTER SLOTS");
    assert!(
        slots.starts_with("*16\r\n*3\r\n:0\r\n:1023\r\n*4\r\n$9\r\n127.0.0.1\r\n:7001\r\n$40\r\n"),
        "{slots}"
    );
    let shards = reply(&node(), "CLUSTER SHARDS");
    assert!(shards.starts_with("*3\r\n*4\r\n$5\r\nslots\r\n*12\r\n:0\r\n:1023\r\n:3072\r\n"), "{shards}");
    let info = reply(&node(), "CLUSTER INFO");
    for line in
        ["cluster_state:ok", "cluster_known_nodes:3", "cluster_size:3", "cluster_slots_assigned:16384"]
    {
        assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
    }
    let nodes = reply(&node(), "CLUSTER NODES");
    assert!(nodes.contains(" 127.0.0.1:7001@7101 master - 0 0 1 connected 0-1023 3072-4095 "), "{nodes}");
    assert!(nodes.contains(" 127.0.0.1:7002@7102 myself,master - "), "{nodes}");
    assert!(nodes.contains(&reply(&node(), "CLUSTER MYID")[5..45]), "{nodes}");
    assert!(
        reply(&Fake { map: None, me: None, has_leaders: true }, "CLUSTER SLOTS").starts_with("-CLUSTERDOWN ")
    );
}

/// Returns the ranges of CLUSTER SLOTS after READONLY, as (first slot, last slot, ports of the leader and its
/// followers).
fn slots_of_reader(host: &Fake) -> Vec<(i64, i64, Vec<i64>)> {
    let (output, _) = talk(Mode::Node, host, b"READONLY\r\nCLUSTER SLOTS\r\n", 64);
    let slots = output.strip_prefix("+OK\r\n").unwrap().as_bytes();
    let Some((Value::Array(ranges), used)) = resp_reply::parse(slots).unwrap() else { panic!("{output}") };
    assert_eq!(used, slots.len());
    let port = |node: &Value| match node {
        Value::Array(node) => node[1].as_integer().unwrap(),
        other => panic!("{other:?}"),
    };
    let range = |range: &Value| match range {
        Value::Array(range) => {
            let [first, last] = [0, 1].map(|i| range[i].as_integer().unwrap());
            (first, last, range[2..].iter().map(port).collect())
        }
        other => panic!("{other:?}"),
    };
    ranges.iter().map(range).collect()
}

#[test]
fn a_client_that_says_readonly_is_told_the_followers() {
    let slots = slots_of_reader(&node());
    let (fronts, others) = slots.split_at(3);
    assert!(fronts.iter().all(|(first, last, nodes)| first == last && nodes.len() == 1), "{fronts:?}");
    let mut leaders: Vec<_> = fronts.iter().map(|(.., nodes)| nodes[0]).collect();
    leaders.sort_unstable();
    assert_eq!(leaders, [7001, 7002, 7003], "each is seen as a leader first");
    for (.., nodes) in others {
        let mut nodes = nodes.clone();
        nodes.sort_unstable();
        assert_eq!(nodes, [7001, 7002, 7003], "{others:?}");
    }
    let mut covered: Vec<_> = slots.iter().map(|(first, last, _)| (*first, *last)).collect();
    covered.sort_unstable();
    let mut next = 0;
    for (first, last) in covered {
        assert_eq!(first, next, "{slots:?}");
        next = last + 1;
    }
    assert_eq!(next, 16384);
    let (output, _) = talk(Mode::Node, &node(), b"READONLY\r\nREADWRITE\r\nCLUSTER SLOTS\r\n", 64);
    assert_eq!(output, "+OK\r\n+OK\r\n".to_owned() + &reply(&node(), "CLUSTER SLOTS"));
}

#[test]
fn waitaof_counts_disks_only_when_writes_are_on_them() {
    assert_eq!(reply(&node(), "WAITAOF 0 1 0"), "*2\r\n:0\r\n:0\r\n");
    assert!(reply(&node(), "WAITAOF 1 1 0").starts_with("-ERR WAITAOF cannot be used when numlocal is set"));
    let mut host = proxy();
    host.map.as_mut().unwrap().fsync = true;
    assert_eq!(reply(&host, "WAITAOF 1 1 0"), "*2\r\n:1\r\n:1\r\n");
    assert_eq!(reply(&node(), "SELECT 1"), "-ERR SELECT is not allowed in cluster mode\r\n");
}

#[test]
fn a_proxy_is_one_node_with_all_slots() {
    let id = &reply(&proxy(), "CLUSTER MYID")[5..45];
    let line = format!("{id} 127.0.0.1:6@0 myself,master - 0 0 1 connected 0-16383\n");
    for (has_leaders, state) in [(true, "cluster_state:ok"), (false, "cluster_state:fail")] {
        let host = Fake { has_leaders, ..proxy() };
        assert_eq!(reply(&host, "CLUSTER NODES"), format!("${}\r\n{line}\r\n", line.len()));
        let (slots, _) = talk(Mode::Proxy, &host, b"READONLY\r\nCLUSTER SLOTS\r\n", 64);
        assert!(slots.starts_with("+OK\r\n*1\r\n*3\r\n:0\r\n:16383\r\n"), "{slots}");
        assert!(reply(&host, "CLUSTER SHARDS").starts_with("*1\r\n"));
        assert!(reply(&host, "CLUSTER INFO").contains(state));
    }
}

#[test]
fn a_partition_without_leader_shows() {
    let host = Fake { has_leaders: false, ..node() };
    let info = reply(&host, "CLUSTER INFO");
    for line in ["cluster_state:fail", "cluster_slots_ok:0", "cluster_slots_fail:16384", "cluster_size:0"] {
        assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
    }
    assert!(reply(&host, "CLUSTER SHARDS").contains("$6\r\nhealth\r\n$4\r\nfail\r\n"));
    assert!(!reply(&node(), "CLUSTER SHARDS").contains("\r\nfail\r\n"));
}

#[test]
fn a_node_that_leads_nothing_is_a_replica() {
    let mut host = node();
    for group in &mut host.map.as_mut().unwrap().groups {
        group.leader = NodeId("n1".to_owned());
    }
    let id = |name: &str| {
        let host = Fake { me: Some(NodeId(name.to_owned())), ..node() };
        reply(&host, "CLUSTER MYID")[5..45].to_owned()
    };
    let (n1, n2) = (id("n1"), id("n2"));
    // A node that leads is never shown as a replica, because clients give each node one role.
    assert!(!reply(&node(), "CLUSTER SHARDS").contains("replica\r\n"));
    assert!(reply(&host, "CLUSTER SLOTS").starts_with("*1\r\n*5\r\n:0\r\n:16383\r\n*4\r\n"));
    assert_eq!(reply(&host, "CLUSTER SHARDS").matches("replica\r\n").count(), 2);
    assert_eq!(reply(&host, "CLUSTER MYSHARDID"), format!("$40\r\n{n1}\r\n"));
    assert_eq!(reply(&node(), "CLUSTER MYSHARDID"), format!("$40\r\n{n2}\r\n"));
    for command in ["REPLICAS", "SLAVES"] {
        let replicas = reply(&host, &format!("CLUSTER {command} {n1}"));
        assert!(
            replicas.starts_with("*2\r\n") && replicas.contains(&format!("myself,slave {n1}")),
            "{replicas}"
        );
    }
    let refused = "-ERR The specified node is not a master\r\n";
    assert_eq!(reply(&host, &format!("CLUSTER REPLICAS {n2}")), refused);
    assert_eq!(reply(&host, &format!("CLUSTER COUNT-FAILURE-REPORTS {n2}")), ":0\r\n");
    let links = reply(&host, "CLUSTER LINKS");
    assert!(
        links.starts_with("*4\r\n*6\r\n$9\r\ndirection\r\n$2\r\nto\r\n") && !links.contains(&n2),
        "{links}"
    );
}

#[test]
fn time_is_that_of_the_host() {
    let clients = Clients::new(1, Default::default());
    let worker = clients.worker(0);
    worker.set_now(5_000_000);
    worker.set_wall(1_700_000_000_000_123);
    worker.set_now(6_000_000);
    let mut session = Session::new(Mode::Proxy, clients.accept(1).unwrap(), &address(), worker);
    session.push_input(b"TIME\r\nLASTSAVE\r\nLOLWUT VERSION 1\r\n");
    assert!(session.next(&proxy()).is_none());
    let output = String::from_utf8_lossy(session.output());
    assert!(output.starts_with("*2\r\n$10\r\n1700000001\r\n$3\r\n123\r\n:0\r\n$"), "{output}");
    assert!(output.contains("|_____|__\n\nRingfort ver. "), "{output}");
}

#[test]
fn command_lists_every_command() {
    let count = ringfort_resp::commands::all().len();
    assert!(reply(&proxy(), "COMMAND").starts_with(&format!("*{count}\r\n*10\r\n")));
    assert_eq!(reply(&proxy(), "COMMAND COUNT"), format!(":{count}\r\n"));
    let rows = ringfort_resp::commands::rows().count();
    assert!(reply(&proxy(), "COMMAND LIST").starts_with(&format!("*{rows}\r\n$3\r\nacl\r\n")));
    assert!(reply(&proxy(), "COMMAND DOCS get nope").starts_with("*2\r\n$3\r\nget\r\n"));
}

#[test]
fn keys_of_several_slots_are_refused_where_they_cannot_be_split() {
    assert_eq!(reply(&proxy(), "MGET a b"), "+MGET a b\r\n");
    assert_eq!(reply(&node(), "MGET a b"), "-CROSSSLOT Keys in request don't hash to the same slot\r\n");
    assert_eq!(reply(&node(), "MGET {t}a {t}b"), "+MGET {t}a {t}b\r\n");
    let mut session = session(Mode::Proxy);
    session.push_input(b"GET foo\r\nMGET a b\r\nDBSIZE\r\n");
    let mut slots = Vec::new();
    while let Some(command) = session.next(&proxy()) {
        slots.push(command.slots);
    }
    assert_eq!(slots, [Slots::One(Slot(12182)), Slots::Many, Slots::None]);
}

#[test]
fn a_node_needs_the_keys_of_a_command_in_one_slot() {
    for command in [
        "MSETNX a 1 b 2",
        "RENAME a b",
        "RENAMENX a b",
        "COPY a b",
        "COPY a b DB 0 REPLACE",
        "LCS a b",
        "LCS a b IDX MINMATCHLEN 1 WITHMATCHLEN",
    ] {
        let one_slot = command.replace(" a ", " {t}a ").replace(" b", " {t}b");
        assert_eq!(reply(&node(), &one_slot), format!("+{one_slot}\r\n"));
        let crossslot = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
        assert_eq!(reply(&node(), command), crossslot, "{command}");
        assert_eq!(reply(&proxy(), command), format!("+{command}\r\n"));
    }
    for command in ["UNLINK a b", "TOUCH a b"] {
        assert_eq!(reply(&proxy(), command), format!("+{command}\r\n"));
        assert!(reply(&node(), command).starts_with("-CROSSSLOT "), "{command}");
    }
    assert_eq!(reply(&proxy(), "MSETNX a 1 a"), "-ERR wrong number of arguments for 'msetnx' command\r\n");
    assert_eq!(reply(&proxy(), "FLUSHDB"), "+FLUSHDB\r\n");
}

#[test]
fn containers_with_keys_are_answered_where_there_is_no_key() {
    let starting = Fake { map: None, me: None, has_leaders: true };
    for host in [proxy(), node(), starting] {
        assert!(reply(&host, "OBJECT HELP").contains("\r\n+OBJECT <subcommand> "));
        assert!(reply(&host, "memory help").contains("\r\n+MEMORY <subcommand> "));
        assert_eq!(reply(&host, "OBJECT NOPE k"), "-ERR unknown subcommand 'NOPE'. Try OBJECT HELP.\r\n");
        let arity = "-ERR wrong number of arguments for 'object|encoding' command\r\n";
        assert_eq!(reply(&host, "OBJECT ENCODING"), arity);
    }
    for command in ["OBJECT ENCODING k", "OBJECT refcount k", "MEMORY USAGE k SAMPLES 1"] {
        assert_eq!(reply(&proxy(), command), format!("+{command}\r\n"));
    }
}

#[test]
fn keyed_commands_wait_for_a_map() {
    let host = Fake { map: None, me: None, has_leaders: true };
    assert_eq!(reply(&host, "GET a"), "-LOADING Ringfort is starting: no cluster map yet\r\n");
    assert_eq!(reply(&host, "PING"), "+PONG\r\n");
}

#[test]
fn commands_are_counted_with_the_time_to_their_answer() {
    let clients = Clients::new(1, Default::default());
    let worker = clients.worker(0);
    let mut session = Session::new(Mode::Proxy, clients.accept(1).unwrap(), &address(), worker.clone());
    assert!(clients.accept(1).is_none(), "one client too many");
    worker.set_now(100);
    session.push_input(b"GET a\r\nPING\r\nGET\r\nCLIENT x\r\nGET b\r\n");
    let tickets = [session.next(&proxy()).unwrap().ticket, session.next(&proxy()).unwrap().ticket];
    worker.set_now(140);
    session.answer(tickets[1], b"-ERR no\r\n");
    worker.set_now(200);
    session.answer(tickets[0], b"$-1\r\n");
    session.answer(tickets[0], b"$-1\r\n");
    let sent = session.output().len();
    session.sent(sent);
    let counted = clients.counted();
    let of = |command: Command| {
        let c = counted.commands.get(&command.spec().row()).cloned().unwrap_or_default();
        (c.calls, c.micros, c.rejected, c.failed)
    };
    assert_eq!(of(Command::Get), (2, 140, 1, 1));
    assert_eq!((of(Command::Ping), of(Command::Client)), ((1, 0, 0, 0), (0, 0, 1, 0)));
    assert_eq!((counted.bytes_in, counted.bytes_out), (35, sent as u64));
    assert_eq!((counted.connections, counted.rejected_connections, clients.open()), (2, 1, 1));
    clients.reset_stats();
    assert_eq!((clients.counted().calls(), clients.totals().calls()), (0, 3));
    drop(session);
    assert_eq!(clients.open(), 0);
}

#[test]
fn settings_need_a_map_to_be_set_but_not_to_be_seen() {
    let host = Fake { map: None, me: None, has_leaders: true };
    assert_eq!(reply(&host, "CONFIG SET timeout 5"), format!("-{NO_MAP}\r\n"));
    assert_eq!(reply(&host, "CONFIG GET timeout"), "*2\r\n$7\r\ntimeout\r\n$1\r\n0\r\n");
}

#[test]
fn scans_and_slot_queries_go_to_the_slot() {
    let slots = |host: &Fake, line: &str| {
        let mut session = session(if host.me.is_some() { Mode::Node } else { Mode::Proxy });
        session.push_input(format!("{line}\r\n").as_bytes());
        session.next(host).map(|command| (command.spec.command, command.slots))
    };
    let at = ringfort_resp::Cursor::new(77, 5).number();
    assert_eq!(slots(&proxy(), &format!("SCAN {at}")), Some((Command::Scan, Slots::One(Slot(77)))));
    assert_eq!(reply(&proxy(), "SCAN -1"), "-ERR invalid cursor\r\n");
    assert_eq!(slots(&proxy(), "SCAN 18446744073709551615"), Some((Command::Scan, Slots::One(Slot(16383)))));
    assert_eq!(slots(&proxy(), "CLUSTER COUNTKEYSINSLOT 9"), Some((Command::SlotCount, Slots::One(Slot(9)))));
    // Another node leads slot 9, so this one reports it as empty.
    assert_eq!(reply(&node(), "CLUSTER COUNTKEYSINSLOT 9"), ":0\r\n");
    assert_eq!(reply(&node(), "CLUSTER GETKEYSINSLOT 9 1"), "*0\r\n");
}

#[test]
fn config_shows_the_durability_and_accepts_it() {
    for mut host in [proxy(), node()] {
        for (is_fsync, shown, other) in [(false, "everysec", "always"), (true, "always", "no")] {
            host.map.as_mut().unwrap().fsync = is_fsync;
            assert!(reply(&host, "CONFIG GET appendfsync").ends_with(&format!("\n{shown}\r\n")));
            assert!(reply(&host, "INFO persistence").contains("aof_enabled:1"));
            assert_eq!(reply(&host, &format!("CONFIG SET appendonly yes appendfsync {shown}")), "+OK\r\n");
            assert!(reply(&host, &format!("CONFIG SET appendfsync {other}")).contains("see 'durability'"));
        }
    }
}

#[test]
fn every_fixed_setting_accepts_its_default_and_the_value_that_it_shows() {
    for mut host in [proxy(), node()] {
        host.map.as_mut().unwrap().fsync = true;
        for setting in ringfort_wire::settings::ALL.iter().filter(|setting| setting.fixed.is_some()) {
            let shown = reply(&host, &format!("CONFIG GET {}", setting.name));
            for value in [setting.default, shown.lines().last().unwrap()] {
                let command = format!("CONFIG SET {} \"{value}\"", setting.name);
                assert_eq!(reply(&host, &command), "+OK\r\n", "{command}");
            }
        }
    }
}

#[test]
fn a_pop_whose_timeout_is_out_of_range_only_by_this_clock_reaches_no_partition() {
    let mut pair = Pair::new();
    pair.set_wall(1_800_000_000_000_000);
    // A partition whose clock is a minute behind would accept this timeout.
    let seconds = i64::MAX / 1000 - 1_800_000_000 + 30;
    for line in ["BLPOP a $", "BRPOP a b $", "BZPOPMIN a $", "BLMPOP $ 1 a LEFT", "BZMPOP $ 2 a b MAX"] {
        let line = line.replace('$', &seconds.to_string());
        assert_eq!(pair.say(0, &line), "-ERR timeout is out of range\r\n", "{line}");
    }
    assert_eq!(pair.say(0, &format!("BLMPOP {seconds} 1 a UP")), "+blmpop\r\n");
}

#[test]
fn modules_are_listed() {
    let host = proxy();
    for command in ["MODULE LIST", "HELLO 3", "INFO modules"] {
        let listed = ["ReJSON", "bf", "80800"].map(|word| reply(&host, command).contains(word));
        assert_eq!(listed, [true; 3], "{command}");
    }
    assert!(reply(&host, "COMMAND LIST FILTERBY MODULE bf").starts_with("*10\r\n"));
    assert!(reply(&host, "JSON.DEBUG HELP").contains("+MEMORY key [path]"));
}
