//! What sessions do while the memory of all clients is short.

use super::*;
use crate::clients::{ClientMemory, MemoryLimit, PermitUse, ReplyPermit, SMALL_REPLY_BYTES};
use std::sync::Arc;

const HELD_MAX: usize = 16 << 20;

fn open(clients: &Arc<Clients>, mode: Mode) -> Session {
    Session::new(mode, clients.accept(9).unwrap(), &address(), clients.worker(0))
}

#[test]
fn the_ports_of_a_node_share_one_limit() {
    let own = Clients::new(1, MemoryLimit::new(HELD_MAX));
    let proxy = Clients::new(1, own.memory_limit());
    let mut session = open(&proxy, Mode::Proxy);
    hold(&mut session, HELD_MAX / 2);
    assert!(ClientMemory(&own).is_short());
    drop(session);
    assert_eq!(own.held(), 0);
}

#[test]
fn a_partly_sent_reply_counts_until_its_buffer_is_freed() {
    let clients = Clients::new(1, Default::default());
    let mut session = open(&clients, Mode::Proxy);
    hold(&mut session, 1 << 20);
    session.sent((1 << 20) - 1);
    assert_eq!(clients.held(), 1 << 20);
    session.sent(1);
    assert_eq!(clients.held(), 0);
}

#[test]
fn only_a_client_that_reads_nothing_is_disconnected_to_free_memory() {
    let clients = Clients::new(1, MemoryLimit::new(HELD_MAX));
    let [mut slow, mut stalled] = [(); 2].map(|()| open(&clients, Mode::Proxy));
    hold(&mut slow, HELD_MAX / 2);
    hold(&mut stalled, HELD_MAX / 2);
    for _ in 0..10 {
        slow.sent(1);
        slow.disconnect_if_idle();
        stalled.disconnect_if_idle();
    }
    assert!(stalled.is_over() && !slow.is_over());
}

#[test]
fn all_workers_see_that_a_client_of_a_node_has_no_room() {
    let clients = Clients::new(2, MemoryLimit::new(HELD_MAX));
    let mut session = open(&clients, Mode::Node);
    session.set_key(7);
    session.push_input(&b"GET a\r\n".repeat(3));
    let tickets = [(); 3].map(|()| session.next(&node()).unwrap().ticket);
    let rooms = || [0, 2].map(|n| ClientMemory(&clients).read_room((0, 7), tickets[n], 0));
    assert_eq!(rooms(), [usize::MAX; 2]);
    session.answer(tickets[1], &vec![b'x'; HELD_MAX / 2]);
    assert_eq!(rooms(), [usize::MAX, SMALL_REPLY_BYTES], "the other replies wait for the oldest");
}

#[test]
fn workers_take_turns_with_permits_and_wait_for_full_memory_only_for_a_while() {
    let clients = Clients::new(2, MemoryLimit::new(HELD_MAX));
    let mut session = open(&clients, Mode::Proxy);
    hold(&mut session, HELD_MAX);
    let acquire = |worker, now_us| ReplyPermit::acquire(&clients.worker(worker), PermitUse::Read, now_us);
    assert!(acquire(0, 0).is_none());
    let permit = acquire(0, 10_000_000).unwrap();
    assert!(acquire(1, 10_000_000).is_none());
    drop(permit);
    assert!(acquire(0, 10_000_000).is_none() && acquire(1, 10_000_000).is_some());
    assert!(acquire(1, 11_000_000).is_some(), "the other worker no longer asks");
}

#[test]
fn few_sets_that_return_the_old_value_are_in_flight_after_small_replies() {
    for (line, in_flight) in [("SET k v\r\n", 200), ("SET k v EX 9 get\r\n", 64)] {
        let (mut session, host) = (session(Mode::Proxy), proxy());
        for _ in 0..1000 {
            session.push_input(b"INCR n\r\n");
            let ticket = session.next(&host).unwrap().ticket;
            session.answer(ticket, b":1\r\n");
        }
        session.push_input(line.repeat(200).as_bytes());
        assert_eq!(std::iter::from_fn(|| session.next(&host).map(drop)).count(), in_flight, "{line}");
    }
}

#[test]
fn two_writes_that_return_data_are_in_flight_while_memory_is_short() {
    let (clients, host) = (Clients::new(1, MemoryLimit::new(HELD_MAX)), proxy());
    let [mut other, mut session] = [(); 2].map(|()| open(&clients, Mode::Proxy));
    hold(&mut other, HELD_MAX / 2);
    session.push_input("GETDEL k\r\n".repeat(10).as_bytes());
    let mut count_sent = || std::iter::from_fn(|| session.next(&host).map(drop)).count();
    assert_eq!(count_sent(), 2);
    drop(other);
    assert_eq!(count_sent(), 8);
}
