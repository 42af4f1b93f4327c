//! Tests that a leader answers all reads of a connection, in their order, whatever each of them has to wait for.

use super::*;
use ringfort_testing::{Rng, repetitions};
use std::cell::Cell;

/// A little longer than a lease, and shorter than an election timeout.
const SUSPENDED_US: u64 = 360_000;

/// The clock of a thread that is suspended after its first reading.
struct Suspended {
    start_us: u64,
    is_read: Cell<bool>,
}

impl Clock for Suspended {
    fn now(&self) -> Now {
        at(self.start_us + if self.is_read.replace(true) { SUSPENDED_US } else { 0 })
    }
}

/// A leader with a lease, and the session of its proxy.
struct Proxied {
    leader: Leader,
    session: u64,
    last_seq: u64,
}

impl Proxied {
    fn new() -> Self {
        let mut leader = Leader::new(&sample_map());
        let (session, large) = (leader.open_session("k"), "v".repeat(100_000));
        leader.set(&["{k}large", &large]);
        for list in [vec!["{k}wide", &large], [&["{k}long"][..], &["e"; 40_000]].concat()] {
            leader.submit(0, "k", RequestKind::Write, &encode(Command::RPush, &list));
        }
        leader.read(0, Command::Exists, &["k"]);
        leader.run(10_000);
        leader.drain();
        Self { leader, session, last_seq: 0 }
    }

    fn send(&mut self, id: u64, kind: RequestKind, seq: u64, command: &[u8]) {
        let (partition, session) = (partition_of("k"), self.session);
        self.leader.send(&Request { id, partition, kind, session, seq, acked: 0, command });
    }

    /// Sends a write whose reply is ignored, and returns its seq.
    fn write(&mut self, args: &[&str]) -> u64 {
        self.last_seq += 1;
        self.send(0, RequestKind::Write, self.last_seq, &encode(Command::Set, args));
        self.last_seq
    }

    /// Sends a read that must see the write `seq`.
    fn read(&mut self, id: u64, seq: u64, command: Command, args: &[&str]) {
        self.send(id, RequestKind::Read, seq, &encode(command, args));
    }

    /// Runs a turn in which the lease ends between the execution of the reads and their replies.
    fn run_suspended_turn(&mut self) {
        let clock = Suspended { start_us: self.leader.cluster.now_us, is_read: Cell::new(false) };
        self.leader.node().turn(&clock).unwrap();
        self.leader.cluster.now_us += SUSPENDED_US;
    }

    /// The ids of all replies, once there are `count` of them or 5 s have passed.
    fn answered(&mut self, count: usize) -> Vec<u64> {
        for _ in 0..500 {
            if self.leader.replies.len() < count {
                self.leader.run(10_000);
                self.leader.drain();
            }
        }
        assert!(self.leader.replies.iter().all(|(_, reply)| reply != "refused" && reply != "busy"));
        self.leader.replies.iter().map(|(id, _)| *id).collect()
    }
}

#[test]
fn a_large_read_stays_behind_a_small_one_that_waits_for_the_same_write() {
    let mut proxied = Proxied::new();
    // The reply to another connection takes the link's room.
    proxied.read(id(2, 1), 0, Command::Get, &["{k}large"]);
    let seq = proxied.write(&["{k}other", "v"]);
    proxied.read(id(1, 2), seq, Command::Get, &["k"]);
    proxied.read(id(1, 3), seq, Command::MGet, &["k", "{k}large"]);
    proxied.leader.run(5_000);
    assert_eq!(proxied.answered(3), [id(1, 2), id(2, 1), id(1, 3)]);
}

#[test]
fn a_small_and_a_large_read_are_both_repeated_if_the_lease_ends_during_their_turn() {
    let mut proxied = Proxied::new();
    // The fast path cannot answer the first read, because it has no keys.
    proxied.leader.submit(id(1, 1), "k", RequestKind::Read, &encode(Command::DbSize, &[]));
    proxied.read(id(1, 2), 0, Command::Get, &["{k}large"]);
    proxied.run_suspended_turn();
    assert_eq!(proxied.leader.take_replies(), []);
    assert_eq!(proxied.answered(2), [id(1, 1), id(1, 2)]);
}

#[test]
fn random_pipelines_are_answered_in_their_order() {
    const READS: [(Command, &[&str]); 8] = [
        (Command::Get, &["k"]),
        (Command::StrLen, &["{k}large"]),
        (Command::Get, &["{k}brief"]),
        (Command::DbSize, &[]),
        (Command::Get, &["{k}large"]),
        (Command::MGet, &["k", "{k}large"]),
        // The size of this reply shows only when the read is executed.
        (Command::LRange, &["{k}wide", "0", "-1"]),
        // This read takes several turns.
        (Command::LPos, &["{k}long", "absent"]),
    ];
    for seed in 0..repetitions(120) {
        let (mut proxied, mut rng) = (Proxied::new(), Rng::new(seed));
        let (mut seqs, mut sent) = ([0; 3], Vec::new());
        for number in 1..=100 {
            let connection = rng.index(seqs.len());
            match rng.below(20) {
                0 | 1 => seqs[connection] = proxied.write(&["k", "v"]),
                2 => seqs[connection] = proxied.write(&["{k}brief", "v", "PX", "2"]),
                3..=5 => proxied.leader.run(rng.range(1, 3) * 1_000),
                6..=8 => proxied.leader.drain(),
                9 => {
                    proxied.run_suspended_turn();
                    proxied.leader.run(20_000);
                }
                _ => {
                    let ((command, args), id) =
                        (READS[rng.index(READS.len())], id(connection as u64 + 1, number));
                    proxied.read(id, seqs[connection], command, args);
                    sent.push(id);
                }
            }
        }
        let mut answered = proxied.answered(sent.len());
        answered.sort_by_key(|id| id >> CONNECTION_SHIFT);
        sent.sort_unstable();
        assert_eq!(answered, sent, "seed {seed}");
    }
}
