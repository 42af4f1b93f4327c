use super::cases::Prepared;
use super::replica::{CASE_MS, encode, rows};
use super::*;
use ringfort_engine::shard::machine::ReadOutcome;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, CommandSpec, Scope};
use ringfort_store::Task;

/// Whether a command needs a case. A container command is covered by its subcommands. Commands that run other commands
/// or manage scripts, and the steps of distributed transactions, are executed by the partition, not by the store.
/// `ExpireDue` and the commands of copied keys are charged only in a leader's `Try`, so no replicated result depends on their charge.
fn reaches_store(spec: &CommandSpec) -> bool {
    let command = spec.command;
    spec.scope != Scope::Connection
        && spec.subcommands.is_empty()
        && !command.is_script()
        && !matches!(command, Command::Renew | Command::Announce | Command::Seal | Command::Unseal)
        && !matches!(command, Command::ExpireDue | Command::ImportPlace | Command::Order | Command::RunShared)
        && !command.is_about_scripts()
        && !matches!(command, Command::Exec | Command::Watch | Command::PutBack | Command::Follow)
        && !(Command::Hold..=Command::Put).contains(&command)
}

#[test]
fn every_command_that_reaches_the_store_has_a_case() {
    let covered: OrderedSet<_> = Case::all().map(|case| case.spec.name).collect();
    let missing: OrderedSet<_> = rows()
        .filter(|spec| reaches_store(spec) && !covered.contains(spec.name))
        .map(|spec| spec.name)
        .collect();
    assert!(missing.is_empty(), "add cases for {missing:?} to crates/measure/work/cases.txt");
}

#[test]
fn charges_are_the_recorded_ones() {
    let (now, recorded) = (charges(), include_str!("../../work/charges.txt"));
    let changed: Vec<_> =
        now.lines().zip(recorded.lines()).filter(|(now, recorded)| now != recorded).collect();
    assert!(
        now == recorded,
        "the charges of a released feature level must not change; for a new case or level, run \
         `ringfort-measure --charges > crates/measure/work/charges.txt`. Now and recorded: {:#?}",
        &changed[..changed.len().min(10)]
    );
}

/// Starts reads that keep references to the values of a case's keys.
fn share(replica: &Replica, case: &Prepared) -> Vec<(ReadOutcome, Option<Task>)> {
    let reads =
        case.keys.iter().flat_map(|key| [Command::Get, Command::Dump].map(|read| encode(read, [key])));
    reads.map(|read| replica.machine.read_begin(CASE_MS, true, 0, &read, &mut Vec::new())).collect()
}

/// Replaces the replica's state with a restored snapshot of it, which changes the layout of its trees and hash tables.
fn restore(replica: &mut Replica) {
    let (mut bytes, mut restorer) = (Vec::new(), replica.machine.restorer());
    replica.machine.snapshot_begin();
    while !replica.machine.snapshot_next(usize::MAX, &mut bytes) {}
    restorer.push(&bytes).unwrap();
    replica.machine = restorer.finish().unwrap();
}

#[test]
fn every_replica_charges_the_same() {
    for shape in Shape::ALL {
        let mut data = Data::new(shape, Scale::QUICK);
        for case in Case::all() {
            let prepared = case.prepare(&mut data);
            let new = || Replica::with(prepared.level_max, &prepared.setup);
            let expected = new().run(&prepared, usize::MAX);
            let context = format!("{}, on {shape:?}", case.line);
            let reply = expected.reply.escape_ascii();
            assert!(case.may_be_refused || !expected.reply.starts_with(b"-"), "{context}: {reply}");

            assert_eq!(new().run(&prepared, 1).charge, expected.charge, "{context}, in slices of one step");

            let mut restored = new();
            restore(&mut restored);
            assert_eq!(
                restored.run(&prepared, SLICE_STEPS).charge,
                expected.charge,
                "{context}, after a restore"
            );

            let mut shared = new();
            let _readers = share(&shared, &prepared);
            assert_eq!(
                shared.run(&prepared, SLICE_STEPS).charge,
                expected.charge,
                "{context}, beside a reader"
            );
        }
    }
}
