//! The expiry of a key on its way from a blocking pop to the `PutBack` that may undo the pop.
//!
//! A pop can empty its key, and the put-back then creates the key again. So from level 8 on, a pop that is a log
//! operation of its own answers `[expiry, log index, reply]` if its key expires. From level 10 on it does so for any key,
//! because the log index also tells whether the key was deleted since. The hub gives the client only the reply.

use ringfort_resp::reply::{self, Item};

/// The first argument of a `PutBack` with an expiry: `expiring KEY UNIX_MS LOG_INDEX PUSH ARGUMENT...`.
pub const EXPIRING: &[u8] = b"expiring";

/// The start of a triple. The reply of a pop may start like this too, but has its key in place of the first integer.
const TRIPLE: &[u8] = b"*3\r\n";

/// The expiry that a key had at a pop.
#[derive(Debug, Clone, Copy)]
pub struct KeyExpiry {
    /// When the key expires, as a Unix time; 0 if it never does.
    pub at_ms: u64,
    /// The log index of the pop.
    pub index: u64,
}

/// Puts the key's expiry in front of the reply to a pop, unless that is an error.
pub fn put_key_expiry(reply: &mut Vec<u8>, KeyExpiry { at_ms, index }: KeyExpiry) {
    if !reply.starts_with(b"-") {
        reply.splice(..0, [TRIPLE, format!(":{at_ms}\r\n:{index}\r\n").as_bytes()].concat());
    }
}

/// Removes what [`put_key_expiry`] has added to a reply, and returns the expiry.
pub fn take_key_expiry(reply: &mut Vec<u8>) -> Option<KeyExpiry> {
    let rest = reply.strip_prefix(TRIPLE)?;
    let (Item::Integer(at_ms), end) = reply::item(rest, 0).ok()?? else { return None };
    let (Item::Integer(index), end) = reply::item(rest, end).ok()?? else { return None };
    reply.drain(..TRIPLE.len() + end);
    Some(KeyExpiry { at_ms: at_ms.cast_unsigned(), index: index.cast_unsigned() })
}
