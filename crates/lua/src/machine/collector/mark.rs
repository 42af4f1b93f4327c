//! Finds the reachable objects. The same traversal later moves their strings.

use std::sync::Arc;

use super::super::{Core, Machine, STACK_LEN, Thread, WINDOW, coroutine::State};
use crate::{
    code::{ALL, Op, Proto},
    heap::Heap,
    strings::Strings,
    table::Owner,
    value::{Function, Long, TableId, Value},
};

/// Maximum number of positions of a table or a stack that are examined without a chance to pause.
const BATCH: usize = 128;

/// A batch also ends once it has cost this many units, which happens when it copies or hashes long strings.
const BATCH_UNITS: i64 = 1024;

/// The kinds of object, in the order in which they are swept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Table,
    Upvalue,
    Cell,
    Coroutine,
    Bound,
    Search,
    Loaded,
}

/// An object whose values have yet to be visited.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// The values in `Core` itself.
    Roots,
    /// A table, from a traversal position on.
    Table {
        table: TableId,
        from: u32,
    },
    /// A weak table whose entries must be checked, from a traversal position on.
    ClearWeak {
        table: TableId,
        from: u32,
    },
    Function(Function),
    Cell(u32),
    Bound(u32),
    /// The thread that a coroutine holds, or the running thread.
    Thread(Option<u32>),
    /// The part of a thread's stack below index `end`.
    Stack {
        coroutine: Option<u32>,
        end: u32,
    },
}

/// What a collection has found out so far.
#[derive(Debug)]
pub(super) struct Marks {
    /// For each [`Kind`], one bit per slot.
    bits: [Vec<u64>; 7],
    pub(super) pending: Vec<Work>,
    pub(super) weak_tables: Vec<TableId>,
    /// For each buffer, the sum of the lengths of all references to it. Once the buffers to vacate are chosen, it counts
    /// the bytes that remain to be moved out, and is 0 for all other buffers.
    pub(super) referenced: Vec<u32>,
    /// Whether marking is complete, and visiting a string moves it if its buffer is being vacated.
    pub(super) is_moving: bool,
}

/// Which references of a table do not keep their objects alive, as its `__mode` says.
#[derive(Debug, Clone, Copy, Default)]
struct Weakness {
    keys: bool,
    values: bool,
}

impl Marks {
    pub(super) fn new(core: &Core) -> Self {
        let heap = &core.heap;
        let lengths = [
            heap.tables.len(),
            heap.upvalues.len(),
            heap.cells.len(),
            core.coroutines.len(),
            core.bound.len(),
            core.searches.len(),
            core.loaded.len(),
        ];
        Self {
            bits: lengths.map(|len| vec![0; len.div_ceil(64)]),
            pending: vec![Work::Roots],
            weak_tables: Vec::new(),
            referenced: vec![0; heap.strings.buffers.len()],
            is_moving: false,
        }
    }

    pub(super) fn is_marked(&self, kind: Kind, index: usize) -> bool {
        self.bits[kind as usize][index / 64] >> (index % 64) & 1 != 0
    }

