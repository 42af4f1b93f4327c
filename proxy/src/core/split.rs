//! Takes a proxy worker through a split of the partitions (`docs/internals/splits.md#proxies`).
//!
//! While an attempt to split is open, the worker starts nothing new, so that it has nothing open at the seal. That only
//! saves time: whatever is still open when the new map arrives is [rerouted](reroute).

mod reroute;
#[cfg(test)]
mod tests;

pub(super) use reroute::Rerouter;

use super::Proxy;
use ringfort_ring::PartitionCount;
use ringfort_session::Host as _;
use ringfort_wire::ClusterMap;

/// How long a worker waits for the outcome of an attempt, in µs. The meta group cancels one after half of that.
const PAUSE_US_MAX: u64 = 2_000_000;

/// The time in which a worker starts no command and no attempt of a transaction, except the claims of blocked clients.
#[derive(Debug, Default)]
pub(super) struct SplitPause {
    /// The number of the last attempt to split that the worker has paused for.
    attempt: u64,
    state: PauseState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum PauseState {
    #[default]
    Off,
    /// A map brings no time with it, so the next turn sets the end.
    Starting,
    Until(u64),
    /// The next turn resumes.
    Ending,
}

impl SplitPause {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        !matches!(self.state, PauseState::Off)
    }

    pub(super) fn next_wakeup_us(&self, now_us: u64) -> Option<u64> {
        match self.state {
            PauseState::Off => None,
            PauseState::Starting | PauseState::Ending => Some(now_us),
            PauseState::Until(end_us) => Some(end_us),
        }
    }

    fn follow_map(&mut self, map: &ClusterMap, has_split: bool) {
        match map.split_attempt() {
            Some(open) if open.number > self.attempt => {
                *self = Self { attempt: open.number, state: PauseState::Starting };
            }
            None if has_split || self.is_on() => self.state = PauseState::Ending,
            _ => {}
        }
    }
}

impl Proxy {
    /// Adopts a cluster map if it is newer than the current one and of the same cluster. Returns whether it was
    /// adopted.
    pub fn update_map(&mut self, map: ClusterMap) -> bool {
        let parents = self.map().map(|old| old.partitions).filter(|old| old.get() < map.partitions.get());
        if parents.is_some() {
            // Only a `Commit` that is in its lane now gets an answer from its parent.
            self.coordinator.resend_refused();
            self.follow_coordinator();
        }
        let is_taken = self.upstream.update_map(map);
        if let Some(map) = self.upstream.map().filter(|_| is_taken) {
            self.hub.follow_map(map);
            self.shared.all().follow(map);
            self.split_pause.follow_map(map, parents.is_some());
            self.shared.pause_for_split(self.split_pause.is_on());
            self.coordinator.is_quiescing = self.split_pause.is_on();
            parents.into_iter().for_each(|parents| self.follow_split(parents));
        }
        is_taken
    }

    /// Converts all that names a partition of the count `parents`.
    #[cold]
    fn follow_split(&mut self, parents: PartitionCount) {
        let Some(map) = self.upstream.map() else { return };
        let factor = map.partitions.get() / parents.get();
        for client in self.clients.values_mut() {
            client.last_writes.split(factor);
            client.session.note_split();
        }
        let mut rerouter = Rerouter::new(&mut self.gatherings);
        self.deferred.split(map, factor, &mut self.clients, &mut rerouter);
        self.coordinator.follow_split(map);
        self.counting.clear();
        rerouter.atomic.into_iter().for_each(|(origin, body)| self.distribute(origin, body));
        self.reroute_late_calls();
        self.follow_coordinator();
    }

    /// Reroutes the calls that parents are known not to have executed.
    #[cold]
    pub(super) fn reroute_late_calls(&mut self) {
        let mut rerouter = Rerouter::new(&mut self.gatherings);
        self.upstream
            .pass_to_children(|map, children, origin, body| rerouter.divide(map, children, origin, body));
        let Rerouter { further_accepted, atomic, .. } = rerouter;
        further_accepted.into_iter().for_each(|client| self.count_accepted(client));
        atomic.into_iter().for_each(|(origin, body)| self.distribute(origin, body));
    }

    /// Starts or ends the pause. Returns whether it goes on.
    #[cold]
    pub(super) fn continue_split_pause(&mut self, now_us: u64) -> bool {
        match self.split_pause.state {
            PauseState::Starting => self.split_pause.state = PauseState::Until(now_us + PAUSE_US_MAX),
            PauseState::Until(end_us) if now_us < end_us => {}
            _ => {
                self.split_pause.state = PauseState::Off;
                self.shared.pause_for_split(false);
                self.coordinator.end_quiescing(now_us);
                self.follow_coordinator();
            }
        }
        self.split_pause.is_on()
    }

    /// Tells the nodes once nothing is open any more.
    #[cold]
    pub(super) fn report_quiet(&mut self) {
        let is_quiet = self.upstream.calls() == 0
            && !self.coordinator.has_attempts()
            && self.runs.is_empty()
            && self.hub.is_quiet();
        if is_quiet {
            self.upstream.send_quiet(self.split_pause.attempt);
        }
    }
}
