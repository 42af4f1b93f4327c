//! Draws pipelines, and spells their commands.

use super::NAMES;
use crate::laws::one_redis::{KEYS, Op};
use ringfort_testing::Rng;

/// Most requests of one pipeline.
const DEPTH_MAX: u64 = 32;
/// The distance between the values of SET. All amounts of INCRBY together stay below half of it, so the difference between two
/// values of a key names the write.
const VALUE_STEP: u64 = 10_000_000_000;
/// An option that changes nothing here. Only plain SETs have it, so it shows where a batch has taken them.
pub(super) const PLAIN_MARK: &str = "KEEPTTL";
/// The start of the name of a missing key that only one MGET reads. That MGET has no command before it, so no cut can hit it.
pub(super) const LEADING_MARK: &str = "{ordered:a}:leading:";
/// Reads one key, and increments another.
const SCRIPT: &str = "return {redis.call('GET', ARGV[1]), redis.call('INCRBY', ARGV[2], ARGV[3])}";

/// The commands that a server promises to execute at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Atomicity {
    OneKey,
    /// EXECs and scripts too.
    Transactions,
    /// MGET, EXISTS, MSET and DEL too.
    SeveralKeys,
    /// DBSIZE, KEYS and FLUSHDB too.
    AllKeys,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    /// A plain MGET with a last key that starts with [`LEADING_MARK`].
    Leading,
    Exec,
    /// A script that declares so many of its two keys. With one it crosses slots, unless they share a slot.
    Script(usize),
}

/// A command, an EXEC or a script.
#[derive(Debug)]
pub(crate) struct Request {
    pub(super) ops: Vec<Op>,
    pub(super) form: Form,
    /// Unique in a run.
    number: u64,
}

impl Request {
    pub(super) fn is_write(&self) -> bool {
        self.ops.iter().any(Op::is_write)
    }

    /// The inline commands. Each gets one reply.
    pub(crate) fn lines(&self) -> Vec<String> {
        match (self.form, &self.ops[..]) {
            // No other read has the same bytes, so a repetition can be seen on the links.
            (Form::Plain, [Op::Get(key)]) if self.number.is_multiple_of(4) => {
                vec![format!("GETRANGE {} 0 {}", NAMES[*key], VALUE_STEP + self.number)]
            }
            (Form::Plain, [op @ Op::Set(..)]) if self.number.is_multiple_of(2) => {
                vec![format!("{} {PLAIN_MARK}", line(op))]
            }
            (Form::Leading, [op]) => vec![format!("{} {LEADING_MARK}{}", line(op), self.number)],
            (Form::Script(declared), [Op::Get(read), Op::IncrBy(written, amount)]) => {
                let keys = [NAMES[*read], NAMES[*written]];
                vec![format!(
                    "EVAL \"{SCRIPT}\" {declared} {} {} {amount}",
                    keys[..declared].join(" "),
                    keys.join(" ")
                )]
            }
            (Form::Exec, ops) => ["MULTI".to_owned()]
                .into_iter()
                .chain(ops.iter().map(line))
                .chain(["EXEC".to_owned()])
                .collect(),
            (_, ops) => ops.iter().map(line).collect(),
        }
    }
}

fn line(op: &Op) -> String {
    let names = |keys: &[usize], suffix: &str| -> String {
        keys.iter().map(|key| format!(" {}{suffix}", NAMES[*key])).collect()
    };
    match op {
        Op::Get(key) => format!("GET {}", NAMES[*key]),
        Op::MGet(keys) => format!("MGET{}", names(keys, "")),
        Op::Exists(keys) => format!("EXISTS{}", names(keys, "")),
        Op::DbSize => "DBSIZE".to_owned(),
        Op::Keys => "KEYS *".to_owned(),
        Op::Set(key, value) => format!("SET {} {value}", NAMES[*key]),
        Op::IncrBy(key, amount) => format!("INCRBY {} {amount}", NAMES[*key]),
        Op::MSet(keys, value) => format!("MSET{}", names(keys, &format!(" {value}"))),
        Op::Del(keys) => format!("DEL{}", names(keys, "")),
        Op::Flush => "FLUSHDB".to_owned(),
    }
}

