//! [`CommandSpec`], one row of the command table, and the `const` builder methods that the table uses to write its
//! rows.

use core::iter::{Chain, StepBy};
use core::ops::Range;

use super::Command;
use super::errors::{unknown_subcommand_error, wrong_arity_error};
use super::keyword::{Keyword, is_option, sort_target};
use crate::decimal::parse_i64;

/// Longest option of MSETEX that is copied into the parts of a split command. Any valid number is shorter.
const SPLIT_OPTION_BYTES_MAX: usize = 32;
/// Longest path of JSON.MGET that is copied into each part. With a longer one, the documents travel to one partition.
const SPLIT_PATH_BYTES_MAX: usize = 1024;

/// Where a command is executed, which determines how it is routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The client's session answers the command itself (PING, HELLO, CLIENT, COMMAND, ...).
    Connection,
    /// One partition executes the command. If its keys are in several slots, only a proxy can execute it, as a
    /// distributed transaction.
    Slot,
    /// The command may be split by partition, and the replies joined (MGET, MSET, DEL, UNLINK, EXISTS, TOUCH).
    Split,
    /// Every partition executes the command, and the replies are joined, for example summed (DBSIZE) or concatenated
    /// (KEYS).
    AllPartitions,
    /// The command goes to the partition of the slot that its cursor names (SCAN).
    Cursor,
}

/// The positions of a command's keys among its arguments. Index 0 is the command's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keys {
    /// Index of the first key, or 0 if no key has a fixed position.
    pub first: u16,
    /// Index of the last key. A negative index counts from the end, so -1 is the last argument.
    pub last: i16,
    /// Distance from one key to the next.
    pub step: u16,
    /// Index of the `numkeys` argument, which says how many keys follow it, or 0 if the command has none.
    ///
    /// With such an argument, the other fields are 0 as in Redis, or describe the one destination key before it.
    pub count: u16,
}

/// The indexes of a command's keys, ascending: first those at fixed positions, then those found from other arguments.
pub type KeyIndexes = Chain<StepBy<Range<usize>>, Range<usize>>;

impl Keys {
    /// The positions for a command without keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, count: 0 };

    /// Returns the ascending indexes of the keys at fixed positions, for `argc` arguments including the name. Every
    /// index is below `argc`.
    #[inline]
    fn indexes(self, argc: usize) -> StepBy<Range<usize>> {
        let from_end = if self.last < 0 { argc } else { 0 };
        let end = if self.first == 0 { 0 } else { from_end.saturating_add_signed(self.last.into()) + 1 };
        (usize::from(self.first)..argc.min(end)).step_by(usize::from(self.step.max(1)))
    }

    /// Returns the indexes of the arguments that the `numkeys` argument counts, `step` for each key. The range is empty
    /// if `numkeys` is not a valid count, or exceeds the remaining arguments.
    fn counted<'a>(self, step: usize, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> Range<usize> {
        let first = usize::from(self.count) + 1;
        let count = if first <= argc { parse_i64(arg(first - 1)) } else { None };
        let end = count.and_then(|count| first.checked_add(usize::try_from(count).ok()?.checked_mul(step)?));
        first..end.filter(|end| *end <= argc).unwrap_or(first)
    }
}

/// The description of one command, or of one subcommand of a *container* such as CLIENT, CONFIG or OBJECT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandSpec {
    /// The command's number. A subcommand has the number of its container.
    pub command: Command,
    /// The name in lower case. A subcommand has its full name, such as `client|list`.
    pub name: &'static str,
    /// The number of arguments, including the command's name and any subcommand's name. As in Redis, -N means at least
    /// N.
    pub arity: i16,
    /// Where the command is executed.
    pub scope: Scope,
    /// Whether the command may change the keyspace, that is, whether it has the `write` flag.
    pub is_write: bool,
    /// Whether the command has the `blocking` flag.
    pub is_blocking: bool,
    /// Whether the command has the `noscript` flag, which forbids it in scripts.
    pub is_noscript: bool,
    is_denyoom: bool,
    /// Redis's command flags, as COMMAND shows them.
    pub flags: &'static [&'static str],
    /// The positions of the command's keys.
    pub keys: Keys,
    /// The subcommands of a container, ordered by name; empty for every other command.
    pub subcommands: &'static [Self],
    /// The feature level that introduced the command. A cluster at a lower level refuses it. This matters for commands
    /// that a partition executes.
    pub feature_level: u16,
    /// Redis's ACL categories without `@`, except those that the flags imply.
    pub(super) acl: &'static [&'static str],
    /// Redis's tips for clients and proxies.
    pub(super) tips: &'static [&'static str],
    /// The flags of each of Redis's key specifications, which say how the command uses its keys.
    ///
    /// A single entry covers all positions in `keys`. With several entries, each covers one key, in order, and the last
    /// also covers all remaining keys.
    pub(super) key_flags: &'static [&'static [&'static str]],
    /// The `notes` field of Redis's key specification.
    pub(super) key_notes: Option<&'static str>,
    /// Key specifications of the type `unknown`, which COMMAND INFO lists after the others.
    pub(super) hidden_keys: &'static [HiddenKeys],
    /// The keyword that introduces further keys, if the command has one.
    pub(super) keyword: Option<Keyword>,
    pub(super) docs: Docs,
}

