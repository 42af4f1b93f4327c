//! The promise that the proxies together behave like one Redis (`docs/internals/order.md`).
//!
//! The check is a search for one serial order of all calls (Wing and Gong 1993), which remembers the states that it has seen
//! (Lowe 2017). The logs tell which values each key has had. So only the order between keys is open, and a write with an
//! unknown outcome fits only where it has taken effect.

use super::{CheckResult, require};
use ringfort_ordered::OrderedSet;
use std::cmp::Reverse;

/// Number of keys. Each holds a positive number, and a missing key counts as 0.
pub(crate) const KEYS: usize = 6;
/// The search gives up after so many states. A right history needs a few for each write.
const STATES_MAX: usize = 500_000;

/// The values that each key has had, starting with 0.
pub(crate) type KeyHistories = [Vec<u64>; KEYS];

/// A command on numbered keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Op {
    Get(usize),
    MGet(Vec<usize>),
    Exists(Vec<usize>),
    DbSize,
    Keys,
    Set(usize, u64),
    IncrBy(usize, u64),
    MSet(Vec<usize>, u64),
    Del(Vec<usize>),
    Flush,
}

/// Commands that take effect at one moment: a single one, an EXEC or a script.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) ops: Vec<Op>,
    pub(crate) sent_at: u64,
    /// The calls of another chain that must come first.
    pub(crate) follows: Option<Prefix>,
    /// `None` if the outcome is unknown.
    pub(crate) answer: Option<Answer>,
}

#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) at: u64,
    /// The numbers in the replies. KEYS has one for each key, which is 1 if it exists.
    pub(crate) numbers: Vec<u64>,
}

/// Calls that take effect in their order. Either all of them are answered, or none is and any prefix may take effect.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chain {
    pub(crate) calls: Vec<Call>,
}

/// The first `len` calls of a chain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Prefix {
    pub(crate) chain: usize,
    pub(crate) len: usize,
}

/// One serial order explains all replies and the values that each key has had. It keeps the order of each chain, and puts
/// each call between its request and its reply.
///
/// # Errors
/// No such order exists. The text shows where the longest attempt has ended.
pub(crate) fn one_redis(chains: &[Chain], histories: &KeyHistories) -> CheckResult {
    let limits = chains.iter().map(|chain| limits_of(chain, histories)).collect();
    let search = Search { chains, histories, limits };
    let start = State { placed: vec![0; chains.len()], changes: [0; KEYS] };
    let (mut furthest, mut stack, mut seen) = (start.clone(), vec![start], OrderedSet::new());
    while let Some(mut state) = stack.pop().filter(|_| seen.len() < STATES_MAX) {
        search.place_reads(&mut state);
        if search.is_complete(&state) {
            return Ok(());
        }
        if seen.insert(state.hash()) {
            if !search.has_passed_a_read(&state) {
                stack.extend(search.next_states(&state));
            }
            furthest = std::cmp::max_by_key(furthest, state, |state| state.placed.iter().sum::<usize>());
        }
    }
    let ending = if seen.len() < STATES_MAX { "" } else { "\nThe search has given up." };
    require("one serial order explains all replies", false, || search.describe(&furthest) + ending)
}

impl Op {
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Set(..) | Self::IncrBy(..) | Self::MSet(..) | Self::Del(_) | Self::Flush)
    }

    /// Executes the command as Redis does, and appends the numbers of its reply.
    pub(crate) fn execute(&self, values: &mut [u64; KEYS], numbers: &mut Vec<u64>) {
        let existing = |keys: &[usize]| keys.iter().filter(|key| values[**key] != 0).count() as u64;
        match self {
            Self::Get(key) => numbers.push(values[*key]),
            Self::MGet(keys) => numbers.extend(keys.iter().map(|key| values[*key])),
            Self::Exists(keys) => numbers.push(existing(keys)),
            Self::DbSize => numbers.push(values.iter().filter(|value| **value != 0).count() as u64),
            Self::Keys => numbers.extend(values.map(|value| u64::from(value != 0))),
            Self::Set(key, value) => values[*key] = *value,
            Self::IncrBy(key, amount) => {
                values[*key] += amount;
                numbers.push(values[*key]);
            }
            Self::MSet(keys, value) => keys.iter().for_each(|key| values[*key] = *value),
            Self::Del(keys) => {
                numbers.push(existing(keys));
                keys.iter().for_each(|key| values[*key] = 0);
            }
            Self::Flush => values.fill(0),
        }
    }
}

impl Call {
    fn is_write(&self) -> bool {
        self.ops.iter().any(Op::is_write)
    }
}

/// The start of a serial order.
#[derive(Clone)]
struct State {
    /// How many calls of each chain it has.
    placed: Vec<usize>,
    /// How often those have changed each key.
    changes: [usize; KEYS],
}

