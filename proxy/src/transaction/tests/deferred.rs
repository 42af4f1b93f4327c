//! Calls whose replies a script ignores.

use super::*;
use Command::{Commit, Hold, Try};

const DELETES: &str = "for _, key in ipairs(ARGV) do redis.call('del', key) end return 7";

#[test]
fn ignored_calls_share_one_round_of_holds_and_one_of_tries() {
    let (mut bench, output) = Bench::running(DELETES, "@5a @1a @5b @3a");
    assert_eq!(output, "Hold 1 #1, Hold 5 #1");
    assert_eq!(bench.answer_all(Hold, &[1, 5], GRANTED), "Try 1, Try 3, Try 5");
    assert_eq!(bench.try_of(5).1, format!("Del {}; Del {}", key(5, 'a'), key(5, 'b')));
}

#[test]
fn a_deferred_call_that_fails_stops_the_script_there() {
    for ending in ["return 1", "error('later')", "while true do end", "string.rep('x', 2^31 - 2)"] {
        let script = format!("redis.call('incr', KEYS[1]) redis.call('del', KEYS[1]) {ending}");
        let (mut bench, _) = Bench::running(&script, "");
        assert_eq!(bench.tried(3, "*2 -WRONGTYPE :1", &[]), "Release 3, Wait 3 #1", "{ending}");
        bench.answer(Hold, 3, GRANTED);
        assert_eq!(bench.try_of(3).1, format!("Incr {}", key(3, 'a')));
        assert_eq!(bench.tried(3, "*1 -WRONGTYPE", &[]), "Commit 3");
        assert!(bench.answer(Commit, 3, Committed).contains("WRONGTYPE"));
    }
}

#[test]
fn full_memory_is_judged_call_by_call() {
    let (mut bench, _) = Bench::running("redis.call('del', KEYS[1]) redis.call('incr', KEYS[1])", "");
    let refusal = StepAnswer::Error(b"-EXECABORT Transaction discarded because of: OOM no room\r\n");
    assert_eq!(bench.answer(Try, 3, refusal), "Release 3, Wait 3 #1");
    bench.answer(Hold, 3, GRANTED);
    assert!(!bench.try_of(3).0.is_admitted);
    bench.tried(3, "*1 :1", &[0]);
    assert!(bench.try_of(3).0.is_admitted);
}

#[test]
fn deferred_calls_are_bounded() {
    let (mut bench, mut output) = Bench::running("while true do redis.call('del', KEYS[1]) end", "");
    while output.is_empty() {
        output = bench.resume_paused();
    }
    assert_eq!(bench.try_of(3).1.matches("Del").count(), 4096);
}
