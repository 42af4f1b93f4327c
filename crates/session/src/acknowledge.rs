//! Who must have a write before its client gets the reply: the setting `acknowledge`, and CLIENT ACKNOWLEDGE.
//!
//! Under `leader`, a session marks each SET, SETEX, PSETEX and MSET. The leader may then *accept* the write, and the host
//! answers OK at once. The write is *unconfirmed* until the host learns its real reply. If that is anything but OK, or never
//! comes, the write counts as *lost*, although a later leader may still commit it.
//!
//! WAIT and WAITAOF block until the connection has no unconfirmed write.

use crate::commands::client::override_setting;
use crate::connection::{Connection, Outcome};
use crate::replies::OK;
use crate::{Args, Session};
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicBool, AtomicU64};
use ringfort_resp::{Command, ReplyWriter};
use ringfort_wire::{ClusterMap, settings};

/// The reply of the first WAIT or WAITAOF after a loss. A count would not do: clients repeat WAIT until it is high enough.
pub(crate) const LOST: &str =
    "ERR outcome unknown: a write of this connection was acknowledged by its leader alone, and may be lost";

/// A value of `acknowledge`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Acknowledger {
    Majority,
    Leader,
}

/// The setting, and the counts of accepted writes, that all workers of a process share.
#[derive(Debug, Default)]
pub struct AcceptedWrites {
    /// Whether the setting `acknowledge` is `leader`.
    is_default: AtomicBool,
    accepted: AtomicU64,
    unconfirmed: AtomicU64,
    lost: AtomicU64,
}

/// What has become of the writes that a process has answered before their commit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AcceptedCounts {
    /// All such writes since the start of the process. A split MSET counts once for each partition.
    pub accepted: u64,
    /// The writes that are not known to be committed yet.
    pub unconfirmed: u64,
    /// The writes that were refused after all, or whose outcome is unknown.
    pub lost: u64,
}

impl AcceptedWrites {
    /// Counts a write that is answered before its commit.
    pub fn count_accepted(&self) {
        self.accepted.fetch_add(1, Relaxed);
        self.unconfirmed.fetch_add(1, Relaxed);
    }

    /// Counts the real reply to an accepted write, and logs the first loss and ever fewer of the later ones.
    pub fn count_reply(&self, reply: &[u8]) {
        self.unconfirmed.fetch_sub(1, Relaxed);
        if reply != OK {
            let lost = self.lost.fetch_add(1, Relaxed) + 1;
            if lost.is_power_of_two() {
                let reply = reply.trim_ascii_end().escape_ascii();
                tracing::warn!(lost, %reply, "a write that only its leader had acknowledged may be lost");
            }
        }
    }

    /// The counts since the start of the process.
    pub fn counts(&self) -> AcceptedCounts {
        let [accepted, unconfirmed, lost] =
            [&self.accepted, &self.unconfirmed, &self.lost].map(|count| count.load(Relaxed));
        AcceptedCounts { accepted, unconfirmed, lost }
    }

    /// The value of the setting `acknowledge`.
    pub fn setting(&self) -> &'static str {
        if self.is_default.load(Relaxed) { "leader" } else { "majority" }
    }

    pub(crate) fn follow(&self, map: &ClusterMap) {
        self.is_default.store(map.setting(settings::ACKNOWLEDGE) == "leader", Relaxed);
    }
}

/// What a connection has chosen, and what has become of its accepted writes.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgement {
    /// What CLIENT ACKNOWLEDGE has chosen; `None` to follow the setting.
    chosen: Option<Acknowledger>,
    /// Whether a write was marked since the last WAIT or WAITAOF that found all writes confirmed.
    has_marked: bool,
    unconfirmed: usize,
    /// Whether a write was lost that no WAIT or WAITAOF has reported.
    has_lost: bool,
}

/// What WAIT may say of a connection's earlier writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierWrites {
    Committed,
    Unconfirmed,
    Lost,
}

impl Acknowledgement {
    /// Returns to the setting, for RESET. A later WAIT still covers the earlier writes.
    pub(crate) fn reset(&mut self) {
        self.chosen = None;
    }

    /// Whether an earlier write may have been answered before its commit, or may yet be.
    pub(crate) fn has_marked(&self) -> bool {
        self.has_marked
    }

    /// The state of the earlier writes, all of which must have been answered. A loss is reported once.
    pub(crate) fn take_earlier_writes(&mut self) -> EarlierWrites {
        if self.unconfirmed != 0 {
            return EarlierWrites::Unconfirmed;
        }
        self.has_marked = false;
        if core::mem::take(&mut self.has_lost) { EarlierWrites::Lost } else { EarlierWrites::Committed }
    }
}

impl Connection {
    #[inline]
    fn acknowledger(&self) -> Acknowledger {
        let is_leader = match self.acknowledgement.chosen {
            None => self.clients.all().accepted_writes().is_default.load(Relaxed),
            Some(chosen) => chosen == Acknowledger::Leader,
        };
        // A client that caches must get the invalidation of its own write with the reply, and that comes from the commit.
        // An import must not lose a write in a failover.
        if is_leader && !self.is_tracking() && self.import_mark == 0 {
            Acknowledger::Leader
        } else {
            Acknowledger::Majority
        }
    }

    /// Whether the leader alone may acknowledge this command, which is about to be handed to the host.
    #[inline]
    pub(crate) fn marks_acceptable(&mut self, command: Command) -> bool {
        let is_marked = matches!(command, Command::Set | Command::SetEx | Command::PSetEx | Command::MSet)
            && self.acknowledger() == Acknowledger::Leader;
        if is_marked {
            self.acknowledgement.has_marked = true;
        }
        is_marked
    }

    /// Executes `CLIENT ACKNOWLEDGE [MAJORITY | LEADER | DEFAULT]`.
    pub(crate) fn client_acknowledge(&mut self, args: Args<'_>, out: &mut ReplyWriter<'_>) -> Outcome {
        let values = [("majority", Acknowledger::Majority), ("leader", Acknowledger::Leader)];
        override_setting(values, self.acknowledger(), &mut self.acknowledgement.chosen, args, out)
    }
}

impl Session {
    /// Records that a leader has accepted a write of this client. Call it before answering the write, and call
    /// [`Session::confirm_accepted`] once its real reply is known.
    pub fn note_accepted(&mut self) {
        self.connection.acknowledgement.unconfirmed += 1;
    }

    /// Takes the real reply to an accepted write, which the client does not get.
    pub fn confirm_accepted(&mut self, reply: &[u8]) {
        let state = &mut self.connection.acknowledgement;
        state.unconfirmed = state.unconfirmed.saturating_sub(1);
        state.has_lost |= reply != OK;
        // The host answers a signal by waking the client's blocking command, which may be a WAIT.
        if state.unconfirmed == 0 && self.is_blocked() {
            self.connection.clients.all().signal(&self.connection.record);
        }
    }

    /// Whether a write of this client was answered, and is not known to be committed yet.
    #[inline]
    pub fn has_unconfirmed_writes(&self) -> bool {
        self.connection.acknowledgement.unconfirmed != 0
    }
}
