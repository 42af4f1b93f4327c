//! Frees what is not marked, and counts the bytes of the rest by the sizes at which they were charged.

use super::{
    super::{
        BOUND_BYTES, Machine, STACK_LEN, TASK_BYTES, Thread,
        coroutine::{COROUTINE_BYTES, Coroutine},
    },
    Collection, Phase,
    mark::{Kind, Marks, Work},
};
use crate::{
    heap::TABLE_BYTES,
    library::substitute::SEARCH_BYTES,
    strings::{BUFFER_BYTES, VALUE_BYTES},
    table::{Owner, Table},
    value::{TableId, Value},
};

/// The position of a sweep. It goes through each arena from the highest slot to the lowest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sweep {
    /// The kind of object that is being swept, or `None` for the buffers of strings, which come last.
    kind: Option<Kind>,
    /// The number of slots of that kind that remain.
    left: usize,
}

impl Kind {
    fn next(self) -> Option<Self> {
        Some(match self {
            Self::Table => Self::Upvalue,
            Self::Upvalue => Self::Cell,
            Self::Cell => Self::Coroutine,
            Self::Coroutine => Self::Bound,
            Self::Bound => Self::Search,
            Self::Search => Self::Loaded,
            Self::Loaded => return None,
        })
    }

    /// Returns the bytes of a slot, without the memory that its object owns.
    fn slot_bytes(self) -> usize {
        match self {
            Self::Table => TABLE_BYTES,
            Self::Upvalue | Self::Cell => VALUE_BYTES,
            Self::Coroutine => COROUTINE_BYTES,
            Self::Bound | Self::Loaded => BOUND_BYTES,
            Self::Search => SEARCH_BYTES,
        }
    }
}

impl Machine {
    /// Frees the buffer `index` if nothing refers to it, or chooses it to be vacated. Returns the next phase.
    ///
    /// A buffer is vacated if its references sum to less than three quarters of it. Each reference then gets its own
    /// copy, and the copies are still smaller than the buffer.
    pub(super) fn choose_buffer(&mut self, marks: &mut Marks, index: usize, mut gain: usize) -> Phase {
        let core = &mut self.core;
        let strings = &mut core.heap.strings;
        if let Some(referenced) = marks.referenced.get_mut(index) {
            let len = strings.buffers[index].len();
            match *referenced as usize {
                // The first buffer holds the constants.
                bytes if index == 0 || bytes >= len - len / 4 => *referenced = 0,
                0 => strings.buffers[index] = Vec::new(),
                bytes => gain += len - bytes,
            }
            return Phase::ChooseBuffers { next: index + 1, gain };
        }
        // Moving strings means visiting all values again, so wait until it frees enough, unless every byte counts.
        let collector = &core.collector;
        let is_thorough =
            collector.is_eager || collector.options.is_requested || strings.used() > collector.limit;
        marks.is_moving = gain > if is_thorough { 0 } else { strings.used() / 16 };
        if marks.is_moving {
            marks.pending.push(Work::Roots);
        }
        Phase::Sweep(self.start_sweep(Some(Kind::Table)))
    }

    fn start_sweep(&mut self, kind: Option<Kind>) -> Sweep {
        let core = &mut self.core;
        let left = match kind {
            Some(Kind::Table) => core.heap.tables.start_sweep(),
            Some(Kind::Upvalue) => core.heap.upvalues.start_sweep(),
            Some(Kind::Cell) => core.heap.cells.start_sweep(),
            Some(Kind::Coroutine) => core.coroutines.start_sweep(),
            Some(Kind::Bound) => core.bound.start_sweep(),
            Some(Kind::Search) => core.searches.start_sweep(),
            Some(Kind::Loaded) => core.loaded.start_sweep(),
            None => core.heap.strings.buffers.start_sweep(),
        };
        Sweep { kind, left }
    }

