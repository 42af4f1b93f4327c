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
//!
//! The list also has the commands that the script's user was denied, for ACL LOG: 2 for a command, 3 for a key or 4 for a
//! channel (1), the user (4 + n), and what was denied (4 + n).
//! From feature level 9 on it may also have the entries of `carried/reports.rs`.

pub mod reports;

use crate::acl::{Denial, Reason};
use crate::frame::{Reader, put_bytes};

const MARK: u8 = b'P';

/// The first byte of a denial in a list, for each reason that ACL LOG shows.
const DENIALS: [(u8, Reason); 3] = [(2, Reason::Command), (3, Reason::Key), (4, Reason::Channel)];

/// Appends a publication to a list.
pub fn put(list: &mut Vec<u8>, is_shard: bool, channel: &[u8], payload: &[u8]) {
    list.push(is_shard.into());
    put_bytes(list, channel);
    put_bytes(list, payload);
}

/// Appends a denial to a list, if ACL LOG shows it.
pub fn put_denial(list: &mut Vec<u8>, user: &str, denial: &Denial) {
    if let Some((kind, _)) = DENIALS.iter().find(|(_, reason)| *reason == denial.reason) {
        list.push(*kind);
        put_bytes(list, user.as_bytes());
        put_bytes(list, &denial.object);
    }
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
#[inline]
pub fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut r = Reader::new(reply.strip_prefix(&[MARK])?, "publications");
    Some((r.bytes().ok()?, r.rest()))
}

/// Iterates over a list of publications, yielding the arguments of each [`put`].
pub fn publications(list: &[u8]) -> impl Iterator<Item = (bool, &[u8], &[u8])> {
    entries(list)
        .filter(|(kind, ..)| *kind <= 1)
        .map(|(kind, channel, payload)| (kind == 1, channel, payload))
}

/// Iterates over the denials in a list, each with the name of its user.
pub fn denials(list: &[u8]) -> impl Iterator<Item = (&[u8], Denial)> {
    entries(list).filter_map(|(kind, user, object)| {
        let (_, reason) = DENIALS.iter().find(|(known, _)| *known == kind)?;
        Some((user, Denial::new(*reason, object)))
    })
}

fn entries(list: &[u8]) -> impl Iterator<Item = (u8, &[u8], &[u8])> {
    let mut r = Reader::new(list, "publications");
    core::iter::from_fn(move || Some((r.u8().ok()?, r.bytes().ok()?, r.bytes().ok()?)))
}
