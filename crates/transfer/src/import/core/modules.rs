//! Gives a source's writes to JSON documents and Bloom filters the effect that they have had there.
//!
//! The modules replicate their commands as the client has sent them. What those do depends on the kind of server, its version
//! and its settings. A write whose effect is not certain is refused.

mod json;
#[cfg(test)]
mod tests;

use ringfort_ordered::OrderedMap;
use ringfort_resp::Command;
use ringfort_resp::commands::is_option;
use serde::{Deserialize, Serialize};

use super::rewrite::describe;
use super::{Action, Write};

/// The modules of Redis 8.0, which deletes an emptied root and limits a filter's error rate.
const REDIS_8: u32 = 80000;
/// That limit, which Ringfort has too.
const BLOOM_ERROR_MAX: f64 = 0.25;

/// What the meaning of a source's module commands depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceModules {
    /// Whether the source is Valkey.
    pub is_valkey: bool,
    /// Whether JSON.DEL is known to keep a root that it has emptied.
    keeps_empty_root: bool,
    #[serde(default)]
    maker: Maker,
    /// The values of [`Self::BLOOM_SETTINGS`], if the source shows them.
    pub bloom_defaults: Option<[String; 3]>,
}

/// Whose modules a source has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Maker {
    /// Valkey's on a Valkey, and otherwise any version of Redis's.
    #[default]
    Server,
    /// Redis's of this version, such as 20803 for 2.8.3.
    Redis(u32),
    /// Nothing tells which server the source is.
    Unknown,
}

/// A write that cannot be translated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The command and its key, fit for printing.
    pub write: String,
    /// Why the write cannot be imported.
    pub cause: Cause,
}

/// Why a write cannot be translated. The text continues [`Refusal::write`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Cause {
    /// Only the write is in the way: a copy of its key would cross.
    #[error("may have had another result on its source")]
    OtherMeaning,
    /// The write has a number that would lose digits.
    #[error("has a number with more digits than a 64-bit integer or a double keeps: store it as a string")]
    LongNumber,
}

impl SourceModules {
    /// Redis's settings for the error rate, the capacity and the expansion of a new filter.
    pub const BLOOM_SETTINGS: [&str; 3] = ["bf-error-rate", "bf-initial-size", "bf-expansion-factor"];

    /// Describes a Redis or Valkey of a version such as `7.4.2`, with the modules that come with it. The version of an
    /// unknown server is empty.
    pub fn new(is_valkey: bool, version: &str) -> Self {
        let mut numbers = version.split('.').map(|number| number.parse::<u8>().ok().map(u32::from));
        match (numbers.next().flatten(), numbers.next().flatten()) {
            _ if is_valkey => Self { is_valkey, keeps_empty_root: true, ..Self::default() },
            (Some(major @ 8..), minor) => {
                Self::default().with_redis_modules(10000 * major + 100 * minor.unwrap_or(0))
            }
            (Some(7), _) => Self::default().with_redis_modules(json::KNOWN_FILTERS),
            (Some(_), _) => Self::default().with_redis_modules(0),
            (None, _) => Self { maker: Maker::Unknown, ..Self::default() },
        }
    }

    /// Notes the version that the source reports for Redis's modules.
    #[must_use]
    pub(crate) fn with_redis_modules(self, version: u32) -> Self {
        Self { maker: Maker::Redis(version), keeps_empty_root: version < REDIS_8, ..self }
    }

    /// Rewrites the actions of one command, if the command is a module's.
    ///
    /// A refused write becomes the deletion of its key, so that an import that goes on keeps no outdated value.
    pub(crate) fn translate(&self, actions: &mut Vec<Action>) -> Vec<Refusal> {
        let is_of_module =
            |action: &mut Action| matches!(action, Action::Write(write) if write.spec.command.is_of_module());
        let Some(Action::Write(write)) = actions.pop_if(is_of_module) else { return Vec::new() };
        // Even BF.ADD must not pass: after a skipped filter it would create one that lacks the earlier items.
        if write.spec.command.is_bloom() && self.is_valkey {
            let what = format!("{} for Valkey's Bloom filters (module type 'bloomfltr')", write.describe());
            actions.push(Action::Unsupported(what));
            return Vec::new();
        }
        let (name, mut refusals) = (write.spec.name, Vec::new());
        for write in divide_by_key(write) {
            let deletion = write.replaced(Command::Del, &[&write.args[1]]);
            let translated = if write.spec.command.is_bloom() {
                self.translate_bloom(write)
            } else {
                json::Translator::new(self).translate(write)
            };
            match translated {
                Ok(writes) => actions.extend(writes.into_iter().map(Action::Write)),
                Err(cause) => {
                    refusals
                        .push(Refusal { write: describe(name.as_bytes(), deletion.keys().next()), cause });
                    actions.push(Action::Write(deletion));
                }
            }
        }
        refusals
    }

    /// Whether the source may have Redis's modules of a version before this one.
    fn may_be_before(&self, version: u32) -> bool {
        match self.maker {
            Maker::Server => !self.is_valkey,
            Maker::Redis(known) => known < version,
            Maker::Unknown => true,
        }
    }

    fn translate_bloom(&self, mut write: Write) -> Result<Vec<Write>, Cause> {
        let error_rate = match (write.spec.command, &write.args[2..]) {
            (Command::BfReserve, args) => args.first(),
            (Command::BfInsert, args) => {
                let options = args.iter().take_while(|word| !is_option(word, "items"));
                options.skip_while(|word| !is_option(word, "error")).nth(1)
            }
            _ => None,
        };
        let error_rate = error_rate.and_then(|text| str::from_utf8(text).ok()?.parse::<f64>().ok());
        if error_rate > Some(BLOOM_ERROR_MAX) && self.may_be_before(REDIS_8) {
            return Err(Cause::OtherMeaning);
        }
        self.add_defaults(&mut write);
        Ok(vec![write])
    }

    fn add_defaults(&self, write: &mut Write) {
        // Redis also sends a BF.ADD that has failed on a full filter. INSERT reports that only inside its array.
        if matches!(write.spec.command, Command::BfAdd | Command::BfMAdd) {
            write.spec = Command::BfInsert.spec();
            write.args[0] = write.spec.name.into();
            write.args.insert(2, b"items".to_vec());
        }
        let Some([error, capacity, expansion]) = &self.bloom_defaults else { return };
        let sets_expansion = |word: &Vec<u8>| is_option(word, "expansion") || is_option(word, "nonscaling");
        match write.spec.command {
            // The command's own options come later, and so override the defaults.
            Command::BfInsert => {
                let defaults: [&str; 6] = ["error", error, "capacity", capacity, "expansion", expansion];
                write.args.splice(2..2, defaults.map(Vec::from));
            }
            Command::BfReserve if !write.args.iter().skip(4).any(sets_expansion) => {
                write.args.truncate(4);
                write.args.extend(["expansion", expansion.as_str()].map(Vec::from));
            }
            _ => {}
        }
    }
}

/// Divides a JSON.MSET so that it needs no transaction. The parts of one key stay together, because all their paths are matched
/// before the first is written.
fn divide_by_key(write: Write) -> Vec<Write> {
    if write.spec.command != Command::JsonMSet {
        return vec![write];
    }
    let mut by_key: OrderedMap<&[u8], Vec<&[u8]>> = OrderedMap::new();
    for part in write.args[1..].chunks(3) {
        by_key.entry(&part[0]).or_default().extend(part.iter().map(Vec::as_slice));
    }
    by_key.values().map(|args| write.replaced(Command::JsonMSet, args)).collect()
}
