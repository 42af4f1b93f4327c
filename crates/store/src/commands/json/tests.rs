//! Each command, as lines of `command -> reply`.

mod in_place;
mod limits;
mod model;

use ringfort_json::{Meaning, PathOptions};
use ringfort_resp::{Command, Protocol, Rules};

use crate::commands::testing::Session;

/// Runs a script on the key `{t}`, which first holds `document` unless that is empty. A line leaves out `JSON.`, the key, and
/// the lengths of bulk strings.
fn script(protocol: Protocol, document: &str, lines: &str) {
    let mut session = Session { protocol, ..Session::of_tag() };
    if !document.is_empty() {
        assert_eq!(session.run(&format!("JSON.SET {{t}} $ {document}")), "+OK");
    }
    for line in lines.lines().map(str::trim) {
        let (command, wanted) = line.split_once(" -> ").unwrap();
        assert_eq!(run(&mut session, command), wanted, "{command}");
    }
}

fn run(session: &mut Session, command: &str) -> String {
    let (name, args) = command.split_at(command.find(' ').unwrap_or(command.len()));
    let reply = session.run(&format!("JSON.{name} {{t}}{args}")).replace("$-1", "nil");
    reply.split('|').filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join("|")
}

#[test]
fn set_creates_replaces_and_adds() {
    let lines = r#"GET -> nil
        SET $.a 1 -> -ERR new objects must be created at the root
        SET $ 1 XX -> nil
        SET . {"a":[1]} NX -> +OK
        SET $ 1 NX -> nil
        SET b 2 XX -> nil
        SET b {"a":0} NX FPHA fp16 -> +OK
        SET c.d 2 -> nil
        SET a[1] 2 -> -ERR array index out of range
        SET $..a 2 NX -> -ERR wrong static path: only a path of names and indexes can add a value
        SET $..a 2 NX XX -> -ERR syntax error
        SET $..a [2 -> -ERR invalid JSON: expected more text at byte 2
        SET $..a 5 -> +OK
        MERGE $ {"a":null,"b":{"c":{"d":null}}} -> +OK
        MERGE e {"f":null} -> +OK
        MERGE b.a null -> +OK
        GET -> {"b":{"a":null,"c":{}},"e":{"f":null}}"#;
    script(Protocol::Resp2, "", lines);
}

#[test]
fn mset_matches_first_and_then_writes_in_turn() {
    let lines = r#"MSET a 0 {t}2 a 0 -> -ERR new objects must be created at the root
        MSET a.b 2 {t} c {} {t} c.d 1 {t}2 $ 7 -> +OK
        MGET {t}2 {t}3 . -> *3|{"a":{"b":2},"c":{}}|7|nil
        MSET c 5 {t} $ {"c":6,"a":1} {t} a {"b":0} {t} a.b 3 {t} e 1 {t} e 2 -> +OK
        GET -> {"c":6,"a":{"b":3},"e":2}
        MGET {t}2 e -> *2|2|nil
        MGET {t}2 $.e -> *2|[2]|[]"#;
    script(Protocol::Resp2, r#"{"a":{"b":1}}"#, lines);
}

#[test]
fn reads_answer_for_each_match_or_the_first() {
    let lines = r#"GET $..b -> ["ß\n",true]
        GET ..b -> "ß\n"
        GET a[0] $.x a[0] -> {"a[0]":[4],"$.x":[]}
        GET x -> -ERR Path does not exist
        GET INDENT _ NEWLINE / a SPACE ~ -> [/_4,/_4.0,/_{/__"b":~true/_}/]
        GET FORMAT EXPAND -> -ERR syntax error: Ringfort lacks the option FORMAT
        TYPE $.a.* -> *3|integer|number|object
        TYPE x -> nil
        STRLEN $.* -> *2|nil|:3
        STRLEN * -> -WRONGTYPE wrong type of path value - expected string
        ARRLEN a -> :3
        ARRLEN -> -ERR Path does not exist or not an array
        OBJLEN -> :2
        OBJKEYS $ -> *1|*2|a|b
        OBJKEYS x -> nil
        ARRINDEX a 4.0 -> :1
        ARRINDEX a 4.0 0 -2 -> :-1
        ARRINDEX a {"b":true} 50 -> :2
        RESP a -> *4|+[|:4|4|*3|+{|b|+true
        DEL -> :1
        ARRLEN -> nil
        ARRLEN $ -> -ERR could not perform this operation on a key that doesn't exist"#;
    script(Protocol::Resp2, r#"{"a":[4,4.0,{"b":true}],"b":"ß\n"}"#, lines);
}

#[test]
fn updates_change_each_fitting_match_once() {
    let lines = r#"NUMINCRBY $[0,0,1,2] 1 -> [6,6,1.5,null]
        NUMMULTBY * 2 -> 3.0
        NUMPOWBY $[1,0] 40 -> -ERR numeric overflow
        NUMPOWBY [1] 999 -> -ERR result is not a number
        TOGGLE * -> true
        TOGGLE $[1:3] -> *2|nil|:0
        STRAPPEND [3] "\u00df" -> :3
        STRAPPEND [3] 1 -> -WRONGTYPE wrong type of path value - expected string
        STRAPPEND "x" -> -ERR Path does not exist or not a string
        ARRPOP [4] -> nil
        ARRAPPEND [4] 1 2 3 -> :3
        ARRINSERT [4] -1 {} -> :4
        ARRINSERT [4] 5 {} -> -ERR index out of bounds
        ARRTRIM [4] 1 50 -> :3
        ARRPOP [4] last -> 3
        GET -> [12,3.0,false,"aß",[2,{}]]
        CLEAR $..* -> :3
        CLEAR $..* -> :0
        FORGET $[:2] -> :2
        GET -> [false,"aß",[]]
        DEL $..* -> :3
        GET -> nil"#;
    script(Protocol::Resp2, r#"[5,0.5,false,"a",[]]"#, lines);
}

#[test]
fn arithmetic_and_clear_are_those_of_redis_from_their_level_on() {
    const OVERFLOW: &str = "-ERR numeric overflow";
    const ROUNDED: &str = "9.223372036854776e18";
    // A document, a command, and the replies below the level and from it on.
    let cases = [
        ("[9223372036854775808]", "NUMINCRBY [0] 1", ROUNDED, "9223372036854775809"),
        ("[9223372036854775808]", "NUMINCRBY [0] -2", ROUNDED, "9223372036854775806"),
        ("[-1,9223372036854775807]", "NUMINCRBY [1] 1", OVERFLOW, "9223372036854775808"),
        ("[18446744073709551615]", "NUMINCRBY [0] 1", "1.8446744073709552e19", OVERFLOW),
        ("[1]", "NUMINCRBY [0] 9223372036854775808", ROUNDED, "9223372036854775809"),
        ("[-9223372036854775808]", "NUMINCRBY [0] -1", OVERFLOW, OVERFLOW),
        (r#"{"a":[[],[1],[3]]}"#, "NUMPOWBY a[2][0] 40", OVERFLOW, "12157665459056928801"),
        ("[4611686018427387904]", "NUMMULTBY [0] 2", OVERFLOW, "9223372036854775808"),
        ("[[1],4611686018427387904,[1]]", "NUMMULTBY [1] 2", OVERFLOW, OVERFLOW),
        ("[-1,9223372036854775808]", "NUMINCRBY [1] 1", ROUNDED, ROUNDED),
        (r#"{"a":9223372036854775808}"#, "NUMINCRBY a 1", ROUNDED, ROUNDED),
        ("10.0", "NUMPOWBY . -5", "9.999999999999999e-6", "0.00001"),
        (
            r#"{"a":1,"b":1}"#,
            "CLEAR $.a $.b",
            ":1",
            "-ERR wrong number of arguments for 'json.clear' command",
        ),
    ];
    for (document, command, old, new) in cases {
        let replies = [9, 10].map(|level| {
            let mut session = Session::of_tag();
            session.store.set_rules(Rules::at(level));
            run(&mut session, &format!("SET $ {document}"));
            run(&mut session, command)
        });
        assert_eq!(replies, [old, new], "{command} on {document}");
    }
}

#[test]
fn powers_are_the_nearest_doubles_from_level_11_on() {
    let replies = [10, 11].map(|level| {
        let mut session = Session::of_tag();
        session.store.set_rules(Rules::at(level));
        run(&mut session, "SET $ 10.0");
        run(&mut session, "NUMPOWBY . 23")
    });
    assert!(replies[0] == "1.0000000000000001e23" || ringfort_resp::rounding::has_foreign_result());
    assert_eq!(replies[1], "1e23");
}

#[test]
fn resp3_has_its_own_numbers_and_types() {
    let lines = "NUMINCRBY * 1 -> *3|:2|,1.5|_
        NUMINCRBY x 1 -> *0
        TYPE -> *1|array
        TYPE $ -> *1|*1|array
        RESP -> *4|+[|:2|,1.5|_";
    script(Protocol::Resp3, "[1,0.5,null]", lines);
}

#[test]
fn a_document_keeps_its_expiry_and_its_type() {
    Session::of_tag().script(
        "JSON.DEBUG MEMORY {t} -> :0
        JSON.SET {t} $ 1 -> +OK
        EXPIRE {t} 50 -> :1
        JSON.SET {t} $ [10] -> +OK
        TTL {t} -> :50
        JSON.DEBUG MEMORY {t} $ -> *1|:6
        SET {t} 1 -> +OK
        JSON.SET {t} $ 1 -> -WRONGTYPE Operation against a key holding the wrong kind of value
        JSON.MGET {t} $ -> *1|$-1",
    );
}

#[test]
fn an_imported_deletion_can_keep_the_emptied_root() {
    let mut session = Session::of_tag();
    run(&mut session, "SET $ [1]");
    let path = PathOptions { keeps_empty_root: true, meaning: Meaning::Rfc }.mark(b"$[0]");
    assert_eq!(session.run_args(Command::JsonDel, &[b"{t}", &path]), b":1\r\n");
    assert_eq!(run(&mut session, "GET"), "[]");
}

#[test]
fn an_imported_write_fails_where_redis_has_changed_a_value_twice() {
    let mut session = Session::of_tag();
    run(&mut session, "SET $ [1,2]");
    let options = PathOptions { keeps_empty_root: false, meaning: Meaning::Redis };
    let twice = options.mark(b"$[0,1,-9]");
    for command in [Command::JsonNumIncrBy, Command::JsonDel] {
        assert!(session.run_args(command, &[b"{t}", &twice, b"1"]).starts_with(b"-ERR imported JSON path"));
        assert_eq!(run(&mut session, "GET"), "[1,2]");
    }
    session.run_args(Command::JsonSet, &[b"{t}", &twice, b"5"]);
    session.run_args(Command::JsonNumIncrBy, &[b"{t}", &options.mark(b"$[0,1]"), b"1"]);
    assert_eq!(run(&mut session, "GET"), "[6,6]");
}
