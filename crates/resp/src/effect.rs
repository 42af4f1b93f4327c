//! An *effect* is a Redis command that repeats a change on a replica, whatever that replica's clock says.
//!
//! A store writes effects for `ringfort feed`. They are cheaper to write than RESP, because every replica of a partition
//! does so. Integers are little-endian.
//!
//! | size | field |
//! | --- | --- |
//! | 1 | database |
//! | 2 | [`Command`] |
//! | 4 | length of the rest |
//! | .. | the arguments without the command's name, each after its length (4) |

mod rule;

pub use rule::EffectRule;

use crate::{Command, Protocol, ReplyWriter};

const HEADER_BYTES: usize = 7;

/// One encoded effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Effect<'a> {
    /// The database in which the command runs.
    pub database: u8,
    /// The command.
    pub command: Command,
    args: &'a [u8],
}

/// Iterates over encoded effects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Effects<'a>(&'a [u8]);

impl<'a> Effect<'a> {
    /// Appends an effect.
    #[inline]
    pub fn put(
        out: &mut Vec<u8>,
        database: u8,
        command: Command,
        args: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) {
        let [low, high] = (command as u16).to_le_bytes();
        out.extend_from_slice(&[database, low, high, 0, 0, 0, 0]);
        let start = out.len();
        for arg in args {
            out.extend_from_slice(&(arg.as_ref().len() as u32).to_le_bytes());
            out.extend_from_slice(arg.as_ref());
        }
        let len = (out.len() - start) as u32;
        out[start - 4..start].copy_from_slice(&len.to_le_bytes());
    }

    /// The arguments, without the command's name.
    pub fn args(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let mut rest = self.args;
        core::iter::from_fn(move || take_sized(&mut rest))
    }

    /// Appends the command in RESP, without a SELECT.
    pub fn write_command(&self, out: &mut Vec<u8>) {
        let mut out = ReplyWriter::new(out, Protocol::Resp2);
        out.array(1 + self.args().count());
        out.bulk(self.command.spec().name.as_bytes());
        self.args().for_each(|arg| out.bulk(arg));
    }
}

impl<'a> Effects<'a> {
    /// Wraps effects that are known to be well-formed. The iterator ends early if they are not.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Wraps received effects; `None` if they are malformed, or have a command that this version does not know.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut effects = Self(bytes);
        let is_whole = |it: Effect<'_>| it.args().map(|arg| 4 + arg.len()).sum::<usize>() == it.args.len();
        (effects.all(is_whole) && effects.0.is_empty()).then_some(Self(bytes))
    }

    /// The unread bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

impl<'a> Iterator for Effects<'a> {
    type Item = Effect<'a>;

    fn next(&mut self) -> Option<Effect<'a>> {
        let (&[database, low, high], mut rest) = self.0.split_first_chunk::<{ HEADER_BYTES - 4 }>()?;
        let command = Command::from_u16(u16::from_le_bytes([low, high]))?;
        let args = take_sized(&mut rest)?;
        self.0 = rest;
        Some(Effect { database, command, args })
    }
}

/// Takes bytes that follow their length off the start of `rest`.
fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, after) = rest.split_first_chunk()?;
    let (taken, after) = after.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = after;
    Some(taken)
}
