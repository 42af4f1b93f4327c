//! JSON.SET, JSON.MERGE and JSON.MSET: the commands that can create a key or a member.

use ringfort_json::{
    Budget, Change, Document, Edits, Error, Matcher, Meaning, Node, Path, Type, check_prefixes, parse,
};
use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;

use super::{Context, JsonError, Outcome, Write, arity, document};
use crate::{
    Name,
    commands::{Done, is_option},
    error::CommandError,
    task::{CHANGE, Inputs},
};

/// Most bytes of all documents that one JSON.MSET changes. Their copies are held together, and stored without a pause.
pub(super) const WRITTEN_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Set,
    /// NX.
    OnlyAdd,
    /// XX.
    OnlyReplace,
    Merge,
}

/// `JSON.SET key path json [NX | XX] [FPHA type]` and `JSON.MERGE key path json`: OK, or nil if nothing was set.
pub(super) async fn set(
    context: &mut Context<'_>,
    inputs: Inputs<'_>,
) -> Result<Option<Outcome>, CommandError> {
    let root = document(inputs.first())?;
    let [key, _, text, options @ ..] = context.args else { return Err(arity(context.command)) };
    let mode = parse_options(context.command, options)?;
    let path = context.path(1).await?;
    let value = parse(text, &mut context.budget).await?;
    let outcome = match (root, mode) {
        (None, Mode::OnlyReplace) => None,
        (None, _) | (_, Mode::Set | Mode::OnlyReplace) if path.is_root() => {
            // Valkey drops the key's expiry here, and Redis keeps it.
            if path.options().meaning == Meaning::Unknown && has_expiry(inputs, key) {
                return Err(Error::OtherMeaning.into());
            }
            Some(Outcome::Stored(value.into_bytes(), None))
        }
        (None, _) => return Err(JsonError::NotAtRoot.into()),
        (Some(root), _) => {
            let mut plan = Plan::new(root);
            plan.add_part(&path, &value, mode, &mut context.budget).await?;
            plan.apply(context).await?
        }
    };
    match outcome {
        Some(_) => context.reply.ok(),
        None => context.reply.null(),
    }
    Ok(outcome)
}

fn has_expiry(inputs: Inputs<'_>, key: &[u8]) -> bool {
    inputs.look(|reader| {
        let record = reader.store().record_of(Name { key, database: reader.database });
        record.is_some_and(|record| record.expires_at_ms().is_some())
    })
}

