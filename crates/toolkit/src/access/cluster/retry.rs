//! When a tool tries again, and for how long.

use std::time::Duration;

use ringfort_net::system;
use ringfort_resp::{ErrorClass, parse_redirect};

use crate::access::client::AccessDenied;
use crate::process::pause;

/// Spaces the attempts at one step, and ends them after a timeout.
pub struct Retry {
    timeout: Duration,
    started_us: Option<u64>,
    pause: Duration,
    pause_max: Duration,
}

impl Retry {
    /// The pause after the first failure.
    pub const PAUSE: Duration = Duration::from_millis(50);

    /// The `timeout` runs from the first failure, or from [`Self::start`].
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, started_us: None, pause: Self::PAUSE, pause_max: Self::PAUSE }
    }

    /// Doubles the pause after each failure, up to `pause_max`.
    pub const fn with_backoff(self, pause_max: Duration) -> Self {
        Self { pause_max, ..self }
    }

    /// Lets the first repetition follow at once, because it usually follows a redirection. Later ones wait, because nodes may
    /// point at each other.
    pub const fn first_at_once(self) -> Self {
        Self { pause: Duration::ZERO, ..self }
    }

    /// Starts the timeout now.
    pub fn start(self) -> Self {
        Self { started_us: Some(system::boot_us()), ..self }
    }

    /// Records a failure. Returns whether the time is up.
    pub fn is_over(&mut self) -> bool {
        let now_us = system::boot_us();
        Duration::from_micros(now_us.saturating_sub(*self.started_us.get_or_insert(now_us))) > self.timeout
    }

    /// Sleeps until the next attempt. Returns `error` instead if the time is up, or access is denied.
    pub fn wait_after(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        if self.is_over() || error.is::<AccessDenied>() {
            return Err(error);
        }
        pause(self.pause);
        self.pause = (2 * self.pause).clamp(Self::PAUSE, self.pause_max);
        Ok(())
    }
}

/// Whether a command can succeed later or elsewhere after this error reply. The command may have been executed.
pub fn is_retryable(error: &str) -> bool {
    use ErrorClass::{Busy, ClusterDown, Loading, OutcomeUnknown, TryAgain};
    parse_redirect(error).is_some()
        || matches!(ErrorClass::of_text(error), Busy | ClusterDown | Loading | OutcomeUnknown | TryAgain)
}
