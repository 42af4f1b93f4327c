//! Those who want the same of one key: first come, first served.
//!
//! A hub that has let offers lapse comes last. Else a proxy that stands still would delay an element once for each of its
//! waiters.

use std::collections::BTreeSet;

/// A waiter's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spot {
    pub(super) since_us: i64,
    pub(super) watcher: u64,
    pub(super) id: u64,
}

/// One hub's waiters, but for those whose offers count.
#[derive(Debug, Default)]
struct Party {
    watcher: u64,
    waiting: BTreeSet<Spot>,
    lapsed: BTreeSet<Spot>,
}

#[derive(Debug, Default)]
pub(super) struct Line {
    parties: Vec<Party>,
    offered: BTreeSet<Spot>,
    /// Those that wait and have had no answer yet.
    new: BTreeSet<Spot>,
}

impl Line {
    pub(super) fn join(&mut self, spot: Spot, is_new: bool) {
        self.party(spot).waiting.insert(spot);
        if is_new {
            self.new.insert(spot);
        }
    }

    /// Takes an offer back; its waiter keeps its position.
    pub(super) fn pass(&mut self, spot: Spot) {
        if self.offered.remove(&spot) || self.party(spot).lapsed.remove(&spot) {
            self.join(spot, false);
        }
    }

    pub(super) fn lapse(&mut self, spot: Spot) {
        if self.offered.remove(&spot) {
            self.party(spot).lapsed.insert(spot);
        }
    }

    pub(super) fn leave(&mut self, spot: Spot) {
        self.pass(spot);
        self.new.remove(&spot);
        self.party(spot).waiting.remove(&spot);
        self.parties.retain(|party| !party.waiting.is_empty() || !party.lapsed.is_empty());
    }

    /// Who gets the next offer, if fewer than `supply` are out, and whether that is its first answer.
    pub(super) fn offer(&mut self, supply: usize) -> Option<(Spot, bool)> {
        if supply <= self.offered.len() {
            return None;
        }
        let parties = self.parties.iter_mut().filter(|party| !party.waiting.is_empty());
        let party = parties.min_by_key(|party| (party.lapsed.len(), party.waiting.first().copied()))?;
        let spot = party.waiting.pop_first()?;
        self.offered.insert(spot);
        Some((spot, self.new.remove(&spot)))
    }

    pub(super) fn take_new(&mut self) -> BTreeSet<Spot> {
        std::mem::take(&mut self.new)
    }

    /// How many have no offer.
    pub(super) fn waiting(&self) -> usize {
        self.parties.iter().map(|party| party.waiting.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parties.is_empty() && self.offered.is_empty()
    }

    fn party(&mut self, Spot { watcher, .. }: Spot) -> &mut Party {
        let at = self.parties.binary_search_by_key(&watcher, |party| party.watcher).unwrap_or_else(|at| {
            self.parties.reserve_exact(1);
            self.parties.insert(at, Party { watcher, ..Party::default() });
            at
        });
        &mut self.parties[at]
    }
}
