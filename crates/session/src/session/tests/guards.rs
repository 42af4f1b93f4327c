//! Limits for unauthenticated clients, and for clients that do not read their replies.

use super::*;
use crate::clients::MemoryLimit;

const PASSWORD: (&str, &str) = ("requirepass", "secret");
const PROTECTED: (&str, &str) = ("protected-mode", "yes");

fn with(settings: &[(&str, &str)]) -> Fake {
    let mut host = proxy();
    let pairs = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    host.map.as_mut().unwrap().settings.extend(pairs);
    host
}

/// Reads all output, and returns its length and its last bytes.
fn read_all(session: &mut Session) -> (usize, String) {
    let (mut total, mut end) = (0, String::new());
    while let output @ [_, ..] = session.output() {
        total += output.len();
        end = String::from_utf8_lossy(&output[output.len().saturating_sub(400)..]).into_owned();
        session.sent(output.len());
    }
    (total, end)
}

#[test]
fn protected_mode_serves_other_machines_only_with_a_password() {
    for (peer, settings, input, start) in [
        ("192.0.2.1:5", &[PROTECTED][..], "FLUSHALL", "-DENIED "),
        ("192.0.2.1:5", &[PROTECTED], "AUTH default x\r\nGET a", "-DENIED "),
        ("192.0.2.1:5", &[PROTECTED], "*1\r\n$30000000", "-DENIED "),
        ("[2001:db8::1]:5", &[PROTECTED], "NOPE", "-DENIED "),
        ("192.0.2.1:5", &[PROTECTED, PASSWORD], "AUTH secret\r\nPING", "+OK\r\n+PONG"),
        ("192.0.2.1:5", &[], "PING", "+PONG"),
        ("127.0.0.1:5", &[PROTECTED], "PING", "+PONG"),
        ("[::1]:5", &[PROTECTED], "PING", "+PONG"),
        ("[::ffff:127.0.0.1]:5", &[PROTECTED], "PING", "+PONG"),
    ] {
        let (clients, address) =
            (Clients::new(1, Default::default()), Address { peer: peer.to_owned(), ..address() });
        let mut session = Session::new(Mode::Proxy, clients.accept(1).unwrap(), &address, clients.worker(0));
        session.push_input(format!("{input}\r\n").as_bytes());
        assert!(session.next(&with(settings)).is_none());
        let (_, output) = read_all(&mut session);
        assert!(output.starts_with(start), "{peer} {input}: {output}");
        assert_eq!(session.is_over(), start == "-DENIED ", "{peer} {input}");
    }
}

#[test]
fn before_auth_a_command_has_ten_arguments_of_16_kib() {
    let eleven = format!("*11\r\n{}", "$3\r\nDEL\r\n".repeat(11));
    let (locked, open, starting) = (with(&[PASSWORD]), proxy(), Fake { map: None, ..proxy() });
    for (host, input, end, is_over) in [
        (&locked, "*10\r\n$16384\r\n", "", false),
        (&locked, &eleven, "unauthenticated multibulk length\r\n", true),
        (&locked, "*1\r\n$16385\r\n", "unauthenticated bulk length\r\n", true),
        (&locked, "AUTH wrong\r\n*1\r\n$16385\r\n", "unauthenticated bulk length\r\n", true),
        (&locked, "*x\r\n", "invalid multibulk length\r\n", true),
        (&locked, "DEL 1 2 3 4 5 6 7 8 9 10\r\n", "Authentication required.\r\n", false),
        (&locked, &format!("AUTH secret\r\n{eleven}"), "DEL DEL\r\n", false),
        (
            &locked,
            &format!("AUTH secret\r\n{eleven}RESET\r\n*11\r\n"),
            "unauthenticated multibulk length\r\n",
            true,
        ),
        (&open, &eleven, "DEL DEL\r\n", false),
        (&starting, &eleven, "no cluster map yet\r\n", false),
        (&starting, "*1\r\n$30000000\r\n", "no cluster map yet\r\n", true),
    ] {
        for piece in [1, usize::MAX] {
            let seen = talk(Mode::Proxy, host, input.as_bytes(), piece);
            assert!(seen.0.ends_with(end) && seen.1 == is_over, "{input}: {seen:?}");
        }
    }
}

/// Writes GETs, each answered with 1 MiB, until the session reads no more.
fn write_without_reading(clients: &std::sync::Arc<Clients>) -> Session {
    let mut session = Session::new(Mode::Proxy, clients.accept(9).unwrap(), &address(), clients.worker(0));
    session.push_input(b"PING\r\n");
    keep_writing(&mut session);
    session
}

fn keep_writing(session: &mut Session) {
    let (host, reply) = (proxy(), bytes::Bytes::from(vec![b'x'; 1 << 20]));
    loop {
        while let Some(ticket) = session.next(&host).map(|command| command.ticket) {
            session.answer_with(ticket, Answer::Shared(vec![reply.clone()]));
        }
        if !session.wants_input() {
            return;
        }
        session.push_input(&b"GET a\r\n".repeat(100));
    }
}

#[test]
fn a_client_that_only_writes_gets_the_replies_that_fit_and_then_an_error() {
    for (clients, mib) in
        [(Clients::new(1, Default::default()), 256), (Clients::new(1, MemoryLimit::new(80 << 20)), 70)]
    {
        let mut session = write_without_reading(&clients);
        for second in 0..=3 {
            assert!(!session.wants_input());
            clients.worker(0).set_now(second * 1_000_000);
            session.disconnect_if_idle();
        }
        assert!(session.drops_input() && session.wants_input() && !session.is_over());
        let (total, end) = read_all(&mut session);
        assert_eq!(total >> 20, mib);
        assert!(end.starts_with("-ERR too many unread replies") && session.is_over(), "{end}");
    }
}

#[test]
fn a_client_that_reads_slowly_while_it_writes_is_only_held_up() {
    let clients = Clients::new(1, Default::default());
    let mut session = write_without_reading(&clients);
    for second in 0..10 {
        clients.worker(0).set_now(second * 1_000_000);
        session.disconnect_if_idle();
        assert!(!session.drops_input());
        session.sent(session.output().len());
        keep_writing(&mut session);
    }
}

#[test]
fn replies_beyond_the_limit_give_way_to_an_error() {
    let mut session = session(Mode::Proxy);
    session.push_input(&b"GET a\r\n".repeat(3));
    let tickets = [(); 3].map(|()| session.next(&proxy()).unwrap().ticket);
    session.answer(tickets[0], b"+1\r\n");
    session.answer_with(tickets[2], Answer::Shared(vec![vec![b'x'; 1 << 20].into(); OUTPUT_BYTES_MAX >> 20]));
    session.answer(tickets[1], b"+late\r\n");
    let (_, output) = read_all(&mut session);
    assert!(
        output.starts_with("+1\r\n-ERR too many unread replies") && output.lines().count() == 2,
        "{output}"
    );
    assert!(session.is_over());
}

#[test]
fn an_unauthenticated_client_cannot_pile_up_replies() {
    let (host, mut session) = (with(&[PASSWORD]), session(Mode::Proxy));
    while session.wants_input() {
        session.push_input(&b"PING\r\n".repeat(20_000));
        assert!(session.next(&host).is_none());
    }
    assert!(read_all(&mut session).0 < OUTPUT_PAUSE_BYTES + 100);
}
