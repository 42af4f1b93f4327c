//! What the clients of one lock have seen, and the check of it.

use super::Locks;
use crate::check::history::{Time, Violations};
use ringfort_ordered::sort;

/// Later requests that must have been granted before a waiter that gets nothing counts as left behind. A few may overtake
/// it around a failover.
const OVERTAKERS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) grants: Vec<Grant>,
    /// By the number that each appends to the list.
    pub(super) writes: Vec<Write>,
    /// The highest token that a client has received.
    pub(super) newest_token: i64,
    left_behind: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Grant {
    pub(super) token: i64,
    pub(super) sent: Time,
    pub(super) answered: Time,
    /// The earliest time at which the lease may have ended or the lock may have been released.
    pub(super) held_until: Time,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) token: i64,
    /// Whether a higher token was known when the write was sent.
    pub(super) is_late: bool,
    pub(super) is_acknowledged: bool,
}

impl History {
    /// Records a waiter that got no answer, although its time was long up.
    pub(super) fn add_unanswered(&mut self) {
        self.left_behind += 1;
    }

    /// Records a waiter that asked at `sent`, and whose time is up now.
    pub(super) fn add_timeout(&mut self, sent: Time) {
        let overtakers = self.grants.iter().filter(|grant| grant.sent > sent).count();
        self.left_behind += u64::from(overtakers >= OVERTAKERS_MAX);
    }

    /// Checks the history against the protected list, given as the numbers of its writes.
    pub(super) fn check(&self, list: &[usize]) -> (Locks, Violations) {
        let (mut violations, mut is_listed) = (Violations::default(), vec![false; self.writes.len()]);
        let (mut old_writes, mut newest_token) = (0, 0);
        for &number in list {
            match self.writes.get(number) {
                Some(write) if !std::mem::replace(&mut is_listed[number], true) => {
                    old_writes += u64::from(write.is_late || write.token < newest_token);
                    newest_token = newest_token.max(write.token);
                }
                _ => violations.duplicated += 1,
            }
        }
        let writes = || self.writes.iter();
        let missing =
            writes().zip(is_listed).filter(|(write, is_listed)| write.is_acknowledged && !is_listed);
        violations.lost = missing.count() as u64;
        let counts = Locks {
            grants: self.grants.len() as u64,
            writes: writes().filter(|write| write.is_acknowledged).count() as u64,
            late_writes: writes().filter(|write| write.is_late).count() as u64,
            old_writes,
            overlaps: self.overlaps(),
            left_behind: self.left_behind,
        };
        violations.stale = counts.old_writes + counts.overlaps + counts.left_behind;
        (counts, violations)
    }

    /// Counts the grants that were answered before one with a lower or equal token was asked for, or had ended.
    fn overlaps(&self) -> u64 {
        let mut grants = self.grants.clone();
        sort::by_key(&mut grants, |grant| grant.token);
        let (mut overlaps, mut free_from, mut last_token) = (0, 0, 0);
        for grant in grants {
            overlaps += u64::from(grant.answered < free_from || grant.token == last_token);
            (free_from, last_token) = (free_from.max(grant.sent).max(grant.held_until), grant.token);
        }
        overlaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(token: i64, sent: Time, held_until: Time) -> Grant {
        Grant { token, sent, answered: sent + 1, held_until }
    }

    #[test]
    fn a_token_must_be_new_and_follow_the_end_of_all_lower_ones() {
        let overlaps =
            |second| History { grants: vec![grant(5, 10, 20), second], ..History::default() }.overlaps();
        let seconds = [grant(6, 19, 30), grant(6, 15, 30), grant(5, 40, 50), grant(4, 40, 50)];
        assert_eq!(seconds.map(overlaps), [0, 1, 1, 1]);
    }

    #[test]
    fn the_list_shows_old_lost_and_repeated_writes() {
        let write = |(token, is_late, is_acknowledged)| Write { token, is_late, is_acknowledged };
        let writes = [(1, false, true), (2, false, true), (1, true, false)].map(write).to_vec();
        let history = History { writes, ..History::default() };
        let found = |list: &[usize]| {
            let Violations { lost, stale, duplicated } = history.check(list).1;
            [lost, stale, duplicated]
        };
        assert_eq!(found(&[0, 1]), [0, 0, 0]);
        assert_eq!(found(&[1, 0]), [0, 1, 0]);
        assert_eq!(found(&[0, 2, 1]), [0, 1, 0], "a late write is old even before its successor has written");
        assert_eq!(found(&[1, 1, 9]), [1, 0, 2]);
    }

    #[test]
    fn a_waiter_is_left_behind_only_by_those_who_asked_later() {
        let grants = (1..=OVERTAKERS_MAX as u64).map(|n| grant(n as i64, 10 * n, 10 * n + 5)).collect();
        let mut history = History { grants, ..History::default() };
        history.add_timeout(15);
        assert_eq!(history.left_behind, 0);
        history.add_timeout(5);
        assert_eq!(history.left_behind, 1);
    }
}
