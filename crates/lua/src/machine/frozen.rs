//! Freezes what the top-level code of a function library has built, and names the variable that a function tries to change.
//!
//! Every call builds that state again, so a write to it would be forgotten, where Redis keeps it. Top-level code has no
//! globals but `redis`, and so can build only variables, tables and the iterators of `gmatch`. Freezing needs no further
//! check in the fast paths, which already leave read-only tables and upvalues without a cell to the general path.
//!
//! # Invariants
//! - Frozen state refers only to frozen state and to the standard libraries.

use std::collections::VecDeque;

use ringfort_ordered::OrderedSet;

use super::{Core, Machine};
use crate::{
    code::SHOWN_NAME_BYTES_MAX,
    error::{Failure, Written},
    heap::Baseline,
    shebang,
    table::Owner,
    value::{Function, Value},
};

impl Core {
    /// Makes all that the run has created so far read-only, before the call of `callback`.
    pub(crate) fn freeze_library(&mut self, baseline: Baseline, callback: Function) {
        self.callback = Some(callback);
        let heap = &mut self.heap;
        for table in &mut heap.tables[baseline.tables()..] {
            table.owner = Owner::FunctionLibrary;
        }
        // A variable that no longer changes needs no cell: each closure gets a copy.
        for upvalue in heap.upvalues.iter_mut() {
            if let Value::Cell(cell) = *upvalue {
                *upvalue = heap.cells[cell as usize];
            }
        }
        for (run, _) in self.bound.iter_mut() {
            *run = |_, arguments| Err(Failure::LibraryWrite(Written::Iterator(arguments.bound)));
        }
    }
}

impl Machine {
    /// Returns the name that the library has for what was written, such as `n` or `limits.users[3]`.
    pub(crate) fn name_of(&self, written: Written) -> Vec<u8> {
        let name = match written {
            Written::Upvalue(index) => self.core.thread.frames.last().and_then(|frame| {
                self.protos[frame.function.proto as usize].capture_names().nth(index.into()).map(Vec::from)
            }),
            Written::Field(table, key) => self
                .path_to(|value| value.is_same(&Value::Table(table)))
                .map(|path| self.with_key(&path, key)),
            Written::Iterator(bound) => self.path_to(
                |value| matches!(value, Value::Bound(id) if self.core.bound[id as usize].1.is_same(&bound)),
            ),
        };
        name.unwrap_or_else(|| b"?".into())
    }

    /// Searches the frozen state breadth first, from the called function on. Unlike the source of the failed operation,
    /// this also names a table that was passed as an argument. It takes about as long as building that state has.
    fn path_to(&self, is_wanted: impl Fn(Value) -> bool) -> Option<Vec<u8>> {
        let heap = &self.core.heap;
        let mut queue = VecDeque::from([(Value::Function(self.core.callback?), Vec::new())]);
        let (mut tables, mut functions) = (OrderedSet::new(), OrderedSet::new());
        let mut is_new = |value: Value| match value {
            Value::Table(id) => heap.table(id).owner == Owner::FunctionLibrary && tables.insert(id.0),
            Value::Function(function) => functions.insert(function.upvalues),
            _ => is_wanted(value),
        };
        while let Some((value, path)) = queue.pop_front() {
            match value {
                _ if is_wanted(value) => return Some(path),
                Value::Function(function) => {
                    for (name, index) in self.protos[function.proto as usize].capture_names().zip(0..) {
                        let upvalue = heap.upvalue(function.upvalues, index);
                        queue.extend(is_new(upvalue).then(|| (upvalue, name.to_vec())));
                    }
                }
                Value::Table(id) => {
                    for (key, field) in heap.pairs(id) {
                        queue.extend(is_new(field).then(|| (field, self.with_key(&path, key))));
                        queue.extend(is_new(key).then(|| (key, path.clone())));
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Appends a key to the path of its table, or nothing if the key is nil.
    fn with_key(&self, path: &[u8], key: Value) -> Vec<u8> {
        let text = self.core.heap.strings.bytes(&key);
        let step = match key {
            Value::Nil => String::new(),
            Value::Number(number) => format!("[{number}]"),
            _ if text.len() <= SHOWN_NAME_BYTES_MAX && shebang::is_name(text) => {
                format!(".{}", text.escape_ascii())
            }
            _ => "[?]".to_owned(),
        };
        path.iter().chain(step.as_bytes()).take(SHOWN_NAME_BYTES_MAX).copied().collect()
    }
}
