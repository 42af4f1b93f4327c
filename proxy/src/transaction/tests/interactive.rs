//! Scripts, and commands whose keys lie in several holds.

use super::*;
use ringfort_resp::commands;
use ringfort_session::OwnedCommand;
use ringfort_wire::distributed::TryOptions;
use ringfort_wire::transaction::Commands;

/// Increments each key of ARGV in turn, and waits for each reply.
const INCREMENTS: &str = "for _, key in ipairs(ARGV) do local _ = redis.call('incr', key) end return 7";

impl Bench {
    /// Begins a command as if a session had handed it on. `script` comes before the other arguments.
    pub(super) fn begin_command(&mut self, name: &str, script: Option<&str>, args: &str) -> String {
        let clients = Clients::new(1, Default::default());
        let mut session =
            Session::new(Mode::Proxy, clients.accept(1).unwrap(), &Address::default(), clients.worker(0));
        session.push_input(b"GET k\r\n");
        let (ticket, mut body) = (session.next(&self.host).unwrap().ticket, Vec::new());
        let args: Vec<_> =
            script.map(str::to_owned).into_iter().chain(args.split(' ').map(with_keys)).collect();
        let command = commands::lookup(name.as_bytes()).unwrap().command;
        CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
        let owned = OwnedCommand::decode(self.host.map().unwrap().implied_tags(), body, ticket).unwrap();
        self.coordinator.begin(1, &owned.command(), self.host.map().unwrap(), self.now_us);
        self.output()
    }

    /// A script whose only declared key is in partition 3, after the answer to its first hold.
    pub(super) fn running(script: &str, args: &str) -> (Self, String) {
        let mut bench = Self::new();
        assert_eq!(
            bench.begin_command("eval", Some(script), format!("1 @3a {args}").trim_end()),
            "Wait 3 #1"
        );
        let output = bench.answer(Command::Hold, 3, GRANTED);
        (bench, output)
    }

    /// The options and the commands of a partition's unanswered `Try`.
    pub(super) fn try_of(&self, partition: u16) -> (TryOptions, String) {
        let Step::Try { options, exec, .. } = self.step(Command::Try, partition) else { unreachable!() };
        let [_, commands] = CommandBody::decode(exec).unwrap().two_args().unwrap();
        (options, Commands(commands).map(shown).collect::<Vec<_>>().join("; "))
    }

    fn hold_of(&self, partition: u16) -> (usize, u64) {
        let Step::Hold { slots, growth, .. } = self.step(Command::Hold, partition) else { unreachable!() };
        (slots.len(), growth)
    }

    pub(super) fn resume_paused(&mut self) -> String {
        self.coordinator.resume_paused(self.now_us);
        self.output()
    }
}

fn shown_writes(writes: Writes<'_>) -> Vec<String> {
    let command = |write: Write<'_>| match write.source {
        WriteSource::Command(command) => shown(command),
        source => panic!("a Run has {source:?}"),
    };
    writes.map(command).collect()
}

#[test]
fn a_move_commits_its_pop_and_its_push_together() {
    let (mut bench, source, destination) = (Bench::new(), key(2, 'a'), key(1, 'a'));
    assert_eq!(bench.begin_command("lmove", None, "@2a @1a LEFT RIGHT"), "Hold 1 #1, Hold 2 #1");
    assert_eq!(bench.answer_all(Command::Hold, &[1, 2], GRANTED), "Try 1, Try 2");
    bench.tried(1, "*1 :0", &[]);
    assert_eq!(bench.tried(2, "*1 $1 x", &[]), "Try 1, Try 2");
    bench.tried(1, "*1 :1", &[0]);
    assert_eq!(bench.tried(2, "*1 $1 x", &[0]), "Commit 1");
    let Step::Commit { writes, mut decision, .. } = bench.step(Command::Commit, 1) else { unreachable!() };
    assert_eq!(shown_writes(writes), [format!("RPush {destination} x")]);
    assert_eq!(shown_writes(decision.next().unwrap().1), [format!("LPop {source}")]);
    assert_eq!(bench.answer(Command::Commit, 1, Committed), "Run 2");
    assert_eq!(bench.answer(Command::Run, 2, Done), "$1 x");
}

