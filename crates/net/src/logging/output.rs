//! Writes the lines of the process's log.
//!
//! A thread normally writes its lines itself, so that a crash loses none. But the log may be a file on a disk that stalls.
//! While a [`LogDeferral`] is set, lines are therefore queued, and another thread writes them in order.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, Write};

/// Most lines in the queue. Further ones are dropped and counted.
const QUEUED_LINES_MAX: usize = 8192;

pub(super) static OUTPUT: Output = Output::new(|line| match super::FILE.get() {
    Some(mut file) => file.write_all(line),
    None => io::stderr().write_all(line),
});

/// While it is set, no thread of the process waits for its log lines. Dropping it waits until the queued ones are written.
#[derive(Debug, Default)]
pub struct LogDeferral {
    is_set: bool,
}

impl LogDeferral {
    /// Starts or ends the deferral. Returns whether that is a change.
    pub fn set(&mut self, is_set: bool) -> bool {
        match (std::mem::replace(&mut self.is_set, is_set), is_set) {
            (false, true) => OUTPUT.queue.lock().deferrals += 1,
            (true, false) => OUTPUT.queue.lock().deferrals -= 1,
            _ => return false,
        }
        true
    }
}

impl Drop for LogDeferral {
    fn drop(&mut self) {
        self.set(false);
        OUTPUT.wait_until_written();
    }
}

pub(super) struct Output {
    write_line: fn(&[u8]) -> io::Result<()>,
    queue: Mutex<Queue>,
    written: Condvar,
}

struct Queue {
    lines: VecDeque<Vec<u8>>,
    dropped: u64,
    deferrals: usize,
    /// Whether a thread is writing the queued lines. It ends when there are none.
    has_thread: bool,
}

impl Output {
    const fn new(write_line: fn(&[u8]) -> io::Result<()>) -> Self {
        let queue = Queue { lines: VecDeque::new(), dropped: 0, deferrals: 0, has_thread: false };
        Self { write_line, queue: Mutex::new(queue), written: Condvar::new() }
    }

    fn write_queued(&self) {
        let mut queue = self.queue.lock();
        while let Some(line) = queue.lines.pop_front() {
            let _ = MutexGuard::unlocked(&mut queue, || (self.write_line)(&line));
            if queue.lines.is_empty() && queue.dropped > 0 {
                let lines = std::mem::take(&mut queue.dropped);
                MutexGuard::unlocked(&mut queue, || {
                    tracing::warn!(lines, "log lines were dropped while the disk stalled")
                });
            }
        }
        queue.has_thread = false;
        self.written.notify_all();
    }

    fn wait_until_written(&self) {
        self.written.wait_while(&mut self.queue.lock(), |queue| queue.has_thread);
    }
}

impl Write for &'static Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let output = *self;
        let mut queue = output.queue.lock();
        if queue.deferrals > 0 && !queue.has_thread {
            let thread = std::thread::Builder::new().name("log-lines".to_owned());
            queue.has_thread = thread.spawn(move || output.write_queued()).is_ok();
        }
        if !queue.has_thread {
            drop(queue);
            (output.write_line)(line)?;
        } else if queue.lines.len() < QUEUED_LINES_MAX {
            queue.lines.push_back(line.to_vec());
        } else {
            queue.dropped += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_lines_wait_for_no_file_and_keep_their_order() {
        static FILE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());
        static LOG: Output = Output::new(|line| {
            FILE.lock().push(line.to_vec());
            Ok(())
        });
        let log = |number: usize| (&LOG).write_all(&number.to_be_bytes()).unwrap();
        log(0);
        let stalled = FILE.lock();
        assert_eq!(stalled.len(), 1, "a line is written at once unless it is deferred");
        LOG.queue.lock().deferrals = 1;
        log(1);
        LOG.queue.lock().deferrals = 0;
        let lines = 2 * QUEUED_LINES_MAX;
        (2..lines).for_each(log);
        let dropped = LOG.queue.lock().dropped as usize;
        drop(stalled);
        LOG.wait_until_written();
        let file = FILE.lock();
        assert!(dropped > 0 && file.is_sorted());
        assert_eq!(file.len() + dropped, lines);
    }
}
