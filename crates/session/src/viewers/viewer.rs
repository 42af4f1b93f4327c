//! The login and the rights of one request for the page.

use crate::clients::{Address, Clients, Record, parse_printable};
use crate::protected_mode::{is_protected, open_addresses};
use ringfort_resp::Command;
use ringfort_wire::ClusterMap;
use ringfort_wire::acl::{DEFAULT_USER, Denial, PasswordHash, Reason, Rights, may_read_key, may_read_prefix};

/// The slow log, the hot keys and the largest keys keep this many bytes of a name.
const KEPT_NAME_BYTES: usize = 128;
/// Most comparisons with key patterns for one request, an eighth of those for a command. Names beyond them are withheld.
const WORK_MAX: usize = 4 << 20;

/// Somebody who may see the page.
#[derive(Debug)]
pub struct Viewer {
    /// `None` if the user may do everything.
    rights: Option<Rights>,
    has_password: bool,
    work_left: usize,
}

/// Why somebody may not see the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The user is unknown or off, or the password is missing or wrong.
    Login,
    /// The user may not run RINGFORT NODE.
    Command,
    /// The viewer is on another machine, from which nobody can read the keys without a password either.
    Protected,
    /// The process's map may have an outdated password.
    Suspended,
}

impl Viewer {
    /// Admits the user that `credentials` name. Without them the viewer is `default`, like a client without AUTH.
    ///
    /// # Errors
    /// The viewer may see nothing.
    pub fn admit(
        clients: &Clients,
        map: &ClusterMap,
        credentials: Option<(&[u8], &[u8])>,
        is_loopback: bool,
    ) -> Result<Self, Refusal> {
        if clients.are_admissions_suspended() {
            return Err(Refusal::Suspended);
        }
        let is_remote_and_open = !is_loopback && map.is_open();
        if is_remote_and_open && is_protected(Some(map)) {
            return Err(Refusal::Protected);
        }
        let (name, password) = credentials.unzip();
        let name = name.map_or(Ok(DEFAULT_USER), str::from_utf8).map_err(|_| Refusal::Login)?;
        let password = password.map(PasswordHash::of);
        let user = map.user(name).filter(|user| user.accepts(password.as_ref())).ok_or(Refusal::Login)?;
        let viewer =
            Self { rights: user.restrictions(name), has_password: !user.accepts(None), work_left: WORK_MAX };
        if !viewer.may_run(Command::Ringfort, "node") {
            return Err(Refusal::Command);
        }
        // Protected mode may be off because client certificates protect the data. The page has no such check.
        if is_remote_and_open && !viewer.has_password && open_addresses(map).is_empty() {
            return Err(Refusal::Protected);
        }
        Ok(viewer)
    }

    /// A client that has logged in on a port. `rights` is `None` if its user may do everything.
    pub(crate) fn with_rights(rights: Option<Rights>) -> Self {
        Self { rights, has_password: true, work_left: WORK_MAX }
    }

    /// Whether the viewer had to know a password. A user with `nopass` accepts any.
    pub fn has_password(&self) -> bool {
        self.has_password
    }

    /// Whether the viewer lacks any right.
    pub(crate) fn is_restricted(&self) -> bool {
        self.rights.is_some()
    }

    /// Whether the viewer may run `command` with one argument, which may be a subcommand.
    pub(crate) fn may_run(&self, command: Command, argument: &str) -> bool {
        let Some(rights) = &self.rights else { return true };
        let words = [command.spec().name.as_bytes(), argument.as_bytes()];
        let spec = command.spec().subcommand(words[1]).unwrap_or_else(|| command.spec());
        rights.judge(spec, words.len(), &|i| words[i], &mut 0).is_ok()
    }

    /// Whether the viewer may read every key.
    pub(crate) fn may_read_all(&mut self) -> bool {
        self.rights.as_ref().is_none_or(|rights| may_read_prefix(rights, b"", &mut self.work_left))
    }

    /// Whether the viewer may read the key that a report shows as `shown`: escaped, and cut if it is long.
    pub(crate) fn may_read(&mut self, shown: &str) -> bool {
        let Some(rights) = &self.rights else { return true };
        let Some(name) = parse_printable(shown) else { return false };
        match name.get(..KEPT_NAME_BYTES) {
            // The rest of the name is unknown, so a pattern must match whatever it is.
            Some(prefix) => may_read_prefix(rights, prefix, &mut self.work_left),
            None => may_read_key(rights, &name, &mut self.work_left),
        }
    }
}

impl Refusal {
    /// Adds the refused login of `user` from `address` to the ACL LOG of `clients`. `now_ms` is the time since 1970.
    pub fn log(self, clients: &Clients, user: &[u8], address: &Address, now_ms: u64) {
        // Client libraries parse this line, so it has all fields of CLIENT LIST.
        let mut client = String::new();
        Record::new(0, address.clone(), 0, 0).write_line(0, &mut client);
        client.pop();
        let mut log = clients.acl_log();
        match self {
            Self::Login => log.add_failed_login(user, Command::Auth.spec().name, "toplevel", client, now_ms),
            Self::Command => {
                let denial = Denial::new(Reason::Command, b"ringfort|node");
                log.add_denial(user, &denial, "toplevel", client, now_ms);
            }
            Self::Protected | Self::Suspended => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::printable;
    use ringfort_wire::acl::User;

    #[test]
    fn patterns_judge_the_real_name_of_a_key() {
        let cut = format!("a:{}:z", "x".repeat(KEPT_NAME_BYTES - 4));
        for (rules, key, expected) in [
            ("%R~a:*", "a:1", true),
            ("%W~a:*", "a:1", false),
            ("~b:* (~a:* +get)", "a:1", true),
            ("~a:?", "a:\n", true),
            ("~*n", "a:\n", false),
            ("~a:*", &cut, true),
            ("~?:*", &cut, true),
            ("%R~*", &cut, true),
            ("~b:*", &cut, false),
            ("~*:z", &cut, false),
        ] {
            let rights = User::from_line(rules).unwrap().restrictions("u");
            let mut viewer = Viewer { rights, has_password: true, work_left: WORK_MAX };
            assert_eq!(viewer.may_read(&printable(key.as_bytes())), expected, "{rules} {key:?}");
        }
    }
}
