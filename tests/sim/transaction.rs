//! The clients' transactions: the commands that they send, and the checks of the replies.
//!
//! A *pair* is three keys in one slot: two counters that every writing transaction increments, and a note that plain
//! SETs overwrite. The names have a hash tag, except in unsharded databases. The two counters' history is checked as
//! that of a single counter.

use crate::client::classify_reply;
use crate::history::{Answer, Key, Outcome, Request};
use crate::laws;
use crate::options::Options;
use crate::unsharded;
use crate::world::scripts;
use ringfort_resp::reply::Value;
use ringfort_testing::Rng;

/// Number of pairs in each database.
const PAIRS: u64 = 2;
/// Sharded databases that the clients of proxies use.
const DATABASES: [u8; 2] = [0, 9];
/// Does what the commands of [`Step::Exec`] do. It has no spaces, because those separate the arguments.
const SCRIPT: &str =
    "return{redis.call('GET',KEYS[1]),redis.call(ARGV[1],KEYS[2]),redis.call(ARGV[1],KEYS[3])}";

/// The middle part of [`Step::Limited`]: stores `ARGV[1]` bytes for a moment, and loops `ARGV[2]` times.
const BURDEN: &str =
    "redis.call('SETRANGE',KEYS[1],ARGV[1],'v')\nfor\ni=1,ARGV[2]+0\ndo\nend\nredis.call('DEL',KEYS[1])";
/// The value that the note has in the middle of [`Step::Limited`], and that nobody may ever read.
const UNFINISHED: u64 = 1 << 60;

/// The setting `script-units` of a seed whose scripts and transactions are sometimes cut by it.
pub(crate) fn tiny_budget(options: &Options) -> Option<u64> {
    let has_pairs = is_in(options.seed) || unsharded::is_in(options.seed);
    let is_free = !scripts::is_in(options.seed);
    (has_pairs && is_free).then_some(1000 + options.seed % 1000 * 37 % 1000)
}

/// Whether a seed has transactions in sharded databases. Three in eleven do.
pub(crate) fn is_in(seed: u64) -> bool {
    matches!(seed % 11, 0 | 2 | 7)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    pub(crate) number: u64,
    pub(crate) database: u8,
}

/// A batch of commands on a pair, sent together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// SET of the note to a value that it never had.
    Note(u64),
    /// WATCH and GET of the note and of one counter.
    Watch,
    /// WATCH of two keys that nobody writes. All clients watch the first, and the number makes the second a new one, so
    /// that the WATCH is logged.
    WatchUnwritten(u64),
    /// A script that does the same as an EXEC.
    Script { is_write: bool },
    /// MULTI, GET of the note, GET or INCR of both counters, EXEC.
    Exec { is_write: bool, watch: Watch },
    /// An EXEC or script that sets the note and increments both counters. Between the counters it stores `bytes` for a
    /// moment and loops `turns` times, which may pass a limit.
    Limited { is_exec: bool, note: u64, bytes: u64, turns: u64 },
}

/// When the keys of an EXEC are watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watch {
    Never,
    /// By an earlier [`Step::Watch`], so that faults can occur in between.
    Earlier,
    /// By an earlier [`Step::WatchUnwritten`], so that the EXEC must not be aborted.
    Unwritten,
    /// In the same packet.
    Now,
}

impl Pair {
    /// Returns the pairs that a client can reach. A node's own port has only database 0.
    pub(crate) fn all(seed: u64, is_proxy: bool) -> Vec<Self> {
        let sharded = DATABASES.into_iter().filter(|_| is_in(seed));
        let unsharded = unsharded::DATABASES.into_iter().filter(|_| unsharded::is_in(seed));
        let databases = sharded.chain(unsharded).filter(|&database| is_proxy || database == 0);
        databases.flat_map(|database| (0..PAIRS).map(move |number| Self { number, database })).collect()
    }

    /// The commands of a step.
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
            Step::WatchUnwritten(number) => {
                lines.extend([
                    "UNWATCH".to_owned(),
                    format!("WATCH {name}:unwritten {name}:unwritten:{number}"),
                ]);
            }
            Step::Script { is_write } => {
                let (eval, command) = if is_write { ("EVAL", "INCR") } else { ("EVAL_RO", "GET") };
                lines.push(format!("{eval} {SCRIPT} 3 {name}:note {name}:a {name}:b {command}"));
            }
            Step::Limited { is_exec: true, note, bytes, turns } => lines.extend([
                "MULTI".to_owned(),
                format!("SET {name}:note {UNFINISHED}"),
                format!("INCR {name}:a"),
                format!("EVAL {BURDEN} 1 {name}:burden {bytes} {turns}"),
                format!("SET {name}:note {note}"),
                format!("INCR {name}:b"),
                "EXEC".to_owned(),
            ]),
            Step::Limited { is_exec: false, note, bytes, turns } => lines.push(format!(
                "EVAL redis.call('SET',KEYS[2],'{UNFINISHED}')local\na=redis.call('INCR',KEYS[3]){BURDEN}\
                 return{{0,a,0,redis.call('SET',KEYS[2],ARGV[3]),redis.call('INCR',KEYS[4])}} \
                 4 {name}:burden {name}:note {name}:a {name}:b {bytes} {turns} {note}"
            )),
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
    /// The pair whose WATCH was sent and has no EXEC yet, and which keys it watches.
    watching: Option<(Pair, Watch)>,
    /// Note and counter as they were read after the last WATCH, if that succeeded.
    seen: Option<[u64; 2]>,
    /// Whether the last WATCH succeeded, and named only keys that nobody writes.
    is_unwritten: bool,
}

