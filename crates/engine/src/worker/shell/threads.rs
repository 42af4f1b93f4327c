//! A worker's helper threads, which run blocking and background jobs.
//!
//! They have the worker's priority. At a lower one, any busy process on the machine would hold up compaction and repairs.

use super::super::core::Job;
use super::{Inbox, Input};
use crate::clock::{Clock as _, SystemClock};
use crate::log::FsDisk;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Pause after each piece of a snapshot that is not urgent. Without it, the writer and the worker that encodes the
/// pieces would occupy a whole CPU until the partition is written. 64 KiB per millisecond is about 60 MiB/s.
const STEP_PAUSE: Duration = Duration::from_millis(1);

/// Starts a thread that runs jobs in order until their sender is dropped. The core bounds the queue: one sync, one
/// piece of an old segment and a few snapshots at a time.
pub(super) fn job_thread(
    name: String,
    inbox: &Arc<Inbox>,
) -> io::Result<(crossbeam::channel::Sender<Job<FsDisk>>, std::thread::JoinHandle<()>)> {
    let (sender, queue) = crossbeam::channel::unbounded::<Job<FsDisk>>();
    let inbox = Arc::clone(inbox);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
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
