//! Runs `check --deliveries` against a mock server that accepts messages but never delivers them.

use std::sync::{Arc, Mutex};

use crate::server::{Answer, Data, Fault, array, bulk, serve_with};

/// Runs a check, and returns its exit code and output. The server does not support streams.
fn check(flags: &str) -> (Option<i32>, String) {
    let data = Arc::new(Mutex::new(Data::default()));
    let target = serve_with(move |(), args| answer(&data, args));
    let line = format!("check --target {target} --clients 1 --keys 8 --rate 100 --quiet {flags}");
    let output = crate::run(line.split(' '));
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn answer(data: &Mutex<Data>, args: &[Vec<u8>]) -> Answer {
    Answer::Reply(match args[0].as_slice() {
        b"PUBLISH" | b"SPUBLISH" => b":1\r\n".to_vec(),
        name if name.ends_with(b"SUBSCRIBE") => {
            array(vec![bulk(&name.to_ascii_lowercase()), bulk(&args[1]), b":1\r\n".to_vec()])
        }
        [b'X', ..] => b"-ERR unknown command\r\n".to_vec(),
        _ => return data.lock().expect("no thread has panicked").execute(args, Fault::None),
    })
}

#[test]
fn messages_that_never_come_are_lost() {
    let (code, text) = check("--deliveries channels --duration 1s --timeout 1s");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("missed by a subscriber who stayed connected"), "{text}");
    assert!(!text.contains(", lost 0,"), "{text}");
}

#[test]
fn a_server_without_the_commands_does_not_pass() {
    let (code, text) = check("--deliveries streams --duration 100ms");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("PROBLEM not every kind of delivery"), "{text}");
}

#[test]
fn deliveries_need_a_proxy() {
    let (code, text) = check("--deliveries queues --cluster");
    assert_eq!(code, Some(2), "{text}");
    assert!(text.contains("leave out --cluster"), "{text}");
}
