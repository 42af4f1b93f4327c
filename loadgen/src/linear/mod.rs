//! Decides whether the history of one string key is linearizable (Herlihy and Wing 1990): whether some order of the
//! calls explains every reply, with each call taking effect at an instant between its invocation and its completion.
//!
//! Keys are independent, so a history is checked key by key (P-compositionality: Horn and Kroening 2015, after Herlihy
//! and Wing's theorem 1). The search is Wing and Gong's (1993) with Lowe's memoization ("Testing for linearizability",
//! 2017), in the form that Lowe calls just-in-time linearization. It processes events in time order, and keeps a set of
//! *configurations*. Each is a value together with the open calls that have already taken effect. When a call
//! completes, each configuration is extended by every sequence of open calls that ends with that call. Configurations
//! that cannot be extended are dropped, and if none is left, the history is not linearizable. The algorithm is exact:
//! both results are proofs.
//!
//! A call with an unknown outcome stays open forever, because it may take effect once at any later time, or never.
//! Three optimizations keep the set small without changing the result:
//!
//! - A call whose reply shows that it changed nothing (a read, a failed compare-and-set) takes effect as early as
//!   possible.
//! - If two configurations differ only in their unknown calls, the one that has used a subset of them subsumes the
//!   other.
//! - Of two identical unknown calls, the earlier one is used first.

mod model;
#[cfg(test)]
mod tests;

pub use model::{Answer, Op, Value};

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// Maximum number of concurrent calls with a known outcome: one for each bit of `Configuration::done`.
const OPEN_MAX: usize = 128;
/// Maximum number of configurations explored for one completion. Beyond it, the history is [`Fault::TooHard`].
const CONFIGURATIONS_MAX: usize = 200_000;
/// Maximum number of possible values that an error lists.
const VALUES_NAMED: usize = 4;

/// One command in a history, with its outcome. Leave out commands that were certainly not executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The command.
    pub op: Op,
    /// When the command was sent.
    pub begin: u64,
    /// When the reply arrived, and the reply. `None` if the outcome is unknown.
    pub end: Option<(u64, Answer)>,
}

/// Why a history was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// No order of the calls explains the replies.
    #[error("no order explains {call}: before it the key held {}", values(.before))]
    NotLinearizable {
        /// The first call whose reply is impossible.
        call: Call,
        /// Some of the values that the key could have had before that call.
        before: Vec<Value>,
    },
    /// The search gave up, because too many calls were concurrent.
    #[error("undecided: too many calls were open at {at}")]
    TooHard {
        /// The time of the event at which the search gave up.
        at: u64,
    },
}

/// Formats the call as `begin-end COMMAND -> answer`.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (command, words) = self.op.words();
        let end = self.end.as_ref().map_or_else(|| "?".to_owned(), |(end, _)| end.to_string());
        write!(f, "{}-{end} {command}", self.begin)?;
        for word in words {
            write!(f, " {}", word.escape_ascii())?;
        }
        match &self.end {
            None => Ok(()),
            Some((_, Answer::Ok)) => write!(f, " -> OK"),
            Some((_, Answer::Integer(n))) => write!(f, " -> :{n}"),
            Some((_, Answer::Value(value))) => write!(f, " -> {}", name(value)),
            Some((_, Answer::NotInteger)) => write!(f, " -> not an integer"),
        }
    }
}

