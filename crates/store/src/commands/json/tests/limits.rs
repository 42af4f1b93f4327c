//! Limits, counts of work, and slices.

use ringfort_resp::{Protocol, ReplyWriter, commands::lookup};

use super::run;
use crate::{
    Limit,
    commands::testing::{CONTEXT, Session},
};

#[test]
fn a_limit_refuses_the_command_and_changes_nothing() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let document = format!(r#"{{"deep":{},"wide":[{}"a"]}}"#, nested(126), "0,".repeat(1000));
    let long = "x".repeat(70_000);
    let mut session = Session::of_tag();
    run(&mut session, &format!("SET $ {document}"));
    for (command, limit) in [
        (format!("SET $ {}", nested(128)), Limit::Depth),
        (format!("SET new {}", nested(127)), Limit::Depth),
        (format!("MERGE wide {}", nested(127)), Limit::Depth),
        ("ARRAPPEND $..* []".into(), Limit::Depth),
        (format!("SET $.wide.* \"{long}\""), Limit::Value),
        (format!("GET INDENT {long}"), Limit::Reply),
        ("RESP".into(), Limit::Reply),
        (format!("DEL {long}"), Limit::Path),
        (format!("DEL ${}{}", "[?@".repeat(33), "]".repeat(33)), Limit::Path),
        (format!("DEL $.wide[{}*]", "*,".repeat(1000)), Limit::Path),
        ("DEL $.wide[?@=~'(a{999}){999}']".into(), Limit::Pattern),
    ] {
        assert!(run(&mut session, &command).starts_with("-ERR"), "{command:.40}");
        assert_eq!(session.store.take_refusal(), Some(limit), "{command:.40}");
        assert_eq!(run(&mut session, "GET"), document);
    }
}

#[test]
fn the_deepest_documents_and_paths_fit_the_stack() {
    let deep = r#"{"a":"#.repeat(126) + "1" + &"}".repeat(126);
    let mut session = Session::of_tag();
    run(&mut session, &format!("SET $ [{deep}]"));
    assert_eq!(run(&mut session, &format!("MERGE [0] {deep}")), "+OK");
    assert_eq!(run(&mut session, "MERGE $..[?@.a] {}"), "+OK");
    assert_eq!(run(&mut session, &format!("MSET [0] {deep} {{t}} $..[?@==1] 2")), "+OK");
    assert_eq!(run(&mut session, "NUMINCRBY ..a 1"), "3");
    assert_eq!(run(&mut session, &format!("OBJLEN {}==@{}", "[?@.x||@&&@".repeat(32), "]".repeat(32))), ":1");
}

/// Commands whose documents and arguments all have `len` parts.
fn long_commands(len: usize) -> Vec<String> {
    let list = |separator, part: &str| {
        (0..len).map(|n| part.replace('#', &n.to_string())).collect::<Vec<_>>().join(separator)
    };
    let members = list(",", r#""k#":#"#);
    let reversed = members.rsplit(',').collect::<Vec<_>>().join(",");
    vec![
        format!("JSON.SET {{t}} $ [{{{members},{members}}},[{}]]", list(",", "#")),
        format!("JSON.MERGE {{t}} [0] {{{reversed}}}"),
        format!("JSON.ARRINDEX {{t}} $ {{{reversed}}}"),
        format!("JSON.GET {{t}} {}", list(" ", "[0].k# [1][#]")),
        format!("JSON.MSET {}", list(" ", "{t} [0].k# 1 {t} [0].new# 2")),
        "JSON.GET {t} $[1][::-1]".into(),
        "JSON.GET {t} $[1][?@==$[1][-1]||@==$..k7]".into(),
        "JSON.NUMINCRBY {t} $..* 1".into(),
        "JSON.RESP {t}".into(),
        "JSON.DEL {t} $.*.*".into(),
    ]
}

/// The reply and the work of each long command. With few `steps`, each must become a task.
fn run_long(len: usize, steps: usize) -> Vec<(Vec<u8>, usize)> {
    let mut store = Session::of_tag().store;
    let run = |line: String| {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let command = lookup(words[0]).unwrap().command;
        let mut reply = Vec::new();
        let before = store.work();
        let task = store.apply_begin(
            &CONTEXT,
            command,
            &words[1..],
            steps,
            &mut ReplyWriter::new(&mut reply, Protocol::Resp2),
        );
        assert_eq!(task.is_some(), steps < len, "{line:.40}");
        if let Some(mut task) = task {
            reply = core::iter::repeat_with(|| task.resume(&mut store)).flatten().next().unwrap();
        }
        assert!(!reply.starts_with(b"-"), "{line:.40}");
        (reply, store.work() - before)
    };
    long_commands(len).into_iter().map(run).collect()
}

#[test]
fn work_is_linear_and_independent_of_slices() {
    let small = run_long(500, usize::MAX);
    assert_eq!(run_long(500, 10), small);
    for (index, ((_, small), (_, large))) in small.iter().zip(run_long(5000, usize::MAX)).enumerate() {
        assert!(large <= 12 * small, "command {index}: {small} and {large} steps");
    }
}

#[test]
fn expected_growth_is_near_the_real_one_where_matches_are_not_counted() {
    let items: Vec<_> = (0..9000).map(|id| format!(r#"{{"id":{id},"tag":0}}"#)).collect();
    let value = format!(r#""{}""#, "v".repeat(200));
    for (name, path) in [
        ("SET", "$..x"),
        ("SET", "$.items[?@.id==7].tag"),
        ("MSET", "$..x"),
        ("SET", "$..tag"),
        ("SET", "$.items[*]"),
    ] {
        let mut session = Session::of_tag();
        run(&mut session, &format!(r#"SET $ {{"items":[{}],"x":0}}"#, items.join(",")));
        let command = lookup(format!("JSON.{name}").as_bytes()).unwrap().command;
        let expected = session.store.growth_max(0, command, &[b"{t}", path.as_bytes(), value.as_bytes()]);
        let before = session.store.logical_bytes();
        assert_eq!(run(&mut session, &format!("{name} {path} {value}")), "+OK");
        let grown = session.store.logical_bytes() - before;
        assert!((grown..2 * grown + 20_000).contains(&expected), "{name} {path}: {grown} of {expected}");
    }
}
