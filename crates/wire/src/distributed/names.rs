//! What a transaction holds, or a command waits for: whole slots, and single keys.
//!
//! Two names *conflict* if their slots are equal, unless both are those of keys and differ. A key is named by a hash, so two
//! keys may have one name, which only makes them wait for each other. A name stands for databases 0 to 15 at once, because
//! MOVE and COPY reach a key in another database.

use ringfort_resp::Command;
use ringfort_ring::Slot;
use twox_hash::XxHash3_64;

/// Most names of a hold that has keys. With more it takes their slots, which bounds its place in the queues.
pub const HELD_KEYS_MAX: usize = 1024;

/// What a whole slot has in place of a hash.
const WHOLE: u32 = u32::MAX;

/// A whole slot, or one of its keys. Names are ordered by slot, and a whole slot follows its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldName(u64);

impl HoldName {
    /// Size of an encoded name: the hash (4), and the slot (2).
    pub(crate) const BYTES: usize = 6;

    #[inline]
    fn new(slot: u16, hash: u32) -> Self {
        Self(u64::from(slot) << 32 | u64::from(hash))
    }

    /// The name of a whole slot.
    #[inline]
    pub fn of_slot(slot: u16) -> Self {
        Self::new(slot, WHOLE)
    }

    /// The name of `key`, which lies in `slot`.
    #[inline]
    pub fn of_key(slot: Slot, key: &[u8]) -> Self {
        Self::new(slot.0, (XxHash3_64::oneshot(key) as u32).min(WHOLE - 1))
    }

    /// The lowest name in a slot.
    #[inline]
    pub fn first_in(slot: u16) -> Self {
        Self::new(slot, 0)
    }

    /// The number of the name's slot.
    #[inline]
    pub fn slot(self) -> u16 {
        (self.0 >> 32) as u16
    }

    /// Whether this is the name of a key, and not of a whole slot.
    #[inline]
    pub fn is_key(self) -> bool {
        self.0 as u32 != WHOLE
    }

    /// The name of this name's whole slot.
    #[inline]
    #[must_use]
    pub fn whole_slot(self) -> Self {
        Self::of_slot(self.slot())
    }

    /// Whether the two names may stand for a common key.
    #[inline]
    pub fn conflicts_with(self, other: Self) -> bool {
        self == other || self.slot() == other.slot() && !(self.is_key() && other.is_key())
    }

    /// Encodes the name.
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let [bytes @ .., _, _] = self.0.to_le_bytes();
        bytes
    }

    /// Decodes a name.
    #[inline]
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [hash @ .., low, high] = bytes;
        Self::new(u16::from_le_bytes([low, high]), u32::from_le_bytes(hash))
    }

    /// Whether `names` ascend, and no two of them conflict.
    pub fn are_normalized(names: &[Self]) -> bool {
        names.is_sorted_by(|a, b| a < b && a.whole_slot() != *b)
    }

    /// Sorts `names`, and drops each that is repeated, or whose whole slot is among them.
    pub fn normalize(names: &mut Vec<Self>) {
        names.sort_unstable_by(|a, b| b.cmp(a));
        names.dedup_by(|name, kept| name == kept || name.whole_slot() == *kept);
        names.reverse();
    }
}

/// Whether a command may touch keys of its slots that are not among its declared keys.
#[inline]
pub fn needs_whole_slots(command: Command) -> bool {
    command.is_script() || matches!(command, Command::Sort | Command::SortRo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_name_is_fixed() {
        let name = HoldName::of_key(Slot(0x0102), b"");
        assert_eq!(name.to_bytes(), [0xc2, 0x94, 0xd3, 0x38, 2, 1]);
        assert_eq!(HoldName::from_bytes(name.to_bytes()), name);
    }

    #[test]
    fn a_whole_slot_replaces_its_keys() {
        let [a, b] = [1, 2].map(|slot| HoldName::of_key(Slot(slot), b"k"));
        let mut names = vec![b, a, a.whole_slot(), b, HoldName::first_in(1)];
        HoldName::normalize(&mut names);
        assert_eq!(names, [a.whole_slot(), b]);
        assert!(HoldName::are_normalized(&names) && !HoldName::are_normalized(&[a, a.whole_slot()]));
    }
}
