//! Derives the order of the operations on one list, and finds the anomalies that this list alone shows.
//!
//! Every read must be a prefix of the longest one. Then a state of the list is identified by its length, and each
//! operation by the lengths before and after it.

use ringfort_ordered::{OrderedMap, sort};

use super::{Anomaly, Operation, Outcome, Step, Violation};

/// All that a history says about one list. Operations are given by their index in the history.
pub(super) struct Key<'a> {
    history: &'a [Operation],
    name: &'a str,
    /// The steps on this key, by operation.
    steps: OrderedMap<usize, Vec<&'a Step>>,
    /// The operation that appends each value.
    writers: OrderedMap<u64, usize>,
    /// The reads that were answered.
    reads: Vec<Read<'a>>,
}

#[derive(Clone, Copy)]
struct Read<'a> {
    operation: usize,
    completed: u64,
    values: &'a [u64],
}

/// The length of a list before and after an executed operation. They are equal if the operation only reads the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Access {
    pub(super) before: usize,
    pub(super) after: usize,
    pub(super) operation: usize,
}

/// The order of the executed operations on one list.
pub(super) struct Order<'a> {
    pub(super) key: &'a str,
    /// The operations whose position is known, in order. Readers of the same length are not ordered among themselves.
    pub(super) placed: Vec<Access>,
    /// Executed operations whose appends no reply shows.
    pub(super) unplaced: Vec<usize>,
    /// All appends up to this length are placed, so an unplaced one comes later.
    pub(super) known_length: usize,
}

/// Groups the steps of a history by key.
pub(super) fn index(history: &[Operation]) -> OrderedMap<&str, Key<'_>> {
    let mut keys = OrderedMap::new();
    for (index, operation) in history.iter().enumerate() {
        for step in &operation.steps {
            let key = keys.entry(step.key()).or_insert_with(|| Key {
                history,
                name: step.key(),
                steps: OrderedMap::new(),
                writers: OrderedMap::new(),
                reads: Vec::new(),
            });
            match (step, operation.completed()) {
                (Step::Append { value, .. }, _) => drop(key.writers.insert(*value, index)),
                (Step::Read { values, .. }, Some(completed)) => {
                    key.reads.push(Read { operation: index, completed, values });
                }
                (Step::Read { .. }, None) => continue,
            }
            key.steps.entry(index).or_default().push(step);
        }
    }
    keys
}

/// For each operation, the earliest time at which a read returned one of its appends. `None` if no read did.
pub(super) fn seen_at<'a>(
    history: &[Operation],
    keys: impl Iterator<Item = &'a Key<'a>>,
) -> Vec<Option<u64>> {
    let mut seen_at = vec![None; history.len()];
    for key in keys {
        let mut reads = key.reads.clone();
        sort::by_key(&mut reads, |read| read.completed);
        let mut length = 0;
        for read in reads {
            for writer in read.values.iter().skip(length).filter_map(|value| key.writers.get(value)) {
                let at: &mut u64 = seen_at[*writer].get_or_insert(read.completed);
                *at = read.completed.min(*at);
            }
            length = length.max(read.values.len());
        }
    }
    seen_at
}

