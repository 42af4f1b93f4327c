//! The event loop of a worker thread, in a node and in a proxy: poll the sockets, run the tasks that became ready, then
//! run one turn if one was requested.

use core::future::poll_fn;
use core::pin::Pin;
use core::sync::atomic::AtomicU8;
use core::sync::atomic::Ordering::AcqRel;
use core::task::{Context, Poll, Waker};
use std::sync::{Arc, OnceLock};
use std::task::Wake;
use tokio::runtime::Runtime;
use tokio::task::LocalSet;
use tokio::task::coop::unconstrained;

/// Flag: a turn has been requested.
const REQUESTED: u8 = 1;
/// Flag: the thread will check [`REQUESTED`] before it sleeps, so waking it would waste a system call.
const AWAKE: u8 = 2;

/// Lets any thread request a turn from a worker.
#[derive(Debug, Default)]
pub struct Turns {
    state: AtomicU8,
    runtime: OnceLock<Waker>,
}

impl Turns {
    /// Requests a turn that starts after this call. One turn serves all earlier requests.
    pub fn request(&self) {
        if self.state.fetch_or(REQUESTED, AcqRel) == 0
            && let Some(runtime) = self.runtime.get()
        {
            runtime.wake_by_ref();
        }
    }

    /// Runs `tasks`, a first turn and every requested turn, until `turn` returns `Ready`. No task runs after that.
    ///
    /// A turn may spawn local tasks, and the waker of its context requests another turn. Call this only once.
    pub fn run<T>(
        self: &Arc<Self>,
        runtime: &Runtime,
        mut tasks: LocalSet,
        mut turn: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> T {
        let waker = Waker::from(Arc::clone(self));
        self.request();
        // A turn limits its own work, so tokio's cooperative budget is turned off. Once that ran out, the runtime would
        // not keep the wakers that the turn registers.
        runtime.block_on(unconstrained(poll_fn(|cx| {
            self.runtime.get_or_init(|| cx.waker().clone());
            self.state.fetch_or(AWAKE, AcqRel);
            // `Ready` only means that there is no task at the moment.
            let _ = Pin::new(&mut tasks).poll(cx);
            // Clear both flags before the turn, so that a request made during it wakes the thread again.
            if self.state.swap(0, AcqRel) & REQUESTED == 0 {
                return Poll::Pending;
            }
            let _may_spawn = tasks.enter();
            turn(&mut Context::from_waker(&waker))
        })))
    }
}

impl Wake for Turns {
    fn wake(self: Arc<Self>) {
        self.request();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::runtime;
    use core::time::Duration;

    #[test]
    fn turns_without_a_break_let_tasks_and_timers_run() {
        let turns = Arc::new(Turns::default());
        let mut task = None;
        turns.run(&runtime().unwrap(), LocalSet::new(), |_| {
            turns.request();
            let sleep = || tokio::task::spawn_local(tokio::time::sleep(Duration::from_millis(2)));
            if task.get_or_insert_with(sleep).is_finished() { Poll::Ready(()) } else { Poll::Pending }
        });
    }

    #[test]
    fn another_thread_gets_every_turn_that_it_asks_for() {
        let turns = Arc::new(Turns::default());
        let (done, dones) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| dones.into_iter().for_each(|()| turns.request()));
            let mut count = 0;
            turns.run(&runtime().unwrap(), LocalSet::new(), move |_| {
                done.send(()).unwrap();
                count += 1;
                if count < 1000 { Poll::Pending } else { Poll::Ready(()) }
            });
        });
    }
}
