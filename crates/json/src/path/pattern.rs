//! Regular expressions in filters.
//!
//! `regex-syntax` parses them and supplies Unicode's classes. They then run here, by Thompson's simulation of an automaton
//! over characters, because a library's engine can neither pause nor count its work. So a text may have any length.

use std::{collections::BTreeMap, rc::Rc};

use regex_syntax::{
    ParserBuilder, ast,
    hir::{Class, ClassUnicodeRange, Hir, HirKind, Look, LookSet, Repetition},
    is_word_character,
};

use crate::{
    budget::{Budget, TABLE_STEPS},
    error::Error,
    string::utf8_piece,
};

/// Most bytes of a pattern. This limit and the next two bound its parsing, which cannot pause.
const PATTERN_BYTES_MAX: usize = 8 << 10;
/// Most Unicode classes, such as `\w` or `\p{Lu}`. Each takes some kilobytes.
const CLASSES_MAX: usize = 256;
/// Most steps for adding the other case to classes. One that spans all of Unicode takes milliseconds.
const FOLDING_STEPS_MAX: usize = 1 << 21;
/// Most groups, repetitions, sequences and alternations inside each other.
const NESTING_MAX: u32 = 100;
/// Most instructions of a pattern, with its repetitions expanded.
const INSTRUCTIONS_MAX: usize = 1 << 15;
/// Most compiled patterns that are kept for each mode.
const KEPT_MAX: usize = 32;

/// How a pattern is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The RFC's `match`: the whole text must fit.
    Match,
    /// The RFC's `search`.
    Search,
    /// Redis's `=~`: a search in which `.` also matches a carriage return.
    Operator,
}

/// The patterns that a command has compiled, by mode and text. An invalid one has `None`.
#[derive(Default)]
pub(super) struct Patterns([BTreeMap<Vec<u8>, Option<Program>>; 3]);

struct Program {
    /// The text fits if a thread gets past the last of these.
    instructions: Vec<Instruction>,
    /// Whether a match can only start at the start of the text.
    is_anchored: bool,
    /// For each instruction, the last `position` at which a thread was there.
    visited: Vec<u64>,
    /// Counts the characters of all texts, so that `visited` is never cleared.
    position: u64,
}

/// Distances are relative, so that a repetition can copy instructions.
#[derive(Clone)]
enum Instruction {
    Char(char),
    Class(Rc<[ClassUnicodeRange]>),
    Look(Look),
    Jump(isize),
    /// Continues both at the next instruction and at this distance.
    Split(isize),
}

impl Patterns {
    /// Whether `text` fits `pattern`. No text fits an invalid pattern.
    pub(super) async fn is_match(
        &mut self,
        pattern: &[u8],
        mode: Mode,
        text: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let programs = &mut self.0[mode as usize];
        if !programs.contains_key(pattern) {
            budget.spend(parsing_steps(pattern)?).await?;
            let program = Program::compile(pattern, mode)?;
            budget.spend(program.as_ref().map_or(0, |program| program.instructions.len())).await?;
            if programs.len() == KEPT_MAX {
                programs.pop_last();
            }
            programs.insert(pattern.to_vec(), program);
        }
        match programs.get_mut(pattern) {
            Some(Some(program)) => program.run(text, budget).await,
            _ => Ok(false),
        }
    }
}

