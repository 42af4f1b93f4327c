//! The timer that wakes a worker for a turn when no input does.
//!
//! On Linux this is a timerfd. For a deadline more than some tens of milliseconds away, tokio's timer wheel wakes the
//! thread an extra time to re-sort its timers, which would be two in five wake-ups of an idle worker.

use crate::clock::{Clock as _, SystemClock};
use std::io;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// A one-shot timer.
#[derive(Debug)]
pub(crate) enum Alarm {
    #[cfg(target_os = "linux")]
    Kernel(tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>),
    Runtime(Pin<Box<Sleep>>),
}

impl Alarm {
    /// Creates an unarmed alarm. Must be called within a runtime.
    pub(crate) fn new() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if !ringfort_resp::is_portable() {
            use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
            use tokio::io::{Interest, unix::AsyncFd};
            let timer =
                timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            #[expect(
                deprecated,
                reason = "what takes its place is unsafe, for types that let their descriptor go"
            )]
            return AsyncFd::with_interest(timer, Interest::READABLE).map(Self::Kernel);
        }
        Ok(Self::portable())
    }

    fn portable() -> Self {
        Self::Runtime(Box::pin(sleep(Duration::ZERO)))
    }

    /// Whether the alarm must be set again even if its time has not come. The runtime's timer has a clock of its own,
    /// which may run faster than that of the deadlines.
    #[inline]
    pub(crate) fn is_spent(&self) -> bool {
        matches!(self, Self::Runtime(timer) if timer.is_elapsed())
    }

    /// Arms the alarm to wake `cx` at `at_us`, µs since boot, replacing any earlier deadline.
    pub(crate) fn set(&mut self, at_us: u64, cx: &mut Context<'_>) -> io::Result<()> {
        match self {
            #[cfg(target_os = "linux")]
            Self::Kernel(timer) => {
                use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
                let at_us = at_us.max(1); // 0 would disarm the timer
                let at = Timespec {
                    tv_sec: i64::try_from(at_us / 1_000_000).unwrap_or(i64::MAX),
                    tv_nsec: (at_us % 1_000_000 * 1_000) as _,
                };
                let once = Itimerspec { it_interval: Timespec::default(), it_value: at };
                timerfd_settime(timer.get_ref(), TimerfdTimerFlags::ABSTIME, &once)?;
                // Clear stale readiness and register the waker. The timer needs no read: it signals the next expiry anyway.
                while let std::task::Poll::Ready(ready) = timer.poll_read_ready(cx) {
                    ready?.clear_ready();
                }
            }
            Self::Runtime(timer) => {
                timer.set(sleep(Duration::from_micros(at_us.saturating_sub(SystemClock.now().boot_us))));
                // A task that has used up its budget would not register the timer, and the worker would sleep for ever.
                if Pin::new(&mut tokio::task::unconstrained(timer)).poll(cx).is_ready() {
                    cx.waker().wake_by_ref();
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Alarm;
    use crate::clock::{Clock as _, SystemClock};
    use std::task::{Context, Poll, Waker};

    /// Sets the alarm to each of the times, and waits until it wakes this task.
    async fn wait(alarm: &mut Alarm, times_us: &[u64]) {
        let mut is_set = false;
        std::future::poll_fn(|cx| {
            if std::mem::replace(&mut is_set, true) {
                return Poll::Ready(());
            }
            times_us.iter().for_each(|&at_us| alarm.set(at_us, cx).unwrap());
            Poll::Pending
        })
        .await;
    }

    #[tokio::test]
    async fn it_passes_at_its_time_again_and_again() {
        let mut alarm = Alarm::new().unwrap();
        let mut at_us = SystemClock.now().boot_us;
        for wait_us in [0, 1, 20_000, 1_000, 150_000, 0] {
            at_us += wait_us;
            wait(&mut alarm, &[at_us]).await;
            assert!(at_us <= SystemClock.now().boot_us);
        }
    }

    #[tokio::test]
    async fn the_portable_alarm_is_spent_once_it_has_passed() {
        let mut alarm = Alarm::portable();
        let begun_us = SystemClock.now().boot_us;
        wait(&mut alarm, &[begun_us + 3_600_000_000, begun_us + 10_000]).await;
        assert!(alarm.is_spent() && begun_us + 10_000 <= SystemClock.now().boot_us);
        alarm.set(begun_us + 3_600_000_000, &mut Context::from_waker(Waker::noop())).unwrap();
        assert!(!alarm.is_spent());
    }

    #[tokio::test]
    async fn a_later_time_takes_the_place_of_an_earlier_one() {
        let mut alarm = Alarm::new().unwrap();
        let begun_us = SystemClock.now().boot_us;
        wait(&mut alarm, &[begun_us + 3_600_000_000, begun_us + 10_000]).await;
        assert!(begun_us + 10_000 <= SystemClock.now().boot_us);
    }
}
