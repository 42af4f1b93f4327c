//! SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP, which treat a string as a bitmap. Bit 0 is the highest bit of the first
//! byte.

pub(super) mod bitfield;

use core::ops::Range;

use ringfort_resp::{ReplyWriter, Rules};

use super::list::parse;
use super::string::check_value_len;
use super::{Done, is_option};
use crate::error::CommandError;
use crate::keyspace::Reader;
use crate::number::parse_i64;
use crate::record::{Content, Kind, Record};
use crate::task::{BYTES_PER_STEP, Call, Inputs, SEARCH, Started};
use crate::{Store, VALUE_BYTES_MAX};

/// Number of bits in a string of the maximum size.
const BITS_MAX: u64 = 8 * VALUE_BYTES_MAX as u64;
/// Number of bits in Redis's longest string. Bits up to here can be read, and are 0 beyond the end of the value.
const REDIS_BITS_MAX: u64 = 1 << 32;
/// Bytes that are processed between two chances to pause.
const PIECE_BYTES: usize = 32 << 10;

/// An error of a bitmap command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BitError {
    #[error("ERR bit offset is not an integer or out of range")]
    Offset,
    #[error("ERR bit is not an integer or out of range")]
    BitToSet,
    #[error("ERR The bit argument must be 1 or 0.")]
    BitToFind,
    #[error("ERR BITOP NOT must be called with a single source key.")]
    SeveralNegated,
    #[error(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
    )]
    FieldType,
    #[error("ERR Invalid OVERFLOW type specified")]
    Overflow,
    #[error("ERR BITFIELD_RO only supports the GET subcommand")]
    ReadOnly,
}

/// The offsets that a command accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Offsets {
    /// The offsets that Redis accepts. A write beyond the largest value is refused for the length that it would need.
    OfRedis,
    /// Only offsets within the largest value, as below level 7.
    OfLargestValue,
}

impl Offsets {
    fn of_write(store: &Store) -> Self {
        if store.rules.has_command_corrections() { Self::OfRedis } else { Self::OfLargestValue }
    }

    fn of_read(reader: &Reader<'_>) -> Self {
        if reader.rules().has_command_corrections() { Self::OfRedis } else { Self::OfLargestValue }
    }

    /// Parses an offset that is given in units of `unit` bits, and returns it in bits.
    fn parse(self, text: &[u8], unit: usize) -> Result<usize, BitError> {
        let end = if self == Self::OfRedis { REDIS_BITS_MAX } else { BITS_MAX };
        let offset = parse_i64(text).and_then(|n| usize::try_from(n).ok()?.checked_mul(unit));
        offset.filter(|offset| (*offset as u64) < end).ok_or(BitError::Offset)
    }
}

/// Parses any offset that Redis accepts. It is given in units of `unit` bits, and returned in bits.
pub(crate) fn parse_bit_offset(text: &[u8], unit: usize) -> Result<usize, BitError> {
    Offsets::OfRedis.parse(text, unit)
}

/// `SETBIT key offset 0|1`: the previous bit.
pub(super) fn setbit(store: &mut Store, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, offset, bit] = args else { return Err(CommandError::Arity("setbit")) };
    let offset = Offsets::of_write(store).parse(offset, 1)?;
    let new = parse_i64(bit).and_then(as_bit).ok_or(BitError::BitToSet)?;
    let (found, value) = store.touch_flat(key, Kind::String)?;
    check_value_len(offset / 8 + 1)?;
    let (old, old_len) = (bit_at(value.unwrap_or_default(), offset), value.map_or(0, <[u8]>::len));
    store.limit().check_extension(old_len, offset / 8 + 1)?;
    // `old` is `None` past the end, so setting even a 0 there extends the string.
    if old != Some(new) {
        store.edit_flat_parts(found, offset / 8 + 1, core::iter::once(offset / 8..offset / 8 + 1), |value| {
            let (byte, mask) = (&mut value[offset / 8], 0x80 >> (offset % 8));
            *byte = if new { *byte | mask } else { *byte & !mask };
            true
        });
    }
    reply.integer(i64::from(old == Some(true)));
    Ok(())
}

