//! What a run reports in the list in front of its reply, besides messages and denials.
//!
//! | kind | first field | second field |
//! | --- | --- | --- |
//! | 5 | the [`Sequence`] in which the partition must stamp the run once it has ended (2) | empty |
//! | 6 | the run's stamps | empty |
//! | 7 | the slot (2) of an undeclared key that a script has read; empty if there were too many to list | the key |
//! | 8 | the command (2) and the database (1) of a flush or a swap that a script has called | the time of the run, ms (8) |

use super::{entries, publications, split, wrap};
use crate::frame::put_bytes;
use crate::stamps::Sequence;
use ringfort_resp::Command;
use ringfort_ring::Slot;

const SEQUENCE: u8 = 5;
const STAMPS: u8 = 6;
const READ: u8 = 7;
const FLUSH: u8 = 8;

/// Whether a list has a message of PUBLISH. Those of SPUBLISH get no stamps, because they pass no common leader.
pub fn needs_stamps(list: &[u8]) -> bool {
    publications(list).any(|(is_shard, ..)| !is_shard)
}

/// Asks the partition to stamp the run.
pub fn put_sequence(list: &mut Vec<u8>, sequence: Sequence) {
    put(list, SEQUENCE, &sequence.0.to_le_bytes(), &[]);
}

/// The sequence in which the partition must stamp the run, if any.
pub fn sequence(list: &[u8]) -> Option<Sequence> {
    Some(Sequence(u16::from_le_bytes(*find(list, SEQUENCE)?.first_chunk()?)))
}

/// Adds encoded stamps to the list in front of a reply, which need not have one yet.
pub fn add_stamps(reply: &mut Vec<u8>, stamps: &[u8]) {
    let (list, proper) = split(reply).unwrap_or((&[], reply));
    let mut list = list.to_vec();
    reply.drain(..reply.len() - proper.len());
    put(&mut list, STAMPS, stamps, &[]);
    wrap(&list, reply, 0);
}

/// The encoded stamps of the run, if it has any.
pub fn stamps(list: &[u8]) -> Option<&[u8]> {
    find(list, STAMPS).filter(|stamps| !stamps.is_empty())
}

/// Reports a key that a script has read, or with `None` that it may have read any key.
pub fn put_read(list: &mut Vec<u8>, read: Option<(Slot, &[u8])>) {
    match read {
        Some((slot, key)) => put(list, READ, &slot.0.to_le_bytes(), key),
        None => put(list, READ, &[], &[]),
    }
}

/// Yields the argument of each [`put_read`].
pub fn reads(list: &[u8]) -> impl Iterator<Item = Option<(Slot, &[u8])>> {
    entries(list).filter(|(kind, ..)| *kind == READ).map(|(_, slot, key)| {
        let slot = u16::from_le_bytes(*slot.first_chunk()?);
        (slot < ringfort_ring::SLOTS).then_some((Slot(slot), key))
    })
}

/// Reports that a script has called a flush or a swap.
#[cold]
pub fn put_flush(list: &mut Vec<u8>, command: Command, database: u8, time_ms: u64) {
    let [low, high] = (command as u16).to_le_bytes();
    put(list, FLUSH, &[low, high, database], &time_ms.to_le_bytes());
}

/// Yields the arguments of each [`put_flush`].
pub fn flushes(list: &[u8]) -> impl Iterator<Item = (Command, u8, u64)> {
    entries(list).filter(|(kind, ..)| *kind == FLUSH).filter_map(|(_, flush, time_ms)| {
        let [low, high, database] = *flush.first_chunk()?;
        Some((
            Command::from_u16(u16::from_le_bytes([low, high]))?,
            database,
            u64::from_le_bytes(*time_ms.first_chunk()?),
        ))
    })
}

fn put(list: &mut Vec<u8>, kind: u8, first: &[u8], second: &[u8]) {
    list.push(kind);
    put_bytes(list, first);
    put_bytes(list, second);
}

fn find(list: &[u8], wanted: u8) -> Option<&[u8]> {
    entries(list).find(|(kind, ..)| *kind == wanted).map(|(_, first, _)| first)
}
