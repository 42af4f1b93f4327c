//! A user: the rules that concern its passwords and its list of selectors, and its line in the cluster map.

use super::commands::CommandRule;
use super::selector::{SYNTAX, Selector};
use super::{LINE_BYTES_MAX, NAME_BYTES_MAX, PasswordHash, Rights, is_separator};
use core::fmt;
use ringfort_resp::Rules;

const BAD_HASH: &str =
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
const LEVEL_TOO_LOW: &str = "The feature level of the cluster lacks this name; run `ringfort upgrade`";
const NO_SUCH_PASSWORD: &str = "The password you are trying to remove from the user does not exist";

/// A user without its name. The default value is a new user, which is off and may do nothing.
///
/// It is displayed as its line.
///
/// # Invariants
/// - [`User::from_line`] gives back the user whose line it is passed.
/// - A line has at most [`LINE_BYTES_MAX`] bytes, and starts with `on` or `off`, then `nopass` if that holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    is_on: bool,
    /// Whether every password is accepted. `passwords` is then empty.
    is_nopass: bool,
    /// Only kept to be shown: RESTORE always checks its payload.
    skips_sanitizing: bool,
    passwords: Vec<PasswordHash>,
    root: Selector,
    selectors: Vec<Selector>,
}

/// Why rules are refused. It is displayed as the error reply of ACL SETUSER, which never has a password in clear.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// A rule is invalid, or does not fit the user.
    #[error("ERR Error in ACL SETUSER modifier '{rule}': {why}")]
    Rule {
        /// The rule.
        rule: String,
        /// The reason, in Redis's words.
        why: &'static str,
    },
    /// The selector that starts with this rule does not end.
    #[error("ERR Unmatched parenthesis in acl selector starting at '{0}'.")]
    Unmatched(String),
    /// The rules, or the line that they lead to, exceed [`LINE_BYTES_MAX`].
    #[error("ERR the rules of a user have at most 16 KiB")]
    TooLarge,
}

/// Checks the name of a new user.
///
/// # Errors
/// The text of the error reply.
pub fn check_name(name: &[u8]) -> Result<&str, &'static str> {
    let name = str::from_utf8(name).ok().filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    match name.ok_or("ERR the name of a user has 1 to 256 bytes of UTF-8")? {
        name if name.contains(is_separator) => Err("ERR Usernames can't contain spaces or null characters"),
        name => Ok(name),
    }
}

/// Replaces the password in a rule `>password` or `<password` by its hash. Returns any other rule as it is.
///
/// # Errors
/// The rule is not UTF-8.
pub(super) fn without_password(rule: &[u8]) -> Result<String, RuleError> {
    match rule {
        [b'>', password @ ..] => Ok(format!("#{}", PasswordHash::of(password))),
        [b'<', password @ ..] => Ok(format!("!{}", PasswordHash::of(password))),
        _ => String::from_utf8(rule.to_vec()).map_err(|_| RuleError::Rule {
            rule: rule.escape_ascii().to_string(),
            why: "A rule must be UTF-8; in a pattern, write ? for any other byte",
        }),
    }
}

/// Like [`User::restrictions`], but no selector allows the `commands`.
pub fn restrictions_without(mut user: User, name: &str, commands: &[String]) -> Option<Rights> {
    for selector in core::iter::once(&mut user.root).chain(&mut user.selectors) {
        selector.commands.extend(commands.iter().map(|command| format!("-{command}")));
    }
    user.restrictions(name)
}

impl User {
    /// Applies rules that are separated by blanks to a new user.
    ///
    /// # Errors
    /// A rule is refused.
    pub fn from_line(line: &str) -> Result<Self, RuleError> {
        Self::default().with_rules(line.split_ascii_whitespace())
    }

