//! Reads users from an ACL file or a backup, and makes the cluster's users equal to them.

pub mod invisible;

use anyhow::Context as _;
use ringfort_client::Login;
use ringfort_client::terminal::escape;
use ringfort_ordered::{OrderedMap, sort};
use ringfort_resp::{Value, commands};
use ringfort_wire::acl::{DEFAULT_USER, OPEN_LINE, USERS_BYTES_MAX, USERS_MAX, User, check_name};

use crate::access::client::{AccessDenied, CHANGE_TIMEOUT, Client};
use crate::access::find::{IS_IT_RUNNING, Process, Target};
use crate::terminal::output::counted;

/// The auxiliary field of a backup that holds its users, as the text of an ACL file.
pub const AUX_NAME: &str = "ringfort-users";

/// Users by name.
#[derive(Debug, Clone, Default)]
pub struct Users(OrderedMap<String, User>);

/// The changes that make a cluster's users the wanted ones, and the connection that makes them.
pub struct Plan {
    client: Client,
    edits: Vec<Edit>,
    /// Whether the `default` of a backup is left out, because it would open the cluster.
    keeps_default: bool,
    leaves_open: bool,
    /// The cluster's users that are not wanted and yet stay, except for `default`.
    others: Vec<String>,
}

/// Where the wanted users come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// An ACL file.
    File {
        /// Whether the users that the file lacks are deleted.
        prunes: bool,
    },
    /// A backup, which may be that of a cluster without a password.
    Backup,
    /// A backup, of which only the users count that the cluster lacks.
    MissingInCluster,
}

/// One user before and after; `None` where it does not exist.
#[derive(Debug)]
struct Edit {
    name: String,
    was: Option<User>,
    wanted: Option<User>,
}

/// Turns the reply to ACL LIST into an ACL file. An untouched `default` is left out, so that restoring the backup of a
/// cluster without a password does not remove the password of another.
pub fn file_of(list: &Value) -> anyhow::Result<String> {
    let open = format!("user {DEFAULT_USER} {OPEN_LINE}");
    Ok(lines_of(list)?.into_iter().filter(|line| *line != open).flat_map(|line| [line, "\n"]).collect())
}

fn lines_of(list: &Value) -> anyhow::Result<Vec<&str>> {
    let Value::Array(lines) = list else { anyhow::bail!("ACL LIST returned no list") };
    let lines: Option<_> = lines.iter().map(|line| str::from_utf8(line.as_bytes()?).ok()).collect();
    lines.context("ACL LIST returned no text")
}

impl Users {
    /// Parses an ACL file. `file` names it in errors.
    ///
    /// # Errors
    /// Each wrong line, with its number; or the users exceed a limit.
    pub fn parse(text: &str, file: &str) -> anyhow::Result<Self> {
        let (mut users, mut problems) = (Self::default(), Vec::new());
        for (number, line) in (1..).zip(text.lines()) {
            if let Err(why) = users.add(line) {
                let why = invisible::describe(line)
                    .map_or_else(|| why.to_string(), |found| format!("the line is not valid; {found}"));
                problems.push(format!("{file}:{number}: {}", escape(&why)));
            }
        }
        anyhow::ensure!(problems.is_empty(), "{}", problems.join("\n"));
        let bytes: usize = users.0.iter().map(|(name, user)| name.len() + user.to_string().len()).sum();
        anyhow::ensure!(
            users.0.keys().filter(|name| *name != DEFAULT_USER).count() < USERS_MAX
                && bytes <= USERS_BYTES_MAX,
            "{file}: a cluster has at most {USERS_MAX} users, with 256 KiB of rules in all"
        );
        Ok(users)
    }

    /// Reads the users of the process that `client` is connected to.
    ///
    /// # Errors
    /// The process does not answer, or the user lacks the right.
    pub fn read(client: &mut Client) -> anyhow::Result<Self> {
        Self::parse(&lines_of(&client.call(&["ACL", "LIST"])?)?.join("\n"), "ACL LIST")
    }

