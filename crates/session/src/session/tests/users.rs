//! Users and their rights. The replies are those of Redis 8.8.

use super::*;
use crate::clients::LeaseState;
use ringfort_resp::commands::{self, write_command_docs};
use ringfort_resp::{ReplyWriter, write_command};
use ringfort_wire::MetaChange;
use ringfort_wire::acl::{Request, Rights};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::Commands;

const ADMIN: usize = 0;
const USER: usize = 1;
const NO_KEY: &str = "-NOPERM No permissions to access a key\r\n";

impl Pair {
    /// A cluster with users, whose second session is the user `u` with these rules.
    fn with_user(rules: &str) -> Self {
        let mut pair = Self::new();
        assert_eq!(pair.change(ADMIN, &format!("ACL SETUSER u on >pw {rules}")), "+OK\r\n");
        assert_eq!(pair.say(USER, "AUTH u pw"), "+OK\r\n");
        pair
    }

    /// Sends a command that changes users, and plays the meta group.
    fn change(&mut self, who: usize, command: &str) -> String {
        let refusal = self.say(who, command);
        let Some((ticket, write)) = self.sessions[who].take_meta_request() else { return refusal };
        let map = self.host.map.as_mut().unwrap();
        let MetaChange::UserRequest(request) = write else { panic!("{write:?}") };
        let outcome = request.to_change(map).map(|change| map.change_users(&change, 0).unwrap());
        self.clients.follow(map);
        self.sessions[who].process_signals();
        self.sessions[who].answer(ticket, &crate::meta_requests::reply(&outcome));
        self.go_on(who)
    }
}

/// Sends words to the user's session. Returns the output, in which a command that reaches the host is `+executed`.
fn send(pair: &mut Pair, words: &[String]) -> String {
    let (session, mut input) = (&mut pair.sessions[USER], Vec::new());
    write_command(words, &mut input);
    session.push_input(&input);
    while let Some(ticket) = session.next(&pair.host).map(|command| command.ticket) {
        session.answer(ticket, b"+executed\r\n");
    }
    assert!(!session.has_hub_ops() && session.take_meta_request().is_none(), "{words:?} was accepted");
    pair.go_on(USER)
}

fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Map(pairs) = map else { return None };
    pairs.iter().find(|(key, _)| key.as_bytes() == Some(name.as_bytes())).map(|(_, value)| value)
}

fn elements<'a>(map: &'a Value, name: &str) -> &'a [Value] {
    match field(map, name) {
        Some(Value::Array(elements) | Value::Set(elements)) => elements,
        _ => &[],
    }
}

fn has_key(argument: &Value) -> bool {
    field(argument, "type").and_then(Value::as_bytes) == Some(b"key")
        || elements(argument, "arguments").iter().any(has_key)
}

/// Appends the least words for arguments of COMMAND DOCS, but with every optional key. A key is `KEY`, any other value 1.
fn push_words(arguments: &[Value], words: &mut Vec<String>) {
    for argument in arguments {
        let text = |name| field(argument, name).and_then(Value::as_bytes).map(String::from_utf8_lossy);
        let is_optional = elements(argument, "flags").contains(&Value::Simple("optional".to_owned()));
        // STORE and STOREDIST exclude each other.
        if is_optional && (!has_key(argument) || text("token").as_deref() == Some("STOREDIST")) {
            continue;
        }
        words.extend(text("token").map(Into::into));
        match &*text("type").unwrap() {
            "key" => words.push("KEY".to_owned()),
            "oneof" => push_words(&elements(argument, "arguments")[..1], words),
            "block" => push_words(elements(argument, "arguments"), words),
            "pure-token" => {}
            _ => words.push("1".to_owned()),
        }
    }
}

fn documented_arguments(spec: &'static CommandSpec) -> Vec<Value> {
    let mut docs = Vec::new();
    let mut out = ReplyWriter::new(&mut docs, Protocol::Resp3);
    out.map(1);
    write_command_docs(spec, &mut out);
    let docs = resp_reply::parse(&docs).unwrap().unwrap().0;
    elements(field(&docs, spec.name).unwrap(), "arguments").to_vec()
}

/// Builds a call of each row from its documented syntax, which is written apart from the key positions that rights use.
fn sample_calls() -> Vec<(&'static CommandSpec, Vec<String>)> {
    let call = |spec: &'static CommandSpec| {
        let mut words: Vec<String> = spec.name.split('|').map(str::to_owned).collect();
        push_words(&documented_arguments(spec), &mut words);
        while words.len() < spec.arity.unsigned_abs().into() {
            words.push("1".to_owned());
        }
        (spec, words)
    };
    commands::rows().filter(|spec| spec.subcommands.is_empty() || spec.is_arity_ok(1)).map(call).collect()
}

