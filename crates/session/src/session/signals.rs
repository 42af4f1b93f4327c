//! Handles what other connections and the process have signalled to a session.

use super::Session;
use crate::connection::unauthenticated::Allowance;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::Command;

impl Session {
    /// Sets the key under which the host stores this session. The host gets such keys from
    /// [`take_signalled`](crate::clients::WorkerClients::take_signalled).
    pub fn set_key(&mut self, key: u64) {
        self.connection.set_key(key);
        // A signal sent before the key was set could not name this session.
        self.process_signals();
    }

    /// Handles what other connections have signalled: CLIENT KILL, a revoked password, a changed user, redirected
    /// invalidations and MONITOR lines.
    pub fn process_signals(&mut self) {
        if self.connection.is_killed() {
            self.ending.disconnect();
        }
        if self.connection.record.is_cut_off.load(Relaxed) {
            self.disconnect_after_writes();
        }
        if self.connection.record.admission.take_revoked() {
            self.handle_revocation();
        }
        if self.connection.record.admission.is_expelled() {
            self.handle_expulsion();
        }
        if self.connection.record.admission.take_changed() {
            self.handle_new_rights();
        }
        self.check_held_output();
        self.report_writes_in_flight();
        self.push_redirected();
        let lines = self.connection.take_lines();
        if !lines.is_empty() && self.takes_push(lines.len()) {
            // Queue the lines behind outstanding replies, which may include the reply to MONITOR itself.
            self.replies.write_raw(|out| out.extend_from_slice(&lines));
            self.count_held();
        }
    }

    /// Ends a wait for a cluster query or for the access lease, after a signal. Returns whether decoding may resume.
    pub fn finish_wait(&mut self) -> bool {
        self.finish_cluster_query() || self.next_command.retry_lease(self.connection.clients.has_lease())
    }

    /// Handles the revocation of a connection that an outdated map admitted.
    ///
    /// The client's next command gets NOAUTH. A client that receives data without sending commands would never notice,
    /// so its connection is closed, as Redis does when a user loses access to a channel.
    #[cold]
    fn handle_revocation(&mut self) {
        // An awaited command may be a blocking pop or a pending subscription.
        let is_waiting = self.awaited.ticket().is_some() && !self.awaits_change_of_access();
        let connection = &self.connection;
        if is_waiting || connection.is_subscriber || connection.is_monitor || connection.is_tracking() {
            self.ending.disconnect();
        }
        self.input.allow(Allowance::Unauthenticated);
    }

    /// Closes the connection of a deleted user.
    #[cold]
    fn handle_expulsion(&mut self) {
        self.handle_revocation();
        // A read in flight could return what is written after the deletion.
        if self.replies.unanswered() > 0 && !self.awaits_change_of_access() {
            self.ending.disconnect();
        }
        // The replies that are ready are still sent, and that of a user that has deleted itself.
        self.close();
    }

    /// Ends what the connection's changed user may no longer receive. The hub checks subscriptions and a blocking command.
    #[cold]
    fn handle_new_rights(&mut self) {
        let Some(rights) = self.connection.newest_rights() else { return };
        let may_monitor = || rights.judge(Command::Monitor.spec(), 1, &|_| &[], &mut 0).is_ok();
        if self.connection.is_monitor && !may_monitor() {
            self.ending.disconnect();
        }
        // The hub may have a subscription that it has not confirmed yet, for which the session is waiting.
        self.hub_ops.has_new_rights = self.connection.is_subscriber || self.awaited.ticket().is_some();
    }

    /// Whether the session waits for CONFIG SET or ACL, whose outcome the client must learn even if it locks itself out.
    fn awaits_change_of_access(&self) -> bool {
        let asked = self.awaited.ticket().and_then(|ticket| self.replies.asked(ticket));
        asked.is_some_and(|asked| matches!(asked.spec.command, Command::Config | Command::Acl))
    }
}
