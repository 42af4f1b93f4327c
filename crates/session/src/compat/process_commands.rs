//! RINGFORT LOG and RINGFORT FAULT for a [`Host`](crate::Host) of another program that does not implement them.
//!
//! The log and the faults belong to `ringfort-net`, which depends on this crate, so it registers its functions here.

use std::sync::OnceLock;

/// The error reply to RINGFORT FAULT in a process that has not enabled faults.
pub const FAULTS_NOT_ENABLED: &str =
    "ERR faults are for tests and not enabled in this process: start it with --faults";

static REGISTERED: OnceLock<ProcessCommands> = OnceLock::new();

/// The defaults for the methods of [`Host`](crate::Host) with the same names.
#[derive(Debug, Clone, Copy)]
pub struct ProcessCommands {
    /// Returns the levels that the process logs.
    pub log_levels: fn() -> Option<String>,
    /// Changes the levels that the process logs.
    pub set_log_levels: fn(&str) -> Result<(), String>,
    /// Executes RINGFORT FAULT.
    pub fault: fn(&[&[u8]]) -> Result<String, String>,
}

impl ProcessCommands {
    /// The answers of a process that has neither a log nor faults.
    const UNAVAILABLE: Self = Self {
        log_levels: || None,
        set_log_levels: |_| Err("this process has no log".to_owned()),
        fault: |_| Err(FAULTS_NOT_ENABLED.to_owned()),
    };

    /// Makes these the defaults of the process. Only the first call counts.
    pub fn register(self) {
        REGISTERED.get_or_init(|| self);
    }

    pub(crate) fn get() -> &'static Self {
        REGISTERED.get().unwrap_or(&Self::UNAVAILABLE)
    }
}
