//! Translated writes, and their results in a store.

use ringfort_resp::{Protocol, ReplyWriter};
use ringfort_store::{ApplyContext, Store};

use super::super::rewrite::tests::actions;
use super::*;

/// Translates a command, whose words have no blanks. A `_` stands for one.
fn translated(source: &SourceModules, line: &str) -> (Vec<Action>, Vec<Refusal>) {
    let quoted: Vec<_> = line
        .split(' ')
        .map(|word| format!("\"{}\"", word.replace('_', " ").as_bytes().escape_ascii()))
        .collect();
    let mut all = actions(&quoted.join(" ")).unwrap();
    let refusals = source.translate(&mut all);
    (all, refusals)
}

fn run(store: &mut Store, command: Command, args: &[&[u8]]) -> String {
    let mut reply = Vec::new();
    store.apply(
        &ApplyContext { log_time_ms: 0, seed: 0 },
        command,
        args,
        &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
    );
    String::from_utf8(reply).unwrap()
}

/// Checks lines of `document; write -> result`, in which a write lacks `JSON.` and its first key. A document that ends in `+`
/// has an expiry.
fn check(source: &SourceModules, table: &str) {
    for (case, expected) in table.lines().filter_map(|line| line.trim().split_once(" -> ")) {
        let (document, write) = case.split_once("; ").unwrap();
        let mut store = Store::new(0, ringfort_ring::SLOTS - 1);
        assert_eq!(
            run(&mut store, Command::JsonSet, &[b"k", b"$", document.trim_end_matches('+').as_bytes()]),
            "+OK\r\n"
        );
        if document.ends_with('+') {
            run(&mut store, Command::Expire, &[b"k", b"9"]);
        }
        let (all, refusals) = translated(source, &format!("JSON.{}", write.replacen(' ', " k ", 1)));
        let mut is_refused = !refusals.is_empty();
        for action in all {
            let Action::Write(write) = action else { panic!("{case}: {action:?}") };
            let args: Vec<&[u8]> = write.args[1..].iter().map(Vec::as_slice).collect();
            is_refused |= run(&mut store, write.spec.command, &args).starts_with('-');
        }
        let text = run(&mut store, Command::JsonGet, &[b"k"]);
        let expiry = if run(&mut store, Command::Ttl, &[b"k"]) == ":9\r\n" { "+" } else { "" };
        let found = format!("{}{expiry}", text.lines().nth(1).unwrap_or("deleted"));
        assert_eq!(if is_refused { "refused" } else { &found }, expected, "{case}");
    }
}

#[test]
fn writes_of_valkey_have_its_results_or_are_refused() {
    let table = r#"
        1+; SET . 2 -> 2
        1+; MSET $ 2 -> 2
        {}+; MSET .a {} k .a.b 1 -> {"a":{"b":1}}+
        {}; MSET $ {} k .a 1 -> refused
        {}; SET $.@type 1 NX -> {"@type":1}
        {}; SET ["A\\\u00e9"] 1 -> {"A\\é":1}
        {}; SET ['_a'] 1 -> {" a":1}
        {"a/b":1}; SET ['a/b'] 2 -> {"a/b":2}
        {}; SET ['a/b'] 2 -> refused
        {}; SET .a~1b 2 -> refused
        {}; SET ['a\"'] 2 -> refused
        {}; SET $a 2 -> refused
        [{"a":1},{},2]; SET $[*].a 3 -> [{"a":3},{"a":3},2]
        [{}]; SET $[*].a 3 -> [{"a":3}]
        [{"a":1},{}]; SET $..a 3 -> [{"a":3},{}]
        []; SET $[*] 3 -> []
        {"a":{"a":1}}; SET $..a {"a":2} -> refused
        [1]; DEL $[0] -> []
        [1,2,3]; DEL $[0,-3,-9] -> [2,3]
        [{"s":"a"},{"s":"b"},{"s":1},{}]; DEL $[?(@.s!="a")] -> [{"s":"a"},{"s":1},{}]
        [null,1]; DEL $[?(@<=null||@!=null)] -> [null,1]
        {"a":1,"b":{"a":1}}; NUMINCRBY $[?(@.a==1)].a 5 -> {"a":6,"b":{"a":1}}
        {"a":2}; DEL $.a[?(@>1)] -> {}
        {"a":2}; DEL $[?(@.a)] -> {"a":2}
        [[1]]; DEL $[*][?(@==1)] -> refused
        [{"a":[1]}]; DEL $[?(@.a[0]==1)] -> refused
        [1,2]; DEL $[::-1] -> refused
        [1,2,3]; ARRTRIM $ -2 1 -> [1,2]
        [1,2,3]; ARRTRIM $ 0 -1 -> []
        []; ARRINSERT $ -1 7 -> [7]
        [true,"a",1.5,2,null,[1]]; CLEAR $[*] -> [false,"",0.0,0,null,[]]
        [1.5,1,9223372036854775807]; NUMINCRBY $[*] 1.5 -> [3,2.5,9.223372036854776e18]
        [2.5,9007199254740993]; NUMMULTBY $[*] 2 -> [5,18014398509481984]
        "a"; STRAPPEND "b" -> "ab"
        "a"; STRAPPEND "\u0000" -> refused
        {"a":1}; MERGE $ {"a":null,"b":2} -> {"b":2}
        {"a":1}; MERGE $ {"a":{"b":null}} -> refused
        []; ARRAPPEND $ 1.10 0.10000000000000001 -> [1.1,0.1]
        []; ARRAPPEND $ 1 123456789012345678901234 -> refused"#;
    check(&SourceModules::new(true, "9.0.0"), table);
}