    /// Marks a slot. Returns `false` if it was marked already.
    fn mark(&mut self, kind: Kind, index: usize) -> bool {
        let (word, bit) = (&mut self.bits[kind as usize][index / 64], 1 << (index % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    /// Marks what a reachable value refers to, or moves it if it is a string and marking is complete.
    #[inline]
    pub(super) fn visit(&mut self, value: &mut Value, strings: &mut Strings) {
        if let Value::Long(string) = value {
            self.visit_string(string, strings);
        } else if let Some((kind, index, work)) = object(value)
            && !self.is_moving
            && self.mark(kind, index as usize)
        {
            self.pending.push(work);
        }
    }

    fn visit_string(&mut self, string: &mut Long, strings: &mut Strings) {
        let buffer = string.buffer as usize;
        let Some(referenced) = self.referenced.get_mut(buffer) else { return };
        if !self.is_moving {
            *referenced = referenced.saturating_add(string.len);
        } else if *referenced > 0 {
            *referenced = referenced.saturating_sub(string.len);
            *string = strings.relocate(*string);
            // Free the buffer with its last string, so that the copies take little additional memory.
            if *referenced == 0 {
                strings.buffers[buffer] = Vec::new();
            }
        }
    }

    /// Whether a value refers to an object that is not marked. As in Lua, a string never counts as such.
    fn is_garbage(&self, value: &Value) -> bool {
        object(value).is_some_and(|(kind, index, _)| !self.is_marked(kind, index as usize))
    }
}

/// Returns the slot that a value refers to, and the work of visiting it.
#[inline]
fn object(value: &Value) -> Option<(Kind, u32, Work)> {
    Some(match *value {
        Value::Table(table) => (Kind::Table, table.0, Work::Table { table, from: 0 }),
        Value::Function(function) => (Kind::Upvalue, function.upvalues, Work::Function(function)),
        Value::Cell(id) => (Kind::Cell, id, Work::Cell(id)),
        Value::Coroutine(id) => (Kind::Coroutine, id, Work::Thread(Some(id))),
        Value::Bound(id) => (Kind::Bound, id, Work::Bound(id)),
        _ => return None,
    })
}

impl Machine {
    /// Visits the values of one object, or a batch of them.
    pub(super) fn trace(&mut self, marks: &mut Marks, work: Work) {
        let core = &mut self.core;
        match work {
            Work::Roots => trace_roots(core, marks),
            Work::Table { table, from } => trace_table(&mut core.heap, marks, table, from),
            Work::ClearWeak { table, from } => clear_weak(&mut core.heap, marks, table, from),
            Work::Function(function) => self.trace_function(marks, function),
            Work::Cell(id) => marks.visit(&mut core.heap.cells[id as usize], &mut core.heap.strings),
            Work::Bound(id) => match &mut core.bound[id as usize].1 {
                Value::Number(search) => {
                    marks.mark(Kind::Search, *search as usize);
                    if let Some(search) = &mut core.searches[*search as usize] {
                        marks.visit(&mut search.text, &mut core.heap.strings);
                    }
                }
                value => marks.visit(value, &mut core.heap.strings),
            },
            Work::Thread(coroutine) => trace_thread(core, &self.protos, marks, coroutine),
            Work::Stack { coroutine, end } => {
                let (thread, strings) = core.thread_and_strings(coroutine);
                let (start, mut at) = (strings.units(), end as usize);
                while at > 0 && end as usize - at < BATCH && start - strings.units() < BATCH_UNITS {
                    at -= 1;
                    marks.visit(&mut thread.stack[at], strings);
                }
                strings.charge_scan(2 * (end as usize - at));
                if at > 0 {
                    marks.pending.push(Work::Stack { coroutine, end: at as u32 });
                }
            }
        }
    }

    fn trace_function(&mut self, marks: &mut Marks, function: Function) {
        let count = self.protos[function.proto as usize].captures.len();
        let loaded = (function.proto as usize).checked_sub(self.first_loaded());
        let heap = &mut self.core.heap;
        heap.strings.charge_scan(2 * count);
        for slot in (function.upvalues as usize..).take(count) {
            marks.mark(Kind::Upvalue, slot);
            marks.visit(&mut heap.upvalues[slot], &mut heap.strings);
        }
        // A function of a loaded chunk keeps the whole chunk alive, and its constants in place.
        if let Some(index) = loaded.filter(|index| !marks.is_marked(Kind::Loaded, *index)) {
            let chunk = self.core.loaded[index];
            heap.strings.charge_scan(chunk.count as usize);
            for index in chunk.first..chunk.first + chunk.count {
                marks.mark(Kind::Loaded, index as usize);
            }
            marks.referenced[chunk.buffer as usize] = u32::MAX;
        }
    }
}

impl Core {
    fn thread_and_strings(&mut self, coroutine: Option<u32>) -> (&mut Thread, &mut Strings) {
        let thread = match coroutine {
            Some(id) => &mut self.coroutines[id as usize].thread,
            None => &mut self.thread,
        };
        (thread, &mut self.heap.strings)
    }
}

fn trace_roots(core: &mut Core, marks: &mut Marks) {
    // Unless a task is about to receive them, the results are left over, and which ones are depends on the slices.
    if !core.is_task_due {
        core.results.clear();
    }
    let strings = &mut core.heap.strings;
    strings.charge_scan(2 * (core.results.len() + core.registered.len()));
    let callbacks = core.registered.iter_mut().map(|(_, callback)| callback);
    core.results.iter_mut().chain(callbacks).for_each(|value| marks.visit(value, strings));
    for table in 0..core.collector.permanent_tables {
        marks.visit(&mut Value::Table(TableId(table as u32)), strings);
    }
    if let Some(running) = core.running {
        marks.visit(&mut Value::Coroutine(running), strings);
    }
    // The first upvalue is the identity of the script's top-level function, so no other function may get it.
    marks.mark(Kind::Upvalue, 0);
    marks.pending.push(Work::Thread(None));
}

fn trace_table(heap: &mut Heap, marks: &mut Marks, id: TableId, from: u32) {
    // The standard libraries refer only to each other and to constants.
    if heap.table(id).owner == Owner::Engine {
        return;
    }
    let weakness = if marks.is_moving { Weakness::default() } else { weakness(heap, id) };
    if let (0, Some(meta)) = (from, heap.table(id).meta) {
        marks.visit(&mut Value::Table(meta), &mut heap.strings);
        if weakness.keys || weakness.values {
            marks.weak_tables.push(id);
        }
    }
    let below = marks.pending.len();
    let next = for_batch(heap, id, from, |key, value, strings| {
        if !weakness.values || value.is_string() {
            marks.visit(value, strings);
        }
        if let Some(key) = key.filter(|key| !value.is_nil() && (!weakness.keys || key.is_string())) {
            marks.visit(key, strings);
        }
    });
    // Continue the table only after the objects just found, so that a wide table does not make `pending` long.
    if let Some(from) = next {
        marks.pending.insert(below, Work::Table { table: id, from });
    }
}

fn clear_weak(heap: &mut Heap, marks: &mut Marks, table: TableId, from: u32) {
    let next = for_batch(heap, table, from, |key, value, _| {
        if marks.is_garbage(value) || key.is_some_and(|key| marks.is_garbage(key)) {
            *value = Value::Nil;
        }
    });
    marks.pending.extend(next.map(|from| Work::ClearWeak { table, from }));
}

/// Calls `visit` for a batch of a table's entries, and forgets the keys of those that are then nil. Returns the next position, unless that is the end.
#[inline]
fn for_batch(
    heap: &mut Heap,
    table: TableId,
    from: u32,
    mut visit: impl FnMut(Option<&mut Value>, &mut Value, &mut Strings),
) -> Option<u32> {
    let (table, strings) = (&mut heap.tables[table.0 as usize], &mut heap.strings);
    let (start, mut at) = (strings.units(), from as usize);
    let end = table.positions().min(at + BATCH);
    while at < end && start - strings.units() < BATCH_UNITS {
        let (key, value) = table.entry_mut(at);
        visit(key, value, strings);
        if value.is_nil() {
            table.forget_key(at, strings);
        }
        at += 1;
    }
    strings.charge_scan(16 + 2 * (at - from as usize));
    (at < table.positions()).then_some(at as u32)
}

fn weakness(heap: &Heap, table: TableId) -> Weakness {
    let Some(meta) = heap.table(table).meta else { return Weakness::default() };
    let mode = heap.get(meta, &Value::short("__mode"));
    let mode = heap.strings.bytes(&mode);
    heap.strings.charge_scan(mode.len());
    Weakness { keys: mode.contains(&b'k'), values: mode.contains(&b'v') }
}

fn trace_thread(core: &mut Core, protos: &[Arc<Proto>], marks: &mut Marks, coroutine: Option<u32>) {
    let (mut due_end, mut parent) = (0, None);
    match coroutine.map(|id| &core.coroutines[id as usize]) {
        Some(coroutine) => parent = coroutine.parent.filter(|_| coroutine.state == State::Active),
        None => due_end = core.due_call.map_or(0, |(slot, count, _)| slot + 1 + count),
    }
    let (thread, strings) = core.thread_and_strings(coroutine);
    let end = thread.end_of_values(protos).max(due_end).min(thread.stack.len());
    thread.trim(end);
    strings.charge_scan(thread.stack.len() - end + 2 * thread.frames.len());
    marks.pending.push(Work::Stack { coroutine, end: end as u32 });
    if let Some(parent) = parent {
        marks.visit(&mut Value::Coroutine(parent), strings);
    }
    for frame in &thread.frames {
        marks.visit(&mut Value::Function(frame.function), strings);
    }
    for pending in &mut thread.tasks {
        pending.task.visit_values(|value| {
            strings.spend(1);
            marks.visit(value, strings);
        });
    }
}

impl Thread {
    /// Returns the stack index from which on no value will be read before it is written.
    fn end_of_values(&self, protos: &[Arc<Proto>]) -> usize {
        // A coroutine that has not started has no frame, and its function at index 0.
        let frame_end = self.frames.last().map_or(1, |frame| {
            let (proto, base) = (&protos[frame.function.proto as usize], frame.base as usize);
            match (frame.next as usize).checked_sub(1).map(|last| proto.code[last]) {
                // A call overwrites all registers above its results. Leaving them out frees what the callee left there.
                Some(Op::Call { at, results, .. }) if results != ALL => {
                    base + usize::from(at) + usize::from(results)
                }
                Some(Op::Call { .. } | Op::TailCall { .. } | Op::Vararg { .. }) => {
                    self.top.max(base + usize::from(proto.registers))
                }
                _ => base + usize::from(proto.registers),
            }
        });
        frame_end.max(self.tasks.last().map_or(0, |task| task.free as usize))
    }

    /// Clears the stack from index `end` on, and frees the memory that deeper calls have left behind.
    fn trim(&mut self, end: usize) {
        let len = STACK_LEN.max(2 * (end + WINDOW));
        self.stack.truncate(len);
        self.stack.shrink_to(len);
        self.stack[end..].fill(Value::Nil);
        self.frames.shrink_to(2 * self.frames.len() + 16);
        self.tasks.shrink_to(2 * self.tasks.len() + 16);
        self.tasks_counted = self.tasks.len();
    }
}
