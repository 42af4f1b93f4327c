//! Keeps a tool from waiting in silence: after a few seconds without output, a thread says on stderr what it waits for.
//!
//! The thread also covers the waits that nobody has foreseen, such as a row of timeouts.

use ringfort_net::system::spawn_thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::output;
use crate::process::pause;

/// The unit in which silence is counted.
const TICK_MS: u64 = 1000;
/// Ticks of silence before the first notice, and between the later ones.
const FIRST_TICKS: u64 = 5;
const REPEAT_TICKS: u64 = 10;

static SILENCE: Mutex<Silence> = Mutex::new(Silence::NEW);

struct Silence {
    ticks: u64,
    awaited: Option<String>,
    /// The number of live [`Muted`].
    mutes: usize,
    /// Whether the last output has left the cursor behind a progress bar.
    is_line_open: bool,
}

/// Holds the notices back while something else has the terminal, such as a question.
#[derive(Debug)]
pub struct Muted(());

/// Starts the thread, which ends with the process. Tests can give a debug build another tick.
pub fn start() {
    let of_test = ringfort_net::system::test_variable("WAITING_TICK_MS");
    let tick = Duration::from_millis(of_test.and_then(|ms| ms.parse().ok()).unwrap_or(TICK_MS));
    // Without the thread the tool still does its work.
    let _ = spawn_thread("waiting", move || {
        loop {
            pause(tick);
            let notice = SILENCE.lock().tick();
            if let Some(notice) = notice {
                output::notice(&notice);
            }
        }
    });
}

/// Names what the tool waits for until its next output, as in `n4 to start`.
pub fn name_wait(awaited: impl Into<String>) {
    SILENCE.lock().awaited = Some(awaited.into());
}

pub(super) fn note_output(is_line_open: bool) {
    let mut silence = SILENCE.lock();
    *silence = Silence { mutes: silence.mutes, is_line_open, ..Silence::NEW };
}

impl Silence {
    const NEW: Self = Self { ticks: 0, awaited: None, mutes: 0, is_line_open: false };

    fn tick(&mut self) -> Option<String> {
        self.ticks = if self.mutes == 0 { self.ticks + 1 } else { 0 };
        if self.ticks % REPEAT_TICKS != FIRST_TICKS {
            return None;
        }
        let start = if std::mem::take(&mut self.is_line_open) { "\n" } else { "" };
        let state = self
            .awaited
            .as_ref()
            .map_or_else(|| "still running".to_owned(), |it| format!("waiting for {it}"));
        Some(format!("{start}{state} ({} s)", self.ticks * TICK_MS / 1000))
    }
}

impl Default for Muted {
    fn default() -> Self {
        SILENCE.lock().mutes += 1;
        Self(())
    }
}

impl Drop for Muted {
    fn drop(&mut self) {
        SILENCE.lock().mutes -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_broken_unless_a_question_is_open() {
        let mut silence = Silence { awaited: Some("n4".to_owned()), is_line_open: true, ..Silence::NEW };
        let notices: Vec<_> = (0..20).filter_map(|_| silence.tick()).collect();
        assert_eq!(notices, ["\nwaiting for n4 (5 s)", "waiting for n4 (15 s)"]);
        silence.mutes = 1;
        assert!((0..20).all(|_| silence.tick().is_none()));
    }
}
