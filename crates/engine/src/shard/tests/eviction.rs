//! Eviction under a memory limit.

mod budget;

use super::*;

#[test]
fn many_bits_of_a_new_bitmap_need_its_room_once() {
    let mut trio = Trio::new();
    trio.set_maxmemory(100_000, Policy::AllKeysLru);
    trio.write(1, 1, &[b"kept", b"v"], Command::Set);
    trio.settle();
    for offset in 80_000..80_020 {
        trio.write(1, 1, &[b"bits", offset.to_string().as_bytes(), b"1"], Command::SetBit);
    }
    trio.settle();
    assert!(10_000 < bytes(&trio)[0]);
    assert_eq!(trio.groups[0].evicted_keys(), 0);
}

#[test]
fn a_new_leader_continues_to_evict() {
    let mut trio = Trio::new();
    trio.set_maxmemory(10_000, Policy::AllKeysLfu);
    for i in 0..300 {
        trio.write(1, 1, &[format!("{i}").as_bytes(), &[b'v'; 60]], Command::Set);
        trio.tick(1);
    }
    trio.cut = vec![1];
    trio.settle();
    trio.tick(2 * ELECTION_TICKS_MAX);
    let leader = (2..=3).find(|&r| trio.groups[r - 1].raft().is_leader()).unwrap();
    for i in 0..300 {
        trio.write(leader, 2, &[format!("n{i}").as_bytes(), &[b'v'; 60]], Command::Set);
        trio.tick(1);
    }
    trio.cut.clear();
    trio.tick(20);
    assert!(bytes(&trio).iter().all(|b| *b <= 10_000), "{:?}", bytes(&trio));
    assert!(trio.groups.windows(2).all(|g| g[0].digest() == g[1].digest()));
}
