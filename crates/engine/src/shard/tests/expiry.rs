//! Deletion of expired keys under fast writers, and near the quota.

use super::*;

/// Keys in a full batch of these tests.
const BATCH: u64 = 64;
const QUOTA_BYTES: u64 = 200_000;

/// The ways in which a client gives many keys or fields an expiry.
#[derive(Debug, Clone, Copy)]
enum Writer {
    Pipeline,
    Transaction,
    Script,
    Fields,
}

const WRITERS: [Writer; 4] = [Writer::Pipeline, Writer::Transaction, Writer::Script, Writer::Fields];

impl Trio {
    fn with_small_batches(quota_bytes: u64, policy: Policy) -> Self {
        let mut trio = Self::new();
        for group in &mut trio.groups {
            group.cx.limits.turn_steps = BATCH as usize / 2;
        }
        trio.set_maxmemory(quota_bytes, policy);
        trio
    }

    /// Queues request 1, which stores `len` values of 100 bytes for one tick. `round` makes the names unique.
    fn write_expiring(&mut self, writer: Writer, round: u64, len: u64) {
        let names: Vec<String> = (0..len).map(|n| format!("{{k}}{round}-{n}")).collect();
        let (ttl, count) = (TICK_MS.to_string(), len.to_string());
        let (names, ttl, value) = (names.iter().map(String::as_bytes), ttl.as_bytes(), &[b'v'; 100][..]);
        match writer {
            Writer::Pipeline => {
                names.for_each(|key| self.write(1, 1, &[key, value, b"PX", ttl], Command::Set))
            }
            Writer::Transaction => {
                let mut sets = Vec::new();
                for key in names {
                    let set = body(Command::Set, &[key, value, b"PX", ttl]);
                    ringfort_wire::transaction::put_command(&mut sets, |out| out.extend(set));
                }
                self.write(1, 1, &[b"", &sets], Command::Exec);
            }
            Writer::Script => {
                let script =
                    b"for n = 1, ARGV[1] do redis.call('set', KEYS[1] .. n, ARGV[2], 'px', ARGV[3]) end";
                let prefix = format!("{{k}}{round}-");
                self.write(
                    1,
                    1,
                    &[script, b"1", prefix.as_bytes(), count.as_bytes(), value, ttl],
                    Command::Eval,
                );
            }
            Writer::Fields => {
                // The field without an expiry keeps the hash from being removed as a whole.
                self.write(1, 1, &[b"hash", b"lasting", b"v"], Command::HSet);
                let head = [b"hash", &b"PX"[..], ttl, b"FIELDS", count.as_bytes()];
                let args: Vec<&[u8]> = head.into_iter().chain(names.flat_map(|name| [name, value])).collect();
                self.write(1, 1, &args, Command::HSetEx);
            }
        }
    }

    /// One turn of the leader's worker, which allows one full batch. Returns whether the leader wanted it.
    fn expiry_turn(&mut self) -> bool {
        let is_wanted = self.groups[0].wants_expiry_batch();
        if is_wanted {
            self.groups[0].allow_expiry_batch();
        }
        self.work_off();
        is_wanted
    }

    fn finish_expiry(&mut self) {
        while self.expiry_turn() || self.groups[0].wants_expiry_batch() {}
    }

    fn expired(&self) -> u64 {
        let counters = self.groups[0].counters();
        counters.expired_keys + counters.expired_fields
    }
}

#[test]
fn full_batches_follow_one_another_without_waiting_for_a_tick() {
    for writer in WRITERS {
        let mut trio = Trio::with_small_batches(0, Policy::NoEviction);
        trio.write_expiring(writer, 0, 20 * BATCH);
        trio.work_off();
        trio.tick(1);
        trio.groups[0].expire(trio.now);
        trio.expiry_turn();
        assert!((1..=BATCH).contains(&trio.expired()), "{writer:?}: {}", trio.expired());
        trio.finish_expiry();
        assert_eq!(trio.expired(), 20 * BATCH, "{writer:?}");
        assert!(!trio.groups[0].has_work());
    }
}

#[test]
fn deletion_outruns_a_writer_that_adds_more_than_a_batch_in_each_turn() {
    const LEN: u64 = 3 * BATCH;
    for writer in WRITERS {
        let mut trio = Trio::with_small_batches(0, Policy::NoEviction);
        let mut rounds = 0;
        for _ in 0..100 {
            if trio.groups[0].cx.writes.queue.is_empty() {
                trio.write_expiring(writer, rounds, LEN);
                rounds += 1;
            }
            trio.groups[0].expire(trio.now);
            trio.expiry_turn();
            trio.tick(1);
            let stored = rounds * LEN - trio.expired();
            assert!(stored <= 4 * LEN, "{writer:?}: {stored} after {rounds} rounds");
        }
        assert!(rounds >= 10, "{writer:?}: the writer got only {rounds} turns");
    }
}

