//! Paces large replies, so that they do not delay a worker's small ones.
//!
//! A large reply is written one piece at a time, and gets only a share of the worker's time while other clients are
//! being served. Each worker has one [`BulkPace`]. The shell takes a [`Pass`] from it before writing a piece, and
//! reports each small reply to it.
//!
//! ```text
//!  |<------------- WINDOW ------------->|
//!  | piece | piece |      others        | piece ...
//!  |<--- BUDGET -->|
//! ```
//!
//! There is no limit while only large replies are written.

use core::cell::RefCell;
use core::time::Duration;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

/// The period after which the [`BUDGET`] is renewed.
const WINDOW: Duration = Duration::from_millis(2);
/// The time per window that large replies may use while there are small ones.
const BUDGET: Duration = Duration::from_micros(500);

/// The time that large replies have used in the current window.
#[derive(Debug)]
struct Share {
    window_end: Instant,
    /// Time spent writing large replies in this window.
    used: Duration,
    /// Whether a small reply was written in this window.
    has_others: bool,
}

impl Share {
    fn new(now: Instant) -> Self {
        Self { window_end: now + WINDOW, used: Duration::ZERO, has_others: false }
    }

    /// The time at which the next piece may be written; `None` for now.
    fn wait(&self, now: Instant) -> Option<Instant> {
        let is_used_up = self.has_others && BUDGET <= self.used && now < self.window_end;
        is_used_up.then_some(self.window_end)
    }

    fn begin(&mut self, now: Instant) {
        if self.window_end <= now {
            *self = Self::new(now);
        }
    }
}

/// Hands out passes to write a piece of a large reply, first come first served, to the tasks of one thread.
#[derive(Debug)]
pub struct BulkPace {
    queue: Arc<Semaphore>,
    share: RefCell<Share>,
}

impl Default for BulkPace {
    fn default() -> Self {
        Self { queue: Arc::new(Semaphore::new(1)), share: RefCell::new(Share::new(Instant::now())) }
    }
}

impl BulkPace {
    /// Records that a small reply was written, which turns on the limit for this window.
    pub fn serves_others(&self) {
        self.share.borrow_mut().has_others = true;
    }

    /// Waits until the caller may write one piece. The caller must drop the pass before it awaits anything else.
    pub async fn pass(self: Rc<Self>) -> Pass {
        // The semaphore is never closed, so this cannot fail.
        let permit = Arc::clone(&self.queue).acquire_owned().await.ok();
        let wait = self.share.borrow().wait(Instant::now());
        if let Some(until) = wait {
            sleep_until(until).await;
        }
        let begin = Instant::now();
        self.share.borrow_mut().begin(begin);
        Pass { pace: self, begin, _permit: permit }
    }
}

/// Permission to write one piece. The time until it is dropped counts against the budget.
#[derive(Debug)]
pub struct Pass {
    pace: Rc<BulkPace>,
    begin: Instant,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.pace.share.borrow_mut().used += self.begin.elapsed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::cell::Cell;

    const PIECE: Duration = Duration::from_micros(100);
    const PIECES: u32 = 1000;

    /// The time to write all pieces, for a thread that does nothing else and waits whenever the budget says so.
    fn time_to_write(are_others_served: bool) -> Duration {
        let begin = Instant::now();
        let (mut now, mut share) = (begin, Share::new(begin));
        for _ in 0..PIECES {
            now = share.wait(now).unwrap_or(now);
            share.begin(now);
            now += PIECE;
            share.used += PIECE;
            share.has_others |= are_others_served;
        }
        now - begin
    }

    #[test]
    fn large_replies_alone_have_all_the_time() {
        assert_eq!(time_to_write(false), PIECES * PIECE);
    }

    #[test]
    fn beside_small_ones_large_replies_have_their_share() {
        let windows = PIECES * PIECE.as_micros() as u32 / BUDGET.as_micros() as u32;
        let took = time_to_write(true);
        assert!((windows - 1) * WINDOW < took && took <= windows * WINDOW, "{took:?} for {windows} budgets");
    }

    #[test]
    fn one_piece_at_a_time_in_the_order_asked() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let pace = Rc::new(BulkPace::default());
        let (order, is_held) = (RefCell::new(String::new()), Cell::new(false));
        let writer = async |name: char| {
            for _ in 0..3 {
                let pass = Rc::clone(&pace).pass().await;
                assert!(!is_held.replace(true), "{name} is not alone");
                order.borrow_mut().push(name);
                tokio::task::yield_now().await;
                is_held.set(false);
                drop(pass);
            }
        };
        runtime.block_on(async { tokio::join!(writer('a'), writer('b'), writer('c')) });
        assert_eq!(*order.borrow(), "abcabcabc");
    }
}
