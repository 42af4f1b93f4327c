//! The JSON commands that change or remove existing values.

use ringfort_json::{
    Budget, Change, Document, Edits, Error, Format, IntegerArrays, Matcher, Meaning, Node, Number, Operation,
    Path, Type, check_prefixes, parse, parse_elements,
};
use ringfort_resp::{Command, Protocol, rounding::Rounding};

use super::{Context, JsonError, Outcome, arity, clamp_to_element, from_start, parse_index};
use crate::{
    commands::{Done, is_option},
    error::CommandError,
};

/// Steps to parse or print the number of one match.
const MATCH_STEPS: usize = 4;

/// `JSON.DEL key [path]`: the number of removed values. Removing or emptying the root deletes the key.
pub(super) async fn delete(
    context: &mut Context<'_>,
    root: Option<Node<'_>>,
) -> Result<Option<Outcome>, CommandError> {
    let path = context.path(1).await?;
    let Some(root) = root.filter(|_| !path.is_root()) else {
        context.reply.integer(root.is_some().into());
        return Ok(root.map(|_| Outcome::Deleted));
    };
    Ok(match change_and_count(context, root, &path, |_| Ok(Some(Change::Remove))).await? {
        Some(Outcome::Stored(bytes, _))
            if Node::new(&bytes).count() == 0 && !path.options().keeps_empty_root =>
        {
            // Only Redis from 8.0 deletes the key.
            if path.options().meaning == Meaning::Unknown {
                return Err(Error::OtherMeaning.into());
            }
            Some(Outcome::Deleted)
        }
        outcome => outcome,
    })
}

/// `JSON.CLEAR key [path]`: the number of containers that it has emptied and of numbers that it has zeroed.
pub(super) async fn clear(
    context: &mut Context<'_>,
    root: Option<Node<'_>>,
) -> Result<Option<Outcome>, CommandError> {
    let path = context.path(1).await?;
    let root = root.ok_or(JsonError::NoKey)?;
    change_and_count(context, root, &path, |node| cleared(node, path.options().meaning)).await
}

