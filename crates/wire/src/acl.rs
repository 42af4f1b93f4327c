//! Users and their rights, in the language of Redis's access control lists (`docs/internals/users.md`).
//!
//! - A [`User`] is what rules such as `on ~app:* +@read` build. The cluster map stores each user as one *line*, a canonical
//!   list of rules in which passwords are hashes.
//! - [`Rights`] are a user's rules compiled for judging commands. They have an encoding that does not depend on the command
//!   table of one version, because they travel with the user's scripts to every replica.
//! - A [`Request`] is what a client asks for. It becomes a [`Change`] of lines, which the meta group applies by
//!   compare-and-set.

mod change;
mod commands;
mod denial;
mod newer;
mod password;
mod pattern;
mod rights;
mod selector;
#[cfg(test)]
mod tests;
mod user;

pub use change::{Change, Request, is_conflict};
pub use denial::{Denial, Reason};
pub use password::PasswordHash;
pub use rights::{Rights, may_read_key, may_read_prefix};
pub use selector::{Selector, may_replicate};
pub use user::{RuleError, User, check_name, restrictions_without};

/// The user of every connection that has not authenticated. It cannot be deleted.
pub const DEFAULT_USER: &str = "default";
/// The line of [`DEFAULT_USER`] in a cluster that has no password.
pub const OPEN_LINE: &str = "on nopass sanitize-payload ~* &* +@all";

/// Most users of a cluster, [`DEFAULT_USER`] included.
pub const USERS_MAX: usize = 1024;
/// Most bytes of all users' names and lines. Every process keeps them with its cluster map.
pub const USERS_BYTES_MAX: usize = 256 << 10;
/// Most bytes of one user's line, and of the rules of one command. Rights of about that size travel with each script.
pub const LINE_BYTES_MAX: usize = 16 << 10;
/// Most bytes of a user's name.
pub const NAME_BYTES_MAX: usize = 256;

/// Whether a character cannot be part of a name, a pattern or another word of a line.
fn is_separator(character: char) -> bool {
    character.is_ascii_whitespace() || matches!(character, '\0' | '\x0b')
}
