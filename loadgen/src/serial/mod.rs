//! Decides whether a history of transactions on lists is strictly serializable. It does no I/O and is deterministic.
//!
//! The method is Elle's (Kingsbury and Alvaro, VLDB 2020). Clients append unique numbers to lists that start empty, and
//! read whole lists. So every read reveals the order of the appends to its key. Unlike Elle, this checker also takes the
//! length that RPUSH returns as the position of an append.
//!
//! 1. `key.rs` derives the order of the operations on each key, and finds the anomalies that one key shows.
//! 2. If there are none, `pipeline.rs` looks for a write that took effect behind a failed one.
//! 3. Then `graph.rs` looks for a cycle in the union of these orders, real time, the order in which each connection sent its
//!    operations on one key, and the order of each pipeline.
//!
//! An operation with an unknown outcome counts as executed if a read shows one of its appends, and is ignored otherwise.
//! So end a history with a read of every key. The time is O(n log n) in the steps, plus the lengths of the lists read.

mod graph;
mod key;
mod pipeline;

#[cfg(test)]
mod tests;

use std::fmt;

use graph::{Graph, Reason};
use key::Order;
use pipeline::Pipeline;
use ringfort_ordered::OrderedMap;

/// A list is printed with at most this many of its last values.
const PRINTED_VALUES_MAX: usize = 6;

/// A transaction, or a single command as a transaction of one step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// When the client sent the operation, or any earlier time. All times have one clock, of any unit.
    pub invoked: u64,
    /// How the operation ended.
    pub outcome: Outcome,
    /// The commands, in order. Their replies are ignored unless the outcome is [`Outcome::Done`].
    pub steps: Vec<Step>,
    /// The connection that sent the operation, if its order is to be checked; see [`Operation::on_connection`].
    pub connection: Option<u64>,
    /// The pipeline that contains the operation, if its order is to be checked; see [`Operation::in_pipeline`].
    pub pipeline: Option<u64>,
    /// What a violation prints in place of the steps, if these only stand for other commands.
    pub description: Option<String>,
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The operation was executed, and its reply arrived at this time. It precedes all that are invoked strictly later.
    Done(u64),
    /// The server said that the operation was not executed and never will be.
    NotExecuted,
    /// The operation may take effect once at any time after its invocation, or never.
    Unknown,
}

/// One command of an operation, with its reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// `RPUSH key value`.
    Append {
        /// The list's name. Lists in different databases need different names.
        key: String,
        /// A number that no other step appends to this key, not even one that was not executed.
        value: u64,
        /// The reply, which is the list's new length. `None` if it is not known.
        length: Option<usize>,
    },
    /// `LRANGE key 0 -1`.
    Read {
        /// The list's name.
        key: String,
        /// The reply.
        values: Vec<u64>,
    },
}

/// A kind of violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// A list holds a value, or has a length, that the appends to it do not explain.
    Garbage,
    /// A read shows an append that was reported as not executed (Adya's G1a).
    AbortedRead,
    /// A list holds a value twice.
    Duplicate,
    /// The last read of a key lacks an append that was acknowledged before the read started.
    LostAppend,
    /// Two replies disagree about the order of a list.
    IncompatibleOrder,
    /// Only some appends of a transaction took effect, or another operation came between them.
    HalfApplied,
    /// The replies within one transaction contradict each other.
    Internal,
    /// A write took effect, and an earlier one of its pipeline did not.
    Gap,
    /// Each of several operations must precede the next, and the last one the first.
    Cycle,
}

/// Evidence that no strict serial order explains a history. `Display` names each operation by its index in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The kind of violation.
    pub anomaly: Anomaly,
    /// Indexes of the operations involved. For a cycle they are in its order.
    pub operations: Vec<usize>,
    /// A summary, followed by an indented line for each operation and for each edge of a cycle.
    text: String,
}

/// Checks a history. Returns the first violation of each key or, if there is none, at most one gap or cycle. The
/// result is empty if the history passes.
pub fn check(history: &[Operation]) -> Vec<Violation> {
    let keys = key::index(history);
    let seen_at = key::seen_at(history, keys.values());
    let (mut orders, mut violations) = (Vec::new(), Vec::new());
    for key in keys.values() {
        match key.order(&seen_at) {
            Ok(order) => orders.push(order),
            Err(violation) => violations.push(violation),
        }
    }
    if violations.is_empty() {
        let pipelines = pipeline::index(history);
        let gap = pipelines.iter().find_map(|pipeline| pipeline.find_gap(&keys, &seen_at));
        violations.extend(gap.or_else(|| find_cycle(history, &orders, &pipelines, &seen_at)));
    }
    violations
}