/// Valkey also clears booleans and strings, and keeps a double a double.
fn cleared(node: Node<'_>, meaning: Meaning) -> Result<Option<Change<'static>>, Error> {
    let on_valkey = match (node.json_type(), node.number()) {
        (_, Some(number)) if number.to_double() == 0.0 => return Ok(None),
        (Type::Boolean, _) => Some(Change::SetBoolean(false)),
        (Type::String, _) => Some(Change::ClearString),
        (_, Some(Number::Double(_))) => Some(Change::SetNumber(Number::Double(0.0))),
        _ => None,
    };
    Ok(match meaning {
        Meaning::Valkey if on_valkey.is_some() => on_valkey,
        Meaning::Unknown if on_valkey.is_some() => return Err(Error::OtherMeaning),
        _ if node.json_type() == Type::Number => Some(Change::SetNumber(Number::Integer(0))),
        _ => (node.count() > 0).then_some(Change::Keep(0..0)),
    })
}

async fn change_and_count(
    context: &mut Context<'_>,
    root: Node<'_>,
    path: &Path,
    change_of: impl Fn(Node<'_>) -> Result<Option<Change<'static>>, Error>,
) -> Result<Option<Outcome>, CommandError> {
    let budget = &mut context.budget;
    let mut edits = Edits::unrepeatable(root, path);
    let matches = Matcher::new(root).select(path, budget).await?;
    if context.command != Command::JsonClear {
        check_prefixes(root, path, &matches, budget).await?;
    }
    for node in matches {
        budget.spend(MATCH_STEPS).await?;
        if let Some(change) = change_of(node)? {
            edits.push(node, change, budget).await?;
        }
    }
    let (outcome, count) = Outcome::of(edits, root, context).await?.unzip();
    context.reply.integer(count.unwrap_or(0) as i64);
    Ok(outcome)
}

/// Executes an [`Update`]: one answer for each match, or for a legacy path that of the last match of the right type.
pub(super) async fn update(
    context: &mut Context<'_>,
    root: Option<Node<'_>>,
) -> Result<Option<Outcome>, CommandError> {
    let path = match (context.command, context.args) {
        (Command::JsonStrAppend, [_, _]) => Path::parse(b".", context.syntax)?,
        _ => context.path(1).await?,
    };
    let root = root.ok_or(JsonError::NoKey)?;
    let update = Update::parse(context).await?;
    let (wanted, complaint) = update.wanted_type();
    let is_arithmetic = wanted == Type::Number;
    let is_resp3 = context.reply.protocol() == Protocol::Resp3;
    let is_legacy = path.is_legacy() && !(is_arithmetic && is_resp3);

    let meaning = path.options().meaning;
    let mut matcher = Matcher::new(root);
    let mut edits = Edits::unrepeatable(root, &path);
    let is_corrected = context.rules.has_json_corrections();
    let mut calculator = Calculator {
        is_corrected,
        rounding: Rounding::of(context.rules),
        integer_arrays: IntegerArrays::new(root),
    };
    let mut answers = Vec::new();
    let matches = matcher.select(&path, &mut context.budget).await?;
    let changed = matches.iter().copied().filter(|node| node.json_type() == wanted);
    matcher.check_disjoint(&path, changed, &mut context.budget).await?;
    for node in matches {
        context.budget.spend(MATCH_STEPS).await?;
        if node.json_type() == wanted {
            answers
                .push(update.plan(node, meaning, &mut matcher, &mut calculator, &mut edits, context).await?);
        } else if !is_legacy {
            answers.push(Answer::Nil);
        }
    }
    if is_legacy {
        answers.pop().ok_or(JsonError::NoFittingMatch(complaint))?.write(context, true).await?;
    } else if is_arithmetic && !is_resp3 {
        reply_numbers_as_text(context, &answers).await?;
    } else {
        context.reply.array(answers.len());
        for answer in answers {
            answer.write(context, false).await?;
        }
    }
    Ok(Outcome::of(edits, root, context).await?.map(|(outcome, _)| outcome))
}

/// A command that changes the matches of one type, with its arguments.
enum Update {
    /// `JSON.NUMINCRBY`, `NUMMULTBY` and `NUMPOWBY key path number`: the new number.
    Arithmetic(Operation, Number),
    /// `JSON.TOGGLE key path`: the new boolean.
    Toggle,
    /// `JSON.STRAPPEND key [path] json`: the new length in bytes.
    Append { suffix: Document, len: usize },
    /// `JSON.ARRINSERT key path index json [json ...]`, and `JSON.ARRAPPEND` without the index: the new length.
    Insert { index: Option<i64>, elements: Document },
    /// `JSON.ARRPOP key [path [index]]`: the element's text, or nil.
    Pop { index: i64 },
    /// `JSON.ARRTRIM key path start stop`: the new length.
    Trim { start: i64, stop: i64 },
}

/// What an update answers for one match.
enum Answer<'a> {
    Nil,
    Length(usize),
    Number(Number),
    Boolean(bool),
    Text(Node<'a>),
}

impl Update {
    async fn parse(context: &mut Context<'_>) -> Result<Self, CommandError> {
        let budget = &mut context.budget;
        Ok(match (context.command, &context.args[1..]) {
            (Command::JsonNumIncrBy | Command::JsonNumMultBy | Command::JsonNumPowBy, [_, text]) => {
                let operation = match context.command {
                    Command::JsonNumIncrBy => Operation::Add,
                    Command::JsonNumMultBy => Operation::Multiply,
                    _ => Operation::Power,
                };
                Self::Arithmetic(
                    operation,
                    parse(text, budget).await?.root().number().ok_or(JsonError::NotNumber)?,
                )
            }
            (Command::JsonToggle, [_]) => Self::Toggle,
            (Command::JsonStrAppend, [text] | [_, text, ..]) => {
                let suffix = parse(text, budget).await?;
                if suffix.root().json_type() != Type::String {
                    return Err(JsonError::WrongType("string").into());
                }
                Self::Append { len: suffix.root().string(budget).await?.len(), suffix }
            }
            (Command::JsonArrAppend, [_, texts @ ..]) if !texts.is_empty() => {
                Self::Insert { index: None, elements: parse_elements(texts, budget).await? }
            }
            (Command::JsonArrInsert, [_, index, texts @ ..]) if !texts.is_empty() => Self::Insert {
                index: Some(parse_index(index)?),
                elements: parse_elements(texts, budget).await?,
            },
            (Command::JsonArrPop, args) if args.iter().rev().skip(1).any(|arg| is_option(arg, "format")) => {
                return Err(CommandError::newer_option(b"format"));
            }
            (Command::JsonArrPop, [] | [_]) => Self::Pop { index: -1 },
            (Command::JsonArrPop, [_, index, ..]) => Self::Pop { index: parse_index(index).unwrap_or(-1) },
            (Command::JsonArrTrim, [_, start, stop]) => {
                Self::Trim { start: parse_index(start)?, stop: parse_index(stop)? }
            }
            (command, _) => return Err(arity(command)),
        })
    }

    /// The type that the command changes, and Redis's words for a legacy path without such a match.
    fn wanted_type(&self) -> (Type, &'static str) {
        match self {
            Self::Arithmetic(..) => (Type::Number, "does not contains a number"),
            Self::Toggle => (Type::Boolean, "not a bool"),
            Self::Append { .. } => (Type::String, "not a string"),
            Self::Insert { .. } | Self::Pop { .. } | Self::Trim { .. } => (Type::Array, "not an array"),
        }
    }

    /// Notes the change of one match of the right type.
    async fn plan<'a>(
        &'a self,
        node: Node<'a>,
        meaning: Meaning,
        matcher: &mut Matcher<'a>,
        calculator: &mut Calculator<'a>,
        edits: &mut Edits<'a>,
        context: &mut Context<'_>,
    ) -> Result<Answer<'a>, CommandError> {
        let budget = &mut context.budget;
        let (target, change, answer) = match self {
            Self::Arithmetic(operation, operand) => {
                let result = calculator.apply(node, *operation, *operand, meaning, budget).await?;
                (node, Change::SetNumber(result), Answer::Number(result))
            }
            Self::Toggle => (node, Change::SetBoolean(!node.is_true()), Answer::Boolean(!node.is_true())),
            Self::Append { suffix, len } => {
                let old = node.string(budget).await?;
                // Valkey ends both strings at their first zero byte.
                if matches!(meaning, Meaning::Valkey | Meaning::Unknown)
                    && (old.contains(&0) || suffix.root().string(budget).await?.contains(&0))
                {
                    return Err(Error::OtherMeaning.into());
                }
                (node, Change::Append(suffix.root()), Answer::Length(old.len() + len))
            }
            Self::Insert { index, elements } => {
                // Valkey takes any negative index for the start of an empty array.
                let index = index.filter(|_| meaning != Meaning::Valkey || node.count() > 0);
                let index =
                    index.map_or_else(|| Ok(node.count()), |index| usize::try_from(from_start(index, node)));
                let index =
                    index.ok().filter(|index| *index <= node.count()).ok_or(JsonError::OutOfBounds)?;
                (
                    node,
                    Change::Insert { index, elements },
                    Answer::Length(node.count() + elements.root().count()),
                )
            }
            Self::Pop { index } => match matcher.element(node, clamp_to_element(*index, node), budget).await?
            {
                Some(element) => (element, Change::Remove, Answer::Text(element)),
                None => return Ok(Answer::Nil),
            },
            Self::Trim { start, stop } => {
                let end = node.count().min(clamp_to_element(*stop, node) + 1);
                let start = from_start(*start, node).clamp(0, end as i64) as usize;
                (node, Change::Keep(start..end), Answer::Length(end - start))
            }
        };
        edits.push(target, change, budget).await?;
        Ok(answer)
    }
}