    /// Applies rules from left to right. A selector may be one rule, or be spread over several.
    ///
    /// # Errors
    /// A rule is refused, or the user becomes too large.
    pub fn with_rules<'a>(mut self, rules: impl IntoIterator<Item = &'a str>) -> Result<Self, RuleError> {
        for rule in joined(rules)? {
            self.apply(&rule).map_err(|why| RuleError::Rule { rule, why })?;
        }
        self.root.normalize();
        if self.to_string().len() <= LINE_BYTES_MAX { Ok(self) } else { Err(RuleError::TooLarge) }
    }

    /// Whether a connection may authenticate as this user, with a password or with `None`.
    pub fn accepts(&self, password: Option<&PasswordHash>) -> bool {
        self.is_on && (self.is_nopass || password.is_some_and(|password| self.passwords.contains(password)))
    }

    /// The flags that ACL GETUSER lists.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        flags.extend(self.is_nopass.then_some("nopass"));
        flags.push(if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" });
        flags
    }

    /// The hashes of the user's passwords, oldest first.
    pub fn passwords(&self) -> &[PasswordHash] {
        &self.passwords
    }

    /// The rules outside of parentheses.
    pub fn root(&self) -> &Selector {
        &self.root
    }

    /// The selectors in parentheses.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Compiles the rights of the user, whose name is `name`. `None` if the user may do everything.
    pub fn restrictions(&self, name: &str) -> Option<Rights> {
        let selectors = || core::iter::once(&self.root).chain(&self.selectors);
        (!selectors().any(Selector::allows_everything)).then(|| Rights::new(name, selectors()))
    }

    /// Refuses a user whose line some processes with the rules `known` could not read. They would lock it out.
    pub(super) fn check_names(self, known: Rules) -> Result<Self, RuleError> {
        let mut rules = core::iter::once(&self.root).chain(&self.selectors).flat_map(|it| &it.commands);
        match rules.find(|rule| CommandRule::parse(rule).is_ok_and(|parsed| !parsed.is_known_by(rule, known)))
        {
            Some(rule) => Err(RuleError::Rule { rule: rule.clone(), why: LEVEL_TOO_LOW }),
            None => Ok(self),
        }
    }

    fn apply(&mut self, rule: &str) -> Result<(), &'static str> {
        match &*rule.to_ascii_lowercase() {
            "" => {}
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            "sanitize-payload" => self.skips_sanitizing = false,
            "skip-sanitize-payload" => self.skips_sanitizing = true,
            "nopass" => (self.is_nopass, self.passwords) = (true, Vec::new()),
            "resetpass" => (self.is_nopass, self.passwords) = (false, Vec::new()),
            "clearselectors" => self.selectors.clear(),
            "reset" => *self = Self::default(),
            _ => return self.apply_with_argument(rule),
        }
        Ok(())
    }

    fn apply_with_argument(&mut self, rule: &str) -> Result<(), &'static str> {
        match rule.split_at_checked(1) {
            Some(("#", digits)) => {
                let password = PasswordHash::from_hex(digits).ok_or(BAD_HASH)?;
                if !self.passwords.contains(&password) {
                    self.passwords.push(password);
                }
                self.is_nopass = false;
            }
            Some(("!", digits)) => {
                let password = PasswordHash::from_hex(digits).ok_or(BAD_HASH)?;
                let position = self.passwords.iter().position(|known| *known == password);
                self.passwords.remove(position.ok_or(NO_SUCH_PASSWORD)?);
            }
            Some(("(", rest)) => self.selectors.push(Selector::parse(rest.strip_suffix(')').ok_or(SYNTAX)?)?),
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }
}

/// Hashes the passwords among `rules`, and joins the rules from a `(` to the next `)` into one.
fn joined<'a>(rules: impl IntoIterator<Item = &'a str>) -> Result<Vec<String>, RuleError> {
    let (mut all, mut open, mut bytes) = (Vec::<String>::new(), None, 0);
    for rule in rules {
        let rule = without_password(rule.as_bytes())?;
        // The bound also limits the work: a rule is compared with the earlier ones. There is room for `reset` and a line.
        bytes += rule.len() + 1;
        if bytes > LINE_BYTES_MAX + " reset ".len() {
            return Err(RuleError::TooLarge);
        }
        let is_end = rule.ends_with(')');
        match all.last_mut().filter(|_| open.is_some()) {
            Some(selector) => selector.extend([" ", &*rule]),
            None => {
                open = rule.starts_with('(').then(|| rule.clone());
                all.push(rule);
            }
        }
        open = open.filter(|_| !is_end);
    }
    open.map_or(Ok(all), |first| Err(RuleError::Unmatched(first)))
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.flags().join(" "))?;
        self.passwords.iter().try_for_each(|password| write!(f, " #{password}"))?;
        write!(f, " {}", self.root)?;
        self.selectors.iter().try_for_each(|selector| write!(f, " ({selector})"))
    }
}
