//! Gives a source's writes to JSON documents and Bloom filters the effect that they have had there.
//!
//! The modules replicate their commands as the client has sent them. What those do depends on the kind of server, its version
//! and its settings.

use std::collections::BTreeMap;

use ringfort_json::internal::PathOptions;
use ringfort_resp::Command;
use ringfort_resp::commands::is_option;
use serde::{Deserialize, Serialize};

use super::{Action, Write};

/// What the meaning of a source's module commands depends on. The default is Redis 8 with its default settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceModules {
    pub is_valkey: bool,
    /// Whether JSON.DEL keeps a root that it has emptied.
    keeps_empty_root: bool,
    /// The values of [`Self::BLOOM_SETTINGS`], if the source shows them.
    pub bloom_defaults: Option<[String; 3]>,
}

impl SourceModules {
    /// Redis's settings for the error rate, the capacity and the expansion of a new filter.
    pub const BLOOM_SETTINGS: [&str; 3] = ["bf-error-rate", "bf-initial-size", "bf-expansion-factor"];

    /// Describes a Redis or Valkey of a version such as `7.4.2`.
    pub fn new(is_valkey: bool, version: &str) -> Self {
        let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        Self {
            is_valkey,
            keeps_empty_root: is_valkey || major.is_some_and(|major| major < 8),
            bloom_defaults: None,
        }
    }

    /// Rewrites the actions of one command, if it is a module's.
    pub fn translate(&self, actions: &mut Vec<Action>) {
        let [Action::Write(write)] = &mut actions[..] else { return };
        match write.spec.command {
            // Even BF.ADD must not pass: after a skipped filter it would create one that lacks the earlier items.
            command if command.is_bloom() && self.is_valkey => {
                let what =
                    format!("{} for Valkey's Bloom filters (module type 'bloomfltr')", write.describe());
                *actions = vec![Action::Unsupported(what)];
            }
            command if command.is_bloom() => self.add_defaults(write),
            Command::JsonMSet => {
                write.args.iter_mut().skip(2).step_by(3).for_each(|path| self.mark(path));
                *actions = divide_by_key(write);
            }
            // Valkey replaces the key, and so drops its expiry.
            Command::JsonSet if self.is_valkey && replaces_root(&write.args) => {
                let persist = write.replaced(Command::Persist, &[&write.args[1]]);
                actions.push(Action::Write(persist));
            }
            // The only argument after the key is the string.
            Command::JsonStrAppend if write.args.len() == 3 => {}
            command if command.is_json() => {
                write.args.get_mut(2).into_iter().for_each(|path| self.mark(path))
            }
            _ => {}
        }
    }

    fn mark(&self, path: &mut Vec<u8>) {
        *path = PathOptions { has_redis_meaning: true, keeps_empty_root: self.keeps_empty_root }.mark(path);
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

fn replaces_root(set: &[Vec<u8>]) -> bool {
    matches!(set.get(2).map(Vec::as_slice), Some(b"." | b"$"))
        && !set.iter().skip(4).any(|word| is_option(word, "nx"))
}

/// Divides a JSON.MSET so that it needs no transaction. The parts of one key stay together, because all their paths are matched
/// before the first is written.
fn divide_by_key(write: &Write) -> Vec<Action> {
    let mut by_key: BTreeMap<&[u8], Vec<&[u8]>> = BTreeMap::new();
    for part in write.args[1..].chunks(3) {
        by_key.entry(&part[0]).or_default().extend(part.iter().map(Vec::as_slice));
    }
    by_key.values().map(|args| Action::Write(write.replaced(Command::JsonMSet, args))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::rewrite::tests::actions;
    use super::*;

    /// `@` stands for the mark of a path.
    fn check(source: &SourceModules, table: &str) {
        let word = |word: &str| {
            let mut bytes = Vec::from(word.trim_start_matches('@'));
            if word.starts_with('@') {
                source.mark(&mut bytes);
            }
            bytes
        };
        for (sent, expected) in table.lines().filter_map(|line| line.split_once(" -> ")) {
            let mut all = actions(sent).unwrap();
            source.translate(&mut all);
            let words = all.into_iter().flat_map(|action| match action {
                Action::Write(write) => write.args,
                _ => vec![word("unsupported")],
            });
            let expected: Vec<_> = expected.replace(';', "").split(' ').map(word).collect();
            assert_eq!(words.collect::<Vec<_>>(), expected, "{sent}");
        }
    }

    #[test]
    fn writes_of_redis_get_its_defaults_and_its_paths() {
        let bloom_defaults = Some(["0.1", "5", "3"].map(str::to_owned));
        let table = "
            BF.ADD k a -> bf.insert k error 0.1 capacity 5 expansion 3 items a
            BF.INSERT k CAPACITY 9 ITEMS a -> bf.insert k error 0.1 capacity 5 expansion 3 CAPACITY 9 ITEMS a
            BF.RESERVE k 0.2 9 -> bf.reserve k 0.2 9 expansion 3
            BF.RESERVE k 0.2 9 NONSCALING -> bf.reserve k 0.2 9 NONSCALING
            JSON.SET k $ 1 -> json.set k @$ 1
            JSON.DEL k -> json.del k
            JSON.STRAPPEND k text -> json.strappend k text
            JSON.MSET a x 1 b y 2 a z 3 -> json.mset a @x 1 a @z 3; json.mset b @y 2";
        check(&SourceModules { bloom_defaults, ..SourceModules::default() }, table);
        assert_eq!(
            ["7.4.2", "8.0.0"].map(|version| SourceModules::new(false, version).keeps_empty_root),
            [true, false]
        );
    }

    #[test]
    fn valkey_replaces_a_root_and_has_other_filters() {
        let table = "
            JSON.SET k . 1 -> json.set k . 1; persist k
            JSON.SET k .a 1 -> json.set k @.a 1
            BF.ADD k a -> unsupported";
        check(&SourceModules::new(true, "9.0.0"), table);
    }
}
