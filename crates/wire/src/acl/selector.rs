//! A selector: the rules about commands, keys and channels, in the form in which they are shown.

use super::commands::CommandRule;
use super::is_separator;
use super::pattern::{READ, WRITE};
use core::fmt;

pub(super) const SYNTAX: &str = "Syntax error";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
                              effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not \
                                  have any effect. Try 'resetchannels' to start with an empty list of channels";
const NO_DATABASES: &str = "Rights by database are not supported; use key patterns";

/// A set of commands, keys and channels. A command is allowed if one selector of its user allows all that it uses.
///
/// It is displayed as its rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// Whether `commands` start from `+@all` rather than `-@all`.
    pub(super) starts_with_all_commands: bool,
    /// The rules about commands and categories, in lower case and with their signs. A later one overrides an earlier one.
    pub(super) commands: Vec<String>,
    pub(super) has_all_keys: bool,
    /// Each pattern with its set of [`READ`] and [`WRITE`]. Empty if `has_all_keys`.
    pub(super) keys: Vec<(String, u8)>,
    pub(super) has_all_channels: bool,
    /// Empty if `has_all_channels`.
    pub(super) channels: Vec<String>,
}

impl Selector {
    /// The rules about commands, as ACL GETUSER shows them.
    pub fn command_rules(&self) -> String {
        let first = if self.starts_with_all_commands { "+@all" } else { "-@all" };
        [first].into_iter().chain(self.commands.iter().map(String::as_str)).collect::<Vec<_>>().join(" ")
    }

    /// The rules about keys, as ACL GETUSER shows them.
    pub fn key_rules(&self) -> String {
        let rule = |(pattern, access): &(String, u8)| match *access {
            READ => format!("%R~{pattern}"),
            WRITE => format!("%W~{pattern}"),
            _ => format!("~{pattern}"),
        };
        if self.has_all_keys {
            "~*".to_owned()
        } else {
            self.keys.iter().map(rule).collect::<Vec<_>>().join(" ")
        }
    }

    /// The rules about channels, as ACL GETUSER shows them.
    pub fn channel_rules(&self) -> String {
        let rules = self.channels.iter().map(|pattern| format!("&{pattern}"));
        if self.has_all_channels { "&*".to_owned() } else { rules.collect::<Vec<_>>().join(" ") }
    }

    /// Parses the text between a selector's parentheses.
    pub(super) fn parse(rules: &str) -> Result<Self, &'static str> {
        let mut selector = Self::default();
        for rule in rules.split_ascii_whitespace() {
            // In the user's line, such a rule would end the selector early and give the following rules another meaning.
            if rule.ends_with(')') {
                return Err(SYNTAX);
            }
            selector.apply(rule)?;
        }
        selector.normalize();
        Ok(selector)
    }

    pub(super) fn apply(&mut self, rule: &str) -> Result<(), &'static str> {
        if rule.contains(is_separator) {
            return Err(SYNTAX);
        }
        let lower = rule.to_ascii_lowercase();
        match &*lower {
            "allkeys" | "~*" => (self.has_all_keys, self.keys) = (true, Vec::new()),
            "resetkeys" => (self.has_all_keys, self.keys) = (false, Vec::new()),
            "allchannels" | "&*" => (self.has_all_channels, self.channels) = (true, Vec::new()),
            "resetchannels" => (self.has_all_channels, self.channels) = (false, Vec::new()),
            "allcommands" | "+@all" => (self.starts_with_all_commands, self.commands) = (true, Vec::new()),
            "nocommands" | "-@all" => (self.starts_with_all_commands, self.commands) = (false, Vec::new()),
            // Valkey prints this for every user that is not restricted to some databases.
            "alldbs" => {}
            _ if lower == "resetdbs" || lower.starts_with("db=") => return Err(NO_DATABASES),
            _ if rule.starts_with(['+', '-']) => self.add_command_rule(lower)?,
            _ if rule.starts_with(['~', '%']) => self.add_key_rule(rule)?,
            _ => self.add_channel(rule.strip_prefix('&').ok_or(SYNTAX)?)?,
        }
        Ok(())
    }

    /// Replaces the right to read and write `*` by `allkeys`. A line cannot tell the two apart.
    pub(super) fn normalize(&mut self) {
        if self.keys.iter().any(|(pattern, access)| pattern == "*" && *access == READ | WRITE) {
            (self.has_all_keys, self.keys) = (true, Vec::new());
        }
    }

    pub(super) fn allows_everything(&self) -> bool {
        self.has_all_keys
            && self.has_all_channels
            && self.starts_with_all_commands
            && self.commands.iter().all(|rule| rule.starts_with('+'))
    }

    fn add_command_rule(&mut self, rule: String) -> Result<(), &'static str> {
        CommandRule::parse(&rule)?;
        // As in Redis, drop the earlier rules about the same name and its subcommands.
        let is_overridden = |earlier: &str| {
            earlier[1..].strip_prefix(&rule[1..]).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        };
        self.commands.retain(|earlier| !is_overridden(earlier));
        self.commands.push(rule);
        Ok(())
    }

    fn add_key_rule(&mut self, rule: &str) -> Result<(), &'static str> {
        if self.has_all_keys {
            return Err(AFTER_ALL_KEYS);
        }
        let (letters, pattern) = rule.split_once('~').unwrap_or((rule, ""));
        let access = match &*letters.to_ascii_uppercase() {
            "%R" => READ,
            "%W" => WRITE,
            "" | "%RW" | "%WR" => READ | WRITE,
            _ => return Err(SYNTAX),
        };
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known |= access,
            None => self.keys.push((pattern.to_owned(), access)),
        }
        Ok(())
    }

    fn add_channel(&mut self, pattern: &str) -> Result<(), &'static str> {
        if self.has_all_channels {
            return Err(AFTER_ALL_CHANNELS);
        }
        if !self.channels.iter().any(|known| known == pattern) {
            self.channels.push(pattern.to_owned());
        }
        Ok(())
    }
}

/// Whether a user may be a replica: one selector allows SYNC or PSYNC, and reading all keys. Only a feed serves those
/// commands, so they have no row in the command table, and [`Rights`](super::Rights) cannot tell.
pub fn may_replicate(user: &super::User) -> bool {
    core::iter::once(user.root()).chain(user.selectors()).any(|selector| {
        let allows = |name: &str| {
            let is_about = |rule: &&String| [name, "@admin", "@dangerous", "@slow"].contains(&&rule[1..]);
            let last = selector.commands.iter().rfind(is_about);
            last.map_or(selector.starts_with_all_commands, |rule| rule.starts_with('+'))
        };
        let reads_all = |(pattern, access): &(String, u8)| pattern == "*" && access & READ != 0;
        (allows("psync") || allows("sync")) && (selector.has_all_keys || selector.keys.iter().any(reads_all))
    })
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reset = if self.has_all_channels { "" } else { "resetchannels" };
        let parts =
            [&*self.key_rules(), reset, &*self.channel_rules(), &*self.command_rules()].map(str::to_owned);
        f.write_str(&parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" "))
    }
}
