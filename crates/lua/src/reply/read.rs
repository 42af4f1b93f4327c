//! Converts the RESP reply of a command to a Lua value.

use ringfort_resp::reply::{self, Item, Scalar};

use crate::{
    error::Failure,
    heap::Heap,
    nest::{Level, Shape},
    value::Value,
};

/// The state of a partly converted reply.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    at: usize,
    levels: Vec<Level>,
}

const MALFORMED: Failure = Failure::Inner("malformed reply of a command");

impl Reader {
    pub(crate) fn start(&mut self) {
        self.at = 0;
        self.levels.clear();
    }

    /// Continues the conversion. Returns the value of the whole reply, or `None` if the slice is used up first. An
    /// error reply becomes a table with the field `err`.
    pub(crate) fn resume(&mut self, reply: &[u8], heap: &mut Heap) -> Result<Option<Value>, Failure> {
        loop {
            let value = match self.levels.pop_if(|level| level.is_full()) {
                Some(Level { table, shape, .. }) => Some(Value::Table(match shape {
                    Shape::List => table,
                    Shape::Map => heap.wrap("map", Value::Table(table))?,
                    Shape::Set => heap.wrap("set", Value::Table(table))?,
                })),
                None => self.item(reply, heap)?,
            };
            if let Some(value) = value {
                let Some(level) = self.levels.last_mut() else { return Ok(Some(value)) };
                level.put(value, heap)?;
            }
            if !heap.strings.spend(2) {
                return Ok(None);
            }
        }
    }

    /// Reads one element. Returns a scalar's value, or `None` after opening a table for an aggregate.
    fn item(&mut self, reply: &[u8], heap: &mut Heap) -> Result<Option<Value>, Failure> {
        let Ok(Some((item, next))) = reply::item(reply, self.at) else { return Err(MALFORMED) };
        let start = core::mem::replace(&mut self.at, next);
        let (shape, len) = match item {
            Item::Integer(number) => return Ok(Some(Value::Number(number as f64))),
            // Only the RESP3 null becomes nil. The RESP2 nulls become false.
            Item::Scalar(Scalar::Null) if reply[start] == b'_' => return Ok(Some(Value::Nil)),
            Item::Scalar(scalar) => return value(scalar, heap).map(Some),
            Item::Array(len) | Item::Push(len) => (Shape::List, len),
            Item::Map(len) => (Shape::Map, len),
            Item::Set(len) => (Shape::Set, len),
            Item::Attribute(_) => return Err(MALFORMED),
        };
        // Each element takes at least a byte, so this bounds the allocation below by the size of the reply.
        if len > reply.len() - next || self.levels.len() > reply::DEPTH_MAX {
            return Err(MALFORMED);
        }
        // Do not preallocate the hash part: `pairs` would then visit it in a different order than in Redis.
        let table = heap.new_table(if shape == Shape::List { len } else { 0 }, 0)?;
        self.levels.push(Level::new(table, shape, len));
        Ok(None)
    }
}

fn value(scalar: Scalar<'_>, heap: &mut Heap) -> Result<Value, Failure> {
    let mut wrap_text = |name, text| heap.strings.add(text).and_then(|text| heap.wrap(name, text));
    Ok(Value::Table(match scalar {
        Scalar::Null => return Ok(Value::Bool(false)),
        Scalar::Boolean(value) => return Ok(Value::Bool(value)),
        Scalar::Bulk(text) => return heap.strings.add(text),
        Scalar::Simple(text) => wrap_text("ok", text)?,
        Scalar::BigNumber(digits) => wrap_text("big_number", digits)?,
        Scalar::Double(number) => heap.wrap("double", Value::Number(number))?,
        Scalar::Error(text) => {
            let error = wrap_text("err", text)?;
            heap.set_field(error, "ignore_error_stats_update", Value::Bool(true))?;
            error
        }
        Scalar::Verbatim(format, text) => {
            let parts = wrap_text("string", text)?;
            let format = heap.strings.add(&format)?;
            heap.set_field(parts, "format", format)?;
            heap.wrap("verbatim_string", Value::Table(parts))?
        }
    }))
}
