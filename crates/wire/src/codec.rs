//! Derives the encoding of control frames from lists of their fields. Requests, replies and log entries have their own code.
//!
//! | field | bytes |
//! | --- | --- |
//! | an integer | little-endian |
//! | a struct or a pair | its fields, in the order of the list |
//! | a `bool`, or an enum without fields | its number (1) |
//! | an enum with fields | the number of its variant (1), then those fields |
//! | text, bytes or a list | its length in bytes (4), then its items |
//! | a [`Tail`], written as `..field` | its items, up to the end of the body |

use crate::frame::{Reader, WireError, put_bytes};
use ringfort_ring::{NodeId, PartitionId, Slot};

/// A value that has an encoding.
pub(crate) trait Field<'a>: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn get(r: &mut Reader<'a>) -> Result<Self, WireError>;
}

/// A value that needs no length if it is the last of its body.
pub(crate) trait Tail<'a>: Sized {
    fn put_tail(&self, out: &mut Vec<u8>);
    fn get_tail(r: &mut Reader<'a>) -> Result<Self, WireError>;
}

/// Implements [`Field`] for a struct.
macro_rules! fields {
    ($type:ty { $($field:tt),* $(; ..$tail:tt)? }) => {
        impl<'a> $crate::codec::Field<'a> for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Field::put(&self.$field, out);)*
                $($crate::codec::Tail::put_tail(&self.$tail, out);)?
            }

            fn get(r: &mut $crate::frame::Reader<'a>) -> Result<Self, $crate::WireError> {
                Ok(Self {
                    $($field: $crate::codec::Field::get(r)?,)*
                    $($tail: $crate::codec::Tail::get_tail(r)?,)?
                })
            }
        }
    };
}

/// Implements [`Field`] for an enum, given the number and the fields of each variant.
macro_rules! variants {
    ($type:ty { $($number:literal $variant:ident $({ $($field:ident),* })? $(($($one:ident)? $(..$tail:ident)?))?),* }) => {
        impl<'a> $crate::codec::Field<'a> for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $({ $($field),* })? $(($($one)? $($tail)?))? => {
                        out.push($number);
                        $($($crate::codec::Field::put($field, out);)*)?
                        $($($crate::codec::Field::put($one, out);)? $($crate::codec::Tail::put_tail($tail, out);)?)?
                    }
                )*}
            }

            fn get(r: &mut $crate::frame::Reader<'a>) -> Result<Self, $crate::WireError> {
                match r.u8()? {
                    $($number => {
                        $($(let $field = $crate::codec::Field::get(r)?;)*)?
                        $($(let $one = $crate::codec::Field::get(r)?;)? $(let $tail = $crate::codec::Tail::get_tail(r)?;)?)?
                        Ok(Self::$variant $({ $($field),* })? $(($($one)? $($tail)?))?)
                    })*
                    _ => Err(r.malformed()),
                }
            }
        }
    };
}

/// Gives `encode` and `decode` to the type that frames of the [`FrameKind`](crate::FrameKind) with the same name hold.
/// A struct can list its [`fields`] here. Bytes after the last field are ignored.
macro_rules! framed {
    ($name:ident $($fields:tt)?) => {
        $($crate::codec::fields!($name $fields);)?

        impl $name {
            /// Appends the frame.
            pub fn encode(&self, out: &mut Vec<u8>) {
                $crate::frame::put(out, $crate::FrameKind::$name, |out| $crate::codec::Field::put(self, out));
            }

            /// Reads the frame's body.
            ///
            /// # Errors
            /// The body is malformed. The caller should drop the link.
            pub fn decode(body: &[u8]) -> Result<Self, $crate::WireError> {
                $crate::codec::Field::get(&mut $crate::frame::Reader::new(body, concat!(stringify!($name), " frame")))
            }
        }
    };
}

pub(crate) use {fields, framed, variants};

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Field<'_> for $type {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
                r.array().map(Self::from_le_bytes)
            }
        }
    )*};
}
integers!(u8, u16, u32, u64, u128);

fields!(NodeId { 0 });
fields!(PartitionId { 0 });
fields!(Slot { 0 });

impl Field<'_> for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        [false, true].get(usize::from(r.u8()?)).copied().ok_or_else(|| r.malformed())
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        Ok((A::get(r)?, B::get(r)?))
    }
}

impl<'a> Field<'a> for &'a [u8] {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        r.bytes()
    }
}

impl<'a> Field<'a> for &'a [[u8; 8]] {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_flattened());
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        match r.bytes()?.as_chunks() {
            (numbers, []) => Ok(numbers),
            _ => Err(r.malformed()),
        }
    }
}

impl Field<'_> for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_bytes());
    }

    fn get(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.text().map(str::to_owned)
    }
}

impl<'a, T: Field<'a>> Field<'a> for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        let mut items = Vec::new();
        self.put_tail(&mut items);
        put_bytes(out, &items);
    }

    fn get(r: &mut Reader<'a>) -> Result<Self, WireError> {
        Self::get_tail(&mut Reader::new(r.bytes()?, "list"))
    }
}

impl<'a, T: Field<'a>> Tail<'a> for Vec<T> {
    fn put_tail(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.put(out));
    }

    fn get_tail(r: &mut Reader<'a>) -> Result<Self, WireError> {
        let mut items = Self::new();
        while !r.is_empty() {
            items.push(T::get(r)?);
        }
        Ok(items)
    }
}

impl Tail<'_> for String {
    fn put_tail(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }

    fn get_tail(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Self::from_utf8(Vec::get_tail(r)?).map_err(|_| r.malformed())
    }
}

impl Tail<'_> for NodeId {
    fn put_tail(&self, out: &mut Vec<u8>) {
        self.0.put_tail(out);
    }

    fn get_tail(r: &mut Reader<'_>) -> Result<Self, WireError> {
        String::get_tail(r).map(Self)
    }
}

#[cfg(test)]
pub(crate) mod tests;
