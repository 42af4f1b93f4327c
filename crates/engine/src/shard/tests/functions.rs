//! Replication of function libraries from a leader's map to all replicas.

use super::*;
use crate::shard::functions::Allowance;
use crate::shard::machine::script::libraries::encode_after;
use ringfort_samples::{library, make, sample_map};
use ringfort_wire::functions::{Action, Functions};

/// A group and two versions of the libraries. The second replaces `a` and keeps `b`.
fn start() -> (Trio, [Functions; 2]) {
    let (trio, mut map) = (Trio::new(), sample_map());
    let versions = ["return 1", "return 2"].map(|body| {
        make(&mut map, Action::Replace, &[library("a", body), library("b", &format!("{:1000}return 0", ""))]);
        map.functions().clone()
    });
    (trio, versions)
}

/// Calls a function for a sender that knows version `known`, on a leader whose map has `own`. Returns the bytes of
/// libraries that this queues.
fn call(trio: &mut Trio, id: u64, name: &[u8], known: &Functions, own: &Functions) -> Option<usize> {
    let (args, mut allowance) = ([name, b"0", &known.version.to_le_bytes()], Allowance::default());
    trio.groups[0].provide_functions(&body(Command::FCall, &args), own, &mut allowance).ok()?;
    trio.write(1, id, &args, Command::FCall);
    Some(Allowance::default().0 - allowance.0)
}

#[test]
fn no_call_runs_older_code_than_its_sender_knows() {
    let (mut trio, [old, new]) = start();
    assert!(call(&mut trio, 1, b"a", &old, &old) > Some(1000));
    assert_eq!(call(&mut trio, 2, b"b", &old, &old), Some(0), "they are under way");
    trio.settle();
    assert_eq!(call(&mut trio, 3, b"a", &new, &old), None, "the leader's map is behind");
    assert!(matches!(call(&mut trio, 3, b"A", &new, &new), Some(1..1000)), "only what has changed");
    trio.write(1, 9, &[&encode_after(&old, 0)], Command::FunctionKeep);
    call(&mut trio, 4, b"a", &old, &old);
    call(&mut trio, 5, b"b", &new, &new);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!([1, 2, 3, 4, 5].map(|id| trio.answers(id)), [[":1"], [":0"], [":2"], [":2"], [":0"]]);

    let Machine::Partition(machine) = &mut trio.groups[1].cx.machine else { panic!("a partition") };
    let (mut restorer, mut bytes) = (machine.restorer(), Vec::new());
    machine.snapshot_begin();
    while !machine.snapshot_next(1 << 20, &mut bytes) {}
    restorer.push(&bytes).unwrap();
    let (restored, mut reply) = (restorer.finish().unwrap(), Vec::new());
    restored.read_as_replica(
        0,
        &body(Command::FCallRo, &[b"a", b"0", &new.version.to_le_bytes()]),
        &mut reply,
    );
    assert_eq!(reply, b":2\r\n");
    assert!(trio.groups.iter().all(|group| group.digest() == restored.digest()));
}

#[test]
fn a_call_whose_functions_cannot_be_logged_is_not_executed() {
    let (mut trio, [old, new]) = start();
    call(&mut trio, 1, b"a", &old, &old);
    let args = [&b"a"[..], b"0", &new.version.to_le_bytes()];
    let command = body(Command::FCallRo, &args);
    assert_eq!(trio.groups[0].provide_functions(&command, &new, &mut Allowance(0)), Err(Status::Busy));
    assert!(matches!(
        trio.groups[1].provide_functions(&command, &new, &mut Allowance(1)),
        Err(Status::NotLeader(_))
    ));
    trio.write(1, 2, &args, Command::FCall);
    trio.settle();
    assert!(trio.answers(2)[0].starts_with("-TRYAGAIN "));
}
