//! Recovery from a logged operation that crashes every replica.
//!
//! A running replica never skips anything, since another replica may have executed it. A replica for which an operator
//! has recorded a [`Skip`] is quarantined when it starts. If that leaves no majority, the group [is
//! recovered](ringfort_cluster::meta::recover): one replica applies its log without the operation, and the others copy the result.

use super::machine::PartitionMachine;
use core::cell::Cell;
use core::fmt;
use core::str::FromStr;
use ringfort_wire::GroupId;
use ringfort_wire::distributed::{Step, Writes};
use ringfort_wire::entry::{Entry, EntryBuilder, OPS_MAX, Op, OpKind};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// An entry of a log, or one of its operations: `INDEX` or `INDEX:POSITION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The index of the entry.
    pub index: u64,
    pub(crate) position: Option<usize>,
}

/// An entry or operation that one replica must skip. Replica ids are never reused, so the record lapses with the
/// replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// The replica's id.
    pub replica: u64,
    /// The entry or operation.
    pub place: LogPosition,
}

thread_local! {
    /// The entry and operation that this thread is applying, for the crash message. The meta group means no entry, and
    /// [`OPS_MAX`] no operation.
    static ENTRY: Cell<(GroupId, u64)> = const { Cell::new((GroupId::META, 0)) };
    static POSITION: Cell<usize> = const { Cell::new(OPS_MAX) };
}

/// Runs `apply` with the entry recorded, so that an error, or [`advice`] during a panic, can explain how to skip it.
#[inline]
pub(crate) fn applying<E: fmt::Display>(
    group: GroupId,
    index: u64,
    apply: impl FnOnce() -> Result<(), E>,
) -> Result<(), String> {
    ENTRY.set((group, index));
    POSITION.set(OPS_MAX);
    let applied = apply()
        .map_err(|error| format!("{error}; {}", advice("--config FILE --data-dir DIR").unwrap_or_default()));
    ENTRY.set((GroupId::META, 0));
    applied
}

/// Records the position of the operation that is about to be applied.
#[inline]
pub(super) fn reach(position: usize) {
    POSITION.set(position);
}

/// Records the place of a write that is about to be executed after it has waited, perhaps since an earlier entry.
pub(super) fn reach_in(index: u64, position: usize) {
    ENTRY.set((ENTRY.get().0, index));
    POSITION.set(position);
}

/// Instructions for skipping the entry that this thread is applying, if any. `flags` are the options that locate the
/// node's files.
#[cold]
pub fn advice(flags: &str) -> Option<String> {
    let (group, index) = ENTRY.get();
    let (partition, place) = (
        group.partition()?.0,
        LogPosition { index, position: Some(POSITION.get()).filter(|at| *at < OPS_MAX) },
    );
    Some(format!(
        "entry {index} of partition {partition} has stopped this node. If it stops the other replicas too, run for each of their \
         nodes: ringfort recover {flags} --partition {partition} --skip {place}"
    ))
}

/// Returns the entry with the replica's skipped operations replaced by `Skip`. The other operations keep their
/// positions and seeds. A session continues after a skipped write, and a resent copy of that write is not executed.
pub(crate) fn without<'a>(skips: &[Skip], replica: u64, index: u64, bytes: &'a [u8]) -> Cow<'a, [u8]> {
    let is_skipped = |position| skips.contains(&Skip { replica, place: LogPosition { index, position } });
    if !skips.iter().any(|skip| (skip.replica, skip.place.index) == (replica, index)) {
        return bytes.into();
    }
    // An entry that cannot be decoded can only be skipped as a whole.
    let entry = Entry::decode(bytes).ok().filter(|entry| entry.ops().all(|op| op.is_ok()));
    let Some(entry) = entry.filter(|entry| (1..=OPS_MAX).contains(&entry.ops().count())) else {
        return Cow::Borrowed(if is_skipped(None) { &[] } else { bytes });
    };
    let mut builder = EntryBuilder::default();
    for (position, op) in entry.ops().map_while(Result::ok).enumerate() {
        if is_skipped(None) || is_skipped(Some(position)) {
            ringfort_net::event!(
                WARN,
                replica,
                index,
                position,
                "an operation is skipped, as `ringfort recover` has asked"
            );
            match without_writes(op.body) {
                Some(step) => builder.push(&Op { body: &step, ..op }),
                None => builder.push(&Op { kind: OpKind::Skip, body: &[], ..op }),
            }
        } else {
            builder.push(&op);
        }
    }
    builder.finish(entry.feature_level, entry.log_time_ms, entry.seed).into()
}