fn name(value: &Value) -> String {
    match value {
        Some(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        None => "nothing".to_owned(),
    }
}

fn values(before: &[Value]) -> String {
    before.iter().map(name).collect::<Vec<_>>().join(" or ")
}

/// A possible state of the search: the key's value, and the open calls that have already taken effect.
#[derive(Debug, Clone)]
struct Configuration {
    value: Value,
    /// Bit set of the calls with a known outcome, by their index in `Open::known`.
    done: u128,
    /// Ascending indexes into `Open::unknown`.
    used: Vec<u32>,
}

/// A set of configurations in which none subsumes another.
#[derive(Debug, Default)]
struct Configurations {
    by_state: BTreeMap<(Value, u128), Vec<Vec<u32>>>,
    len: usize,
}

impl Configurations {
    /// Adds a configuration and removes those that it subsumes. Returns `false` if it is itself subsumed.
    fn insert(&mut self, c: &Configuration) -> bool {
        let used = self.by_state.entry((c.value.clone(), c.done)).or_default();
        if used.iter().any(|fewer| is_subset(fewer, &c.used)) {
            return false;
        }
        let before = used.len();
        used.retain(|more| !is_subset(&c.used, more));
        used.push(c.used.clone());
        self.len = self.len + used.len() - before;
        true
    }

    fn into_iter(self) -> impl Iterator<Item = Configuration> {
        self.by_state.into_iter().flat_map(|((value, done), all)| {
            all.into_iter().map(move |used| Configuration { value: value.clone(), done, used })
        })
    }
}

/// Whether `a` is a subset of `b`. Both must be sorted in ascending order.
fn is_subset(a: &[u32], b: &[u32]) -> bool {
    let mut b = b.iter();
    a.len() <= b.len() && a.iter().all(|x| b.find(|y| x <= *y) == Some(x))
}

/// The calls that are in flight at one moment.
#[derive(Debug)]
struct Open<'a> {
    /// Calls with a known outcome. `None` is a free index, which the next call reuses.
    known: Vec<Option<&'a Call>>,
    /// Calls with an unknown outcome, in order of invocation, each with the index of the last identical one before it.
    unknown: Vec<(&'a Op, Option<usize>)>,
}

impl Open<'_> {
    /// Applies every open call that changes nothing and whose reply matches the current value. That costs nothing now,
    /// and might be impossible later.
    fn apply_no_ops(&self, c: &mut Configuration) {
        for (index, call) in self.known.iter().enumerate() {
            if let Some(Call { op, end: Some((_, answer)), .. }) = call
                && c.done & 1 << index == 0
                && op.changed_nothing(answer)
                && op.apply(&c.value).1 == *answer
            {
                c.done |= 1 << index;
            }
        }
    }

    /// Iterates over the configurations that are reachable from `c` by applying one more call.
    fn next<'a>(&'a self, c: &'a Configuration) -> impl Iterator<Item = Configuration> + 'a {
        let known = self.known.iter().enumerate().filter_map(move |(index, call)| {
            let Call { op, end: Some((_, answer)), .. } = (*call)? else { return None };
            let (value, actual) = op.apply(&c.value);
            let is_right = c.done & 1 << index == 0 && actual == *answer;
            is_right.then(|| Configuration { value, done: c.done | 1 << index, used: c.used.clone() })
        });
        let is_free = |n: usize| c.used.binary_search(&(n as u32)).is_err();
        let unknown = self.unknown.iter().enumerate().filter_map(move |(n, &(op, identical))| {
            // Of identical unknown calls, try only the earliest unused one.
            if !is_free(n) || identical.is_some_and(is_free) {
                return None;
            }
            let (value, _) = op.apply(&c.value);
            let mut used = c.used.clone();
            used.insert(used.partition_point(|&u| (u as usize) < n), n as u32);
            (value != c.value).then_some(Configuration { value, done: c.done, used })
        });
        known.chain(unknown)
    }
}

/// Checks that the calls on one key are linearizable. The key starts without a value.
///
/// The cost is roughly linear in the number of calls, and at worst exponential in the number of concurrent ones.
///
/// # Errors
/// No order of the calls explains the replies, or the search gave up.
pub fn check(calls: &[Call]) -> Result<(), Fault> {
    let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(2 * calls.len());
    for (i, call) in calls.iter().enumerate() {
        match &call.end {
            Some((end, _)) => events.extend([(call.begin, false, i), (*end, true, i)]),
            None if call.op.is_write() => events.push((call.begin, false, i)),
            // A read without a reply constrains nothing.
            None => {}
        }
    }
    // At equal times, invocations sort before completions, so that the two calls count as concurrent.
    events.sort_unstable();
    let mut open = Open { known: Vec::new(), unknown: Vec::new() };
    let mut indexes = vec![0; calls.len()];
    let mut configurations = Configurations::default();
    configurations.insert(&Configuration { value: None, done: 0, used: Vec::new() });
    for (at, is_end, i) in events {
        let call = &calls[i];
        match &call.end {
            None => {
                let identical = open.unknown.iter().rposition(|(op, _)| **op == call.op);
                open.unknown.push((&call.op, identical));
            }
            Some(_) if !is_end => {
                let free = open.known.iter().position(Option::is_none);
                indexes[i] = free.unwrap_or(open.known.len());
                if indexes[i] == OPEN_MAX {
                    return Err(Fault::TooHard { at });
                }
                open.known.resize(open.known.len().max(indexes[i] + 1), None);
                open.known[indexes[i]] = Some(call);
            }
            Some(_) => {
                let before = configurations.by_state.keys().map(|(v, _)| v.clone()).take(VALUES_NAMED);
                let before: Vec<Value> = before.collect();
                configurations = end(configurations, &open, indexes[i]).ok_or(Fault::TooHard { at })?;
                if configurations.len == 0 {
                    return Err(Fault::NotLinearizable { call: call.clone(), before });
                }
                open.known[indexes[i]] = None;
            }
        }
    }
    Ok(())
}

/// Extends the configurations until the open call with index `index` has taken effect, and then clears its bit. Returns
/// `None` if there are too many configurations.
fn end(configurations: Configurations, open: &Open<'_>, index: usize) -> Option<Configurations> {
    let mut seen = Configurations::default();
    let mut next = Configurations::default();
    let mut queue: VecDeque<Configuration> = VecDeque::new();
    let mut take = |mut c: Configuration, queue: &mut VecDeque<Configuration>| {
        open.apply_no_ops(&mut c);
        if c.done & 1 << index != 0 {
            c.done &= !(1 << index);
            next.insert(&c);
        } else if seen.insert(&c) {
            queue.push_back(c);
        }
        seen.len + next.len <= CONFIGURATIONS_MAX
    };
    for c in configurations.into_iter() {
        if !take(c, &mut queue) {
            return None;
        }
    }
    // Search breadth first, so that configurations with fewer used calls come before those that they subsume.
    while let Some(c) = queue.pop_front() {
        for after in open.next(&c) {
            if !take(after, &mut queue) {
                return None;
            }
        }
    }
    Some(next)
}