fn parse_options(command: Command, options: &[&[u8]]) -> Result<Mode, CommandError> {
    let mut mode = if command == Command::JsonMerge { Mode::Merge } else { Mode::Set };
    let mut options = options.iter();
    while let Some(option) = options.next() {
        match mode {
            _ if is_option(option, "format") => return Err(CommandError::newer_option(b"format")),
            Mode::Set if is_option(option, "nx") => mode = Mode::OnlyAdd,
            Mode::Set if is_option(option, "xx") => mode = Mode::OnlyReplace,
            // Redis would narrow the doubles in arrays to this type. We keep their precision.
            _ if is_option(option, "fpha") => {
                let name = options.next().ok_or_else(|| arity(command))?;
                if !["bf16", "fp16", "fp32", "fp64"].iter().any(|known| is_option(name, known)) {
                    return Err(JsonError::FloatType.into());
                }
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(mode)
}

/// `JSON.MSET key path json [key path json ...]`: OK. Each document is written once, however many parts name it.
pub(super) async fn mset(context: &mut Context<'_>, inputs: Inputs<'_>) -> Result<Vec<Write>, CommandError> {
    let (parts, []) = context.args.as_chunks::<3>() else { return Err(arity(context.command)) };
    let mut by_key = OrderedMap::<_, Vec<_>>::new();
    for (part, [key, _, text]) in parts.iter().enumerate() {
        context.budget.spend(CHANGE).await?;
        context.budget.spend_on(key).await?;
        by_key.entry(key).or_default().push((part, parse(text, &mut context.budget).await?));
    }
    let mut writes = Vec::new();
    let mut written_bytes = 0;
    for ([key, ..], old) in parts.iter().zip(inputs.values) {
        context.budget.spend(CHANGE).await?;
        let Some(values) = by_key.remove(key) else { continue };
        let root = document(*old)?;
        let mut plan = Plan::new(root.unwrap_or(Node::NULL));
        for (part, value) in &values {
            let path = context.path(3 * part + 1).await?;
            if root.is_none() && !path.is_root() {
                return Err(JsonError::NotAtRoot.into());
            }
            plan.add_part(&path, value, Mode::Set, &mut context.budget).await?;
        }
        if let Some(mut outcome) = plan.apply(context).await? {
            written_bytes += match &mut outcome {
                Outcome::Stored(bytes, _) => {
                    // A copy has room for its original, which may have been much larger.
                    bytes.shrink_to_fit();
                    bytes.len()
                }
                // A splice may move all that follows it.
                Outcome::Spliced(splice) => {
                    root.map_or(0, |root| root.as_bytes().len()) - splice.range.end + splice.bytes.len()
                }
                Outcome::Deleted => 0,
            };
            writes.push(Write::new(inputs, key, outcome)?);
        }
        if written_bytes > WRITTEN_BYTES_MAX {
            return Err(JsonError::WritesTooMuch.into());
        }
    }
    context.reply.ok();
    Ok(writes)
}

/// The changes that a command is going to make in one document.
struct Plan<'a> {
    root: Node<'a>,
    matcher: Matcher<'a>,
    edits: Edits<'a>,
}

impl<'a> Plan<'a> {
    fn new(root: Node<'a>) -> Self {
        Self { root, matcher: Matcher::new(root), edits: Edits::new(root) }
    }

    async fn add_part(
        &mut self,
        path: &Path,
        value: &'a Document,
        mode: Mode,
        budget: &mut Budget<'_>,
    ) -> Done {
        self.edits.next_part();
        let matches = self.matcher.select(path, budget).await?;
        self.matcher.check_disjoint(path, matches.iter().copied(), budget).await?;
        check_prefixes(self.root, path, &matches, budget).await?;
        let is_valkey = path.options().meaning == Meaning::Valkey;
        if is_valkey {
            Box::pin(self.add_missing_members(path, value, budget)).await?;
        }
        if is_valkey || mode == Mode::OnlyReplace || mode != Mode::OnlyAdd && !matches.is_empty() {
            for node in matches {
                let change = if mode == Mode::Merge { Change::Merge(value) } else { Change::Set(value) };
                self.edits.push(node, change, budget).await?;
            }
        } else if !path.is_singular() {
            return Err(JsonError::NotSingular.into());
        } else if matches.is_empty() {
            let name = path.last_name().ok_or(JsonError::NoElement)?;
            if let Some(parent) = self.matcher.parent(path, budget).await?
                && parent.json_type() == Type::Object
            {
                self.edits.push(parent, Change::Add { name: name.into(), value }, budget).await?;
            }
        }
        Ok(())
    }

    /// Valkey adds the last name of any path without `..` to all objects that lack it. It passes a write on only if its NX or
    /// XX has held.
    async fn add_missing_members(
        &mut self,
        path: &Path,
        value: &'a Document,
        budget: &mut Budget<'_>,
    ) -> Done {
        let Some(name) = path.last_name().filter(|_| !path.has_descendants()) else { return Ok(()) };
        for parent in self.matcher.parents_without_name(path, budget).await? {
            // Valkey splits a new name into nested members at each slash.
            if name.contains(&b'/') {
                return Err(Error::OtherMeaning.into());
            }
            // Each change holds a copy of the name. At this price the budget bounds them by the largest document.
            budget.spend(8 * name.len()).await?;
            self.edits.push(parent, Change::Add { name: name.into(), value }, budget).await?;
        }
        Ok(())
    }

    async fn apply(self, context: &mut Context<'_>) -> Result<Option<Outcome>, CommandError> {
        Ok(Outcome::of(self.edits, self.root, context).await?.map(|(outcome, _)| outcome))
    }
}
