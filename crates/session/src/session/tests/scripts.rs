use super::*;

const ABSENT: &str = "*6\r\n:1\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n";
const READ_ONLY: &str = "*6\r\n:1\r\n:1\r\n:1\r\n:1\r\n:0\r\n:1\r\n";

/// Sends commands separated by `;`, with `#` standing for a SHA1. Each step lists the commands that the host must get
/// next, and their reply. Returns the output.
#[track_caller]
fn run(session: &mut Session, commands: &str, steps: &[(&str, &str)]) -> String {
    let mut host = proxy();
    host.map.as_mut().unwrap().feature_level = level::NEWEST;
    host.map.as_mut().unwrap().settings.clear();
    session.push_input(format!("{commands};").replace(';', "\r\n").replace('#', &"a".repeat(40)).as_bytes());
    for (expected, answer) in steps {
        let (mut asked, mut tickets) = (Vec::new(), Vec::new());
        while let Some(taken) = next_after_return(session, &host) {
            let ClientCommand { spec, slots, ticket, .. } = taken.command();
            let marks = [(spec.is_write, "!"), (slots == Slots::None, "*")]
                .map(|(is, mark)| if is { mark } else { "" });
            asked.push(format!("{:?}{}", spec.command, marks.concat()));
            tickets.push(ticket);
        }
        assert_eq!(asked.join(" "), *expected);
        tickets.into_iter().for_each(|ticket| session.answer(ticket, answer.as_bytes()));
    }
    assert!(session.next(&host).is_none());
    let output = String::from_utf8(session.output().to_vec()).unwrap();
    session.sent(output.len());
    output.replace("\r\n", " ")
}

#[test]
fn nothing_overtakes_a_script_whose_body_is_fetched() {
    let steps = [
        ("ScriptCount", ABSENT),
        ("ScriptBody*", "$8\r\nreturn 1\r\n"),
        ("ScriptKeep!*", "-CLUSTERDOWN of another partition\r\n"),
        ("EvalSha!", ":1\r\n"),
        ("Incr!", ":2\r\n"),
        ("EvalSha!", ":2\r\n"),
        ("Get", ":2\r\n"),
    ];
    assert_eq!(
        run(&mut session(Mode::Proxy), "EVALSHA # 1 k;INCR k;EVALSHA # 1 k;GET k", &steps),
        ":1 :2 :2 :2 "
    );
}

#[test]
fn a_body_that_did_not_reach_its_partition_is_fetched_again() {
    let (session, down) = (&mut session(Mode::Proxy), "-CLUSTERDOWN no leader\r\n");
    for (kept, reply) in [(down, down), ("+OK\r\n", ":1\r\n")] {
        let steps = [
            ("ScriptCount", ABSENT),
            ("ScriptBody*", "$8\r\nreturn 1\r\n"),
            ("ScriptKeep!*", kept),
            ("EvalSha!", reply),
        ];
        assert_eq!(run(session, "EVALSHA # 1 k", &steps), reply.replace("\r\n", " "));
    }
}

#[test]
fn the_error_of_a_script_leaves_info_readable() {
    let session = &mut session(Mode::Proxy);
    run(session, "EVAL x 1 k", &[("Eval!", "-Error: no\r\n")]);
    let info = run(session, "INFO errorstats", &[]);
    assert!(info.contains(" errorstat_Error_:count=1 "), "{info}");
}

#[test]
fn a_flush_by_another_process_is_noticed() {
    let (session, line) = (&mut session(Mode::Proxy), "EVALSHA # 1 k");
    assert_eq!(run(session, line, &[("ScriptCount", READ_ONLY), ("EvalSha", ":1\r\n")]), ":1 ");
    run(session, line, &[("EvalSha", "-NOSCRIPT\r\n")]);
    assert!(
        run(session, line, &[("ScriptCount", ABSENT), ("ScriptBody*", "$-1\r\n")]).starts_with("-NOSCRIPT ")
    );
}

