//! Long-running scripts. [`Group::resume`] runs only when a test calls it.

use super::*;
use crate::shard::machine::script::Budget;
use crate::shard::scripts::ScriptSettings;

const BUSY_TICKS: usize = 3 * ELECTION_TICKS_MAX;

fn trio() -> Trio {
    let mut trio = Trio::new();
    let settings = ScriptSettings {
        budget: Budget { units: 100_000, bytes: 1 << 20 },
        busy_ms: BUSY_TICKS as u64 * TICK_MS,
    };
    for group in &mut trio.groups {
        group.follow_script_settings(settings);
    }
    trio.settle();
    trio
}

#[test]
fn an_endless_script_ends_at_its_budget_and_its_leader_stays() {
    let mut trio = trio();
    trio.write(1, 1, &[b"redis.call('incr', 'n') while true do end", b"1", b"n"], Command::Eval);
    trio.settle();
    trio.read(1, 2, b"n");
    trio.write(1, 3, &[b"n"], Command::Incr);
    trio.tick(BUSY_TICKS - 1);
    assert!((1..=3).all(|id| trio.answers(id).is_empty()) && trio.groups.iter().all(Group::is_busy));
    trio.tick(1);
    trio.write(1, 4, &[b"n"], Command::Incr);
    assert!([2, 4].iter().all(|id| trio.answers(*id)[0].starts_with("Refused")));
    trio.ask(5, Command::ScriptKill, &[b"script"]);
    assert_eq!(trio.answers(5), ["*2\r\n:0\r\n:1"]);
    trio.work_off();
    assert!(trio.answers(1)[0].starts_with("-ERR script exceeded its budget"));
    trio.write(1, 6, &[b"n"], Command::Incr);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!([3, 6].map(|id| trio.answers(id)), [[":1"], [":2"]], "the script is undone");
    assert!(
        trio.groups.iter().all(|group| group.raft().term() == 1 && group.digest() == trio.groups[0].digest())
    );
}

#[test]
fn writes_wait_for_a_script_that_reads_until_it_is_killed() {
    let mut trio = trio();
    trio.ask(1, Command::EvalRo, &[b"while true do pcall(redis.call, 'get', 'n') end", b"1", b"n"]);
    trio.write(1, 2, &[b"n"], Command::Incr);
    trio.settle();
    trio.groups[0].resume(&mut trio.ports[0]).unwrap();
    assert!(trio.answers(2).is_empty());
    trio.ask(3, Command::ScriptKill, &[b"script"]);
    trio.work_off();
    trio.ask(4, Command::ScriptKill, &[b"script"]);
    assert!(trio.answers(1)[0].starts_with("-ERR Script killed by user"));
    assert_eq!([2, 3, 4].map(|id| trio.answers(id)), [[":1"], ["*2\r\n:1\r\n:0"], ["*2\r\n:0\r\n:0"]]);
}

#[test]
fn a_write_waits_for_a_script_that_is_below_the_busy_threshold() {
    let mut trio = trio();
    trio.write(1, 1, &[b"for i = 1, 80000 do end return 1", b"1", b"n"], Command::Eval);
    trio.settle();
    trio.tick(BUSY_TICKS / 2);
    assert!(trio.groups[0].running_script().is_some());
    trio.write(1, 2, &[b"n"], Command::Incr);
    trio.work_off();
    assert_eq!(trio.answers(2), [":1"]);
}

#[test]
fn a_row_of_scripts_reaches_the_busy_threshold_although_none_of_them_does() {
    let mut trio = trio();
    for id in [1, 2] {
        trio.write(1, id, &[b"for i = 1, 80000 do end return 1", b"1", b"n"], Command::Eval);
    }
    trio.settle();
    trio.tick(BUSY_TICKS / 2);
    while trio.answers(1).is_empty() || trio.groups[0].running_script().is_none() {
        trio.groups[0].resume(&mut trio.ports[0]).unwrap();
    }
    trio.tick(BUSY_TICKS / 2 + 1);
    trio.write(1, 3, &[b"n"], Command::Incr);
    assert!(trio.answers(3)[0].starts_with("Refused"));
}

#[test]
fn a_follower_that_is_still_in_a_script_sends_a_read_to_its_leader() {
    let mut trio = trio();
    trio.write(1, 1, &[b"for i = 1, 80000 do end return 1", b"1", b"n"], Command::Eval);
    trio.settle();
    while trio.answers(1).is_empty() {
        trio.groups[0].resume(&mut trio.ports[0]).unwrap();
    }
    trio.tick(2 * BUSY_TICKS);
    trio.read_as_replica(2, 2, b"n");
    trio.settle();
    assert_eq!(trio.answers(2), ["NotLeader(\"n1\")"]);
}
