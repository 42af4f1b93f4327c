//! What differs for the clients of `ringfort up --single`, which stands in for `redis-server`.
//!
//! SHUTDOWN is not in the command table. It exists only on a port that was given a [`Standalone`], so no client can stop a
//! process of a cluster, and no script can stop any.

use crate::connection::{Connection, Outcome};
use crate::dispatch::Dispatch;
use crate::{Args, Host, Session, Ticket};
use ringfort_resp::Command;
use ringfort_wire::acl::{Denial, Reason, Selector, User};
use std::collections::BTreeMap;

/// The reply to CONFIG REWRITE and ACL SAVE, which would promise that a change outlives the process.
pub(crate) const NO_REWRITE: &str =
    "ERR this server does not rewrite its files: each start takes the settings and users from its options";

/// Replaces the usual refusal of a command that saves, which says that the logs keep every write.
const NOTHING_KEPT: &str = "ERR this server keeps no data when it stops. Copy it by `ringfort backup`, and start with \
                            --appendonly yes next time";

/// A server that consists of one process.
pub struct Standalone {
    /// Asks the process to stop, and returns at once. `None` on the cluster port, which has no SHUTDOWN.
    pub request_stop: Option<Box<dyn Fn() + Send + Sync>>,
    /// Whether the data outlives the process.
    pub keeps_data: bool,
    /// What CONFIG GET shows for fixed settings such as `dir`.
    pub shown: BTreeMap<&'static str, String>,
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
        let is_named = |name: &str| args.get(0).eq_ignore_ascii_case(name.as_bytes());
        if !keeps_data && ["save", "bgsave", "bgrewriteaof"].into_iter().any(is_named) {
            return Some(Dispatch::Error(None, NOTHING_KEPT.to_owned()));
        }
        if !is_named("shutdown") || standalone.request_stop.is_none() {
            return None;
        }
        let options: Vec<&[u8]> = args.rest().collect();
        Some(match self.judge_shutdown(&options, host).and_then(|()| check_options(&options, keeps_data)) {
            Ok(()) => Dispatch::Shutdown,
            Err(error) => Dispatch::Error(None, error),
        })
    }

    fn judge_shutdown(&mut self, options: &[&[u8]], host: &dyn Host) -> Outcome {
        // Admission depends only on a command's flags, and MONITOR is as administrative as SHUTDOWN.
        self.admit(Command::Monitor.spec(), host)?;
        if let Some(rights) = self.rights.as_deref() {
            let user = host.map().and_then(|map| map.user(rights.user()));
            if !user.is_some_and(|user| may_shut_down(&user, options.first().copied())) {
                return Err(self.deny(rights, &Denial::new(Reason::Command, b"shutdown")));
            }
        }
        if self.is_in_subscriber_mode() {
            return Err("ERR Can't execute 'shutdown' while subscribed".to_owned());
        }
        Ok(())
    }
}

impl Session {
    /// Executes SHUTDOWN, which has no reply. All earlier commands are answered.
    #[cold]
    pub(crate) fn shut_down(&mut self) {
        // A client takes the end of its connection to mean that the ports are free, so the stopping proxy must close it.
        // Until then, wait for a ticket that is never issued, so that no later command runs.
        self.awaited = Some(Ticket(self.replies.last_ticket().0.wrapping_add(1)));
        if let Some(Standalone { request_stop: Some(request_stop), .. }) =
            self.connection.clients.all().standalone.get()
        {
            request_stop();
        }
    }
}

/// Judges by the user's rules, because compiled rights cover only the command table.
fn may_shut_down(user: &User, first_option: Option<&[u8]>) -> bool {
    let applies = |name: &str| match name.strip_prefix("shutdown|") {
        Some(option) => first_option.is_some_and(|first| first.eq_ignore_ascii_case(option.as_bytes())),
        None => matches!(name, "shutdown" | "@all" | "@admin" | "@slow" | "@dangerous"),
    };
    let allows = |selector: &Selector| {
        let rules = selector.command_rules();
        let last = rules.rsplit(' ').find(|rule| rule.get(1..).is_some_and(applies));
        last.is_some_and(|rule| rule.starts_with('+'))
    };
    allows(user.root()) || user.selectors().iter().any(allows)
}

fn check_options(options: &[&[u8]], keeps_data: bool) -> Outcome {
    let count =
        |name: &str| options.iter().filter(|option| option.eq_ignore_ascii_case(name.as_bytes())).count();
    let [save, no_save, now, force, abort] = ["save", "nosave", "now", "force", "abort"].map(count);
    let error = if abort > 0 && abort == options.len() {
        "ERR No shutdown in progress."
    } else if save + no_save + now + force != options.len() || save > 0 && no_save > 0 {
        "ERR syntax error"
    } else if save > 0 && force == 0 && !keeps_data {
        "ERR Errors trying to SHUTDOWN: this server keeps no data. Copy it by `ringfort backup`, and start with \
         --appendonly yes next time"
    } else {
        return Ok(());
    };
    Err(error.to_owned())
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
            assert_eq!(may_shut_down(&user, Some(b"NOSAVE")), is_allowed, "{rules}");
        }
    }

    #[test]
    fn shutdown_save_fails_unless_the_data_is_kept() {
        for (line, keeps_data, stops) in [
            ("", false, true),
            ("NOSAVE now", false, true),
            ("SAVE", true, true),
            ("SAVE", false, false),
            ("SAVE FORCE", false, true),
            ("SAVE NOSAVE", true, false),
            ("ABORT", true, false),
            ("ABORT NOW", true, false),
            ("soon", true, false),
        ] {
            let options: Vec<_> = line.split_whitespace().map(str::as_bytes).collect();
            assert_eq!(check_options(&options, keeps_data).is_ok(), stops, "{line}");
        }
    }
}
