//! Sets of keys that expire one after another, with one key in each slot, for the law `one_moment`.
//!
//! The nodes' clocks differ by up to seconds, so the holds of one transaction often disagree about these keys. Every
//! request reads a whole set: one that read only some keys could remove them by a clock that the next one never meets.

use super::TAGS;
use super::request::Action;
use crate::laws::{CheckResult, nothing_returns, one_moment};
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::Value;
use ringfort_testing::Rng;

/// Requests for one set, of which the first creates it.
const REQUESTS_PER_SET: usize = 6;

/// Draws the actions of the request with this number.
pub(super) fn draw(rng: &mut Rng, request: usize) -> Vec<Action> {
    let (set, first) = (request / REQUESTS_PER_SET, rng.index(TAGS));
    let keys = (0..TAGS).map(|i| set * TAGS + (first + i) % TAGS);
    let created = keys.clone().filter(|_| request.is_multiple_of(REQUESTS_PER_SET));
    let creations = created.map(|key| Action::CreateTimed { key, life_ms: rng.spread(20, 4_000) });
    creations.chain(keys.map(Action::Expiry)).collect()
}

/// A key that some reply has shown alive. Other times than its expiry are those of the history.
#[derive(Debug)]
struct Known {
    expiry_ms: u64,
    seen: u64,
    gone: Option<u64>,
}

/// What the replies have shown of the keys.
#[derive(Debug, Default)]
pub(super) struct Expiries(OrderedMap<usize, Known>);

impl Expiries {
    /// Checks the replies to one request, which was sent at `invoked` and is answered `now`.
    pub(super) fn check(&mut self, executed: &[(&Action, &Value)], invoked: u64, now: u64) -> CheckResult {
        let (mut last_gone_ms, mut first_alive_ms) = (0, u64::MAX);
        for pair in executed {
            let (Action::Expiry(key), Value::Integer(reply)) = *pair else { continue };
            if let Ok(expiry_ms) = u64::try_from(*reply) {
                let known = self.0.entry(*key).or_insert(Known { expiry_ms, seen: now, gone: None });
                nothing_returns(known.gone.is_some_and(|gone| gone < invoked), true)?;
                first_alive_ms = first_alive_ms.min(expiry_ms);
            } else if let Some(known) = self.0.get_mut(key).filter(|known| known.seen < invoked) {
                known.gone.get_or_insert(now);
                last_gone_ms = last_gone_ms.max(known.expiry_ms);
            }
        }
        one_moment(last_gone_ms, first_alive_ms)
    }
}
