//! Decides when a peer's refusal of a link deserves a warning. Does no I/O.

/// The reason with which a node refuses links until its workers run.
pub const STARTING: &str = "this node is still starting";

/// Whether a link has failed for that reason.
pub(in crate::worker) fn is_starting(error: &std::io::Error) -> bool {
    error.to_string().contains(STARTING)
}

/// How long a peer may refuse before a warning is logged, µs. It may only lack the newest map.
const PATIENCE_US: u64 = 5_000_000;

/// The consecutive refusals of one link.
#[derive(Default)]
pub(super) struct Refusals {
    reason: String,
    /// When this reason was first seen, µs. `None` if it was logged already, or needs no warning.
    since_us: Option<u64>,
}

impl Refusals {
    /// Records a refusal. Returns true once, when the same reason has lasted for [`PATIENCE_US`].
    pub(super) fn record(&mut self, reason: String, now_us: u64) -> bool {
        if reason != self.reason {
            *self = Self { since_us: (!reason.contains(STARTING)).then_some(now_us), reason };
        }
        self.since_us.take_if(|since_us| *since_us + PATIENCE_US <= now_us).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_lasts_is_said_once_and_a_start_never() {
        let mut refusals = Refusals::default();
        let mut warns = |reason: &str| [0, 1, 2].map(|n| refusals.record(reason.to_owned(), n * PATIENCE_US));
        assert_eq!(warns(STARTING), [false; 3]);
        assert_eq!(warns("node n4 is not a member"), [false, true, false]);
    }
}
