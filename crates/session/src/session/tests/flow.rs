//! Decoding, protocol errors, and back-pressure on a client that sends faster than it is answered.

use super::*;
use crate::clients::MemoryLimit;

#[test]
fn any_split_of_the_bytes_gives_the_same_replies() {
    let input =
        b"*2\r\n$3\r\nGET\r\n$3\r\nfoo\r\nPING\r\n\r\n*0\r\nSET a \"b c\"\r\n*1\r\n$4\r\nQUIT\r\nPING\r\n";
    let expected = ("+GET foo\r\n+PONG\r\n+SET a b c\r\n+OK\r\n".to_owned(), true);
    for piece in 1..=input.len() {
        assert_eq!(talk(Mode::Proxy, &proxy(), input, piece), expected, "pieces of {piece}");
    }
}

#[test]
fn protocol_error_closes_after_what_came_before() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"GET a\r\n*1\r\n:1\r\nPING\r\n");
    let ticket = session.next(&proxy()).unwrap().ticket;
    assert!(session.next(&proxy()).is_none());
    assert!(!session.wants_input() && !session.is_over());
    session.answer(ticket, b"+v\r\n");
    assert_eq!(session.output(), b"+v\r\n-ERR Protocol error: expected '$', got ':'\r\n");
    assert!(!session.is_over());
    session.sent(session.output().len());
    assert!(session.is_over());
}

#[test]
fn an_http_request_ends_the_connection_and_its_body_is_no_command() {
    let with_password = || {
        let mut host = proxy();
        host.map.as_mut().unwrap().settings.insert("requirepass".to_owned(), "secret".to_owned());
        host
    };
    let starting = Fake { map: None, ..node() };
    for (mode, host) in
        [(Mode::Proxy, proxy()), (Mode::Proxy, with_password()), (Mode::Node, node()), (Mode::Node, starting)]
    {
        for request in [
            "POST / HTTP/1.1\r\nHost: a\r\n\r\nFLUSHALL\r\n",
            "GET / HTTP/1.1\r\nhost: a\r\n\r\nFLUSHALL\r\n",
            "*1\r\n$4\r\nPost\r\nFLUSHALL\r\n",
            // As in Redis, replies that are still unsent are dropped.
            "PING\r\nPOST /\r\nFLUSHALL\r\n",
        ] {
            assert_eq!(talk(mode, &host, request.as_bytes(), usize::MAX), (String::new(), true), "{request}");
        }
        let (output, is_over) = talk(mode, &host, b"ECHO POST\r\nHost:a\r\nPOSTS\r\n", usize::MAX);
        assert_eq!((output.lines().count() >= 3, is_over), (true, false), "{output}");
    }
}

#[test]
fn warnings_of_http_requests_are_seconds_apart() {
    let clients = Clients::new(2, Default::default());
    let workers = [clients.worker(0), clients.worker(1)];
    let warned = |now_us: u64| {
        workers.iter().for_each(|worker| worker.set_now(now_us));
        workers.iter().filter(|worker| worker.takes_http_warning()).count()
    };
    assert_eq!([7, 8, 5_000_006, 5_000_007, 5_000_008].map(warned), [1, 0, 0, 1, 0]);
}

#[test]
fn command_that_is_returned_comes_again() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"GET a\r\nGET b\r\nPING\r\n");
    let first = session.next(&proxy()).unwrap().ticket;
    let second = session.next(&proxy()).unwrap().ticket;
    session.return_command();
    session.answer(first, b"+1\r\n");
    let again = session.next(&proxy()).unwrap();
    assert_eq!((again.ticket, again.args.get(1)), (second, &b"b"[..]));
    assert!(session.next(&proxy()).is_none());
    session.answer(second, b"+2\r\n");
    assert_eq!(session.output(), b"+1\r\n+2\r\n+PONG\r\n");
}

#[test]
fn what_came_before_the_end_of_input_is_answered() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"GET a\r\nPING\r\nGET");
    session.end_input();
    assert!(!session.is_over() && !session.wants_input());
    let ticket = session.next(&proxy()).unwrap().ticket;
    assert!(session.next(&proxy()).is_none() && !session.is_over());
    session.answer(ticket, b"$-1\r\n");
    assert_eq!(session.output(), b"$-1\r\n+PONG\r\n");
    session.sent(session.output().len());
    assert!(session.is_over());
}

#[test]
fn full_pipeline_stops_decoding_until_an_answer_comes() {
    let mut session = session(Mode::Proxy);
    see_replies(&mut session, 300, b"$-1\r\n");
    session.push_input(&b"GET a\r\n".repeat(PIPELINE_MAX + 5));
    let mut tickets = Vec::new();
    while let Some(command) = session.next(&proxy()) {
        tickets.push(command.ticket);
    }
    assert_eq!(tickets.len(), PIPELINE_MAX);
    assert!(!session.wants_input() && !session.wants_next());
    session.answer(tickets[0], b"$-1\r\n");
    assert!(session.wants_next());
    assert!(session.next(&proxy()).is_some() && session.next(&proxy()).is_none());
    for ticket in &tickets[1..] {
        session.answer(*ticket, b"$-1\r\n");
    }
    let rest = core::iter::from_fn(|| session.next(&proxy()).map(|_| ())).count();
    assert_eq!(rest, 4);
    assert!(session.wants_input());
}

