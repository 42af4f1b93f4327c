//! Why a command is denied, and Redis's texts for that.

/// Most bytes of a key or channel that a denial keeps.
const OBJECT_BYTES_MAX: usize = 1024;

/// What a user lacks. If several selectors deny a command, the greatest reason is reported, as in Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The right to the command.
    Command,
    /// The right to one of its keys.
    Key,
    /// The right to one of its channels.
    Channel,
    /// The right to read all keys, which a pattern of SORT needs. Redis finds that only when it executes the command: the
    /// denial aborts no transaction, and neither ACL LOG nor ACL DRYRUN shows it.
    SortPattern,
}

/// The verdict on a command that its user may not send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    /// What the user lacks.
    pub reason: Reason,
    /// The name of the command, key, channel or option, cut to 1 KiB.
    pub object: Vec<u8>,
}

impl Denial {
    /// Creates a denial.
    pub fn new(reason: Reason, object: &[u8]) -> Self {
        Self { reason, object: object[..object.len().min(OBJECT_BYTES_MAX)].to_vec() }
    }

    /// The error for a client's command.
    pub fn error(&self, user: &str) -> String {
        let code = if self.reason == Reason::SortPattern { "ERR" } else { "NOPERM" };
        format!("{code} {}", self.summary(user))
    }

    /// The error for a script's command.
    pub fn error_in_script(&self, user: &str) -> String {
        match self.reason {
            Reason::SortPattern => self.error(user),
            _ => format!("ERR ACL failure in script: {}", self.summary(user)),
        }
    }

    /// The error for a command of a transaction that was allowed when it was queued.
    pub fn error_in_exec(&self, user: &str) -> String {
        let what = match self.reason {
            Reason::Command => "execute the command or subcommand",
            Reason::Key => "touch the specified keys",
            Reason::Channel => "access one of the channels used as arguments",
            Reason::SortPattern => return self.error(user),
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
             is no longer allowed for the following reason: no permission to {what}"
        )
    }

    /// The reply of ACL DRYRUN, which also names a key or channel.
    pub fn explanation(&self, user: &str) -> Vec<u8> {
        let end: &[u8] = match self.reason {
            Reason::Key => b"' key",
            Reason::Channel => b"' channel",
            Reason::Command | Reason::SortPattern => return self.summary(user).into_bytes(),
        };
        [format!("User {user} has no permissions to access the '").as_bytes(), &self.object, end].concat()
    }

    fn summary(&self, user: &str) -> String {
        let object = String::from_utf8_lossy(&self.object);
        match self.reason {
            Reason::Command => format!("User {user} has no permissions to run the '{object}' command"),
            Reason::Key => "No permissions to access a key".to_owned(),
            Reason::Channel => "No permissions to access a channel".to_owned(),
            Reason::SortPattern => {
                format!("{object} option of SORT denied due to insufficient ACL permissions.")
            }
        }
    }
}
