//! The timer that wakes a worker for a turn when no input does.
//!
//! On Linux this is a timerfd. For a deadline more than some tens of milliseconds away, tokio's timer wheel wakes the
//! thread an extra time to re-sort its timers, which would be two in five wake-ups of an idle worker.

use std::io;
use std::task::Context;

#[cfg(target_os = "linux")]
mod system {
    use super::{Context, io};
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use std::os::fd::OwnedFd;
    use std::task::Poll;
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    /// A one-shot timerfd.
    #[derive(Debug)]
    pub(in super::super) struct Alarm(AsyncFd<OwnedFd>);

    impl Alarm {
        /// Creates an unarmed alarm. Must be called within a runtime.
        pub(in super::super) fn new() -> io::Result<Self> {
            let timer =
                timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            #[expect(
                deprecated,
                reason = "what takes its place is unsafe, for types that let their descriptor go"
            )]
            let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
            Ok(Self(timer))
        }

        /// Arms the alarm to wake `cx` at `at_us`, µs since boot, replacing any earlier deadline.
        pub(in super::super) fn set(&mut self, at_us: u64, cx: &mut Context<'_>) -> io::Result<()> {
            let at_us = at_us.max(1); // 0 would disarm the timer
            let at = Timespec {
                tv_sec: i64::try_from(at_us / 1_000_000).unwrap_or(i64::MAX),
                tv_nsec: (at_us % 1_000_000 * 1_000) as _,
            };
            let once = Itimerspec { it_interval: Timespec::default(), it_value: at };
            timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::ABSTIME, &once)?;
            // Clear stale readiness and register the waker. The timer needs no read: it signals the next expiry anyway.
            while let Poll::Ready(ready) = self.0.poll_read_ready(cx) {
                ready?.clear_ready();
            }
            Ok(())
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::{Context, io};
    use crate::clock::{Clock as _, SystemClock};
    use std::pin::Pin;
    use std::time::Duration;
    use tokio::time::{Sleep, sleep};

    /// A tokio timer.
    #[derive(Debug)]
    pub(in super::super) struct Alarm(Pin<Box<Sleep>>);

    impl Alarm {
        /// Creates an alarm that is due now.
        pub(in super::super) fn new() -> io::Result<Self> {
            Ok(Self(Box::pin(sleep(Duration::ZERO))))
        }

        /// Arms the alarm to wake `cx` at `at_us`, µs since boot, replacing any earlier deadline.
        pub(in super::super) fn set(&mut self, at_us: u64, cx: &mut Context<'_>) -> io::Result<()> {
            self.0.set(sleep(Duration::from_micros(at_us.saturating_sub(SystemClock.now().boot_us))));
            if self.0.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
            Ok(())
        }
    }
}

pub(super) use system::Alarm;

#[cfg(test)]
mod tests {
    use super::Alarm;
    use crate::clock::{Clock as _, SystemClock};
    use std::task::Poll;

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
    async fn a_later_time_takes_the_place_of_an_earlier_one() {
        let mut alarm = Alarm::new().unwrap();
        let begun_us = SystemClock.now().boot_us;
        wait(&mut alarm, &[begun_us + 3_600_000_000, begun_us + 10_000]).await;
        assert!(begun_us + 10_000 <= SystemClock.now().boot_us);
    }
}
