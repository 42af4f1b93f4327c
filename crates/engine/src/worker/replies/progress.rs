//! Measures how fast a link carries large replies, so that no client of another proxy has to wait for a slow one.

/// Replies are late if the link needs more checks than this for them. Checks are 100 ms apart.
const LATE_CHECKS: usize = 3;
/// Fewer bytes are never late. They take no more than a few round trips.
const LATE_BYTES_MIN: usize = 256 << 10;
/// Other clients do not wait for a congested link that has carried less than this, 30 MiB a second, in each of
/// [`SLOW_CHECKS`] checks. Its proxy may then lose replies, so a busy moment of a fast link must not be enough.
const SLOW_BYTES: usize = 3 << 20;
const SLOW_CHECKS: u32 = 5;
/// A partition without other clients waits for a link that carries [`MOVING_PARTS`] parts within this many checks: 4 MiB in
/// 2 s by default.
const MOVING_CHECKS: u32 = 20;
const MOVING_PARTS: u32 = 64;

/// The speed of one link.
#[derive(Debug)]
pub(super) struct Progress {
    /// The bytes that the link has carried between the last two checks at which it was busy throughout. That grows again
    /// while it is not, so that a link counts as fast unless it has shown otherwise.
    bytes_per_check: usize,
    /// The bytes that it has carried since the last check; `None` if it has been idle meanwhile.
    sent_bytes: Option<usize>,
    /// The parts that the proxy has taken, and the checks that have passed, since it last showed that it is moving.
    parts: u32,
    checks: u32,
    /// The checks in a row at which it was congested and slow.
    slow_checks: u32,
    /// Whether it has been too slow for other clients since it became congested.
    delays_others: bool,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            bytes_per_check: usize::MAX,
            sent_bytes: None,
            parts: 0,
            checks: 0,
            slow_checks: 0,
            delays_others: false,
        }
    }
}

impl Progress {
    pub(super) fn note_sent(&mut self, bytes: usize) {
        self.sent_bytes = self.sent_bytes.map(|sent| sent + bytes);
    }

    pub(super) fn note_taken_part(&mut self) {
        self.parts = self.parts.saturating_add(1);
    }

    /// Records that no large reply is left.
    pub(super) fn note_idle(&mut self) {
        self.sent_bytes = None;
    }

    /// Records that other clients wait for the link.
    pub(super) fn note_others_waiting(&mut self) {
        self.delays_others |= self.slow_checks >= SLOW_CHECKS;
    }

    /// Lets 100 ms pass.
    pub(super) fn check(&mut self, has_large: bool, is_congested: bool) {
        let grown = self.bytes_per_check.saturating_add(self.bytes_per_check / 4).max(LATE_BYTES_MIN);
        self.bytes_per_check = self.sent_bytes.unwrap_or(grown);
        self.sent_bytes = has_large.then_some(0);
        let is_slow = is_congested && self.bytes_per_check < SLOW_BYTES;
        self.slow_checks = if is_slow { self.slow_checks.saturating_add(1) } else { 0 };
        self.delays_others &= is_congested;
        if !has_large || self.parts >= MOVING_PARTS {
            self.parts = 0;
            self.checks = 0;
        } else {
            self.checks = self.checks.saturating_add(1);
        }
    }

    /// Whether the last of `queued_bytes` will be late.
    pub(super) fn is_late(&self, queued_bytes: usize) -> bool {
        queued_bytes >= LATE_BYTES_MIN && queued_bytes / LATE_CHECKS > self.bytes_per_check
    }

    pub(super) fn may_be_awaited(&self) -> bool {
        self.checks < MOVING_CHECKS && !self.delays_others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_slow_only_while_it_shows_that() {
        let mut progress = Progress::default();
        progress.check(true, true);
        assert!(!progress.is_late(1 << 30));
        progress.note_sent(1 << 20);
        progress.check(true, true);
        assert_eq!([2 << 20, 4 << 20].map(|bytes| progress.is_late(bytes)), [false, true]);
        progress.note_idle();
        (0..30).for_each(|_| progress.check(false, false));
        assert!(!progress.is_late(1 << 30));
    }

    #[test]
    fn other_clients_wait_for_a_link_until_it_has_been_slow_for_a_while() {
        let mut progress = Progress::default();
        progress.check(true, true);
        let mut carries = |bytes| {
            progress.note_sent(bytes);
            progress.check(true, true);
            progress.note_others_waiting();
            progress.may_be_awaited()
        };
        assert!([0, 0, 0, 0, SLOW_BYTES, 0, 0, 0, 0].into_iter().all(&mut carries));
        assert!(!carries(SLOW_BYTES - 1));
        progress.check(false, false);
        assert!(progress.may_be_awaited());
    }
}