impl<'a> Key<'a> {
    /// Orders the executed operations. `seen_at` is the result of [`seen_at`].
    ///
    /// # Errors
    /// The first anomaly of this key.
    pub(super) fn order(&self, seen_at: &[Option<u64>]) -> Result<Order<'a>, Violation> {
        let longest = self.reads.iter().max_by_key(|read| read.values.len()).copied();
        let positions = longest.map_or_else(|| Ok(OrderedMap::new()), |longest| self.positions(longest))?;
        let mut order = Order { key: self.name, placed: Vec::new(), unplaced: Vec::new(), known_length: 0 };
        for &operation in self.steps.keys() {
            let is_executed = match self.history[operation].outcome {
                Outcome::Done(_) => true,
                Outcome::NotExecuted => false,
                Outcome::Unknown => seen_at[operation].is_some(),
            };
            if !is_executed {
                continue;
            }
            let by_reads = || self.appends(operation).find_map(|value| positions.get(&value).copied());
            match self.length_before(operation)?.or_else(by_reads) {
                Some(before) => {
                    let after = before + self.appends(operation).count();
                    order.placed.push(Access { before, after, operation });
                }
                None => order.unplaced.push(operation),
            }
        }
        order.placed.sort_unstable();
        // Look for losses first: an append that is lost also leaves its position to another one.
        self.check_last_read(&order, seen_at)?;
        if let Some(longest) = longest {
            self.check_positions(&order, longest, &positions)?;
        }
        self.check_lengths(&order)?;
        for access in &order.placed {
            if access.before <= order.known_length {
                order.known_length = access.after;
            }
        }
        Ok(order)
    }

    /// Whether a read that was sent after this time has been answered.
    pub(super) fn is_read_after(&self, time: u64) -> bool {
        self.reads.iter().any(|read| time < self.history[read.operation].invoked)
    }

    /// Checks the values of the longest read, and that all other reads are its prefixes. Returns each value's index.
    fn positions(&self, longest: Read<'_>) -> Result<OrderedMap<u64, usize>, Violation> {
        let positions = self.check_values(longest)?;
        let Some(&other) = self.reads.iter().find(|read| !longest.values.starts_with(read.values)) else {
            return Ok(positions);
        };
        self.check_values(other)?;
        let same = other.values.iter().zip(longest.values).take_while(|(a, b)| a == b).count();
        let (a, b) = (other.values[same], longest.values[same]);
        let text = format!("one read has {a} at index {same}, and another has {b}");
        Err(self.violation(Anomaly::IncompatibleOrder, &text, &[other.operation, longest.operation]))
    }

    fn check_values(&self, read: Read<'_>) -> Result<OrderedMap<u64, usize>, Violation> {
        let mut positions = OrderedMap::new();
        for (position, &value) in read.values.iter().enumerate() {
            let Some(&writer) = self.writers.get(&value) else {
                let text = format!("a read shows {value}, which nobody appended");
                return Err(self.violation(Anomaly::Garbage, &text, &[read.operation]));
            };
            if self.history[writer].outcome == Outcome::NotExecuted {
                let text = format!("a read shows {value}, whose append was reported as not executed");
                return Err(self.violation(Anomaly::AbortedRead, &text, &[writer, read.operation]));
            }
            if positions.insert(value, position).is_some() {
                let text = format!("a read shows {value} twice");
                return Err(self.violation(Anomaly::Duplicate, &text, &[writer, read.operation]));
            }
        }
        Ok(positions)
    }

    /// The length of the list before an operation, according to its own replies. `None` if they do not tell.
    fn length_before(&self, operation: usize) -> Result<Option<usize>, Violation> {
        if self.history[operation].completed().is_none() {
            return Ok(None);
        }
        let (mut before, mut appended) = (None, Vec::new());
        for step in &self.steps[&operation] {
            let (length, has_own_appends) = match step {
                Step::Append { value, length, .. } => {
                    appended.push(*value);
                    let Some(length) = *length else { continue };
                    (length, length >= appended.len())
                }
                Step::Read { values, .. } => (values.len(), values.ends_with(&appended)),
            };
            if !has_own_appends || *before.get_or_insert(length - appended.len()) != length - appended.len() {
                let text = "the replies of one operation contradict each other";
                return Err(self.violation(Anomaly::Internal, text, &[operation]));
            }
            if length > self.writers.len() {
                let text = format!("the list has {length} values after {} appends", self.writers.len());
                return Err(self.violation(Anomaly::Garbage, &text, &[operation]));
            }
        }
        Ok(before)
    }

    /// Checks that the read which started last has every append that was known to be executed by then.
    fn check_last_read(&self, order: &Order<'_>, seen_at: &[Option<u64>]) -> Result<(), Violation> {
        let invoked = |read: &Read<'_>| self.history[read.operation].invoked;
        let Some(last) = self.reads.iter().max_by_key(|read| invoked(read)) else { return Ok(()) };
        let mut present = last.values.to_vec();
        present.sort_unstable();
        for operation in order.operations() {
            let known_at = [self.history[operation].completed(), seen_at[operation]];
            if !known_at.into_iter().flatten().any(|at| at < invoked(last)) {
                continue;
            }
            let missing = self.appends(operation).find(|value| present.binary_search(value).is_err());
            let Some(value) = missing else { continue };
            let was_read = self.reads.iter().any(|read| read.values.contains(&value));
            let (anomaly, why) = if seen_at[operation].is_some() && !was_read {
                (Anomaly::HalfApplied, "although another append of its transaction took effect")
            } else {
                (Anomaly::LostAppend, "which was appended before the read started")
            };
            let text = format!("the last read lacks {value}, {why}");
            return Err(self.violation(anomaly, &text, &[operation, last.operation]));
        }
        Ok(())
    }

    /// Checks that the longest read has each append where its operation was placed.
    fn check_positions(
        &self,
        order: &Order<'_>,
        longest: Read<'_>,
        positions: &OrderedMap<u64, usize>,
    ) -> Result<(), Violation> {
        for &Access { before, operation, .. } in &order.placed {
            for (position, value) in (before..).zip(self.appends(operation)) {
                let expected = (position < longest.values.len()).then_some(&position);
                if positions.get(&value) == expected {
                    continue;
                }
                let is_placed_by_replies = position == before && self.length_before(operation)?.is_some();
                let (anomaly, why) = if is_placed_by_replies {
                    (Anomaly::IncompatibleOrder, "the replies of its operation")
                } else {
                    (Anomaly::HalfApplied, "the other appends of its transaction")
                };
                let text = format!("{value} belongs at index {position} by {why}, but a read disagrees");
                return Err(self.violation(anomaly, &text, &[operation, longest.operation]));
            }
        }
        Ok(())
    }

    /// Checks that no operation starts between the lengths before and after another one.
    fn check_lengths(&self, order: &Order<'_>) -> Result<(), Violation> {
        let mut pairs = order.placed.iter().zip(order.placed.iter().skip(1));
        let Some((first, second)) = pairs.find(|(first, second)| second.before < first.after) else {
            return Ok(());
        };
        let (anomaly, text) = if first.before == second.before {
            (Anomaly::IncompatibleOrder, format!("two operations appended at index {}", first.before))
        } else {
            (Anomaly::HalfApplied, "an operation saw only some appends of a transaction".to_owned())
        };
        Err(self.violation(anomaly, &text, &[first.operation, second.operation]))
    }

    fn appends(&self, operation: usize) -> impl Iterator<Item = u64> {
        self.steps[&operation].iter().filter_map(|step| match step {
            Step::Append { value, .. } => Some(*value),
            Step::Read { .. } => None,
        })
    }

    fn violation(&self, anomaly: Anomaly, text: &str, operations: &[usize]) -> Violation {
        Violation::new(anomaly, format!("{}: {text}", self.name), self.history, operations)
    }
}

impl Order<'_> {
    /// The executed operations, in the order of the history.
    pub(super) fn operations(&self) -> Vec<usize> {
        let mut operations: Vec<_> = self.placed.iter().map(|access| access.operation).collect();
        operations.extend(&self.unplaced);
        operations.sort_unstable();
        operations
    }

    /// Says why operation `from` precedes `to` on this key, with Adya's name of the dependency.
    pub(super) fn explain(&self, from: usize, to: usize) -> String {
        let [from, to] = [from, to].map(|operation| {
            match self.placed.iter().find(|access| access.operation == operation) {
                Some(Access { before, after, .. }) if before == after => {
                    ('r', format!("read length {after}"))
                }
                Some(Access { before, .. }) => ('w', format!("appended at index {before}")),
                None => ('w', format!("appended at index {} or later", self.known_length)),
            }
        });
        format!("{}{} on {}: it {}, and the other {}", from.0, to.0, self.key, from.1, to.1)
    }
}