/// `GETBIT key offset`.
pub(super) fn getbit(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, offset] = args else { return Err(CommandError::Arity("getbit")) };
    let offset = Offsets::of_read(reader).parse(offset, 1)?;
    let value = reader.get(key)?.map_or(Ok(&[][..]), Record::string)?;
    if reader.expired.is_empty() {
        reply.integer(i64::from(bit_at(value, offset) == Some(true)));
    }
    Ok(())
}

/// `BITCOUNT key [start end [BYTE | BIT]]`.
pub(super) fn bitcount(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, range @ ..] = args else { return Err(CommandError::Arity("bitcount")) };
    // Since Redis 7.4 the range is validated first, and so for a missing key too.
    if reader.rules().has_command_corrections() {
        check_counted_range(range)?;
    }
    let bits = match (reader.get(key)?.map(Record::string).transpose()?, range) {
        (None, _) => 0..0,
        (Some(value), []) => 0..8 * value.len(),
        (Some(value), [start, end] | [start, end, _]) => match (parse(start)?, parse(end)?) {
            (start, end) if end < start && start < 0 => 0..0,
            ends => bits_between(ends, parse_unit(range.get(2))?, value),
        },
        _ => return Err(CommandError::Syntax),
    };
    reader.walk_strings(&[key], reply, async move |inputs, call| {
        call.pace.expect(bits.len() / 8 / BYTES_PER_STEP).await;
        let mut ones = 0;
        for piece in pieces(bits.clone(), 8 * PIECE_BYTES) {
            ones += inputs.string(call.args[0], |value| count(value.unwrap_or_default(), &piece))?;
            call.pace.spend(piece.len() / 8 / BYTES_PER_STEP).await;
        }
        call.reply.integer(ones as i64);
        Ok(())
    })
}

/// `BITPOS key 0|1 [start [end [BYTE | BIT]]]`: the offset of the first such bit, or -1. Without `end`, the string
/// counts as padded with zeroes.
pub(super) fn bitpos(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, bit, range @ ..] = args else { return Err(CommandError::Arity("bitpos")) };
    let wanted = as_bit(parse(bit)?).ok_or(BitError::BitToFind)?;
    let search = parse_searched_range(range);
    // Since Redis 7.4 the range is validated first, and so for a missing key too.
    if reader.rules().has_command_corrections() {
        search.clone()?;
    }
    let (bits, has_zeroes_behind) = match reader.get(key)?.map(Record::string).transpose()? {
        None => (0..0, true),
        Some(value) => {
            let (ends, unit) = search?;
            let bits = bits_between(ends, unit, value);
            (bits.clone(), range.len() < 2 && !bits.is_empty())
        }
    };
    reader.walk_strings(&[key], reply, async move |inputs, call| {
        for piece in pieces(bits.clone(), 8 * PIECE_BYTES) {
            if let Some(at) = inputs.string(call.args[0], |value| find(value?, &piece, wanted))? {
                call.pace.spend((at - piece.start) / 8 / BYTES_PER_STEP).await;
                call.reply.integer(at as i64);
                return Ok(());
            }
            call.pace.spend(piece.len() / 8 / BYTES_PER_STEP).await;
        }
        call.reply.integer(if has_zeroes_behind && !wanted { bits.end as i64 } else { -1 });
        Ok(())
    })
}

