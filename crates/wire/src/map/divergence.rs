//! Ends the use of a map that the meta group has not committed (`docs/internals/histories.md`).

use super::ClusterMap;

impl ClusterMap {
    /// The map that replaces both this one of the meta group and the `diverged` one, whose epoch is higher.
    #[must_use]
    pub fn superseding(&self, diverged: &Self) -> Self {
        // Partitions have followed the diverged map. They cannot take back a new replica, a feature level or a step of an import.
        let is_binding = self.next_replica < diverged.next_replica
            || self.feature_level < diverged.feature_level
            || self.following().version() < diverged.following().version();
        let mut map = if is_binding { diverged } else { self }.clone();
        let epoch = diverged.epoch + 1;
        map.epoch = epoch;
        // Users and libraries are sent and adopted only if their version is new, and both maps may have used the same ones.
        if let Some(users) = &mut map.state_mut().users {
            users.version = epoch;
        }
        if self.functions().version != 0 || diverged.functions().version != 0 {
            let functions = map.functions_mut();
            functions.version = epoch;
            functions.libraries.iter_mut().for_each(|library| library.version = epoch);
        }
        map
    }
}
