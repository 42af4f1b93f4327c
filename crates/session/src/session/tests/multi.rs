use super::*;

const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.\r\n";

fn newest() -> Fake {
    let mut host = proxy();
    host.map.as_mut().unwrap().feature_level = level::NEWEST;
    host.map.as_mut().unwrap().settings.clear();
    host
}

/// Sends commands separated by `;`, and answers the host's commands in turn. Returns those commands and the output.
fn run(commands: &str, answers: &[&str]) -> (Vec<String>, String) {
    let (host, mut session, mut asked) = (newest(), session(Mode::Proxy), Vec::new());
    session.set_pipeline_max(1);
    session.push_input(format!("{}\r\n", commands.replace(';', "\r\n")).as_bytes());
    while session.wants_next() {
        let Some(command) = session.next(&host) else { continue };
        let ticket = command.ticket;
        asked.push(format!(
            "{}{} {}",
            command.spec.name,
            if command.spec.is_write { "!" } else { "" },
            command.database()
        ));
        if command.spec.is_write && !session.is_ordered() {
            session.return_command();
            assert!(session.wants_next());
            assert_eq!(session.next(&host).unwrap().ticket, ticket);
        }
        session.answer(ticket, answers[asked.len() - 1].as_bytes());
    }
    (asked, String::from_utf8(session.output().to_vec()).unwrap())
}

#[test]
fn the_connections_share_is_executed_only_with_the_partitions() {
    let commands = "WATCH k;MULTI;PING;INCR k;SELECT 2;MSET k 1 x;GET k;EXEC;GET k";
    let (asked, output) = run(commands, &["*1\r\n:4\r\n", "*2\r\n:1\r\n$-1\r\n", ":9\r\n"]);
    assert_eq!(asked, ["watch 0", "exec! 0", "get 2"]);
    let half = "-ERR wrong number of arguments for 'mset' command";
    assert!(output.ends_with(&format!("*5\r\n+PONG\r\n:1\r\n+OK\r\n{half}\r\n$-1\r\n:9\r\n")), "{output}");
    let (asked, output) = run(commands, &["*1\r\n:4\r\n", "*-1\r\n", ":9\r\n"]);
    assert_eq!(asked[2], "get 0");
    assert!(output.ends_with("+QUEUED\r\n*-1\r\n:9\r\n"), "{output}");
}

#[test]
fn reads_alone_stay_out_of_the_log() {
    assert_eq!(run("MULTI;GET k;TTL k;EXEC", &["*2\r\n$-1\r\n:-2\r\n"]).0, ["exec 0"]);
}

#[test]
fn nothing_overtakes_a_watch() {
    let (host, mut session) = (newest(), session(Mode::Proxy));
    session.push_input(b"READONLY\r\nWATCH k\r\nGET k\r\n");
    let ClientCommand { ticket, is_readonly, .. } = session.next(&host).unwrap();
    assert!(!is_readonly && session.next(&host).is_none());
    session.answer(ticket, b"*1\r\n:4\r\n");
    assert!(!session.next(&host).unwrap().is_readonly, "a follower may be older than the watch");
}

#[test]
fn a_watch_that_failed_lets_no_transaction_through() {
    let (_, output) = run("WATCH k;MULTI;INCR k;EXEC", &["-TRYAGAIN\r\n"]);
    assert_eq!(output, "-ERR not executed: TRYAGAIN\r\n+OK\r\n+QUEUED\r\n*-1\r\n");
}

#[test]
fn only_a_proxy_queues_a_write_to_all_slots() {
    for command in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"] {
        assert_eq!(run(&format!("MULTI;{command};EXEC"), &["*1\r\n+OK\r\n"]).0, ["exec! 0"]);
        let (output, _) =
            talk(Mode::Node, &node(), format!("MULTI\r\n{command}\r\nEXEC\r\n").as_bytes(), 100);
        // A node's port has no second database, so SWAPDB is queued as an error.
        let is_refused =
            output.contains("-CROSSSLOT ") && output.ends_with(&format!("outside of MULTI\r\n{ABORTED}"));
        assert_eq!(is_refused, command != "SWAPDB 0 1", "{output}");
    }
}

#[test]
fn a_malformed_scan_fails_only_when_it_is_executed() {
    let (_, output) = run("MULTI;SCAN x;EXEC", &[]);
    assert_eq!(output, "+OK\r\n+QUEUED\r\n*1\r\n-ERR invalid cursor\r\n");
}

#[test]
fn a_transaction_has_a_bound() {
    let (mut input, value) = (b"MULTI\r\n".to_vec(), vec![b'v'; 25 << 20]);
    (0..2).for_each(|_| ringfort_resp::encode::write_command(&[&b"SET"[..], b"k", &value], &mut input));
    input.extend_from_slice(b"EXEC\r\n");
    let (output, _) = talk(Mode::Proxy, &newest(), &input, 1 << 20);
    assert!(output.contains("+QUEUED\r\n-ERR a transaction holds at most") && output.ends_with(ABORTED));
}

