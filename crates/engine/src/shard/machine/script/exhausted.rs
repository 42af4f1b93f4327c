//! Scripts that have exhausted their budget lately.
//!
//! The budget ends an endless script within seconds, but a client that retries it would hold the partition for ever. So such a
//! script gets only a small part of the budget for a minute. Calls that need no more than that part still succeed.

use ringfort_wire::frame::{Reader, WireError};
use std::collections::VecDeque;

/// The budget of a remembered script is divided by this: the default then means less than 0.1 s.
pub(super) const BUDGET_DIVISOR: u64 = 64;

/// How long a script is remembered.
const REMEMBERED_MS: u64 = 60_000;

/// Most scripts that are remembered; one more replaces the oldest.
const REMEMBERED_MAX: usize = 16;

/// Identifies a script or function by a hash of its code, and of a function's name. Corrected code gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScriptId(pub(super) u64);

/// The remembered scripts, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Exhausted(VecDeque<Exhaustion>);

#[derive(Debug, Clone, Copy)]
struct Exhaustion {
    script: ScriptId,
    /// Time of the run, milliseconds since 1970.
    at_ms: u64,
}

impl Exhaustion {
    fn is_recent(self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) < REMEMBERED_MS
    }
}

impl Exhausted {
    /// Whether the script has a reduced budget at `now_ms`.
    #[inline]
    pub(super) fn contains(&self, script: ScriptId, now_ms: u64) -> bool {
        self.0.iter().any(|exhaustion| exhaustion.script == script && exhaustion.is_recent(now_ms))
    }

    /// Remembers that a script has exhausted its budget.
    #[cold]
    pub(super) fn insert(&mut self, script: ScriptId, now_ms: u64) {
        // Exhausting the reduced budget does not extend the minute. Otherwise a script that once met too much data, and is
        // retried often, would never get its whole budget back.
        if self.contains(script, now_ms) {
            return;
        }
        self.0.retain(|exhaustion| exhaustion.is_recent(now_ms));
        if self.0.len() == REMEMBERED_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Exhaustion { script, at_ms: now_ms });
    }

    /// Appends the count (1 byte), then each script's id (8) and the time of its run (8).
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0.len() as u8);
        for Exhaustion { script, at_ms } in &self.0 {
            out.extend_from_slice(&script.0.to_le_bytes());
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
    }

    pub(super) fn decode(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let len = usize::from(r.u8()?);
        if len > REMEMBERED_MAX {
            return Err(r.malformed());
        }
        let exhaustions = (0..len).map(|_| Ok(Exhaustion { script: ScriptId(r.u64()?), at_ms: r.u64()? }));
        exhaustions.collect::<Result<_, _>>().map(Self)
    }
}
