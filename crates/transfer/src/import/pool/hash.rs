//! The hash functions that a config file of twemproxy can name.
//!
//! Each is a published algorithm, from which twemproxy deviates as noted. A system test compares all with the real program.

use ringfort_ring::slot::crc16;

/// A value of `hash`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Hash {
    OneAtATime,
    Md5,
    Crc16,
    Crc32,
    Crc32a,
    Fnv1_64,
    Fnv1a64,
    Fnv1_32,
    Fnv1a32,
    Hsieh,
    Murmur,
    Jenkins,
}

/// Whether C's `char` has a sign where twemproxy runs. Several hashes of a key that is not ASCII depend on that.
#[derive(Debug, Clone, Copy)]
pub(super) enum Chars {
    /// As on x86.
    Signed,
    /// As under Linux on ARM.
    Unsigned,
}

/// The offset basis and the prime of an FNV hash.
struct Fnv(u32, u32);

const FNV_32: Fnv = Fnv(0x811c_9dc5, 0x0100_0193);
/// Only the low half of the hash is used, which depends only on the low halves of the constants.
const FNV_64: Fnv = Fnv(0x8422_2325, 0x1b3);

impl Hash {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "one_at_a_time" => Self::OneAtATime,
            "md5" => Self::Md5,
            "crc16" => Self::Crc16,
            "crc32" => Self::Crc32,
            "crc32a" => Self::Crc32a,
            "fnv1_64" => Self::Fnv1_64,
            "fnv1a_64" => Self::Fnv1a64,
            "fnv1_32" => Self::Fnv1_32,
            "fnv1a_32" => Self::Fnv1a32,
            "hsieh" => Self::Hsieh,
            "murmur" => Self::Murmur,
            "jenkins" => Self::Jenkins,
            _ => return None,
        })
    }

    pub(super) fn of(self, key: &[u8], chars: Chars) -> u32 {
        let bytes = key.iter().map(|byte| chars.widen(*byte));
        match self {
            // twemproxy does not hash the empty key.
            _ if key.is_empty() => 0,
            Self::OneAtATime => one_at_a_time(bytes),
            Self::Md5 => md5_words(key)[0],
            Self::Crc16 => wide_crc16(key),
            // libmemcached keeps only these 15 bits.
            Self::Crc32 => (crc32fast::hash(key) >> 16) & 0x7fff,
            Self::Crc32a => crc32fast::hash(key),
            Self::Fnv1_64 => FNV_64.variant_1(bytes),
            Self::Fnv1a64 => FNV_64.variant_1a(bytes),
            Self::Fnv1_32 => FNV_32.variant_1(bytes),
            Self::Fnv1a32 => FNV_32.variant_1a(bytes),
            Self::Hsieh => super_fast_hash(key, chars),
            Self::Murmur => murmur2(key, 0xdead_beef_u32.wrapping_mul(key.len() as u32)),
            Self::Jenkins => lookup3(key, 13),
        }
    }
}

impl Chars {
    fn widen(self, byte: u8) -> u32 {
        match self {
            Self::Signed => i32::from(byte.cast_signed()).cast_unsigned(),
            Self::Unsigned => byte.into(),
        }
    }
}

impl Fnv {
    fn variant_1(self, bytes: impl Iterator<Item = u32>) -> u32 {
        bytes.fold(self.0, |hash, byte| hash.wrapping_mul(self.1) ^ byte)
    }

    fn variant_1a(self, bytes: impl Iterator<Item = u32>) -> u32 {
        bytes.fold(self.0, |hash, byte| (hash ^ byte).wrapping_mul(self.1))
    }
}

/// The MD5 digest as little-endian numbers.
pub(super) fn md5_words(bytes: &[u8]) -> [u32; 4] {
    let digest = md5::compute(bytes).0;
    [0, 4, 8, 12].map(|at| number(&digest[at..at + 4]))
}

/// The CRC of XMODEM in a register of 32 bits, whose upper half keeps what the last two steps have shifted out.
fn wide_crc16(key: &[u8]) -> u32 {
    let before = |steps| crc16(&key[..key.len().saturating_sub(steps)]).to_be_bytes();
    u32::from_be_bytes([before(2)[0], before(1)[0], 0, 0]) | u32::from(crc16(key))
}

/// Bob Jenkins's one-at-a-time hash.
fn one_at_a_time(bytes: impl Iterator<Item = u32>) -> u32 {
    let sum = bytes.fold(0_u32, |hash, byte| xor_right(add_left(hash.wrapping_add(byte), 10), 6));
    add_left(xor_right(add_left(sum, 3), 11), 15)
}

/// Paul Hsieh's SuperFastHash, but starting from 0 instead of the length.
fn super_fast_hash(key: &[u8], chars: Chars) -> u32 {
    let hash = key.chunks(4).fold(0_u32, |hash, chunk| {
        let (low, high) = chunk.split_at(chunk.len().min(2));
        let sum = hash.wrapping_add(number(low));
        let (mixed, shift) = match (low, high) {
            ([_], _) => (xor_left(sum, 10), 1),
            (_, []) => (xor_left(sum, 11), 17),
            (_, [third]) => (xor_left(sum, 16) ^ (chars.widen(*third) << 18), 11),
            _ => (xor_left(sum, 16) ^ (number(high) << 11), 11),
        };
        add_right(mixed, shift)
    });
    [(3, 5), (4, 17), (25, 6)]
        .into_iter()
        .fold(hash, |hash, (left, right)| add_right(xor_left(hash, left), right))
}

/// Austin Appleby's MurmurHash2.
fn murmur2(key: &[u8], seed: u32) -> u32 {
    let scale = |word: u32| word.wrapping_mul(0x5bd1_e995);
    let hash = key.chunks(4).fold(seed ^ key.len() as u32, |hash, chunk| match chunk.len() {
        4 => scale(hash) ^ scale(xor_right(scale(number(chunk)), 24)),
        _ => scale(hash ^ number(chunk)),
    });
    xor_right(scale(xor_right(hash, 13)), 15)
}

/// Bob Jenkins's lookup3, for a key that is not empty. Each round changes the next of three words.
fn lookup3(key: &[u8], seed: u32) -> u32 {
    let mut words = [0xdead_beef_u32.wrapping_add(key.len() as u32).wrapping_add(seed); 3];
    for (nth, block) in key.chunks(12).enumerate() {
        if nth != 0 {
            for bits in [4, 6, 8, 16, 19, 4] {
                let [a, b, c] = words;
                words = [b, c.wrapping_add(b), a.wrapping_sub(c) ^ c.rotate_left(bits)];
            }
        }
        for (word, bytes) in words.iter_mut().zip(block.chunks(4)) {
            *word = word.wrapping_add(number(bytes));
        }
    }
    for bits in [14, 11, 25, 16, 4, 14, 24] {
        let [a, b, c] = words;
        words = [b, (c ^ b).wrapping_sub(b.rotate_left(bits)), a];
    }
    words[1]
}

/// Reads up to four bytes, the least significant first.
fn number(bytes: &[u8]) -> u32 {
    bytes.iter().rfold(0, |number, byte| (number << 8) | u32::from(*byte))
}

fn add_left(word: u32, bits: u32) -> u32 {
    word.wrapping_add(word << bits)
}

fn add_right(word: u32, bits: u32) -> u32 {
    word.wrapping_add(word >> bits)
}

fn xor_left(word: u32, bits: u32) -> u32 {
    word ^ (word << bits)
}

fn xor_right(word: u32, bits: u32) -> u32 {
    word ^ (word >> bits)
}
