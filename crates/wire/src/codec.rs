//! Derives the encoding of hub requests and hub events from their declarations.

use crate::frame::{Reader, WireError, put_bytes};
use crate::hub::{Numbers, Topic, WaitKind};
use crate::leads::LeaderTerm;

pub(crate) trait Field<'a>: Sized {
    fn put(self, out: &mut Vec<u8>);
    fn get(r: &mut Reader<'a>) -> Result<Self, WireError>;
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field<'_> for $type {
            fn put(self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
                r.array().map(Self::from_le_bytes)
            }
        }
    )*};
}
integers!(u8, u16, u32, u64);

macro_rules! choices {
    ($($type:ty: $all:expr),*) => {$(
        impl Field<'_> for $type {
            fn put(self, out: &mut Vec<u8>) {
                out.push(self as u8);
            }

            fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
                $all.get(usize::from(r.u8()?)).copied().ok_or_else(|| r.malformed())
            }
        }
    )*};
}
choices!(bool: [false, true], Topic: Self::ALL, WaitKind: Self::ALL);

impl Field<'_> for LeaderTerm {
    fn put(self, out: &mut Vec<u8>) {
        self.incarnation.put(out);
        self.term.put(out);
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { incarnation: r.u32()?, term: r.u64()? })
    }
}

impl<'a> Field<'a> for &'a [u8] {
    fn put(self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        r.bytes()
    }
}

impl<'a> Field<'a> for Numbers<'a> {
    fn put(self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_flattened());
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        match r.bytes()?.as_chunks() {
            (numbers, []) => Ok(numbers),
            _ => Err(r.malformed()),
        }
    }
}

/// Declares the enum that frames of the [`FrameKind`](crate::FrameKind) with the same name hold.
macro_rules! messages {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$about:meta])* $number:literal $variant:ident { $($field:ident: $type:ty),* })*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "each variant explains its fields")]
        pub enum $name<'a> {
            $($(#[$about])* $variant { $($field: $type),* },)*
        }

        impl<'a> $name<'a> {
            /// Appends the frame.
            pub fn encode(&self, out: &mut Vec<u8>) {
                frame::put(out, FrameKind::$name, |out| match *self {
                    $(Self::$variant { $($field),* } => {
                        out.push($number);
                        $(Field::put($field, out);)*
                    })*
                });
            }

            /// Reads the frame's body.
            ///
            /// # Errors
            /// The body is malformed. The caller should drop the link.
            pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
                let mut r = Reader::new(body, concat!(stringify!($name), " frame"));
                let message = match r.u8()? {
                    $($number => Self::$variant { $($field: Field::get(&mut r)?),* },)*
                    _ => return Err(r.malformed()),
                };
                if r.is_empty() { Ok(message) } else { Err(r.malformed()) }
            }
        }
    };
}
pub(crate) use messages;

#[cfg(test)]
pub(crate) mod tests;