    /// The names of the users that `others` lack, or have with other rules. A `default` without a password is left out,
    /// since taking it over could open a cluster.
    pub fn differing_from(&self, others: &Self) -> Vec<String> {
        let differing = self.0.iter().filter(|(name, user)| others.0.get(*name) != Some(*user));
        differing
            .map(|(name, _)| name.clone())
            .filter(|name| name != DEFAULT_USER || !self.is_open())
            .collect()
    }

    /// The users by name.
    pub fn into_map(self) -> OrderedMap<String, User> {
        self.0
    }

    /// Whether `default` is among the users, and needs no password.
    pub fn is_open(&self) -> bool {
        self.0.get(DEFAULT_USER).is_some_and(|user| user.accepts(None))
    }

    fn add(&mut self, line: &str) -> anyhow::Result<()> {
        let without_code = |error: &str| anyhow::anyhow!("{}", error.trim_start_matches("ERR "));
        let mut words = line.split_ascii_whitespace();
        let name = match (words.next(), words.next()) {
            (None, _) => return Ok(()),
            (Some(first), _) if first.starts_with('#') => return Ok(()),
            (Some("user"), Some(name)) => check_name(name.as_bytes()).map_err(without_code)?,
            _ => anyhow::bail!("write `user NAME RULES...`"),
        };
        let user = User::default().with_rules(words).map_err(|error| without_code(&error.to_string()))?;
        anyhow::ensure!(self.0.insert(name.to_owned(), user).is_none(), "the user '{name}' is there twice");
        Ok(())
    }
}

impl Plan {
    /// Compares `wanted` with the users of the first process of `target` that answers.
    ///
    /// # Errors
    /// No process answers, access is denied, or nobody could change the users afterwards.
    pub fn new(target: &Target, mut wanted: Users, source: Source) -> anyhow::Result<Self> {
        let connections = target.connect_all()?;
        let own = Login::current().map_or_else(|| DEFAULT_USER.to_owned(), |login| login.user);
        let mut failure = anyhow::anyhow!("the cluster has no address");
        for (Process { address, .. }, client) in connections {
            match client.and_then(|mut client| Ok((current_list(&mut client, &own)?, client))) {
                Ok((list, client)) => {
                    let current = Users::parse(&lines_of(&list)?.join("\n"), "ACL LIST")?;
                    if source == Source::MissingInCluster {
                        wanted.0.retain(|name, _| !current.0.contains_key(name));
                    }
                    let keeps_default = source == Source::Backup && wanted.is_open() && !current.is_open();
                    if keeps_default {
                        wanted.0.remove(DEFAULT_USER);
                    }
                    let prunes = source == Source::File { prunes: true };
                    anyhow::ensure!(
                        leaves_an_administrator(&current, &wanted, prunes),
                        "afterwards no user could log in and run ACL SETUSER, so no user was changed: give one of them \
                         `on`, a password and `+acl`"
                    );
                    let leaves_open = if wanted.0.contains_key(DEFAULT_USER) {
                        wanted.is_open()
                    } else {
                        current.is_open()
                    };
                    let stays =
                        |name: &&String| !prunes && *name != DEFAULT_USER && !wanted.0.contains_key(*name);
                    let others = current.0.keys().filter(stays).cloned().collect();
                    let edits = edits(current, wanted, prunes, &own);
                    return Ok(Self { client, edits, keeps_default, leaves_open, others });
                }
                Err(error) if error.is::<AccessDenied>() => return Err(error),
                Err(error) => {
                    failure = anyhow::anyhow!("{address} does not list its users: {error:#}; {IS_IT_RUNNING}")
                }
            }
        }
        Err(failure)
    }

    /// Checks the right to create and change users, if the plan needs it. Changes nothing.
    ///
    /// # Errors
    /// The right is missing.
    pub fn check_right(mut self) -> anyhow::Result<()> {
        if self.edits.iter().all(|edit| edit.wanted.is_none()) {
            return Ok(());
        }
        // A server checks the right before it reads the rules, so an invalid rule shows the right and changes nothing.
        match self.client.call(&["ACL", "SETUSER", DEFAULT_USER, "?"]) {
            Err(error) if error.is::<AccessDenied>() => Err(error.context("the users could not be changed")),
            _ => Ok(()),
        }
    }

