//! Collects the transactions of a source into *batches*, each of which the cluster executes as one transaction.
//!
//! A single command of the source counts as a transaction too. No transaction of the cluster may mix an unsharded database
//! with another, so each of those has its own batch, and the sharded databases share one.
//!
//! # Invariants
//! - A transaction of the source lies in one batch, or its databases are hidden before any part of it is executed.
//! - The changes of one database keep their order.

use ringfort_ordered::OrderedMap;
use ringfort_ring::UNSHARDED_DATABASES;
use ringfort_wire::following::databases_in;

use super::{Step, Write};

/// What the cluster must do for an [action](super::Action). Databases are those of the cluster, and a set of them has bit n
/// for database n.
#[derive(Debug)]
pub enum Change {
    /// Executes a command on keys.
    Write(Write),
    /// Empties a set of databases that [share a batch](sets_by_batch).
    Flush(u32),
    /// Removes the keys of one of several primaries from such a set.
    FlushPrimary(u32),
    /// Swaps two databases that share a batch.
    Swap(u8, u8),
    /// Executes FUNCTION with these arguments, its name first.
    Function(Vec<Vec<u8>>),
}

/// One change of a stream.
#[derive(Debug)]
pub struct Entry {
    /// The position of the change in the stream.
    pub step: Step,
    /// See [`StreamCommand::transaction`](super::StreamCommand::transaction).
    pub transaction: u64,
    /// What the cluster must do.
    pub change: Change,
}

/// One part of a [`plan`]. Each must be complete before the next one starts.
#[derive(Debug)]
pub enum Task<'a> {
    /// Makes a set of databases refuse reads until the end of the plan.
    Hide(u32),
    /// Executes changes as one transaction.
    Batch(Vec<&'a Entry>),
    /// Executes a change that no transaction can hold.
    Alone(&'a Entry),
}

/// Two batches that replace one.
#[derive(Debug)]
pub(crate) struct Halves<'a> {
    /// The entries before the cut, and those after it.
    pub batches: [&'a [&'a Entry]; 2],
    /// The databases to hide first, because the cut lies within a transaction of the source.
    pub hidden: u32,
}

/// Plans the execution of whole transactions.
pub fn plan(entries: &[Entry]) -> Vec<Task<'_>> {
    let mut tasks = Vec::new();
    let mut waiting = OrderedMap::<u64, Vec<&Entry>>::new();
    for transaction in entries.chunk_by(|one, next| one.transaction == next.transaction) {
        let are_apart = |pair: &[Entry]| {
            pair[0].change.batch().is_none() || pair[0].change.batch() != pair[1].change.batch()
        };
        if transaction.windows(2).any(are_apart) {
            tasks.push(Task::Hide(databases_of(transaction)));
        }
        for entry in transaction {
            if let Some(batch) = entry.change.batch() {
                waiting.entry(batch).or_default().push(entry);
            } else {
                tasks.extend(std::mem::take(&mut waiting).into_values().map(Task::Batch));
                tasks.push(Task::Alone(entry));
            }
        }
    }
    tasks.extend(waiting.into_values().map(Task::Batch));
    tasks
}

