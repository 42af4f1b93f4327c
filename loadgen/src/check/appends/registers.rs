//! Lets [`crate::serial`] judge strings that all clients overwrite, although it knows only lists.
//!
//! A *register* is one key for SET and GET, or a few keys in different slots for MSET and MGET. Each write has a value of its
//! own, and counts as the only append to a list of its own. A read shows the list of the value that it has found. It also shows
//! that the lists of all later writes were still empty, or it would have found one of their values.
//!
//! Nothing tells the order of two concurrent writes, except that the keys of one register must agree on it.

use crate::serial::{Operation, Outcome, Step};

/// The keys of each register.
pub(super) const REGISTERS: [&[&str]; 4] = [&["x"], &["y"], &["z"], &["p", "q", "r", "s"]];
/// The value that stands for keys which do not exist.
pub(super) const ABSENT: u64 = 0;

/// The step of a write of `value`.
pub(super) fn write(register: usize, value: u64) -> Step {
    Step::Append { key: list_name(register, value), value, length: Some(1) }
}

/// The step of a read that has found `value`.
pub(super) fn read(register: usize, value: u64) -> Step {
    Step::Read { key: list_name(register, value), values: Vec::from_iter((value != ABSENT).then_some(value)) }
}

/// The name of a register in a description.
pub(super) fn name(register: usize) -> String {
    REGISTERS[register].join(",")
}

/// Adds to each read of a register the later writes that it has not seen. A register's command must be an operation by itself.
pub(super) fn add_unseen_writes(history: &mut [Operation]) {
    let on_registers =
        || history.iter().enumerate().filter_map(|(i, op)| Some((i, register_of(op)?, &op.steps[0])));
    let writes: Vec<_> = on_registers().filter(|(.., step)| matches!(step, Step::Append { .. })).collect();
    let mut unseen = Vec::new();
    for (reader, register, step) in on_registers() {
        let (Step::Read { key, .. }, Outcome::Done(read_at)) = (step, history[reader].outcome) else {
            continue;
        };
        let found = writes.iter().find(|(.., write)| write.key() == key).map(|(writer, ..)| *writer);
        for &(writer, _, write) in writes.iter().filter(|(_, written, _)| *written == register) {
            // Real time alone puts the read before a write that was sent after its reply.
            let is_relevant =
                matches!(history[writer].outcome, Outcome::Done(_)) && history[writer].invoked <= read_at;
            if is_relevant && found.is_none_or(|found| precedes(history, found, writer)) {
                unseen.push((reader, Step::Read { key: write.key().to_owned(), values: Vec::new() }));
            }
        }
    }
    for (reader, step) in unseen {
        history[reader].steps.push(step);
    }
}

/// Whether real time or a pipeline puts one operation before another.
fn precedes(history: &[Operation], first: usize, second: usize) -> bool {
    let (one, other) = (&history[first], &history[second]);
    matches!(one.outcome, Outcome::Done(at) if at < other.invoked)
        || first < second && one.pipeline.is_some() && one.pipeline == other.pipeline
}

fn list_name(register: usize, value: u64) -> String {
    format!("{}={value}", name(register))
}

fn register_of(operation: &Operation) -> Option<&str> {
    Some(operation.steps.first()?.key().split_once('=')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serial::{Anomaly, check};

    fn done(invoked: u64, answered: u64, step: Step) -> Operation {
        Operation::new(invoked, Outcome::Done(answered), vec![step])
    }

    fn anomalies(mut history: Vec<Operation>) -> Vec<Anomaly> {
        add_unseen_writes(&mut history);
        check(&history).iter().map(|violation| violation.anomaly).collect()
    }

    #[test]
    fn a_read_finds_the_last_write_or_a_concurrent_one() {
        let read_after = |second_sent, found| {
            anomalies(vec![
                done(0, 2, write(0, 1)),
                done(second_sent, 4, write(0, 2)),
                done(5, 6, read(0, found)),
            ])
        };
        assert_eq!([read_after(3, 2), read_after(1, 1), read_after(1, 2)], [[]; 3]);
        assert_eq!(read_after(3, 1), [Anomaly::LostAppend]);
        assert_eq!(read_after(3, ABSENT), [Anomaly::LostAppend; 2]);
        assert!(read_after(3, 9).contains(&Anomaly::Garbage));
    }

    #[test]
    fn a_pipeline_of_reads_must_not_see_the_second_write_of_another_without_the_first() {
        let reads = |y, x| {
            let writes = [write(0, 1), write(1, 2)].map(|step| done(0, 9, step).in_pipeline(1));
            anomalies([writes, [read(1, y), read(0, x)].map(|step| done(0, 9, step).in_pipeline(2))].concat())
        };
        assert_eq!([reads(ABSENT, ABSENT), reads(ABSENT, 1), reads(2, 1)], [[]; 3]);
        assert_eq!(reads(2, ABSENT), [Anomaly::Cycle]);
    }

    #[test]
    fn a_write_with_an_unknown_outcome_may_be_missed_or_come_late() {
        let unknown = Operation::new(0, Outcome::Unknown, vec![write(0, 1)]);
        let reads = [done(1, 2, read(0, ABSENT)), done(5, 6, read(0, 2)), done(7, 8, read(0, 1))];
        assert_eq!(anomalies([&[unknown, done(3, 4, write(0, 2))], &reads[..]].concat()), []);
    }
}
