//! Why a session's next command waits, and what has been done for it already. Such a command was rewound in the input, and
//! is decoded again.

use core::mem::{replace, take};

#[derive(Debug, Default)]
pub(crate) struct NextCommand {
    /// Whether it waits for the end of CLIENT PAUSE, for the next turn, or for the access lease.
    is_paused: bool,
    /// Whether `is_paused` is set for the lease.
    awaits_lease: bool,
    /// Since when the commands in the input have waited for the lease.
    lease_wait_since_us: Option<u64>,
    /// Whether it is an EVALSHA whose flags were already requested during CLIENT PAUSE.
    has_probed: bool,
    /// Whether it is a SHUTDOWN SAVE that has already requested its save.
    awaits_final_save: bool,
    /// Whether it was already handed to the host once; see [`Session::return_command`](super::Session::return_command).
    is_returned: bool,
}

impl NextCommand {
    /// Whether the command waits, for whatever reason.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Whether the command waits for the host to resume it, and not for the lease.
    #[inline]
    pub(crate) fn awaits_resume(&self) -> bool {
        self.is_paused && !self.awaits_lease
    }

    pub(crate) fn pause(&mut self) {
        self.is_paused = true;
    }

    pub(crate) fn resume(&mut self) {
        self.is_paused = false;
    }

    pub(super) fn pause_for_lease(&mut self) {
        self.is_paused = true;
        self.awaits_lease = true;
    }

    /// Whether the commands in the input have waited for the lease for `wait_us`. The first call starts the wait.
    pub(super) fn has_awaited_lease_for(&mut self, wait_us: u64, now_us: u64) -> bool {
        *self.lease_wait_since_us.get_or_insert(now_us) + wait_us <= now_us
    }

    /// Lets the next wait for the lease start from zero.
    pub(super) fn reset_lease_wait(&mut self) {
        self.lease_wait_since_us = None;
    }

    /// Lets a command that waits for the lease be decoded again. Returns whether there is one.
    pub(super) fn retry_lease(&mut self, has_lease: bool) -> bool {
        if has_lease {
            self.reset_lease_wait();
        }
        let was_held = take(&mut self.awaits_lease);
        self.is_paused &= !was_held;
        was_held
    }

    /// Records that the script's flags are requested. Returns `false` if they were requested before.
    pub(crate) fn begin_probe(&mut self) -> bool {
        !replace(&mut self.has_probed, true)
    }

    pub(super) fn end_probe(&mut self) {
        self.has_probed = false;
    }

    pub(crate) fn pause_for_final_save(&mut self) {
        self.is_paused = true;
        self.awaits_final_save = true;
    }

    /// Whether the command has waited for its final save, which must then have failed.
    pub(crate) fn take_final_save(&mut self) -> bool {
        take(&mut self.awaits_final_save)
    }

    pub(super) fn mark_returned(&mut self) {
        self.is_returned = true;
    }

    #[inline]
    pub(super) fn is_returned(&self) -> bool {
        self.is_returned
    }

    #[inline]
    pub(super) fn take_returned(&mut self) -> bool {
        take(&mut self.is_returned)
    }
}
