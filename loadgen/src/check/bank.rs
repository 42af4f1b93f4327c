//! Transactions: what is sent, and the judgement on what EXEC answers. Pure.
//!
//! A *bank* is five keys of one slot: four accounts that start at 0, and a counter that every transfer increments.
//!
//! | transaction | commands | what it shows |
//! | --- | --- | --- |
//! | transfer | DECRBY, INCRBY | lost and duplicated transfers, as of any counter |
//! | watched transfer | WATCH and GET of two accounts; inside, GET and SET of both | the same; an EXEC over a changed key |
//! | audit | GET of every key | half a transfer: the sum is not 0; a stale counter |

use std::fmt;

use ringfort_resp::reply::Value;
use serde::Serialize;

use super::history::{History, Kind, ObjectId};
use crate::encode::command;
use crate::rng::Rng;

/// Enough for every node of a small cluster to lead some.
const BANKS: usize = 16;
pub(super) const ACCOUNTS: usize = 4;
const AMOUNT_MAX: u64 = 1000;

/// How many transactions were answered. Their violations count in the [`super::Report`].
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[non_exhaustive]
pub struct Transactions {
    /// Transfers without WATCH that were committed.
    pub transfers: u64,
    /// Transfers with WATCH that were committed.
    pub watched_transfers: u64,
    /// Transfers with WATCH whose EXEC answered nil.
    pub conflicts: u64,
    /// Sums that were read inside EXEC.
    pub audits: u64,
}

impl Transactions {
    /// Whether each kind was committed at least once. A server that refuses them all violates nothing.
    pub fn is_conclusive(&self) -> bool {
        self.transfers > 0 && self.watched_transfers > 0 && self.audits > 0
    }
}

impl fmt::Display for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transfers, watched_transfers, conflicts, audits } = self;
        write!(
            f,
            "transfers {transfers}, with WATCH {watched_transfers}, conflicts {conflicts}, sums read {audits}"
        )
    }
}

/// The banks of a run, each named by its counter; none in a run without transactions.
#[derive(Debug, Default)]
pub(super) struct Banks {
    pub(super) counters: Vec<ObjectId>,
    pub(super) answered: Transactions,
    last: usize,
}

impl Banks {
    pub(super) fn new(run: &str, history: &mut History) -> Self {
        let counters = (0..BANKS).map(|n| history.add(format!("rfcheck:{run}:{{bank{n}}}"), Kind::Counter));
        Self { counters: counters.collect(), ..Self::default() }
    }

    /// Half of the time the bank that was picked last, so that clients meet.
    pub(super) fn pick(&mut self, rng: &mut Rng) -> ObjectId {
        if rng.below(2) == 0 {
            self.last = rng.index(self.counters.len());
        }
        self.counters[self.last]
    }
}

/// The keys of the accounts beside a counter.
pub(super) fn accounts(counter: &str) -> [Vec<u8>; ACCOUNTS] {
    std::array::from_fn(|n| format!("{counter}:{n}").into_bytes())
}

/// An amount on its way between two accounts.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) from: Vec<u8>,
    pub(super) to: Vec<u8>,
    amount: i64,
}

impl Transfer {
    pub(super) fn draw(counter: &str, rng: &mut Rng) -> Self {
        let accounts = accounts(counter);
        let from = rng.index(ACCOUNTS);
        let to = (from + 1 + rng.index(ACCOUNTS - 1)) % ACCOUNTS;
        Self {
            from: accounts[from].clone(),
            to: accounts[to].clone(),
            amount: 1 + rng.below(AMOUNT_MAX) as i64,
        }
    }
}

/// What one EXEC does to the accounts.
#[derive(Debug)]
pub(super) enum Transaction {
    Transfer(Transfer),
    /// With the balances that were read after WATCH.
    Watched(Transfer, [i64; 2]),
    Audit,
}

impl Transaction {
    /// Appends its commands, and returns their number.
    pub(super) fn encode(&self, counter: &str, out: &mut Vec<u8>) -> usize {
        match self {
            Self::Transfer(Transfer { from, to, amount }) => {
                command(out, &[b"DECRBY", from, amount.to_string().as_bytes()]);
                command(out, &[b"INCRBY", to, amount.to_string().as_bytes()]);
                2
            }
            Self::Watched(Transfer { from, to, amount }, seen) => {
                command(out, &[b"GET", from]);
                command(out, &[b"GET", to]);
                command(out, &[b"SET", from, seen[0].saturating_sub(*amount).to_string().as_bytes()]);
                command(out, &[b"SET", to, seen[1].saturating_add(*amount).to_string().as_bytes()]);
                4
            }
            Self::Audit => {
                for account in accounts(counter) {
                    command(out, &[b"GET", &account]);
                }
                ACCOUNTS
            }
        }
    }

    /// What is wrong with the replies to its commands.
    pub(super) fn complaint(&self, replies: &[Value]) -> Option<String> {
        if let Some(error) = replies.iter().find_map(Value::as_error) {
            return Some(format!("a part of a transaction failed: {error}"));
        }
        let read = match self {
            Self::Transfer(_) => return None,
            Self::Watched(_, seen) => seen.len(),
            Self::Audit => ACCOUNTS,
        };
        let Some(balances) = replies.iter().take(read).map(balance).collect::<Option<Vec<_>>>() else {
            return Some("an account holds no number".to_owned());
        };
        if let Self::Watched(_, seen) = self {
            return (balances != seen)
                .then(|| format!("EXEC succeeded although watched keys went from {seen:?} to {balances:?}"));
        }
        let sum: i128 = balances.iter().copied().map(i128::from).sum();
        (sum != 0).then(|| format!("the sum of the accounts {balances:?} is {sum}, not 0"))
    }
}

/// The number in a reply to GET.
pub(super) fn balance(reply: &Value) -> Option<i64> {
    match reply {
        Value::Null => Some(0),
        Value::Bulk(digits) => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}
