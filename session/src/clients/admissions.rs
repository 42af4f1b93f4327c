//! Revokes the connections that an outdated cluster map has admitted.
//!
//! As in Redis, a connection stays authenticated when the password changes. But a process that was down, paused or cut off
//! learns of a change late, and admits by the old password meanwhile. So each connection records when it was admitted, the
//! map records when the settings changed, and the process compares the two when it gets that map.
//!
//! The two times come from different machines. A change therefore takes effect [`CLOCK_SKEW_MAX_MS`] after its log time, and
//! CONFIG SET answers only after as long again (Spanner's commit wait). If the clocks differ by less, every connection
//! admitted before the command was sent stays, and every one admitted after its reply is revoked.
//!
//! # Invariants
//! Admissions and the check of all connections happen under one lock, so a worker whose own map is a moment behind cannot
//! admit a connection that the check has passed already.

use super::{Clients, Record};
use crate::protected_mode;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicU64};
use parking_lot::Mutex;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::REQUIREPASS;

/// How far the clocks of two machines may differ without an error in who is revoked, ms. NTP keeps them within a few ms.
pub const CLOCK_SKEW_MAX_MS: u64 = 250;

/// The process-wide state of admissions.
#[derive(Debug, Default)]
pub(super) struct Admissions {
    /// The settings of the newest map. `None` before the first one.
    access: Mutex<Option<Access>>,
    /// See [`Clients::suspend_admissions`].
    is_suspended: AtomicBool,
}

/// The access settings of one epoch.
#[derive(Debug)]
struct Access {
    epoch: u64,
    /// Empty if no password is set.
    password: String,
    is_protected: bool,
}

/// The admission state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// When it was admitted, ms since 1970, plus one. 0: it is not admitted.
    since: AtomicU64,
    is_authenticated: AtomicBool,
    /// Whether it was revoked, and its session has not reacted yet.
    is_revoked: AtomicBool,
}

/// How long an admission lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grant {
    /// It outlasts changes of the password.
    Authenticated,
    /// The connection has not authenticated, and runs commands only while there is no password.
    WhileOpen,
}

impl Clients {
    /// Suspends admissions while the process's map may be outdated, or resumes them. While suspended, it admits nobody
    /// and answers LOADING.
    pub fn suspend_admissions(&self, is_suspended: bool) {
        self.admissions.is_suspended.store(is_suspended, Release);
    }

    pub(crate) fn are_admissions_suspended(&self) -> bool {
        self.admissions.is_suspended.load(Acquire)
    }

    /// Admits a connection that satisfies the settings of `map`. Returns `false` if the process has a newer map that it
    /// does not satisfy.
    pub(crate) fn admit(&self, record: &Record, grant: Grant, map: &ClusterMap, now_ms: u64) -> bool {
        let newest = self.admissions.access.lock();
        if newest
            .as_ref()
            .is_some_and(|newest| newest.epoch > map.epoch && newest.excludes(&Access::of(map), record))
        {
            return false;
        }
        record.admission.grant(grant, now_ms);
        true
    }

    /// Authenticates a new connection if no password is set. As in Redis, it then stays authenticated even if a
    /// password is set before its first command.
    pub(super) fn admit_if_open(&self, record: &Record, accepted_ms: u64) {
        let is_open = |access: &Access| access.password.is_empty() && !access.denies(record);
        let access = self.admissions.access.lock();
        if !self.are_admissions_suspended() && access.as_ref().is_some_and(is_open) {
            record.admission.grant(Grant::Authenticated, accepted_ms);
        }
    }

    /// Adopts a map's access settings, and revokes the connections that the previous settings admitted after they were
    /// outdated.
    pub(super) fn follow_access(&self, map: &ClusterMap) {
        let mut access = self.admissions.access.lock();
        if access.as_ref().is_some_and(|known| known.epoch >= map.epoch) {
            return;
        }
        let old = access.take();
        let new = access.insert(Access::of(map));
        let Some((outdated_ms, old)) = old.and_then(|old| Some((map.access_outdated_ms(old.epoch)?, old)))
        else {
            return;
        };
        let effective_ms = outdated_ms.saturating_add(CLOCK_SKEW_MAX_MS);
        let mut revoked = 0;
        for record in self.records() {
            if record.admission.since_ms().is_some_and(|since_ms| since_ms >= effective_ms)
                && new.excludes(&old, &record)
            {
                record.admission.revoke();
                self.signal(&record);
                revoked += 1;
            }
        }
        if revoked > 0 {
            tracing::warn!(
                connections = revoked,
                "this process learned late that requirepass or protected-mode has changed: connections that it admitted \
                 meanwhile must authenticate"
            );
        }
    }
}

impl Access {
    fn of(map: &ClusterMap) -> Self {
        let password = map.setting(REQUIREPASS).to_owned();
        Self { epoch: map.epoch, password, is_protected: protected_mode::is_protected(Some(map)) }
    }

    /// Whether these settings would refuse a connection that `old` has admitted.
    fn excludes(&self, old: &Self, record: &Record) -> bool {
        if self.password.is_empty() { self.denies(record) } else { self.password != old.password }
    }

    /// Whether protected mode keeps a connection out, provided that there is no password.
    fn denies(&self, record: &Record) -> bool {
        self.is_protected && !record.address.is_loopback()
    }
}

impl Admission {
    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Relaxed)
    }

    /// Whether the connection was revoked since the last call.
    pub(crate) fn take_revoked(&self) -> bool {
        self.is_revoked.swap(false, Relaxed)
    }

    /// Forgets the admission, as RESET does.
    pub(crate) fn clear(&self) {
        self.is_authenticated.store(false, Relaxed);
        self.since.store(0, Relaxed);
    }

    fn since_ms(&self) -> Option<u64> {
        self.since.load(Relaxed).checked_sub(1)
    }

    fn grant(&self, grant: Grant, now_ms: u64) {
        // An authenticated connection that repeats AUTH keeps its time: its first admission still holds.
        if !self.is_authenticated() {
            self.since.store(now_ms.saturating_add(1), Relaxed);
            self.is_authenticated.store(grant == Grant::Authenticated, Relaxed);
        }
        self.is_revoked.store(false, Relaxed);
    }

    fn revoke(&self) {
        self.clear();
        self.is_revoked.store(true, Relaxed);
    }
}
