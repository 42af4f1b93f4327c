//! The one moment at which an attempt judges expiry: the time of its latest grant.
//!
//! A further hold moves the moment. What was due stays due, so the earlier replies stand unless something that they have
//! shown alive is due now. The transaction then starts again.

use crate::transaction::plan::Plan;
use ringfort_ring::{SLOTS, Slot};
use ringfort_wire::distributed::{TryOptions, grant_time, split_first_expiry, with_moment};

/// Attempts that an expiry may end before their transaction holds every slot. It then needs no further hold, so its moment
/// cannot move. That stops all other clients, so it is left to scripts that meet new slots in each attempt.
const EXPIRED_ATTEMPTS_MAX: u8 = 4;

/// What an attempt knows of time, in milliseconds since 1970.
#[derive(Debug, Default)]
pub(super) struct AttemptMoment {
    /// `None` until a grant has told its time.
    at_ms: Option<u64>,
    /// The earliest expiry that a `Try` has found alive.
    first_expiry_ms: Option<u64>,
}

impl AttemptMoment {
    /// Takes the times out of the encoded answer to any step.
    pub(super) fn observe(&mut self, answer: &[u8]) {
        self.at_ms = self.at_ms.max(grant_time(answer));
        self.first_expiry_ms = self.first_expiry_ms.into_iter().chain(split_first_expiry(answer).0).min();
    }

    pub(super) fn at_ms(&self) -> u64 {
        self.at_ms.unwrap_or(0)
    }

    /// Adds the moment to the options of a `Try`.
    pub(super) fn sequence_number(&self, options: TryOptions) -> TryOptions {
        with_moment(options, self.at_ms)
    }

    /// Whether something that the attempt has found alive is due by its moment.
    pub(super) fn has_passed_an_expiry(&self) -> bool {
        self.first_expiry_ms.zip(self.at_ms).is_some_and(|(expiry_ms, at_ms)| expiry_ms <= at_ms)
    }
}

/// Prepares the next attempt after one whose moment [has passed an expiry](AttemptMoment::has_passed_an_expiry).
pub(super) fn count_expired_attempt(plan: &mut Plan) {
    plan.expired_attempts = plan.expired_attempts.saturating_add(1);
    if plan.expired_attempts >= EXPIRED_ATTEMPTS_MAX {
        plan.meet((0..SLOTS).map(Slot));
    }
}
