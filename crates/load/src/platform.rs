//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).

use std::io;
use std::process::Command;
use std::time::Duration;

use ringfort_resp::is_portable;

/// The finest timer that the system can poll together with sockets.
pub(crate) enum Timer {
    /// A timerfd.
    #[cfg(target_os = "linux")]
    Kernel(tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>),
    /// The runtime's timer, which has a resolution of a millisecond.
    Runtime,
}

impl Timer {
    /// Must be called within a runtime.
    pub(crate) fn new() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if !is_portable() {
            use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
            let timer =
                timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            #[expect(
                deprecated,
                reason = "unsound for types that lie about their descriptor, which OwnedFd does not; what replaces it is an unsafe fn"
            )]
            return tokio::io::unix::AsyncFd::new(timer).map(Self::Kernel);
        }
        Ok(Self::Runtime)
    }

    pub(crate) async fn sleep(&self, time: Duration) -> io::Result<()> {
        match self {
            #[cfg(target_os = "linux")]
            Self::Kernel(timer) => {
                use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
                // A time of 0 would disarm the timer.
                let time = Timespec::try_from(time.max(Duration::from_nanos(1))).map_err(io::Error::other)?;
                let once = Itimerspec { it_interval: Timespec::default(), it_value: time };
                timerfd_settime(timer, TimerfdTimerFlags::empty(), &once)?;
                timer
                    .async_io(tokio::io::Interest::READABLE, |timer| {
                        Ok(rustix::io::read(timer, &mut [0; 8])?)
                    })
                    .await?;
            }
            Self::Runtime => tokio::time::sleep(time).await,
        }
        Ok(())
    }
}

/// The name of a process's program, without its folder.
pub fn process_name(pid: i32) -> io::Result<String> {
    if is_portable() {
        return ps("ucomm=", pid.into());
    }
    Ok(std::fs::read_to_string(format!("/proc/{pid}/comm"))?.trim_end().to_owned())
}

/// The user and system time of a process so far.
pub(crate) fn cpu_time(pid: u32) -> io::Result<Duration> {
    let seconds = if is_portable() {
        ps_seconds(&ps("time=", pid.into())?)
    } else {
        let ticks = cpu_ticks(&std::fs::read_to_string(format!("/proc/{pid}/stat"))?);
        ticks.map(|ticks| ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
    };
    let time = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.ok_or_else(|| io::Error::other("the system reports it in an unknown form"))
}

/// Sums utime and stime, fields 14 and 15 of `/proc/PID/stat`. Parsing starts after the process name, field 2, which
/// may contain spaces and parentheses.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    Some(next()? + next()?)
}

/// Returns one column of `ps` for one process.
fn ps(column: &str, pid: i64) -> io::Result<String> {
    let output = Command::new("ps").args(["-o", column, "-p", &pid.to_string()]).output()?;
    if !output.status.success() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "no such process"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Parses a time of `ps`: `[[DAYS-]HOURS:]MINUTES:SECONDS`.
fn ps_seconds(time: &str) -> Option<f64> {
    let parts = time.rsplit([':', '-']).zip([1.0, 60.0, 3600.0, 86_400.0]);
    parts.map(|(part, unit)| Some(part.parse::<f64>().ok()? * unit)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_whatever_the_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 1 2 3 4 120 30 5 6 20 0 9 0 1";
        assert_eq!(cpu_ticks(stat), Some(150));
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn times_of_ps_are_read_in_the_forms_of_macos_and_posix() {
        assert_eq!(["61:02.50", "1-01:00:02", ""].map(ps_seconds), [Some(3662.5), Some(90_002.0), None]);
    }
}
