//! What the map records of the config key `leaders` (`docs/internals/leaders.md`).
//!
//! All of this needs level 8.

use super::ClusterMap;
use ringfort_ordered::OrderedSet;
use serde::{Deserialize, Serialize};

/// Where the operator wants the leaders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaderPreference {
    /// `auto`, a node or a zone. Empty if the leaders are spread.
    pub name: String,
    /// The partitions that `ringfort transfer` has given to a node which `name` does not prefer.
    #[serde(skip_serializing_if = "OrderedSet::is_empty")]
    pub transferred: OrderedSet<u16>,
    /// The name to restore if the membership change in progress is aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

impl LeaderPreference {
    const NONE: &Self = &Self { name: String::new(), transferred: OrderedSet::new(), before: None };
}

impl ClusterMap {
    /// Where the operator wants the leaders.
    pub fn leader_preference(&self) -> &LeaderPreference {
        self.state().leaders.as_deref().unwrap_or(LeaderPreference::NONE)
    }

    /// Changes the preference, and returns whether that had an effect. The caller raises the epoch.
    pub fn change_leader_preference(&mut self, change: impl FnOnce(&mut LeaderPreference)) -> bool {
        let mut preference = self.leader_preference().clone();
        change(&mut preference);
        let is_changed = preference != *self.leader_preference();
        // A map without a preference has the bytes of earlier levels.
        self.state_mut().leaders = (preference != *LeaderPreference::NONE).then(|| Box::new(preference));
        is_changed
    }
}