#[test]
fn writes_of_redis_have_the_results_of_its_version_or_are_refused() {
    let of_all = r#"
        1+; SET $ 123456789012345678901234 -> 1.2345678901234569e23+
        [1,2]; SET $[-9] 3 -> [3,2]
        {}; MSET .a {} k .a.b 1 -> {"a":{}}
        [" a","a"]; DEL $[?(@=="_a")] -> [" a"]
        [[1],2]; DEL $[?(@<=@)] -> [[1]]"#;
    let of_older = r#"
        [1]; DEL $[0] -> []
        {}; SET ["A\\B"] 1 -> refused
        {}; MSET .a 1 k .a 2 -> refused
        [0,1,2,3,4,5,6,7,8,9,10]; DEL $[1:] -> refused
        [0,1,2,3,4,5,6,7,8,9,10]; DEL $[2:] -> [0,1]
        {"x":1,"xy":{"x":1}}; DEL $..x -> refused
        {"x":{"x":1},"y":{"x":1}}; DEL $..x -> {"y":{}}
        {"a":1}; SET $.a[?(@==1)] 2 -> refused
        {"a":{"b":1}}; SET $.a[?(@==1)] 2 -> refused
        {"a":[{"b":1}]}; SET $..[?(@.b==1)].b 2 -> {"a":[{"b":2}]}
        [[1,2],3]; DEL $[?(@[*]==1)] -> refused
        {"a":{"a":1}}; SET $..a {"a":2} -> refused
        [9223372036854775807]; NUMINCRBY $[0] 1 -> refused"#;
    let of_current = r#"
        [1]; DEL $[0] -> deleted
        {}; SET ["A\\B"] 1 -> {"A\\B":1}
        [[1,2],3]; DEL $[?(@[*]==1)] -> [3]
        [1,2]; DEL $[?@_in_[1]] -> [2]
        [1,2]; DEL $[?@_+_1_==_2] -> refused"#;
    check(&SourceModules::new(false, "7.4.2"), &[of_all, of_older].concat());
    check(&SourceModules::new(false, "8.8.0").with_redis_modules(20803), of_older);
    check(&SourceModules::new(false, "8.10.0"), &[of_all, of_current].concat());
    check(&SourceModules::new(false, "6.2.6"), "[1,2]; DEL $[?(@==1)] -> refused");
}

#[test]
fn an_unknown_server_gets_only_what_all_do_alike() {
    let table = r#"
        1; MSET $ 2 -> 2
        1+; SET $ 2 -> refused
        {"a":[1]}+; NUMINCRBY .a[-1] 2 -> {"a":[3]}+
        [1,2]; DEL $[0] -> [2]
        [1]; DEL $[0] -> refused
        [1,2]; DEL $[?(@==1)] -> refused
        {}; SET ['_a'] 1 -> refused
        [1,2,3]; ARRTRIM $ -2 9 -> refused
        [[1]]; CLEAR $[0] -> [[]]
        [true]; CLEAR $[0] -> refused
        1; SET $ 1e-999 -> refused"#;
    check(&SourceModules::new(false, ""), table);
}

#[test]
fn a_refused_write_names_its_key_and_deletes_only_that() {
    let valkey = SourceModules::new(true, "9.0.0");
    let (all, refusals) = translated(&valkey, "JSON.MSET a $ 1e-999 b $ 1");
    assert_eq!(refusals, [Refusal { write: "JSON.MSET 'a'".to_owned(), cause: Cause::LongNumber }]);
    assert_eq!(all, actions("DEL a\nJSON.SET b $ 1\nPERSIST b").unwrap());
}

#[test]
fn new_filters_get_the_sizes_of_their_source_or_are_refused() {
    let bloom_defaults = Some(["0.1", "5", "3"].map(str::to_owned));
    let current = SourceModules { bloom_defaults, ..SourceModules::new(false, "8.0.0") };
    let older = SourceModules::new(false, "7.4.2");
    for (source, sent, expected) in [
        (&current, "BF.ADD k a", "BF.INSERT k error 0.1 capacity 5 expansion 3 items a"),
        (
            &current,
            "BF.INSERT k CAPACITY 9 ITEMS a",
            "BF.INSERT k error 0.1 capacity 5 expansion 3 CAPACITY 9 ITEMS a",
        ),
        (&current, "BF.RESERVE k 0.5 9", "BF.RESERVE k 0.5 9 expansion 3"),
        (&current, "BF.RESERVE k 0.2 9 NONSCALING", "BF.RESERVE k 0.2 9 NONSCALING"),
        (&older, "BF.INSERT k ITEMS error 0.5", "BF.INSERT k ITEMS error 0.5"),
        (&older, "BF.INSERT k ERROR 0.5 ITEMS a", "DEL k"),
        (&older, "BF.RESERVE k 0.26 9", "DEL k"),
    ] {
        assert_eq!(translated(source, sent).0, actions(expected).unwrap(), "{sent}");
    }
    let (all, _) = translated(&SourceModules::new(true, "9.0.0"), "BF.ADD k a");
    assert!(matches!(all[..], [Action::Unsupported(_)]));
}
