//! The requests of the workload, and their commands.

use super::moves::PoolAction;
use super::script::Script;
use super::{TAGS, Tags, untagged};

/// Number of the bank's accounts.
pub(super) const ACCOUNTS: usize = TAGS + 2;
/// Number of the bank's stamps.
const STAMPS: usize = 4;
/// The database of every second list of the slots from the third on.
const LIST_DATABASE: u8 = 5;
/// The database of [`Action::Unchecked`]. It is flushed, and swapped with the next one.
pub(super) const UNCHECKED_DATABASE: u8 = 6;

/// A list of unique numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct List {
    /// Determines the slot.
    pub(super) number: usize,
    /// Counts the lists that have had this number.
    pub(super) generation: u64,
}

impl List {
    pub(super) fn name(self, tags: &Tags) -> String {
        format!("{}:{}", tags.name("list", self.number), self.generation)
    }

    fn database(self) -> u8 {
        if self.number >= 2 && self.generation % 2 == 1 { LIST_DATABASE } else { 0 }
    }
}

/// One command of a request. Keys are given by their numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Append {
        list: List,
        value: u64,
        is_script: bool,
    },
    Read(List),
    /// Adds to an account. The amounts of one transaction cancel out.
    Add {
        account: usize,
        amount: i64,
    },
    /// Sets all stamps to one value, or deletes them.
    Stamp(Option<u64>),
    /// Reads all accounts and stamps.
    Audit,
    /// Creates an expiring key.
    Create {
        key: usize,
        life_ms: u64,
    },
    /// Asks whether an expiring key exists.
    Exists(usize),
    /// Gives an expiring key a new life, if it exists.
    Prolong {
        key: usize,
        life_ms: u64,
    },
    /// Creates a key of a [set](super::moments).
    CreateTimed {
        key: usize,
        life_ms: u64,
    },
    /// Asks for the expiry of such a key.
    Expiry(usize),
    /// A command whose reply is not checked, in [`UNCHECKED_DATABASE`].
    Unchecked(String),
    Pool(PoolAction),
    Script(Script),
}

impl Action {
    /// The action as one that a script can call.
    pub(super) fn without_script(self) -> Self {
        match self {
            Self::Append { list, value, .. } => Self::Append { list, value, is_script: false },
            other => other,
        }
    }

    pub(super) fn database(&self) -> u8 {
        match self {
            Self::Append { list, .. } | Self::Read(list) => list.database(),
            Self::Unchecked(_) => UNCHECKED_DATABASE,
            _ => 0,
        }
    }

    pub(super) fn command(&self, tags: &Tags) -> String {
        let all = |kind, len| (0..len).map(|number| tags.name(kind, number)).collect::<Vec<_>>();
        match self {
            Self::Append { list, value, is_script: false } => format!("RPUSH {} {value}", list.name(tags)),
            Self::Append { list, value, is_script: true } => {
                format!("EVAL \"return redis.call('RPUSH',KEYS[1],ARGV[1])\" 1 {} {value}", list.name(tags))
            }
            Self::Read(list) => format!("LRANGE {} 0 -1", list.name(tags)),
            Self::Add { account, amount } => format!("INCRBY {} {amount}", tags.name("account", *account)),
            Self::Stamp(Some(value)) => {
                format!("MSET {} {value}", all("stamp", STAMPS).join(&format!(" {value} ")))
            }
            Self::Stamp(None) => format!("DEL {}", all("stamp", STAMPS).join(" ")),
            Self::Audit => {
                format!("MGET {}", [all("account", ACCOUNTS), all("stamp", STAMPS)].concat().join(" "))
            }
            Self::Create { key, life_ms } => format!("SET {} v PX {life_ms}", tags.name("expiring", *key)),
            Self::Exists(key) => format!("EXISTS {}", tags.name("expiring", *key)),
            Self::Prolong { key, life_ms } => format!("PEXPIRE {} {life_ms}", tags.name("expiring", *key)),
            Self::CreateTimed { key, life_ms } => format!("SET {} v PX {life_ms}", tags.name("timed", *key)),
            Self::Expiry(key) => format!("PEXPIRETIME {}", tags.name("timed", *key)),
            Self::Unchecked(command) => command.clone(),
            Self::Pool(action) => action.command(tags),
            Self::Script(script) => script.command(tags),
        }
    }
}

/// A transaction, or a single plain command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    /// A list that is watched and read before the transaction.
    pub(super) watched: Option<List>,
    pub(super) is_transaction: bool,
    pub(super) actions: Vec<Action>,
}

/// What a command of a [`Request`] is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Select,
    Watch,
    ReadWatched,
    Multi,
    Action,
    Exec,
}

impl Request {
    pub(super) fn plain(action: Action) -> Self {
        Self { watched: None, is_transaction: false, actions: vec![action] }
    }

    pub(super) fn transaction(actions: Vec<Action>) -> Self {
        Self { watched: None, is_transaction: true, actions }
    }

    /// The actions that the request may execute, with each script replaced by its calls. The flag marks conditional calls.
    pub(super) fn calls(&self) -> impl Iterator<Item = (&Action, bool)> {
        self.actions.iter().flat_map(|action| match action {
            Action::Script(script) => {
                script.calls.iter().map(|call| (&call.action, call.is_conditional)).collect()
            }
            _ => vec![(action, false)],
        })
    }

    /// The inline commands. They leave the connection in database 0.
    pub(crate) fn commands(&self, tags: &Tags) -> Vec<String> {
        let commands = self.commands_with_roles(tags).into_iter().map(|(command, _)| command);
        commands.map(|command| if tags.are_removed { untagged::command(&command) } else { command }).collect()
    }

    pub(super) fn commands_with_roles(&self, tags: &Tags) -> Vec<(String, Role)> {
        let in_database = |database: u8, commands: Vec<(String, Role)>| {
            let select = |database| vec![(format!("SELECT {database}"), Role::Select)];
            if database == 0 { commands } else { [select(database), commands, select(0)].concat() }
        };
        let mut all = Vec::new();
        if let Some(list) = self.watched {
            let watch = (format!("WATCH {}", list.name(tags)), Role::Watch);
            all = in_database(
                list.database(),
                vec![watch, (Action::Read(list).command(tags), Role::ReadWatched)],
            );
        }
        all.extend(self.is_transaction.then(|| ("MULTI".to_owned(), Role::Multi)));
        for action in &self.actions {
            all.extend(in_database(action.database(), vec![(action.command(tags), Role::Action)]));
        }
        all.extend(self.is_transaction.then(|| ("EXEC".to_owned(), Role::Exec)));
        all
    }
}
