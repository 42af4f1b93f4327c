//! Elements that move between slots, and the check that each is in exactly one place (`one_place`).
//!
//! A *pool* is three keys in three slots, among which a few elements move. A *census* reads all three in one transaction or
//! script. A pool is soon replaced by a new one, so that a pop with an unknown outcome excuses few missing elements.

use super::history::{number, numbers};
use super::{TAGS, Tags};
use crate::laws;
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::Value;
use ringfort_testing::Rng;

/// The hash tag of each key of a pool, counted from the pool's first one.
const PLACES: [usize; 3] = [0, 1, 3];
/// The most elements of a pool. They are numbered from 0.
const ELEMENTS: usize = 3;
/// Draws after which a pool is replaced.
const DRAWS_MAX: usize = 12;
/// The commands that move an element between lists, each with its last arguments.
const LIST_MOVES: [(&str, &str); 4] =
    [("LMOVE", " LEFT RIGHT"), ("RPOPLPUSH", ""), ("BLMOVE", " RIGHT LEFT 0.05"), ("BRPOPLPUSH", " 0.05")];

/// The reply to a RENAME of a key that does not exist.
pub(super) const NO_SUCH_KEY: &str = "ERR no such key";

/// What the keys of a pool are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Lists,
    /// Lists from which LMPOP also takes elements for good.
    Queues,
    Sets,
    /// The names of one string, which is the only element.
    Names,
}

const KINDS: [Kind; 4] = [Kind::Lists, Kind::Queues, Kind::Sets, Kind::Names];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pool {
    kind: Kind,
    /// Counts the pools of this kind.
    generation: usize,
}

impl Pool {
    fn label(self) -> String {
        format!("{:?}:{}", self.kind, self.generation)
    }

    fn key(self, place: usize, tags: &Tags) -> String {
        tags.name(&self.label(), (self.generation + self.kind as usize + PLACES[place]) % TAGS)
    }

    fn census(self) -> impl Iterator<Item = PoolAction> {
        (0..PLACES.len()).map(move |place| PoolAction { pool: self, verb: Verb::Read { place } })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verb {
    /// Adds an element, to the place with its number. Each is added at most once.
    Add { element: usize },
    /// `choice` selects the command for lists, and the element for sets.
    Move { from: usize, to: usize, choice: usize },
    /// Pops from the first place that has an element, starting at `first`.
    Pop { first: usize },
    /// One command of a census.
    Read { place: usize },
    /// A whole census of names, taken with KEYS.
    Search,
}

/// One command on a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PoolAction {
    pool: Pool,
    verb: Verb,
}

impl PoolAction {
    /// Whether the command belongs to a census, which is only exact within a transaction or script.
    pub(super) fn is_census(self) -> bool {
        matches!(self.verb, Verb::Read { .. } | Verb::Search)
    }

    pub(super) fn command(self, tags: &Tags) -> String {
        let key = |place: usize| self.pool.key(place % PLACES.len(), tags);
        match (self.verb, self.pool.kind) {
            (Verb::Add { element }, Kind::Sets) => format!("SADD {} {element}", key(element)),
            (Verb::Add { element }, Kind::Names) => format!("SET {} {element}", key(element)),
            (Verb::Add { element }, _) => format!("RPUSH {} {element}", key(element)),
            (Verb::Move { from, to, choice }, Kind::Sets) => {
                format!("SMOVE {} {} {}", key(from), key(to), choice % ELEMENTS)
            }
            (Verb::Move { from, to, .. }, Kind::Names) => format!("RENAME {} {}", key(from), key(to)),
            (Verb::Move { from, to, choice }, _) => {
                let (name, rest) = LIST_MOVES[choice % LIST_MOVES.len()];
                format!("{name} {} {}{rest}", key(from), key(to))
            }
            (Verb::Pop { first }, _) => {
                format!("LMPOP 3 {} {} {} LEFT", key(first), key(first + 1), key(first + 2))
            }
            (Verb::Read { place }, Kind::Sets) => format!("SMEMBERS {}", key(place)),
            (Verb::Read { place }, Kind::Names) => format!("GET {}", key(place)),
            (Verb::Read { place }, _) => format!("LRANGE {} 0 -1", key(place)),
            (Verb::Search, _) => format!("KEYS *:{}:*", self.pool.label()),
        }
    }
}

/// Generates the commands on pools.
#[derive(Debug, Default)]
pub(super) struct Pools {
    /// The number of draws so far for each kind.
    draws: [usize; KINDS.len()],
}

impl Pools {
    /// Draws an addition, a move, a pop or a census. A census may follow a move, and must then see its effect.
    pub(super) fn draw(&mut self, rng: &mut Rng) -> Vec<PoolAction> {
        let kind = KINDS[rng.index(KINDS.len())];
        let draws = &mut self.draws[kind as usize];
        let (pool, draw) = (Pool { kind, generation: *draws / DRAWS_MAX }, *draws % DRAWS_MAX);
        *draws += 1;
        let action = |verb| PoolAction { pool, verb };
        if draw < if kind == Kind::Names { 1 } else { ELEMENTS } {
            return vec![action(Verb::Add { element: draw })];
        }
        let from = rng.index(PLACES.len());
        let to = (from + 1 + rng.index(PLACES.len() - 1)) % PLACES.len();
        let change = action(match kind == Kind::Queues && rng.one_in(3) {
            true => Verb::Pop { first: from },
            false => Verb::Move { from, to, choice: rng.index(ELEMENTS * LIST_MOVES.len()) },
        });
        match rng.below(8) {
            0 | 1 if kind == Kind::Names => vec![change, action(Verb::Search)],
            0 | 1 => [change].into_iter().chain(pool.census()).collect(),
            2 => pool.census().collect(),
            _ => vec![change],
        }
    }

