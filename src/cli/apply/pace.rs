//! Follows how the moves advance, so that no time is estimated for moves that stand still.

use ringfort_toolkit::status::Moves;

/// The least time without progress after which the moves count as stalled.
const STALLED_S: f64 = 10.0;

#[derive(Debug, Default)]
pub(in crate::cli) struct Pace {
    /// The highest number of bytes left to move that was seen, used as the total.
    total_bytes: u64,
    done: u64,
    /// When `done` last changed.
    done_at_s: f64,
}

impl Pace {
    /// Takes the state at `seconds` after the start. Returns the bytes sent so far, or `None` if the next replica is overdue.
    pub(super) fn sent(&mut self, moves: &Moves, seconds: f64) -> Option<u64> {
        self.total_bytes = self.total_bytes.max(moves.bytes_left);
        if std::mem::replace(&mut self.done, moves.done) != moves.done {
            self.done_at_s = seconds;
        }
        let usual_s = self.done_at_s * moves.active as f64 / moves.done.max(1) as f64;
        (seconds - self.done_at_s < STALLED_S.max(2.0 * usual_s))
            .then_some(self.total_bytes - moves.bytes_left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_estimated_while_a_replica_is_overdue() {
        let mut pace = Pace::default();
        for (seconds, done, sent) in [
            (0.0, 0, Some(0)),
            (60.0, 2, Some(2)),
            (170.0, 2, Some(2)),
            (190.0, 2, None),
            (200.0, 3, Some(3)),
        ] {
            let moves = Moves { total: 8, done, active: 2, bytes_left: 8 - done, seconds_left: 0 };
            assert_eq!(pace.sent(&moves, seconds), sent, "{seconds}");
        }
    }
}
