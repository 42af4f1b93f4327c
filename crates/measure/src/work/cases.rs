//! Parses `crates/measure/work/cases.txt`, whose header explains the notation.

use super::data::{Data, Setup, TAG, short_element};
use super::replica::{Replica, encode, spec_of};
use ringfort_ordered::OrderedSet;
use ringfort_resp::{Command, CommandSpec, level};

/// A script that runs the command in ARGV, and returns its error if it fails.
const SCRIPT: &str =
    "local reply = redis.pcall(unpack(ARGV)) return type(reply) == 'table' and reply.err and reply or 0";

/// One command, with placeholders for the data.
#[derive(Debug)]
pub(super) struct Case {
    pub(super) line: &'static str,
    pub(super) spec: &'static CommandSpec,
    #[cfg_attr(not(test), expect(dead_code, reason = "only the tests check replies"))]
    pub(super) may_be_refused: bool,
    is_direct: bool,
    args: Vec<&'static str>,
}

/// A case whose placeholders are filled in for one shape of data.
#[derive(Debug)]
pub(super) struct Prepared {
    /// The commands that create its keys.
    pub(super) setup: Vec<Setup>,
    /// The names of the keys that `setup` creates, without the members of numbered families such as `key:1`.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the tests read beside a case"))]
    pub(super) keys: Vec<String>,
    /// The encoded command: the case itself, or a script that sends it.
    pub(super) command: Vec<u8>,
    pub(super) is_direct: bool,
    /// The highest feature level at which the case can run.
    pub(super) level_max: u16,
}

impl Case {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let lines = include_str!("../../work/cases.txt").lines();
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(Self::parse)
    }

    pub(super) fn parse(line: &'static str) -> Self {
        let (marks, command) = line.split_at(line.len() - line.trim_start_matches(['>', '!', ' ']).len());
        let mut words = command.split(' ');
        let spec = spec_of(words.next().unwrap_or_default());
        Self {
            line,
            spec,
            may_be_refused: marks.contains('!'),
            is_direct: marks.contains('>'),
            args: words.collect(),
        }
    }

    /// The lowest feature level that has the case's types.
    pub(super) fn level_min(&self) -> u16 {
        let is_newer = ["json.", "bf.", "@document", "@filter"].iter().any(|part| self.line.contains(part));
        if is_newer { 9 } else { level::FIRST }
    }

    pub(super) fn prepare(&self, data: &mut Data) -> Prepared {
        // The keys `key:1`, `key:2` and so on are created together.
        let names = self.args.iter().filter_map(|arg| arg.strip_prefix(['@', '+']));
        let names: OrderedSet<_> = names.filter_map(|name| name.split_inclusive(':').next()).collect();
        let setup: Vec<_> = names.iter().map(|name| data.setup(name)).collect();
        let keys = names.iter().map(|name| format!("{TAG}{name}")).collect();
        let words = self.words(data, &setup);
        let command = match self.is_direct {
            true => encode(self.spec.command, &words[1..]),
            false => encode(Command::Eval, [SCRIPT, "1", TAG].map(Vec::from).iter().chain(&words)),
        };
        // From level 11 on, only a script that may cross slots or is in an unsharded database reads all keys. It is charged alike.
        let reads_all_keys = matches!(self.spec.command, Command::DbSize | Command::Keys | Command::Scan);
        let level_max = if reads_all_keys { 10 } else { level::NEWEST };
        Prepared { setup, keys, command, is_direct: self.is_direct, level_max }
    }

    /// Expands the case into the command's name and arguments.
    fn words(&self, data: &Data, setup: &[Setup]) -> Vec<Vec<u8>> {
        let mut words: Vec<Vec<u8>> = self.spec.name.split('|').map(Vec::from).collect();
        let mut args = self.args.iter().copied();
        while let Some(arg) = args.next() {
            match arg {
                "(" => {
                    let group: Vec<_> = args.by_ref().take_while(|arg| *arg != ")").collect();
                    for n in 1..=data.scale.many_arguments {
                        words.extend(group.iter().map(|arg| expand(arg, n, data)));
                    }
                }
                "$dump" => {
                    let key = words.pop().expect("a key stands before $dump");
                    words.push(Replica::with(level::NEWEST, setup).dump(&key));
                }
                _ if arg.starts_with('+') && arg.ends_with(':') => {}
                _ => words.push(expand(arg, 0, data)),
            }
        }
        words
    }
}

/// Replaces the placeholders of one word; `n` counts the repetitions of its group.
fn expand(word: &str, n: usize, data: &Data) -> Vec<u8> {
    let placeholders: [(&str, &dyn Fn() -> String); 9] = [
        ("@", &|| TAG.to_owned()),
        ("$current", &|| "@".to_owned()),
        ("$first", &|| data.element(1)),
        ("$last", &|| data.element(data.len())),
        ("$absent", &|| data.element(0)),
        ("$backtrack", &|| format!("*{}x", "e".repeat(20))),
        ("$count", &|| data.scale.many_arguments.to_string()),
        ("$each", &|| short_element(n)),
        ("$n", &|| n.to_string()),
    ];
    let mut word = word.to_owned();
    for (name, value) in placeholders {
        if word.contains(name) {
            word = word.replace(name, &value());
        }
    }
    word.into_bytes()
}