#[test]
fn large_replies_shorten_the_pipeline_so_that_the_client_stays_connected() {
    let mut session = session(Mode::Proxy);
    let reply = vec![b'x'; 3 << 20];
    see_replies(&mut session, 1, &reply);
    session.push_input(&b"GET a\r\n".repeat(100));
    let (mut tickets, mut answered) = (Vec::new(), 0);
    while answered < 100 {
        while let Some(command) = session.next(&proxy()) {
            tickets.push(command.ticket);
        }
        // All answers come at once, the last one first, and then the client reads.
        assert!(!tickets.is_empty());
        answered += tickets.len();
        tickets.drain(..).rev().for_each(|ticket| session.answer(ticket, &reply));
        assert!(!session.is_over() && !session.output().is_empty());
        while !session.output().is_empty() {
            session.sent(session.output().len());
        }
    }
    // After small replies the pipeline may be long again.
    see_replies(&mut session, 600, b"$-1\r\n");
    session.push_input(&b"GET a\r\n".repeat(PIPELINE_MAX));
    assert_eq!(core::iter::from_fn(|| session.next(&proxy()).map(|_| ())).count(), PIPELINE_MAX);
}

#[test]
fn unread_output_stops_decoding() {
    let mut session = session(Mode::Proxy);
    session.push_input(b"GET a\r\nGET b\r\n");
    let tickets = [session.next(&proxy()).unwrap().ticket, session.next(&proxy()).unwrap().ticket];
    session.push_input(b"PING\r\n");
    session.answer(tickets[0], &vec![b'x'; OUTPUT_PAUSE_BYTES]);
    assert!(!session.wants_next() && session.next(&proxy()).is_none());
    session.sent(1);
    assert!(session.wants_next());
}

#[test]
fn a_client_above_its_share_is_disconnected_when_all_hold_too_much() {
    const MAX: usize = 1 << 20;
    let clients = Clients::new(1, MemoryLimit::new(MAX));
    let mut sessions: Vec<_> = (0..4)
        .map(|_| Session::new(Mode::Proxy, clients.accept(9).unwrap(), &address(), clients.worker(0)))
        .collect();
    // Each client's share is a quarter. One may hold more while the others hold less.
    hold(&mut sessions[0], MAX / 2);
    hold(&mut sessions[1], MAX / 8);
    hold(&mut sessions[2], MAX / 4);
    assert_eq!(clients.held(), MAX * 7 / 8);
    // A client within its share is never disconnected. One above it is, when it grows while the total is over the
    // limit.
    hold(&mut sessions[3], MAX / 4);
    assert!(sessions.iter().all(|session| !session.is_over()));
    hold(&mut sessions[2], MAX / 64);
    assert!(sessions[2].is_over() && sessions[2].output().is_empty() && !sessions[2].wants_input());
    assert_eq!(clients.held(), MAX * 7 / 8);
    // The input of an incomplete command counts too.
    sessions[1].push_input(b"*2\r\n$3\r\nGET\r\n$500000\r\n");
    sessions[1].push_input(&vec![b'k'; MAX / 16]);
    assert!(!sessions[1].is_over());
    sessions[1].push_input(&vec![b'k'; MAX / 8]);
    assert!(sessions[1].is_over());
    // Sent output and dropped sessions no longer count.
    let sent = sessions[0].output().len();
    sessions[0].sent(sent);
    drop(sessions);
    assert_eq!(clients.held(), 0);
}

proptest::proptest! {
    #[test]
    fn any_bytes_are_survived(input: Vec<u8>, piece in 1..50usize) {
        talk(Mode::Proxy, &proxy(), String::from_utf8_lossy(&input).as_bytes(), piece);
    }
}

#[test]
fn buffers_of_an_idle_session_are_freed() {
    let host = node();
    let mut session = session(Mode::Node);
    let burst = b"PING 0123456789012345678901234567890123456789\r\n".repeat(4000);
    let run = |session: &mut Session, bytes: &[u8]| {
        session.push_input(bytes);
        while session.wants_next() {
            assert!(session.next(&host).is_none());
            session.sent(session.output().len());
        }
    };
    run(&mut session, &burst);
    let kept = session.buffer_bytes();
    assert!(100_000 < kept, "{kept}: what is kept from one command to the next");
    // The buffers were used since the last check, so they are kept.
    assert!(!session.free_buffers());
    run(&mut session, b"PING\r\n");
    assert!(!session.free_buffers() && session.buffer_bytes() == kept);
    assert!(session.free_buffers() && session.buffer_bytes() == 0);
    assert!(!session.free_buffers(), "there is nothing more to give");

    // Incomplete input, unanswered commands and unsent replies are kept, however long the client is idle.
    for bytes in [&b"*2\r\n$4\r\nECHO\r\n$"[..], b"1\r\nx\r\nGET k\r\n", b"PING\r\n"] {
        session.push_input(bytes);
        let ticket = session.next(&host).map(|command| command.ticket);
        for _ in 0..3 {
            assert!(!session.free_buffers());
        }
        if let Some(ticket) = ticket {
            session.answer(ticket, b"$1\r\nv\r\n");
        }
    }
    assert_eq!(session.output(), b"$1\r\nx\r\n$1\r\nv\r\n+PONG\r\n");
    session.sent(session.output().len());
    assert!(session.free_buffers());
}

#[test]
fn a_blocked_clients_end_is_noticed_behind_megabytes_of_commands() {
    let (clients, host) = (Clients::new(1, Default::default()), proxy());
    let mut session =
        Session::new(Mode::Proxy, clients.accept(1).unwrap(), &Address::default(), clients.worker(0));
    session.push_input(b"PING\nGET k\n");
    let ticket = session.next(&host).unwrap().ticket;
    session.block(ticket);
    session.push_input(&b"PING\n".repeat(1 << 20));
    assert!(session.next(&host).is_none() && session.wants_input());
    session.end_input();
    assert!(session.has_hung_up() && !session.is_over());
    session.sent(b"+PONG\r\n".len());
    assert!(session.is_over());
}