    /// Whether `default` needs no password after the changes.
    pub fn leaves_open(&self) -> bool {
        self.leaves_open
    }

    /// The lines that go and come. No password or hash is shown.
    pub fn difference(&self) -> Vec<String> {
        let kept = "the user default stays as it is: in the backup it needs no password, which would open this cluster";
        self.edits.iter().flat_map(Edit::lines).chain(self.keeps_default.then(|| kept.to_owned())).collect()
    }

    /// Names the users that are deleted, if there are any.
    pub fn loss(&self) -> Option<String> {
        let names: Vec<&str> =
            self.edits.iter().filter(|edit| edit.wanted.is_none()).map(|edit| &*edit.name).collect();
        list(&names)
    }

    /// Names the users that stay although they are not among the wanted ones, if there are any.
    pub fn others(&self) -> Option<String> {
        list(&Vec::from_iter(self.others.iter().map(String::as_str)))
    }

    /// Makes the changes, each user's at once. Returns a summary.
    ///
    /// # Errors
    /// A change is refused or not confirmed. The earlier ones stay.
    pub fn apply(mut self) -> anyhow::Result<String> {
        for (done, Edit { name, wanted, .. }) in self.edits.iter().enumerate() {
            let line = wanted.as_ref().map(User::to_string);
            let command = match &line {
                Some(line) => ["ACL", "SETUSER", name, "reset"].into_iter().chain(line.split(' ')).collect(),
                None => vec!["ACL", "DELUSER", name],
            };
            self.client.call(&command).with_context(|| {
                format!(
                    "stopped at the user '{}', after {done} of {}",
                    escape(name),
                    counted(self.edits.len() as u64, "change", "changes")
                )
            })?;
        }
        Ok(self.summary(["created", "changed", "deleted"]))
    }

    /// Counts the users that are new, changed and deleted, with these three words.
    pub fn summary(&self, words: [&str; 3]) -> String {
        let count = |kind| {
            self.edits.iter().filter(|edit| (edit.was.is_some(), edit.wanted.is_some()) == kind).count()
        };
        let [new, changed, deleted] = [(false, true), (true, true), (true, false)].map(count);
        format!("users: {new} {}, {changed} {}, {deleted} {}", words[0], words[1], words[2])
    }
}

/// Counts and names users, as in `2 users (app, ops)`.
fn list(names: &[&str]) -> Option<String> {
    let noun = if names.len() == 1 { "user" } else { "users" };
    (!names.is_empty()).then(|| format!("{} {noun} ({})", names.len(), names.join(", ")))
}

/// Returns the reply to ACL LIST, once the process has all committed changes. One that is cut off lists the users as they
/// were, so that a user who must be changed or deleted could seem to need nothing. `own` is the user of the connection.
fn current_list(client: &mut Client, own: &str) -> anyhow::Result<Value> {
    // Find out within the short timeout whether the process answers at all.
    let list = client.call(&["ACL", "LIST"])?;
    client.set_timeout(CHANGE_TIMEOUT);
    // A change brings the process up to date even if it has no effect.
    let nobody = format!("ringfort-nobody-{:016x}", ringfort_net::system::random());
    for change in [["ACL", "DELUSER", &nobody], ["ACL", "SETUSER", own]] {
        match client.call(&change) {
            Err(error) if matches!(error.downcast_ref(), Some(AccessDenied::NotPermitted)) => {}
            changed => return changed.and_then(|_| client.call(&["ACL", "LIST"])),
        }
    }
    // This user can only compare: each change will be refused.
    Ok(list)
}