#[test]
fn a_move_whose_push_fails_keeps_its_element() {
    let mut bench = Bench::new();
    bench.begin_command("rpoplpush", None, "@2a @1a");
    bench.answer_all(Command::Hold, &[1, 2], GRANTED);
    bench.tried(1, "*1 :0", &[]);
    bench.tried(2, "*1 $1 x", &[]);
    bench.tried(2, "*1 $1 x", &[0]);
    let refusal = StepAnswer::Error(b"-EXECABORT Transaction discarded because of: OOM no room\r\n");
    assert_eq!(bench.answer(Command::Try, 1, refusal), "Release 1, Release 2, -OOM no room");
}

#[test]
fn a_script_can_catch_full_memory_only_if_nothing_of_its_command_was_kept() {
    let refusal = StepAnswer::Error(b"-EXECABORT Transaction discarded because of: OOM no room\r\n");
    let (mut bench, _) = Bench::running("return redis.pcall('incr', KEYS[1]).err", "");
    assert_eq!(bench.answer(Command::Try, 3, refusal), "Commit 3");
    assert_eq!(bench.answer(Command::Commit, 3, Committed), "$11 OOM no room");
    for (destination, key) in [(1, "@1a"), (5, "@5a")] {
        let (mut bench, _) = Bench::running("redis.pcall('rpoplpush', KEYS[1], ARGV[1])", key);
        bench.answer(Command::Hold, destination, GRANTED);
        bench.tried(destination, "*1 :0", &[]);
        bench.tried(3, "*1 $1 x", &[]);
        bench.tried(3, "*1 $1 x", &[0]);
        let expected = format!("Release 3, Release {destination}, -OOM no room");
        assert_eq!(bench.answer(Command::Try, destination, refusal), expected);
    }
}

#[test]
fn a_pop_takes_two_rounds_however_many_keys_are_missing() {
    let mut bench = Bench::new();
    bench.begin_command("blmpop", None, "0 3 @2a @1a @2b LEFT COUNT 2");
    bench.answer_all(Command::Hold, &[1, 2], GRANTED);
    bench.tried(1, "*1 :0", &[]);
    assert_eq!(bench.tried(2, "*2 :0 :1", &[]), "Try 2");
    assert_eq!(bench.try_of(2).1, format!("BLMPop 0 1 {} LEFT COUNT 2", key(2, 'b')));
}

#[test]
fn the_replies_of_all_holds_of_a_partition_count_together() {
    let (mut bench, _) = Bench::running("redis.call('mget', KEYS[1], ARGV[1])", "@3b");
    bench.answer(Command::Hold, 3, GRANTED);
    let reply = [&b"*1\r\n*1\r\n$135266304\r\n"[..], &vec![0; 129 << 20], b"\r\n"].concat();
    let tried = StepAnswer::Tried { reply: &reply, writes: Writes::new(&[]), work: 0 };
    assert_eq!(bench.answer(Command::Try, 3, tried), "Try 3");
    assert!(bench.answer(Command::Try, 3, tried).ends_with("the limit is 256 MiB of replies."));
}

#[test]
fn signs_of_life_go_on_while_large_replies_are_joined() {
    let mut bench = Bench::trying("MULTI;GET @1a;COPY @1a @2a;EXEC", &[1, 2]);
    let reply = [&b"*1\r\n$8388608\r\n"[..], &vec![0; 8 << 20], b"\r\n"].concat();
    let tried = StepAnswer::Tried { reply: &reply, writes: Writes::new(&[]), work: 0 };
    assert_eq!(bench.answer(Command::Try, 1, tried), "");
    assert_eq!(bench.wait(KEEP_ALIVE_US), "KeepAlive 1, KeepAlive 2");
    assert!(bench.resume_paused().starts_with("Try "));
}

#[test]
fn an_aborted_batch_with_large_replies_is_joined_in_slices() {
    let mut bench = Bench::trying("MULTI;GET @1a;GET @2a;EXEC", &[1, 2]);
    let reply = [&b"*1\r\n$8388608\r\n"[..], &vec![0; 8 << 20], b"\r\n"].concat();
    let tried = StepAnswer::Tried { reply: &reply, writes: Writes::new(&[]), work: 0 };
    assert_eq!(bench.answer_all(Command::Try, &[1, 2], tried), "Commit 1");
    bench.answer(Command::Commit, 1, Aborted);
    bench.answer_all(Command::Hold, &[1, 2], GRANTED);
    assert_eq!(bench.answer_all(Command::Try, &[1, 2], tried), "");
    assert_eq!([(); 2].map(|()| bench.resume_paused()), ["", "Commit 1"]);
}

