//! Begins, renews and ends the fence that stops the cluster's writes for a cut-over.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_toolkit::access::find::Target;
use ringfort_wire::{ClusterMap, following};

use super::import::Registry;

/// The error of a cut-over to one successor after that to another.
pub(crate) const OTHER_SUCCESSOR: &str = "a cut-over to another site or replica is final";

/// Who takes the writes after a cut-over. It is the upper half of the fence's id, so that only the same successor can repeat
/// a final cut-over, through any feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Successor(pub(crate) u16);

impl Successor {
    /// Any replica, which the operator chooses.
    pub(crate) const REPLICA: Self = Self(0);

    pub(crate) fn site(cluster_id: u128) -> Self {
        Self((cluster_id % u128::from(u16::MAX)) as u16 + 1)
    }

    fn of(fence: following::Fence) -> Self {
        Self((fence.id >> 16) as u16)
    }
}

/// One fence. Its methods fail if access is denied or the cluster fails for long, and their outcome is then unknown.
pub(crate) struct Fence {
    registry: Registry,
    /// The fence as it was last seen.
    entry: following::Fence,
    map: ClusterMap,
}

impl Fence {
    /// Enters a new fence in the map, unless that has a final one. The partitions apply it a moment later.
    ///
    /// # Errors
    /// Also if the cluster has another fence, or an import.
    pub(crate) fn begin(target: &Target, successor: Successor, timeout: Duration) -> anyhow::Result<Self> {
        let mut registry = Registry::find(target)?;
        let map = registry.map()?;
        if let Some(entry) = whole_fence(&map).filter(|entry| entry.is_final) {
            anyhow::ensure!(Successor::of(entry) == successor, OTHER_SUCCESSOR);
            return Ok(Self { registry, entry, map });
        }
        let id = u32::from(successor.0) << 16 | u32::from(ringfort_net::system::random() as u16);
        let map = registry.change("FENCE", &[id, map.following().version() as u32, millis(timeout)])?;
        let entry = map.following().fence();
        let entry = entry.context("an import is writing the cluster: end it by `ringfort promote` first")?;
        anyhow::ensure!(entry.id == id, "another cut-over has fenced the cluster: see `ringfort status`");
        Ok(Self { registry, entry, map })
    }

    /// The version of the following databases from which a partition refuses writes.
    pub(crate) fn version(&self) -> u64 {
        self.entry.version
    }

    /// A map with the fence, and so with the last function libraries.
    pub(crate) fn map(&self) -> &ClusterMap {
        &self.map
    }

    pub(crate) fn successor(&self) -> Successor {
        Successor::of(self.entry)
    }

    pub(crate) fn is_final(&self) -> bool {
        self.entry.is_final
    }

    /// Starts a new timeout. Returns `false` if the fence was lifted.
    pub(crate) fn renew(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        self.change("RENEW", &[self.entry.id, millis(timeout)])
    }

    /// Lets clients write again, unless the fence is final.
    pub(crate) fn lift(&mut self) -> anyhow::Result<()> {
        self.change("LIFT", &[self.entry.id]).map(drop)
    }

    /// Returns `false` if the fence was lifted, so that clients must not switch.
    pub(crate) fn make_final(&mut self) -> anyhow::Result<bool> {
        Ok(self.change("FINAL", &[self.entry.id])? && self.is_final())
    }

    /// Sends a step, and returns whether the fence stands.
    fn change(&mut self, action: &str, numbers: &[u32]) -> anyhow::Result<bool> {
        let entry =
            whole_fence(&self.registry.change(action, numbers)?).filter(|entry| entry.id == self.entry.id);
        self.entry = entry.unwrap_or(following::Fence { is_final: false, ..self.entry });
        Ok(entry.is_some())
    }
}

/// The map's fence, unless an import has opened some of its databases.
fn whole_fence(map: &ClusterMap) -> Option<following::Fence> {
    map.following().fence().filter(|fence| fence.databases == u32::MAX)
}

fn millis(time: Duration) -> u32 {
    time.as_millis().try_into().unwrap_or(u32::MAX)
}
