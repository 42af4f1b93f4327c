//! Draws the requests of the workload, and writes them as commands.

use super::{TAGS, Tags};
use crate::options::Options;
use crate::rng::Rng;

/// Number of lists that are in use at any time. Two slots have two of them.
const LISTS: usize = TAGS + 2;
/// Appends after which a list is replaced by a new one, so that reads stay short.
const APPENDS_MAX: u64 = 24;
/// Number of the bank's accounts.
pub(super) const ACCOUNTS: usize = TAGS + 2;
/// Number of the bank's stamps.
const STAMPS: usize = 4;
/// The database of every second list of the slots from the third on.
const LIST_DATABASE: u8 = 5;
/// The database of [`Action::Unchecked`]. It is flushed, and swapped with the next one.
const UNCHECKED_DATABASE: u8 = 6;

/// Commands for [`Action::Unchecked`]. `@` stands for a key, `%` for a key of any slot, and `#` for a small number.
const UNCHECKED: [&str; 22] = [
    "SADD @s a# b# #",
    "SPOP @s 2",
    "SMOVE @s @t #",
    "XADD @x MAXLEN 3 * f #",
    "HSET @h f# 1 g 2",
    "HINCRBY @h g #",
    "HPEXPIRE @h #0 FIELDS 2 f# g",
    "HGETALL @h",
    "SET @v # PX #0 GET",
    "INCR @v",
    "GETEX @v PX #0",
    "PTTL @v",
    "SETRANGE @v #0 v",
    "RENAME @v @w",
    "COPY @s @t REPLACE",
    "SORT @s ALPHA LIMIT 0 3 STORE @l",
    "PEXPIRE @s #00",
    "MSET @v # %v #",
    "DEL @s %h %l",
    "EXISTS @v %v",
    "EVAL \"redis.call('SADD',KEYS[1],math.random(9)) return redis.call('SPOP',KEYS[1])\" 1 @s",
    "EVAL \"return redis.call('SET',KEYS[1],redis.call('TIME')[2],'GET')\" 1 @v",
];

/// A list of unique numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct List {
    /// Determines the slot.
    number: usize,
    /// Counts the lists that have had this number.
    generation: u64,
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
    /// A command whose reply is not checked, in [`UNCHECKED_DATABASE`].
    Unchecked(String),
}

impl Action {
    fn database(&self) -> u8 {
        match self {
            Self::Append { list, .. } | Self::Read(list) => list.database(),
            Self::Unchecked(_) => UNCHECKED_DATABASE,
            _ => 0,
        }
    }

