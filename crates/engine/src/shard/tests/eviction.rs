//! Eviction under a memory limit.

mod budget;

use super::*;

#[test]
fn a_leader_makes_room_before_it_writes() {
    let mut trio = limited(Policy::AllKeysLru);
    trio.write(1, 1, &[b"hot", b"v"], Command::Set);
    for i in 0..2_000_u64 {
        // Keep several entries in flight, each with several writes.
        for j in 0..3 {
            trio.write(1, 2, &[format!("{i}-{j}").as_bytes(), &[b'v'; 60]], Command::Set);
            let now = trio.now;
            if j < 2 {
                trio.groups[0].propose(now, &mut trio.ports[0]);
            }
        }
        trio.settle();
        trio.ports.iter_mut().for_each(|p| p.replies.clear());
        if i % 5 == 0 {
            trio.tick(20);
            trio.read(1, 3, b"hot");
            trio.settle();
            assert_eq!(trio.answers(3), ["$1\r\nv"], "what is used is kept ({i})");
        }
        assert!(bytes(&trio)[0] <= 10_000, "{:?}", bytes(&trio));
    }
    trio.tick(20);
    assert_eq!(bytes(&trio)[1..], [bytes(&trio)[0]; 2]);
    assert!(bytes(&trio)[0] > 9_000, "{:?}", bytes(&trio));
    assert!(trio.groups.windows(2).all(|g| g[0].digest() == g[1].digest()));
    let evicted: Vec<u64> = trio.groups.iter().map(Group::evicted_keys).collect();
    assert!(evicted[0] > 5_500 && evicted[1..] == [0, 0], "only the leader counts: {evicted:?}");
}

