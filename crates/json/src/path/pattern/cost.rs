//! Bounds the work of `regex-syntax` for translating a parsed pattern, which cannot pause.
//!
//! Three things take longer than the length of a pattern suggests:
//! - To ignore case, it visits every code point of a class.
//! - It sorts the ranges of a union again for each operand.
//! - It moves the parts of a group once for each group around them.

use regex_syntax::{
    ast::{
        Ast, ClassPerl, ClassPerlKind, ClassSet, ClassSetItem, ClassUnicode, ClassUnicodeKind, Flag, Flags,
    },
    hir::{Class, HirKind, translate::Translator},
};

use crate::error::Error;

/// Most steps of a translation, about 20 ms. That is enough to ignore case in two classes that span all of Unicode.
pub(super) const STEPS_MAX: usize = 650_000;
/// Steps for each byte of the pattern.
const BYTE_STEPS: usize = 24;
/// Further steps for a byte in each node around it.
const MOVED_BYTE_STEPS: usize = 3;
/// Steps to build a class from one of Unicode's tables, and the ranges that it may have.
const TABLE_RANGES: usize = 1 << 10;
/// The most tables that make up a class like `\p{Age=16.0}`, weighted by their sizes.
const PROPERTY_TABLES: usize = 12;
/// The ranges that ASCII characters can add to a union.
const ASCII_RANGES: usize = 64;
/// No union has more ranges, because Unicode's tables share most of their bounds, and the pattern is short.
const UNION_RANGES_MAX: usize = 4 << 10;
/// About how many characters have another case. Each takes three more steps to fold than another code point.
const CASED_CHARS: usize = 3000;
/// The code point from which no character has another case. Six of those are folded in a step.
const CASED_END: usize = 0x1e944;
const ALL_FOLDING_STEPS: usize = folding_steps(char::MIN, char::MAX);

/// The steps of translating `tree`, which was parsed from `pattern`.
pub(super) fn translation_steps(pattern: &str, tree: &Ast) -> Result<usize, Error> {
    let mut cost = Cost { pattern, steps: pattern.len() * BYTE_STEPS, ignores_case: false };
    cost.node(tree)?;
    Ok(cost.steps)
}

struct Cost<'a> {
    pattern: &'a str,
    steps: usize,
    /// Whether the flag `i` has been on so far.
    ignores_case: bool,
}

/// Upper bounds for a part of a pattern, if all its characters and classes became one class.
#[derive(Clone, Copy, Default)]
struct Size {
    /// The number of operands in all unions of that part of the pattern.
    operands: usize,
    /// The number of character ranges that reach beyond ASCII.
    ranges: usize,
    folding_steps: usize,
}