#[test]
fn a_further_hold_waits_only_above_all_others() {
    let (mut bench, output) = Bench::running(INCREMENTS, "@5a @4a @5b");
    assert_eq!(output, "Wait 5 #1");
    for (partition, next) in [(5, "Hold 4 #1"), (4, "Hold 5 #2"), (5, "Commit 3")] {
        assert_eq!(bench.answer(Command::Hold, partition, GRANTED), format!("Try {partition}"));
        assert_eq!(bench.tried(partition, "*1 :1", &[0]), next);
    }
    assert_eq!(bench.answer(Command::Commit, 3, Committed), "Run 5, Run 4");
    let Step::Run { writes, .. } = bench.step(Command::Run, 5) else { unreachable!() };
    assert_eq!(shown_writes(writes), ['a', 'b'].map(|letter| format!("Incr {}", key(5, letter))));
    assert_eq!(bench.answer_all(Command::Run, &[4, 5], Done), ":7");
}

#[test]
fn a_busy_further_hold_starts_the_script_again_with_all_that_it_has_met() {
    let (mut bench, output) = Bench::running(INCREMENTS, "@3b @1a");
    assert_eq!(output, "Hold 3 #2");
    bench.answer(Command::Hold, 3, GRANTED);
    assert_eq!(bench.tried(3, "*1 :1", &[0]), "Hold 1 #1");
    assert_eq!(bench.answer(Command::Hold, 1, BUSY), "Release 3, Release 1, Hold 1 #1, Hold 3 #1");
    assert_eq!(bench.hold_of(3).0, 2);
}

#[test]
fn a_busy_further_hold_releases_the_earlier_one_of_its_partition() {
    let (mut bench, _) = Bench::running(INCREMENTS, "@3b");
    assert_eq!(bench.answer(Command::Hold, 3, BUSY), "Release 3, Wait 3 #1");
}

#[test]
fn a_further_hold_that_is_held_up_in_its_lane_closes_no_cycle() {
    let (mut bench, _) = Bench::running(INCREMENTS, "@1a");
    assert_eq!(bench.wait(OUT_OF_ORDER_US), "Release 3, Release 1, Wait 1 #1");
}

#[test]
fn each_try_names_its_hold_and_the_last_write_to_its_overlay() {
    let script = "local _ = redis.call('incr', KEYS[1]) redis.call('get', KEYS[1]) redis.call('get', ARGV[1]) redis.call('get', KEYS[1])";
    let (mut bench, _) = Bench::running(script, "@3b");
    let options = |number, hold, overlay| {
        TryOptions::new(number, hold, overlay).keeping_writes(true).admitted(number > 1)
    };
    assert_eq!(bench.try_of(3).0, options(1, 1, 0));
    bench.tried(3, "*1 :1", &[0]);
    assert_eq!(bench.try_of(3).0, options(2, 1, 1));
    bench.tried(3, "*1 $1 1", &[]);
    bench.answer(Command::Hold, 3, GRANTED);
    assert_eq!(bench.try_of(3).0, options(3, 2, 0));
    bench.tried(3, "*1 $-1", &[]);
    assert_eq!(bench.try_of(3).0, options(4, 1, 1));
    assert_eq!(bench.answer(Command::Try, 3, StepAnswer::Lost), "Release 3, Wait 3 #1");
}

#[test]
fn a_script_that_walks_through_a_partition_gets_all_its_slots() {
    let partitions = PartitionCount::new(PARTITIONS).unwrap();
    let keys = (0..).map(|n| format!("k{n}")).filter(|key| partitions.of(slot_of(key.as_bytes())).0 == 3);
    let (mut bench, _) = Bench::running(INCREMENTS, &keys.take(100).collect::<Vec<_>>().join(" "));
    let mut held = vec![1];
    while bench.unanswered[0].0.step != Command::Commit {
        if bench.unanswered[0].0.step == Command::Hold {
            held.push(bench.hold_of(3).0);
            bench.answer(Command::Hold, 3, GRANTED);
        }
        bench.tried(3, "*1 :1", &[0]);
    }
    assert_eq!((held.len(), held.iter().sum()), (33, 1024));
}

