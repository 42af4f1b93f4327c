//! The `JSON.*` commands, on the documents and paths of [`ringfort_json`].
//!
//! A modern path answers with one element for each match, and a legacy path with one value. A write computes a changed copy
//! of each document, or a splice for a large one, and stores them only when all of it has succeeded.

mod error;
mod growth;
mod read;
mod set;
#[cfg(test)]
mod tests;
mod update;

use ringfort_json::{
    self as json, Budget, Difference, Edits, Format, Node, Number, Path, Printer, Splice, Syntax,
};
use ringfort_resp::{Command, ReplyWriter, Rules};

use super::{Done, is_option};
use crate::{
    Store,
    error::CommandError,
    keyspace::{KeyPlace, Reader},
    record::Kind,
    task::{Call, Inputs, Pace, Started},
    types::value::Value,
};

pub(crate) use error::JsonError;
pub(crate) use growth::growth;

/// A feed sends a document of up to this size whole, so nobody asks where it has changed.
pub(crate) const SMALL_DOCUMENT_BYTES: usize = 4 << 10;

/// Executes a JSON command that only reads.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Done {
    let (keys, rest) = match (command, args) {
        (Command::JsonMGet, [_, _, ..]) => args.split_at(args.len() - 1),
        (Command::JsonDebug, [name, _, ..]) if is_option(name, "memory") => args[1..].split_at(1),
        (Command::JsonMGet | Command::JsonDebug, _) | (_, []) => return Err(arity(command)),
        _ => args.split_at(1),
    };
    let rules = reader.store().rules;
    reader.walk(keys, rest, reply, async move |inputs, call| {
        let mut context = Context::new(command, rules, call);
        match command {
            Command::JsonGet => read::get(&mut context, document(inputs.first())?).await?,
            Command::JsonMGet => read::mget(&mut context, inputs.values).await?,
            _ => read::inspect(&mut context, document(inputs.first())?).await?,
        }
        context.check_reply(0)
    })
}

/// Starts a JSON command that writes.
pub(crate) fn write(
    store: &mut Store,
    command: Command,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Started {
    let keys: &[&[u8]] = match (command, args) {
        (_, []) => return Err(arity(command)),
        (Command::JsonMSet, _) => &args.iter().step_by(3).copied().collect::<Vec<_>>(),
        _ => &args[..1],
    };
    let rules = store.rules;
    // An older Redis ignores further paths, and passes them on to an import.
    if command == Command::JsonClear
        && args.len() > 2
        && rules.has_json_corrections()
        && !store.is_importing()
    {
        return Err(arity(command));
    }
    let body = async move |inputs: Inputs<'_>, call: &mut Call<'_>| {
        let mut context = Context::new(command, rules, call);
        let outcome = match command {
            Command::JsonMSet => return Box::pin(set::mset(&mut context, inputs)).await,
            Command::JsonSet | Command::JsonMerge => set::set(&mut context, inputs).await?,
            Command::JsonDel | Command::JsonForget => {
                update::delete(&mut context, document(inputs.first())?).await?
            }
            Command::JsonClear => update::clear(&mut context, document(inputs.first())?).await?,
            _ => update::update(&mut context, document(inputs.first())?).await?,
        };
        context.check_reply(0)?;
        outcome.into_iter().map(|outcome| Write::new(inputs, context.args[0], outcome)).collect()
    };
    store.compute(keys, args, reply, body, |store, writes| {
        writes.into_iter().for_each(|write| write.store(store))
    })
}

/// What a write makes of a key.
enum Outcome {
    Stored(Vec<u8>, Option<Difference>),
    Spliced(Splice),
    Deleted,
}

/// An outcome that is ready to be stored, which cannot fail.
struct Write {
    place: KeyPlace,
    key: Vec<u8>,
    outcome: Outcome,
}

impl Outcome {
    /// Applies the changes of the document `root`, if there are any. Also returns the number of changed nodes.
    async fn of(
        edits: Edits<'_>,
        root: Node<'_>,
        context: &mut Context<'_>,
    ) -> Result<Option<(Self, usize)>, CommandError> {
        let budget = &mut context.budget;
        if context.rules.splices_documents()
            && let Some(splice @ Splice { count, .. }) = edits.splice(budget).await?
        {
            return Ok(Some((Self::Spliced(splice), count)));
        }
        let Some(edited) = edits.apply(budget).await? else { return Ok(None) };
        // This must not depend on whether a feed is attached, because all replicas count the same work.
        let is_large = edited.bytes.len() > SMALL_DOCUMENT_BYTES;
        let difference = if is_large { edited.difference(root, budget).await? } else { None };
        Ok(Some((Self::Stored(edited.bytes, difference), edited.count)))
    }
}

impl Write {
    fn new(inputs: Inputs<'_>, key: &[u8], outcome: Outcome) -> Result<Self, CommandError> {
        Ok(Self {
            place: inputs.look(|reader| reader.store().place_for_write(key))?,
            key: key.to_vec(),
            outcome,
        })
    }

    fn store(self, store: &mut Store) {
        let Self { place, key, outcome } = self;
        let difference = match outcome {
            Outcome::Stored(bytes, difference) => {
                store.replace_flat(place, &key, Kind::Json, &bytes);
                difference
            }
            Outcome::Spliced(Splice { range, bytes, headers, difference, .. }) => {
                store.splice_flat(place, &key, range, &bytes, &headers);
                difference
            }
            Outcome::Deleted => {
                store.remove(place, &key);
                None
            }
        };
        difference.into_iter().for_each(|difference| store.record_json_change(place.name(&key), difference));
    }
}

impl json::Pace for Pace {
    fn count(&mut self, steps: usize) -> bool {
        self.spend(steps).is_due()
    }
}

/// A running command, with its budgets of work and of reply bytes.
struct Context<'a> {
    command: Command,
    rules: Rules,
    syntax: Syntax,
    /// All arguments of a write; those after the keys of a read.
    args: &'a [&'a [u8]],
    budget: Budget<'a>,
    reply: ReplyWriter<'a>,
    reply_len_max: usize,
}

