//! The list-append workload: transactions and plain commands on lists in several slots and databases, whose history
//! [`crate::serial`] checks.
//!
//! All clients work on the few lists of one *round*. A full round is replaced, read a final time, checked and deleted.
//! So the lists stay short, and at most two rounds are in memory.
//!
//! The check of the [`order`] has rounds of its own. It adds [`groups`] of strings and [`registers`], and demands more of a pipeline.

mod client;
mod groups;
mod order;
mod registers;
mod request;

use std::cell::RefCell;
use std::rc::Rc;

use super::history::Violations;
use crate::serial::{self, Anomaly, Operation};
use groups::Groups;

pub(super) use client::{run_batch, run_rounds};
pub use order::Order;
pub(super) use order::check_order;

/// The database and the name of each list of a round. Lists with the same name share a slot.
const LISTS: [(u8, char); 8] =
    [(0, 'a'), (0, 'b'), (0, 'c'), (0, 'd'), (0, 'e'), (1, 'a'), (1, 'f'), (DATABASE_MAX, 'g')];
/// The number of leading [`LISTS`] that need no SELECT.
const LISTS_IN_FIRST_DATABASE: usize = 5;
/// The highest database that the workload uses. Redis has 16 by default.
pub(super) const DATABASE_MAX: u8 = 15;
/// A round is replaced after this many operations. A list has about 50 values then.
const OPERATIONS_WANTED: usize = 500;
/// A round takes no more operations than this, even if the previous round still waits for its final reads.
const OPERATIONS_MAX: usize = 4 * OPERATIONS_WANTED;

/// A round, shared by the clients that have operations in flight on it.
pub(super) type SharedRound = Rc<RefCell<Round>>;

/// A set of lists, and the operations on them.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The start of the lists' keys. It has no hash tag.
    prefix: String,
    /// The last value that was given to an append or a register.
    last_value: u64,
    groups: Groups,
    /// Whether a pipeline must keep its order over all keys, and not only for each one.
    is_ordered: bool,
    /// The operations that have ended. Times are in microseconds from the start of the run.
    history: Vec<Operation>,
}

impl Round {
    fn new(run: &str, number: u64) -> SharedRound {
        let prefix = format!("rfcheck:{run}:appends{number}");
        Rc::new(RefCell::new(Self { prefix, ..Self::default() }))
    }

    fn ordered(run: &str, number: u64) -> SharedRound {
        let prefix = format!("rfcheck:{run}:order{number}");
        Rc::new(RefCell::new(Self { prefix, is_ordered: true, ..Self::default() }))
    }

    /// The number of registers that the round uses.
    fn registers(&self) -> usize {
        if self.is_ordered { registers::REGISTERS.len() } else { 0 }
    }

    /// Whether the round takes more operations.
    pub(super) fn has_room(&self) -> bool {
        self.history.len() < OPERATIONS_MAX
    }

    /// Checks the history. Returns the counts of its violations, and their descriptions.
    fn check(&self) -> (Violations, Vec<String>) {
        let mut history = self.history.clone();
        registers::add_unseen_writes(&mut history);
        let (violations, mut counts) = (serial::check(&history), Violations::default());
        for violation in &violations {
            *match violation.anomaly {
                Anomaly::LostAppend => &mut counts.lost,
                Anomaly::AbortedRead | Anomaly::Duplicate => &mut counts.duplicated,
                _ => &mut counts.stale,
            } += 1;
        }
        (counts, violations.iter().map(ToString::to_string).collect())
    }
}
