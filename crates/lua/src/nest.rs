//! Converts between nested tables and a flat sequence of values, one value at a time and without recursion. Used for
//! RESP and MessagePack, which both prefix a collection with its length.

use crate::{
    error::Failure,
    heap::Heap,
    value::{TableId, Value},
};

/// Which parts of a table appear in the flat sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The values at the indexes from 1 on.
    List,
    /// Keys and values, alternating.
    Map,
    /// Only the keys.
    Set,
}

/// One level of nesting: a table that is being traversed or filled.
#[derive(Debug)]
pub(crate) struct Level {
    pub(crate) table: TableId,
    pub(crate) shape: Shape,
    /// Number of items or pairs that remain.
    left: usize,
    /// The index of the last item handled, or the traversal position in a map or set.
    at: usize,
    /// The pending half of a pair: the value while traversing, the key while filling.
    half: Option<Value>,
}

impl Level {
    pub(crate) fn new(table: TableId, shape: Shape, len: usize) -> Self {
        Self { table, shape, left: len, at: 0, half: None }
    }

    /// Returns the table's next value in the flat sequence, or `None` at its end.
    fn next(&mut self, heap: &Heap) -> Option<Value> {
        if self.half.is_some() {
            return self.half.take();
        }
        self.left = self.left.checked_sub(1)?;
        if self.shape == Shape::List {
            self.at += 1;
            return Some(heap.item(self.table, self.at));
        }
        let (key, value, next) = heap.pair_from(self.table, self.at)?;
        (self.at, self.half) = (next, (self.shape == Shape::Map).then_some(value));
        Some(key)
    }

    /// Adds the next value of the flat sequence to the table.
    pub(crate) fn put(&mut self, value: Value, heap: &mut Heap) -> Result<(), Failure> {
        let (key, value) = match (self.shape, self.half.take()) {
            (Shape::List, _) => (Value::Number((self.at + 1) as f64), value),
            (Shape::Set, _) => (value, Value::Bool(true)),
            (Shape::Map, Some(key)) => (key, value),
            (Shape::Map, None) => {
                self.half = Some(value);
                return Ok(());
            }
        };
        (self.at, self.left) = (self.at + 1, self.left - 1);
        heap.write(self.table, key, value)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.left == 0
    }
}

/// Returns the next value of the innermost unfinished table, and pops the finished ones. `None` once all are finished.
pub(crate) fn next(levels: &mut Vec<Level>, heap: &Heap) -> Option<Value> {
    loop {
        if let Some(value) = levels.last_mut()?.next(heap) {
            return Some(value);
        }
        levels.pop();
    }
}
