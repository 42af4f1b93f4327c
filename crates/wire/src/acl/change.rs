//! How ACL SETUSER and ACL DELUSER reach the cluster map.
//!
//! Rules cannot be sent to the meta group: a request is repeated after a lost answer, and adding a selector twice differs from
//! adding it once. So the asked process applies them to the current line, and proposes the result by compare-and-set.

use super::user::without_password;
use super::{DEFAULT_USER, LINE_BYTES_MAX, RuleError, USERS_MAX, User, check_name};
use crate::ClusterMap;
use crate::meta::MetaError;
use ringfort_ordered::{OrderedMap, OrderedSet};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Whether the text of an error reply says that a [`Change`] was based on an outdated line.
pub fn is_conflict(error: &str) -> bool {
    error.trim_matches(['-', '\r', '\n']) == MetaError::UserOutdated.to_string()
}

/// A client's command that changes users. It never leaves its process, and has no password in clear.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// ACL SETUSER, with the user's name and the rules.
    Set(String, Vec<String>),
    /// ACL DELUSER.
    Delete(OrderedSet<String>),
}

/// Replaces some users' lines, either all or none. The empty change only fetches the current map.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub(crate) edits: OrderedMap<String, Edit>,
}

/// A user's line before and after a [`Change`]; `None` if the user does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edit {
    pub(crate) was: Option<String>,
    pub(crate) line: Option<String>,
}

impl Request {
    /// Builds the request for ACL SETUSER.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn set<'a>(name: &[u8], rules: impl Iterator<Item = &'a [u8]> + Clone) -> Result<Self, String> {
        let name = check_name(name)?.to_owned();
        // This only bounds the copy, in which a password grows to its hash. The exact limit applies with the rules.
        if rules.clone().map(|rule| rule.len() + 1).sum::<usize>() > 2 * LINE_BYTES_MAX {
            return Err(RuleError::TooLarge.to_string());
        }
        let rules: Result<_, _> = rules.map(without_password).collect();
        Ok(Self::Set(name, rules.map_err(|error| error.to_string())?))
    }

    /// Builds the request for ACL DELUSER.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn delete<'a>(names: impl ExactSizeIterator<Item = &'a [u8]>) -> Result<Self, String> {
        if names.len() > USERS_MAX {
            return Err(format!("ERR at most {USERS_MAX} names at once"));
        }
        let names: OrderedSet<String> =
            names.filter_map(|name| check_name(name).ok()).map(str::to_owned).collect();
        if names.contains(DEFAULT_USER) {
            return Err("ERR The 'default' user cannot be removed".to_owned());
        }
        Ok(Self::Delete(names))
    }

    /// Computes what the request changes in `map`.
    ///
    /// # Errors
    /// The text of the error reply.
    pub fn to_change(&self, map: &ClusterMap) -> Result<Change, String> {
        let edit = |name: &String, line| {
            (name.clone(), Edit { was: map.user_line(name).map(Cow::into_owned), line })
        };
        let mut edits: OrderedMap<_, _> = match self {
            Self::Delete(names) => names.iter().map(|name| edit(name, None)).collect(),
            Self::Set(name, rules) => {
                // A line that this version cannot read can still be replaced, by rules that start with `reset`.
                let is_reset = rules.first().is_some_and(|rule| rule.eq_ignore_ascii_case("reset"));
                let user = User::from_line(&map.user_line(name).filter(|_| !is_reset).unwrap_or_default())
                    .and_then(|user| user.with_rules(rules.iter().map(String::as_str)))
                    .and_then(|user| user.check_names(map.rules()));
                [edit(name, Some(user.map_err(|error| error.to_string())?.to_string()))].into()
            }
        };
        // An unchanged `default` is still stored, because that replaces a readable `requirepass` by its hash.
        edits.retain(|name, edit| edit.was != edit.line || name == DEFAULT_USER);
        Ok(Change { edits })
    }
}

impl Change {
    /// Whether no user is changed.
    pub fn is_empty(&self) -> bool {
        self.edits.is_empty()
    }
}