#[test]
fn keys_holds_every_slot_unless_its_pattern_has_a_hash_tag() {
    let script = "return #redis.call('keys', ARGV[1])";
    let (mut bench, output) = Bench::running(script, &format!("{{{}}}*", key(3, 'a')));
    assert_eq!(output, "Try 3");
    assert_eq!(bench.tried(3, "*1 *0", &[]), "Commit 3");
    let (mut bench, all) = (Bench::running(script, "{a*}").0, Vec::from_iter(0..PARTITIONS));
    assert!(all.iter().all(|partition| bench.hold_of(*partition).0 == 1024));
    bench.answer_all(Command::Hold, &all, GRANTED);
    all.iter().for_each(|partition| drop(bench.tried(*partition, "*1 *1 $1 k", &[])));
    bench.answer(Command::Commit, 0, Committed);
    assert_eq!(bench.answer_all(Command::Run, &all[1..], Done), ":16");
}

#[test]
fn a_long_script_pauses_and_is_ended_without_a_write() {
    let (mut bench, _) = Bench::running("redis.call('incr', KEYS[1]) while true do end", "");
    assert_eq!(bench.tried(3, "*1 :1", &[0]), "");
    assert_eq!(bench.resume_paused(), "");
    bench.clients.set_now(29_999_999);
    assert_eq!(bench.resume_paused(), "");
    bench.clients.set_now(30_000_000);
    let output = bench.resume_paused();
    assert!(
        output.starts_with("Release 3, -ERR a script or transaction over several slots took too long"),
        "{output}"
    );
    assert!(!bench.coordinator.has_paused());
}

#[test]
fn the_work_of_tries_counts_towards_the_budget() {
    let (mut bench, _) = Bench::running("redis.pcall('incr', KEYS[1]) return 1", "");
    let tried = StepAnswer::Tried { reply: b"*1\r\n:1\r\n", writes: Writes::new(&[]), work: 1 << 40 };
    let output = bench.answer(Command::Try, 3, tried);
    assert!(
        output.starts_with("Release 3, -ERR") && output.ends_with("the limit is the setting script-units."),
        "{output}"
    );
}

#[test]
fn a_scripts_own_error_commits_its_writes() {
    let (mut bench, _) = Bench::running("redis.call('incr', KEYS[1]) redis.call('mset', 'a', 1, 'b')", "");
    assert_eq!(bench.tried(3, "*1 :1", &[0]), "Commit 3");
    assert!(
        bench.answer(Command::Commit, 3, Committed).starts_with("-ERR wrong number of arguments for 'mset'")
    );
}

#[test]
fn only_a_count_that_is_used_is_asked_for() {
    let (mut bench, output) =
        Bench::running("redis.call('publish', 'a', 1) return redis.call('publish', 'b', 2) + 1", "");
    assert_eq!(output, "Question Publish b");
    bench.coordinator.answer_question(1, b":2\r\n", 0);
    assert_eq!(bench.output(), "NextSequenceNumbers 3");
    assert_eq!(bench.sequence_number(3), "Commit 3");
    assert!(bench.answer(Command::Commit, 3, Committed).ends_with(":3"));
}

#[test]
fn a_script_without_keys_that_needs_no_slot_commits_nowhere() {
    let mut bench = Bench::new();
    assert_eq!(bench.begin_command("eval", Some("return redis.call('ping')"), "0"), "");
    assert_eq!(bench.resume_paused(), "+PONG");
    assert!(bench.coordinator.is_idle());
}

#[test]
fn room_is_announced_in_growing_steps() {
    let (mut bench, _) = Bench::running(INCREMENTS, "@3a");
    let mut announced = Vec::new();
    for _ in 0..3 {
        bench.answer(Command::Try, 3, StepAnswer::NeedsRoom(announced.last().map_or(1000, |last| last + 1)));
        announced.push(bench.hold_of(3).1);
        bench.answer(Command::Hold, 3, GRANTED);
    }
    assert!(announced[0] > 1000 && announced.is_sorted_by(|a, b| 4 * a <= *b), "{announced:?}");
}

#[test]
fn a_batch_whose_script_crosses_slots_starts_again_command_by_command() {
    let mut bench = Bench::trying("MULTI;INCR @1a;EVAL return(1) 1 @2a;EXEC", &[1, 2]);
    assert_eq!(
        bench.answer(Command::Try, 2, StepAnswer::Elsewhere),
        "Release 1, Release 2, Hold 1 #1, Hold 2 #1"
    );
    assert_eq!(bench.answer_all(Command::Hold, &[1, 2], GRANTED), "Try 1");
    assert_eq!(bench.try_of(1).1, format!("Incr {}", key(1, 'a')));
}
