//! Translates a source's write to one JSON document.
//!
//! Each path is marked with the source's [`Meaning`], by which the store follows or refuses all that depends on the document.
//! What depends only on the command's words is decided here.

use ringfort_json::{Error, Meaning, Path, PathOptions, Syntax, at_once, for_long_numbers};
use ringfort_ordered::sort;
use ringfort_resp::commands::is_option;
use ringfort_resp::{Command, parse_i64};

use super::{Cause, Maker, SourceModules};
use crate::import::core::Write;

/// The versions of RedisJSON from which its filters are known, it decodes the escapes in a name, and it has [`Meaning::Redis`].
pub(super) const KNOWN_FILTERS: u32 = 20400;
const DECODED_NAMES: u32 = 80600;
const CURRENT: u32 = 80800;

/// Translates for one source.
pub(super) struct Translator<'a> {
    source: &'a SourceModules,
    options: PathOptions,
}

impl<'a> Translator<'a> {
    pub(super) fn new(source: &'a SourceModules) -> Self {
        let meaning = match source.maker {
            Maker::Unknown => Meaning::Unknown,
            Maker::Server if source.is_valkey => Meaning::Valkey,
            _ if source.may_be_before(CURRENT) => Meaning::OlderRedis,
            _ => Meaning::Redis,
        };
        Self { source, options: PathOptions { meaning, keeps_empty_root: source.keeps_empty_root } }
    }

    /// Returns the writes that have the effect of `write`, which names only one key.
    pub(super) fn translate(&self, mut write: Write) -> Result<Vec<Write>, Cause> {
        match (write.spec.command, write.args.len()) {
            (Command::JsonMSet, _) => return self.translate_parts(write),
            // An omitted path could carry no mark.
            (_, 2) | (Command::JsonStrAppend, 3) => write.args.insert(2, b".".to_vec()),
            _ => {}
        }
        if self.may_be_valkey() {
            self.follow_valkey(&mut write)?;
        }
        // Valkey replaces the key, and so drops its expiry.
        if self.options.meaning == Meaning::Valkey && replaces_root(&write) {
            let persist = write.replaced(Command::Persist, &[&write.args[1]]);
            return Ok(vec![write, persist]);
        }
        self.mark(&mut write.args[2])?;
        Ok(vec![write])
    }

    /// Translates a JSON.MSET. Redis matches all its paths before the first write, and Valkey each in its turn.
    fn translate_parts(&self, mut write: Write) -> Result<Vec<Write>, Cause> {
        let paths: Vec<&Vec<u8>> = write.args.iter().skip(2).step_by(3).collect();
        let is_known = match self.options.meaning {
            _ if paths.len() == 1 => true,
            // The first of two values for a new member wins there.
            Meaning::OlderRedis => sort::distinct(&paths).len() == paths.len(),
            // Some versions lose the parts that follow a new root.
            Meaning::Valkey => !paths.iter().any(|path| is_root(path)),
            meaning => meaning == Meaning::Redis,
        };
        if !is_known {
            return Err(Cause::OtherMeaning);
        }
        if !self.may_be_valkey() {
            write.args.iter_mut().skip(2).step_by(3).try_for_each(|path| self.mark(path))?;
            return Ok(vec![write]);
        }
        let mut writes = Vec::new();
        for [key, path, value] in write.args[1..].as_chunks().0 {
            writes.extend(self.translate(write.replaced(Command::JsonSet, &[key, path, value]))?);
        }
        Ok(writes)
    }

    /// Checks the arguments after the path, and gives them the effect that they have on Valkey.
    fn follow_valkey(&self, write: &mut Write) -> Result<(), Cause> {
        let is_certain = self.options.meaning == Meaning::Valkey;
        let is_negative = |index: &[u8]| parse_i64(index).is_some_and(|index| index < 0);
        match (write.spec.command, &mut write.args[3..]) {
            (Command::JsonNumMultBy, _) if !is_certain => Err(Cause::OtherMeaning),
            // Valkey rounds an operand too.
            (Command::JsonNumIncrBy | Command::JsonNumMultBy, _) => Ok(()),
            (Command::JsonArrTrim, [start, stop]) if is_negative(start) || is_negative(stop) => {
                // Valkey counts nothing from the end: such a stop lies before any start, and such a start is 0.
                if is_negative(stop) {
                    *start = b"1".to_vec();
                    *stop = b"0".to_vec();
                } else {
                    *start = b"0".to_vec();
                }
                if is_certain { Ok(()) } else { Err(Cause::OtherMeaning) }
            }
            (Command::JsonMerge, [patch]) if may_have_nested_null(patch) => Err(Cause::OtherMeaning),
            (_, values) if values.iter().any(|value| has_long_number(value)) => Err(Cause::LongNumber),
            _ => Ok(()),
        }
    }

    fn mark(&self, path: &mut Vec<u8>) -> Result<(), Cause> {
        let may_be_misread = self.source.may_be_before(DECODED_NAMES) && path.contains(&b'\\')
            || self.source.may_be_before(KNOWN_FILTERS) && path.contains(&b'?');
        let marked = self.options.mark(path);
        if may_be_misread || Path::parse(&marked, Syntax::Extended).is_err() {
            return Err(Cause::OtherMeaning);
        }
        *path = marked;
        Ok(())
    }

    fn may_be_valkey(&self) -> bool {
        matches!(self.options.meaning, Meaning::Valkey | Meaning::Unknown)
    }
}

fn is_root(path: &[u8]) -> bool {
    matches!(path, b"." | b"$")
}

fn replaces_root(write: &Write) -> bool {
    write.spec.command == Command::JsonSet
        && is_root(&write.args[2])
        && !write.args.iter().skip(4).any(|word| is_option(word, "nx"))
}

/// Whether a patch may have a `null` that is no member of its outermost object. Valkey stores some of those.
fn may_have_nested_null(patch: &[u8]) -> bool {
    patch.windows(4).any(|word| word == b"null") && patch.iter().filter(|byte| **byte == b'{').count() != 1
}

fn has_long_number(text: &[u8]) -> bool {
    at_once(async |budget| for_long_numbers(text, budget, |_| Err(Error::LongNumber)).await).is_err()
}
