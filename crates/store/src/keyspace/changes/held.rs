//! Holds back the changes of an open undo log, so that nobody learns of a change that is then undone.

use super::{Change, Changes};
use crate::Store;
use crate::keyspace::watch_versions::Overwritten;

/// Maximum size of the changes that are held back. Beyond it they are dropped, and the commit reports a gap.
pub(crate) const HELD_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 64 << 20 };

/// The largest number of overwritten watch versions for which a closed log keeps room.
const KEPT_VERSIONS_MAX: usize = 64;

/// What [`Changes`] needs for a commit or a rollback.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The position in the list of changes from which they are held back. `None` while the undo log is closed.
    from: Option<usize>,
    /// Size of the changes since the log was opened, including those that were dropped.
    bytes: usize,
    /// Log index and sequence number of the last change before the log was opened.
    last: (u64, u64),
    /// A version is saved only if it changes, so one log entry saves each tracked name at most once.
    versions: Vec<Overwritten>,
    /// The changes that a commit in slices has not yet put back into the list.
    unreleased: std::vec::IntoIter<Change>,
    /// Whether committed changes were dropped since [`Store::take_changes_gap`] was last called.
    has_gap: bool,
}

impl Store {
    /// Returns whether a commit since the last call had too many changes to hold them back. None of its changes is
    /// reported then, so every observer must assume that any key has changed. This is local to the replica.
    #[inline]
    pub fn take_changes_gap(&mut self) -> bool {
        core::mem::take(&mut self.changes.held.has_gap)
    }
}

impl Changes {
    /// Starts holding back changes.
    #[inline]
    pub(crate) fn hold(&mut self) {
        (self.held.from, self.held.bytes, self.held.last) = (Some(self.list.len()), 0, self.last);
    }

    /// Lets the caller take the changes that were held back.
    #[inline]
    pub(crate) fn release(&mut self) {
        self.held.has_gap |= self.held.bytes > HELD_BYTES_MAX;
        self.held.close();
    }

    /// Lets the caller take up to `count` more of the changes that were held back. Returns `true` if none is left.
    pub(crate) fn release_some(&mut self, count: usize) -> bool {
        let from = self.held.from.unwrap_or(0);
        if self.list.len().saturating_sub(from) > count {
            // Move them out of the list, or taking each slice from its front would copy all the others.
            self.held.unreleased = core::mem::take(&mut self.list).into_iter();
            self.list.extend(self.held.unreleased.by_ref().take(from));
        }
        self.list.extend(self.held.unreleased.by_ref().take(count));
        self.held.from = Some(self.list.len());
        let is_done = self.held.unreleased.len() == 0;
        if is_done {
            self.held.unreleased = Default::default();
        }
        is_done
    }

    /// Drops one change that was held back, or restores one watch version. Returns `false` if nothing is left.
    pub(crate) fn take_back_one(&mut self) -> bool {
        if self.held.from.is_some_and(|from| self.list.len() > from) {
            return self.list.pop().is_some();
        }
        let Some(old) = self.held.versions.pop() else { return false };
        if let Some(watch_versions) = &mut self.watch_versions {
            watch_versions.restore(old);
        }
        true
    }

    /// Stops holding back changes, after all have been taken back.
    pub(crate) fn end_rollback(&mut self) {
        // Replicas have counted different numbers of undone changes, and must agree on the numbers of later ones.
        self.last = self.held.last;
        self.awaited.roll_back();
        self.list.shrink_to_fit();
        self.held.close();
    }

    /// Stops observing writes of keys until [`Changes::unmute`].
    pub(crate) fn mute(&mut self) {
        self.is_observed = false;
    }

    pub(crate) fn unmute(&mut self) {
        self.want(self.wanted);
    }

    /// Takes the changes that are not held back.
    #[inline]
    pub(super) fn take_released(&mut self) -> Vec<Change> {
        match &mut self.held.from {
            None => core::mem::take(&mut self.list),
            Some(from) => self.list.drain(..core::mem::take(from)).collect(),
        }
    }
}

impl Held {
    /// Counts a change of `key`, and returns whether it may be added to `list`. Drops the held changes if they have
    /// become too many.
    #[inline]
    pub(super) fn admit(&mut self, key: &[u8], list: &mut Vec<Change>) -> bool {
        let Some(from) = self.from else { return true };
        self.bytes = self.bytes.saturating_add(size_of::<Change>() + key.len());
        if self.bytes > HELD_BYTES_MAX && list.len() > from {
            list.truncate(from);
            list.shrink_to_fit();
        }
        self.bytes <= HELD_BYTES_MAX
    }

    /// Keeps an overwritten watch version if the undo log is open.
    #[inline]
    pub(super) fn save(&mut self, old: Overwritten) {
        if self.from.is_some() {
            self.versions.push(old);
        }
    }

    #[inline]
    fn close(&mut self) {
        self.from = None;
        self.versions.clear();
        self.versions.shrink_to(KEPT_VERSIONS_MAX);
    }
}
