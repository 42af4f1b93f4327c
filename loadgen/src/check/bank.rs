//! The bank workload, which checks that transactions are atomic and isolated. This module encodes the transactions and
//! checks EXEC's replies; it does no I/O.
//!
//! A *bank* is five keys: four accounts that start at 0, and a counter that every transfer increments. They share a
//! hash tag, or lie in any slots if the server allows that.
//!
//! | transaction | commands | what it detects |
//! | --- | --- | --- |
//! | transfer | DECRBY, INCRBY | lost and duplicated transfers, through the counter |
//! | watched transfer | WATCH and GET of two accounts, then GET and SET of both in MULTI | also an EXEC that ignored a changed key |
//! | audit | GET of every key; over several slots, one MGET of the accounts | a partial transfer (the sum is not 0); a stale counter |

use std::fmt;

use ringfort_resp::reply::Value;
use ringfort_resp::write_command;
use serde::Serialize;

use super::history::{History, Kind, ObjectId};
use ringfort_load::rng::Rng;

/// Number of banks of each layout: enough that every node of a small cluster leads some of them.
const BANKS: usize = 16;
pub(super) const ACCOUNTS: usize = 4;
const AMOUNT_MAX: u64 = 1000;

/// Counts of completed transactions. Their violations are counted in the [`super::Report`].
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Transactions {
    /// Transfers without WATCH that were committed.
    pub transfers: u64,
    /// Transfers with WATCH that were committed.
    pub watched_transfers: u64,
    /// Transfers with WATCH that were aborted: EXEC returned nil.
    pub conflicts: u64,
    /// Committed transactions that read all accounts of a bank and checked their sum.
    pub audits: u64,
    /// Transactions over several slots, which the other fields do not count. `None` if the server refuses them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cross_slot: Option<CrossSlot>,
}

/// Counts of completed transactions on keys without a hash tag.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct CrossSlot {
    /// Transfers without WATCH that were committed.
    pub transfers: u64,
    /// Transfers with WATCH that were committed.
    pub watched_transfers: u64,
    /// Transfers with WATCH that were aborted: EXEC returned nil.
    pub conflicts: u64,
    /// Committed transactions that read all accounts of a bank and checked their sum.
    pub audits: u64,
    /// Committed transactions that appended to lists or read them.
    pub list_transactions: u64,
    /// Plain commands on the same lists that succeeded.
    pub list_commands: u64,
}

impl Transactions {
    /// Whether each kind of transaction was committed at least once. Otherwise a clean report proves nothing, because a
    /// server that rejects every transaction has no violations either.
    pub fn is_conclusive(&self) -> bool {
        let has_each_kind = |counts: CrossSlot| {
            ![counts.transfers, counts.watched_transfers, counts.audits, counts.list_transactions]
                .contains(&0)
        };
        self.transfers > 0
            && self.watched_transfers > 0
            && self.audits > 0
            && self.cross_slot.is_none_or(has_each_kind)
    }
}

impl fmt::Display for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transfers, watched_transfers, conflicts, audits, cross_slot: _ } = self;
        write!(
            f,
            "transfers {transfers}, with WATCH {watched_transfers}, conflicts {conflicts}, sums read {audits}"
        )
    }
}

impl fmt::Display for CrossSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transfers, watched_transfers, conflicts, audits, list_transactions, list_commands } =
            *self;
        let banks = Transactions { transfers, watched_transfers, conflicts, audits, cross_slot: None };
        write!(f, "over several slots: {banks}, on lists {list_transactions}, plain commands {list_commands}")
    }
}

/// Where the keys of a bank lie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    OneSlot,
    AnySlots,
}

impl Layout {
    /// The layout of the bank whose counter key is `counter`.
    pub(super) fn of(counter: &str) -> Self {
        if counter.contains('{') { Self::OneSlot } else { Self::AnySlots }
    }
}

/// The banks of a run, each identified by its counter key. Empty in a run without transactions.
#[derive(Debug, Default)]
pub(super) struct Banks {
    pub(super) counters: Vec<ObjectId>,
    pub(super) answered: Transactions,
    /// Index of the bank that was picked last.
    last: usize,
}

impl Banks {
    /// Creates banks in one slot, and also banks in any slots if `widest` allows them.
    pub(super) fn new(run: &str, widest: Layout, history: &mut History) -> Self {
        let mut keys: Vec<_> = (0..BANKS).map(|n| format!("rfcheck:{run}:{{bank{n}}}")).collect();
        let mut answered = Transactions::default();
        if widest == Layout::AnySlots {
            keys.extend((0..BANKS).map(|n| format!("rfcheck:{run}:bank{n}")));
            answered.cross_slot = Some(CrossSlot::default());
        }
        let counters = keys.into_iter().map(|key| history.add(key, Kind::Counter)).collect();
        Self { counters, answered, last: 0 }
    }