#[test]
fn a_user_without_rights_can_run_no_row_of_the_command_table() {
    let mut pair = Pair::with_user("allkeys allchannels");
    for (spec, words) in sample_calls() {
        if !["auth", "hello", "quit", "reset"].contains(&spec.name) {
            let denial = format!("NOPERM User u has no permissions to run the '{}' command\r\n", spec.name);
            let reply = send(&mut pair, &words);
            assert!(reply.starts_with('-') && reply.ends_with(&denial), "{words:?}: {reply}");
        }
    }
}

#[test]
fn no_row_of_the_command_table_touches_a_key_outside_the_patterns() {
    let (mut pair, mut checked) = (Pair::with_user("+@all ~KEY allchannels"), 0);
    // CLUSTER KEYSLOT only hashes its argument.
    for (spec, words) in sample_calls().into_iter().filter(|(spec, _)| spec.name != "cluster|keyslot") {
        let keys: Vec<usize> = (0..words.len()).filter(|i| words[*i] == "KEY").collect();
        assert!(!keys.is_empty() || !spec.has_keys() || spec.flags.contains(&"pubsub"), "{words:?}");
        for key in keys {
            let mut words = words.clone();
            words[key] = "secret".to_owned();
            assert_eq!(send(&mut pair, &words), NO_KEY, "{words:?}");
            checked += 1;
        }
    }
    assert!(checked > 200, "{checked}");
}

/// Appends the tokens among arguments of COMMAND DOCS, at any depth.
fn push_tokens(arguments: &[Value], tokens: &mut Vec<String>) {
    for argument in arguments {
        let token = field(argument, "token").and_then(Value::as_bytes);
        tokens.extend(token.map(|token| String::from_utf8_lossy(token).into_owned()));
        push_tokens(elements(argument, "arguments"), tokens);
    }
}

/// Like [`sample_calls`], but also with a further argument, and with each option. Their value could be a key, a channel or
/// a pattern.
fn sample_calls_with_options() -> Vec<Vec<String>> {
    let mut calls = Vec::new();
    for (spec, words) in sample_calls() {
        let (mut tokens, other) = (Vec::new(), ["secret*".to_owned()]);
        push_tokens(&documented_arguments(spec), &mut tokens);
        for token in tokens.chunks(1).chain([&[][..]]) {
            calls.extend([[&words[..], token].concat(), [&words[..], token, &other[..]].concat()]);
        }
    }
    calls
}

#[test]
fn the_fast_path_allows_nothing_that_the_general_path_denies() {
    let (calls, mut allowed) = (sample_calls_with_options(), 0);
    for rules in ["+@all ~KEY ~1", "+@all %R~KEY", "+@all %W~KEY", "+@read ~K*", "+@all -get +get|x ~*"] {
        let mut pair = Pair::with_user(rules);
        let connection = &mut pair.sessions[USER].connection;
        let rights = connection.rights.clone().unwrap();
        for words in &calls {
            let (mut input, mut ranges) = (Vec::new(), Vec::new());
            write_command(words, &mut input);
            ringfort_resp::decode::split_whole(&input, 0, &mut ranges).unwrap();
            let args = crate::Args::from_ranges(&input, &ranges, 0);
            let Some((spec, _)) = connection.classify_fast(args) else { continue };
            let verdict = rights.judge(spec, words.len(), &|i| words[i].as_bytes(), &mut 0);
            assert_eq!(verdict, Ok(()), "{rules}: {words:?}");
            allowed += 1;
        }
    }
    assert!(allowed > 500, "{allowed}");
}

#[test]
fn sort_reads_no_other_key_by_a_pattern() {
    let mut pair = Pair::with_user("+@read +@write ~app:*");
    for command in ["SORT", "SORT_RO"] {
        for options in ["BY nosort GET {u1}:*", "BY {u1}:*"] {
            pair.say(USER, "GET app:1");
            assert!(pair.sessions[USER].can_use_fast_path());
            let words: Vec<String> =
                format!("{command} app:{{u1}} {options}").split(' ').map(str::to_owned).collect();
            let reply = send(&mut pair, &words);
            assert!(reply.starts_with('-') && reply.contains("ACL"), "{words:?}: {reply}");
        }
    }
}

