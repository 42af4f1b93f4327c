//! The [users](crate::acl) in the map: one line for each.
//!
//! The meta group treats a line as words, and never parses its rules, because versions with different command tables must
//! apply a change alike.
//!
//! # Invariants
//! - `default` exists. It is stored only once it was changed by anything but `requirepass`.
//! - While `requirepass` is not empty, it is the only password of `default`.

use super::ClusterMap;
use crate::acl::{Change, DEFAULT_USER, OPEN_LINE, PasswordHash, USERS_BYTES_MAX, USERS_MAX, User};
use crate::meta::MetaError;
use crate::settings::REQUIREPASS;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::commands;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Users {
    /// The epoch of the last change.
    pub(super) version: u64,
    pub(super) by_name: OrderedMap<String, StoredUser>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredUser {
    line: String,
    /// See [`ClusterMap::user_created_epoch`].
    created_epoch: u64,
}

impl ClusterMap {
    /// Whether a client needs no password, because `default` is on and has none.
    pub fn is_open(&self) -> bool {
        match self.stored_user(DEFAULT_USER) {
            Some(user) => user.line.starts_with("on nopass "),
            None => self.setting(REQUIREPASS).is_empty(),
        }
    }

    /// Whether `default` is as a cluster without a password forms with it, so that nobody has opened the cluster on purpose.
    pub fn is_default_user_untouched(&self) -> bool {
        self.stored_user(DEFAULT_USER).is_none() && !self.settings.contains_key(REQUIREPASS)
    }

    /// Whether the user `name` is on, has this password, and may send `command`, such as `["RINGFORT", "NODE"]`.
    ///
    /// This parses the user's rules, which takes some tens of microseconds.
    pub fn permits(&self, name: &str, password: &[u8], command: &[&str]) -> bool {
        let (argc, arg) = (command.len(), |i: usize| command[i].as_bytes());
        let spec = command.first().and_then(|name| commands::lookup(name.as_bytes()));
        let spec = spec.and_then(|spec| spec.validate((1..argc).map(arg)).ok());
        let password = PasswordHash::of(password);
        let (Some(user), Some(spec)) = (self.user(name), spec) else { return false };
        user.accepts(Some(&password))
            && user.restrictions(name).is_none_or(|rights| rights.judge(spec, argc, &arg, &mut 0).is_ok())
    }

    /// The names of all users, in order.
    pub fn user_names(&self) -> Vec<&str> {
        let stored = self.state().users.iter().flat_map(|users| users.by_name.keys());
        let mut names: Vec<&str> = stored.map(String::as_str).chain([DEFAULT_USER]).collect();
        sort::by(&mut names, Ord::cmp);
        names.dedup();
        names
    }

    /// A user's line: its rules as ACL LIST shows them after the name.
    pub fn user_line(&self, name: &str) -> Option<Cow<'_, str>> {
        match self.stored_user(name) {
            Some(user) => Some(Cow::Borrowed(&user.line)),
            None => (name == DEFAULT_USER)
                .then(|| with_password(OPEN_LINE, self.setting(REQUIREPASS).as_bytes()).into()),
        }
    }

    /// Parses a user's line. A user whose line this version cannot read is off, and may do nothing.
    pub fn user(&self, name: &str) -> Option<User> {
        self.user_line(name).map(|line| User::from_line(&line).unwrap_or_default())
    }

    /// The epoch at which a user was created, which tells it from a deleted one of the same name. 0 for `default`.
    pub fn user_created_epoch(&self, name: &str) -> u64 {
        self.stored_user(name).map_or(0, |user| user.created_epoch)
    }

    /// The epoch at which a stored user was last changed; 0 for never.
    pub fn users_version(&self) -> u64 {
        self.state().users.as_ref().map_or(0, |users| users.version)
    }

    /// Applies a change at the log time `at_ms`, and raises the epoch if that has an effect. From
    /// level 7 on.
    ///
    /// # Errors
    /// The change is based on an outdated line, or passes the limits on users.
    pub fn change_users(&mut self, change: &Change, at_ms: u64) -> Result<(), MetaError> {
        let before = self.state().users.as_deref().cloned().unwrap_or_default();
        let (mut by_name, mut changes_credentials) = (before.by_name.clone(), false);
        for (name, edit) in &change.edits {
            let current = self.user_line(name);
            // The line may be the new one already, if this is a repetition.
            if current.as_deref() != edit.was.as_deref() && current.as_deref() != edit.line.as_deref() {
                return Err(MetaError::UserOutdated);
            }
            let Some(line) = &edit.line else {
                // Without its stored line, `default` would be open.
                by_name.retain(|known, _| known != name || known == DEFAULT_USER);
                continue;
            };
            changes_credentials |=
                current.as_ref().is_some_and(|old| !credentials(old).eq(credentials(line)));
            let created_epoch =
                if current.is_some() { self.user_created_epoch(name) } else { self.epoch + 1 };
            by_name.insert(name.clone(), StoredUser { line: line.clone(), created_epoch });
        }
        let bytes: usize = by_name.iter().map(|(name, user)| name.len() + user.line.len()).sum();
        if by_name.keys().filter(|name| *name != DEFAULT_USER).count() >= USERS_MAX || bytes > USERS_BYTES_MAX
        {
            return Err(MetaError::TooManyUsers);
        }
        let sets_default = change.edits.get(DEFAULT_USER).is_some_and(|edit| edit.line.is_some());
        let had_requirepass = sets_default && self.settings.remove(REQUIREPASS).is_some();
        if by_name != before.by_name || had_requirepass {
            self.epoch += 1;
            self.state_mut().users = Some(Box::new(Users { version: self.epoch, by_name }));
        }
        if changes_credentials {
            self.record_access_change(at_ms);
        }
        Ok(())
    }

    /// Makes `requirepass`, which CONFIG SET has just set, the only password of a stored `default`. Raises the epoch if
    /// that has an effect.
    pub fn apply_requirepass(&mut self, at_ms: u64) {
        let Some(user) = self.stored_user(DEFAULT_USER) else { return };
        let line = with_password(&user.line, self.setting(REQUIREPASS).as_bytes());
        if line != user.line {
            self.epoch += 1;
            self.store_default_user(line);
            self.record_access_change(at_ms);
        }
    }

    /// Gives `default` a password in the first map of a cluster. From level 7 on.
    pub fn set_first_password(&mut self, password: &[u8]) {
        self.store_default_user(with_password(OPEN_LINE, password));
    }

    /// Removes the users, from a copy that is shown to clients.
    #[must_use]
    pub fn without_users(mut self) -> Self {
        self.state_mut().users = None;
        self
    }

    fn stored_user(&self, name: &str) -> Option<&StoredUser> {
        self.state().users.as_ref()?.by_name.get(name)
    }

    fn store_default_user(&mut self, line: String) {
        let epoch = self.epoch;
        let users = self.state_mut().users.get_or_insert_default();
        users.version = epoch;
        users.by_name.insert(DEFAULT_USER.to_owned(), StoredUser { line, created_epoch: 0 });
    }
}

/// Whether a word of a line is about passwords. No word of a selector starts like these.
fn is_password(word: &str) -> bool {
    word == "nopass" || word.starts_with('#')
}

/// The words of a line that decide who can authenticate.
fn credentials(line: &str) -> impl Iterator<Item = &str> {
    line.split(' ').filter(|word| *word == "on" || is_password(word))
}

/// Replaces the passwords of a line by `password`, or by `nopass` if that is empty.
fn with_password(line: &str, password: &[u8]) -> String {
    let hash = format!("#{}", PasswordHash::of(password));
    let mut words: Vec<&str> = line.split(' ').filter(|word| !is_password(word)).collect();
    // In a canonical line, `nopass` follows the first flag, and the hashes follow the second.
    let (position, word) = if password.is_empty() { (1, "nopass") } else { (2, &*hash) };
    words.insert(position.min(words.len()), word);
    words.join(" ")
}