/// Draws one pipeline.
pub(crate) struct Drawer<'a> {
    rng: &'a mut Rng,
    /// The last number that a request or a value of the run has got.
    number: &'a mut u64,
    atomicity: Atomicity,
    /// The pipeline uses so many of the first keys.
    keys_len: usize,
}

impl<'a> Drawer<'a> {
    pub(crate) fn new(rng: &'a mut Rng, number: &'a mut u64, atomicity: Atomicity) -> Self {
        let keys_len = if rng.one_in(6) { 2 } else { KEYS };
        Self { rng, number, atomicity, keys_len }
    }

    /// `is_idle` says whether the connection has all its replies.
    pub(crate) fn pipeline(mut self, may_write: bool, is_idle: bool) -> Vec<Request> {
        let writes_percent = if may_write { [10, 50, 100, 100][self.rng.index(4)] } else { 0 };
        let mut requests = Vec::new();
        for _ in 0..self.rng.spread(1, DEPTH_MAX) {
            let is_write = self.rng.below(100) < writes_percent;
            requests.push(self.request(is_write));
        }
        if is_idle && matches!((requests[0].form, &requests[0].ops[..]), (Form::Plain, [Op::MGet(_)])) {
            requests[0].form = Form::Leading;
        }
        requests
    }

    fn request(&mut self, is_write: bool) -> Request {
        let has_transactions = self.atomicity >= Atomicity::Transactions;
        let (form, ops) = match self.rng.below(24) {
            0 | 1 if has_transactions && is_write => {
                let are_both_writes = self.rng.one_in(2);
                (Form::Exec, vec![self.op(are_both_writes), self.op(true)])
            }
            0 if has_transactions && self.rng.one_in(3) => (Form::Exec, vec![self.op(false), self.op(false)]),
            2 if has_transactions && is_write => {
                let ops = vec![Op::Get(self.key()), Op::IncrBy(self.key(), self.fresh())];
                (Form::Script(1 + self.rng.index(2)), ops)
            }
            _ => (Form::Plain, vec![self.op(is_write)]),
        };
        Request { ops, form, number: self.fresh() }
    }

    fn op(&mut self, is_write: bool) -> Op {
        let (has_several, has_all) =
            (self.atomicity >= Atomicity::SeveralKeys, self.atomicity == Atomicity::AllKeys);
        match (is_write, self.rng.below(100)) {
            (false, 0..16) if has_several => Op::MGet(self.keys()),
            (false, 16..20) if has_several => Op::Exists(self.keys()),
            (false, 20..24) if has_all => Op::DbSize,
            (false, 24..26) if has_all => Op::Keys,
            (false, _) => Op::Get(self.key()),
            (true, 0..10) if has_several => Op::MSet(self.keys(), self.fresh() * VALUE_STEP),
            (true, 10..18) if has_several => Op::Del(self.keys()),
            (true, 18..20) if has_all => Op::Flush,
            (true, 20..26) => Op::Del(vec![self.key()]),
            (true, 26..56) => Op::IncrBy(self.key(), self.fresh()),
            (true, _) => Op::Set(self.key(), self.fresh() * VALUE_STEP),
        }
    }

    fn key(&mut self) -> usize {
        self.rng.index(self.keys_len)
    }

    /// Draws two or more different keys.
    fn keys(&mut self) -> Vec<usize> {
        let mut left: Vec<usize> = (0..self.keys_len).collect();
        let len = self.rng.range(2, self.keys_len.min(4) as u64);
        (0..len).map(|_| left.swap_remove(self.rng.index(left.len()))).collect()
    }

    fn fresh(&mut self) -> u64 {
        *self.number += 1;
        *self.number
    }
}
