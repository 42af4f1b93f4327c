//! Passwords, and the commands that show or affect other clients: CLIENT, MONITOR, SLOWLOG and LATENCY.

use super::*;

/// Every expectation is what redis-server 7.0.15 answers.
#[test]
fn a_password_is_asked_for_before_all_but_a_few_commands() {
    let mut pair = Pair::new();
    assert_eq!(pair.say(1, "PING"), "+PONG\r\n");
    let mut pair = pair.with_password("secret");
    for (line, expected) in [
        ("PING", NOAUTH),
        ("GET a", NOAUTH),
        ("CLIENT HELP", NOAUTH),
        ("COMMAND COUNT", NOAUTH),
        ("NOPE", "-ERR unknown command 'NOPE', with args beginning with: \r\n"),
        ("GET", "-ERR wrong number of arguments for 'get' command\r\n"),
        ("HELLO 4", "-NOPROTO unsupported protocol version\r\n"),
        ("HELLO 3 AUTH default no", WRONGPASS),
        ("RESET", "+RESET\r\n"),
        ("AUTH secre", WRONGPASS),
        ("AUTH other secret", WRONGPASS),
        ("AUTH a b c", "-ERR syntax error\r\n"),
        ("PING", NOAUTH),
        ("AUTH secret", "+OK\r\n"),
        ("PING", "+PONG\r\n"),
        ("GET a", "+get\r\n"),
        ("AUTH no", WRONGPASS),
        ("PING", "+PONG\r\n"),
        ("RESET", "+RESET\r\n"),
        ("PING", NOAUTH),
        ("AUTH default secret", "+OK\r\n"),
        ("ACL WHOAMI", "$7\r\ndefault\r\n"),
        ("QUIT", "+OK\r\n"),
    ] {
        assert_eq!(pair.say(0, line), expected, "{line}");
    }
    // A connection that predates the password stays authenticated.
    assert_eq!(pair.say(1, "PING"), "+PONG\r\n");
    assert!(pair.say(1, "HELLO 3").starts_with("%7\r\n"));
    assert_eq!(pair.say(1, "RESET\r\nPING"), format!("+RESET\r\n{NOAUTH}"));
    assert!(pair.say(1, "HELLO 3").starts_with("-NOAUTH HELLO must be called with the client already"));
    assert!(pair.say(1, "HELLO 3 AUTH default secret SETNAME me").starts_with("%7\r\n"));
    assert_eq!(pair.say(1, "CLIENT GETNAME"), "$2\r\nme\r\n");
    pair.set("requirepass", "");
    assert_eq!(pair.say(1, "RESET\r\nPING"), "+RESET\r\n+PONG\r\n");
}

#[test]
fn without_a_map_nobody_can_authenticate_or_look_at_others() {
    let mut pair = Pair::new();
    let map = pair.host.map.take();
    for line in ["AUTH secret", "HELLO 2 AUTH default x", "MONITOR", "CLIENT LIST", "CLIENT KILL ID 2"] {
        assert!(pair.say(0, line).starts_with("-LOADING "), "{line}");
    }
    assert_eq!(pair.say(0, "PING"), "+PONG\r\n");
    pair.host.map = map;
    assert_eq!(pair.with_password("x").say(0, "PING"), NOAUTH);
}

