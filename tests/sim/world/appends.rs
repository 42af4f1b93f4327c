//! The duration of appends. On a slow disk, one that a worker hands to its thread takes up to two seconds.
//!
//! An append that blocks the worker itself is a stalled turn (`World::turn`).

use super::World;
use crate::invariants::recover;
use crate::laws::written_before_acknowledged;
use crate::options::SECOND;
use ringfort_engine::log::{AppendThread, stored_id};
use ringfort_testing::Rng;
use std::sync::{Arc, Mutex};

/// The append thread of one worker. Its clock advances at the worker's ticks.
#[derive(Clone)]
pub(crate) struct Appends(Arc<Mutex<State>>);

struct State {
    rng: Rng,
    now_us: u64,
    is_slow: bool,
    /// The append whose bytes have not reached the file yet.
    append: Option<Box<dyn FnOnce() + Send>>,
    /// When they do. A crash may come between that and the append's return.
    writes_us: u64,
    returns_us: u64,
}

impl Appends {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            rng: Rng::new(seed),
            now_us: 0,
            is_slow: false,
            append: None,
            writes_us: 0,
            returns_us: 0,
        };
        Self(Arc::new(Mutex::new(state)))
    }
}

impl std::fmt::Debug for Appends {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Appends")
    }
}

impl AppendThread for Appends {
    fn now_us(&self) -> u64 {
        self.0.lock().unwrap().now_us
    }

    fn start(&mut self, append: Box<dyn FnOnce() + Send>) {
        let mut state = self.0.lock().unwrap();
        assert!(state.append.replace(append).is_none(), "two appends are in flight");
        // Most appends are only just late, so that many of them fit into one fault.
        let longest_us = if state.rng.one_in(16) { 2 * SECOND } else { SECOND / 25 };
        let takes_us = if state.is_slow { state.rng.below(longest_us) } else { 0 };
        state.writes_us = state.now_us + state.rng.below(takes_us + 1);
        state.returns_us = state.now_us + takes_us;
    }

    fn wait(&mut self, timeout_us: Option<u64>) -> bool {
        let mut state = self.0.lock().unwrap();
        let has_ended = timeout_us.is_none_or(|us| state.returns_us <= state.now_us + us);
        if let Some(append) = state.append.take_if(|_| has_ended) {
            append();
        }
        has_ended
    }
}

impl World {
    /// Lets a late append reach the file when its time has come, after checking that nothing has relied on it.
    pub(super) fn advance_appends(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let worker = &self.nodes[node].workers[worker];
        let mut state = worker.appends.0.lock().unwrap();
        state.now_us = self.now;
        state.is_slow = self.now < self.nodes[node].slow_until;
        let is_due = state.writes_us <= self.now;
        let (Some(core), Some(append)) = (&worker.core, state.append.take_if(|_| is_due)) else {
            return Ok(());
        };
        self.report.late_appends += 1;
        let logs = recover(&worker.disk, false)?;
        for group in core.groups() {
            written_before_acknowledged(group, logs.get(&stored_id(group.id().0, core.splits())))
                .map_err(|violation| format!("n{}: {violation}", node + 1))?;
        }
        append();
        Ok(())
    }
}