/// `BITOP AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destination key [key ...]`: the length of the result. The destination
/// loses its expiry, and is deleted if the result is empty.
pub(super) fn bitop(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Started {
    let [name, target, keys @ ..] = args else { return Err(CommandError::Arity("bitop")) };
    let operation = Operation::parse(name, keys.len(), store.rules)?;
    let (place, target) = (store.place_for_write(target)?, target.to_vec());
    store.touch(place, &target, now_ms);
    let join = async move |inputs: Inputs<'_>, call: &mut Call<'_>| operation.join(inputs, call).await;
    store.compute_of_strings(keys, keys, reply, join, move |store, value| {
        if value.is_empty() {
            store.remove(place, &target);
        } else {
            store.put(place, Content::new(place.name(&target), &value, None));
        }
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that no other has.
    Diff,
    /// The bits of the other sources that the first lacks.
    Diff1,
    /// The bits of the first source that another has too.
    AndOr,
    /// The bits that exactly one source has.
    One,
}

impl Operation {
    fn parse(name: &[u8], keys_len: usize, rules: Rules) -> Result<Self, CommandError> {
        let of_several = |operation, name: &str| {
            let error = || format!("ERR BITOP {name} must be called with at least two source keys.");
            if keys_len > 1 { Ok(operation) } else { Err(CommandError::Quoting(error().into_bytes().into())) }
        };
        match name {
            name if is_option(name, "and") => Ok(Self::And),
            name if is_option(name, "or") => Ok(Self::Or),
            name if is_option(name, "xor") => Ok(Self::Xor),
            name if is_option(name, "not") && keys_len == 1 => Ok(Self::Not),
            name if is_option(name, "not") => Err(BitError::SeveralNegated.into()),
            _ if !rules.has_redis_8_options() => Err(CommandError::Syntax),
            name if is_option(name, "diff") => of_several(Self::Diff, "DIFF"),
            name if is_option(name, "diff1") => of_several(Self::Diff1, "DIFF1"),
            name if is_option(name, "andor") => of_several(Self::AndOr, "ANDOR"),
            name if is_option(name, "one") => Ok(Self::One),
            _ => Err(CommandError::Syntax),
        }
    }

    /// Combines the strings at the call's keys. Shorter strings count as padded with zeroes.
    async fn join(self, inputs: Inputs<'_>, call: &mut Call<'_>) -> Result<Vec<u8>, CommandError> {
        let mut lens = Vec::with_capacity(call.args.len());
        for key in call.args {
            lens.push(inputs.string(key, |value| value.map_or(0, <[u8]>::len))?);
            call.pace.spend(SEARCH).await;
        }
        let [shortest, longest] = [lens.iter().min(), lens.iter().max()].map(|len| len.copied().unwrap_or(0));
        call.pace.expect(lens.iter().sum::<usize>() / BYTES_PER_STEP).await;
        // Past the shortest source, the result of AND stays zero.
        let mut joined = vec![0; longest];
        let mut seen =
            vec![0; if matches!(self, Self::Diff1 | Self::AndOr | Self::One) { longest } else { 0 }];
        let mut is_first = true;
        for (key, len) in call.args.iter().zip(lens) {
            for piece in pieces(0..if self == Self::And { shortest } else { len }, PIECE_BYTES) {
                inputs.string(key, |value| {
                    let source = value.and_then(|value| value.get(piece.clone())).unwrap_or_default();
                    let seen = seen.get_mut(piece.clone()).unwrap_or_default();
                    self.apply(&mut joined[piece.clone()], seen, source, is_first);
                })?;
                call.pace.spend(SEARCH + piece.len() / BYTES_PER_STEP).await;
            }
            is_first = false;
        }
        call.reply.integer(longest as i64);
        Ok(joined)
    }

    /// Adds a piece of one source to the result. `seen` keeps the first source for DIFF1 and ANDOR, and the union of the
    /// sources so far for ONE.
    fn apply(self, target: &mut [u8], seen: &mut [u8], source: &[u8], is_first: bool) {
        let pairs = target.iter_mut().zip(source);
        match self {
            Self::And | Self::Diff if is_first => pairs.for_each(|(to, from)| *to = *from),
            Self::Diff1 | Self::AndOr if is_first => {
                seen.iter_mut().zip(source).for_each(|(to, from)| *to = *from)
            }
            Self::Diff => pairs.for_each(|(to, from)| *to &= !from),
            Self::Diff1 => pairs.zip(seen).for_each(|((to, from), first)| *to |= from & !*first),
            Self::AndOr => pairs.zip(seen).for_each(|((to, from), first)| *to |= from & *first),
            Self::One => pairs.zip(seen).for_each(|((to, from), seen)| {
                *to = (*to & !from) | (from & !*seen);
                *seen |= from;
            }),
            Self::And => pairs.for_each(|(to, from)| *to &= from),
            Self::Or => pairs.for_each(|(to, from)| *to |= from),
            Self::Xor => pairs.for_each(|(to, from)| *to ^= from),
            Self::Not => pairs.for_each(|(to, from)| *to = !from),
        }
    }
}

fn as_bit(number: i64) -> Option<bool> {
    matches!(number, 0 | 1).then_some(number == 1)
}

/// Validates the range of BITCOUNT.
fn check_counted_range(range: &[&[u8]]) -> Done {
    match range {
        [] => Ok(()),
        [start, end] | [start, end, _] => {
            parse(start).and_then(|_| parse(end)).and_then(|_| parse_unit(range.get(2))).map(drop)
        }
        _ => Err(CommandError::Syntax),
    }
}

/// Parses the range of BITPOS. Returns its two ends, and the number of bits per index.
fn parse_searched_range(range: &[&[u8]]) -> Result<((i64, i64), usize), CommandError> {
    if range.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let index = |n: usize, default| range.get(n).map_or(Ok(default), |index| parse(index));
    // Redis reports an error in the unit before one in the end.
    let (start, unit, end) = (index(0, 0)?, parse_unit(range.get(2))?, index(1, -1)?);
    Ok(((start, end), unit))
}

/// Parses BYTE or BIT, and returns the number of bits per index. The default is BYTE.
fn parse_unit(name: Option<&&[u8]>) -> Result<usize, CommandError> {
    match name {
        Some(name) if is_option(name, "bit") => Ok(1),
        Some(name) if !is_option(name, "byte") => Err(CommandError::Syntax),
        _ => Ok(8),
    }
}

/// Converts two inclusive indexes to a range of bits. A negative index counts from the end, and is clamped to the
/// start.
fn bits_between((start, end): (i64, i64), unit: usize, value: &[u8]) -> Range<usize> {
    let len = (8 * value.len() / unit) as i64;
    let from_front = |index: i64| if index < 0 { (len + index).max(0) } else { index };
    let (start, end) = (from_front(start), from_front(end).min(len - 1));
    if end < start { 0..0 } else { start as usize * unit..(end as usize + 1) * unit }
}

fn pieces(all: Range<usize>, len: usize) -> impl Iterator<Item = Range<usize>> {
    all.clone().step_by(len).map(move |start| start..all.end.min(start + len))
}

fn bit_at(value: &[u8], offset: usize) -> Option<bool> {
    value.get(offset / 8).map(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

/// Counts the set bits in a bit range of `value`.
fn count(value: &[u8], bits: &Range<usize>) -> u64 {
    let bytes = value.get(bits.start / 8..bits.end.div_ceil(8)).unwrap_or_default();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return 0 };
    let all = count_ones(bytes);
    // Whole bytes were counted, so subtract the bits of the first and last byte that lie outside the range.
    let (before, behind) = (first & !(0xff >> (bits.start % 8)), last & (0x7f >> ((bits.end - 1) % 8)));
    all - u64::from(before.count_ones() + behind.count_ones())
}

/// Counts set bits by the method of Harley and Seal. Not every x86-64 has an instruction for that, so words are first added bit
/// by bit, and only one in eight is counted.
fn count_ones(bytes: &[u8]) -> u64 {
    type Words = [u64; 4];
    // Adds two words to `sum`, and returns the carries.
    let add = |sum: &mut Words, a: Words, b: Words| -> Words {
        let carries = core::array::from_fn(|i| a[i] & b[i] | (a[i] ^ b[i]) & sum[i]);
        *sum = core::array::from_fn(|i| a[i] ^ b[i] ^ sum[i]);
        carries
    };
    let count = |words: Words| words.iter().map(|word| u64::from(word.count_ones())).sum::<u64>();
    let (blocks, rest) = bytes.as_chunks::<256>();
    let (mut sums, mut eights) = ([[0; 4]; 3], 0);
    let [ones, twos, fours] = &mut sums;
    for block in blocks {
        let words = |n: usize| core::array::from_fn(|i| u64::from_ne_bytes(block.as_chunks().0[4 * n + i]));
        let mut half = |n: usize| {
            let (a, b) = (add(ones, words(n), words(n + 1)), add(ones, words(n + 2), words(n + 3)));
            add(twos, a, b)
        };
        let (a, b) = (half(0), half(4));
        eights += count(add(fours, a, b));
    }
    let rest: u64 = rest.iter().map(|byte| u64::from(byte.count_ones())).sum();
    8 * eights + 4 * count(*fours) + 2 * count(*twos) + count(*ones) + rest
}

/// Returns the offset of the first bit in the range that equals `wanted`.
fn find(value: &[u8], bits: &Range<usize>, wanted: bool) -> Option<usize> {
    // Skip 64-bit words that cannot contain it, and test the unaligned head and the remainder bit by bit.
    let whole = bits.start.div_ceil(8);
    let words = value.get(whole..bits.end / 8).unwrap_or_default().as_chunks::<8>().0;
    let unwanted = [if wanted { 0 } else { 0xff }; 8];
    let passed = words.iter().take_while(|word| **word == unwanted).count();
    let mut rest = (bits.start..bits.end.min(8 * whole)).chain(8 * whole + 64 * passed..bits.end);
    rest.find(|offset| bit_at(value, *offset) == Some(wanted))
}

#[cfg(test)]
mod tests {
    use ringfort_resp::{Command, Rules, level};

    use crate::Store;
    use crate::commands::testing::{Session, apply};

    #[test]
    fn bits_are_set_counted_and_found_over_several_pieces() {
        Session::new().script(
            "SETBIT b 262146 1 -> :0
             EXPIRE b 100 -> :1
             SETBIT b 600001 1 -> :0
             SETBIT b 262147 1 -> :0
             TTL b -> :100
             BITCOUNT b 3 -1 BIT -> :3
             BITCOUNT b 262147 600000 BIT -> :1
             BITPOS b 1 262148 -1 BIT -> :600001
             BITOP NOT n b -> :75001
             BITPOS n 0 -> :262146
             BITOP XOR b b n -> :75001
             TTL b -> :-1
             BITPOS b 0 -> :600008
             BITPOS b 0 0 -1 -> :-1
             BITOP AND n b none -> :75001
             BITCOUNT n -> :0
             BITOP OR n none -> :0
             EXISTS n -> :0
             GETBIT b 268435455 -> :0",
        );
    }

    #[test]
    fn bits_beyond_the_largest_value_can_be_read_but_not_written() {
        const OFFSET: &str = "-ERR bit offset is not an integer or out of range";
        const TOO_LONG: &str = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
        let mut session = Session::of_tag();
        session.run("SET t a");
        for (line, old, new) in [
            ("GETBIT t 268435456", OFFSET, ":0"),
            ("GETBIT t 4294967295", OFFSET, ":0"),
            ("GETBIT t 4294967296", OFFSET, OFFSET),
            ("BITFIELD t GET i64 4294967295", OFFSET, "*1|:0"),
            ("BITFIELD t GET u8 #536870911 SET u8 0 97", OFFSET, "*2|:0|:97"),
            ("BITFIELD_RO t GET u8 #536870911", OFFSET, "*1|:0"),
            ("BITFIELD_RO t GET u8 #536870912", OFFSET, OFFSET),
            ("BITCOUNT t 0 4294967296 BIT", ":3", ":3"),
            ("BITPOS t 1 4294967296", ":-1", ":-1"),
            ("GETRANGE t 0 4294967296", "$1|a", "$1|a"),
            ("SETBIT t 268435456 1", OFFSET, TOO_LONG),
            ("SETBIT t 4294967296 1", OFFSET, OFFSET),
            ("BITFIELD t SET u8 0 0 SET u2 268435455 1", OFFSET, TOO_LONG),
        ] {
            for (level, expected) in [(level::SCRIPTS, old), (level::BOUNDS, new)] {
                session.store.set_rules(Rules::at(level));
                assert_eq!(session.run(line), expected, "{line} at level {level}");
            }
        }
        assert_eq!(session.run("GET t"), "$1|a");
    }

    #[test]
    fn a_range_is_validated_for_a_missing_key() {
        let mut session = Session::of_tag();
        for (line, error) in [
            ("BITCOUNT t 0", "-ERR syntax error"),
            ("BITCOUNT t 0 x", "-ERR value is not an integer or out of range"),
            ("BITCOUNT t -1 -2 WORD", "-ERR syntax error"),
            ("BITPOS t 0 x", "-ERR value is not an integer or out of range"),
            ("BITPOS t 0 0 x WORD", "-ERR syntax error"),
        ] {
            for (level, expected) in [(level::SCRIPTS, ":0"), (level::BOUNDS, error)] {
                session.store.set_rules(Rules::at(level));
                assert_eq!(session.run(line), expected, "{line} at level {level}");
            }
        }
    }

    #[test]
    fn a_long_value_is_copied_only_for_its_readers_and_seldom_to_grow() {
        let mut store = Session::new().store;
        let set = |store: &mut Store, byte: usize| {
            apply(store, Command::SetBit, &[b"b", (8 * byte).to_string().as_bytes(), b"1"]);
        };
        set(&mut store, 100_000);
        let counted =
            allocation_counter::measure(|| (99_900..100_100).for_each(|byte| set(&mut store, byte)));
        assert!(counted.bytes_total < 200_000, "{counted:?}");
        let read = |store: &Store| store.record_of(b"b".into()).unwrap().large_value().unwrap();
        let before = read(&store);
        set(&mut store, 0);
        assert_eq!((before.as_ref()[0], read(&store).as_ref()[0]), (0, 0x80));
    }

    #[test]
    fn the_zeroes_before_a_bit_count_as_work() {
        let mut session = Session::of_tag();
        for (offset, steps) in [(512_000, 2000), (1_024_000, 1000), (7, 0)] {
            session.run(&format!("SETBIT t {offset} 1"));
            assert_eq!(session.store.take_spent() / 100 * 100, steps);
        }
    }

    #[test]
    fn a_snapshot_lacks_the_bits_that_were_set_behind_its_beginning() {
        let (mut session, mut bytes) = (Session::of_tag(), Vec::new());
        session.run("SETBIT {t} 0 1");
        let (slot, digest) = (session.store.first_slot(), session.store.digest());
        session.store.snapshot_begin(Rules::NEWEST);
        session.run("SETBIT {t} 1 1");
        session.store.snapshot_next(usize::MAX, &mut bytes);
        let mut restorer = Store::restorer(slot, slot, Rules::NEWEST);
        restorer.push(&bytes).unwrap();
        assert_eq!(restorer.finish().unwrap().digest(), digest);
    }

    #[test]
    fn the_operations_of_redis_8_pad_short_sources() {
        Session::new().script(
            "MSET a o b 3A c 5 -> +OK
             BITOP DIFF d a b c -> :2
             GET d -> $2|H\0
             BITOP DIFF1 d a b c -> :2
             GET d -> $2|\x10A
             BITOP ANDOR d a b c -> :2
             GET d -> $2|'\0
             BITOP ONE d a b c -> :2
             GET d -> $2|HA",
        );
    }
}