/// Keys whose positions a key specification cannot describe, such as those that SORT's patterns refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HiddenKeys {
    pub(super) notes: &'static str,
    pub(super) flags: &'static [&'static str],
}

/// The fields of COMMAND DOCS, with Redis's texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Docs {
    pub(super) summary: &'static str,
    /// The Redis version that introduced the command. For RINGFORT and the commands on locks it is a Ringfort version, and
    /// for DELIFEQ a Valkey version.
    pub(super) since: &'static str,
    pub(super) group: &'static str,
    pub(super) complexity: &'static str,
    /// The version that deprecated the command, and its replacement.
    pub(super) deprecated: Option<(&'static str, &'static str)>,
    /// Pairs of a version and what it changed.
    pub(super) history: &'static [(&'static str, &'static str)],
    /// The arguments, in the notation of [`super::arguments`].
    pub(super) arguments: &'static str,
}

/// Creates a row without flags, keys or documentation. The builder methods of [`CommandSpec`] add them.
pub(super) const fn row(command: Command, name: &'static str, arity: i16, scope: Scope) -> CommandSpec {
    CommandSpec {
        command,
        name,
        arity,
        scope,
        is_write: false,
        is_blocking: false,
        is_noscript: false,
        is_denyoom: false,
        flags: &[],
        keys: Keys::NONE,
        subcommands: &[],
        feature_level: 1,
        acl: &[],
        tips: &[],
        key_flags: &[],
        key_notes: None,
        hidden_keys: &[],
        keyword: None,
        docs: Docs {
            summary: "",
            since: "",
            group: "",
            complexity: "",
            deprecated: None,
            history: &[],
            arguments: "",
        },
    }
}

