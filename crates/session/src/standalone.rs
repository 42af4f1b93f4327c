//! What differs for the clients of `ringfort up --single`, which stands in for `redis-server`.
//!
//! SHUTDOWN, SAVE and BGSAVE are not in the command table. They exist only on a port that was given a [`Standalone`], so no
//! client can stop a process of a cluster, and no script can stop any.

mod config;
mod persistence;
mod saves;
mod shutdown;

pub use persistence::{Persistence, StopMode};
pub use saves::{BeginAppending, SaveJob, Saves};
pub use shutdown::FinalSave;

use crate::clients::Clients;
use crate::commands::blocking::Goal;
use crate::connection::{Connection, Outcome, SYNTAX};
use crate::dispatch::Dispatch;
use crate::{Args, Host, Session};
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_wire::acl::{Denial, Reason, Selector, User};
use std::sync::Arc;

/// The reply to CONFIG REWRITE and ACL SAVE, which would promise that a change outlives the process.
pub(crate) const NO_REWRITE: &str =
    "ERR this server does not rewrite its files: each start takes the settings and users from its options";

/// Replaces the usual refusal of BGREWRITEAOF, which says that there are logs.
const NOTHING_KEPT: &str =
    "ERR this server keeps no data when it stops. Send SAVE, or start with --appendonly yes next time";

/// A command that only a standalone server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerCommand {
    Shutdown,
    ShutdownSave { mode: StopMode, is_forced: bool },
    Save,
    BgSave { may_schedule: bool },
}

/// A server that consists of one process.
pub struct Standalone {
    /// Asks the process to stop after the [`FinalSave`], if there is one, and returns at once. `None` on the cluster port,
    /// which has no SHUTDOWN or SAVE.
    pub request_stop: Option<Box<dyn Fn() + Send + Sync>>,
    /// Whether the data outlives the process.
    pub keeps_data: bool,
    /// What CONFIG GET shows for fixed settings such as `dir`.
    pub shown: OrderedMap<&'static str, String>,
    /// The commands that `rename-command` has turned off, in lower case.
    pub disabled: Arc<[String]>,
    /// The requests of SAVE and BGSAVE.
    pub saves: Arc<Saves>,
}

impl Clients {
    /// Whether the data outlives the process.
    pub(crate) fn keeps_data(&self) -> bool {
        self.standalone.get().is_none_or(|standalone| standalone.keeps_data)
    }

    /// The saves of a single server; `None` in a cluster.
    #[inline]
    pub fn saves(&self) -> Option<&Saves> {
        self.standalone.get().map(|standalone| &*standalone.saves)
    }

    pub(crate) fn save_state(&self) -> saves::SaveState {
        self.saves().map(Saves::state).unwrap_or_default()
    }

    /// Whether a command counts as unknown. The users' rights deny it too, which covers the fast path, scripts and the
    /// cluster port.
    #[inline]
    pub(crate) fn is_disabled(&self, name: &[u8]) -> bool {
        self.standalone.get().is_some_and(|standalone| {
            standalone.disabled.iter().any(|off| name.eq_ignore_ascii_case(off.as_bytes()))
                && standalone.request_stop.is_some()
        })
    }
}

impl core::fmt::Debug for Standalone {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Standalone").field("keeps_data", &self.keeps_data).finish_non_exhaustive()
    }
}

