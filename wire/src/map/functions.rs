//! The libraries of functions within the map. They may take megabytes, so who follows the map gets them only when they change.

use super::ClusterMap;
use crate::functions::Functions;
use std::collections::VecDeque;

static NONE: Functions =
    Functions { version: 0, libraries: Vec::new(), receipts: VecDeque::new(), forgotten_epoch: 0 };

impl ClusterMap {
    /// The cluster's libraries.
    pub fn functions(&self) -> &Functions {
        self.meta.functions.as_deref().unwrap_or(&NONE)
    }

    /// The same, for the meta group to change. From [`level::SCRIPTS`](crate::level::SCRIPTS) on.
    pub fn functions_mut(&mut self) -> &mut Functions {
        self.meta.functions.get_or_insert_default()
    }

    /// A copy that tells nothing of them.
    pub fn without_functions(&self) -> Self {
        let mut map = self.clone();
        map.meta.functions = None;
        map
    }

    /// [`ClusterMap::to_json`] for one who has the map of `epoch`.
    pub fn to_json_after(&self, epoch: u64) -> Vec<u8> {
        if !self.has_libraries_of(epoch) {
            return self.to_json();
        }
        let mut map = self.clone();
        map.functions_mut().libraries.clear();
        map.to_json()
    }

    /// Reads what [`ClusterMap::to_json_after`] has written for the epoch of `known`, or for 0.
    ///
    /// # Errors
    /// As [`ClusterMap::from_json`].
    pub fn from_json_after(bytes: &[u8], known: Option<&Self>) -> Result<Self, String> {
        let mut map = Self::from_json(bytes)?;
        if let Some(known) = known.filter(|known| map.has_libraries_of(known.epoch)) {
            map.functions_mut().libraries.clone_from(&known.functions().libraries);
        }
        Ok(map)
    }

    fn has_libraries_of(&self, epoch: u64) -> bool {
        (1..=epoch).contains(&self.functions().version)
    }
}