    /// Sweeps one slot. Returns the next position, or `None` when everything is swept.
    pub(super) fn sweep(&mut self, collection: &mut Collection, sweep: Sweep) -> Option<Sweep> {
        match (sweep.kind, sweep.left.checked_sub(1)) {
            (Some(kind), Some(index)) if collection.marks.is_marked(kind, index) => {
                collection.kept_bytes += self.bytes_of(kind, index);
                if collection.marks.is_moving {
                    self.move_strings(&mut collection.marks, kind, index);
                }
            }
            (Some(kind), Some(index)) => {
                if self.free(kind, index) {
                    collection.vacant_bytes += kind.slot_bytes();
                }
            }
            (Some(kind), None) => return Some(self.start_sweep(kind.next())),
            (None, Some(index @ 1..)) => self.sweep_buffer(collection, index),
            (None, _) => {
                // The stack with which a run starts is not charged. The main thread has been counted at least that large.
                let registered = self.core.registered.iter().map(|(function, _)| function.bytes());
                collection.kept_bytes += self.core.thread.bytes() + registered.sum::<usize>();
                collection.kept_bytes -= STACK_LEN * VALUE_BYTES;
                return None;
            }
        }
        Some(Sweep { left: sweep.left - 1, ..sweep })
    }

    fn bytes_of(&self, kind: Kind, index: usize) -> usize {
        let core = &self.core;
        match kind {
            Kind::Table if core.heap.tables[index].owner == Owner::Engine => 0,
            Kind::Table => TABLE_BYTES + core.heap.tables[index].bytes(),
            Kind::Coroutine => COROUTINE_BYTES + core.coroutines[index].thread.bytes(),
            Kind::Search => core.searches[index].as_ref().map_or(0, |search| search.bytes),
            Kind::Loaded if core.loaded[index].first as usize == index => core.loaded[index].bytes,
            Kind::Loaded => 0,
            Kind::Upvalue if index == 0 => 0,
            Kind::Upvalue | Kind::Cell | Kind::Bound => kind.slot_bytes(),
        }
    }

    /// Visits the values of a marked object once more. No value may be visited that marking has not visited, or its
    /// buffer would be freed too early.
    fn move_strings(&mut self, marks: &mut Marks, kind: Kind, index: usize) {
        let (heap, id) = (&mut self.core.heap, index as u32);
        match kind {
            Kind::Table => marks.pending.push(Work::Table { table: TableId(id), from: 0 }),
            Kind::Upvalue => marks.visit(&mut heap.upvalues[index], &mut heap.strings),
            Kind::Cell => marks.pending.push(Work::Cell(id)),
            Kind::Coroutine => marks.pending.push(Work::Thread(Some(id))),
            // A bound function visits its search.
            Kind::Bound => marks.pending.push(Work::Bound(id)),
            Kind::Search | Kind::Loaded => {}
        }
    }

    /// Frees an object. Returns whether its slot stays.
    fn free(&mut self, kind: Kind, index: usize) -> bool {
        let core = &mut self.core;
        match kind {
            Kind::Table => core.heap.tables.free(index, Table::default()),
            Kind::Upvalue => core.heap.upvalues.free(index, Value::Nil),
            Kind::Cell => core.heap.cells.free(index, Value::Nil),
            Kind::Coroutine => core.coroutines.free(index, Coroutine::dead()),
            Kind::Bound => core.bound.free(index, (core.bound[index].0, Value::Nil)),
            Kind::Search => core.searches.free(index, None),
            Kind::Loaded => self.free_loaded(index),
        }
    }

    fn sweep_buffer(&mut self, collection: &mut Collection, index: usize) {
        let (buffers, marks) = (&mut self.core.heap.strings.buffers, &collection.marks);
        // A vacated buffer is not yet empty if some of its references were in entries that weak tables have lost.
        if marks.is_moving && marks.referenced.get(index).is_some_and(|bytes| *bytes > 0) {
            buffers[index] = Vec::new();
        }
        match buffers[index].len() {
            // The second buffer keeps its slot, because every run starts with it.
            0 if index == 1 => {}
            0 => collection.vacant_bytes += BUFFER_BYTES * usize::from(buffers.free(index, Vec::new())),
            len => collection.kept_bytes += BUFFER_BYTES + len,
        }
    }
}

impl Thread {
    /// Returns the bytes that are charged for the thread's stack and tasks.
    fn bytes(&self) -> usize {
        let tasks = self.tasks.iter().map(|pending| TASK_BYTES + pending.task.bytes());
        self.stack.len() * VALUE_BYTES + tasks.sum::<usize>()
    }
}
