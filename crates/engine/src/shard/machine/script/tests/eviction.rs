//! Loaded scripts make room for new ones.

use super::*;
use ringfort_resp::{Rules, level};

const STEADY: &str = "return 'steady'";

/// A script of about 1 MB, of which a partition holds eight.
fn large(n: usize) -> String {
    format!("return {n} --{}", "x".repeat(1_000_000))
}

/// What `ScriptCount` says of a script: whether the partition has it, and whether it counts as loaded.
fn count(partition: &mut Partition, script: &str) -> String {
    let reply = partition.read(&command(Command::ScriptCount, &[Sha::of(script.as_bytes()).hex()]));
    reply.split('|').skip(2).take(2).collect()
}

#[test]
fn a_load_evicts_the_scripts_that_the_log_used_least_recently() {
    let (mut partition, read_only) = (Partition::new(2048), "return 'read'");
    partition.write(&load(STEADY));
    partition.write(&load(read_only));
    for n in 0..9 {
        assert_eq!(partition.write(&load(&large(n))), "+OK");
        if n == 5 {
            assert_eq!(partition.write(&evalsha(STEADY)), "$6|steady");
            let digest = partition.machine.digest();
            assert_eq!(partition.read(&evalsha(read_only)), "$4|read");
            assert_eq!(partition.machine.digest(), digest, "a read is no use");
            assert_eq!([STEADY, read_only].map(|script| count(&mut partition, script)), [":1:1", ":1:0"]);
            partition.machine.pass_through_snapshot();
        }
    }
    assert_eq!(partition.write(&evalsha(STEADY)), "$6|steady");
    assert_eq!(count(&mut partition, read_only), ":0:0");
    assert_eq!(partition.machine.scripts_kept()[0], 8);
}

#[test]
fn a_transaction_does_not_run_without_an_evicted_script() {
    let mut partition = Partition::new(2048);
    let (incr, unknown) = (command(Command::Incr, &["k"]), format!("-{NO_SCRIPT}"));
    let transaction = exec(&[incr.clone(), evalsha(STEADY)]);
    assert_eq!(partition.write(&transaction), format!("*2|:1|{unknown}"), "Redis has no such script either");
    partition.write(&load(STEADY));
    (0..9).for_each(|n| assert_eq!(partition.write(&load(&large(n))), "+OK"));
    assert_eq!(partition.write(&transaction), unknown);
    assert_eq!(partition.write(&exec(&[incr, eval(STEADY), evalsha(STEADY)])), "*3|:2|$6|steady|$6|steady");
}

#[test]
fn earlier_levels_refuse_a_load_and_store_no_uses() {
    let (mut bodies, mut before, mut after) = (Bodies::default(), Vec::new(), Vec::new());
    let load = |n| bodies.load(Body::of(large(n).as_bytes()).unwrap(), Rules::at(level::SCRIPTS));
    assert_eq!((0..9).map(load).filter(Result::is_ok).count(), 8);
    bodies.encode(Rules::at(level::SCRIPTS), &mut before);
    // A replica that starts from a snapshot of that level must later evict what the others evict.
    let restored = Bodies::decode(Rules::at(level::SCRIPTS), &mut Reader::new(&before, "bodies")).unwrap();
    before.clear();
    bodies.encode(Rules::at(level::BOUNDS), &mut before);
    restored.encode(Rules::at(level::BOUNDS), &mut after);
    assert!(before == after);
}
