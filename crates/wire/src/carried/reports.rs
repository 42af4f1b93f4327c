//! What a run reports in the list in front of its reply, besides messages and denials.
//!
//! | kind | first field | second field |
//! | --- | --- | --- |
//! | 5 | a [`Sequence`] in which the partition must number the run once it has ended (2) | empty, or 1 if the session has further messages |
//! | 6 | the run's sequence numbers | empty |
//! | 7 | the slot (2) of an undeclared key that a script has read; empty if there were too many to list | the key |
//! | 8 | the command (2) and the database (1) of a flush or a swap that a script has called | the time of the run, ms (8) |
//! | 9 | the place (4) among an EXEC's commands of the script whose messages follow | empty |

use super::{entries, publications, split, wrap};
use crate::frame::put_bytes;
use crate::hub::channel_class;
use crate::sequence_numbers::Sequence;
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, Rules};
use ringfort_ring::Slot;

const SEQUENCE: u8 = 5;
const SEQUENCE_NUMBERS: u8 = 6;
const READ: u8 = 7;
const FLUSH: u8 = 8;
const SCRIPT: u8 = 9;

/// What a run publishes, which decides the sequence numbers that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Publishes {
    /// At least one message of PUBLISH, which waits for those of earlier commits.
    Ordered,
    /// Only messages of SPUBLISH, which pass no common leader.
    Unordered,
}

impl Publishes {
    /// What the messages in a list need; `None` if there are none.
    pub fn of(list: &[u8]) -> Option<Self> {
        Self::of_messages(publications(list).map(|(is_shard, ..)| is_shard))
    }

    /// Like [`Publishes::of`], given for each message whether it goes to a shard channel.
    pub fn of_messages(are_shard: impl Iterator<Item = bool>) -> Option<Self> {
        are_shard.min().map(|are_all_shard| if are_all_shard { Self::Unordered } else { Self::Ordered })
    }

    /// What a run with the messages of both needs.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::Ordered }
    }

    /// Whether such a run gets sequence numbers.
    pub fn is_sequenced(self, rules: Rules) -> bool {
        if self == Self::Ordered { rules.orders_messages() } else { rules.keeps_unconfirmed_runs() }
    }

    /// The sequence for such a run in the slot of `ordered`.
    pub fn sequence(self, ordered: Sequence) -> Sequence {
        if self == Self::Ordered { ordered } else { ordered.unordered() }
    }
}

/// Asks the partition to sequence number the run. `has_more` says that the run has messages which are not in the list.
pub fn put_sequence(list: &mut Vec<u8>, sequence: Sequence, has_more: bool) {
    put(list, SEQUENCE, &sequence.0.to_le_bytes(), if has_more { &[1] } else { &[] });
}

/// Asks for a number in each of a run's further `slots`, if the run has messages that keep an order.
pub fn put_further_sequences(list: &mut Vec<u8>, slots: impl Iterator<Item = u16>) {
    if asked_sequences(list).any(Sequence::is_ordered) {
        slots.for_each(|slot| put_sequence(list, Sequence(slot), false));
    }
}

/// The sequences in which the partition must number the run. An EXEC and each of its scripts may ask for some.
pub fn sequences(list: &[u8]) -> Vec<Sequence> {
    let ordered: OrderedSet<_> = asked_sequences(list).filter(|sequence| sequence.is_ordered()).collect();
    match ordered.is_empty() {
        // One number is enough to notice the loss of messages that keep no order.
        true => asked_sequences(list).take(1).collect(),
        false => ordered.into_iter().collect(),
    }
}

fn asked_sequences(list: &[u8]) -> impl Iterator<Item = Sequence> {
    let asked = entries(list).filter(|(kind, ..)| *kind == SEQUENCE);
    asked.filter_map(|(_, bytes, _)| Some(Sequence(u16::from_le_bytes(*bytes.first_chunk()?))))
}

/// The set of the [classes](channel_class) of the channels to which the run may publish, as bits.
pub fn channel_classes(list: &[u8]) -> u64 {
    if entries(list).any(|(kind, _, has_more)| kind == SEQUENCE && !has_more.is_empty()) {
        return u64::MAX;
    }
    publications(list).fold(0, |classes, (_, channel, _)| classes | 1 << channel_class(channel))
}

/// Adds encoded sequence numbers to the list in front of a reply, which need not have one yet.
pub fn add_sequence_numbers(reply: &mut Vec<u8>, sequence_numbers: &[u8]) {
    let (list, proper) = split(reply).unwrap_or((&[], reply));
    let mut list = list.to_vec();
    reply.drain(..reply.len() - proper.len());
    put(&mut list, SEQUENCE_NUMBERS, sequence_numbers, &[]);
    wrap(&list, reply, 0);
}

/// The encoded sequence numbers of the run, if it has any.
pub fn sequence_numbers(list: &[u8]) -> Option<&[u8]> {
    find(list, SEQUENCE_NUMBERS).filter(|sequence_numbers| !sequence_numbers.is_empty())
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

/// Appends the list of the script at `place` in an EXEC whose session has messages of its own.
pub fn put_script(list: &mut Vec<u8>, place: usize, of_script: &[u8]) {
    if !of_script.is_empty() {
        put(list, SCRIPT, &(place as u32).to_le_bytes(), &[]);
        list.extend_from_slice(of_script);
    }
}

/// For each of the [publications], the place of its script; 0 if that is not [told](put_script).
pub fn places(list: &[u8]) -> impl Iterator<Item = usize> {
    let mut place = 0;
    entries(list).filter_map(move |(kind, first, _)| {
        if let (SCRIPT, Some(bytes)) = (kind, first.first_chunk()) {
            place = u32::from_le_bytes(*bytes) as usize;
        }
        (kind <= 1).then_some(place)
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