/// The `Commit`, `Run` or `Share` of a transaction without this partition's writes; `None` for any other command. Such a step must
/// still free its slots, or a finisher would send the same writes again.
fn without_writes(command: &[u8]) -> Option<Vec<u8>> {
    let writes = Writes::new(&[]);
    match Step::decode(command).ok()? {
        Step::Commit { id, index, decision, .. } => {
            Some(Step::Commit { id, index, writes, decision }.encode())
        }
        Step::Run { id, .. } => Some(Step::Run { id, writes }.encode()),
        Step::Share { id, number, home, may_wait, known_fence, growth, seed, .. } => Some(
            Step::Share { id, number, home, may_wait, known_fence, growth, seed, commands: &[] }.encode(),
        ),
        _ => None,
    }
}

/// Drops the replica's skipped operations that still wait for a slot in `machine`, which was just restored from a snapshot.
pub(crate) fn drop_waiting(skips: &[Skip], replica: u64, machine: &mut PartitionMachine) {
    skips.iter().filter(|skip| skip.replica == replica).for_each(|skip| machine.skip_waiting(skip.place));
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.index)?;
        self.position.map_or(Ok(()), |position| write!(f, ":{position}"))
    }
}

impl FromStr for LogPosition {
    type Err = core::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once(':') {
            Some((index, position)) => {
                Self { index: index.parse()?, position: Some(position.parse::<u16>()?.into()) }
            }
            None => Self { index: text.parse()?, position: None },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_resp::{Command, Protocol};
    use ringfort_wire::request::{CommandBody, Status};

    fn skip(place: &str) -> [Skip; 1] {
        [Skip { replica: 7, place: place.parse().unwrap() }]
    }

    /// The key's value after a session appends a, b, c and a retry of b, and a client without a session appends d.
    fn value_after(place: &str, replica: u64) -> String {
        let mut builder = EntryBuilder::default();
        let op = Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: &[] };
        builder.push(&op);
        let command = |command: Command, args: &[&str]| {
            let mut body = Vec::new();
            CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
            body
        };
        for (seq, letter) in [(1, "a"), (2, "b"), (3, "c"), (2, "b"), (0, "d")] {
            let body = &command(Command::Append, &["k", letter]);
            builder.push(&Op { kind: OpKind::Command, session: u64::from(seq != 0) << 16, seq, body, ..op });
        }
        let (mut machine, mut reply) = (PartitionMachine::new(7360, 7679), Vec::new());
        machine
            .apply(
                1,
                &without(&skip(place), replica, 1, &builder.finish(ringfort_resp::level::NEWEST, 1, 1)),
                |_, _| (),
            )
            .unwrap();
        machine.read_as_replica(1, &command(Command::Get, &["k"]), &mut reply);
        String::from_utf8(reply).unwrap().lines().last().unwrap().to_owned()
    }

    #[test]
    fn only_the_named_operation_is_lost_and_its_retry_is_not_executed() {
        assert_eq!(
            ["1:2", "1:5", "1", "2:2"].map(|place| value_after(place, 7)),
            ["acd", "abc", "$-1", "abcd"]
        );
        assert_eq!(value_after("1:2", 8), "abcd");
    }

    #[test]
    fn an_entry_that_cannot_be_read_is_named_and_skipped_whole() {
        let mut machine = PartitionMachine::new(0, 0);
        let mut apply =
            |entry: &[u8]| applying(GroupId(4), 9, || machine.apply(9, entry, |_, _: Status<'_>| ()));
        assert!(apply(b"bad").unwrap_err().ends_with("--partition 3 --skip 9"));
        apply(&without(&skip("9"), 7, 9, b"bad")).unwrap();
        assert_eq!(advice(""), None);
    }
}