#[test]
fn a_script_that_is_too_long_aborts_its_transaction() {
    let script = vec![b' '; ringfort_wire::script::BODY_BYTES_MAX + 1];
    for command in [[&b"EVAL"[..], &script, b"0"], [b"SCRIPT", b"LOAD", &script]] {
        let mut input = b"MULTI\r\nPING\r\n".to_vec();
        ringfort_resp::encode::write_command(&command, &mut input);
        input.extend_from_slice(b"EXEC\r\n");
        let (output, _) = talk(Mode::Proxy, &newest(), &input, 1 << 20);
        assert!(
            output.contains("+QUEUED\r\n-ERR a script has at most") && output.ends_with(ABORTED),
            "{output}"
        );
    }
}

#[test]
fn a_database_can_be_selected_before_the_map_is_known() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"SELECT 1\r\n");
    assert!(session.next(&Fake { map: None, ..proxy() }).is_none());
    assert_eq!(session.output(), b"+OK\r\n");
    session.push_input(b"SET k v\r\n");
    assert_eq!(session.next(&newest()).unwrap().database(), 1);
}

#[test]
fn nothing_is_queued_before_the_password_is_known() {
    let output = reply(&Fake { map: None, ..proxy() }, "MULTI\r\nPING\r\nEXEC");
    assert_eq!(output, format!("+OK\r\n-{NO_MAP}\r\n{ABORTED}"));
}

/// Two keys of different slots in one partition.
fn neighbours() -> [String; 2] {
    let partitions = testing::map(3, 16).partitions;
    let is_first = |key: &String| partitions.of(ringfort_testing::slot_of(key.as_bytes())) == PartitionId(0);
    let mut keys = (0..).map(|n| format!("k{n}")).filter(is_first);
    [(); 2].map(|()| keys.next().unwrap())
}

/// Sends commands separated by `;`, and returns whether the host must coordinate their EXEC. `None` if it gets no EXEC.
fn is_distributed(mode: Mode, host: &Fake, commands: &str) -> Option<bool> {
    let mut session = session(mode);
    session.push_input(format!("{commands};").replace(';', "\r\n").as_bytes());
    loop {
        let ClientCommand { spec, slots, ticket, .. } = session.next(host)?;
        if spec.command == Command::Exec {
            return Some(slots == Slots::Many);
        }
        session.answer(ticket, b"*1\r\n:4\r\n");
    }
}

#[test]
fn only_a_transaction_that_needs_it_is_distributed() {
    let [x, y] = neighbours();
    for (commands, expected) in [
        ("MULTI;INCR {t}a;MGET {t}a {t}b;EXEC", Some(false)),
        ("SELECT 16;WATCH c;MULTI;INCR a;RENAME a b;EXEC", Some(false)),
        ("MULTI;INCR a;INCR b;EXEC", Some(true)),
        ("MULTI;MSET a 1 b 2;EXEC", Some(true)),
        ("WATCH a;MULTI;INCR b;EXEC", Some(true)),
        (&format!("MULTI;RENAME {x} {y};EXEC"), Some(true)),
        // A split may separate two slots of one partition.
        (&format!("WATCH {x};MULTI;INCR {y};EXEC"), Some(true)),
        (&format!("WATCH {x};MULTI;GET {y};EXEC"), Some(true)),
        ("MULTI;RENAME a b;EXEC", Some(true)),
        ("MULTI;BLMOVE a b LEFT LEFT 0;EXEC", Some(true)),
        ("MULTI;EVAL return 2 a b;EXEC", Some(true)),
        ("MULTI;KEYS *;EXEC", Some(true)),
        ("MULTI;SCAN 0;EXEC", Some(true)),
        ("MULTI;RANDOMKEY;EXEC", Some(true)),
        ("MULTI;INCR a;DBSIZE;INCR a;EXEC", Some(true)),
        ("MULTI;INCR a;SELECT 16;INCR b;EXEC", None),
    ] {
        assert_eq!(is_distributed(Mode::Proxy, &newest(), commands), expected, "{commands}");
    }
}

#[test]
fn a_node_distributes_no_transaction() {
    let [x, y] = neighbours();
    for commands in ["INCR a;INCR b", "MSET a 1 b 2", "DBSIZE", &format!("RENAME {x} {y}")] {
        assert_eq!(
            is_distributed(Mode::Node, &node(), &format!("MULTI;{commands};EXEC")),
            None,
            "{commands}"
        );
    }
}

#[test]
fn the_keys_of_a_read_over_two_slots_are_tracked() {
    let (mut session, host, [x, y]) = (session(Mode::Proxy), newest(), neighbours());
    session.connection.start_tracking(Default::default());
    session.push_input(format!("MULTI\r\nSUNION {x} {y}\r\nEXEC\r\n").as_bytes());
    assert!(session.next(&host).is_some());
    let keys = session.connection.cache.take_tracked().unwrap();
    assert!(keys.with_slots().map(|(_, key)| key).eq([x.as_bytes(), y.as_bytes()]));
}