impl CommandSpec {
    /// Sets Redis's command flags, and derives the boolean fields from them.
    pub(super) const fn flags(mut self, flags: &'static [&'static str]) -> Self {
        self.flags = flags;
        let mut i = 0;
        while i < flags.len() {
            self.is_write |= matches!(flags[i].as_bytes(), b"write");
            self.is_blocking |= matches!(flags[i].as_bytes(), b"blocking");
            self.is_noscript |= matches!(flags[i].as_bytes(), b"noscript");
            self.is_denyoom |= matches!(flags[i].as_bytes(), b"denyoom");
            i += 1;
        }
        self
    }

    pub(super) const fn acl(mut self, categories: &'static [&'static str]) -> Self {
        self.acl = categories;
        self
    }

    pub(super) const fn tips(mut self, tips: &'static [&'static str]) -> Self {
        self.tips = tips;
        self
    }

    /// Declares the first argument to be the only key.
    pub(super) const fn key(self, flags: &'static [&'static [&'static str]; 1]) -> Self {
        self.keys_at(1, 1, 1, flags)
    }

    /// Declares keys at fixed positions. The arguments mean the same as the fields of [`Keys`].
    pub(super) const fn keys_at(
        mut self,
        first: u16,
        last: i16,
        step: u16,
        flags: &'static [&'static [&'static str]],
    ) -> Self {
        self.keys = Keys { first, last, step, count: 0 };
        self.key_flags = flags;
        self
    }

    /// Declares that argument `count` says how many keys follow it, as in SINTERCARD.
    pub(super) const fn counted_keys(
        mut self,
        count: u16,
        flags: &'static [&'static [&'static str]; 1],
    ) -> Self {
        self.keys = Keys { count, ..Keys::NONE };
        self.key_flags = flags;
        self
    }

    /// Declares a destination key as the first argument, followed by a count and that many keys, as in ZUNIONSTORE.
    pub(super) const fn target_and_counted_keys(
        mut self,
        flags: &'static [&'static [&'static str]; 2],
    ) -> Self {
        self.keys = Keys { first: 1, last: 1, step: 1, count: 2 };
        self.key_flags = flags;
        self
    }

    pub(super) const fn hidden_keys(mut self, keys: &'static [HiddenKeys]) -> Self {
        self.hidden_keys = keys;
        self
    }

    pub(super) const fn keyword(mut self, keyword: Keyword) -> Self {
        self.keyword = Some(keyword);
        self
    }

    /// Sets the feature level that introduced the command.
    pub(super) const fn level(mut self, level: u16) -> Self {
        self.feature_level = level;
        self
    }

    pub(super) const fn key_notes(mut self, notes: &'static str) -> Self {
        self.key_notes = Some(notes);
        self
    }

    pub(super) const fn about(
        mut self,
        group: &'static str,
        since: &'static str,
        summary: &'static str,
    ) -> Self {
        self.docs.group = group;
        self.docs.since = since;
        self.docs.summary = summary;
        self
    }

    pub(super) const fn complexity(mut self, complexity: &'static str) -> Self {
        self.docs.complexity = complexity;
        self
    }

    pub(super) const fn deprecated(mut self, since: &'static str, replaced_by: &'static str) -> Self {
        self.docs.deprecated = Some((since, replaced_by));
        self
    }

    pub(super) const fn history(mut self, history: &'static [(&'static str, &'static str)]) -> Self {
        self.docs.history = history;
        self
    }

    pub(super) const fn arguments(mut self, arguments: &'static str) -> Self {
        self.docs.arguments = arguments;
        self
    }

    pub(super) const fn subcommands(mut self, subcommands: &'static [Self]) -> Self {
        self.subcommands = subcommands;
        self
    }

    /// Whether the command has the `denyoom` flag, and so is refused when memory is full.
    pub fn may_need_memory(&self) -> bool {
        self.is_denyoom
    }

    /// Whether any of the command's arguments can be a key.
    pub fn has_keys(&self) -> bool {
        self.keys != Keys::NONE || self.keyword.is_some()
    }

    /// Returns the read-only command that does the same when no destination is given, such as SORT_RO for SORT.
    #[inline]
    pub fn without_destination(&self) -> Option<Command> {
        match self.command {
            Command::Sort => Some(Command::SortRo),
            Command::GeoRadius => Some(Command::GeoRadiusRo),
            Command::GeoRadiusByMember => Some(Command::GeoRadiusByMemberRo),
            _ => None,
        }
    }

    /// Whether `argc` arguments (the name included) fit the arity.
    pub fn is_arity_ok(&self, argc: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        if self.arity >= 0 { argc == arity } else { argc >= arity }
    }

    /// Returns this row's index in [`rows`](super::rows). An internal command gets the index of the client command that
    /// it serves.
    #[inline]
    pub fn row(&self) -> usize {
        // If argument 1 is a key, it is not a subcommand's name, so no search among subcommands is needed.
        match self.keys.first {
            1 => match super::FIRST_ROWS.get(usize::from(super::ROWS[self.command as usize])) {
                Some(row) => usize::from(*row),
                None => self.searched_row(),
            },
            _ => self.searched_row(),
        }
    }

    #[inline(never)]
    fn searched_row(&self) -> usize {
        // Internal commands are not in `SPECS`, so map each to a client command first.
        let listed = match self.command {
            Command::PutBack => Command::LPush,
            Command::SlotCount | Command::SlotKeys => Command::Cluster,
            Command::Renew | Command::Announce | Command::Order | Command::RunShared => Command::Exec,
            Command::SortElements | Command::SortStore => Command::Sort,
            Command::Seal | Command::Unseal => Command::Ringfort,
            Command::Keyspace => Command::Info,
            Command::Unchanged => Command::Exists,
            Command::ImportPlace => Command::Ringfort,
            Command::ExpireDue => Command::Exec,
            Command::Follow => Command::Ringfort,
            Command::FunctionKeep | Command::FunctionStats => Command::Function,
            command if command.is_about_scripts() => Command::Script,
            command if (Command::Hold..=Command::Put).contains(&command) => Command::Exec,
            command => command,
        };
        let container = usize::from(super::ROWS[listed as usize]);
        let subcommands = super::SPECS[container].subcommands;
        let place = subcommands.iter().position(|sub| sub.name == self.name).map_or(0, |i| i + 1);
        usize::from(super::FIRST_ROWS[container]) + place
    }

    /// Returns the indexes of the command's keys at fixed positions. See [`Keys::indexes`].
    pub fn keys(&self, argc: usize) -> StepBy<Range<usize>> {
        self.keys.indexes(argc)
    }

    /// Returns the ascending indexes of all of the command's keys, for `argc` arguments including the name.
    ///
    /// `arg` returns an argument by its index. Every returned index is below `argc`.
    #[inline]
    pub fn keys_among<'a>(&self, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> KeyIndexes {
        self.keys(argc).chain(match self.command {
            Command::Sort => sort_target(argc, arg),
            _ if self.keys.count != 0 => return self.counted_keys_among(argc, arg),
            _ => self.keyword.map_or(0..0, |keyword| keyword.keys(argc, arg)),
        })
    }

    /// Like [`CommandSpec::keys_among`], for a command with a `numkeys` argument.
    fn counted_keys_among<'a>(&self, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> KeyIndexes {
        match self.counted_step() {
            1 => self.keys(argc).chain(self.keys.counted(1, argc, arg)),
            step => self.keys.counted(step, argc, arg).step_by(step).chain(0..0),
        }
    }

    /// Returns the distance between the keys that follow `numkeys`. In MSETEX, each key is followed by its value.
    pub(super) fn counted_step(&self) -> usize {
        if self.command == Command::MSetEx { 2 } else { 1 }
    }

    /// Whether a proxy may split the command by partition, given `argc` arguments including the name. `arg` returns an
    /// argument by its index.
    ///
    /// MSETEX cannot be split with NX or XX, which must hold for all keys at once. Each part gets a copy of the options,
    /// so they may also be no longer than one expiry. For the same reason, JSON.MGET needs a short path.
    pub fn can_split<'a>(&self, argc: usize, arg: impl Fn(usize) -> &'a [u8]) -> bool {
        if self.command != Command::MSetEx {
            return self.scope == Scope::Split
                && (self.command != Command::JsonMGet
                    || argc > 2 && arg(argc - 1).len() <= SPLIT_PATH_BYTES_MAX);
        }
        let pairs = self.keys.counted(self.counted_step(), argc, &arg);
        let can_copy = |option: &[u8]| {
            option.len() <= SPLIT_OPTION_BYTES_MAX && !is_option(option, "nx") && !is_option(option, "xx")
        };
        !pairs.is_empty() && argc - pairs.end <= 2 && (pairs.end..argc).all(|i| can_copy(arg(i)))
    }

    /// Finds a subcommand of this container by its short name, ignoring case.
    #[inline]
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        self.subcommands.iter().find(|sub| sub.short_name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns the name without its container: `list` for `client|list`, and `get` for `get`.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Checks the number of arguments, and returns the row that applies: this one, or that of the named subcommand.
    ///
    /// `args` are the arguments after the command's name.
    ///
    /// # Errors
    /// The subcommand is unknown, or the number of arguments is wrong. The error is Redis's reply text.
    pub fn validate<'a>(
        &'static self,
        mut args: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> Result<&'static Self, String> {
        let argc = 1 + args.len();
        let mut spec = self;
        if !self.subcommands.is_empty()
            && let Some(name) = args.next()
        {
            spec = self.subcommand(name).ok_or_else(|| unknown_subcommand_error(self, name))?;
        }
        // These commands take pairs or triples of arguments. Redis reports an incomplete one as an arity error.
        let is_incomplete = match spec.command {
            Command::MSet | Command::MSetNx => argc.is_multiple_of(2),
            Command::HSet | Command::HMSet => !argc.is_multiple_of(2),
            Command::JsonMSet => argc % 3 != 1,
            _ => false,
        };
        if !spec.is_arity_ok(argc) || is_incomplete {
            return Err(wrong_arity_error(spec.name));
        }
        Ok(spec)
    }

    /// Returns the command's ACL categories without `@`, including those that its flags imply, in Redis's order.
    pub fn categories(&self) -> impl Iterator<Item = &'static str> {
        ACL_CATEGORIES.into_iter().filter(|category| {
            let has = |flag| self.flags.contains(&flag);
            self.acl.contains(category)
                || match *category {
                    "read" => has("readonly") && !self.acl.contains(&"scripting"),
                    // Redis derives neither from the flags of a module's command.
                    "fast" | "slow" if has("module") => false,
                    "slow" => !has("fast"),
                    "dangerous" => has("admin"),
                    "write" | "admin" | "fast" | "pubsub" | "blocking" => has(category),
                    _ => false,
                }
        })
    }
}

/// Returns all of Redis's ACL categories without `@`, in its order.
pub fn acl_categories() -> &'static [&'static str] {
    &ACL_CATEGORIES
}

const ACL_CATEGORIES: [&str; 23] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
    "json",
    "bloom",
];