/// Estimates from its text the steps of parsing a pattern, and refuses one that could take too long.
fn parsing_steps(pattern: &[u8]) -> Result<usize, Error> {
    const BYTE_STEPS: usize = 32;
    const CLASS_STEPS: usize = 1 << 10;
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(Error::PatternTooLarge);
    }
    let pairs = |first, seconds: &[u8]| {
        pattern.windows(2).filter(|pair| pair[0] == first && seconds.contains(&pair[1])).count()
    };
    let classes = pairs(b'\\', b"pPwWdDsS");
    let ignores_case =
        pattern.split(|byte| *byte == b'(').filter_map(|group| group.strip_prefix(b"?")).any(|flags| {
            // With the flag `x`, blanks could hide a later `i` from this test.
            flags.iter().take_while(|byte| byte.is_ascii_alphabetic()).any(|flag| matches!(flag, b'i' | b'x'))
        });
    let has_negation = pattern.iter().skip_while(|byte| **byte != b'[').any(|byte| *byte == b'^');
    // The time to fold a class grows with its code points: all of them, those below U+10000, or only ASCII.
    let steps_per_fold = match pattern.iter().max() {
        _ if !ignores_case => 0,
        highest if highest >= Some(&0xf0) || has_negation || pairs(b'\\', b"pPWDSxuU") > 0 => 1 << 18,
        _ if !pattern.is_ascii() || classes > 0 => 1 << 14,
        _ => 0,
    };
    let set_operations = pairs(b'&', b"&") + pairs(b'-', b"-") + pairs(b'~', b"~");
    let folds =
        pattern.iter().filter(|byte| **byte == b'[').count() + pairs(b'\\', b"pP") + 2 * set_operations;
    if classes > CLASSES_MAX || folds * steps_per_fold > FOLDING_STEPS_MAX {
        return Err(Error::PatternTooLarge);
    }
    Ok((pattern.len() + 4) * BYTE_STEPS + classes * CLASS_STEPS + folds * steps_per_fold)
}

impl Program {
    fn compile(pattern: &[u8], mode: Mode) -> Result<Option<Self>, Error> {
        let mut parser = ParserBuilder::new().nest_limit(NESTING_MAX).crlf(mode != Mode::Operator).build();
        let tree = match parser.parse(&String::from_utf8_lossy(pattern)) {
            Ok(tree) if mode == Mode::Match => {
                Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)])
            }
            Ok(tree) => tree,
            Err(regex_syntax::Error::Parse(error))
                if matches!(error.kind(), ast::ErrorKind::NestLimitExceeded(_)) =>
            {
                return Err(Error::PatternTooLarge);
            }
            Err(_) => return Ok(None),
        };
        let mut instructions = Vec::new();
        emit(&tree, &mut instructions)?;
        let is_anchored = tree.properties().look_set_prefix().contains(Look::Start);
        Ok(Some(Self { visited: vec![0; instructions.len()], instructions, is_anchored, position: 0 }))
    }

    async fn run(&mut self, mut text: &[u8], budget: &mut Budget<'_>) -> Result<bool, Error> {
        let (mut threads, mut advanced) = (vec![0], Vec::new());
        let mut piece = "".chars();
        let mut previous = None;
        budget.spend(TABLE_STEPS).await?;
        while !threads.is_empty() {
            if piece.as_str().is_empty() {
                piece = utf8_piece(text).chars();
                text = &text[piece.as_str().len()..];
            }
            let next = piece.next();
            let mut visits: usize = 0;
            let mut is_match = false;
            self.position += 1;
            while let Some(at) = threads.pop() {
                visits += 1;
                match self.instructions.get(at) {
                    None => is_match = true,
                    Some(_) if core::mem::replace(&mut self.visited[at], self.position) == self.position => {}
                    Some(Instruction::Char(wanted)) if next == Some(*wanted) => advanced.push(at + 1),
                    Some(Instruction::Class(ranges)) if next.is_some_and(|next| contains(ranges, next)) => {
                        advanced.push(at + 1)
                    }
                    Some(Instruction::Look(look)) if holds_between(*look, previous, next) => {
                        threads.push(at + 1)
                    }
                    Some(Instruction::Jump(distance)) => threads.push(at.wrapping_add_signed(*distance)),
                    Some(Instruction::Split(distance)) => {
                        threads.extend([at + 1, at.wrapping_add_signed(*distance)])
                    }
                    Some(_) => {}
                }
            }
            budget.spend(visits.div_ceil(2)).await?;
            if is_match || next.is_none() {
                return Ok(is_match);
            }
            core::mem::swap(&mut threads, &mut advanced);
            if !self.is_anchored {
                threads.push(0);
            }
            previous = next;
        }
        Ok(false)
    }
}