impl Connection {
    /// Classifies a command that the table lacks. Returns `None` unless a standalone server has its own answer.
    #[cold]
    pub(crate) fn classify_standalone(&mut self, args: Args<'_>, host: &dyn Host) -> Option<Dispatch> {
        let standalone = self.clients.all().standalone.get()?;
        let keeps_data = standalone.keeps_data;
        let name = String::from_utf8_lossy(args.get(0).get(..16).unwrap_or_else(|| args.get(0)))
            .to_ascii_lowercase();
        let options: Vec<&[u8]> = args.rest().collect();
        let command = match (name.as_str(), &options[..]) {
            ("bgrewriteaof", _) if !keeps_data => Err(NOTHING_KEPT.to_owned()),
            ("save" | "bgsave", _) if standalone.request_stop.is_none() => {
                Err("ERR this port is for tools; send the command to the server's main port".to_owned())
            }
            ("save", []) => Ok(ServerCommand::Save),
            ("save", _) => Err(ringfort_resp::commands::wrong_arity_error("save")),
            ("bgsave", []) => Ok(ServerCommand::BgSave { may_schedule: false }),
            ("bgsave", [option]) if option.eq_ignore_ascii_case(b"schedule") => {
                Ok(ServerCommand::BgSave { may_schedule: true })
            }
            ("bgsave", _) => Err(SYNTAX.to_owned()),
            ("shutdown", _) if standalone.request_stop.is_some() => {
                shutdown::parse(&options, &standalone.saves.persistence.lock())
            }
            _ => return None,
        };
        Some(match self.judge_by_name(&name, &options, host).and(command) {
            Ok(command) => Dispatch::Server(command),
            Err(error) => Dispatch::Error(None, error),
        })
    }

    fn judge_by_name(&mut self, name: &str, options: &[&[u8]], host: &dyn Host) -> Outcome {
        // Admission depends only on a command's flags, and MONITOR is as administrative as these.
        self.admit(Command::Monitor.spec(), host)?;
        if let Some(rights) = self.rights.as_deref() {
            let user = host.map().and_then(|map| map.user(rights.user()));
            if !user.is_some_and(|user| may_send(&user, name, options.first().copied())) {
                return Err(self.deny(rights, &Denial::new(Reason::Command, name.as_bytes())));
            }
        }
        if self.is_in_subscriber_mode() {
            return Err(format!("ERR Can't execute '{name}' while subscribed"));
        }
        Ok(())
    }
}

impl Session {
    /// Executes the SAVE or BGSAVE at `start`. All earlier commands are answered.
    #[cold]
    pub(crate) fn save(&mut self, command: ServerCommand, start: usize) {
        let Some(Standalone { saves, .. }) = self.connection.clients.all().standalone.get() else { return };
        let is_in_progress = saves.state().is_in_progress();
        if is_in_progress && command == (ServerCommand::BgSave { may_schedule: false }) {
            return self.refuse(None, "ERR Background save already in progress");
        }
        let number = saves.request();
        // The statistics need a row of the command table.
        let spec = Command::LastSave.spec();
        let is_background = command != ServerCommand::Save;
        match is_background && is_in_progress {
            true => self.answer_at_once(spec, start, b"+Background saving scheduled\r\n"),
            false => self.wait_for_save(spec, start, Goal::Save { number, is_background }),
        }
    }
}

/// Judges by the user's rules, because compiled rights cover only the command table.
fn may_send(user: &User, command: &str, first_option: Option<&[u8]>) -> bool {
    let applies = |name: &str| match name.strip_prefix(command).and_then(|rest| rest.strip_prefix('|')) {
        Some(option) => first_option.is_some_and(|first| first.eq_ignore_ascii_case(option.as_bytes())),
        None => name == command || matches!(name, "@all" | "@admin" | "@slow" | "@dangerous"),
    };
    let allows = |selector: &Selector| {
        let rules = selector.command_rules();
        let last = rules.rsplit(' ').find(|rule| rule.get(1..).is_some_and(applies));
        last.is_some_and(|rule| rule.starts_with('+'))
    };
    allows(user.root()) || user.selectors().iter().any(allows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_rule_that_covers_shutdown_decides() {
        for (rules, is_allowed) in [
            ("+@all -get", true),
            ("+@all -shutdown", false),
            ("+@all -@dangerous", false),
            ("+@all -@admin +shutdown", true),
            ("+shutdown -@slow", false),
            ("+monitor +@read", false),
            ("+get (+@admin)", true),
            ("+shutdown|nosave", true),
            ("+shutdown|save", false),
        ] {
            let user = User::from_line(rules).unwrap();
            assert_eq!(may_send(&user, "shutdown", Some(b"NOSAVE")), is_allowed, "{rules}");
        }
    }
}