/// Whether some user can log in and run ACL SETUSER after the [`edits`].
fn leaves_an_administrator(current: &Users, wanted: &Users, prunes: bool) -> bool {
    let words: [&[u8]; 3] = [b"ACL", b"SETUSER", DEFAULT_USER.as_bytes()];
    let spec = commands::lookup(words[0]).and_then(|acl| acl.validate(words[1..].iter().copied()).ok());
    let spec = spec.expect("the command table has ACL SETUSER");
    let stays = |name: &String| !wanted.0.contains_key(name) && (!prunes || name == DEFAULT_USER);
    current.0.iter().filter(|(name, _)| stays(name)).chain(&wanted.0).any(|(name, user)| {
        user.accepts(user.passwords().first())
            && user
                .restrictions(name)
                .is_none_or(|rights| rights.judge(spec, words.len(), &|i| words[i], &mut 0).is_ok())
    })
}

/// Lists the changes. That of the user `own` comes last, because it may take the right to make the others.
fn edits(mut current: Users, wanted: Users, prunes: bool, own: &str) -> Vec<Edit> {
    let edit = |(name, user): (String, User)| Edit { was: current.0.remove(&name), name, wanted: Some(user) };
    let mut edits: Vec<Edit> =
        wanted.0.into_iter().map(edit).filter(|edit| edit.was != edit.wanted).collect();
    let others = current.0.into_iter().filter(|(name, _)| prunes && name != DEFAULT_USER);
    edits.extend(others.map(|(name, user)| Edit { name, was: Some(user), wanted: None }));
    sort::by_key(&mut edits, |edit| edit.name == own);
    edits
}

impl Edit {
    fn lines(&self) -> impl Iterator<Item = String> {
        let before = self.was.as_ref().map(User::to_string).unwrap_or_default();
        let shown = move |sign: char, user: &User| {
            let line = user.to_string();
            let words = line.split(' ').map(|word| match word.starts_with('#') {
                true if before.split(' ').any(|known| known == word) => "(password)",
                true => "(new password)",
                false => word,
            });
            escape(&format!("{sign} user {} {}", self.name, words.collect::<Vec<_>>().join(" ")))
        };
        [self.was.as_ref().map(|user| shown('-', user)), self.wanted.as_ref().map(|user| shown('+', user))]
            .into_iter()
            .flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wrong_line_is_named() {
        let text = "# a comment\n\nuser a on\nusr b\nuser c +nosuch\nuser a off\nuser d \x1b[2J\n";
        assert_eq!(
            Users::parse(text, "f").unwrap_err().to_string(),
            "f:4: write `user NAME RULES...`\n\
             f:5: Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL\n\
             f:6: the user 'a' is there twice\n\
             f:7: Error in ACL SETUSER modifier '\\u{1b}[2J': Syntax error"
        );
    }

    #[test]
    fn somebody_must_be_able_to_change_the_users_afterwards() {
        let current = Users::parse("user default off nopass +@all\nuser ops on >a +@all", "").unwrap();
        for (file, prunes, is_accepted) in [
            ("", false, true),
            ("", true, false),
            ("user ops off >a +@all", false, false),
            ("user ops on +@all", false, false),
            ("user ops on >a +@all -acl|setuser", false, false),
            ("user new on >a (+acl|setuser)", true, true),
            ("user default on nopass +acl", true, true),
        ] {
            let wanted = Users::parse(file, "").unwrap();
            assert_eq!(leaves_an_administrator(&current, &wanted, prunes), is_accepted, "{file}");
        }
    }

    #[test]
    fn the_difference_hides_passwords_and_ends_with_the_own_user() {
        let lines = |prunes| {
            let current =
                Users::parse("user admin on >a\nuser default on\nuser same +get\nuser old", "").unwrap();
            let wanted = Users::parse("user admin on >a >b\nuser new\nuser same -@all +GET", "").unwrap();
            edits(current, wanted, prunes, "admin").iter().flat_map(Edit::lines).collect::<Vec<_>>()
        };
        assert_eq!(
            lines(true),
            [
                "+ user new off sanitize-payload resetchannels -@all",
                "- user old off sanitize-payload resetchannels -@all",
                "- user admin on sanitize-payload (password) resetchannels -@all",
                "+ user admin on sanitize-payload (password) (new password) resetchannels -@all",
            ]
        );
        assert_eq!(lines(false).len(), 3);
    }
}
