//! The function libraries in the map. They may take megabytes, so map updates include them only when they have changed.
//! The users are left out in the same way.

use super::ClusterMap;
use crate::functions::Functions;
use std::borrow::Cow;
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
        self.after(epoch).to_json()
    }

    /// This map without the libraries and users that a receiver with the map of `epoch` has.
    pub(super) fn after(&self, epoch: u64) -> Cow<'_, Self> {
        if !self.has_libraries_of(epoch) && !self.has_users_of(epoch) {
            return Cow::Borrowed(self);
        }
        let mut map = self.clone();
        if self.has_libraries_of(epoch) {
            map.functions_mut().libraries.clear();
        }
        if let Some(users) = map.state_mut().users.as_mut().filter(|_| self.has_users_of(epoch)) {
            users.by_name.clear();
        }
        Cow::Owned(map)
    }

    /// Parses the output of [`ClusterMap::to_json_after`] for the epoch of `known` or for 0, or that of
    /// [`ClusterMap::to_update`] for `known`. What they omit is copied from `known`.
    ///
    /// # Errors
    /// The map is invalid; see [`ClusterMap::from_json`].
    pub fn from_json_after(bytes: &[u8], known: Option<&Self>) -> Result<Self, super::MapError> {
        let Some(known) = known else { return Self::from_json(bytes) };
        known.updated(bytes).unwrap_or_else(|| Ok(Self::from_json(bytes)?.completed_by(known)))
    }

    /// Puts back what [`Self::after`] has left out for a receiver that has `known`.
    pub(super) fn completed_by(mut self, known: &Self) -> Self {
        if self.has_libraries_of(known.epoch) {
            self.functions_mut().libraries.clone_from(&known.functions().libraries);
        }
        if self.has_users_of(known.epoch) {
            self.state_mut().users.clone_from(&known.state().users);
        }
        self
    }

    fn has_users_of(&self, epoch: u64) -> bool {
        (1..=epoch).contains(&self.users_version())
    }

    fn has_libraries_of(&self, epoch: u64) -> bool {
        (1..=epoch).contains(&self.functions().version)
    }
}
