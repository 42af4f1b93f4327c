//! Reads the CBOR (RFC 8949) in which Redis saves a document from version 8.8 on.
//!
//! Only what JSON can express is accepted, with definite lengths. An array of numbers may also be a little-endian typed
//! array (RFC 8746). Redis narrows the doubles in those, and prints each as the shortest decimal that identifies it at
//! its own width, so that decimal is its value here. Any other narrow float is widened exactly.

use crate::{
    budget::Budget,
    builder::{Builder, Document},
    error::Error,
};

// The major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE_OR_FLOAT: u8 = 7;

/// Steps to read and store an item, apart from the bytes of a string.
const ITEM_STEPS: usize = 4;
/// Steps to do so for a narrow float, whose shortest decimal must be found first.
const NARROW_FLOAT_STEPS: usize = 30;

const FLOAT_16: HalfFormat = HalfFormat { fraction_bits: 10, bias: 15 };
const BFLOAT_16: HalfFormat = HalfFormat { fraction_bits: 7, bias: 127 };

/// Reads a document from exactly one item.
///
/// # Errors
/// The input is malformed or holds what JSON cannot express, or the document exceeds a limit.
pub async fn parse_cbor(mut input: &[u8], budget: &mut Budget<'_>) -> Result<Document, Error> {
    let mut builder = Builder::default();
    // How many items each open container still lacks. The builder limits the depth.
    let mut missing: Vec<u64> = Vec::new();
    loop {
        budget.spend(ITEM_STEPS).await?;
        match take_head(&mut input)? {
            (UNSIGNED, _, number) => builder.integer(number.into())?,
            (NEGATIVE, _, number) => builder.integer(-1 - i128::from(number))?,
            (TEXT, _, len) => builder.string(take(&mut input, len)?, budget).await?,
            (ARRAY, _, len) => {
                builder.begin_array()?;
                missing.push(len);
            }
            (MAP, _, len) => {
                builder.begin_object()?;
                missing.push(len.saturating_mul(2));
            }
            (TAG, _, tag) => {
                let (BYTES, _, len) = take_head(&mut input)? else { return Err(Error::Malformed) };
                typed_array(tag, take(&mut input, len)?, &mut builder, budget).await?;
            }
            (SIMPLE_OR_FLOAT, 0, 20) => builder.boolean(false)?,
            (SIMPLE_OR_FLOAT, 0, 21) => builder.boolean(true)?,
            (SIMPLE_OR_FLOAT, 0, 22) => builder.null()?,
            (SIMPLE_OR_FLOAT, 2, bits) => builder.double(FLOAT_16.widen(bits as u16)?)?,
            (SIMPLE_OR_FLOAT, 4, bits) => builder.double(f32::from_bits(bits as u32).into())?,
            (SIMPLE_OR_FLOAT, 8, bits) => builder.double(f64::from_bits(bits))?,
            _ => return Err(Error::Malformed),
        }
        while missing.pop_if(|items| *items == 0).is_some() {
            builder.end(budget).await?;
        }
        match missing.last_mut() {
            Some(items) => *items -= 1,
            None if input.is_empty() => return builder.finish(),
            None => return Err(Error::Malformed),
        }
    }
}

/// The type of the elements of a typed array.
#[derive(Clone, Copy)]
enum Element {
    Unsigned,
    Signed,
    Half(HalfFormat),
    Single,
    Double,
}

async fn typed_array(
    tag: u64,
    bytes: &[u8],
    builder: &mut Builder,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    let (element, width) = match tag {
        64 | 69..=71 => (Element::Unsigned, 1 << (tag % 4)),
        72 | 77..=79 => (Element::Signed, 1 << (tag % 4)),
        84 => (Element::Half(FLOAT_16), 2),
        85 => (Element::Single, 4),
        86 => (Element::Double, 8),
        65_536 => (Element::Half(BFLOAT_16), 2),
        _ => return Err(Error::Malformed),
    };
    if !bytes.len().is_multiple_of(width) {
        return Err(Error::Malformed);
    }
    let steps =
        if matches!(element, Element::Half(_) | Element::Single) { NARROW_FLOAT_STEPS } else { ITEM_STEPS };
    let unused_bits = 64 - 8 * width;
    builder.begin_array()?;
    for number in bytes.chunks_exact(width) {
        budget.spend(steps).await?;
        let bits = number.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
        match element {
            Element::Unsigned => builder.integer(bits.into())?,
            Element::Signed => {
                builder.integer(((bits << unused_bits).cast_signed() >> unused_bits).into())?
            }
            Element::Half(format) => builder.double(format.shortest(bits as u16)?)?,
            Element::Single => {
                let shortest = ryu::Buffer::new().format(f32::from_bits(bits as u32)).parse();
                builder.double(shortest.map_err(|_| Error::NotFinite)?)?;
            }
            Element::Double => builder.double(f64::from_bits(bits))?,
        }
    }
    builder.end(budget).await
}

/// Takes the head of an item: its major type, the bytes of its argument after the initial byte, and the argument.
fn take_head(input: &mut &[u8]) -> Result<(u8, u64, u64), Error> {
    let initial = *input.split_off_first().ok_or(Error::Malformed)?;
    match (initial >> 5, initial & 31) {
        (major, argument @ ..24) => Ok((major, 0, argument.into())),
        (major, code @ 24..28) => {
            let width = 1 << (code - 24);
            Ok((major, width, take(input, width)?.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))))
        }
        _ => Err(Error::Malformed),
    }
}

