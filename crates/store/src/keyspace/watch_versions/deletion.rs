//! Tells whether a key was deleted since a blocking pop, so that the put-back of that pop does not bring the key back.
//!
//! From feature level 10 on, a pop gives its key and its database an [exact version](super::exact) each, which only
//! deletions and flushes raise. Removing elements does not, even if that empties the key, and neither does a new name.
//! In doubt a key counts as not deleted, so that no element is lost.

use super::exact::ExactVersions;
use super::{Overwritten, WatchVersions};
use crate::{Name, Store};

/// Keeps these versions apart from those of WATCH and of expiries.
const SALT: u64 = 0x9e37_79b9_7f4a_7c15;

/// What a command has removed as a whole.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Deletion<'a> {
    Key(Name<'a>),
    Database(u8),
}

impl Deletion<'_> {
    fn hash(self) -> u64 {
        match self {
            Self::Key(name) => name.hash() ^ SALT,
            Self::Database(database) => u64::from(database) ^ SALT,
        }
    }
}

fn hashes_of(name: Name<'_>) -> [u64; 2] {
    [Deletion::Key(name), Deletion::Database(name.database)].map(Deletion::hash)
}

impl Store {
    /// Tracks the deletions of a key from now on.
    pub fn track_deletion(&mut self, name: Name<'_>, log_time_ms: u64) {
        let (index, names_max) = (self.changes.index, self.tracked_names_max());
        self.edit_watch_versions(|versions| {
            let exact = versions.exact.get_or_insert_with(|| ExactVersions::new(log_time_ms));
            exact.track(hashes_of(name).into_iter(), names_max, 0, log_time_ms);
            // A deletion by an earlier command of the same entry must not count.
            for hash in hashes_of(name) {
                if let Some(version) = exact.version_mut(hash) {
                    *version = index.saturating_sub(1).min(*version);
                }
            }
        });
    }

    /// Whether a key has certainly been deleted or replaced, or has expired, since [`Store::track_deletion`] was called in
    /// the log entry `index`.
    pub fn is_deleted_since(&self, name: Name<'_>, index: u64, log_time_ms: u64) -> bool {
        let version = |hash| self.exact_versions()?.version(hash);
        hashes_of(name).into_iter().filter_map(version).any(|version| index <= version)
            || self.record_of(name).is_some_and(|record| record.is_expired(log_time_ms))
    }
}

impl WatchVersions {
    /// Records a deletion at log index `index`. `save` gets the version that this alters.
    #[cold]
    pub(crate) fn record_deletion(
        &mut self,
        deletion: Deletion<'_>,
        index: u64,
        save: impl FnOnce(Overwritten),
    ) {
        if let Some(exact) = &mut self.exact {
            exact.record_change(deletion.hash(), index, |old| save(Overwritten(old)));
        }
    }
}