    /// Whether an audit has been committed, which shows that the server has MULTI.
    pub(super) fn is_audited(&self) -> bool {
        self.answered.audits > 0 || self.answered.cross_slot.is_some_and(|counts| counts.audits > 0)
    }

    /// Counts a committed transaction, or a conflict if `committed` is `None`.
    pub(super) fn count(&mut self, layout: Layout, committed: Option<&Transaction>) {
        let all = &mut self.answered;
        let [transfers, watched_transfers, audits, conflicts] = match (layout, &mut all.cross_slot) {
            (Layout::AnySlots, Some(any)) => {
                [&mut any.transfers, &mut any.watched_transfers, &mut any.audits, &mut any.conflicts]
            }
            _ => [&mut all.transfers, &mut all.watched_transfers, &mut all.audits, &mut all.conflicts],
        };
        *match committed {
            Some(Transaction::Transfer(_)) => transfers,
            Some(Transaction::Watched(..)) => watched_transfers,
            Some(Transaction::Audit) => audits,
            None => conflicts,
        } += 1;
    }

    /// Picks a bank. Half of the time it is the previous one again, so that clients contend.
    pub(super) fn pick(&mut self, rng: &mut Rng) -> ObjectId {
        if rng.below(2) == 0 {
            self.last = rng.index(self.counters.len());
        }
        self.counters[self.last]
    }
}

/// Returns the account keys of the bank whose counter key is `counter`.
pub(super) fn accounts(counter: &str) -> [Vec<u8>; ACCOUNTS] {
    std::array::from_fn(|n| format!("{counter}:{n}").into_bytes())
}

/// An amount to move between two different accounts of a bank.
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
    /// A transfer under WATCH, with the two balances that were read before MULTI.
    Watched(Transfer, [i64; 2]),
    Audit,
}

impl Transaction {
    /// Appends the commands on the accounts to `out`, and returns their number.
    pub(super) fn encode(&self, counter: &str, out: &mut Vec<u8>) -> usize {
        match self {
            Self::Transfer(Transfer { from, to, amount }) => {
                write_command(&[b"DECRBY".as_slice(), from, amount.to_string().as_bytes()], out);
                write_command(&[b"INCRBY".as_slice(), to, amount.to_string().as_bytes()], out);
                2
            }
            Self::Watched(Transfer { from, to, amount }, seen) => {
                write_command(&[b"GET".as_slice(), from], out);
                write_command(&[b"GET".as_slice(), to], out);
                write_command(
                    &[b"SET".as_slice(), from, seen[0].saturating_sub(*amount).to_string().as_bytes()],
                    out,
                );
                write_command(
                    &[b"SET".as_slice(), to, seen[1].saturating_add(*amount).to_string().as_bytes()],
                    out,
                );
                4
            }
            Self::Audit if Layout::of(counter) == Layout::AnySlots => {
                let [a, b, c, d] = accounts(counter);
                write_command(&[b"MGET".as_slice(), &a, &b, &c, &d], out);
                1
            }
            Self::Audit => {
                for account in accounts(counter) {
                    write_command(&[b"GET".as_slice(), &account], out);
                }
                ACCOUNTS
            }
        }
    }

    /// Checks the replies to the commands on the accounts. Returns a description of the violation, if there is one.
    pub(super) fn complaint(&self, replies: &[Value]) -> Option<String> {
        let replies = match (self, replies) {
            (Self::Audit, [Value::Array(of_mget)]) if of_mget.len() == ACCOUNTS => of_mget,
            _ => replies,
        };
        if let Some(error) = replies.iter().find_map(Value::as_error) {
            return Some(format!("a command inside a transaction failed: {error}"));
        }
        let read = match self {
            Self::Transfer(_) => return None,
            Self::Watched(_, seen) => seen.len(),
            Self::Audit => ACCOUNTS,
        };
        let Some(balances) = replies.iter().take(read).map(balance).collect::<Option<Vec<_>>>() else {
            return Some("an account does not hold an integer".to_owned());
        };
        if let Self::Watched(_, seen) = self {
            // The reads inside MULTI must match the reads after WATCH, or EXEC should have aborted.
            return (balances != seen)
                .then(|| format!("EXEC succeeded although watched keys went from {seen:?} to {balances:?}"));
        }
        let sum: i128 = balances.iter().copied().map(i128::from).sum();
        (sum != 0).then(|| format!("the sum of the accounts {balances:?} is {sum}, not 0"))
    }
}

/// Parses the reply to a GET of an account. A missing key is 0; `None` means that the value is not an integer.
pub(super) fn balance(reply: &Value) -> Option<i64> {
    match reply {
        Value::Null => Some(0),
        Value::Bulk(digits) => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}
