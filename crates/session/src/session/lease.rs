//! What a session does while its port has no [access lease](crate::access_lease), and so may have missed a change of the
//! users or functions.
//!
//! It holds back commands and messages until the lease is renewed, which takes one round trip after a pause. If the lease
//! is lost, only the commands with which an operator looks at the process go on.

use crate::commands::auth::{concerns_only_itself, has_form_of_tool_login, is_tool_poll};
use crate::commands::pubsub;
use crate::dispatch::Dispatch;
use crate::link::DEADLINE_US;
use crate::{Args, Host, Mode, Session};
use core::ops::ControlFlow;
use ringfort_resp::{Command, CommandSpec, Scope};

/// The error of a command that needs the lease.
pub(crate) const NO_LEASE: &str = "CLUSTERDOWN this process reaches too few nodes to confirm its users and functions; \
                                   nothing was changed";

impl Session {
    /// Decides on the command at `start` without a lease. Either the input is rewound so that the command is decoded again,
    /// or it goes on, with its refusal if there is one.
    #[cold]
    pub(super) fn dispatch_without_lease(
        &mut self,
        start: usize,
        host: &dyn Host,
    ) -> ControlFlow<(), Option<Dispatch>> {
        let args = self.input.args(start, 0);
        // An unknown or malformed command fails before any user is looked at.
        let Some(spec) = self.connection.look_up(args.get(0)) else { return ControlFlow::Continue(None) };
        let valid = spec.validate(args.rest()).ok();
        let spec = valid.unwrap_or(spec);
        let clients = &self.connection.clients;
        let is_lost = clients.all().has_lost_lease();
        if is_for_status(spec, args) || is_lost && is_diagnostic(spec, args) {
            return ControlFlow::Continue(None);
        }
        let wait_us = match self.mode {
            Mode::Proxy if pubsub::is_subscribe(spec) => pubsub::SUBSCRIBE_WAIT_US,
            // The client may find another node. But closing at once would use up the few reconnections of redis-py.
            Mode::Node if pubsub::is_subscribe(spec) => DEADLINE_US,
            _ if self.batch.gap.contains(self.input.bytes().len() - start) => 0,
            _ => clients.all().lease_wait_us(),
        };
        if self.next_command.has_awaited_lease_for(wait_us, clients.now_us()) && is_lost {
            // The rest of a pipeline has waited as long, and a later command has not.
            if self.input.is_all_decoded() {
                self.next_command.reset_lease_wait();
            }
            let keyed = valid.filter(|spec| spec.scope != Scope::Connection);
            let moved = keyed.and_then(|spec| self.redirection_to_self(spec, args, host));
            return ControlFlow::Continue(Some(Dispatch::error(spec, moved.as_deref().unwrap_or(NO_LEASE))));
        }
        clients.await_lease(&self.connection.record);
        self.input.seek(start);
        self.next_command.pause_for_lease();
        ControlFlow::Break(())
    }

    /// Whether a command may be judged by the host's map. Without a map, it gets LOADING.
    #[inline]
    pub(super) fn is_map_confirmed(&self, host: &dyn Host) -> bool {
        let clients = &self.connection.clients;
        host.map().is_none_or(|map| clients.has_lease() && clients.may_use(map))
    }

    /// Whether the port has no lease. The session is then signalled when that may have changed.
    #[inline]
    pub(crate) fn awaits_lease(&self) -> bool {
        let has_lease = self.connection.clients.has_lease();
        if !has_lease {
            self.connection.clients.await_lease(&self.connection.record);
        }
        !has_lease
    }

    /// Holds back the output if there is no lease. Call it before a message is pushed.
    #[inline]
    pub(crate) fn delay_output_without_lease(&mut self) {
        if self.awaits_lease() {
            self.is_output_held = true;
        }
    }

    /// Releases the held output under a lease, and disconnects the client if the lease is lost.
    pub(super) fn check_held_output(&mut self) {
        self.is_output_held = self.is_output_held && self.awaits_lease();
        if self.is_output_held && self.connection.clients.all().has_lost_lease() {
            self.ending.disconnect();
        }
    }
}

/// Whether `ringfort status` needs the command. It shows no key, user or setting.
fn is_for_status(spec: &CommandSpec, args: Args<'_>) -> bool {
    is_tool_poll(spec) || has_form_of_tool_login(args)
}

/// Whether a command serves to inspect or repair the process, and neither logs in nor touches keys, users or functions.
fn is_diagnostic(spec: &CommandSpec, args: Args<'_>) -> bool {
    match spec.command {
        Command::Hello => !args.rest().any(|arg| arg.eq_ignore_ascii_case(b"auth")),
        Command::Client => !matches!(spec.short_name(), "kill" | "pause" | "tracking"),
        Command::Config => spec.short_name() == "get" && !may_show_password(args),
        Command::Ringfort => matches!(spec.short_name(), "digest" | "events" | "fault" | "log" | "top"),
        Command::Cluster => spec.scope == Scope::Connection && !spec.short_name().ends_with("keysinslot"),
        Command::Info
        | Command::Latency
        | Command::Role
        | Command::Time
        | Command::Command
        | Command::Discard => true,
        _ => concerns_only_itself(spec),
    }
}

/// Whether a CONFIG GET has an argument that is `requirepass`, or a pattern.
fn may_show_password(args: Args<'_>) -> bool {
    let is_pattern = |name: &[u8]| name.iter().any(|byte| b"*?[\\".contains(byte));
    args.rest().any(|name| name.eq_ignore_ascii_case(b"requirepass") || is_pattern(name))
}