/// What a connection may send next.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Choices<'a> {
    pub(crate) pairs: &'a [Pair],
    pub(crate) is_proxy: bool,
    /// The highest database that the connection has selected.
    pub(crate) selected: u8,
    /// The setting `script-units`, if it is tiny.
    pub(crate) budget: Option<u64>,
}

impl TransactionState {
    /// Draws the next step. `fresh` is a value that has never been written.
    pub(crate) fn draw(&mut self, rng: &mut Rng, choices: Choices<'_>, fresh: u64) -> Request {
        let (Choices { pairs, is_proxy, selected, budget }, watched) = (choices, self.watching.take());
        let pair = watched.map_or_else(|| pairs[rng.index(pairs.len())], |(pair, _)| pair);
        // Below its feature level, SELECT is refused and the following commands run in database 0.
        let may_write = pair.database <= selected;
        let is_write = may_write && !rng.one_in(3);
        if let Some((_, watch)) = watched {
            return Request::Pair(pair, Step::Exec { is_write, watch });
        }
        let is_unsharded = Key::Pair(pair).is_unsharded();
        // Only through a proxy: a direct client may send each step on a different connection. Keys that are watched in
        // database 0 by mistake would not fit an EXEC in an unsharded database.
        let may_watch = is_proxy && (may_write || !is_unsharded);
        let step = match rng.below(8) {
            0 if may_write => Step::Note(fresh),
            1 | 2 if may_watch => Step::Watch,
            3 if may_watch => Step::WatchUnwritten(fresh),
            4 => Step::Exec { is_write, watch: Watch::Now },
            5 | 6 if may_write && is_unsharded => Step::Script { is_write },
            7 if let Some(units) = budget.filter(|_| may_write) => Step::Limited {
                is_exec: rng.one_in(2),
                note: fresh,
                // The larger offset is beyond the largest value.
                bytes: if rng.one_in(8) { 1 << 26 } else { rng.below(4000) },
                turns: rng.below(2 * units),
            },
            _ => Step::Exec { is_write, watch: Watch::Never },
        };
        self.watching = match step {
            Step::Watch => Some((pair, Watch::Earlier)),
            Step::WatchUnwritten(_) => Some((pair, Watch::Unwritten)),
            _ => None,
        };
        Request::Pair(pair, step)
    }

    /// Forgets the last WATCH, after a step that ran in the wrong database.
    pub(crate) fn forget_watch(&mut self) {
        (self.seen, self.is_unwritten) = (None, false);
    }

    /// Checks the replies to a step and returns its outcome, which for EXEC or a script is the counters' value. The two
    /// counters may differ only if keys are evicted.
    pub(crate) fn classify_reply(
        &mut self,
        step: Step,
        replies: &[Value],
        options: &Options,
    ) -> Result<Outcome, String> {
        for reply in replies {
            classify_reply(reply)?;
        }
        let last = &replies[replies.len() - 1];
        if step.watches() {
            self.seen = numbers(&replies[2..4]).filter(|_| replies[1].as_error().is_none());
            laws::undone_runs(self.seen.is_some_and(|[note, _]| note == UNFINISHED))
                .map_err(|v| v.to_string())?;
        }
        let was_unwritten = std::mem::take(&mut self.is_unwritten);
        let (is_write, watch) = match step {
            Step::Exec { is_write, watch } => (is_write, watch),
            Step::Script { is_write } => (is_write, Watch::Never),
            Step::Limited { .. } => return classify_limited(last, options),
            Step::WatchUnwritten(_) => {
                self.is_unwritten = last.as_error().is_none();
                return classify_reply(last);
            }
            Step::Note(_) | Step::Watch => return classify_reply(last),
        };
        let seen = self.seen.take();
        let found = match last {
            Value::Error(_) => return classify_reply(last),
            Value::Null if watch != Watch::Never => {
                // No run lasts the 5 minutes for which a name is kept, or restarts a partition after a power loss.
                let may_have_changed = watch != Watch::Unwritten || !was_unwritten;
                laws::needless_abort(may_have_changed).map_err(|v| v.to_string())?;
                return Ok(Outcome::Failed);
            }
            _ => last.elements().and_then(numbers),
        };
        let [note, a, b] = found.ok_or_else(|| format!("EXEC answered {last:?}"))?;
        laws::undone_runs(note == UNFINISHED).map_err(|v| v.to_string())?;
        if !options.evicts() {
            laws::whole_transactions(a, b).map_err(|v| v.to_string())?;
        }
        if let Some(seen) = seen {
            laws::unchanged_watch(&seen, &[note, a - u64::from(is_write)]).map_err(|v| v.to_string())?;
        }
        Ok(Outcome::Done(Answer::Integer(a as i64)))
    }
}

/// Checks the last reply to a [`Step::Limited`]. The history then checks that a failed one has not incremented.
fn classify_limited(reply: &Value, options: &Options) -> Result<Outcome, String> {
    match reply.elements() {
        Some([_, Value::Integer(a), _, _, Value::Integer(b)]) => {
            if !options.evicts() {
                laws::whole_transactions(*a as u64, *b as u64).map_err(|v| v.to_string())?;
            }
            Ok(Outcome::Done(Answer::Integer(*a)))
        }
        _ if reply.as_error().is_some() => classify_reply(reply),
        _ => Err(format!("a run answered {reply:?}")),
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