#[test]
fn writes_pass_a_backlog_of_expired_keys_while_they_fit_the_quota() {
    let mut trio = Trio::with_small_batches(QUOTA_BYTES, Policy::AllKeysLru);
    trio.write_expiring(Writer::Pipeline, 0, 1300);
    trio.tick(2);
    trio.write(1, 2, &[b"k", b"v", b"EX", b"100"], Command::Set);
    trio.settle();
    assert_eq!(trio.answers(2), ["+OK"]);
    assert!(trio.groups[0].wants_expiry_batch());
}

#[test]
fn expired_keys_go_before_a_write_is_refused_or_a_key_is_evicted() {
    for (_, policy) in Policy::ALL {
        for writer in WRITERS {
            let mut trio = Trio::with_small_batches(QUOTA_BYTES, policy);
            trio.write(1, 1, &[b"live", b"v", b"EX", b"1000"], Command::Set);
            // Nobody calls `expire`, so only the quota makes the leader delete. Each round adds about two fifths of it.
            for round in 0..6 {
                for part in 0..5 {
                    trio.write_expiring(writer, 5 * round + part, 100);
                }
                trio.expiry_turn();
                while !trio.groups[0].cx.writes.queue.is_empty() {
                    assert!(trio.expiry_turn(), "{policy:?} {writer:?}: the writes wait for nothing");
                }
                trio.tick(2);
            }
            let refused = trio.answers(1).into_iter().find(|answer| answer.contains("OOM"));
            assert_eq!((refused, trio.groups[0].evicted_keys()), (None, 0), "{policy:?} {writer:?}");
        }
    }
}

#[test]
fn a_full_partition_refuses_or_evicts_once_no_expired_key_is_left() {
    for policy in [Policy::NoEviction, Policy::VolatileTtl, Policy::AllKeysRandom] {
        let mut trio = Trio::with_small_batches(QUOTA_BYTES, policy);
        trio.write_expiring(Writer::Pipeline, 0, 1000);
        trio.tick(2);
        for n in 0..300 {
            trio.write(1, 2, &[n.to_string().as_bytes(), &[b'v'; 1000], b"EX", b"1000"], Command::Set);
        }
        for _ in 0..300 {
            trio.finish_expiry();
            trio.tick(1);
        }
        let (answers, evicted) = (trio.answers(2), trio.groups[0].evicted_keys());
        let refused = answers.iter().filter(|answer| answer.starts_with("-OOM")).count() as u64;
        assert_eq!((answers.len(), trio.expired()), (300, 1000), "{policy:?}");
        // Eviction also frees up to twice the headroom of 6 KiB.
        let most = if policy.evicts() { 122 } else { 110 };
        assert!((108..=most).contains(&(refused + evicted)), "{policy:?}: {refused} and {evicted}");
        assert_eq!(refused == 0, policy.evicts());
    }
}

#[test]
fn a_write_near_the_quota_waits_for_keys_that_expired_while_a_batch_was_in_flight() {
    let mut trio = Trio::with_small_batches(10_000, Policy::NoEviction);
    trio.write(1, 1, &[b"first", b"v", b"PX", b"10"], Command::Set);
    trio.write(1, 1, &[b"large", &[b'v'; 10_000], b"PX", b"30"], Command::Set);
    trio.settle();
    trio.tick(1);
    trio.cut = vec![2, 3];
    trio.groups[0].expire(trio.now);
    trio.settle();
    trio.tick(3);
    trio.write(1, 2, &[b"k", b"v"], Command::Set);
    trio.settle();
    trio.cut.clear();
    trio.tick(2 * HEARTBEAT_TICKS);
    trio.finish_expiry();
    assert_eq!(trio.answers(2), ["+OK"]);
}

#[test]
fn a_write_waits_for_large_values_that_expire_while_they_are_in_flight() {
    for policy in [Policy::NoEviction, Policy::AllKeysLru] {
        let mut trio = Trio::with_small_batches(10_000, policy);
        trio.write(1, 1, &[b"live", b"v"], Command::Set);
        trio.settle();
        trio.cut = vec![2, 3];
        for key in ["a", "b", "c"] {
            trio.write(1, 2, &[key.as_bytes(), &[b'v'; 4000], b"PX", b"1"], Command::Set);
            trio.settle();
            trio.tick(1);
        }
        trio.write(1, 2, &[b"last", b"v"], Command::Set);
        trio.settle();
        trio.cut.clear();
        trio.tick(2 * HEARTBEAT_TICKS);
        assert_eq!((trio.answers(2), trio.groups[0].evicted_keys()), (vec!["+OK"; 4], 0), "{policy:?}");
    }
}

#[test]
fn writes_that_wait_for_expiry_are_redirected_when_the_leader_steps_down() {
    let mut trio = Trio::with_small_batches(QUOTA_BYTES, Policy::NoEviction);
    trio.write_expiring(Writer::Pipeline, 0, 1300);
    trio.tick(2);
    trio.write(1, 2, &[b"k", &[b'v'; 50_000]], Command::Set);
    trio.tick(1);
    assert!(trio.groups[0].has_writes_behind_expiry());
    assert!(trio.groups[0].transfer(Some(2)));
    trio.tick(1);
    assert_eq!(trio.answers(2), ["NotLeader(\"n2\")"]);
    assert!(!trio.groups[0].wants_expiry_batch());
}
