//! The clients' transactions: the commands that they send, and the checks of the replies.
//!
//! A *pair* is three keys in one slot: two counters that every writing transaction increments, and a note that plain
//! SETs overwrite. The names are the same in every database. The two counters' history is checked as that of a single
//! counter.

use crate::client::classify_reply;
use crate::history::{Answer, Key, Outcome, Request};
use crate::options::Options;
use crate::rng::Rng;
use ringfort::shard::invariants as laws;
use ringfort_resp::reply::Value;

/// Number of pairs in each database.
const PAIRS: u64 = 2;
/// Databases that the clients of proxies use.
const DATABASES: [u8; 2] = [0, 9];

/// Whether a seed has transactions. Three in eleven do.
pub(crate) fn is_in(seed: u64) -> bool {
    matches!(seed % 11, 0 | 2 | 7)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    pub(crate) number: u64,
    database: u8,
}

/// A batch of commands on a pair, sent together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// SET of the note to a value that it never had.
    Note(u64),
    /// WATCH and GET of the note and of one counter.
    Watch,
    /// MULTI, GET of the note, GET or INCR of both counters, EXEC.
    Exec { is_write: bool, watch: Watch },
}

/// When the keys of an EXEC are watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watch {
    Never,
    /// By an earlier [`Step::Watch`], so that faults can occur in between.
    Earlier,
    /// In the same packet.
    Now,
}

impl Pair {
    /// Returns the pairs that a client can reach. A node's own port has only database 0.
    pub(crate) fn all(is_proxy: bool) -> Vec<Self> {
        let databases = DATABASES.into_iter().filter(|&database| is_proxy || database == 0);
        databases.flat_map(|database| (0..PAIRS).map(move |number| Self { number, database })).collect()
    }

    /// The commands of a step; they leave the connection in database 0.
    pub(crate) fn commands(self, step: Step, is_hot: bool) -> Vec<Vec<String>> {
        let name = Key::Pair(self).name(is_hot);
        let mut lines = Vec::new();
        if step.watches() {
            lines.push("UNWATCH".to_owned());
            lines.extend([
                format!("WATCH {name}:note {name}:a"),
                format!("GET {name}:note"),
                format!("GET {name}:a"),
            ]);
        }
        match step {
            Step::Watch => {}
            Step::Note(value) => lines.push(format!("SET {name}:note {value}")),
            Step::Exec { is_write, .. } => {
                let command = if is_write { "INCR" } else { "GET" };
                lines.extend(["MULTI".to_owned(), format!("GET {name}:note")]);
                lines.extend([
                    format!("{command} {name}:a"),
                    format!("{command} {name}:b"),
                    "EXEC".to_owned(),
                ]);
            }
        }
        if self.database != 0 {
            lines.insert(0, format!("SELECT {}", self.database));
            lines.push("SELECT 0".to_owned());
        }
        lines.iter().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
    }
}

impl Step {
    fn watches(self) -> bool {
        matches!(self, Self::Watch | Self::Exec { watch: Watch::Now, .. })
    }
}

/// A connection's transaction state.
#[derive(Debug, Default)]
pub(crate) struct TransactionState {
    /// The pair of the [`Step::Watch`] that was sent and has no EXEC yet.
    watching: Option<Pair>,
    /// Note and counter as they were read after the last WATCH, if that succeeded.
    seen: Option<[u64; 2]>,
    /// Whether a SELECT of another database has succeeded.
    has_selected: bool,
}

impl TransactionState {
    /// Draws the next step. `fresh` is a value that has never been written.
    pub(crate) fn draw(&mut self, rng: &mut Rng, is_proxy: bool, fresh: u64) -> Request {
        let (pairs, watched) = (Pair::all(is_proxy), self.watching.take());
        let pair = watched.unwrap_or_else(|| pairs[rng.index(pairs.len())]);
        // Below its feature level, SELECT is refused and the following commands run in database 0.
        let may_write = pair.database == 0 || self.has_selected;
        let is_write = may_write && !rng.one_in(3);
        if watched.is_some() {
            return Request::Pair(pair, Step::Exec { is_write, watch: Watch::Earlier });
        }
        let step = match rng.below(6) {
            0 if may_write => Step::Note(fresh),
            // Only through a proxy: a direct client may send each step on a different connection.
            1 | 2 if is_proxy => Step::Watch,
            3 => Step::Exec { is_write, watch: Watch::Now },
            _ => Step::Exec { is_write, watch: Watch::Never },
        };
        self.watching = (step == Step::Watch).then_some(pair);
        Request::Pair(pair, step)
    }

    /// Checks the replies to a step and returns its outcome, which for EXEC is the counters' value. The two counters
    /// may differ only if keys are evicted.
    pub(crate) fn classify_reply(
        &mut self,
        pair: Pair,
        step: Step,
        replies: &[Value],
        options: &Options,
    ) -> Result<Outcome, String> {
        for reply in replies {
            classify_reply(reply)?;
        }
        if pair.database != 0 && replies[0].as_error().is_some() {
            self.seen = None;
            return Ok(Outcome::Failed);
        }
        self.has_selected |= pair.database != 0;
        let replies = if pair.database == 0 { replies } else { &replies[1..replies.len() - 1] };
        if step.watches() {
            self.seen = numbers(&replies[2..4]).filter(|_| replies[1].as_error().is_none());
        }
        let last = &replies[replies.len() - 1];
        let Step::Exec { is_write, watch } = step else { return classify_reply(last) };
        let seen = self.seen.take();
        let found = match last {
            Value::Error(_) => return classify_reply(last),
            Value::Null if watch != Watch::Never => return Ok(Outcome::Failed),
            _ => last.elements().and_then(numbers),
        };
        let [note, a, b] = found.ok_or_else(|| format!("EXEC answered {last:?}"))?;
        if !options.evicts() {
            laws::whole_transactions(a, b).map_err(|v| v.to_string())?;
        }
        if let Some(seen) = seen {
            laws::unchanged_watch(&seen, &[note, a - u64::from(is_write)]).map_err(|v| v.to_string())?;
        }
        Ok(Outcome::Done(Answer::Integer(a as i64)))
    }
}

/// Parses the replies to GET or INCR as numbers. Nil counts as 0.
fn numbers<const N: usize>(replies: &[Value]) -> Option<[u64; N]> {
    let number = |reply: &Value| match reply {
        Value::Null => Some(0),
        Value::Integer(n) => u64::try_from(*n).ok(),
        _ => std::str::from_utf8(reply.as_bytes()?).ok()?.parse().ok(),
    };
    replies.iter().map(number).collect::<Option<Vec<_>>>()?.try_into().ok()
}
