//! Regular expressions in filters.
//!
//! `regex-syntax` parses them and supplies Unicode's classes. They then run here, by Thompson's simulation of an automaton
//! over characters, because a library's engine can neither pause nor count its work. So a text may have any length.

mod cost;

use std::{collections::BTreeMap, rc::Rc};

use regex_syntax::{
    ast::{ErrorKind, parse::ParserBuilder},
    hir::{Class, ClassUnicodeRange, Hir, HirKind, Look, LookSet, Repetition, translate::TranslatorBuilder},
    is_word_character,
};

use crate::{
    budget::{Budget, TABLE_STEPS},
    error::Error,
    string::utf8_piece,
};

/// Most bytes of a pattern, whose parsing cannot pause.
const PATTERN_BYTES_MAX: usize = 8 << 10;
/// Steps to parse a byte of a pattern.
const BYTE_STEPS: usize = 24;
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
            let program = Box::pin(Program::compile(pattern, mode, budget)).await?;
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

impl Program {
    /// Parses and translates a pattern, and may pause before each of the two.
    async fn compile(pattern: &[u8], mode: Mode, budget: &mut Budget<'_>) -> Result<Option<Self>, Error> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(Error::PatternTooLarge);
        }
        budget.spend((pattern.len() + 4) * BYTE_STEPS).await?;
        let pattern = &*String::from_utf8_lossy(pattern);
        check_group_names(pattern)?;
        let parsed = match ParserBuilder::new().nest_limit(NESTING_MAX).build().parse(pattern) {
            Ok(parsed) => parsed,
            Err(error) if matches!(error.kind(), ErrorKind::NestLimitExceeded(_)) => {
                return Err(Error::PatternTooLarge);
            }
            Err(_) => return Ok(None),
        };
        // A refusal is charged too, because a script can repeat it.
        let steps = cost::translation_steps(pattern, &parsed);
        budget.spend(steps.unwrap_or(cost::STEPS_MAX)).await?;
        steps?;
        let mut translator = TranslatorBuilder::new().crlf(mode != Mode::Operator).build();
        let Ok(mut tree) = translator.translate(pattern, &parsed) else { return Ok(None) };
        if mode == Mode::Match {
            tree = Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)]);
        }
        let mut instructions = Vec::new();
        let emitted = emit(&tree, &mut instructions);
        budget.spend(instructions.len()).await?;
        emitted?;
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

/// Refuses a group's name that is not ASCII. The parser would judge it by the standard library's version of Unicode, so
/// replicas from different compilers could disagree.
fn check_group_names(pattern: &str) -> Result<(), Error> {
    for (at, opening) in pattern.match_indices("?<").chain(pattern.match_indices("?P<")) {
        // Under the flag `x`, blanks may follow the parenthesis.
        let opens_group = pattern[..at].ends_with(|c: char| c == '(' || c.is_whitespace());
        let mut name =
            pattern[at + opening.len()..].chars().take_while(|c| !matches!(c, '>' | '=' | '!' | '?'));
        if opens_group && name.any(|c| !c.is_ascii()) {
            return Err(Error::GroupName);
        }
    }
    Ok(())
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
    let required = repetition.min as usize;
    let copies = repetition.max.map_or_else(|| required.max(1), |max| max as usize);
    let is_unbounded = repetition.max.is_none();
    // The first copy is emitted in its place, or each repetition around it would move it again. The translator leaves no
    // repetition without a copy.
    if required == 0 {
        out.push(Instruction::Split(0));
    }
    let start = out.len();
    emit(&repetition.sub, out)?;
    let body = start..out.len();
    if copies.saturating_mul(body.len().max(1)) > INSTRUCTIONS_MAX {
        return Err(Error::PatternTooLarge);
    }
    let skip_from =
        |copy| Instruction::Split(((copies - copy) * (body.len() + 1) + usize::from(is_unbounded)) as isize);
    if required == 0 {
        out[start - 1] = skip_from(0);
    }
    for copy in 1..copies {
        if copy >= required {
            out.push(skip_from(copy));
        }
        out.extend_from_within(body.clone());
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
