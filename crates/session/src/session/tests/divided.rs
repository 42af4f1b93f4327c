//! Commands that are too large for one request.

use super::*;
use crate::Args;

/// Encodes a command of `head` and of `count` further arguments, each of which has `len` bytes.
fn large(head: &str, count: usize, len: usize) -> Vec<u8> {
    let words: Vec<_> = head.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    let element = format!("${len}\r\n{}\r\n", "x".repeat(len));
    format!("*{}\r\n{}{}", words.len() + count, words.concat(), element.repeat(count)).into_bytes()
}

/// A command of more than 48 MiB, which is cut into pieces of 5 arguments, or of 2 pairs.
fn heavy(head: &str) -> Vec<u8> {
    large(head, 300, 200_000)
}

/// Runs `input`, and returns the output. `answer` gets the number of each command that reaches the host, and its arguments.
/// Each command is put back once.
fn run(host: &Fake, input: &[&[u8]], answer: impl Fn(usize, Args<'_>) -> String) -> String {
    let (mut session, mut output, mut number) = (session(Mode::Proxy), Vec::new(), 0);
    session.push_input(&input.concat());
    while session.wants_next() {
        if session.next(host).is_some() {
            session.return_command();
            let command = session.next(host).unwrap();
            let (ticket, reply) = (command.ticket, answer(number, command.args));
            session.answer(ticket, reply.as_bytes());
            number += 1;
        }
        session.resume();
        while let count @ 1.. = session.output().len() {
            output.extend_from_slice(session.output());
            session.sent(count);
        }
    }
    assert_eq!(session.memory.counted(), 0);
    String::from_utf8(output).unwrap()
}

#[test]
fn the_pieces_have_all_elements_and_one_reply() {
    let input = [b"PING\r\n", &large("DEL", 1_100_000, 1)[..], b"ECHO a\r\n"];
    let counting = |_, args: Args<'_>| {
        assert!(args.len() < 10_000);
        format!(":{}\r\n", args.len() - 1)
    };
    assert_eq!(run(&proxy(), &input, counting), "+PONG\r\n:1100000\r\n$1\r\na\r\n");
    assert_eq!(run(&proxy(), &[&heavy("RPUSH k")], |n, _| format!(":{n}\r\n")), ":59\r\n");
    assert_eq!(run(&proxy(), &[&heavy("PFADD k")], |n, _| format!(":{}\r\n", u8::from(n == 3))), ":1\r\n");
    let fields = |n, args: Args<'_>| {
        assert_eq!((args.get(2), args.get(3), args.len()), (&b"FIELDS"[..], &b"5"[..], 9));
        format!("*5\r\n{}", format!(":{n}\r\n").repeat(5))
    };
    let elements: String = (0..300).map(|i| format!(":{}\r\n", i / 5)).collect();
    assert_eq!(run(&proxy(), &[&heavy("HTTL k FIELDS 300")], fields), format!("*300\r\n{elements}"));
    let skipped = [b"CLIENT REPLY SKIP\r\n", &heavy("MSET")[..], b"PING\r\n"];
    assert_eq!(run(&proxy(), &skipped, |_, _| "+OK\r\n".to_owned()), "+PONG\r\n");
}

#[test]
fn a_failed_piece_ends_the_command_and_tells_what_was_done() {
    let input = [&heavy("HSET k")[..], b"PING\r\n"];
    let failing = |last| {
        move |n, _: Args<'_>| {
            assert!(n <= last);
            if n == last { "-OOM full\r\n" } else { ":2\r\n" }.to_owned()
        }
    };
    assert_eq!(run(&proxy(), &input, failing(0)), "-OOM full\r\n+PONG\r\n");
    assert_eq!(
        run(&proxy(), &input, failing(3)),
        "-ERR outcome unknown: the command failed after its first 6 elements: OOM full\r\n+PONG\r\n"
    );
    let starting = Fake { map: None, ..proxy() };
    assert!(run(&starting, &input, failing(0)).starts_with("-LOADING"));
}

#[test]
fn all_pieces_run_after_the_client_has_gone() {
    let (mut pair, mut pieces) = (Pair::new(), 0);
    pair.sessions[0].push_input(&heavy("SADD k"));
    while pair.sessions[0].outlives_connection() {
        pair.set_now(pieces * 1_000_000);
        let session = &mut pair.sessions[0];
        session.resume();
        if let Some(ticket) = session.next(&pair.host).map(|command| command.ticket) {
            session.answer(ticket, b":5\r\n");
            pieces += 1;
        }
    }
    assert_eq!(pieces, 60);
}

#[test]
fn a_refusal_names_the_limit() {
    let refused = "-ERR this command may have at most 1048576 arguments and 48 MiB";
    let output = |input: &[&[u8]]| run(&proxy(), input, |_, _| panic!("nothing is executed"));
    for head in ["MSETNX", "EVAL return 0", "HSET k odd", "HSETEX k FNX FIELDS 150", "HTTL k FIELDS 7"] {
        assert_eq!(output(&[&heavy(head), b"PING\r\n"]), format!("{refused}\r\n+PONG\r\n"), "{head}");
    }
    assert_eq!(output(&[&large("HSET k", 2, 30 << 20), b"PING\r\n"]), format!("{refused}\r\n+PONG\r\n"));
    let in_multi = output(&[b"MULTI\r\n", &heavy("DEL"), b"EXEC\r\n"]);
    assert!(in_multi.starts_with(&format!("+OK\r\n{refused} inside MULTI\r\n-EXECABORT")), "{in_multi}");
    assert!(output(&[b"*16777217\r\n"]).ends_with("length: a command has at most 16777216 arguments\r\n"));
    assert!(output(&[b"*1\r\n$33554433\r\n"]).ends_with("at most 32 MiB, and a command 512 MiB\r\n"));
}