    /// The census of every pool that has been used.
    pub(super) fn censuses(&self) -> Vec<Vec<PoolAction>> {
        let generations = |kind: Kind| 0..self.draws[kind as usize].div_ceil(DRAWS_MAX);
        let pools = KINDS.map(|kind| generations(kind).map(move |generation| Pool { kind, generation }));
        pools.into_iter().flatten().map(|pool| pool.census().collect()).collect()
    }
}

/// What is known of a pool. Times are those of the history's clock.
#[derive(Debug, Default)]
struct Known {
    /// When the first reply showed that each element had been added.
    added: OrderedMap<usize, u64>,
    /// When the pop of each element was answered.
    popped: OrderedMap<usize, u64>,
    /// Pops that are unanswered, or whose outcome is unknown.
    open_pops: usize,
}

/// What one request has done and seen so far.
#[derive(Debug, Default)]
pub(super) struct View {
    invoked: u64,
    answered: u64,
    /// Where the request has left each element that it has moved; `None` if it has popped the element.
    left: OrderedMap<(Pool, usize), Option<usize>>,
    /// Each element that the current census has found, with its place.
    found: Vec<(usize, usize)>,
}

impl View {
    pub(super) fn new(invoked: u64, answered: u64) -> Self {
        Self { invoked, answered, ..Self::default() }
    }
}

/// Checks the replies to the commands on pools.
#[derive(Debug, Default)]
pub(crate) struct Elements {
    pools: OrderedMap<Pool, Known>,
    /// Moves that have found their element.
    pub(crate) moves: u64,
    /// Calls of KEYS that have found their key.
    pub(crate) searches: u64,
}

impl Elements {
    pub(super) fn send(&mut self, PoolAction { pool, verb }: PoolAction) {
        self.pools.entry(pool).or_default().open_pops += usize::from(matches!(verb, Verb::Pop { .. }));
    }

    /// Records that a command's outcome is known, whether it was executed or not.
    pub(super) fn settle(&mut self, PoolAction { pool, verb }: PoolAction) {
        self.pools.entry(pool).or_default().open_pops -= usize::from(matches!(verb, Verb::Pop { .. }));
    }

    pub(super) fn check_reply(
        &mut self,
        PoolAction { pool, verb }: PoolAction,
        reply: &Value,
        view: &mut View,
        tags: &Tags,
    ) -> Result<(), String> {
        let known = self.pools.entry(pool).or_default();
        match (verb, reply) {
            (Verb::Add { element }, _) => {
                known.added.entry(element).or_insert(view.answered);
                view.left.insert((pool, element), Some(element));
            }
            (Verb::Move { .. } | Verb::Pop { .. }, Value::Null | Value::Integer(0) | Value::Error(_)) => {}
            (Verb::Move { to, choice, .. }, _) => {
                let element = match pool.kind {
                    Kind::Sets => choice % ELEMENTS,
                    Kind::Names => 0,
                    Kind::Lists | Kind::Queues => number(reply)?,
                };
                view.left.insert((pool, element), Some(to));
                self.moves += 1;
            }
            (Verb::Pop { .. }, _) => {
                let popped = reply.elements().and_then(<[Value]>::last).ok_or("LMPOP has no elements")?;
                for element in numbers(popped)? {
                    let pops = 1 + usize::from(known.popped.insert(element, view.answered).is_some());
                    laws::one_place(pops, false).map_err(|v| format!("{v}: {element} of {pool:?}"))?;
                    view.left.insert((pool, element), None);
                }
            }
            (Verb::Read { place }, _) => {
                let elements = match reply {
                    Value::Null => Vec::new(),
                    _ if pool.kind == Kind::Names => vec![number(reply)?],
                    _ => numbers(reply)?,
                };
                view.found.extend(elements.into_iter().map(|element| (element, place)));
                if place + 1 == PLACES.len() {
                    known.check_census(pool, view)?;
                }
            }
            (Verb::Search, _) => {
                for name in reply.elements().ok_or("KEYS has no array")? {
                    let is_named = |place: &usize| name.as_bytes() == Some(pool.key(*place, tags).as_bytes());
                    view.found
                        .push((0, (0..PLACES.len()).find(is_named).ok_or("KEYS has found another key")?));
                    self.searches += 1;
                }
                known.check_census(pool, view)?;
            }
        }
        Ok(())
    }
}

impl Known {
    fn check_census(&mut self, pool: Pool, view: &mut View) -> Result<(), String> {
        let (found, mut open_pops) = (std::mem::take(&mut view.found), self.open_pops);
        for element in 0..ELEMENTS {
            let places: Vec<_> =
                found.iter().filter(|(e, _)| *e == element).map(|(_, place)| *place).collect();
            if view.left.get(&(pool, element)).is_some_and(|left| left.as_slice() != places) {
                return Err(format!("a request does not see what it did to {element} of {pool:?}"));
            }
            let is_earlier = |at: Option<&u64>| at.is_some_and(|at| *at < view.invoked);
            let mut may_be_absent =
                !is_earlier(self.added.get(&element)) || self.popped.contains_key(&element);
            if places.is_empty() && !may_be_absent && open_pops > 0 {
                (may_be_absent, open_pops) = (true, open_pops - 1);
            }
            // The client that has popped an element counts as a place.
            laws::one_place(places.len() + usize::from(is_earlier(self.popped.get(&element))), may_be_absent)
                .map_err(|v| format!("{v}: {element} of {pool:?}"))?;
            if !places.is_empty() {
                self.added.entry(element).or_insert(view.answered);
            }
        }
        Ok(())
    }
}
