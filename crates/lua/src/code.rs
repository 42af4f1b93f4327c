//! The bytecode: operations of 8 bytes for a machine with up to 250 registers per function.

use crate::value::Value;

/// The index of a register of the running function.
pub(crate) type Reg = u8;

/// Maximum number of registers that a function can use.
pub(crate) const REGISTERS_MAX: u8 = 250;

/// A count that means "all values up to the thread's `top`", like `LUA_MULTRET`.
pub(crate) const ALL: u8 = u8::MAX;

/// Maximum bytes of the name by which an error calls a library's variable. Each nested function repeats the name.
pub(crate) const SHOWN_NAME_BYTES_MAX: usize = 100;

/// One operation. Names that end with `K` take their right operand from the constants.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Op {
    Move { to: Reg, from: Reg },
    Constant { to: Reg, index: u32 },
    Nil { first: Reg, count: u8 },
    // With `skip`, the next operation is skipped.
    Bool { to: Reg, value: bool, skip: bool },

    // Loads an upvalue that is never assigned, and so was copied when the closure was created.
    Upvalue { to: Reg, index: u8 },
    // These two read and write an upvalue that is assigned somewhere, and so lives in a cell.
    UpvalueCell { to: Reg, index: u8 },
    SetUpvalueCell { index: u8, from: Reg },
    // Moves a variable into a cell that closures can share.
    NewCell { at: Reg },
    Cell { to: Reg, at: Reg },
    SetCell { at: Reg, from: Reg },

    Global { to: Reg, key: u32 },
    SetGlobal { from: Reg, key: u32 },
    Field { to: Reg, table: Reg, key: u32 },
    SetField { table: Reg, from: Reg, key: u32 },
    // `table[index]` for a small constant integer.
    Item { to: Reg, table: Reg, index: u32 },
    Index { to: Reg, table: Reg, key: Reg },
    SetIndex { table: Reg, key: Reg, from: Reg },
    // Prepares `object:key(...)`: loads the method into `to` and the object into the next register.
    Method { to: Reg, object: Reg, key: u32 },
    NewTable { to: Reg, items: u16, pairs: u16 },
    // Stores `count` registers from `first` on in the table, at the indexes after `offset`.
    SetList { table: Reg, first: Reg, count: u8, offset: u32 },

    Add { to: Reg, left: Reg, right: Reg },
    Sub { to: Reg, left: Reg, right: Reg },
    Mul { to: Reg, left: Reg, right: Reg },
    Div { to: Reg, left: Reg, right: Reg },
    Mod { to: Reg, left: Reg, right: Reg },
    Pow { to: Reg, left: Reg, right: Reg },
    AddK { to: Reg, left: Reg, right: u32 },
    SubK { to: Reg, left: Reg, right: u32 },
    MulK { to: Reg, left: Reg, right: u32 },
    DivK { to: Reg, left: Reg, right: u32 },
    ModK { to: Reg, left: Reg, right: u32 },
    PowK { to: Reg, left: Reg, right: u32 },
    Negate { to: Reg, from: Reg },
    Not { to: Reg, from: Reg },
    Length { to: Reg, from: Reg },
    Concat { to: Reg, first: Reg, count: u8 },

    Jump { to: u32 },
    // A jump that charges a loop iteration and may pause. It leads back to the start of a loop, or simply to the next
    // operation in a long straight run of code.
    Loop { to: u32 },
    // Conditional jumps, taken if the outcome of the test equals `wanted`.
    Test { at: Reg, wanted: bool, to: u32 },
    Equal { left: Reg, right: Reg, wanted: bool, to: u32 },
    Less { left: Reg, right: Reg, wanted: bool, to: u32 },
    LessEqual { left: Reg, right: Reg, wanted: bool, to: u32 },
    EqualK { left: Reg, right: u8, wanted: bool, to: u32 },
    LessK { left: Reg, right: u8, wanted: bool, to: u32 },
    LessEqualK { left: Reg, right: u8, wanted: bool, to: u32 },
    GreaterK { left: Reg, right: u8, wanted: bool, to: u32 },
    GreaterEqualK { left: Reg, right: u8, wanted: bool, to: u32 },

    // Numeric `for`. The registers from `at` on hold the index, the limit, the step and the script's variable.
    ForStart { at: Reg, end: u32 },
    ForNext { at: Reg, body: u32 },
    // `ForNext` for a constant positive step.
    ForUp { at: Reg, body: u32 },
    // Generic `for`. The registers from `at` on hold the iterator, its state, the last key and the script's variables.
    // `pairs` and `ipairs` are stepped inline: the operation jumps to `body`, or skips the next operation at the end.
    // Any other iterator is called.
    ForIn { at: Reg, count: u8, body: u32 },
    // Follows the call of an iterator: jumps to `body` unless the first result is nil.
    ForInTest { at: Reg, body: u32 },

    // The function is in `at`, with its arguments above it. The results are stored from `at` on.
    Call { at: Reg, arguments: u8, results: u8 },
    // Always followed by a `Return` of all results, for callees that cannot replace the running frame.
    TailCall { at: Reg, arguments: u8 },
    Return { first: Reg, count: u8 },
    Vararg { to: Reg, count: u8 },
    // Creates Lua 5.0's `arg` table: the variable arguments, and their count in the field `n`.
    VarargTable { to: Reg },
    Closure { to: Reg, proto: u32 },
}

