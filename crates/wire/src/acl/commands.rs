//! Rules about commands, and the set of commands that a list of them allows.

use super::newer;
use super::selector::SYNTAX;
use crate::frame::{Reader, WireError, put_bytes};
use core::ops::Range;
use ringfort_resp::commands::{self, acl_categories};
use ringfort_resp::{Command, CommandSpec, Rules, level};
use std::sync::LazyLock;

const UNKNOWN: &str = "Unknown command or category name in ACL";
const NESTED: &str = "Allowing first-arg of a subcommand is not supported";

/// Words of a [`CommandSet`]. A power of two with a bit for each [`Command`].
const WORDS: usize = 32;

/// For each row of the command table, bit n says whether it is in category n.
static CATEGORIES: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let bit = |name: &str| acl_categories().iter().position(|known| *known == name).map_or(0, |n| 1u32 << n);
    commands::rows().map(|spec| spec.categories().map(bit).sum()).collect()
});

/// What a rule that starts with `+` or `-` is about.
pub(super) enum CommandRule<'a> {
    /// The category with this position in [`acl_categories`].
    Category(usize),
    /// A command with all its subcommands, or one subcommand.
    Row(&'static CommandSpec),
    /// A command without subcommands, but only with this first argument.
    FirstArgument(Command, &'a str),
    /// A command of Redis that Ringfort refuses for everybody. ACL files name many of these.
    Unsupported,
    /// A command or category that only [newer servers](newer) have.
    Newer,
}

impl<'a> CommandRule<'a> {
    /// Parses a rule in lower case, whose first byte is its sign.
    pub(super) fn parse(rule: &'a str) -> Result<Self, &'static str> {
        let (sign, name) = rule.split_at_checked(1).ok_or(SYNTAX)?;
        Self::parse_known(sign, name).or_else(|error| {
            if !newer::contains(name) {
                return Err(error);
            }
            // Level 8 has stored rules such as `-json.get|key`. A first argument cannot be denied, so its command is.
            let command = name.split_once('|').and_then(|(command, _)| commands::lookup(command.as_bytes()));
            Ok(command
                .filter(|spec| sign == "-" && spec.subcommands.is_empty())
                .map_or(Self::Newer, Self::Row))
        })
    }

    fn parse_known(sign: &str, name: &'a str) -> Result<Self, &'static str> {
        if let Some(category) = name.strip_prefix('@') {
            return acl_categories()
                .iter()
                .position(|known| *known == category)
                .map(Self::Category)
                .ok_or(UNKNOWN);
        }
        if let Some(spec) = commands::find(name.as_bytes()) {
            return Ok(Self::Row(spec));
        }
        if commands::refusal(name).is_some() {
            return Ok(Self::Unsupported);
        }
        let (command, argument) = name.rsplit_once('|').filter(|_| sign == "+").ok_or(UNKNOWN)?;
        match commands::find(command.as_bytes()) {
            None => commands::refusal(command).map(|_| Self::Unsupported).ok_or(UNKNOWN),
            Some(spec) if spec.name.contains('|') => Err(NESTED),
            Some(_) if argument.is_empty() => Err(SYNTAX),
            Some(spec) if spec.subcommands.is_empty() => Ok(Self::FirstArgument(spec.command, argument)),
            Some(_) => Err(UNKNOWN),
        }
    }

    /// Whether every process that follows `rules` knows the name in `rule`, the text of this rule.
    pub(super) fn is_known_by(&self, rule: &str, rules: Rules) -> bool {
        // Version 0.3.0, the first with users, knows all its commands whatever the cluster's level.
        let rules = rules.max(Rules::at(level::USERS));
        match self {
            _ if rule.get(1..).is_some_and(newer::contains) => rules.knows_newer_acl_names(),
            Self::Category(_) | Self::Unsupported => true,
            Self::Row(spec) => rules.knows(spec),
            Self::FirstArgument(command, _) => rules.knows(command.spec()),
            Self::Newer => rules.knows_newer_acl_names(),
        }
    }
}

/// A set of commands and subcommands. It names them by number and word, which every version reads alike, and not by row
/// or category.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CommandSet {
    /// A bit for each command's number.
    words: [u64; WORDS],
    /// The subcommands and first arguments for which the opposite of their command's bit holds.
    exceptions: Vec<(u16, Box<[u8]>)>,
}

impl CommandSet {
    /// Applies valid rules to the set of all commands, or to the empty one.
    pub(super) fn new(starts_with_all: bool, rules: &[String]) -> Self {
        let mut is_allowed = vec![starts_with_all; CATEGORIES.len()];
        let mut first_arguments: Vec<(Command, &str)> = Vec::new();
        for rule in rules {
            let named: Vec<&CommandSpec> = match CommandRule::parse(rule) {
                Ok(CommandRule::Category(n)) => {
                    let rows = commands::rows().zip(CATEGORIES.iter());
                    let members = rows.filter(|(_, bits)| *bits & 1 << n != 0).map(|(spec, _)| spec);
                    members.filter(|spec| !is_spared(spec, rule)).collect()
                }
                Ok(CommandRule::Row(spec)) => vec![spec],
                Ok(CommandRule::FirstArgument(command, argument)) => {
                    first_arguments.push((command, argument));
                    continue;
                }
                Ok(CommandRule::Unsupported | CommandRule::Newer) | Err(_) => continue,
            };
            for spec in named {
                is_allowed[rows_of(spec)].fill(rule.starts_with('+'));
                first_arguments.retain(|(command, _)| *command != spec.command);
            }
        }
        let mut set = Self::default();
        commands::all().iter().for_each(|spec| set.insert(spec, &is_allowed[rows_of(spec)]));
        for (command, argument) in first_arguments {
            if !set.has_bit(command) {
                set.exceptions.push((command as u16, argument.as_bytes().into()));
            }
        }
        set
    }

    /// Adds what is allowed of a command. `is_allowed` has the command's own row, and then those of its subcommands.
    fn insert(&mut self, spec: &CommandSpec, is_allowed: &[bool]) {
        let (number, of_subcommands) = (spec.command as u16, &is_allowed[1..]);
        // A container that cannot be sent alone takes the bit that leaves fewer exceptions.
        let bit = match spec.subcommands.is_empty() || spec.is_arity_ok(1) {
            true => is_allowed[0],
            false => 2 * of_subcommands.iter().filter(|is| **is).count() > of_subcommands.len(),
        };
        self.words[usize::from(number) / 64 % WORDS] |= u64::from(bit) << (number % 64);
        let others = spec.subcommands.iter().zip(of_subcommands).filter(|(_, is)| **is != bit);
        self.exceptions.extend(others.map(|(sub, _)| (number, sub.short_name().as_bytes().into())));
    }

    /// Whether the set has a command without subcommands, whatever its first argument is.
    #[inline]
    pub(super) fn has_bit(&self, command: Command) -> bool {
        let number = command as usize;
        self.words[number / 64 % WORDS] & 1 << (number % 64) != 0
    }

    /// Whether the set has a command. `first` is its first argument, which may name a subcommand.
    pub(super) fn contains(&self, command: Command, first: Option<&[u8]>) -> bool {
        let is_exception = |first: &[u8]| {
            self.exceptions
                .iter()
                .any(|(number, word)| *number == command as u16 && word.eq_ignore_ascii_case(first))
        };
        self.has_bit(command) != first.is_some_and(is_exception)
    }

    pub(super) fn exception_count(&self) -> usize {
        self.exceptions.len()
    }

    /// Appends a bit for each word that is not zero (4), those words (8 each), the number of exceptions (2), and each
    /// exception's command (2) and word (4 + n).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let used = self.words.iter().rev().fold(0u32, |used, word| used << 1 | u32::from(*word != 0));
        out.extend_from_slice(&used.to_le_bytes());
        self.words
            .iter()
            .filter(|word| **word != 0)
            .for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
        out.extend_from_slice(&(self.exceptions.len() as u16).to_le_bytes());
        for (number, word) in &self.exceptions {
            out.extend_from_slice(&number.to_le_bytes());
            put_bytes(out, word);
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let (used, mut set) = (r.u32()?, Self::default());
        for n in (0..WORDS).filter(|n| used & 1 << n != 0) {
            set.words[n] = r.u64()?;
        }
        for _ in 0..r.u16()? {
            set.exceptions.push((r.u16()?, r.bytes()?.into()));
        }
        Ok(set)
    }
}

/// Whether a rule leaves a command of its category alone. WAIT and WAITAOF are not `@blocking` in Redis 7.0 or Ringfort
/// 0.3.0, and an upgrade must not take them from the users that were defined there.
fn is_spared(spec: &CommandSpec, rule: &str) -> bool {
    rule == "-@blocking" && matches!(spec.command, Command::Wait | Command::WaitAof)
}

/// The rows of a command and of its subcommands.
fn rows_of(spec: &CommandSpec) -> Range<usize> {
    spec.row()..spec.row() + 1 + spec.subcommands.len()
}
