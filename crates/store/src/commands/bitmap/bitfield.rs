//! BITFIELD and BITFIELD_RO, which access integers of any width at any bit offset of a string.

use core::ops::Range;

use ringfort_resp::ReplyWriter;

use super::{BITS_MAX, BitError, Offsets};
use crate::{
    Store,
    commands::{Done, c_str, is_option, list::parse, string::check_value_len},
    error::CommandError,
    keyspace::Reader,
    number::parse_i64,
    record::{Kind, Record},
};

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW WRAP|SAT|FAIL] ...`.
pub(crate) fn bitfield(store: &mut Store, now_ms: u64, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, args @ ..] = args else { return Err(CommandError::Arity("bitfield")) };
    let accesses = Accesses::parse_with(Offsets::of_write(store), args)?;
    store.count_work(args.len());
    // With only GETs, the command must not create or extend the key.
    let Some(len_min) = accesses.written_len() else {
        let record = store.touch_to_read(store.place(key)?, key, now_ms);
        accesses.read(record.map_or(Ok(&[][..]), Record::string)?, reply);
        return Ok(());
    };
    let (found, value) = store.touch_flat(key, Kind::String)?;
    let old_len = value.map_or(0, <[u8]>::len);
    let (grows, mut changed) = (old_len < len_min, 0);
    check_value_len(len_min)?;
    store.limit().check_extension(old_len, len_min)?;
    store.edit_flat_parts(found, len_min, accesses.written_bytes(), |value| {
        changed = accesses.write(value, grows, reply);
        changed != 0
    });
    store.changes.count.raise_to(changed);
    Ok(())
}

/// `BITFIELD_RO key [GET type offset ...]`.
pub(crate) fn bitfield_ro(reader: &mut Reader<'_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>) -> Done {
    let [key, args @ ..] = args else { return Err(CommandError::Arity("bitfield_ro")) };
    let accesses = Accesses::parse_with(Offsets::of_read(reader), args)?;
    if accesses.written_len().is_some() {
        return Err(BitError::ReadOnly.into());
    }
    reader.store().count_work(args.len());
    let value = reader.get(key)?.map_or(Ok(&[][..]), Record::string)?;
    if reader.expired.is_empty() {
        accesses.read(value, reply);
    }
    Ok(())
}

/// The operations of one BITFIELD command, in order.
#[derive(Debug)]
pub(crate) struct Accesses(Vec<(Field, Action, Overflow)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

/// How to handle a number that does not fit its field.
#[derive(Debug, Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// An integer of up to 64 bits within a string, most significant bit first. Offset and width are in bits.
#[derive(Debug, Clone, Copy)]
struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

impl Accesses {
    /// Parses the arguments after the key, with any offsets that Redis accepts.
    pub(crate) fn parse(args: &[&[u8]]) -> Result<Self, CommandError> {
        Self::parse_with(Offsets::OfRedis, args)
    }

    fn parse_with(offsets: Offsets, mut args: &[&[u8]]) -> Result<Self, CommandError> {
        let (mut all, mut overflow) = (Vec::with_capacity(args.len() / 3), Overflow::Wrap);
        while let [name, rest @ ..] = args {
            let (field, action, rest) = match rest {
                [kind, offset, rest @ ..] if is_option(name, "get") => {
                    (Field::parse(kind, offset, offsets)?, Action::Get, rest)
                }
                [kind, offset, number, rest @ ..] if is_option(name, "set") => {
                    (Field::parse(kind, offset, offsets)?, Action::Set(parse(number)?), rest)
                }
                [kind, offset, number, rest @ ..] if is_option(name, "incrby") => {
                    (Field::parse(kind, offset, offsets)?, Action::Add(parse(number)?), rest)
                }
                [mode, rest @ ..] if is_option(name, "overflow") => {
                    (overflow, args) = (Overflow::parse(mode)?, rest);
                    continue;
                }
                _ => return Err(CommandError::Syntax),
            };
            let is_written_beyond = action != Action::Get && (field.offset + field.width) as u64 > BITS_MAX;
            if is_written_beyond && offsets == Offsets::OfLargestValue {
                return Err(BitError::Offset.into());
            }
            all.push((field, action, overflow));
            args = rest;
        }
        Ok(Self(all))
    }

    /// Returns the string length, in bytes, that the writes need. `None` if all operations are GETs.
    pub(crate) fn written_len(&self) -> Option<usize> {
        self.written_bytes().map(|bytes| bytes.end).max()
    }

    /// Returns the bytes that each of the writes may change.
    fn written_bytes(&self) -> impl Iterator<Item = Range<usize>> {
        let writes = self.0.iter().filter(|(_, action, _)| *action != Action::Get);
        writes.map(|(field, ..)| field.offset / 8..field.end())
    }

    fn read(&self, value: &[u8], reply: &mut ReplyWriter<'_>) {
        reply.array(self.0.len());
        self.0.iter().for_each(|(field, ..)| reply.integer(field.get(value)));
    }

    /// Executes the operations, and returns whether any changed `value`. It must have at least `written_len` bytes.
    fn write(&self, value: &mut [u8], has_grown: bool, reply: &mut ReplyWriter<'_>) -> usize {
        let mut changed = 0;
        reply.array(self.0.len());
        for &(field, action, overflow) in &self.0 {
            let old = field.get(value);
            let wanted = match action {
                Action::Get => i128::from(old),
                Action::Set(number) if field.is_signed => i128::from(number),
                // As in Redis, a negative number is reinterpreted as unsigned, and so overflows upwards.
                Action::Set(number) => i128::from(number.cast_unsigned()),
                Action::Add(number) => i128::from(old) + i128::from(number),
            };
            let Some(new) = field.fit(wanted, overflow) else {
                reply.null();
                continue;
            };
            if new != old {
                field.flip(value, new ^ old);
            }
            changed += usize::from(new != old || has_grown && !matches!(action, Action::Get));
            reply.integer(if matches!(action, Action::Set(_)) { old } else { new });
        }
        changed
    }
}

impl Overflow {
    fn parse(name: &[u8]) -> Result<Self, BitError> {
        match name {
            name if is_option(name, "wrap") => Ok(Self::Wrap),
            name if is_option(name, "sat") => Ok(Self::Saturate),
            name if is_option(name, "fail") => Ok(Self::Fail),
            _ => Err(BitError::Overflow),
        }
    }
}

impl Field {
    /// Parses a type such as `i16`, and an offset in bits or, with a `#` prefix, in multiples of the field's width.
    fn parse(kind: &[u8], offset: &[u8], offsets: Offsets) -> Result<Self, BitError> {
        let (is_signed, width) = match c_str(kind).split_first().map(|(sign, width)| (sign, parse_i64(width)))
        {
            Some((b'i', Some(width @ 1..=64))) => (true, width as usize),
            Some((b'u', Some(width @ 1..=63))) => (false, width as usize),
            _ => return Err(BitError::FieldType),
        };
        let (offset, unit) = offset.strip_prefix(b"#").map_or((offset, 1), |number| (number, width));
        Ok(Self { offset: offsets.parse(offset, unit)?, width, is_signed })
    }

    /// Returns the index of the first byte after the field.
    fn end(self) -> usize {
        (self.offset + self.width).div_ceil(8)
    }

    /// Reads the field. Bits past the end of `value` are zero.
    fn get(self, value: &[u8]) -> i64 {
        let bytes = (self.offset / 8..self.end()).map(|at| value.get(at).copied().unwrap_or(0));
        let window = bytes.fold(0, |window, byte| window << 8 | i128::from(byte));
        self.wrap(window >> (8 * self.end() - self.offset - self.width))
    }

    /// Inverts the bits of the field that are set in `bits`.
    fn flip(self, value: &mut [u8], bits: i64) {
        let window = (bits as u128) << (128 - self.width) >> (self.offset % 8);
        value[self.offset / 8..self.end()]
            .iter_mut()
            .zip(window.to_be_bytes())
            .for_each(|(byte, bits)| *byte ^= bits);
    }

    /// Truncates a number to the field's width, and sign-extends it if the field is signed.
    fn wrap(self, number: i128) -> i64 {
        let spare = 64 - self.width;
        if self.is_signed {
            (number as i64) << spare >> spare
        } else {
            ((number as u64) << spare >> spare) as i64
        }
    }

    /// Fits a number into the field according to `overflow`. Returns `None` if it overflows under FAIL.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let max = (1 << (self.width - usize::from(self.is_signed))) - 1;
        let nearest = number.clamp(if self.is_signed { -max - 1 } else { 0 }, max);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Fail if nearest != number => None,
            Overflow::Saturate | Overflow::Fail => Some(nearest as i64),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Session;

    #[test]
    fn numbers_wrap_saturate_or_fail() {
        Session::new().script(
            "BITFIELD b GET u8 0 -> *1|:0
             EXISTS b -> :0
             BITFIELD b OVERFLOW FAIL SET u4 #3 16 -> *1|$-1
             STRLEN b -> :2
             BITFIELD b SET i64 3 9223372036854775807 INCRBY i64 3 1 -> *2|:0|:-9223372036854775808
             BITFIELD_RO b GET u8 0 GET i2 3 -> *2|:16|:-2
             BITFIELD b OVERFLOW SAT SET i8 #1 -9223372036854775808 INCRBY i8 8 -1 -> *2|:0|:-128
             BITFIELD_RO b SET u8 0 1 -> -ERR BITFIELD_RO only supports the GET subcommand
             BITFIELD b GET u8 #2305843009213693952 -> -ERR bit offset is not an integer or out of range",
        );
    }
}
