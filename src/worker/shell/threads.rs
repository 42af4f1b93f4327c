//! A worker's helper threads, which run blocking and background jobs.

use super::super::core::Job;
use super::{Inbox, Input};
use crate::clock::{Clock as _, SystemClock};
use crate::log::FsDisk;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Nice value of background threads. On a busy CPU they get 1/70 of a worker's share.
#[cfg(target_os = "linux")]
const BACKGROUND_NICE: i32 = 19;
/// Pause after each piece of a snapshot that is not urgent. Without it, the writer and the worker that encodes the
/// pieces would occupy a whole CPU until the partition is written. 64 KiB per millisecond is about 60 MiB/s.
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// Starts a thread that runs jobs in order until their sender is dropped. The core bounds the queue: one sync, one
/// piece of an old segment and a few snapshots at a time.
pub(super) fn job_thread(
    name: String,
    inbox: &Arc<Inbox>,
    start: fn(),
) -> io::Result<(crossbeam::channel::Sender<Job<FsDisk>>, std::thread::JoinHandle<()>)> {
    let (sender, queue) = crossbeam::channel::unbounded::<Job<FsDisk>>();
    let inbox = Arc::clone(inbox);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        start();
        let mut next = queue.recv().ok();
        while let Some(job) = next {
            let has_time = matches!(job, Job::Write { is_pressing: false, .. });
            let started_us = SystemClock.now().boot_us;
            let done = job.run();
            let took_us = SystemClock.now().boot_us.saturating_sub(started_us);
            // Pause before reporting, because the report triggers the next piece. Another job ends the pause early.
            let came = if has_time { queue.recv_timeout(STEP_PAUSE).ok() } else { None };
            inbox.push(Input::Job(done, took_us));
            next = came.or_else(|| queue.recv().ok());
        }
    })?;
    Ok((sender, thread))
}

/// Lowers the calling thread's priority, so that workers run first when CPUs are scarce.
pub(super) fn yield_to_turns() {
    // On Linux a thread has a priority of its own; elsewhere this would be the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::setpriority_process(Some(rustix::thread::gettid()), BACKGROUND_NICE)
    {
        tracing::debug!(%error, "the priority of a background thread could not be lowered");
    }
}
