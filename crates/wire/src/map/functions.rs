//! The function libraries in the map. They may take megabytes, so map updates include them only when they have changed.
//! The users are left out in the same way.

use super::ClusterMap;
use crate::functions::Functions;
use std::collections::VecDeque;

static NONE: Functions =
    Functions { version: 0, libraries: Vec::new(), receipts: VecDeque::new(), forgotten_epoch: 0 };

impl ClusterMap {
    /// The cluster's libraries.
    pub fn functions(&self) -> &Functions {
        self.state().functions.as_deref().unwrap_or(&NONE)
    }

    /// The cluster's libraries, for the meta group to change. Needs level 6.
    pub fn functions_mut(&mut self) -> &mut Functions {
        self.state_mut().functions.get_or_insert_default()
    }

    /// A copy of the map without the function libraries.
    pub fn without_functions(&self) -> Self {
        let mut map = self.clone();
        map.state_mut().functions = None;
        map
    }

    /// Like [`ClusterMap::to_json`], but omits the libraries, and the users, if a receiver that has the map of `epoch`
    /// already has them.
    pub fn to_json_after(&self, epoch: u64) -> Vec<u8> {
        if !self.has_libraries_of(epoch) && !self.has_users_of(epoch) {
            return self.to_json();
        }
        let mut map = self.clone();
        if self.has_libraries_of(epoch) {
            map.functions_mut().libraries.clear();
        }
        if let Some(users) = map.state_mut().users.as_mut().filter(|_| self.has_users_of(epoch)) {
            users.by_name.clear();
        }
        map.to_json()
    }

    /// Parses the output of [`ClusterMap::to_json_after`] for the epoch of `known`, or for 0. Omitted libraries and
    /// users are copied from `known`.
    ///
    /// # Errors
    /// The map is invalid; see [`ClusterMap::from_json`].
    pub fn from_json_after(bytes: &[u8], known: Option<&Self>) -> Result<Self, String> {
        let mut map = Self::from_json(bytes)?;
        if let Some(known) = known.filter(|known| map.has_libraries_of(known.epoch)) {
            map.functions_mut().libraries.clone_from(&known.functions().libraries);
        }
        if let Some(known) = known.filter(|known| map.has_users_of(known.epoch)) {
            map.state_mut().users.clone_from(&known.state().users);
        }
        Ok(map)
    }

    fn has_users_of(&self, epoch: u64) -> bool {
        (1..=epoch).contains(&self.users_version())
    }

    fn has_libraries_of(&self, epoch: u64) -> bool {
        (1..=epoch).contains(&self.functions().version)
    }
}
