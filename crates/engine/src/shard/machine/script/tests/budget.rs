//! What scripts are charged, and the reduced budget after a script has exhausted its full one.

use super::*;

const EXCEEDED: &str = "-ERR script exceeded its budget";

/// A script that counts up to its argument.
const COUNT: &str = "for i = 1, ARGV[1] + 0 do end return 1";

fn count(script: &str, turns: u64) -> Vec<u8> {
    command(Command::Eval, &[script, "1", "k", &turns.to_string()])
}

/// A partition whose budget allows about 6,400 loop iterations, or 100 when it is reduced.
fn partition() -> Partition {
    let mut partition = Partition::new(2048);
    partition.write(&budget(6400, 1 << 20));
    partition
}

#[test]
fn a_search_in_a_list_is_charged_for_the_elements_that_it_passes() {
    let mut partition = Partition::new(2048);
    partition.check("for i = 1, 20000 do redis.call('rpush', 'k', 'job' .. i) end return 1 -> :1");
    partition.write(&budget(100_000, 1 << 20));
    partition.check(
        "for i = 1, 1000 do redis.call('lrem', 'k', 1, 'job' .. i) end return redis.call('llen', 'k') -> :19000
         for i = 1, 10 do redis.call('lpos', 'k', 'none') end return 1 -> :1
         for i = 1, 20 do redis.call('lpos', 'k', 'none') end return 1 -> -ERR script exceeded its budget",
    );
}

#[test]
fn the_expiry_of_a_large_string_is_as_cheap_as_any() {
    let mut partition = Partition::new(2048);
    partition.write(&command(Command::SetRange, &["k", "4000000", "x"]));
    partition.write(&budget(10_000, 1 << 20));
    partition.check(
        "for i = 1, 200 do redis.call('expire', 'k', 9) redis.call('persist', 'k') end return 1 -> :1",
    );
}

#[test]
fn heavy_commands_of_a_transaction_take_turns() {
    let mut partition = Partition::new(2048);
    partition.write(&command(Command::MSet, &["{k}a", &"ab".repeat(200), "{k}b", &"ba".repeat(200)]));
    partition.write(&command(Command::SetRange, &["k", "1000000", "x"]));
    for heavy in
        [command(Command::Lcs, &["{k}a", "{k}b", "len"]), command(Command::Copy, &["k", "{k}c", "replace"])]
    {
        partition.turns = 0;
        assert!(partition.write(&exec(&vec![heavy; 30])).starts_with("*30|:"));
        assert!(partition.turns >= 15, "{}", partition.turns);
    }
}

#[test]
fn a_script_that_exhausts_its_budget_gets_less_for_a_minute() {
    let mut partition = partition();
    assert_eq!(partition.write(&count(COUNT, 6000)), ":1");
    let first = partition.write(&count(COUNT, 7000));
    assert!(first.starts_with(EXCEEDED) && !first.contains("1/64"), "{first}");
    partition.machine.pass_through_snapshot();
    partition.now_ms += 59_999;
    let second = partition.write(&count(COUNT, 400));
    assert!(second.starts_with(EXCEEDED) && second.contains("1/64"), "{second}");
    let by_name = command(Command::EvalSha, &[&Sha::of(COUNT.as_bytes()).to_string(), "1", "k", "400"]);
    assert!(partition.write(&exec(&[by_name])).contains(&EXCEEDED[1..]));
    assert_eq!(partition.write(&count(COUNT, 50)), ":1");
    assert_eq!(partition.write(&count(&format!("{COUNT} -- another"), 6000)), ":1");
    partition.now_ms += 1;
    assert_eq!(partition.write(&count(COUNT, 6000)), ":1");
}

#[test]
fn a_changed_setting_gives_the_whole_budget_back() {
    let mut partition = partition();
    partition.write(&count(COUNT, 7000));
    partition.write(&budget(6400, 1 << 20));
    assert!(partition.write(&count(COUNT, 400)).starts_with(EXCEEDED), "the setting is the same");
    partition.write(&budget(8000, 1 << 20));
    assert_eq!(partition.write(&count(COUNT, 7000)), ":1");
}

#[test]
fn the_last_sixteen_scripts_are_remembered() {
    let mut partition = partition();
    let script = |n| format!("{COUNT} -- {n}");
    for n in 0..17 {
        partition.write(&count(&script(n), 7000));
    }
    let whole: Vec<_> = (0..17).filter(|n| partition.write(&count(&script(*n), 400)) == ":1").collect();
    assert_eq!(whole, [0]);
}

#[test]
fn a_read_that_exhausts_its_budget_is_remembered_by_its_replica_alone() {
    let mut partition = partition();
    let digest = partition.machine.digest();
    assert!(partition.read(&count(COUNT, 7000)).starts_with(EXCEEDED));
    assert!(partition.read(&count(COUNT, 400)).starts_with(EXCEEDED));
    assert_eq!(partition.machine.digest(), digest);
    assert_eq!(partition.write(&count(COUNT, 400)), ":1");
}

#[test]
fn a_suspended_run_reports_its_memory_from_the_start() {
    let mut partition = Partition::new(2048);
    partition.write(&command(Command::SetRange, &["k", "4000000", "x"]));
    let script = eval("local t = {} while true do t[#t + 1] = redis.call('get', 'k') end");
    let (_, task) = partition.machine.read_begin(partition.now_ms, false, 2048, &script, &mut Vec::new());
    let mut task = task.unwrap();
    partition.machine.resume(&mut task);
    let bytes = partition.machine.running_script().unwrap().bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert!((4_000_000..9_000_000).contains(&bytes), "{bytes}");
}
