//! Sums up the text of a JSON document without building its tree.
//!
//! Each node is an element that is named by its path, so the order of an object's members does not count.

use std::fmt;

use ringfort_json::{at_once, for_long_numbers};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::digest::{Summary, hash};

/// Adds the nodes of a document to `summary`. Returns `None` if the text is no JSON.
pub(super) fn add(text: &[u8], summary: &mut Summary) -> Option<()> {
    // Valkey keeps digits that a double lacks.
    let add_digits = |number: &[u8]| {
        summary.elements.add(&[b"digits", number]);
        Ok(())
    };
    at_once(async |budget| for_long_numbers(text, budget, add_digits).await).ok()?;
    Node { path: 0, summary }.deserialize(&mut serde_json::Deserializer::from_slice(text)).ok()
}

struct Node<'a> {
    /// The hash of the names and indexes that lead to the node.
    path: u64,
    summary: &'a mut Summary,
}

impl Node<'_> {
    fn child(&mut self, name: &[u8]) -> Node<'_> {
        Node { path: hash(self.path, &[name]), summary: self.summary }
    }

    fn finish<E>(self, kind: &[u8], value: &[u8]) -> Result<(), E> {
        self.summary.elements.add_named(&hash(self.path, &[kind]).to_le_bytes(), value);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.finish(b"null", b"")
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.finish(b"boolean", &[value.into()])
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.finish(b"integer", &i128::from(value).to_le_bytes())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.finish(b"integer", &i128::from(value).to_le_bytes())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.summary.doubles.add(self.path, value);
        self.finish(b"double", b"")
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.finish(b"string", value.as_bytes())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        let mut index = 0_u64;
        while elements.next_element_seed(self.child(&index.to_le_bytes()))?.is_some() {
            index += 1;
        }
        self.finish(b"array", b"")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key::<String>()? {
            members.next_value_seed(self.child(name.as_bytes()))?;
        }
        self.finish(b"object", b"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_order_of_members_and_the_last_digits_of_doubles_may_differ() {
        let deep = "[".repeat(127) + &"]".repeat(127);
        let long =
            ["1700000000000.5", "1700000000001.5"].map(|time| format!("[{}{time}]", "0.5,".repeat(2000)));
        for (texts, is_equal) in [
            ([r#"{"a":1,"b":["é"]}"#, r#"{"b":["\u00e9"],"a":1}"#], true),
            (["[1.0,0.3]", "[0.9999999999999999,0.30000000000000004]"], true),
            ([deep.as_str(); 2], true),
            (["0.3", "0.30000000000001"], false),
            (["[0.5,1.5]", "[1.5,0.5]"], false),
            (long.each_ref().map(String::as_str), false),
            (["[0.5]", "[0.5,0.5]"], false),
            (["[1,2]", "[2,1]"], false),
            (["1", "1.0"], false),
            (["123456789012345678901234", "1.2345678901234569e23"], false),
            (["0.1000000000000000000001", "0.1"], false),
            (["[0.10000000000000001,1.10,1e3]", "[0.1,1.1,1000.0]"], true),
            (["-1", "18446744073709551615"], false),
            (["[[]]", "[{}]"], false),
            ([r#"{"a":{"b":null}}"#, r#"{"a":{},"b":null}"#], false),
        ] {
            let [one, other] = texts.map(|text| {
                let mut summary = Summary::default();
                add(text.as_bytes(), &mut summary).unwrap();
                summary
            });
            assert_eq!([one.equals(&other), one.minus(&other).0.is_empty()], [is_equal; 2], "{texts:?}");
        }
    }
}