/// Appends the instructions of `tree`.
fn emit(tree: &Hir, out: &mut Vec<Instruction>) -> Result<(), Error> {
    match tree.kind() {
        HirKind::Empty => {}
        HirKind::Literal(literal) => {
            out.extend(String::from_utf8_lossy(&literal.0).chars().map(Instruction::Char))
        }
        HirKind::Class(Class::Unicode(class)) => out.push(Instruction::Class(class.ranges().into())),
        // The parser allows only ASCII in a class of bytes.
        HirKind::Class(Class::Bytes(class)) => {
            let ranges =
                class.iter().map(|range| ClassUnicodeRange::new(range.start().into(), range.end().into()));
            out.push(Instruction::Class(ranges.collect()));
        }
        HirKind::Look(look) => out.push(Instruction::Look(*look)),
        HirKind::Capture(group) => emit(&group.sub, out)?,
        HirKind::Concat(parts) => parts.iter().try_for_each(|part| emit(part, out))?,
        HirKind::Repetition(repetition) => emit_repetition(repetition, out)?,
        HirKind::Alternation(branches) => {
            let Some((last, others)) = branches.split_last() else { return Ok(()) };
            let mut exits = Vec::new();
            for branch in others {
                let split = out.len();
                out.push(Instruction::Split(0));
                emit(branch, out)?;
                exits.push(out.len());
                out.push(Instruction::Jump(0));
                out[split] = Instruction::Split((out.len() - split) as isize);
            }
            emit(last, out)?;
            for exit in exits {
                out[exit] = Instruction::Jump((out.len() - exit) as isize);
            }
        }
    }
    if out.len() > INSTRUCTIONS_MAX { Err(Error::PatternTooLarge) } else { Ok(()) }
}

fn emit_repetition(repetition: &Repetition, out: &mut Vec<Instruction>) -> Result<(), Error> {
    let start = out.len();
    emit(&repetition.sub, out)?;
    let body = out.split_off(start);
    let required = repetition.min as usize;
    let copies = repetition.max.map_or_else(|| required.max(1), |max| max as usize);
    if copies.saturating_mul(body.len().max(1)) > INSTRUCTIONS_MAX {
        return Err(Error::PatternTooLarge);
    }
    let is_unbounded = repetition.max.is_none();
    for copy in 0..copies {
        if copy >= required {
            let distance_to_end = (copies - copy) * (body.len() + 1) + usize::from(is_unbounded);
            out.push(Instruction::Split(distance_to_end as isize));
        }
        out.extend_from_slice(&body);
    }
    if is_unbounded {
        out.push(Instruction::Split(-(body.len() as isize)));
    }
    Ok(())
}

fn contains(ranges: &[ClassUnicodeRange], character: char) -> bool {
    ranges
        .get(ranges.partition_point(|range| range.end() < character))
        .is_some_and(|range| range.start() <= character)
}

/// Whether an assertion holds between two characters. `None` is an end of the text.
fn holds_between(look: Look, previous: Option<char>, next: Option<char>) -> bool {
    let is_ascii_only = LookSet::singleton(look).contains_word_ascii();
    let is_word =
        |side: Option<char>| side.is_some_and(|c| (c.is_ascii() || !is_ascii_only) && is_word_character(c));
    let is_inside_crlf = previous == Some('\r') && next == Some('\n');
    match look {
        Look::Start => previous.is_none(),
        Look::End => next.is_none(),
        Look::StartLF => matches!(previous, None | Some('\n')),
        Look::EndLF => matches!(next, None | Some('\n')),
        Look::StartCRLF => matches!(previous, None | Some('\r' | '\n')) && !is_inside_crlf,
        Look::EndCRLF => matches!(next, None | Some('\r' | '\n')) && !is_inside_crlf,
        Look::WordAscii | Look::WordUnicode => is_word(previous) != is_word(next),
        Look::WordAsciiNegate | Look::WordUnicodeNegate => is_word(previous) == is_word(next),
        Look::WordStartAscii | Look::WordStartUnicode => !is_word(previous) && is_word(next),
        Look::WordEndAscii | Look::WordEndUnicode => is_word(previous) && !is_word(next),
        Look::WordStartHalfAscii | Look::WordStartHalfUnicode => !is_word(previous),
        Look::WordEndHalfAscii | Look::WordEndHalfUnicode => !is_word(next),
    }
}
