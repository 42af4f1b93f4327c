//! Commands that are too large for one request.

use super::*;
use crate::{OwnedCommand, Pieces};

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

/// A proxy of a cluster at the newest level.
fn proxy() -> Fake {
    let mut host = super::proxy();
    host.map.as_mut().unwrap().feature_level = level::NEWEST;
    host
}

/// Runs `input`, and returns the output. `answer` gets the pieces of each command that reaches the host.
fn run(host: &Fake, input: &[&[u8]], answer: impl Fn(&OwnedCommand) -> String) -> String {
    let (mut session, mut output) = (session(Mode::Proxy), Vec::new());
    session.push_input(&input.concat());
    while session.wants_next() {
        if let Some(command) = session.next(host) {
            assert!(command.is_large());
            let (ticket, mut command) = (command.ticket, OwnedCommand::copy(&command));
            command.divide(session.take_pieces(ticket));
            assert!(session.next(host).is_none(), "a later command has started");
            session.answer(ticket, answer(&command).as_bytes());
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

/// Joins the replies that `answer` gives to each piece and its number.
fn joined(whole: &OwnedCommand, answer: impl Fn(usize, &OwnedCommand) -> String) -> String {
    let pieces: &Pieces = whole.pieces().unwrap();
    let (mut reply, mut done) = (pieces.begin_reply(), 0);
    for number in 0.. {
        if done == pieces.elements() {
            break;
        }
        let elements = pieces.piece_from(done, usize::MAX);
        done = elements.end;
        reply.push(answer(number, &pieces.piece(elements, &whole.command()).unwrap()).as_bytes());
    }
    String::from_utf8(reply.finish()).unwrap()
}

#[test]
fn the_pieces_have_all_elements_and_one_reply() {
    let output = |input: &[&[u8]], answer: fn(usize, &OwnedCommand) -> String| {
        run(&proxy(), input, |whole| joined(whole, answer))
    };
    let counting = |_, piece: &OwnedCommand| {
        assert!(piece.command().args.len() < 10_000);
        format!(":{}\r\n", piece.command().args.len() - 1)
    };
    let input = [b"PING\r\n", &large("DEL", 1_100_000, 1)[..], b"ECHO a\r\n"];
    assert_eq!(output(&input, counting), "+PONG\r\n:1100000\r\n$1\r\na\r\n");
    assert_eq!(output(&[&heavy("RPUSH k")], |n, _| format!(":{n}\r\n")), ":59\r\n");
    assert_eq!(output(&[&heavy("PFADD k")], |n, _| format!(":{}\r\n", u8::from(n == 3))), ":1\r\n");
    let fields = |n, piece: &OwnedCommand| {
        let args = piece.command().args;
        assert_eq!((args.get(2), args.get(3), args.len()), (&b"FIELDS"[..], &b"5"[..], 9));
        format!("*5\r\n{}", format!(":{n}\r\n").repeat(5))
    };
    let elements: String = (0..300).map(|i| format!(":{}\r\n", i / 5)).collect();
    assert_eq!(output(&[&heavy("HTTL k FIELDS 300")], fields), format!("*300\r\n{elements}"));
    let skipped = [b"CLIENT REPLY SKIP\r\n", &heavy("MSET")[..], b"PING\r\n"];
    assert_eq!(output(&skipped, |_, _| "+OK\r\n".to_owned()), "+PONG\r\n");
}

#[test]
fn a_refused_piece_ends_the_whole_command() {
    let starting = Fake { map: None, ..proxy() };
    let output = run(&starting, &[&heavy("HSET k")], |_| panic!("nothing is executed"));
    assert!(output.starts_with("-LOADING") && output.lines().count() == 1, "{output}");
}

#[test]
fn the_command_runs_after_the_client_has_gone() {
    let (mut pair, mut seconds, mut commands) = (Pair::new(), 0, 0);
    pair.sessions[0].push_input(&heavy("SADD k"));
    while pair.sessions[0].outlives_connection() {
        seconds += 1;
        pair.set_now(seconds * 1_000_000);
        let session = &mut pair.sessions[0];
        session.resume();
        if let Some(ticket) = session.next(&proxy()).map(|command| command.ticket) {
            assert_eq!(session.take_pieces(ticket).unwrap().elements(), 300);
            session.answer(ticket, b":5\r\n");
            commands += 1;
        }
    }
    assert_eq!(commands, 1);
}

#[test]
fn a_refusal_names_the_limit() {
    let refused = "-ERR this command may have at most 1048576 arguments and 48 MiB";
    let output = |input: &[&[u8]]| run(&proxy(), input, |_| panic!("nothing is executed"));
    for head in [
        "MSETNX",
        "EVAL return 0",
        "HSET k odd",
        "HSETEX k FNX FIELDS 150",
        "HTTL k FIELDS 7",
        "HGETDEL k FIELDS 300",
    ] {
        assert_eq!(output(&[&heavy(head), b"PING\r\n"]), format!("{refused}\r\n+PONG\r\n"), "{head}");
    }
    assert_eq!(output(&[&large("HSET k", 2, 30 << 20), b"PING\r\n"]), format!("{refused}\r\n+PONG\r\n"));
    let early = run(&super::proxy(), &[&heavy("DEL")], |_| panic!("nothing is executed"));
    assert_eq!(early, format!("{refused} until the cluster is at feature level 11\r\n"));
    let in_multi = output(&[b"MULTI\r\n", &heavy("DEL"), b"EXEC\r\n"]);
    assert!(in_multi.starts_with(&format!("+OK\r\n{refused} inside MULTI\r\n-EXECABORT")), "{in_multi}");
    assert!(output(&[b"*16777217\r\n"]).ends_with("length: a command has at most 16777216 arguments\r\n"));
    assert!(output(&[b"*1\r\n$33554433\r\n"]).ends_with("at most 32 MiB, and a command 512 MiB\r\n"));
}
