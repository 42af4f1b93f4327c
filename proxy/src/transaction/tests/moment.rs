//! An attempt judges expiry at the time of its latest grant.

use super::*;
use ringfort_wire::distributed::{moment_of, put_first_expiry, put_grant_time, put_removal};

const READS: &str =
    "local r = {} for i, key in ipairs(ARGV) do r[i] = redis.call('exists', key) end return r";
/// Reads the key that its first key names.
const FOLLOWS: &str = "return redis.call('get', redis.call('get', KEYS[1]))";

impl Bench {
    fn answer_encoded(&mut self, step: Command, partition: u16, answer: &[u8]) -> String {
        let (origin, _) = self.unanswered.remove(self.newest(step, partition));
        self.coordinator.answer(origin, Some(answer), self.now_us);
        self.output()
    }

    fn grant_at(&mut self, partition: u16, time_ms: u64) -> String {
        let mut answer = GRANTED.to_vec();
        put_grant_time(&mut answer, time_ms);
        self.answer_encoded(Command::Hold, partition, &answer)
    }

    /// Answers a `Try` of one read that has found a key with this expiry.
    fn found_alive(&mut self, partition: u16, reply: &str, expiry_ms: u64) -> String {
        let (mut answer, reply) = (Vec::new(), format!("*1\r\n{reply}\r\n"));
        put_first_expiry(&mut answer, expiry_ms);
        StepAnswer::Tried { reply: reply.as_bytes(), writes: Writes::new(&[]), work: 0 }.encode(&mut answer);
        self.answer_encoded(Command::Try, partition, &answer)
    }

    fn moment_in(&self, partition: u16) -> Option<u64> {
        let Step::Try { options, .. } = self.step(Command::Try, partition) else { unreachable!() };
        moment_of(options)
    }
}

#[test]
fn a_batch_is_tried_at_its_latest_grant() {
    let mut bench = Bench::new();
    bench.begin(PAIR);
    bench.grant_at(2, 900);
    assert_eq!(bench.grant_at(1, 100), "Try 1, Try 2");
    assert_eq!([1, 2].map(|partition| bench.moment_in(partition)), [Some(900); 2]);
    assert_eq!(Bench::trying(PAIR, &[1, 2]).moment_in(1), None, "no grant has told its time");
}

#[test]
fn a_script_starts_again_only_if_a_grant_passes_what_it_has_found_alive() {
    let mut bench = Bench::new();
    bench.begin_command("eval", Some(READS), "1 @1a @1a @2a @3a");
    bench.grant_at(1, 100);
    bench.found_alive(1, ":1", 200);
    assert_eq!(bench.grant_at(2, 199), "Try 2");
    assert_eq!(bench.moment_in(2), Some(199));
    bench.found_alive(2, ":1", 5000);
    assert_eq!(bench.grant_at(3, 200), "Release 1, Release 2, Release 3, Hold 1 #1, Hold 2 #1, Hold 3 #1");
}

#[test]
fn a_script_that_expiries_keep_ending_holds_every_slot() {
    let mut bench = Bench::new();
    bench.begin_command("eval", Some(FOLLOWS), "1 @1a");
    for next in 2..6 {
        for partition in 1..next {
            bench.grant_at(partition, 100);
        }
        let name = key(next, 'a');
        bench.found_alive(1, &format!("${}\r\n{name}", name.len()), 101);
        let holds = bench.grant_at(next, 101).matches("Hold").count();
        assert_eq!(holds, usize::from(if next < 5 { next } else { PARTITIONS }));
    }
}

#[test]
fn a_try_whose_writes_are_discarded_still_removes_what_was_due() {
    let (mut bench, mut removal) = (Bench::new(), Vec::new());
    bench.begin_command("msetnx", None, "@1a 1 @2a 2");
    bench.answer_all(Command::Hold, &[1, 2], GRANTED);
    put_removal(&mut removal, 0, key(1, 'a').as_bytes(), 100);
    let mut writes = removal.clone();
    Write::new(5, None, WriteSource::Offset(0)).encode(&mut writes);
    bench.answer(
        Command::Try,
        1,
        StepAnswer::Tried { reply: b"*1\r\n:1\r\n", writes: Writes::new(&writes), work: 0 },
    );
    assert_eq!(bench.tried(2, "*1 :0", &[]), "Commit 1");
    let Step::Commit { writes, .. } = bench.step(Command::Commit, 1) else { unreachable!() };
    assert_eq!(writes.as_bytes(), removal);
}