    fn command(&self, tags: &Tags) -> String {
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
            Self::Unchecked(command) => command.clone(),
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
    fn plain(action: Action) -> Self {
        Self { watched: None, is_transaction: false, actions: vec![action] }
    }

    /// The inline commands. They leave the connection in database 0.
    pub(crate) fn commands(&self, tags: &Tags) -> Vec<String> {
        self.commands_with_roles(tags).into_iter().map(|(command, _)| command).collect()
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

    /// Whether the request is a transaction that uses lists of several slots.
    pub(crate) fn has_lists_of_several_slots(&self) -> bool {
        let slot = |action: &Action| match action {
            Action::Append { list, .. } | Action::Read(list) => Some(list.number % TAGS),
            _ => None,
        };
        self.actions.iter().filter_map(slot).min() != self.actions.iter().filter_map(slot).max()
    }
}

/// Generates the requests.
#[derive(Debug)]
pub(crate) struct Workload {
    pub(crate) tags: Tags,
    /// Whether there is a memory limit. Lists would use it up, and need the exact replies that eviction does not give.
    is_small: bool,
    /// The last value that was appended or stamped.
    value: u64,
    /// The number of appends so far to the lists of each number.
    appends: [u64; LISTS],
    /// The number of expiring keys so far in each slot.
    expiring: [usize; TAGS],
}

impl Workload {
    pub(crate) fn of(options: &Options) -> Self {
        let (tags, is_small) = (Tags::of(options), options.memory.is_some());
        Self { tags, is_small, value: 0, appends: [0; LISTS], expiring: [0; TAGS] }
    }

    /// Draws a request for a proxy.
    pub(crate) fn draw(&mut self, rng: &mut Rng) -> Request {
        if rng.one_in(150) {
            let next = UNCHECKED_DATABASE + 1;
            let command = if rng.one_in(2) {
                "FLUSHDB".to_owned()
            } else {
                format!("SWAPDB {UNCHECKED_DATABASE} {next}")
            };
            return Request::plain(Action::Unchecked(command));
        }
        if rng.one_in(2) {
            let number = rng.index(LISTS);
            return Request::plain(self.draw_action(rng, number));
        }
        // Some transactions stay in the partition that has two of the slots.
        let tags = if rng.one_in(6) { 2 } else { TAGS };
        let number = |rng: &mut Rng| rng.index(tags) + if rng.one_in(4) { TAGS } else { 0 };
        let mut actions = Vec::new();
        let is_read_only = rng.one_in(5) && !self.is_small;
        for _ in 0..rng.range(2, 4) {
            let (from, to) = (number(rng) % LISTS, number(rng) % LISTS);
            match rng.below(12) {
                0 => actions.push(Action::Audit),
                _ if is_read_only => actions.push(Action::Read(self.list(from))),
                1 => actions.extend(transfer(rng, from, to)),
                2 => actions.push(Action::Stamp((!rng.one_in(4)).then(|| self.fresh()))),
                _ => actions.push(self.draw_action(rng, from)),
            }
        }
        let watched = (rng.one_in(4) && !self.is_small).then(|| self.list(number(rng) % LISTS));
        Request { watched, is_transaction: true, actions }
    }

    /// Draws a request for a node's own port, which has only database 0 and allows only one slot: that of `tag`.
    pub(crate) fn draw_in_slot(&mut self, rng: &mut Rng, tag: usize) -> Request {
        let (mut actions, len) = (Vec::new(), rng.range(1, 2) as usize);
        let other = if tag + TAGS < LISTS { tag + TAGS } else { tag };
        if rng.one_in(8) {
            actions.extend(transfer(rng, tag, other));
        }
        while actions.len() < len {
            let number = if rng.one_in(2) { tag } else { other };
            // An append that is dropped here only makes its list shorter.
            actions.extend(Some(self.draw_action(rng, number)).filter(|action| action.database() == 0));
        }
        Request { watched: None, is_transaction: actions.len() > 1, actions }
    }

    /// Draws an action on a key in the slot of `number`.
    fn draw_action(&mut self, rng: &mut Rng, number: usize) -> Action {
        let (tag, life_ms) = (number % TAGS, rng.spread(20, 2_000));
        let newest = |expiring: &[usize]| expiring[tag] * TAGS + tag;
        match rng.below(if self.is_small { 8 } else { 20 }) {
            0 => {
                self.expiring[tag] += 1;
                Action::Create { key: newest(&self.expiring), life_ms }
            }
            1 | 2 => Action::Exists(newest(&self.expiring)),
            3 | 4 => Action::Prolong { key: newest(&self.expiring), life_ms },
            5..8 => {
                let [own, other] = [tag, rng.index(TAGS)].map(|tag| self.tags.name("any", tag));
                let command = UNCHECKED[rng.index(UNCHECKED.len())].replace('@', &own).replace('%', &other);
                Action::Unchecked(command.replace('#', &rng.range(1, 12).to_string()))
            }
            8..13 => Action::Read(self.list(number)),
            _ => self.append(number, rng.one_in(8)),
        }
    }

    /// The requests that must succeed once the faults have ended, the last one first. They use every slot, and read every
    /// list.
    pub(crate) fn probes(&mut self) -> Vec<Request> {
        let lists = (0..LISTS).filter(|_| !self.is_small).flat_map(|number| {
            (0..=self.list(number).generation).map(move |generation| List { number, generation })
        });
        let mut probes: Vec<_> = lists.map(|list| Request::plain(Action::Read(list))).collect();
        let actions = vec![Action::Stamp(Some(self.fresh())), Action::Audit];
        probes.push(Request { watched: None, is_transaction: true, actions });
        probes
    }

    fn append(&mut self, number: usize, is_script: bool) -> Action {
        let list = self.list(number);
        self.appends[number] += 1;
        Action::Append { list, value: self.fresh(), is_script }
    }

    fn list(&self, number: usize) -> List {
        List { number, generation: self.appends[number] / APPENDS_MAX }
    }

    fn fresh(&mut self) -> u64 {
        self.value += 1;
        self.value
    }
}

fn transfer(rng: &mut Rng, from: usize, to: usize) -> [Action; 2] {
    let amount = rng.range(1, 100).cast_signed();
    [Action::Add { account: from, amount: -amount }, Action::Add { account: to, amount }]
}
