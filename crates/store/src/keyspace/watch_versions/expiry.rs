//! Tells whether a command has changed a key's expiry since a blocking pop, for the put-back that undoes the pop.
//!
//! From feature level 8 on, such a key gets a second [exact version](super::exact), under the complement of its name's
//! hash. Adding and removing elements leaves that version alone, even if the key is emptied and created again.

use super::exact::ExactVersions;
use super::{Overwritten, Presence, WatchVersions};
use crate::{Event, Name, Store};

fn expiry_hash(name: Name<'_>) -> u64 {
    !name.hash()
}

/// Returns when a key expires, if it has an expiry and is alive, and then tracks the changes of that expiry.
pub fn track_expiry(store: &mut Store, name: Name<'_>, log_time_ms: u64) -> Option<u64> {
    let at_ms = store.record_of(name).filter(|record| !record.is_expired(log_time_ms))?.expires_at_ms()?;
    // A later command of the same entry must count as a change.
    let (version, names_max) = (store.changes.index.saturating_sub(1), store.tracked_names_max());
    store.edit_watch_versions(|versions| {
        let exact = versions.exact.get_or_insert_with(|| ExactVersions::new(log_time_ms));
        exact.track([expiry_hash(name)].into_iter(), names_max, version, log_time_ms);
    });
    Some(at_ms)
}

/// Whether a key's expiry may have changed since [`track_expiry`] returned it in the log entry `index`.
pub fn has_expiry_changed(store: &Store, name: Name<'_>, index: u64) -> bool {
    let presence = Presence { existed: true, has_record: false };
    let exact = store.exact_versions();
    let last_change = exact.and_then(|exact| exact.last_change(name.database, expiry_hash(name), presence));
    last_change.is_none_or(|last_change| index <= last_change)
}

impl Event {
    /// Whether the event sets or removes the expiry of a key, or replaces the key together with its expiry. `Del` is
    /// left to [`Store::remove`], because it also follows the removal of a key's last element.
    pub(crate) fn changes_expiry(self) -> bool {
        self.replaces_key()
            || matches!(self, Self::Expire | Self::Persist | Self::RenameFrom | Self::MoveFrom)
    }
}

impl WatchVersions {
    /// Records that a key's expiry changed at log index `index`. `save` gets the version that this alters.
    #[cold]
    pub(crate) fn record_expiry_change(
        &mut self,
        name: Name<'_>,
        index: u64,
        save: impl FnOnce(Overwritten),
    ) {
        if let Some(exact) = &mut self.exact {
            exact.record_change(expiry_hash(name), index, |old| save(Overwritten(old)));
        }
    }
}
