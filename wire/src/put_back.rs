//! The expiry of a key on its way from a blocking pop to the `PutBack` that may undo the pop.
//!
//! A pop can empty its key, and the put-back then creates the key again. So from level 8 on, a pop that is a log
//! operation of its own answers `[expiry, reply]` if its key expires. The hub gives the client only the reply.

use ringfort_resp::reply::{self, Item};

/// The first argument of a `PutBack` with an expiry: `expiring KEY UNIX_MS PUSH ARGUMENT...`.
pub const EXPIRING: &[u8] = b"expiring";

/// The start of a pair. The reply of a pop may start like this too, but has its key in place of the integer.
const PAIR: &[u8] = b"*2\r\n";

/// Puts the key's expiry in front of the reply to a pop, unless that is an error.
pub fn put_key_expiry(reply: &mut Vec<u8>, expires_at_ms: u64) {
    if !reply.starts_with(b"-") {
        reply.splice(..0, [PAIR, format!(":{expires_at_ms}\r\n").as_bytes()].concat());
    }
}

/// Removes what [`put_key_expiry`] has added to a reply, and returns the expiry.
pub fn take_key_expiry(reply: &mut Vec<u8>) -> Option<u64> {
    let rest = reply.strip_prefix(PAIR)?;
    let (Item::Integer(expires_at_ms), end) = reply::item(rest, 0).ok()?? else { return None };
    reply.drain(..PAIR.len() + end);
    Some(expires_at_ms.cast_unsigned())
}