#[test]
fn before_the_first_map_no_admin_row_runs_but_config_get() {
    let mut pair = Pair::new();
    pair.host.map = None;
    for (spec, words) in sample_calls().into_iter().filter(|(spec, _)| spec.flags.contains(&"admin")) {
        let reply = send(&mut pair, &words);
        assert_eq!(reply.starts_with("-LOADING "), spec.name != "config|get", "{words:?}: {reply}");
    }
}

#[test]
fn a_select_before_the_user_is_known_is_judged_later() {
    let denied = "-NOPERM User u has no permissions to run the 'select' command\r\n";
    for (is_suspended, database, expected) in [(false, 1, "+get\r\n"), (false, 2, denied), (true, 2, denied)]
    {
        let mut pair = Pair::with_user("+@all -select +select|1 ~*");
        pair.say(USER, "RESET");
        let map = pair.host.map.take_if(|_| !is_suspended);
        pair.clients.suspend_admissions(is_suspended);
        assert_eq!(pair.say(USER, &format!("SELECT {database}")), "+OK\r\n");
        pair.host.map = pair.host.map.take().or(map);
        pair.clients.suspend_admissions(false);
        assert_eq!(pair.say(USER, "AUTH u pw\r\nPING"), "+OK\r\n+PONG\r\n");
        for _ in 0..2 {
            assert_eq!(pair.say(USER, "GET k"), expected);
            assert_eq!(pair.sessions[USER].can_use_fast_path(), expected != denied);
        }
        assert_eq!(pair.say(USER, "SELECT 1\r\nGET k"), "+OK\r\n+get\r\n");
    }
}

#[test]
fn a_restricted_user_stays_on_the_fast_path_until_it_changes() {
    let mut pair = Pair::with_user("+@all ~a:* %R~r:*");
    assert_eq!(pair.say(USER, "ACL WHOAMI"), "$1\r\nu\r\n");
    let (session, mut keys) = (&mut pair.sessions[USER], Vec::new());
    session.push_input(
        b"*2\r\n$3\r\nGET\r\n$3\r\na:1\r\n*2\r\n$3\r\nGET\r\n$3\r\nr:1\r\n*2\r\n$3\r\nGET\r\n$1\r\nb\r\n",
    );
    session.look_ahead(9, &mut Vec::new(), |_, key| keys.push(key.to_vec()));
    assert_eq!(keys, [b"a:1", b"r:1"]);
    assert_eq!(pair.go_on(USER), format!("+get\r\n+get\r\n{NO_KEY}"));

    pair.change(ADMIN, "ACL SETUSER other on");
    assert!(pair.sessions[USER].can_use_fast_path());
    pair.change(ADMIN, "ACL SETUSER u resetkeys ~b");
    // The signal must not end this, or a waiting run of local reads would go on by the old rights.
    pair.sessions[USER].process_signals();
    assert!(!pair.sessions[USER].can_use_fast_path());
    assert_eq!(pair.say(USER, "GET a:1\r\nGET b"), format!("{NO_KEY}+get\r\n"));
    assert!(pair.sessions[USER].can_use_fast_path());
}

#[test]
fn a_read_of_several_keys_joins_a_run_only_with_the_right_to_each() {
    let cases = [
        ("MGET a:1 r:1", 2),
        ("EXISTS a:1 a:2 a:3", 0),
        ("MGET a:1 b", 0),
        ("MGET b a:1", 0),
        ("MGET a:1 w:1", 0),
    ];
    for (line, keys) in cases {
        let mut pair = Pair::with_user("+@all -exists ~a:* %R~r:* %W~w:*");
        assert_eq!(pair.say(USER, "ACL WHOAMI"), "$1\r\nu\r\n");
        let (session, mut input, mut slots) = (&mut pair.sessions[USER], Vec::new(), Vec::new());
        write_command(&line.split(' ').collect::<Vec<_>>(), &mut input);
        session.push_input(&input);
        session.look_ahead_with_slots(&proxy(), 9, &mut Vec::new(), &mut slots, |_, _| ());
        assert_eq!(slots.len(), keys, "{line}");
    }
}

