//! A worker's helper threads, which run blocking and background jobs.
//!
//! They have the worker's priority. At a lower one, any busy process on the machine would hold up compaction and repairs.

use super::super::core::Job;
use super::{Inbox, Input};
use crate::clock::{Clock as _, SystemClock};
use crate::log::append::AppendThread;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender};
use ringfort_net::system::spawn_thread;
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
) -> io::Result<(Sender<Job>, std::thread::JoinHandle<()>)> {
    let (sender, queue) = crossbeam::channel::unbounded::<Job>();
    let inbox = Arc::clone(inbox);
    let thread = spawn_thread(&name, move || {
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

/// Starts the thread that appends to a log on a suspect disk. It runs until the returned handle is dropped.
pub(super) fn append_thread(
    name: String,
) -> io::Result<(Box<dyn AppendThread>, std::thread::JoinHandle<()>)> {
    let (appends, queue) = crossbeam::channel::bounded::<Box<dyn FnOnce() + Send>>(1);
    let (report, ended) = crossbeam::channel::bounded(1);
    let thread = spawn_thread(&name, move || {
        for append in queue {
            append();
            let _ = report.send(());
        }
    })?;
    Ok((Box::new(AppendChannels { appends, ended }), thread))
}

#[derive(Debug)]
struct AppendChannels {
    appends: Sender<Box<dyn FnOnce() + Send>>,
    ended: Receiver<()>,
}

impl AppendThread for AppendChannels {
    fn now_us(&self) -> u64 {
        crate::clock::boot_us()
    }

    fn start(&mut self, append: Box<dyn FnOnce() + Send>) {
        // If the thread has died, the append ends without a result, and the log fails.
        let _ = self.appends.send(append);
    }

    fn wait(&mut self, timeout_us: Option<u64>) -> bool {
        let timeout = timeout_us.map_or(Duration::MAX, Duration::from_micros);
        self.ended.recv_timeout(timeout) != Err(RecvTimeoutError::Timeout)
    }
}
