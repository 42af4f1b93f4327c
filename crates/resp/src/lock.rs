//! The arguments of the commands on locks, as sessions, proxies and the store must all understand them.

use crate::commands::is_option;
use crate::parse_i64;

/// Maximum length of a lock's owner, in bytes.
pub const OWNER_BYTES_MAX: usize = 1024;

/// A last argument of LOCK.FENCE that only a proxy adds, for a call of a script. That call reaches its partition inside
/// an EXEC, but must be checked where it stands and not before the first command.
pub const IN_PLACE: &[u8] = b"in-place";

/// A last argument of LOCK.RELEASE that only a hub adds. It takes back one LOCK.ACQUIRE whose reply has reached nobody.
pub const UNDELIVERED: &[u8] = b"undelivered";

/// The reply to LOCK.ACQUIRE in a cluster that empties lost partitions.
pub const REFUSED_IN_CACHE: &str = "-ERR this cache grants no locks, because under lost_partitions = \"empty\" it would grant \
    them again after the loss of a node; keep locks in a cluster without that key\r\n";

const NOT_INTEGER: &str = "ERR value is not an integer or out of range";

/// The arguments of `LOCK.ACQUIRE name owner ttl-ms [WAIT ms]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquireArgs<'a> {
    /// The lock's key.
    pub name: &'a [u8],
    /// Who asks for the lock.
    pub owner: &'a [u8],
    /// The end of a lease that starts at the time of parsing, milliseconds since 1970.
    pub expires_at_ms: u64,
    /// How long the client may wait; 0 for no limit, and `None` if it does not wait.
    pub wait_ms: Option<u64>,
}

impl<'a> AcquireArgs<'a> {
    /// Parses the arguments after the command's name.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn parse(args: &[&'a [u8]], now_ms: u64) -> Result<Self, &'static str> {
        let (name, owner, ttl, wait_ms) = match *args {
            [name, owner, ttl] => (name, owner, ttl, None),
            [name, owner, ttl, option, ms] if is_option(option, "wait") => {
                let ms = parse_i64(ms).ok_or("ERR timeout is not an integer or out of range")?;
                (name, owner, ttl, Some(u64::try_from(ms).map_err(|_| "ERR timeout is negative")?))
            }
            _ => return Err("ERR syntax error"),
        };
        // An owner gets its own lock again, so all clients that left their owner empty would hold the lock together.
        if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) {
            return Err("ERR the owner of a lock must have 1 to 1024 bytes");
        }
        Ok(Self { name, owner, expires_at_ms: parse_lease(ttl, now_ms)?, wait_ms })
    }
}

/// Returns the end of a lease of `ttl` milliseconds that starts at `now_ms`.
///
/// # Errors
/// The text of the error reply.
pub fn parse_lease(ttl: &[u8], now_ms: u64) -> Result<u64, &'static str> {
    let ttl_ms = parse_i64(ttl).ok_or(NOT_INTEGER)?;
    let end_ms = ttl_ms.checked_add_unsigned(now_ms).filter(|_| ttl_ms > 0);
    end_ms.map(i64::cast_unsigned).ok_or("ERR invalid expire time for a lock")
}

/// Parses a token. A negative number is accepted, and equals no token.
///
/// # Errors
/// The text of the error reply.
pub fn parse_token(token: &[u8]) -> Result<u64, &'static str> {
    parse_i64(token).map(i64::cast_unsigned).ok_or(NOT_INTEGER)
}