impl State {
    fn hash(&self) -> u64 {
        use std::hash::BuildHasher as _;
        std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default()
            .hash_one((&self.placed, self.changes))
    }
}

struct Search<'a> {
    chains: &'a [Chain],
    histories: &'a KeyHistories,
    /// The [`limits_of`] each chain.
    limits: Vec<Vec<[usize; KEYS]>>,
}

/// For each number of placed calls of `chain`: the most changes of each key after which its further reads can still fit.
fn limits_of(chain: &Chain, histories: &KeyHistories) -> Vec<[usize; KEYS]> {
    let mut limit = [usize::MAX; KEYS];
    let mut limits = vec![limit];
    for call in chain.calls.iter().rev() {
        let keys = match call.ops.first() {
            Some(Op::Get(key)) => std::slice::from_ref(key),
            Some(Op::MGet(keys)) => keys,
            _ => &[],
        };
        for (&key, seen) in keys.iter().zip(call.answer.iter().flat_map(|answer| &answer.numbers)) {
            let last = histories[key].iter().rposition(|value| value == seen);
            limit[key] = limit[key].min(last.unwrap_or(usize::MAX));
        }
        limits.push(limit);
    }
    limits.reverse();
    limits
}

impl Search<'_> {
    /// The next call of each chain, with the chain's number.
    fn heads(&self, state: &State) -> impl Iterator<Item = (usize, &Call)> {
        let chains = self.chains.iter().zip(&state.placed).enumerate();
        chains.filter_map(|(number, (chain, placed))| Some((number, chain.calls.get(*placed)?)))
    }

    /// The heads that no other call has to precede.
    fn candidates(&self, state: &State) -> Vec<(usize, &Call)> {
        let is_free = self.is_free(state);
        self.heads(state).filter(|(_, call)| is_free(call)).collect()
    }

    /// Tells whether no call of another chain has to precede a call.
    fn is_free(&self, state: &State) -> impl Fn(&Call) -> bool {
        let first_answer = self.heads(state).filter_map(|(_, call)| Some(call.answer.as_ref()?.at)).min();
        move |call| {
            first_answer.is_none_or(|at| call.sent_at < at)
                && call.follows.is_none_or(|prefix| state.placed[prefix.chain] >= prefix.len)
        }
    }

    fn values(&self, changes: [usize; KEYS]) -> [u64; KEYS] {
        std::array::from_fn(|key| self.histories[key][changes[key]])
    }

    /// The keys' numbers of changes after a call; `None` if its reply or its changes do not fit here.
    fn changes_after(&self, call: &Call, mut changes: [usize; KEYS]) -> Option<[usize; KEYS]> {
        let (mut values, mut numbers) = (self.values(changes), Vec::new());
        for op in &call.ops {
            op.execute(&mut values, &mut numbers);
            for (key, history) in self.histories.iter().enumerate() {
                changes[key] += usize::from(history[changes[key]] != values[key]);
                history.get(changes[key]).filter(|value| **value == values[key])?;
            }
        }
        call.answer.as_ref().is_none_or(|answer| answer.numbers == numbers).then_some(changes)
    }

    /// Places all reads that fit. A read never keeps another call from following, so none has to be taken back.
    fn place_reads(&self, state: &mut State) {
        while let Some((chain, _)) = self
            .candidates(state)
            .into_iter()
            .find(|(_, call)| !call.is_write() && self.changes_after(call, state.changes).is_some())
        {
            state.placed[chain] += 1;
        }
    }

    /// Whether a read that is still to be placed has seen a value that its key will not have again.
    fn has_passed_a_read(&self, state: &State) -> bool {
        let mut limits = self.limits.iter().zip(&state.placed).map(|(limits, placed)| limits[*placed]);
        limits.any(|limit| limit.iter().zip(state.changes).any(|(limit, changes)| changes > *limit))
    }

    /// How many changes of a key pass before it has a value that the rest of `chain` writes.
    fn changes_until_needed(&self, state: &State, chain: usize) -> Option<usize> {
        let until = |key: usize, is_written: &dyn Fn(&[u64]) -> bool| {
            self.histories[key][state.changes[key]..].windows(2).position(is_written)
        };
        let mut ops = self.chains[chain].calls[state.placed[chain]..].iter().flat_map(|call| &call.ops);
        ops.find_map(|op| match op {
            Op::Set(key, value) => until(*key, &|change| change[1] == *value),
            Op::MSet(keys, value) => until(keys[0], &|change| change[1] == *value),
            Op::IncrBy(key, amount) => until(*key, &|change| change[1] == change[0] + amount),
            _ => None,
        })
    }

    /// The states after one more write. The likeliest comes last: the one whose reply came first, or else the one whose chain
    /// is needed first.
    fn next_states(&self, state: &State) -> Vec<State> {
        let mut candidates = self.candidates(state);
        // Unanswered chains with equal rests can stand in for each other. An outage leaves many lone flushes, and trying each
        // subset of them would exhaust the search.
        let (mut rests, is_free) = (Vec::new(), self.is_free(state));
        candidates.retain(|(chain, call)| {
            let rest = &self.chains[*chain].calls[state.placed[*chain]..];
            if call.answer.is_some() || !rest.iter().all(&is_free) {
                return true;
            }
            let ops: Vec<_> = rest.iter().map(|call| &call.ops).collect();
            let is_new = !rests.contains(&ops);
            rests.push(ops);
            is_new
        });
        candidates.sort_by_cached_key(|(chain, call)| {
            let answered_at = call.answer.as_ref().map(|answer| Reverse(answer.at));
            (answered_at, self.changes_until_needed(state, *chain).map(Reverse))
        });
        let place = |(chain, call): (usize, &Call)| {
            let changes = self.changes_after(call, state.changes)?;
            let is_last = state.placed[chain] + 1 == self.chains[chain].calls.len();
            let is_useless = call.answer.is_none() && is_last && changes == state.changes;
            let mut placed = state.placed.clone();
            placed[chain] += 1;
            (!is_useless).then_some(State { placed, changes })
        };
        candidates.into_iter().filter_map(place).collect()
    }

    fn is_complete(&self, state: &State) -> bool {
        self.histories.iter().zip(state.changes).all(|(history, changes)| changes + 1 == history.len())
            && self.heads(state).all(|(_, call)| call.answer.is_none())
    }

    fn describe(&self, state: &State) -> String {
        let coming = self.histories.iter().zip(state.changes).map(|(history, changes)| {
            format!("\n  {:?}", history.iter().skip(changes).take(4).collect::<Vec<_>>())
        });
        let calls = self.candidates(state).into_iter().map(|(chain, call)| format!("\n  {chain}: {call:?}"));
        format!(
            "the present and next values of the keys are{}\nand none of these calls fits:{}",
            coming.collect::<String>(),
            calls.collect::<String>()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    /// A pipeline that is sent at time 1 and answered at time 9.
    fn answered(calls: &[(Op, &[u64])]) -> Chain {
        let call = |(op, numbers): &(Op, &[u64])| Call {
            ops: vec![op.clone()],
            sent_at: 1,
            follows: None,
            answer: Some(Answer { at: 9, numbers: numbers.to_vec() }),
        };
        Chain { calls: calls.iter().map(call).collect() }
    }

    fn unanswered(mut chain: Chain) -> Chain {
        chain.calls.iter_mut().for_each(|call| call.answer = None);
        chain
    }

    /// Checks chains after which the first two keys have changed from 0 to 7.
    fn check(chains: &[Chain]) -> CheckResult {
        one_redis(chains, &std::array::from_fn(|key| if key < 2 { vec![0, 7] } else { vec![0] }))
    }

    fn two_sets() -> Chain {
        answered(&[(Op::Set(0, 7), &[]), (Op::Set(1, 7), &[])])
    }

    #[test]
    fn one_redis_refuses_a_pipeline_out_of_order() {
        for writer in [two_sets(), unanswered(two_sets())] {
            let reads = |y, x| check(&[writer.clone(), answered(&[(Op::Get(1), &[y]), (Op::Get(0), &[x])])]);
            refuses(reads(0, 7), &[reads(7, 0)]);
        }
    }

    #[test]
    fn one_redis_refuses_half_an_mset() {
        let read =
            |op, numbers| check(&[answered(&[(Op::MSet(vec![0, 1], 7), &[])]), answered(&[(op, numbers)])]);
        refuses(read(Op::DbSize, &[2]), &[read(Op::DbSize, &[1]), read(Op::MGet(vec![0, 1]), &[7, 0])]);
    }

    #[test]
    fn one_redis_refuses_a_stale_read_and_a_write_that_nobody_sent() {
        let later_read = |value| {
            let call = Call {
                ops: vec![Op::Get(0)],
                sent_at: 10,
                follows: None,
                answer: Some(Answer { at: 11, numbers: vec![value] }),
            };
            check(&[two_sets(), Chain { calls: vec![call] }])
        };
        refuses(later_read(7), &[later_read(0), check(&[answered(&[(Op::Set(0, 7), &[])])])]);
    }

    #[test]
    fn one_redis_refuses_a_read_of_a_later_write_of_its_connection() {
        let read_first = |value| {
            let mut writes = unanswered(two_sets());
            writes.calls[0].follows = Some(Prefix { chain: 0, len: 1 });
            check(&[answered(&[(Op::Get(0), &[value])]), writes])
        };
        refuses(read_first(0), &[read_first(7)]);
    }
}