fn take<'a>(input: &mut &'a [u8], len: u64) -> Result<&'a [u8], Error> {
    usize::try_from(len).ok().and_then(|len| input.split_off(..len)).ok_or(Error::Malformed)
}

/// A format of floats with 16 bits.
#[derive(Clone, Copy)]
struct HalfFormat {
    fraction_bits: u16,
    bias: u16,
}

impl HalfFormat {
    const SIGN: u16 = 1 << 15;
    /// The significant digits that identify any float of 16 bits.
    const DIGITS_MAX: usize = 5;

    fn widen(self, bits: u16) -> Result<f64, Error> {
        match bits & !Self::SIGN {
            unsigned if unsigned >> self.fraction_bits > 2 * self.bias => Err(Error::NotFinite),
            unsigned if unsigned == bits => Ok(self.magnitude(unsigned)),
            unsigned => Ok(-self.magnitude(unsigned)),
        }
    }

    /// The shortest decimal that rounds to this float, and the nearest one if there are several.
    fn shortest(self, bits: u16) -> Result<f64, Error> {
        let exact = self.widen(bits)?;
        let unsigned = bits & !Self::SIGN;
        let [low, high] = [unsigned.saturating_sub(1), unsigned + 1]
            .map(|neighbour| exact.abs().midpoint(self.magnitude(neighbour)));
        // A tie rounds to the even float.
        let rounds_back = |decimal: &f64| match bits % 2 {
            0 => (low..=high).contains(decimal),
            _ => *decimal > low && *decimal < high,
        };
        // At a power of two the interval reaches further up than down, so the nearest decimal may miss it while the next
        // one fits. That one is the nearest to the interval's middle.
        let centres = [exact.abs(), low.midpoint(high)];
        let centres = if centres[0] == centres[1] { &centres[..1] } else { &centres };
        let mut decimals = (0..Self::DIGITS_MAX).flat_map(|places| {
            centres.iter().filter_map(move |centre| format!("{centre:.places$e}").parse().ok())
        });
        Ok(decimals.find(rounds_back).unwrap_or(exact).copysign(exact))
    }

    /// The value of a float without its sign. Infinity counts as the next power of two.
    fn magnitude(self, unsigned: u16) -> f64 {
        // Subnormal numbers have the scale of exponent 1, without its implicit bit.
        let exponent = (unsigned >> self.fraction_bits).max(1);
        let significand = unsigned - ((exponent - 1) << self.fraction_bits);
        let scale = f64::from_bits(u64::from(1023 + exponent - self.bias - self.fraction_bits) << 52);
        f64::from(significand) * scale
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::DEPTH_MAX;
    use crate::{at_once, print};

    fn text(cbor: &[u8]) -> Result<String, Error> {
        at_once(async |budget| {
            let mut out = Vec::new();
            print(parse_cbor(cbor, budget).await?.as_bytes(), &mut out, budget).await?;
            Ok(String::from_utf8(out).unwrap())
        })
    }

    #[test]
    fn whole_items_are_read() {
        let cases: [(&[u8], &str); 9] = [
            (
                b"\xa3\x61k\x00\x61\n\x82\x80\xa0\x61k\x83\xf4\xf5\xf6",
                r#"{"k":[false,true,null],"\n":[[],{}]}"#,
            ),
            (b"\x83\x17\x19\x01\x00\x38\x63", "[23,256,-100]"),
            (b"\x82\xf9\xb4\xcd\xfa\x3e\x99\x99\x9a", "[-0.300048828125,0.30000001192092896]"),
            (b"\xd8\x45\x44\xfe\xff\x07\x00", "[65534,7]"),
            (b"\xd8\x4d\x44\xfe\xff\x07\x00", "[-2,7]"),
            (b"\xd8\x54\x4a\xcd\xb4\x00\x80\x01\x00\x00\x24\xff\x7b", "[-0.3,-0.0,6e-8,0.01563,65500.0]"),
            (b"\xd8\x55\x44\x9a\x99\x99\x3e", "[0.3]"),
            (b"\xd8\x56\x48\0\0\0\0\0\0\x1c\x40", "[7.0]"),
            (b"\xda\x00\x01\x00\x00\x44\x9a\x3e\x7f\x7f", "[0.3,3.39e38]"),
        ];
        for (cbor, expected) in cases {
            assert_eq!(text(cbor).as_deref(), Ok(expected));
            assert!((0..cbor.len()).all(|len| text(&cbor[..len]).is_err()), "{expected}");
            assert_eq!(text(&[cbor, b"\0"].concat()), Err(Error::Malformed));
        }
    }

    #[test]
    fn what_json_lacks_is_refused() {
        let cases: [(&[u8], &str); 9] = [
            (b"\x41x", "bytes"),
            (b"\x61\xff", "invalid UTF-8"),
            (b"\xa1\x01\x02", "a number as a name"),
            (b"\xf7", "undefined"),
            (b"\xf9\x7c\x00", "infinity"),
            (b"\xd8\x55\x44\x00\x00\xc0\x7f", "NaN in a typed array"),
            (b"\xd8\x45\x41\x00", "half an element"),
            (b"\xc2\x41\x00", "another tag"),
            (b"\xbb\x80\0\0\0\0\0\0\0", "2^63 members"),
        ];
        for (cbor, what) in cases {
            assert!(text(cbor).is_err(), "{what}");
        }
        let nested = |depth| text(&[vec![0x81; depth], vec![0]].concat()).err();
        assert_eq!([DEPTH_MAX, DEPTH_MAX + 1].map(nested), [None, Some(Error::TooDeep)]);
    }
}
