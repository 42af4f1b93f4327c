//! Checks locks: clients contend for a few of them, and some holders pause beyond their lease before they write.
//!
//! The check runs in rounds, each with new locks. Every lock protects a list in another slot, to which its holders append.
//! A lock's [history](history) is checked against that list when the round ends.

mod history;
mod round;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use serde::Serialize;
use tokio::task::{JoinHandle, spawn_local};

use super::Shared;

/// A way to lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Locking {
    /// LOCK.ACQUIRE with WAIT, and writes behind LOCK.FENCE
    Fenced,
    /// SET NX PX and plain writes, which fails the check on any server
    SetNx,
}

/// What the check of locks has counted. Its violations are also in the [`Report`](super::Report).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Locks {
    /// Locks that were granted.
    pub grants: u64,
    /// Writes that were acknowledged.
    pub writes: u64,
    /// Writes that a holder sent after its successor had got the lock.
    pub late_writes: u64,
    /// Writes that took effect although a successor had the lock.
    pub old_writes: u64,
    /// Grants during another holder's lease, or whose token is not above all earlier ones.
    pub overlaps: u64,
    /// Waiters that got no answer, or that many later ones overtook until their time was up.
    pub left_behind: u64,
}

impl Locks {
    /// Whether holders have written both in time and too late, so that the check could have failed.
    pub fn is_conclusive(&self) -> bool {
        self.writes > 0 && self.late_writes > 0
    }

    fn add(&mut self, other: Self) {
        self.grants += other.grants;
        self.writes += other.writes;
        self.late_writes += other.late_writes;
        self.old_writes += other.old_writes;
        self.overlaps += other.overlaps;
        self.left_behind += other.left_behind;
    }
}

impl fmt::Display for Locks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { grants, writes, late_writes, old_writes, overlaps, left_behind } = self;
        write!(
            f,
            "locks: granted {grants}, writes {writes}, sent too late {late_writes}, written with an old token \
             {old_writes}, overlapping holders {overlaps}, waiters left behind {left_behind}"
        )
    }
}

/// Starts the check. Its task ends when the run is over and the last round has been checked.
pub(super) fn spawn(shared: &Rc<RefCell<Shared>>, locking: Locking) -> JoinHandle<()> {
    spawn_local(round::run_all(Rc::clone(shared), locking))
}