#[test]
fn exec_judges_again_and_gives_scripts_the_rights() {
    let mut pair = Pair::with_user("+@all -sort_ro ~{t}*");
    assert!(pair.say(USER, "MULTI\r\nGET b\r\nEXEC").ends_with("because of previous errors.\r\n"));

    pair.say(USER, "MULTI\r\nGET {t}1\r\nSET {t}1 v\r\nECHO x\r\nSORT {t}1\r\nEVAL return 1 {t}1");
    pair.change(ADMIN, "ACL SETUSER u -set -echo");
    let session = &mut pair.sessions[USER];
    session.push_input(b"EXEC\r\n");
    let exec = session.next(&pair.host).unwrap();
    let bodies: Vec<_> =
        Commands(exec.args.get(2)).map(|bytes| CommandBody::decode(bytes).unwrap()).collect();
    let sent: Vec<_> = bodies.iter().map(|body| Command::from_u16(body.command).unwrap()).collect();
    assert_eq!(sent, [Command::Get, Command::SortRo, Command::Eval]);
    assert_eq!(bodies[2].args().unwrap().len(), 3);
    assert_eq!(Rights::decode(bodies[2].rights().unwrap()).unwrap().user(), "u");
    let ticket = exec.ticket;
    session.answer(ticket, b"*3\r\n:1\r\n:2\r\n:3\r\n");
    let denied = "-NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
                  command is no longer allowed for the following reason: no permission to execute the command or subcommand\r\n";
    assert_eq!(pair.go_on(USER), format!("*5\r\n:1\r\n{denied}{denied}:2\r\n:3\r\n"));

    pair.say(USER, "MULTI\r\nLOCK.FENCE {t}lock 1\r\nDEL {t}1");
    pair.change(ADMIN, "ACL SETUSER u -lock.fence");
    assert!(pair.say(USER, "EXEC").starts_with("-EXECABORT Transaction discarded because of: NOPERM"));
}

#[test]
fn a_deleted_user_is_disconnected_and_never_becomes_default() {
    let mut pair = Pair::with_user("+@all ~a");
    assert!(pair.say(ADMIN, "CLIENT LIST").contains(" user=u "));
    assert_eq!(pair.change(ADMIN, "ACL DELUSER u nobody"), ":1\r\n");
    let session = &mut pair.sessions[USER];
    session.push_input(b"GET b\r\n");
    assert!(session.next(&pair.host).is_none(), "even before the signal, and although `default` is open");
    assert_eq!(pair.go_on(USER), NOAUTH);
    assert!(pair.sessions[USER].is_over());

    let mut pair = Pair::with_user("+@all");
    assert_eq!(pair.change(USER, "ACL DELUSER u"), ":1\r\n");
    assert!(pair.sessions[USER].is_over());
}

#[test]
fn a_process_that_learns_late_closes_what_it_admitted_wrongly() {
    // In the last case the user is deleted, and another one gets its name and password.
    for (rules, has_lease, is_closed) in [
        (&["resetpass"][..], true, false),
        (&["resetpass"], false, true),
        (&["off"], false, true),
        (&[">second"], false, false),
        (&[], true, true),
    ] {
        let mut pair = Pair::with_user("+@all");
        pair.say(USER, "RESET");
        let state =
            LeaseState { until_us: if has_lease { u64::MAX } else { 0 }, is_lost: !has_lease, wait_us: 0 };
        pair.clients.publish_lease(pair.host.map.as_ref().unwrap(), state, 0);
        pair.clients.worker(0).take_signalled();
        assert!(!pair.say(USER, &crate::tool_login("u", "pw").join(" ")).starts_with('-'));
        let map = pair.host.map.as_mut().unwrap();
        let mut apply = |request: Request| map.change_users(&request.to_change(map).unwrap(), 0).unwrap();
        if rules.is_empty() {
            apply(Request::delete([&b"u"[..]].into_iter()).unwrap());
        }
        apply(Request::set(b"u", ["on", ">pw"].iter().chain(rules).map(|rule| rule.as_bytes())).unwrap());
        pair.clients.follow(map);
        pair.go_on(USER);
        assert_eq!(pair.sessions[USER].is_over(), is_closed, "{rules:?} {has_lease}");
    }
}

#[test]
fn default_can_be_restricted_and_turned_off() {
    let mut pair = Pair::with_user("+@all");
    pair.change(USER, "ACL SETUSER default resetkeys");
    assert_eq!(pair.say(ADMIN, "GET k\r\nRESET\r\nGET k"), format!("{NO_KEY}+RESET\r\n{NO_KEY}"));
    pair.change(USER, "ACL SETUSER default off");
    assert_eq!(
        pair.say(ADMIN, "PING\r\nRESET\r\nPING\r\nAUTH default x"),
        format!("+PONG\r\n+RESET\r\n{NOAUTH}{WRONGPASS}")
    );
    assert_eq!(pair.change(USER, "ACL DELUSER default"), "-ERR The 'default' user cannot be removed\r\n");
}

