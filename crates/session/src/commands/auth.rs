//! Authentication: AUTH, and which commands are allowed before it.
//!
//! A connection is the user `default` until it authenticates, provided that `default` needs no password. As in Redis, it
//! stays authenticated when its password changes, unless it was admitted by an outdated map (`clients/admissions.rs`).

use crate::clients::Claim;
use crate::connection::{Connection, Outcome, SYNTAX};
use crate::protected_mode::is_protected;
use crate::session::NO_MAP;
use crate::{Args, Host};
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::ClusterMap;
use ringfort_wire::acl::DEFAULT_USER;

const NOAUTH: &str = "NOAUTH Authentication required.";
const SUSPENDED: &str = "LOADING Ringfort is starting: it asks the other nodes for the current cluster map";
const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you \
                           sure your configuration is correct?";
pub(crate) const DENIED: &str = "DENIED Ringfort is running in protected mode and has no password, so it serves only \
    loopback clients. From there, run `ACL SETUSER default '>PASSWORD'`. If no port listens on loopback, set \
    password_file in the config file and run 'ringfort users --reset-default'. To serve anybody, run 'CONFIG SET \
    protected-mode no', or set protected_mode = false in the config file and restart.";

impl Connection {
    /// Checks whether the connection may execute this command now, as far as that needs no rights. Afterwards
    /// [`Connection::judge`] has the rights of its user.
    ///
    /// # Errors
    /// The text of the error reply.
    pub(crate) fn admit(&mut self, spec: &CommandSpec, host: &dyn Host) -> Outcome {
        let Some(map) = host.map() else {
            // It is not known yet whether there is a password. `ringfort status` and `up` need only RINGFORT MAP and NODE,
            // which lack the flag. Libraries send CONFIG GET when they connect, and without a map it has no password to show.
            let is_admin = spec.flags.contains(&"admin") && spec.name != "config|get";
            return if is_admin || spec.command == Command::Auth { Err(NO_MAP.to_owned()) } else { Ok(()) };
        };
        if !self.knows_password {
            self.tags.clone_from(map.implied_tags());
        }
        if self.is_authenticated() && self.follow_user() {
            self.knows_password = true;
            return Ok(());
        }
        // Until its session closes it, the connection of a deleted user must not go on as `default`.
        if self.record.admission.is_expelled() {
            return Err(NOAUTH.to_owned());
        }
        // The map may be outdated, so do not admit anybody by its password.
        if self.clients.all().are_admissions_suspended() {
            return if concerns_only_itself(spec) { Ok(()) } else { Err(SUSPENDED.to_owned()) };
        }
        // A connection that finds no password at its first check stays authenticated if one is set later. Any other is
        // served only for as long as there is none.
        let is_first = !core::mem::replace(&mut self.knows_password, true);
        let claim = if is_first { Claim::Open } else { Claim::WhileOpen };
        if map.is_open() && self.claim(claim, map) || spec.flags.contains(&"no_auth") {
            Ok(())
        } else {
            Err(NOAUTH.to_owned())
        }
    }

    #[inline]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.record.admission.is_authenticated()
    }

    /// Returns the map by which clients are admitted; `None` if there is none yet or admissions are suspended.
    pub(crate) fn trusted_map<'a>(&self, host: &'a dyn Host) -> Option<&'a ClusterMap> {
        host.map().filter(|_| !self.clients.all().are_admissions_suspended())
    }

    /// Whether protected mode refuses this client. As in Redis, one that is already authenticated is unaffected.
    pub(crate) fn is_denied(&self, host: &dyn Host) -> bool {
        let is_closed = |map: &ClusterMap| is_protected(Some(map)) && map.is_open();
        !self.is_authenticated()
            && self.trusted_map(host).is_some_and(is_closed)
            && !self.record.address.is_loopback()
    }

    /// Whether HELLO without AUTH must be refused.
    pub(crate) fn needs_password(&self, host: &dyn Host) -> bool {
        !self.is_authenticated() && self.trusted_map(host).is_some_and(|map| !map.is_open())
    }

    /// Checks the credentials of AUTH or of HELLO's AUTH option, and admits the connection.
    pub(crate) fn authenticate(
        &mut self,
        command: Command,
        user: &[u8],
        password: &[u8],
        host: &dyn Host,
    ) -> Outcome {
        host.map().ok_or(NO_MAP)?;
        let map = self.trusted_map(host).ok_or(SUSPENDED)?;
        if self.claim(Claim::Password(user, password), map) {
            Ok(())
        } else {
            self.log_failed_login(user, command);
            Err(WRONG.to_owned())
        }
    }

    pub(crate) fn auth(&mut self, args: Args<'_>, host: &dyn Host) -> Outcome {
        match args.len() {
            2 if host.map().is_some_and(ClusterMap::is_open) => Err(NO_PASSWORD.to_owned()),
            2 => self.authenticate(Command::Auth, DEFAULT_USER.as_bytes(), args.get(1), host),
            3 => self.authenticate(Command::Auth, args.get(1), args.get(2), host),
            _ => Err(SYNTAX.to_owned()),
        }
    }

    /// Admits the connection and fetches its rights. Returns `false` if `map`, or a newer one of the process, refuses it.
    fn claim(&mut self, claim: Claim<'_>, map: &ClusterMap) -> bool {
        self.clients.all().admit(&self.record, claim, map, self.clients.now_us()) && self.follow_user()
    }
}

/// Whether a command neither shows nor changes anything but its own connection. Libraries send these when they connect.
pub(crate) fn concerns_only_itself(spec: &CommandSpec) -> bool {
    match spec.command {
        Command::Client => matches!(spec.short_name(), "setname" | "setinfo" | "id"),
        command => matches!(
            command,
            Command::Ping
                | Command::Echo
                | Command::Hello
                | Command::Select
                | Command::ReadOnly
                | Command::ReadWrite
                | Command::Reset
                | Command::Quit
        ),
    }
}

/// The command with which Ringfort's own tools authenticate. MONITOR leaves it out if the password is right, because the
/// tools open a connection for each poll.
pub fn tool_login<'a>(user: &'a str, password: &'a str) -> [&'a str; 7] {
    ["HELLO", "2", "AUTH", user, password, "SETNAME", "ringfort-cli"]
}

/// Whether a command is one of those with which Ringfort's own tools poll a process.
pub(crate) fn is_tool_poll(spec: &CommandSpec) -> bool {
    matches!(spec.name, "ringfort|map" | "ringfort|node")
}

/// Whether a command is a [`tool_login`], with any user and password.
pub(crate) fn has_form_of_tool_login(args: Args<'_>) -> bool {
    let words = tool_login("", "");
    args.len() == words.len()
        && words.iter().zip(args.iter()).all(|(word, arg)| word.is_empty() || arg == word.as_bytes())
}

impl Connection {
    /// Whether a command is a [`tool_login`] with the right password.
    pub(crate) fn is_tool_login(&self, args: Args<'_>, host: &dyn Host) -> bool {
        has_form_of_tool_login(args)
            && host
                .map()
                .is_some_and(|map| self.clients.all().is_password_right(args.get(3), args.get(4), map))
    }
}