#[test]
fn writes_of_many_keys_do_not_outrun_eviction() {
    for command in [Command::Exec, Command::MSet] {
        let mut trio = Trio::new();
        trio.groups.iter_mut().for_each(|group| group.seats.level = ringfort_wire::FEATURE_LEVEL);
        let limit =
            MemoryLimit { quota_bytes: 100_000, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
        trio.groups[0].follow_limit(&limit);
        trio.settle();
        for round in 0..8 {
            let keys: Vec<String> = (0..1000).map(|n| format!("{round}-{n}")).collect();
            let pairs: Vec<&[u8]> = keys.iter().flat_map(|key| [key.as_bytes(), b"v"]).collect();
            let mut sets = Vec::new();
            for pair in pairs.chunks(2) {
                ringfort_wire::transaction::put_command(&mut sets, |out| {
                    out.extend(body(Command::Set, pair))
                });
            }
            let args = if command == Command::Exec { vec![&[][..], &sets] } else { pairs };
            trio.write(1, 1, &args, command);
            trio.settle();
        }
        assert!((50_000..=100_000).contains(&bytes(&trio)[0]), "{command:?}: {:?}", bytes(&trio));
    }
}

#[test]
fn many_bits_of_a_new_bitmap_need_its_room_once() {
    let mut trio = Trio::new();
    trio.groups.iter_mut().for_each(|group| group.seats.level = ringfort_wire::FEATURE_LEVEL);
    let limit = MemoryLimit { quota_bytes: 100_000, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    trio.groups[0].follow_limit(&limit);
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
fn writes_that_were_queued_before_the_limit_count_as_well() {
    let mut trio = Trio::new();
    let limit = MemoryLimit { quota_bytes: 10_000, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    let batches = 2 * INFLIGHT_MAX;
    for i in 0..batches {
        if i == 2 {
            trio.groups[0].follow_limit(&limit);
        }
        trio.groups[0].queue.start_batch();
        // The last batch alone is larger than the limit.
        for j in 0..if i == batches - 1 { 90 } else { 10 } {
            trio.write(1, 1, &[format!("{i}-{j}").as_bytes(), &[b'v'; 200]], Command::Set);
        }
    }
    trio.settle();
    trio.tick(10);
    assert_eq!(trio.answers(1), vec!["+OK"; 10 * batches + 80]);
    assert!(bytes(&trio)[0] <= 10_000, "{:?}", bytes(&trio));
}

#[test]
fn a_lowered_limit_evicts_without_a_write() {
    let mut trio = limited(Policy::AllKeysRandom);
    for i in 0..90 {
        trio.write(1, 1, &[format!("{i}").as_bytes(), &[b'v'; 60]], Command::Set);
    }
    trio.settle();
    assert!(bytes(&trio)[0] > 8_000);
    let limit = MemoryLimit { quota_bytes: 1_000, policy: Policy::AllKeysRandom, ..MemoryLimit::default() };
    trio.groups[0].follow_limit(&limit);
    trio.settle();
    trio.groups[0].evict_excess();
    trio.settle();
    assert!(bytes(&trio)[0] <= 1_000, "{:?}", bytes(&trio));
    trio.groups[0].evict_excess();
    assert!(!trio.groups[0].has_proposable(), "nothing is left to do");
}

#[test]
fn keys_without_an_expiry_stay_and_writes_are_refused_when_only_they_are_left() {
    let mut trio = limited(Policy::VolatileLru);
    for i in 0..80 {
        let key = format!("{i}");
        let expiring: [&[u8]; 4] = [key.as_bytes(), &[b'v'; 100], b"EX", b"1000"];
        trio.write(1, 1, &expiring[..if i < 60 { 2 } else { 4 }], Command::Set);
        trio.settle();
    }
    assert!(bytes(&trio)[0] <= 10_000);
    trio.ports.iter_mut().for_each(|p| p.replies.clear());
    for i in 0..60 {
        trio.write(1, 2, &[format!("more-{i}").as_bytes(), &[b'v'; 100]], Command::Set);
        trio.settle();
    }
    let answers = trio.answers(2);
    assert_eq!(answers[0], "+OK", "there were keys that expire");
    assert!(answers[59].starts_with("-OOM command not allowed"), "{answers:?}");
    assert!(bytes(&trio)[0] < 10_150, "one write passed the limit: {:?}", bytes(&trio));
    trio.write(1, 3, &[b"0", b"1"], Command::Del);
    trio.settle();
    trio.write(1, 4, &[b"0", b"v"], Command::Set);
    trio.settle();
    assert_eq!((trio.answers(3), trio.answers(4)), (vec![":2"], vec!["+OK"]));
}

#[test]
fn a_new_leader_continues_to_evict() {
    let mut trio = limited(Policy::AllKeysLfu);
    for i in 0..300 {
        trio.write(1, 1, &[format!("{i}").as_bytes(), &[b'v'; 60]], Command::Set);
    }
    trio.cut = vec![1];
    trio.settle();
    trio.tick(2 * ELECTION_TICKS_MAX);
    let leader = (2..=3).find(|&r| trio.groups[r - 1].raft().is_leader()).unwrap();
    for i in 0..300 {
        trio.write(leader, 2, &[format!("n{i}").as_bytes(), &[b'v'; 60]], Command::Set);
        trio.settle();
    }
    trio.cut.clear();
    trio.tick(20);
    assert!(bytes(&trio).iter().all(|b| *b <= 10_000), "{:?}", bytes(&trio));
    assert!(trio.groups.windows(2).all(|g| g[0].digest() == g[1].digest()));
}

#[test]
fn a_key_that_is_written_all_the_time_is_evicted_as_well() {
    let mut trio = limited(Policy::AllKeysLru);
    for _ in 0..1_000 {
        for _ in 0..INFLIGHT_MAX + 2 {
            trio.write(1, 1, &[b"log", &[b'x'; 50]], Command::Append);
            let now = trio.now;
            trio.groups[0].propose(now, &mut trio.ports[0]);
        }
        trio.settle();
        assert!(bytes(&trio)[0] <= 11_000, "{:?}", bytes(&trio));
    }
}
