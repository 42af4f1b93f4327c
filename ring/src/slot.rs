//! Maps a key to its hash slot, and a slot to its partition.

use core::ops::Range;

/// Number of slots, as in Redis Cluster.
pub const SLOTS: u16 = 16384;

/// A hash slot, `0..SLOTS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u16);

/// Identifies a partition, which is one of P equal, contiguous ranges of slots and one virtual node of the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct PartitionId(pub u16);

/// P, the number of partitions: 1, or a power of two from 16 to 1024.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct PartitionCount(u16);

/// A number of partitions that is neither 1 nor a power of two from 16 to 1024.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} partitions are not possible: the number is 1, or a power of two from 16 to 1024")]
pub struct PartitionCountError(pub u16);

impl TryFrom<u16> for PartitionCount {
    type Error = PartitionCountError;

    fn try_from(count: u16) -> Result<Self, Self::Error> {
        Self::new(count).ok_or(PartitionCountError(count))
    }
}

impl From<PartitionCount> for u16 {
    fn from(count: PartitionCount) -> Self {
        count.get()
    }
}

impl PartitionCount {
    /// A single partition, which needs feature level 11.
    pub const ONE: Self = Self(1);
    /// The fewest partitions of a cluster that has several.
    pub const FEW: Self = Self(16);
    /// The most partitions.
    pub const MAX: Self = Self(1024);

    /// Validates `count`. Returns `None` unless it is 1, or a power of two from 16 to 1024.
    pub const fn new(count: u16) -> Option<Self> {
        if count == 1 || count.is_power_of_two() && count >= Self::FEW.0 && count <= Self::MAX.0 {
            Some(Self(count))
        } else {
            None
        }
    }

    /// Returns the number of partitions.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// The partition that holds `slot`.
    pub const fn of(self, slot: Slot) -> PartitionId {
        // The count divides SLOTS, so this is the slot divided by a partition's width, without a slow division.
        PartitionId((slot.0 as u32 * self.0 as u32 / SLOTS as u32) as u16)
    }

    /// First and last slot of a partition; `partition` must be below the count.
    pub const fn slots(self, partition: PartitionId) -> (Slot, Slot) {
        let width = SLOTS / self.0;
        (Slot(partition.0 * width), Slot(partition.0 * width + (width - 1)))
    }

    /// All partitions in order.
    pub fn iter(self) -> impl Iterator<Item = PartitionId> {
        (0..self.0).map(PartitionId)
    }
}

/// Polynomial of CRC16/XMODEM: x^16 + x^12 + x^5 + 1, most significant bit first, initial value 0, no final xor.
const POLYNOMIAL: u16 = 0x1021;

/// Number of bytes that [`crc16`] processes per iteration.
const SLICE: usize = 8;

/// `TABLES[k][b]`: CRC of byte `b` followed by `k` zero bytes.
static TABLES: [[u16; 256]; SLICE] = tables();

const fn tables() -> [[u16; 256]; SLICE] {
    let mut tables = [[0; 256]; SLICE];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ POLYNOMIAL };
            bit += 1;
        }
        tables[0][byte] = crc;
        byte += 1;
    }
    let mut zeros = 1;
    while zeros < SLICE {
        let mut byte = 0;
        while byte < 256 {
            let shorter = tables[zeros - 1][byte];
            tables[zeros][byte] = (shorter << 8) ^ tables[0][(shorter >> 8) as usize];
            byte += 1;
        }
        zeros += 1;
    }
    tables
}

/// CRC16/XMODEM of `bytes`.
///
/// Processes eight bytes at a time ("slicing by 8", Kounavis and Berry 2005). The eight table lookups are independent,
/// so a 32-byte key costs about a third of the bytewise loop that Redis uses. CRC is linear, so the running value is
/// simply xored onto the first two bytes of each slice.
pub fn crc16(bytes: &[u8]) -> u16 {
    let (slices, rest) = bytes.as_chunks::<SLICE>();
    let mut crc = 0_u16;
    for slice in slices {
        let [high, low] = crc.to_be_bytes();
        crc = TABLES[7][usize::from(slice[0] ^ high)]
            ^ TABLES[6][usize::from(slice[1] ^ low)]
            ^ TABLES[5][usize::from(slice[2])]
            ^ TABLES[4][usize::from(slice[3])]
            ^ TABLES[3][usize::from(slice[4])]
            ^ TABLES[2][usize::from(slice[5])]
            ^ TABLES[1][usize::from(slice[6])]
            ^ TABLES[0][usize::from(slice[7])];
    }
    for byte in rest {
        let [high, low] = crc.to_be_bytes();
        crc = TABLES[0][usize::from(high ^ byte)] ^ (u16::from(low) << 8);
    }
    crc
}