/// Cuts a batch that the cluster refuses near its middle, between two transactions of the source if it has several. `None`
/// if it has only one change.
pub(crate) fn halve<'a>(batch: &'a [&'a Entry]) -> Option<Halves<'a>> {
    let middle = Some(batch.len() / 2).filter(|middle| *middle != 0)?;
    let boundary = (1..batch.len())
        .filter(|at| batch[at - 1].transaction != batch[*at].transaction)
        .min_by_key(|at| at.abs_diff(middle));
    let hidden = if boundary.is_some() { 0 } else { databases_of(batch.iter().copied()) };
    Some(Halves { batches: batch.split_at(boundary.unwrap_or(middle)).into(), hidden })
}

/// Divides databases into the sets that share a batch.
pub(crate) fn sets_by_batch(databases: impl Iterator<Item = u8>) -> impl Iterator<Item = u32> {
    let mut sets = OrderedMap::<u64, u32>::new();
    databases.for_each(|database| *sets.entry(batch_of(database.into())).or_default() |= 1 << database);
    sets.into_values()
}

/// Names the batch of a database.
pub(crate) fn batch_of(database: u64) -> u64 {
    if UNSHARDED_DATABASES.contains(&(database as u8)) { database } else { 0 }
}

impl Change {
    /// The database that stores the change's [place](super::Place); `None` for a change of the functions.
    pub fn database(&self) -> Option<u64> {
        match self {
            Self::Write(write) => Some(write.database),
            _ => databases_in(self.databases()).next().map(u64::from),
        }
    }

    /// The set of all databases that change.
    pub fn databases(&self) -> u32 {
        match self {
            Self::Write(write) => 1 << write.database | write.target().map_or(0, |target| 1 << target),
            Self::Flush(databases) | Self::FlushPrimary(databases) => *databases,
            Self::Swap(one, other) => 1 << one | 1 << other,
            Self::Function(_) => 0,
        }
    }

    /// `None` if no transaction can hold the change.
    fn batch(&self) -> Option<u64> {
        match self {
            Self::Write(write) if !write.fits_a_request() || write.crosses_batches() => None,
            Self::FlushPrimary(_) => None,
            _ => self.database().map(batch_of),
        }
    }
}

impl Write {
    /// Whether this is a MOVE or COPY between two databases of the cluster that no command may use together.
    pub(crate) fn crosses_batches(&self) -> bool {
        self.target().is_some_and(|target| batch_of(target) != batch_of(self.database))
    }
}

fn databases_of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> u32 {
    entries.into_iter().fold(0, |set, entry| set | entry.change.databases())
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::{Action, Checkpoint, StreamReader};
    use super::*;

    /// The entries for inline commands, which are separated by semicolons.
    pub(in crate::import::core) fn entries(lines: &str) -> Vec<Entry> {
        let stream = format!("{lines}\n").replace(';', "\n");
        let mut entries = Vec::new();
        for command in StreamReader::new(Checkpoint::default()).read(stream.as_bytes(), 0).unwrap() {
            for action in command.actions {
                let change = match action {
                    Action::Write(write) => Change::Write(write),
                    Action::Flush(Some(database)) => Change::Flush(1 << database),
                    Action::Function(args) => Change::Function(args),
                    other => panic!("{other:?}"),
                };
                entries.push(Entry { step: Step::default(), transaction: command.transaction, change });
            }
        }
        entries
    }

    /// The first key of each change.
    fn keys(batch: &[&Entry]) -> String {
        let key = |entry: &&Entry| match &entry.change {
            Change::Write(write) => char::from(write.args[1][0]),
            _ => '*',
        };
        batch.iter().map(key).collect()
    }

    #[test]
    fn a_transaction_is_in_one_batch_or_hidden() {
        let table = "
            INCR a; MSET b 1 c 1; MULTI; FLUSHDB; SELECT 1; MOVE d 2; EXEC -> abc*d
            INCR a; SELECT 16; DEL b c; SELECT 0; INCR d -> ad, bc
            INCR a; MULTI; INCR b; SELECT 16; INCR c; EXEC -> hide 0x10001, ab, c
            INCR a; MOVE b 16; INCR c -> a, alone b, c
            MULTI; MOVE a 16; MOVE b 16; EXEC -> hide 0x10001, alone a, alone b
            SELECT 1; MULTI; INCR a; FUNCTION FLUSH; INCR b; EXEC -> hide 0x2, a, alone *, b";
        let shown = |task: &Task<'_>| match task {
            Task::Hide(databases) => format!("hide {databases:#x}"),
            Task::Batch(batch) => keys(batch),
            Task::Alone(entry) => format!("alone {}", keys(&[entry])),
        };
        for (sent, expected) in table.trim().lines().map(|line| line.split_once("->").unwrap()) {
            let tasks: Vec<String> = plan(&entries(sent)).iter().map(shown).collect();
            assert_eq!(tasks.join(", "), expected.trim(), "{sent}");
        }
    }

    #[test]
    fn only_a_lone_transaction_is_cut_and_then_hidden() {
        let halves = |lines: &str| {
            let entries = entries(lines);
            let batch: Vec<&Entry> = entries.iter().collect();
            halve(&batch).map(|halves| format!("{} {}", halves.batches.map(keys).join(" "), halves.hidden))
        };
        assert_eq!(halves("INCR a; INCR b; DEL c d e f g").unwrap(), "ab cdefg 0");
        assert_eq!(halves("MULTI; DEL a b; SELECT 2; DEL c d; EXEC").unwrap(), "ab cd 5");
        assert_eq!(halves("INCR a"), None);
    }
}