impl<'a> Context<'a> {
    fn new(command: Command, rules: Rules, call: &'a mut Call<'_>) -> Self {
        Self {
            command,
            rules,
            syntax: if rules.has_json_operators() { Syntax::Extended } else { Syntax::Basic },
            args: call.args,
            budget: Budget::new(&mut call.pace),
            reply: call.reply.reborrow(),
            reply_len_max: call.start + call.reply_bytes_max,
        }
    }

    /// Parses the argument at `index` as a path, which is `.` if it is omitted.
    async fn path(&mut self, index: usize) -> Result<Path, json::Error> {
        parse_path(self.args.get(index).copied().unwrap_or(b"."), self.syntax, &mut self.budget).await
    }

    /// Fails unless the reply has room for `bytes` more.
    fn check_reply(&self, bytes: usize) -> Done {
        if self.reply.len() + bytes > self.reply_len_max {
            Err(json::Error::TextTooLong.into())
        } else {
            Ok(())
        }
    }

    /// Replies with the text that `print` prints, as a bulk string.
    async fn reply_text(
        &mut self,
        format: Format<'_>,
        print: impl AsyncFnOnce(&mut Printer<'_>, &mut Budget<'_>) -> Done,
    ) -> Done {
        let start = self.reply.len();
        print(&mut Printer::new(self.reply.buffer(), self.reply_len_max, format), &mut self.budget).await?;
        let end = self.reply.len();
        self.reply.bulk_head(end - start);
        self.reply.put_before(start, end);
        self.reply.raw(b"\r\n");
        Ok(())
    }

    async fn reply_string(&mut self, string: Node<'_>) -> Done {
        let raw = string.string(&mut self.budget).await?;
        self.check_reply(raw.len())?;
        self.reply.bulk(&raw);
        Ok(())
    }

    fn reply_number(&mut self, number: Number) {
        match number {
            Number::Integer(value) => self.reply.integer(value),
            other => self.reply.double(other.to_double()),
        }
    }
}

async fn parse_path(text: &[u8], syntax: Syntax, budget: &mut Budget<'_>) -> Result<Path, json::Error> {
    let path = Path::parse(text, syntax)?;
    budget.spend(2 * text.len()).await?;
    Ok(path)
}

/// The root of a key's document, or `None` if the key does not exist.
fn document(value: Value<'_>) -> Result<Option<Node<'_>>, CommandError> {
    Ok(value.flat(Kind::Json)?.map(Node::new))
}

/// Parses an index, which may have a plus sign or leading zeros.
fn parse_index(arg: &[u8]) -> Result<i64, CommandError> {
    const BYTES_MAX: usize = 64;
    let text = (arg.len() <= BYTES_MAX).then(|| str::from_utf8(arg).ok()).flatten();
    text.and_then(|text| text.parse().ok()).ok_or(CommandError::NotInteger)
}

/// Resolves a negative index from the end of `array`. The result may lie outside the array.
fn from_start(index: i64, array: Node<'_>) -> i64 {
    if index < 0 { index + array.count() as i64 } else { index }
}

/// The element of `array` that is nearest to `index`; 0 if there is none.
fn clamp_to_element(index: i64, array: Node<'_>) -> usize {
    from_start(index, array).clamp(0, array.count().saturating_sub(1) as i64) as usize
}

fn arity(command: Command) -> CommandError {
    CommandError::Arity(command.spec().name)
}