/// A constant, with its hash precomputed for use as a table key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Constant {
    pub(crate) value: Value,
    pub(crate) hash: u32,
}

/// Where a new closure gets an upvalue from: a register or an upvalue of the enclosing function.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Capture {
    Register(Reg),
    Upvalue(u8),
}

/// Debug information: the source name of the value that operation `at` finds in `register`, for error messages.
#[derive(Debug, Clone, Copy)]
struct Name {
    at: u32,
    /// Offset of the name in `Proto::name_texts`.
    start: u32,
    len: u32,
    register: Reg,
    kind: NameKind,
}

/// The kind of variable that a name refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Local,
    Upvalue,
    Global,
    Field,
    Method,
}

impl NameKind {
    /// Returns the word that error messages use for this kind.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Upvalue => "upvalue",
            Self::Global => "global",
            Self::Field => "field",
            Self::Method => "method",
        }
    }
}

/// A function prototype: the compiled code that all closures of a function share.
#[derive(Debug, Default)]
pub(crate) struct Proto {
    /// Never empty. The last operation is a `Return`, and all jump targets are in range.
    pub(crate) code: Vec<Op>,
    pub(crate) constants: Vec<Constant>,
    pub(crate) params: u8,
    /// The number of registers that the code may write.
    pub(crate) registers: u8,
    pub(crate) is_vararg: bool,
    pub(crate) captures: Vec<Capture>,
    /// The names of the captured variables, each followed by a space.
    capture_names: Vec<u8>,
    /// Pairs of an operation's index and its source line, one for each change of line.
    lines: Vec<(u32, u32)>,
    /// Sorted by operation index.
    names: Vec<Name>,
    name_texts: Vec<u8>,
    /// The chunk's name as error messages show it.
    pub(crate) chunk: std::sync::Arc<[u8]>,
    /// The chunk's name as it was given, with any leading `@` or `=`.
    pub(crate) source: std::sync::Arc<[u8]>,
}

impl Proto {
    /// Appends an operation and returns its index.
    pub(crate) fn add(&mut self, op: Op, line: u32) -> usize {
        let at = self.code.len();
        if self.lines.last().is_none_or(|(_, last)| *last != line) {
            self.lines.push((at as u32, line));
        }
        self.code.push(op);
        at
    }

    /// Frees the spare capacity once the function is compiled.
    pub(crate) fn finish(&mut self) {
        self.code.shrink_to_fit();
        self.constants.shrink_to_fit();
        self.lines.shrink_to_fit();
        self.names.shrink_to_fit();
        self.name_texts.shrink_to_fit();
        self.capture_names.shrink_to_fit();
    }

    /// Adapts code that was compiled for the offsets 0 to where its chunk is loaded: the prototypes from index
    /// `first_proto` on, and the string constants at offset `start` of `buffer`.
    pub(crate) fn relocate(&mut self, first_proto: u32, buffer: u32, start: u32) {
        for op in &mut self.code {
            if let Op::Closure { proto, .. } = op {
                *proto += first_proto;
            }
        }
        for constant in &mut self.constants {
            if let Value::Long(string) = &mut constant.value {
                (string.buffer, string.start) = (buffer, start + string.start);
            }
        }
    }

    /// Returns the approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&self.code[..])
            + size_of_val(&self.constants[..])
            + size_of_val(&self.lines[..])
            + size_of_val(&self.names[..])
            + self.name_texts.len()
            + self.capture_names.len()
    }

    pub(crate) fn add_capture(&mut self, capture: Capture, name: &[u8]) {
        self.captures.push(capture);
        self.capture_names.extend(name.iter().take(SHOWN_NAME_BYTES_MAX).chain(b" "));
    }

    /// Returns the names of the upvalues, in their order.
    pub(crate) fn capture_names(&self) -> impl Iterator<Item = &[u8]> {
        self.capture_names.split(|byte| *byte == b' ').take(self.captures.len())
    }

    pub(crate) fn add_name(&mut self, at: usize, register: Reg, kind: NameKind, text: &[u8]) {
        let (start, len) = (self.name_texts.len() as u32, text.len() as u32);
        self.names.push(Name { at: at as u32, start, len, register, kind });
        self.name_texts.extend_from_slice(text);
    }

    /// Returns the source name of the value that operation `at` finds in `register`, if it has one.
    pub(crate) fn name(&self, at: usize, register: Reg) -> Option<(NameKind, &[u8])> {
        let from = &self.names[self.names.partition_point(|name| (name.at as usize) < at)..];
        let name =
            from.iter().take_while(|name| name.at as usize == at).find(|name| name.register == register)?;
        let text = self.name_texts.get(name.start as usize..(name.start + name.len) as usize)?;
        Some((name.kind, text))
    }

    pub(crate) fn line_at(&self, at: usize) -> u32 {
        let next = self.lines.partition_point(|(start, _)| *start as usize <= at);
        next.checked_sub(1).map_or(0, |own| self.lines[own].1)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn operation_is_one_word() {
        assert_eq!(size_of::<super::Op>(), 8);
    }
}