impl Cost<'_> {
    fn node(&mut self, tree: &Ast) -> Result<Size, Error> {
        self.add((tree.span().end.offset - tree.span().start.offset) * MOVED_BYTE_STEPS)?;
        match tree {
            Ast::Empty(_) | Ast::Dot(_) | Ast::Assertion(_) => Ok(Size::default()),
            Ast::Flags(set) => {
                self.ignores_case |= ignores_case(&set.flags);
                Ok(Size::default())
            }
            Ast::Group(group) => {
                self.ignores_case |= group.flags().is_some_and(ignores_case);
                self.node(&group.ast)
            }
            Ast::Literal(literal) => Ok(Size::of_range(literal.c, literal.c)),
            Ast::ClassPerl(class) => self.perl_class(class),
            Ast::ClassUnicode(class) => self.unicode_class(class),
            Ast::ClassBracketed(class) => self.set(&class.kind).and_then(|size| self.union(size)),
            Ast::Repetition(repetition) => self.node(&repetition.ast),
            Ast::Concat(concat) => self.sum(&concat.asts, Self::node),
            Ast::Alternation(alternation) => {
                let size = self.sum(&alternation.asts, Self::node)?;
                self.union(Size { operands: size.operands + alternation.asts.len(), ..size })
            }
        }
    }

    /// Counts what is between brackets, or on one side of an operator like `&&`.
    fn set(&mut self, set: &ClassSet) -> Result<Size, Error> {
        let size = match set {
            ClassSet::Item(item) => self.item(item)?,
            ClassSet::BinaryOp(operation) => self.set(&operation.lhs)?.plus(self.set(&operation.rhs)?),
        };
        self.fold(Size { operands: size.operands + 1, ..size })
    }

    fn item(&mut self, item: &ClassSetItem) -> Result<Size, Error> {
        let (size, is_negated) = match item {
            ClassSetItem::Empty(_) => (Size::default(), false),
            ClassSetItem::Literal(literal) => (Size::of_range(literal.c, literal.c), false),
            ClassSetItem::Range(range) => (Size::of_range(range.start.c, range.end.c), false),
            ClassSetItem::Union(union) => (self.sum(&union.items, Self::item)?, false),
            ClassSetItem::Ascii(class) => {
                (self.fold(Size { operands: 1, ..Size::of_range('\0', '\x7f') })?, class.negated)
            }
            ClassSetItem::Perl(class) => (self.perl_class(class)?, class.negated),
            ClassSetItem::Unicode(class) => (self.unicode_class(class)?, class.is_negated()),
            ClassSetItem::Bracketed(class) => (self.set(&class.kind)?, class.negated),
        };
        Ok(if is_negated { Size { folding_steps: ALL_FOLDING_STEPS, ..size } } else { size })
    }

    /// Counts a class like `\pL`, and returns its size before any negation.
    fn unicode_class(&mut self, class: &ClassUnicode) -> Result<Size, Error> {
        if matches!(class.kind, ClassUnicodeKind::NamedValue { .. }) {
            self.add(PROPERTY_TABLES * TABLE_RANGES)?;
        }
        let mut size = self.table(0)?;
        let positive = ClassUnicode { negated: class.negated != class.is_negated(), ..class.clone() };
        if self.ignores_case
            && let Ok(tree) = Translator::new().translate(self.pattern, &Ast::class_unicode(positive))
            && let HirKind::Class(Class::Unicode(class)) = tree.kind()
        {
            size.folding_steps = class.iter().map(|range| folding_steps(range.start(), range.end())).sum();
        }
        self.fold(size)
    }

    fn perl_class(&mut self, class: &ClassPerl) -> Result<Size, Error> {
        const WORD_FOLDING_STEPS: usize = 85_000;
        const DIGIT_FOLDING_STEPS: usize = 800;
        self.table(if class.kind == ClassPerlKind::Word { WORD_FOLDING_STEPS } else { DIGIT_FOLDING_STEPS })
    }

    fn table(&mut self, folding_steps: usize) -> Result<Size, Error> {
        self.add(TABLE_RANGES)?;
        Ok(Size { operands: 1, ranges: TABLE_RANGES, folding_steps })
    }

    fn fold(&mut self, size: Size) -> Result<Size, Error> {
        if self.ignores_case {
            self.add(size.folding_steps.min(ALL_FOLDING_STEPS) + 3 * size.folding_steps.min(CASED_CHARS))?;
        }
        Ok(size)
    }

    fn union(&mut self, size: Size) -> Result<Size, Error> {
        self.add(size.operands * (ASCII_RANGES + size.ranges).min(UNION_RANGES_MAX))?;
        Ok(size)
    }

    fn sum<T>(
        &mut self,
        parts: &[T],
        count: fn(&mut Self, &T) -> Result<Size, Error>,
    ) -> Result<Size, Error> {
        parts.iter().try_fold(Size::default(), |sum, part| Ok(sum.plus(count(self, part)?)))
    }

    fn add(&mut self, steps: usize) -> Result<(), Error> {
        self.steps += steps;
        if self.steps > STEPS_MAX { Err(Error::PatternTooLarge) } else { Ok(()) }
    }
}

impl Size {
    fn of_range(first: char, last: char) -> Self {
        Self { operands: 0, ranges: usize::from(!last.is_ascii()), folding_steps: folding_steps(first, last) }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            operands: self.operands + other.operands,
            ranges: self.ranges + other.ranges,
            folding_steps: self.folding_steps + other.folding_steps,
        }
    }
}

fn ignores_case(flags: &Flags) -> bool {
    flags.flag_state(Flag::CaseInsensitive) == Some(true)
}

/// The steps to visit the code points of a range in search of other cases.
const fn folding_steps(first: char, last: char) -> usize {
    let (start, end) = (first as usize, last as usize + 1);
    let caseless = end.saturating_sub(CASED_END) - start.saturating_sub(CASED_END);
    end - start - caseless + caseless / 6
}
