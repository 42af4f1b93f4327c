//! Tables inside each other <-> a row of values, one at a time: for replies and MessagePack, which announce their lengths.

use crate::{
    error::Failure,
    heap::Heap,
    value::{TableId, Value},
};

/// What of a table is in the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Items from 1 on.
    List,
    /// Keys and values in turn.
    Map,
    /// Keys.
    Set,
}

/// A table that is being read out or filled.
#[derive(Debug)]
pub(crate) struct Level {
    pub(crate) table: TableId,
    pub(crate) shape: Shape,
    /// Items or pairs to come.
    left: usize,
    /// The last item, or the position in the order of pairs.
    at: usize,
    /// Half a pair.
    half: Option<Value>,
}

impl Level {
    pub(crate) fn new(table: TableId, shape: Shape, len: usize) -> Self {
        Self { table, shape, left: len, at: 0, half: None }
    }

    /// Reads the next value out.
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

    /// Fills the next value in.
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

/// The next value of the innermost table that has one; those that have none are closed.
pub(crate) fn next(levels: &mut Vec<Level>, heap: &Heap) -> Option<Value> {
    loop {
        if let Some(value) = levels.last_mut()?.next(heap) {
            return Some(value);
        }
        levels.pop();
    }
}