#[test]
fn a_monitor_that_loses_its_right_is_disconnected() {
    let mut pair = Pair::with_user("+monitor");
    assert_eq!(pair.say(USER, "MONITOR"), "+OK\r\n");
    for (rule, is_over) in [("+get", false), ("-monitor", true)] {
        pair.change(ADMIN, &format!("ACL SETUSER u {rule}"));
        pair.go_on(USER);
        assert_eq!(pair.sessions[USER].is_over(), is_over);
    }
}

#[test]
fn denials_are_logged_in_groups() {
    let mut pair = Pair::with_user("+get +multi ~a");
    pair.say(USER, "GET b\r\nAUTH u wrong\r\nGET b\r\nMULTI\r\nSET a 1");
    let log = pair.say(ADMIN, "ACL LOG");
    let Value::Array(entries) = resp_reply::parse(log.as_bytes()).unwrap().unwrap().0 else {
        panic!("{log}")
    };
    let summary = |entry: &Value| {
        let Value::Array(fields) = entry else { panic!("{log}") };
        let texts = [3, 5, 7, 9].map(|i| String::from_utf8_lossy(fields[i].as_bytes().unwrap()).into_owned());
        format!("{} {}", fields[1].as_integer().unwrap(), texts.join(" "))
    };
    assert_eq!(
        entries.iter().map(summary).collect::<Vec<_>>(),
        ["1 command multi set u", "2 key toplevel b u", "1 auth toplevel auth u"]
    );
    assert_eq!(pair.say(ADMIN, "ACL LOG RESET\r\nACL LOG"), "+OK\r\n*0\r\n");
}

#[test]
fn no_password_is_kept_or_shown() {
    let mut pair = Pair::with_user("+@all");
    pair.set("slowlog-log-slower-than", "0");
    pair.say(USER, "MONITOR");
    pair.change(ADMIN, "ACL SETUSER v on >sesame >sesame2 <sesame2");
    pair.say(ADMIN, "ACL DRYRUN v AUTH sesame\r\nAUTH v sesame2\r\nHELLO 2 AUTH v sesame\r\nRESET");
    let shown = pair.say(ADMIN, "SLOWLOG GET 99\r\nACL LIST\r\nACL GETUSER v\r\nACL LOG") + &pair.go_on(USER);
    assert!(shown.contains("SETUSER") && shown.contains("\"HELLO\"") && !shown.contains("sesame"), "{shown}");
    let map = pair.host.map.as_ref().unwrap();
    assert!(!String::from_utf8(map.to_json()).unwrap().contains("sesame"));
    assert!(!crate::map_json(map, |_| None).contains("sanitize-payload"));
}

#[test]
fn costly_patterns_hold_up_no_worker() {
    let patterns: Vec<String> = (0..1000).map(|n| format!("~*t{n}*x")).collect();
    let mut pair = Pair::with_user(&format!("+@all {} ~*z", patterns.join(" ")));
    let commands = vec![format!("EXISTS {}z", "t".repeat(200)); 400].join("\r\n");
    let queue = |pair: &mut Pair| {
        let mut output = pair.say(USER, &format!("MULTI\r\n{commands}"));
        assert!(pair.sessions[USER].is_paused() && output.matches("+QUEUED").count() < 100);
        while pair.sessions[USER].is_paused() {
            pair.sessions[USER].resume();
            output += &pair.go_on(USER);
        }
        assert_eq!(output.matches("+QUEUED").count(), 400);
    };
    let exec = |pair: &mut Pair| {
        pair.sessions[USER].push_input(b"EXEC\r\n");
        (0..2).any(|_| {
            pair.sessions[USER].resume();
            let ticket = pair.sessions[USER].next(&pair.host).map(|command| command.ticket);
            ticket.map(|ticket| pair.sessions[USER].answer(ticket, b"*-1\r\n")).is_some()
        })
    };
    queue(&mut pair);
    assert!(exec(&mut pair), "unchanged rights are not judged again");
    pair.go_on(USER);

    queue(&mut pair);
    assert_eq!(pair.change(ADMIN, "ACL SETUSER u -del"), "+OK\r\n");
    assert!(!exec(&mut pair));
    assert!(pair.go_on(USER).contains("too large to be checked"));
}
