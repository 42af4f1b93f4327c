//! Messages that a script publishes travel in front of its reply, and the worker that has the client publishes them.
//!
//! This way `apply` needs no access to channels, and the messages survive a failover together with the session's stored
//! reply.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | `P`, with which no reply in RESP begins |
//! | 4 + n | publications: whether to a shard channel (1), channel (4 + n), payload (4 + n) |
//! | .. | the reply |

use crate::frame::{Reader, put_bytes};

const MARK: u8 = b'P';

/// Appends a publication to a list.
pub fn put(list: &mut Vec<u8>, is_shard: bool, channel: &[u8], payload: &[u8]) {
    list.push(is_shard.into());
    put_bytes(list, channel);
    put_bytes(list, payload);
}

/// Puts a list, unless it is empty, in front of the reply that begins at `start`.
pub fn wrap(list: &[u8], reply: &mut Vec<u8>, start: usize) {
    if !list.is_empty() {
        let mut head = vec![MARK];
        put_bytes(&mut head, list);
        reply.splice(start..start, head);
    }
}

/// Whether a reply that begins with these bytes carries publications.
#[inline]
pub fn is_wrapped(reply: &[u8]) -> bool {
    reply.first() == Some(&MARK)
}

/// Splits a reply into its list of publications and the reply proper. Returns `None` if it has no list or is malformed.
pub fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut r = Reader::new(reply.strip_prefix(&[MARK])?, "publications");
    Some((r.bytes().ok()?, r.rest()))
}

/// Iterates over a list of publications, yielding the arguments of each [`put`].
pub fn publications(list: &[u8]) -> impl Iterator<Item = (bool, &[u8], &[u8])> {
    let mut r = Reader::new(list, "publications");
    core::iter::from_fn(move || Some((r.u8().ok()? != 0, r.bytes().ok()?, r.bytes().ok()?)))
}
