//! The fence, which stops the writes of all clients for a cut-over: every database follows, and nobody may write it.
//!
//! The meta group orders all steps, so a fence is either lifted or made final. No clock decides which.
//!
//! # Invariants
//! - A fence that was lifted never returns, so a final one has held without a break since its beginning.
//! - Only an operator ends a final fence: by force, or by importing into its databases.

use super::Following;
use serde::{Deserialize, Serialize};

/// The cluster's fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// A random number that its owner has drawn.
    pub id: u32,
    /// All databases, except those that an import has claimed since the fence became final.
    pub databases: u32,
    /// The first [`Following::version`] with this fence.
    pub version: u64,
    /// How long the nodes wait for the next renewal.
    pub timeout_ms: u32,
    /// The number of renewals.
    pub renewals: u32,
    /// Whether clients may have switched to another server.
    pub is_final: bool,
}

/// A change of the fence. The sender learns its outcome from the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceStep {
    /// Begins the fence, if no database follows.
    Begin {
        /// The low bits of the [`Following::version`] that the sender has read. So a late copy has no effect.
        version: u32,
        /// See [`Fence::timeout_ms`].
        timeout_ms: u32,
    },
    /// Starts a new timeout of this many milliseconds.
    Renew(u32),
    /// Like `Lift`, if the fence still has this number of renewals.
    Expire(u32),
    /// Ends the fence, unless it is final.
    Lift,
    /// Makes the fence final.
    MakeFinal,
    /// Ends the fence, even if it is final.
    Remove,
}

impl Following {
    /// The fence of a cut-over.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// Whether the function libraries must not change. An import installs its own before it claims a database.
    pub fn are_functions_fenced(&self) -> bool {
        self.fence
            .is_some_and(|fence| !fence.is_final || fence.databases == u32::MAX && self.imports.is_empty())
    }

    /// The caller raises the version if the set of databases has changed.
    pub(super) fn change_fence(&mut self, id: u32, step: FenceStep) {
        if let FenceStep::Begin { version, timeout_ms } = step
            && version == self.version as u32
            && self.databases() == 0
        {
            let version = self.version + 1;
            self.fence =
                Some(Fence { id, databases: u32::MAX, version, timeout_ms, renewals: 0, is_final: false });
        }
        let Some(fence) = self.fence.as_mut().filter(|fence| fence.id == id) else { return };
        match step {
            FenceStep::Remove => self.fence = None,
            _ if fence.is_final => {}
            FenceStep::MakeFinal => fence.is_final = true,
            FenceStep::Renew(timeout_ms) => {
                fence.timeout_ms = timeout_ms;
                fence.renewals = fence.renewals.wrapping_add(1);
            }
            FenceStep::Lift => self.fence = None,
            FenceStep::Expire(renewals) if renewals == fence.renewals => self.fence = None,
            FenceStep::Begin { .. } | FenceStep::Expire(_) => {}
        }
    }

    /// Gives databases to an import. Its writes would pass a cut-over that is under way, so that must fail.
    pub(super) fn take_from_fence(&mut self, databases: u32) {
        if let Some(fence) = self.fence.filter(|_| databases != 0) {
            let rest = Fence { databases: fence.databases & !databases, ..fence };
            self.fence = (fence.is_final && rest.databases != 0).then_some(rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::following::Change;

    const BEGIN: Change = Change::Fence(7, FenceStep::Begin { version: 0, timeout_ms: 1 });
    const FINAL: Change = Change::Fence(7, FenceStep::MakeFinal);

    fn after(changes: &[Change]) -> Following {
        let mut following = Following::default();
        changes.iter().for_each(|change| following.apply(*change));
        following
    }

    fn own(step: FenceStep) -> Change {
        Change::Fence(7, step)
    }

    #[test]
    fn a_lifted_fence_never_becomes_final() {
        for end in
            [own(FenceStep::Lift), own(FenceStep::Expire(0)), own(FenceStep::Remove), Change::Begin(1, 1)]
        {
            assert_eq!(after(&[BEGIN, end, BEGIN, own(FenceStep::Renew(1)), FINAL]).fence(), None, "{end:?}");
        }
    }

    #[test]
    fn only_an_operator_ends_a_final_fence() {
        for (change, fenced) in [
            (own(FenceStep::Lift), Some(u32::MAX)),
            (own(FenceStep::Expire(0)), Some(u32::MAX)),
            (Change::Fence(8, FenceStep::Begin { version: 1, timeout_ms: 1 }), Some(u32::MAX)),
            (Change::Begin(1, 1), Some(!1)),
            (Change::Begin(1, u32::MAX), None),
            (own(FenceStep::Remove), None),
        ] {
            let fence = after(&[BEGIN, FINAL, change]).fence().filter(|fence| fence.is_final);
            assert_eq!(fence.map(|fence| fence.databases), fenced, "{change:?}");
        }
    }

    #[test]
    fn a_renewal_outdates_an_expiry_that_is_on_its_way() {
        let following = after(&[BEGIN, own(FenceStep::Renew(5)), own(FenceStep::Expire(0))]);
        assert_eq!((following.databases(), following.writers()), (u32::MAX, 0));
        assert_eq!(following.fence().unwrap().version, following.version());
    }
}