#[test]
fn a_partition_is_asked_again_after_many_loads() {
    let (session, line) = (&mut session(Mode::Proxy), "EVALSHA # 1 k");
    let probed = [("ScriptCount", READ_ONLY), ("EvalSha", ":1\r\n")];
    run(session, line, &probed);
    for _ in 0..20 {
        let load = format!("SCRIPT LOAD {}", "x".repeat(60_000));
        run(session, &load, &[("ScriptCount*", ABSENT), ("ScriptKeep!*", "+OK\r\n")]);
    }
    run(session, line, &probed);
    // Loads through other processes show only in the size of the partitions' scripts.
    session.connection.clients.scripts().expire(1_000_000, || 1 << 20);
    run(session, line, &probed[1..]);
    session.connection.clients.scripts().expire(2_000_000, || 4 << 20);
    run(session, line, &probed);
}

#[test]
fn a_pause_of_writes_lets_read_only_scripts_pass() {
    let (session, one) = (&mut session(Mode::Proxy), ":1\r\n");
    run(session, "CLIENT PAUSE 100 WRITE", &[]);
    assert_eq!(run(session, "EVALSHA # 1 k", &[("ScriptCount", READ_ONLY), ("EvalSha", one)]), ":1 ");
    assert_eq!(run(session, "FCALL_RO f 1 k", &[]), "-ERR Function not found ");
    let no_writes = r#"EVAL "\x23!lua flags=no-writes\nreturn 1" 1 k"#;
    assert_eq!(run(session, no_writes, &[("ScriptKeep!", "+OK\r\n"), ("Eval", one)]), ":1 ");
    let replies =
        run(session, &format!("MULTI;EVALSHA # 1 k;{no_writes};EXEC"), &[("Exec!", "*2\r\n:1\r\n:1\r\n")]);
    assert_eq!(replies, "+OK +QUEUED +QUEUED *2 :1 :1 ");
    let unknown = [("ScriptCount", ABSENT), ("ScriptBody*", "$-1\r\n")];
    for (before, held, steps) in [
        ("PING", "EVAL x 1 k", &[][..]),
        ("PING", "EVALSHA # 1 k", &unknown),
        ("MULTI;EVAL x 1 k", "EXEC", &[]),
        ("MULTI;PUBLISH c m", "EXEC", &[]),
    ] {
        let session = &mut super::session(Mode::Proxy);
        run(session, before, &[]);
        session.connection.clients.all().pause().begin(0, 100, false);
        assert_eq!((run(session, held, steps).as_str(), session.is_paused()), ("", true), "{before};{held}");
    }
}

#[test]
fn a_script_without_keys_is_followed_a_few_times() {
    let elsewhere = &format!("-{}7\r\n", ringfort_wire::script::ELSEWHERE)[..];
    let steps =
        ["Eval!*", "Eval!*", "Eval!", "Eval!", "Eval!", "Eval!", "Get"].map(|asked| (asked, elsewhere));
    run(&mut session(Mode::Proxy), "EVAL return 0;EVAL redis.call() 0;GET k", &steps);
}

#[test]
fn each_partition_of_a_transaction_gets_the_script_that_it_will_run() {
    let steps = [
        ("ScriptCount", READ_ONLY),
        ("ScriptCount", ABSENT),
        ("ScriptBody*", "$8\r\nreturn 1\r\n"),
        ("ScriptKeep!*", "+OK\r\n"),
        ("Exec!", "*2\r\n:1\r\n:1\r\n"),
    ];
    let output = run(&mut session(Mode::Proxy), "MULTI;EVALSHA # 1 a;EVALSHA # 1 b;EXEC", &steps);
    assert_eq!(output, "+OK +QUEUED +QUEUED *2 :1 :1 ");
}

#[test]
fn an_evalsha_finds_the_script_of_an_earlier_eval_in_its_transaction() {
    let sha = ringfort_lua::Sha::of(b"return");
    let commands = format!("MULTI;SET a 1;EVAL return 1 a;EVALSHA {sha} 1 b;EVALSHA {sha} 1 b;EXEC");
    let steps = [("ScriptKeep!", "+OK\r\n"), ("Exec!", "*4\r\n+OK\r\n:1\r\n:2\r\n:3\r\n")];
    let output = run(&mut session(Mode::Proxy), &commands, &steps);
    assert_eq!(output, "+OK +QUEUED +QUEUED +QUEUED +QUEUED *4 +OK :1 :2 :3 ");
}
