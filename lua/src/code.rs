//! What the machine executes: operations of 8 bytes on up to 250 registers.

use crate::value::Value;

/// Names a register of the running function.
pub(crate) type Reg = u8;

/// Registers that a function can use.
pub(crate) const REGISTERS_MAX: u8 = 250;

/// In place of a count: as many as there are, up to the machine's `top`.
pub(crate) const ALL: u8 = u8::MAX;

/// One operation. Names that end with `K` take their right operand from the constants.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Op {
    Move { to: Reg, from: Reg },
    Constant { to: Reg, index: u32 },
    Nil { first: Reg, count: u8 },
    // With `skip` the next operation is passed over.
    Bool { to: Reg, value: bool, skip: bool },

    // An outer variable that never changes, copied when the closure was made.
    Outer { to: Reg, index: u8 },
    OuterCell { to: Reg, index: u8 },
    SetOuterCell { index: u8, from: Reg },
    // Moves a variable into a cell that closures can share.
    NewCell { at: Reg },
    Cell { to: Reg, at: Reg },
    SetCell { at: Reg, from: Reg },

    Global { to: Reg, key: u32 },
    SetGlobal { from: Reg, key: u32 },
    Field { to: Reg, table: Reg, key: u32 },
    SetField { table: Reg, from: Reg, key: u32 },
    // `table[index]` for a small whole number.
    Item { to: Reg, table: Reg, index: u32 },
    Index { to: Reg, table: Reg, key: Reg },
    SetIndex { table: Reg, key: Reg, from: Reg },
    // `to` becomes the method, the register behind it the object.
    Method { to: Reg, object: Reg, key: u32 },
    NewTable { to: Reg, items: u16, pairs: u16 },
    // Puts registers from `first` on into the table, behind `offset` items.
    Items { table: Reg, first: Reg, count: u8, offset: u32 },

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
    // A jump that costs a unit: back in a loop, or to the next operation in a long row of them.
    Again { to: u32 },
    // The following jump if their outcome is `wanted`.
    Test { at: Reg, wanted: bool, to: u32 },
    Equal { left: Reg, right: Reg, wanted: bool, to: u32 },
    Less { left: Reg, right: Reg, wanted: bool, to: u32 },
    LessEqual { left: Reg, right: Reg, wanted: bool, to: u32 },
    EqualK { left: Reg, right: u8, wanted: bool, to: u32 },
    LessK { left: Reg, right: u8, wanted: bool, to: u32 },
    LessEqualK { left: Reg, right: u8, wanted: bool, to: u32 },
    GreaterK { left: Reg, right: u8, wanted: bool, to: u32 },
    GreaterEqualK { left: Reg, right: u8, wanted: bool, to: u32 },

    // Registers from `at`: next value, limit, step, the script's variable.
    ForStart { at: Reg, end: u32 },
    ForNext { at: Reg, body: u32 },
    // The same for a step above zero.
    ForUp { at: Reg, body: u32 },
    // Registers from `at`: iterator, its state, the last key, the script's variables. A table's or list's next pair is found
    // here: then this jumps to `body`, or over the next operation at the end. Any other iterator is called.
    ForIn { at: Reg, count: u8, body: u32 },
    // After that call: jumps to `body` if there was a value.
    ForInTest { at: Reg, body: u32 },

    // The function is at `at`, its arguments behind it; the results begin at `at`.
    Call { at: Reg, arguments: u8, results: u8 },
    // A `Return` of all results follows, for callees that cannot take the place of the running function.
    TailCall { at: Reg, arguments: u8 },
    Return { first: Reg, count: u8 },
    Dots { to: Reg, count: u8 },
    // A table of the variable arguments and their number `n`.
    DotsTable { to: Reg },
    Closure { to: Reg, proto: u32 },
}

/// A constant; as a key of a table it brings its hash along.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Constant {
    pub(crate) value: Value,
    pub(crate) hash: u32,
}

/// Where a new closure finds an outer variable.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Capture {
    Register(Reg),
    Outer(u8),
}

/// How the script calls what an operation found in a register, for error texts.
#[derive(Debug, Clone, Copy)]
struct Name {
    at: u32,
    /// Where its text begins among the function's, and how long it is.
    start: u32,
    len: u32,
    register: Reg,
    kind: NameKind,
}

/// What a name stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Local,
    Upvalue,
    Global,
    Field,
    Method,
}

impl NameKind {
    /// As error texts say it.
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

/// A compiled function.
#[derive(Debug, Default)]
pub(crate) struct Proto {
    /// Never empty, and its last operation is a `Return`. Jumps lead to operations of it.
    pub(crate) code: Vec<Op>,
    pub(crate) constants: Vec<Constant>,
    pub(crate) params: u8,
    pub(crate) is_vararg: bool,
    pub(crate) captures: Vec<Capture>,
    /// Where a line's operations begin, and the line.
    lines: Vec<(u32, u32)>,
    /// In the order of their operations.
    names: Vec<Name>,
    name_texts: Vec<u8>,
    /// What its error texts begin with.
    pub(crate) chunk: std::sync::Arc<[u8]>,
    /// The chunk's name as it was given.
    pub(crate) source: std::sync::Arc<[u8]>,
}

impl Proto {
    /// Adds an operation; its number.
    pub(crate) fn add(&mut self, op: Op, line: u32) -> usize {
        let at = self.code.len();
        if self.lines.last().is_none_or(|(_, last)| *last != line) {
            self.lines.push((at as u32, line));
        }
        self.code.push(op);
        at
    }

    /// Gives back memory that was reserved for more.
    pub(crate) fn finish(&mut self) {
        self.code.shrink_to_fit();
        self.constants.shrink_to_fit();
        self.lines.shrink_to_fit();
        self.names.shrink_to_fit();
        self.name_texts.shrink_to_fit();
    }

    /// What it takes to keep it.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&self.code[..])
            + size_of_val(&self.constants[..])
            + size_of_val(&self.lines[..])
            + size_of_val(&self.names[..])
            + self.name_texts.len()
    }

    pub(crate) fn add_name(&mut self, at: usize, register: Reg, kind: NameKind, text: &[u8]) {
        let (start, len) = (self.name_texts.len() as u32, text.len() as u32);
        self.names.push(Name { at: at as u32, start, len, register, kind });
        self.name_texts.extend_from_slice(text);
    }

    /// How the script calls what the operation `at` found in `register`.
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
