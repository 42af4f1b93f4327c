//! Records when the settings and passwords that admit clients were changed, so that access leases can name the last change.

use super::ClusterMap;
use crate::settings::{PROTECTED_MODE, REQUIREPASS};
use serde::{Deserialize, Serialize};

/// The settings that decide who is admitted.
pub const ACCESS_SETTINGS: [&str; 2] = [REQUIREPASS, PROTECTED_MODE];

/// Maximum number of changes that the map remembers. Only the last is read, but all are replicated state.
const CHANGES_MAX: usize = 16;

/// One change of the access settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccessChange {
    /// Epoch of the first map that shows the change.
    epoch: u64,
    /// Log time of the change, ms since 1970.
    at_ms: u64,
}

impl ClusterMap {
    /// Records that this epoch changes who is admitted.
    pub fn record_access_change(&mut self, at_ms: u64) {
        let epoch = self.epoch;
        let changes = &mut self.state_mut().access_changes;
        changes.drain(..changes.len().saturating_sub(CHANGES_MAX - 1));
        changes.push(AccessChange { epoch, at_ms });
    }

    /// Removes the recorded changes, from a copy that is shown to clients.
    #[must_use]
    pub fn without_access_changes(mut self) -> Self {
        self.state_mut().access_changes.clear();
        self
    }

    /// The epoch of the last change of the users, the [`ACCESS_SETTINGS`] or the functions; 0 for never.
    pub fn access_epoch(&self) -> u64 {
        let settings_epoch = self.state().access_changes.last().map_or(0, |change| change.epoch);
        settings_epoch.max(self.users_version()).max(self.functions().version)
    }

    /// Whether both maps have the same [`ACCESS_SETTINGS`] and users.
    pub fn has_access_of(&self, other: &Self) -> bool {
        self.users_version() == other.users_version()
            && ACCESS_SETTINGS.iter().all(|name| self.settings.get(*name) == other.settings.get(*name))
    }
}
