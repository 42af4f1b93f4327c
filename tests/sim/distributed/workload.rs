//! Draws the requests of the workload.

use super::moves::Pools;
use super::request::{Action, List, Request, UNCHECKED_DATABASE};
use super::script::Script;
use super::{TAGS, Tags, moments};
use crate::options::{Options, SECOND};
use ringfort_testing::Rng;

/// Number of lists that are in use at any time. Two slots have two of them.
const LISTS: usize = TAGS + 2;
/// Appends after which a list is replaced by a new one, so that reads stay short.
const APPENDS_MAX: u64 = 24;
/// Scripts after which their text changes.
const SCRIPTS_PER_EDITION: u64 = 32;
/// The scripts of a run, counted from 1, that hold their slots for long.
const LONG_SCRIPTS: [u64; 2] = [3, 12];
/// How long such a script takes at the highest latency, unless that would need more than [`ROUND_TRIPS_MAX`].
const LONG_SCRIPT_US: u64 = 5 * SECOND;
const ROUND_TRIPS_MAX: u64 = 3_000;
/// Number of pools that one probe reads.
const POOLS_PER_PROBE: usize = 8;

/// Commands for [`Action::Unchecked`]. `@` stands for a key, `%` for a key of any slot, and `#` for a small number.
const UNCHECKED: [&str; 33] = [
    "SADD @s a# b# #",
    "SPOP @s 2",
    "SMOVE @s %t #",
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
    "RENAME @v %w",
    "RENAME %w @v",
    "COPY @s @t REPLACE",
    "COPY @h %h REPLACE",
    "SINTERSTORE @t %s @s",
    "RPOPLPUSH @l %l",
    "MSETNX @w # %v #",
    "SORT @s ALPHA LIMIT 0 3 STORE @l",
    "PEXPIRE @s #00",
    "MSET @v # %v #",
    "DEL @s %h %l",
    "EXISTS @v %v",
    "JSON.MSET @j $ [#,[]] %j $ [[#]]",
    "JSON.ARRAPPEND @j $..* #",
    "JSON.DEL @j $[0]",
    "JSON.MGET @j %j $[0]",
    "BF.INSERT @b CAPACITY 2 ITEMS # a#",
    "RENAME @b %b",
    "EVAL \"redis.call('SADD',KEYS[1],math.random(9)) return redis.call('SPOP',KEYS[1])\" 1 @s",
    "EVAL \"return redis.call('SET',KEYS[1],redis.call('TIME')[2],'GET')\" 1 @v",
];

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
    pools: Pools,
    /// The number of requests so far for [`moments`]; `None` if eviction would break their law.
    timed: Option<usize>,
    /// The number of scripts so far that may cross slots.
    scripts: u64,
    /// The round trips of a long script.
    round_trips: u64,
}

impl Workload {
    pub(crate) fn of(options: &Options) -> Self {
        let (tags, is_small) = (Tags::of(options), options.memory.is_some());
        Self {
            tags,
            is_small,
            value: 0,
            appends: [0; LISTS],
            expiring: [0; TAGS],
            pools: Pools::default(),
            timed: (!is_small).then_some(0),
            scripts: 0,
            round_trips: 0,
        }
    }

    /// Sets the length of a long script that is drawn at `now`. Such a script can stop every other client, because a
    /// transaction that has yielded three times waits for it with its holds. So it is cut to the time that is left for faults,
    /// as a pause is, and a run that times large values has none.
    pub(crate) fn fit_long_scripts(&mut self, options: &Options, now: u64) {
        let left_us = if options.has_large_values { 0 } else { options.faults_us.saturating_sub(now) };
        self.round_trips = ROUND_TRIPS_MAX.min(LONG_SCRIPT_US.min(left_us) / (2 * options.latency_us.1));
    }

    /// Draws a request for a proxy.
    pub(crate) fn draw(&mut self, rng: &mut Rng) -> Request {
        if rng.one_in(100) {
            let next = UNCHECKED_DATABASE + 1;
            let command = if rng.one_in(2) {
                "FLUSHDB".to_owned()
            } else {
                format!("SWAPDB {UNCHECKED_DATABASE} {next}")
            };
            if rng.one_in(2) {
                return Request::plain(Action::Unchecked(command));
            }
            // The checked keys are in other databases, and must come through the overlay's mark unharmed.
            let (before, behind) = (self.draw_actions(rng), self.draw_actions(rng));
            return Request::transaction(
                before.into_iter().chain([Action::Unchecked(command)]).chain(behind).collect(),
            );
        }
        if rng.one_in(2) {
            let number = rng.index(LISTS);
            return Request::plain(self.draw_action(rng, number));
        }
        let actions = match rng.one_in(3) && !self.is_small {
            true => self.pools.draw(rng).into_iter().map(Action::Pool).collect(),
            false if let Some(request) = self.timed.filter(|_| rng.one_in(4)) => {
                self.timed = Some(request + 1);
                moments::draw(rng, request)
            }
            false => self.draw_actions(rng),
        };
        match (rng.below(6), &actions[..]) {
            (0..2, _) if actions.iter().all(|action| self.can_be_called(action)) => {
                Request::plain(self.script(rng, actions, false))
            }
            (0..5, [Action::Pool(action)]) if !action.is_census() => Request::plain(Action::Pool(*action)),
            _ => self.draw_transaction(rng, actions),
        }
    }

    /// Draws a transaction that executes `actions`, the last ones perhaps in a script.
    fn draw_transaction(&mut self, rng: &mut Rng, mut actions: Vec<Action>) -> Request {
        let first = rng.index(actions.len());
        if rng.one_in(5) && actions[first..].iter().all(|action| self.can_be_called(action)) {
            let calls = actions.split_off(first);
            actions.push(self.script(rng, calls, true));
        }
        let watched = (rng.one_in(4) && !self.is_small).then(|| self.list(rng.index(LISTS)));
        Request { watched, ..Request::transaction(actions) }
    }

    /// Whether a script may execute an action. Full memory can refuse single calls, which would unbalance the bank.
    fn can_be_called(&self, action: &Action) -> bool {
        match action {
            Action::Unchecked(command) => !command.starts_with("EVAL"),
            Action::Add { .. } | Action::Stamp(_) | Action::Create { .. } => !self.is_small,
            _ => true,
        }
    }

    fn script(&mut self, rng: &mut Rng, actions: Vec<Action>, is_in_multi: bool) -> Action {
        self.scripts += 1;
        let mut script = Script::draw(rng, actions, self.scripts / SCRIPTS_PER_EDITION, is_in_multi);
        if LONG_SCRIPTS.contains(&self.scripts) {
            script.round_trips = self.round_trips;
        }
        Action::Script(script)
    }

    /// Draws the actions of a transaction or script.
    fn draw_actions(&mut self, rng: &mut Rng) -> Vec<Action> {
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
        actions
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
    /// list and pool.
    pub(crate) fn probes(&mut self) -> Vec<Request> {
        let lists = (0..LISTS).filter(|_| !self.is_small).flat_map(|number| {
            (0..=self.list(number).generation).map(move |generation| List { number, generation })
        });
        let mut probes: Vec<_> = lists.map(|list| Request::plain(Action::Read(list))).collect();
        for censuses in self.pools.censuses().chunks(POOLS_PER_PROBE) {
            probes.push(Request::transaction(censuses.concat().into_iter().map(Action::Pool).collect()));
        }
        probes.push(Request::transaction(vec![Action::Stamp(Some(self.fresh())), Action::Audit]));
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
