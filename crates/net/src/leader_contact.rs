//! Decides when a node or a proxy is *cut off*: it has reached the leader of no partition for some seconds.
//!
//! One leader is enough to stay ready. A lost partition looks the same from every process, so turning clients away would
//! only take the other partitions from them too.

use crate::events::record_logged;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use ringfort_session::EventKind;
use ringfort_session::metrics::Exposition;
use tracing::Level;

/// Time without a leader after which a process is cut off. It outlasts several elections.
const CUT_OFF_MS: u64 = 3000;
/// The most time that one check counts for. A process that was paused or got no CPU must fail further checks first.
const CHECK_MS_MAX: u64 = 1000;

/// The time for which a process has looked for a leader in vain.
#[derive(Debug, Default)]
pub struct LeaderContact {
    missing_ms: AtomicU64,
}

impl LeaderContact {
    /// Records the result of a check, and the time since the one before. Only one task may call this.
    pub fn record(&self, has_leader: bool, elapsed: Duration) {
        let was_cut_off = self.is_cut_off();
        if has_leader {
            self.missing_ms.store(0, Ordering::Relaxed);
        } else {
            self.missing_ms.fetch_add((elapsed.as_millis() as u64).min(CHECK_MS_MAX), Ordering::Relaxed);
        }
        match (was_cut_off, self.is_cut_off()) {
            (false, true) => {
                let text = "this process reaches no leader, and reports itself as unready";
                tracing::warn!("{text}");
                record_logged(Level::WARN, EventKind::Unfit, text.to_owned());
            }
            (true, false) => {
                let text = "this process reaches a leader again";
                tracing::info!("{text}");
                record_logged(Level::INFO, EventKind::Unfit, text.to_owned());
            }
            _ => {}
        }
    }

    /// Whether clients should use another process.
    pub fn is_cut_off(&self) -> bool {
        self.missing_ms.load(Ordering::Relaxed) >= CUT_OFF_MS
    }

    /// The reason that a health check gives; `None` unless the process is cut off.
    pub fn problem(&self) -> Option<&'static str> {
        self.is_cut_off().then_some("it reaches no leader: it is cut off, or most nodes are down")
    }

    /// Writes the metric `ringfort_cut_off`.
    pub fn write_metrics(&self, out: &mut Exposition) {
        let help = "1 after 3 s without any leader, else 0.";
        out.singles(&[("ringfort_cut_off", &u8::from(self.is_cut_off()), help)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unbroken_series_of_failed_checks_cuts_a_process_off() {
        let contact = LeaderContact::default();
        for (has_leader, seconds, expected) in [
            // The process was paused.
            (false, 60, false),
            (false, 1, false),
            (true, 1, false),
            (false, 1, false),
            (false, 1, false),
            (false, 1, true),
            (true, 1, false),
        ] {
            contact.record(has_leader, Duration::from_secs(seconds));
            assert_eq!(contact.is_cut_off(), expected);
        }
    }
}
