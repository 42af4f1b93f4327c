//! Compares random writes with a model on the trees of `serde_json`, whose nodes are named by JSON pointers.

use std::collections::BTreeSet;

use ringfort_resp::commands::lookup;
use ringfort_testing::{Rng, short_or_long};
use serde_json::{Value, json};

use super::run;
use crate::commands::testing::Session;

fn random_value(rng: &mut Rng, depth: usize) -> Value {
    match if depth == 0 || rng.one_in(4) { rng.below(5) } else { 5 + rng.below(2) } {
        0 => Value::Null,
        1 => rng.one_in(2).into(),
        2 => rng.signed(3).into(),
        3 => (rng.signed(9) as f64 / 4.0).into(),
        4 => ["x", "é\"", "\u{1}"][rng.index(3)].repeat(rng.index(40)).into(),
        5 => (0..rng.below(5)).map(|_| random_value(rng, depth - 1)).collect(),
        _ => {
            (0..rng.below(5)).map(|_| (["a", "b", "c"][rng.index(3)], random_value(rng, depth - 1))).collect()
        }
    }
}

fn children(root: &Value, pointer: &str) -> Vec<String> {
    match root.pointer(pointer).unwrap() {
        Value::Array(elements) => (0..elements.len()).map(|index| format!("{pointer}/{index}")).collect(),
        Value::Object(members) => members.keys().map(|name| format!("{pointer}/{name}")).collect(),
        _ => Vec::new(),
    }
}

/// Returns a path below the root, and its matches.
fn random_path(rng: &mut Rng, root: &Value) -> (String, Vec<String>) {
    let mut path = "$".to_string();
    let mut matches = vec![String::new()];
    for _ in 0..=rng.below(2) {
        if rng.one_in(2) {
            path += "..";
            let mut next = 0;
            while let Some(pointer) = matches.get(next) {
                matches.extend(children(root, pointer));
                next += 1;
            }
        }
        let selector = ["[*]", "['a',1]", "[:2]", "[?@>0]", "[?@.b]"][rng.index(5)];
        path += selector;
        matches = matches.iter().flat_map(|pointer| children(root, pointer)).collect();
        matches.retain(|pointer| match selector {
            "['a',1]" => pointer.ends_with("/a") || pointer.ends_with("/1"),
            "[:2]" => pointer.ends_with("/0") || pointer.ends_with("/1"),
            "[?@>0]" => root.pointer(pointer).unwrap().as_f64() > Some(0.0),
            "[?@.b]" => root.pointer(pointer).unwrap().get("b").is_some(),
            _ => true,
        });
    }
    (path, matches)
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patches) = patch else { return target.clone_from(patch) };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, patch) in patches {
        match patch {
            Value::Null => drop(target.as_object_mut().unwrap().remove(name)),
            _ => merge(&mut target[name], patch),
        }
    }
}

/// Applies a command to one match, and returns its answer for that match.
fn change(name: &str, node: &mut Value, value: &Value) -> String {
    match (name, &mut *node) {
        ("SET" | "MSET", _) => node.clone_from(value),
        ("MERGE", _) => merge(node, value),
        ("CLEAR", Value::Array(elements)) => elements.clear(),
        ("CLEAR", Value::Object(members)) => members.clear(),
        ("CLEAR", Value::Number(number)) if number.as_f64() != Some(0.0) => *node = json!(0),
        ("NUMINCRBY", Value::Number(number)) if number.is_i64() => {
            *node = json!(number.as_i64().unwrap() + 7)
        }
        ("NUMINCRBY", Value::Number(number)) => *node = json!(number.as_f64().unwrap() + 7.0),
        ("TOGGLE", Value::Bool(is_true)) => *is_true ^= true,
        ("STRAPPEND", Value::String(text)) => text.push('\n'),
        ("ARRAPPEND", Value::Array(elements)) => elements.push(value.clone()),
        ("ARRINSERT", Value::Array(elements)) => elements.insert(0, value.clone()),
        ("ARRPOP", Value::Array(elements)) => drop(elements.pop()),
        ("ARRTRIM", Value::Array(elements)) => *node = elements.drain(..).skip(1).take(2).collect(),
        _ => return "nil".into(),
    }
    match node {
        Value::Array(elements) => format!(":{}", elements.len()),
        Value::String(text) => format!(":{}", text.len()),
        _ => format!(":{}", u8::from(*node == true)),
    }
}

/// Changes inner matches before outer ones, and later elements before earlier ones.
fn apply(
    name: &str,
    root: &mut Value,
    pointer: &str,
    matches: &[String],
    value: &Value,
    answers: &mut BTreeSet<String>,
) {
    for child in children(root, pointer).iter().rev() {
        apply(name, root, child, matches, value, answers);
        let last = &child[pointer.len() + 1..];
        match (name, root.pointer_mut(pointer).unwrap()) {
            _ if !matches.contains(child) => {}
            ("DEL", Value::Array(elements)) => drop(elements.remove(last.parse().unwrap())),
            ("DEL", Value::Object(members)) => drop(members.remove(last)),
            _ => drop(answers.insert(change(name, root.pointer_mut(child).unwrap(), value))),
        }
    }
}

#[test]
fn random_writes_agree_with_the_model() {
    // `P` stands for the path, and `V` for the value.
    const COMMANDS: &str = r#"SET P V XX;MSET P V;MERGE P V;DEL P;CLEAR P;NUMINCRBY P 7;TOGGLE P;STRAPPEND P "\n";ARRAPPEND P V;ARRINSERT P 0 V;ARRPOP P;ARRTRIM P 1 2"#;
    for seed in 0..short_or_long(300, 10_000) {
        let rng = &mut Rng::new(seed);
        let mut session = Session::of_tag();
        let mut root = json!([random_value(rng, 3), random_value(rng, 3)]);
        run(&mut session, &format!("SET $ {root}"));
        for _ in 0..4 {
            let (name, args) = COMMANDS.split(';').nth(rng.index(12)).unwrap().split_once(' ').unwrap();
            let (path, matches) = random_path(rng, &root);
            let value = random_value(rng, 2);
            let args = args.replace('P', &path).replace('V', &value.to_string());
            let case = format!("seed {seed}: {name} {args} on {root}");

            let words: Vec<_> = ["{t}"].into_iter().chain(args.split(' ')).map(str::as_bytes).collect();
            let command = lookup(format!("JSON.{name}").as_bytes()).unwrap().command;
            let bytes_max = session.store.logical_bytes() + session.store.growth_max(0, command, &words);
            let reply = run(&mut session, &format!("{name} {args}"));
            assert!(session.store.logical_bytes() <= bytes_max, "{case}");

            // The model sorts members, so the order of the answers is not compared.
            let mut answers = BTreeSet::from([format!("*{}", matches.len())]);
            apply(name, &mut root, "", &matches, &value, &mut answers);
            if matches!(name, "TOGGLE" | "STRAPPEND" | "ARRAPPEND" | "ARRINSERT" | "ARRTRIM") {
                assert_eq!(reply.split('|').map(String::from).collect::<BTreeSet<_>>(), answers, "{case}");
            }
            let text = run(&mut session, "GET");
            if root == json!([]) {
                assert_eq!(text, "nil", "{case}");
                break;
            }
            assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), root, "{case}");
            assert_eq!(text.len(), root.to_string().len(), "{case}");
        }
    }
}