/// Computes with the numbers of one document, whose place in it can matter.
struct Calculator<'a> {
    is_corrected: bool,
    rounding: Rounding,
    integer_arrays: IntegerArrays<'a>,
}

impl<'a> Calculator<'a> {
    async fn apply(
        &mut self,
        node: Node<'a>,
        operation: Operation,
        operand: Number,
        meaning: Meaning,
        budget: &mut Budget<'_>,
    ) -> Result<Number, Error> {
        let number = node.number().ok_or(Error::Malformed)?;
        if !self.is_corrected {
            return number.apply(operation, operand, |a, b| self.rounding.pow(a, b));
        }
        if meaning == Meaning::Valkey {
            return number.apply_as_valkey(operation, operand);
        }
        let usual = number.apply(operation, operand, |a, b| self.rounding.pow(a, b));
        match number.apply_exactly(operation, operand) {
            // Only some of the earlier versions of Redis pack arrays.
            Some(exact) if exact != usual && matches!(meaning, Meaning::OlderRedis | Meaning::Unknown) => {
                Err(Error::OtherMeaning)
            }
            Some(exact) if exact != usual && self.integer_arrays.contain(node, budget).await? => exact,
            _ => usual,
        }
    }
}

impl Answer<'_> {
    async fn write(self, context: &mut Context<'_>, is_legacy: bool) -> Done {
        context.budget.spend(MATCH_STEPS).await?;
        match self {
            Self::Nil => context.reply.null(),
            Self::Length(len) => context.reply.integer(len as i64),
            Self::Number(number) if is_legacy => number.with_text(|text| context.reply.bulk(text)),
            Self::Number(number) => context.reply_number(number),
            Self::Boolean(is_true) if is_legacy => {
                context.reply.bulk(if is_true { b"true" } else { b"false" })
            }
            Self::Boolean(is_true) => context.reply.integer(is_true.into()),
            Self::Text(node) => {
                context
                    .reply_text(Format::default(), async |printer, budget| {
                        Ok(printer.node(node, budget).await?)
                    })
                    .await?
            }
        }
        Ok(())
    }
}

async fn reply_numbers_as_text(context: &mut Context<'_>, answers: &[Answer<'_>]) -> Done {
    context
        .reply_text(Format::default(), async |printer, budget| {
            printer.open(b'[')?;
            for answer in answers {
                budget.spend(MATCH_STEPS).await?;
                match answer {
                    Answer::Number(number) => number.with_text(|text| printer.text(text))?,
                    _ => printer.text(b"null")?,
                }
            }
            Ok(printer.close(b']')?)
        })
        .await
}
