//! Sets the pace at which the main thread looks at the node, for its events and its readiness. That is every 100 ms while anything
//! goes on, and otherwise once a second.

use super::control::Control;
use ringfort_net::EVENTS_PAUSE;
use ringfort_net::system::until_next;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const CALM_PAUSE: Duration = Duration::from_secs(1);
/// How long the looks stay frequent after the workers' last signal. That is longer than the waits of the events.
const CALM_AFTER: Duration = Duration::from_secs(3);

/// What the other tasks see of the looks.
#[derive(Default)]
pub(super) struct Looks {
    next: Notify,
    is_calm: Cell<bool>,
}

impl Control {
    /// Whether the node has had nothing to do for a while.
    pub(super) fn is_calm(&self) -> bool {
        self.looks.is_calm.get()
    }

    fn set_calm(&self, is_calm: bool) {
        if self.looks.is_calm.replace(is_calm) != is_calm {
            crate::memory::set_calm(is_calm);
        }
    }

    /// Waits for the next look.
    pub(super) async fn next_look(&self) {
        self.looks.next.notified().await;
    }

    /// Starts the looks, for as long as the node runs.
    pub(super) async fn pace_looks(self: Rc<Self>) {
        let mut stirred = Instant::now();
        loop {
            self.set_calm(stirred.elapsed() >= CALM_AFTER);
            let pause = if self.is_calm() { CALM_PAUSE } else { EVENTS_PAUSE };
            if timeout(until_next(pause), self.shared.stirred.notified()).await.is_ok() {
                stirred = Instant::now();
                self.set_calm(false);
                sleep(until_next(EVENTS_PAUSE)).await;
            }
            self.looks.next.notify_waiters();
        }
    }
}