#[test]
fn clients_are_listed_with_what_they_do() {
    let mut pair = Pair::new();
    pair.set_now(1_000_000);
    pair.say(
        1,
        "CLIENT SETNAME two\r\nCLIENT SETINFO lib-name py\r\nCLIENT NO-EVICT on\r\nREADONLY\r\nGET a",
    );
    pair.set_now(4_500_000);
    let list = pair.say(0, "CLIENT LIST");
    let lines: Vec<&str> = list.lines().skip(1).filter(|line| !line.is_empty()).collect();
    assert!(
        lines[0].starts_with("id=1 addr=127.0.0.1:5 laddr=127.0.0.1:6 fd=7 name= age=4 idle=0 flags=N db=0 ")
    );
    assert!(lines[0].contains(" cmd=client|list user=default redir=-1 resp=2 lib-name= lib-ver="));
    assert!(
        lines[1].starts_with("id=2 addr=127.0.0.1:5 laddr=127.0.0.1:6 fd=7 name=two age=4 idle=3 flags=re ")
    );
    assert!(lines[1].contains(" cmd=get ") && lines[1].ends_with(" lib-name=py lib-ver="));
    let names: Vec<_> = lines[1].split(' ').map(|field| field.split_once('=').unwrap().0).collect();
    let redis = "id addr laddr fd name age idle flags db sub psub ssub multi watch qbuf qbuf-free argv-mem multi-mem rbs rbp \
                 obl oll omem tot-mem events cmd user redir resp lib-name lib-ver";
    assert_eq!(names.join(" "), redis);
    assert!(
        pair.say(0, "CLIENT LIST ID 2 7").contains("id=2 ")
            && !pair.say(0, "CLIENT LIST ID 2").contains("id=1 ")
    );
    assert_eq!(pair.say(0, "CLIENT LIST TYPE replica"), "$0\r\n\r\n");
    assert!(pair.say(0, "CLIENT INFO").contains("id=1 "));
    for (line, expected) in [
        ("CLIENT LIST TYPE foo", "-ERR Unknown client type 'foo'\r\n"),
        ("CLIENT LIST ID x", "-ERR Invalid client ID\r\n"),
        ("CLIENT LIST ID", "-ERR syntax error\r\n"),
        ("CLIENT NO-EVICT x", "-ERR syntax error\r\n"),
        ("CLIENT NO-TOUCH off", "+OK\r\n"),
        (
            "CLIENT TRACKINGINFO",
            "*6\r\n$5\r\nflags\r\n*1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n",
        ),
        ("CLIENT GETREDIR", ":-1\r\n"),
        ("CLIENT TRACKING off", "+OK\r\n"),
        ("CLIENT TRACKING x", "-ERR syntax error\r\n"),
        ("CLIENT UNBLOCK 1", ":0\r\n"),
        ("CLIENT UNBLOCK x", "-ERR value is not an integer or out of range\r\n"),
        ("CLIENT UNBLOCK 1 foo", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"),
    ] {
        assert_eq!(pair.say(0, line), expected, "{line}");
    }
    let Pair { clients, sessions, .. } = pair;
    drop(sessions);
    assert_eq!((clients.records().len(), clients.open()), (0, 0));
}

#[test]
fn a_client_is_killed_by_what_fits_it() {
    for (line, expected, killed) in [
        ("CLIENT KILL ID 2", ":1\r\n", [false, true]),
        ("CLIENT KILL ID 2 ADDR 1.1.1.1:1", ":0\r\n", [false, false]),
        ("CLIENT KILL ID 1", ":0\r\n", [false, false]),
        ("CLIENT KILL ID 1 SKIPME no", ":1\r\n", [true, false]),
        ("CLIENT KILL 127.0.0.1:5", "+OK\r\n", [true, true]),
        ("CLIENT KILL 127.0.0.1:9", "-ERR No such client\r\n", [false, false]),
        ("CLIENT KILL LADDR 127.0.0.1:6 TYPE normal USER default", ":1\r\n", [false, true]),
        ("CLIENT KILL TYPE pubsub", ":0\r\n", [false, false]),
        ("CLIENT KILL MAXAGE 4 SKIPME yes", ":1\r\n", [false, true]),
        ("CLIENT KILL MAXAGE 5", ":0\r\n", [false, false]),
        ("CLIENT KILL ID x", "-ERR client-id should be greater than 0\r\n", [false, false]),
        ("CLIENT KILL FOO 1", "-ERR syntax error\r\n", [false, false]),
        ("CLIENT KILL ID 1 ADDR", "-ERR syntax error\r\n", [false, false]),
        ("CLIENT KILL USER nobody", "-ERR No such user 'nobody'\r\n", [false, false]),
    ] {
        let mut pair = Pair::new();
        pair.set_now(4_900_000);
        assert_eq!(pair.say(0, line), expected, "{line}");
        pair.go_on(0);
        pair.go_on(1);
        assert_eq!([pair.sessions[0].is_over(), pair.sessions[1].is_over()], killed, "{line}");
    }
}

#[test]
fn a_pause_holds_commands_up_until_it_ends() {
    let mut pair = Pair::new();
    pair.set_now(1_000);
    assert_eq!(pair.say(0, "CLIENT PAUSE 100 WRITE"), "+OK\r\n");
    assert_eq!(pair.say(1, "GET a\r\nSET a b\r\nGET c"), "+get\r\n");
    assert!(pair.sessions[1].is_paused() && !pair.sessions[1].wants_next());
    assert!(pair.say(0, "CLIENT LIST ID 2").contains(" flags=b "));
    assert_eq!(pair.say(0, "CLIENT PAUSE 1 WRITE\r\nCLIENT UNPAUSE"), "+OK\r\n+OK\r\n");
    assert!(!pair.clients.worker(1).is_paused());
    pair.sessions[1].resume();
    assert_eq!(pair.go_on(1), "+set\r\n+get\r\n");
    // Without a mode the pause holds all commands, and it ends by itself.
    assert_eq!(pair.say(0, "CLIENT PAUSE 100\r\nPING"), "+OK\r\n");
    assert_eq!(pair.say(1, "PING"), "");
    assert_eq!(pair.clients.worker(1).pause_end_us(), Some(101_000));
    pair.set_now(101_000);
    assert!(!pair.clients.worker(1).is_paused());
    pair.sessions.iter_mut().for_each(Session::resume);
    assert_eq!((pair.go_on(0), pair.go_on(1)), ("+PONG\r\n".to_owned(), "+PONG\r\n".to_owned()));
    assert_eq!(pair.say(0, "CLIENT PAUSE 100000000\r\nCLIENT UNPAUSE\r\nPING"), "+OK\r\n+OK\r\n+PONG\r\n");
    for (line, expected) in [
        ("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range\r\n"),
        ("CLIENT PAUSE -1", "-ERR timeout is negative\r\n"),
        ("CLIENT PAUSE 1 foo", "-ERR CLIENT PAUSE mode must be WRITE or ALL\r\n"),
    ] {
        assert_eq!(pair.say(0, line), expected, "{line}");
    }
}

#[test]
fn replies_are_dropped_as_client_reply_says() {
    let mut pair = Pair::new();
    for (lines, expected) in [
        ("CLIENT REPLY SKIP\r\nPING\r\nPING", "+PONG\r\n"),
        (
            "CLIENT REPLY OFF\r\nGET a\r\nNOPE\r\nCLIENT REPLY SKIP\r\nPING\r\nCLIENT REPLY ON\r\nPING",
            "+OK\r\n+PONG\r\n",
        ),
        ("CLIENT REPLY SKIP\r\nNOPE\r\nECHO a", "$1\r\na\r\n"),
        ("CLIENT REPLY SKIP\r\nCLIENT REPLY SKIP\r\nGET a\r\nECHO a", "$1\r\na\r\n"),
        ("CLIENT REPLY SKIP\r\nGET a\r\nGET a", "+get\r\n"),
        ("CLIENT REPLY x", "-ERR syntax error\r\n"),
        ("CLIENT REPLY OFF\r\nPING\r\nRESET\r\nECHO a", "+RESET\r\n$1\r\na\r\n"),
    ] {
        assert_eq!(pair.say(0, lines), expected, "{lines}");
    }
}

#[test]
fn a_monitor_sees_what_all_clients_ask() {
    let mut pair = Pair::new();
    pair.set_wall(1_700_000_000_000_000);
    pair.set_now(25);
    assert_eq!(pair.say(0, "MONITOR\r\nMONITOR"), "+OK\r\n+OK\r\n");
    pair.say(
        1,
        "GET a\r\nAUTH x y\r\nHELLO 3 AUTH default x\r\nHELLO 3 SETNAME auth AUTH default x\r\nCLIENT LIST\r\nCONFIG GET a\r\nNOPE\r\nCLIENT ID",
    );
    let line = |args: &str| format!("+1700000000.000025 [0 127.0.0.1:5] {args}\r\n");
    let lines = [
        line(r#""GET" "a""#),
        line(r#""AUTH" "(redacted)" "(redacted)""#),
        line(r#""HELLO" "3" "AUTH" "(redacted)" "(redacted)""#),
        line(r#""HELLO" "3" "SETNAME" "auth" "(redacted)" "(redacted)" "(redacted)""#),
        line(r#""CLIENT" "ID""#),
    ];
    assert_eq!(pair.go_on(0), lines.concat());
    let own = pair.say(0, "GET a\r\nPING");
    assert_eq!(own, "-ERR Replica can't interact with the keyspace\r\n+PONG\r\n");
    assert_eq!(pair.go_on(0), line(r#""PING""#));
    assert!(pair.say(1, "CLIENT LIST").contains(" flags=O "));
    assert_eq!(pair.say(0, "RESET"), "+RESET\r\n");
    pair.say(1, "PING");
    assert_eq!((pair.go_on(0), pair.clients.is_monitored()), (String::new(), false));
    // A monitor that does not take its lines is disconnected.
    pair.say(0, "MONITOR");
    let long = format!("*2\r\n$4\r\nECHO\r\n$1048576\r\n{}", "x".repeat(1 << 20));
    (0..PUSHED_BYTES_MAX >> 20).for_each(|_| drop(pair.say(1, &long)));
    pair.go_on(0);
    assert!(pair.sessions[0].is_over() && !pair.sessions[1].is_over());
    let Pair { clients, sessions, .. } = pair;
    drop(sessions);
    assert!(!clients.is_monitored());
}

#[test]
fn slow_commands_are_kept() {
    let mut pair = Pair::new();
    pair.set_wall(1_700_000_000_000_000);
    pair.say(0, "CLIENT SETNAME me");
    for (command, answered_us) in [("SET fast value\r\n", 9_999), ("SET slow value\r\n", 19_999)] {
        pair.sessions[0].push_input(command.as_bytes());
        let ticket = pair.sessions[0].next(&pair.host).unwrap().ticket;
        pair.set_now(answered_us);
        pair.sessions[0].answer(ticket, b"+OK\r\n");
        pair.go_on(0);
    }
    assert_eq!(pair.say(1, "SLOWLOG LEN"), ":1\r\n");
    assert_eq!(
        pair.say(1, "SLOWLOG GET"),
        "*1\r\n*6\r\n:0\r\n:1700000000\r\n:10000\r\n*3\r\n$3\r\nSET\r\n$4\r\nslow\r\n$5\r\nvalue\r\n\
         $11\r\n127.0.0.1:5\r\n$2\r\nme\r\n"
    );
    assert_eq!(pair.say(1, "SLOWLOG RESET\r\nSLOWLOG GET -1"), "+OK\r\n*0\r\n");
    pair.set("slowlog-log-slower-than", "0");
    pair.set("slowlog-max-len", "2");
    pair.say(1, "PING\r\nAUTH default geheim\r\nGET a");
    let log = pair.say(1, "SLOWLOG GET");
    assert!(log.starts_with("*2\r\n") && log.contains("$10\r\n(redacted)\r\n") && !log.contains("geheim"));
    pair.set("slowlog-log-slower-than", "-1");
    pair.say(1, "SLOWLOG RESET\r\nPING");
    assert_eq!(pair.say(1, "SLOWLOG LEN"), ":0\r\n");
    let bad = "-ERR count should be greater than or equal to -1\r\n";
    assert_eq!(pair.say(1, "SLOWLOG GET x\r\nSLOWLOG GET -2"), bad.repeat(2));
}

#[test]
fn latencies_are_reported_as_in_redis() {
    let mut pair = Pair::new();
    for (start_us, us) in [(0, 1), (1000, 3), (2000, 3), (3000, 100)] {
        pair.set_now(start_us);
        pair.sessions[0].push_input(b"GET a\r\n");
        let ticket = pair.sessions[0].next(&pair.host).unwrap().ticket;
        pair.set_now(start_us + us);
        pair.sessions[0].answer(ticket, b"$-1\r\n");
        pair.go_on(0);
    }
    assert!(pair.say(1, "HELLO 3").starts_with("%7"));
    let reply = pair.say(1, "LATENCY HISTOGRAM get nope");
    assert_eq!(
        reply,
        "%1\r\n$3\r\nget\r\n%2\r\n$5\r\ncalls\r\n:4\r\n$14\r\nhistogram_usec\r\n%3\r\n:2\r\n:1\r\n:4\r\n:3\r\n:128\r\n:4\r\n"
    );
    assert_eq!(pair.say(0, "LATENCY LATEST\r\nLATENCY HISTORY x\r\nLATENCY RESET a b"), "*0\r\n*0\r\n:0\r\n");
    assert_eq!(pair.say(0, "LATENCY GRAPH x"), "-ERR No samples available for event 'x'\r\n");
    let info = pair.say(0, "INFO commandstats errorstats latencystats");
    for line in [
        "# Commandstats\r\n",
        "cmdstat_get:calls=4,usec=107,usec_per_call=26.75,rejected_calls=0,failed_calls=0\r\n",
        "cmdstat_latency|graph:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1\r\n",
        "errorstat_ERR:count=1\r\n",
        "latency_percentiles_usec_get:p50=3.000,p99=111.000,p99.9=111.000\r\n",
    ] {
        assert!(info.contains(line), "{line} in {info}");
    }
}

#[test]
fn idle_clients_are_disconnected_after_the_timeout() {
    let mut pair = Pair::new();
    pair.set_now(60_000_000);
    pair.sessions.iter_mut().for_each(Session::disconnect_if_idle);
    assert!(!pair.sessions[0].is_over(), "there is no timeout");
    pair.set("timeout", "59");
    pair.say(0, "MONITOR");
    pair.say(1, "PING");
    pair.set_now(119_999_999);
    pair.sessions.iter_mut().for_each(Session::disconnect_if_idle);
    assert!(!pair.sessions[1].is_over());
    pair.set_now(120_000_000);
    pair.sessions.iter_mut().for_each(Session::disconnect_if_idle);
    assert_eq!(
        [pair.sessions[0].is_over(), pair.sessions[1].is_over()],
        [false, true],
        "a monitor may be silent"
    );
    pair.set("maxclients", "1");
    assert!(pair.clients.accept(9).is_none(), "the setting counts, not the option");
}

#[test]
fn watched_keys_are_counted() {
    let mut pair = Pair::new();
    pair.sessions[1].push_input(b"WATCH {a}1 {a}2\r\n");
    let ticket = pair.sessions[1].next(&pair.host).unwrap().ticket;
    pair.sessions[1].answer(ticket, b"*2\r\n:2\r\n:2\r\n");
    let shown = pair.say(0, "CLIENT LIST\r\nINFO clients");
    for field in [" multi=-1 watch=2 ", "watching_clients:1\r", "total_watched_keys:2\r"] {
        assert!(shown.contains(field), "{field} in {shown}");
    }
    pair.say(1, "UNWATCH");
    assert!(pair.say(0, "CLIENT LIST ID 2").contains(" watch=0 "));
}

#[test]
fn the_slow_log_shows_no_secret_setting_in_any_place_or_case() {
    for (pairs, redactions) in [
        ("requirepass geheim masterauth geheim", 2),
        ("MasterAuth geheim hz 10 PRIMARYAUTH geheim", 2),
        ("masterauth requirepass masterauth geheim", 2),
        ("hz 10", 0),
        // These are refused.
        ("tls-key-file-pass geheim", 0),
        ("requirepas geheim", 0),
        ("masterauth my geheim", 0),
    ] {
        let mut pair = Pair::new();
        pair.set("slowlog-log-slower-than", "0");
        pair.say(0, &format!("CONFIG SET {pairs}"));
        if let Some((ticket, _)) = pair.sessions[0].take_meta_request() {
            pair.sessions[0].answer(ticket, b"+OK\r\n");
        }
        pair.go_on(0);
        let log = pair.say(1, "SLOWLOG GET");
        assert!(!log.contains("geheim"), "{log}");
        assert_eq!(log.matches("(redacted)").count(), redactions, "{log}");
        assert_eq!(log.contains("\r\n10\r\n"), pairs.contains(" 10"), "{log}");
    }
}