fn find_cycle(
    history: &[Operation],
    orders: &[Order<'_>],
    pipelines: &[Pipeline<'_>],
    seen_at: &[Option<u64>],
) -> Option<Violation> {
    let mut graph = Graph::new(history.len());
    graph.add_real_time(history);
    for order in orders {
        graph.add_key(order);
        add_connection_order(&mut graph, history, order);
    }
    for pipeline in pipelines {
        pipeline.add_order(&mut graph, seen_at);
    }
    let cycle = graph.find_cycle()?;
    let mut text = format!("a cycle of {} operations", cycle.len());
    for (n, &(from, reason)) in cycle.iter().enumerate() {
        let to = cycle[(n + 1) % cycle.len()].0;
        let why = match reason {
            Reason::RealTime => format!("real time: it was answered before #{to} was sent"),
            Reason::Connection(key) => format!("its connection sent it before #{to}, and both use {key}"),
            Reason::Pipeline => format!("it stands before #{to} in their pipeline"),
            Reason::Key(order) => order.explain(from, to),
        };
        text += &format!("\n  #{from} {}\n    precedes #{to}, {why}", history[from]);
    }
    Some(Violation { anomaly: Anomaly::Cycle, operations: cycle.iter().map(|edge| edge.0).collect(), text })
}

fn add_connection_order<'a>(graph: &mut Graph<'a>, history: &[Operation], order: &'a Order<'a>) {
    let mut last_done = OrderedMap::new();
    for index in order.operations() {
        let Some(connection) = history[index].connection else { continue };
        if let Some(&earlier) = last_done.get(&connection) {
            graph.add_edge(earlier, index, Reason::Connection(order.key));
        }
        // An operation with an unknown outcome may take effect after its successors.
        if history[index].completed().is_some() {
            last_done.insert(connection, index);
        }
    }
}

impl Operation {
    /// Creates an operation that is ordered by real time and by its keys alone.
    pub fn new(invoked: u64, outcome: Outcome, steps: Vec<Step>) -> Self {
        Self { invoked, outcome, steps, connection: None, pipeline: None, description: None }
    }

    /// Also demands that the operations of this connection on one key take effect in their order in the history, even
    /// if they were pipelined.
    #[must_use]
    pub fn on_connection(self, connection: u64) -> Self {
        Self { connection: Some(connection), ..self }
    }

    /// Also demands that the operations of this pipeline take effect in their order in the history, whatever their keys,
    /// and that none of its writes takes effect without the earlier ones.
    #[must_use]
    pub fn in_pipeline(self, pipeline: u64) -> Self {
        Self { pipeline: Some(pipeline), ..self }
    }

    fn is_write(&self) -> bool {
        self.written_keys().next().is_some()
    }

    fn written_keys(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter(|step| matches!(step, Step::Append { .. })).map(Step::key)
    }

    fn completed(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Done(at) => Some(at),
            Outcome::NotExecuted | Outcome::Unknown => None,
        }
    }
}

impl Step {
    /// The name of the step's list.
    pub fn key(&self) -> &str {
        match self {
            Self::Append { key, .. } | Self::Read { key, .. } => key,
        }
    }
}

impl Violation {
    fn new(anomaly: Anomaly, mut text: String, history: &[Operation], operations: &[usize]) -> Self {
        let mut operations = operations.to_vec();
        operations.dedup();
        for &index in &operations {
            text += &format!("\n  #{index} {}", history[index]);
        }
        Self { anomaly, operations, text }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.outcome {
            Outcome::Done(at) => write!(f, "(sent {}, answered {at})", self.invoked)?,
            Outcome::NotExecuted => write!(f, "(sent {}, not executed)", self.invoked)?,
            Outcome::Unknown => write!(f, "(sent {}, outcome unknown)", self.invoked)?,
        }
        if let Some(description) = &self.description {
            return write!(f, " {description}");
        }
        let is_done = self.completed().is_some();
        for (n, step) in self.steps.iter().enumerate() {
            f.write_str(if n == 0 { " " } else { "; " })?;
            match step {
                Step::Append { key, value, length: Some(length) } if is_done => {
                    write!(f, "RPUSH {key} {value} -> {length}")?;
                }
                Step::Append { key, value, .. } => write!(f, "RPUSH {key} {value}")?,
                Step::Read { key, values } if is_done => {
                    let omitted = values.len().saturating_sub(PRINTED_VALUES_MAX);
                    let head = if omitted > 0 { format!("{omitted} values and ") } else { String::new() };
                    write!(f, "LRANGE {key} -> {head}{:?}", &values[omitted..])?;
                }
                Step::Read { key, .. } => write!(f, "LRANGE {key}")?,
            }
        }
        Ok(())
    }
}