/// The slot of a key: CRC16 of the key, or of its hash tag (the bytes between the first `{` and the next `}`, when
/// there are any), mod 16384, as in Redis Cluster.
///
/// In a cluster with `implied_tags`, a key with a listed prefix has another slot, which CLUSTER KEYSLOT tells.
#[inline]
pub fn slot_of(key: &[u8]) -> Slot {
    Slot(crc16(hash_tag(key).unwrap_or(key)) % SLOTS)
}

/// The slot of all keys that a glob pattern can match, if the pattern has a whole hash tag before its first wildcard or
/// escape.
pub fn slot_of_pattern(pattern: &[u8]) -> Option<Slot> {
    let prefix = pattern.split(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\')).next()?;
    hash_tag(prefix).map(|tag| Slot(crc16(tag) % SLOTS))
}

/// The databases that each live in one slot. The keys of all lower databases are spread over the slots.
pub const UNSHARDED_DATABASES: Range<u8> = 16..32;

/// The slot that holds all keys of an unsharded database; `None` for any other database.
///
/// The slots are 1024 apart, so they lie in different partitions however many there are. The second term moves them
/// within their 1024 slots, so that they also spread evenly over two or four workers.
#[inline]
pub const fn unsharded_slot(database: u8) -> Option<Slot> {
    if database < UNSHARDED_DATABASES.start || UNSHARDED_DATABASES.end <= database {
        return None;
    }
    let i = (database - UNSHARDED_DATABASES.start) as u16;
    Some(Slot(1024 * i + 341 * (i % 4)))
}

/// Most bytes that are searched eight at a time instead of with `memchr`, which takes longer to start up.
const SHORT_KEY_BYTES: usize = 64;

/// Returns 0 if `byte` is not in `word`. Otherwise the lowest set bit lies in its first occurrence.
#[inline(always)]
fn find_in_word(word: [u8; 8], byte: u8) -> u64 {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    // After the xor, a matching byte is zero. Subtracting 1 from each byte sets the top bit of the first such byte, and no
    // top bit before it that was clear.
    let differing = u64::from_le_bytes(word) ^ (ONES * u64::from(byte));
    differing.wrapping_sub(ONES) & !differing & (ONES << 7)
}

/// Whether `byte` occurs in `bytes`.
#[inline(always)]
fn has_byte(bytes: &[u8], byte: u8) -> bool {
    let (words, rest) = bytes.as_chunks::<8>();
    words.iter().any(|word| find_in_word(*word, byte) != 0) || rest.contains(&byte)
}

/// The index of the first `byte` in `bytes`.
#[inline(always)]
fn position(bytes: &[u8], byte: u8) -> Option<usize> {
    if bytes.len() > SHORT_KEY_BYTES {
        return memchr::memchr(byte, bytes);
    }
    let (words, rest) = bytes.as_chunks::<8>();
    for (i, word) in words.iter().enumerate() {
        let found = find_in_word(*word, byte);
        if found != 0 {
            return Some(8 * i + found.trailing_zeros() as usize / 8);
        }
    }
    rest.iter().position(|other| *other == byte).map(|i| 8 * words.len() + i)
}

/// The bytes between the first `{` and the next `}`; `None` when either is missing or nothing is between them.
#[inline(always)]
pub fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    // Most keys have no tag, and ruling one out is cheaper than keeping track of a position.
    if key.len() <= SHORT_KEY_BYTES && !has_byte(key, b'{') {
        return None;
    }
    let after = &key[position(key, b'{')? + 1..];
    let close = position(after, b'}')?;
    (close > 0).then(|| &after[..close])
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tests the rule of Redis")]
mod tests {
    use super::*;
    use crate::ImpliedTags;
    use proptest::prelude::*;

    /// CRC16/XMODEM computed bit by bit, as an independent reference for the sliced tables.
    fn crc16_bitwise(bytes: &[u8]) -> u16 {
        bytes.iter().fold(0, |crc, byte| {
            (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
                if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ POLYNOMIAL }
            })
        })
    }

    #[test]
    fn crc16_matches_the_check_value_of_xmodem() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(crc16(b""), 0);
    }

    proptest! {
        #[test]
        fn crc16_equals_the_bitwise_definition(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(crc16(&bytes), crc16_bitwise(&bytes));
        }
    }

    proptest! {
        #[test]
        fn a_byte_is_found_wherever_it_is(bytes in proptest::collection::vec(any::<u8>(), 0..80), byte: u8) {
            for wanted in bytes.iter().chain([&byte]) {
                prop_assert_eq!(has_byte(&bytes, *wanted), bytes.contains(wanted));
                prop_assert_eq!(position(&bytes, *wanted), bytes.iter().position(|other| other == wanted));
            }
        }
    }

    /// Keys and their slots, recorded with `CLUSTER KEYSLOT` from redis-server 7.0.15.
    const KEYSLOTS: &[(&[u8], u16)] = &[
        (b"", 0),
        (b"a", 15495),
        (b"foo", 12182),
        (b"bar", 5061),
        (b"hello", 866),
        (b"123456789", 12739),
        (b"somekey", 11058),
        (b"user:1000", 1649),
        (b"{user1000}.following", 3443),
        (b"{user1000}.followers", 3443),
        (b"foo{}{bar}", 8363),
        (b"foo{{bar}}zap", 4015),
        (b"foo{bar}{zap}", 5061),
        (b"{}", 15257),
        (b"{", 4092),
        (b"}", 12090),
        (b"}{", 12793),
        (b"}{a}", 15495),
        (b"{a", 10276),
        (b"a}", 5921),
        (b"a{b}c", 3300),
        (b"{a}b{c}", 15495),
        (b"{ab}{", 13567),
        (b"foo{bar", 15278),
        (b"key:000000000001", 8924),
        (b"12345678", 4117),
        (b"0123456789abcdef", 10405),
        (b"0123456789abcdef0", 12149),
        (b"\x00", 0),
        (b"\xff\xfe\xfd\xfc\xfb\xfa\xf9\xf8\xf7", 7280),
        (b"\x0d\x0a", 5910),
        (&[b'x'; 100], 2134),
        (b"{yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy}:1", 5426),
    ];

    #[test]
    fn slots_equal_those_of_redis() {
        for (key, slot) in KEYSLOTS {
            assert_eq!(slot_of(key), Slot(*slot), "key {:?}", key.escape_ascii().to_string());
        }
    }

    #[test]
    fn an_unsharded_database_has_one_slot_for_all_keys() {
        assert_eq!(ImpliedTags::NONE.slot_in(15, b"a"), slot_of(b"a"));
        assert_eq!(
            [ImpliedTags::NONE.slot_in(16, b"a"), ImpliedTags::NONE.slot_in(16, b"{t}b")],
            [Slot(0); 2]
        );
        assert_eq!(
            [ImpliedTags::NONE.slot_in(17, b"a"), ImpliedTags::NONE.slot_in(31, b"a")],
            [Slot(1365), Slot(16383)]
        );
    }

    #[test]
    fn unsharded_databases_spread_over_partitions_and_workers() {
        for count in [16, 32, 64, 128, 256, 512, 1024] {
            let partitions = PartitionCount::new(count).expect("a power of two from 16 to 1024");
            let used: Vec<u16> = UNSHARDED_DATABASES
                .map(|database| partitions.of(ImpliedTags::NONE.slot_in(database, b"")).0)
                .collect();
            assert!(used.is_sorted_by(|a, b| a < b), "{count}: {used:?}");
            for worker in 0..4 {
                assert_eq!(used.iter().filter(|partition| *partition % 4 == worker).count(), 4, "{count}");
            }
        }
    }

    #[test]
    fn partitions_cover_the_slots_once_and_in_order() {
        for count in [16, 32, 64, 128, 256, 512, 1024] {
            let partitions = PartitionCount::new(count).expect("a power of two from 16 to 1024");
            let mut next = 0;
            for partition in partitions.iter() {
                let (first, last) = partitions.slots(partition);
                assert_eq!(first.0, next);
                assert_eq!(partitions.of(first), partition);
                assert_eq!(partitions.of(last), partition);
                next = last.0 + 1;
            }
            assert_eq!(next, SLOTS);
        }
    }

    #[test]
    fn refuses_partition_counts_that_are_no_power_of_two_in_range() {
        for count in [0, 2, 8, 15, 17, 48, 1000, 2048, u16::MAX] {
            assert_eq!(PartitionCount::new(count), None, "{count}");
            assert_eq!(PartitionCount::try_from(count), Err(PartitionCountError(count)));
        }
    }
}
