//! Decides whether a node that waits for a CPU keeps its leaders, because most other nodes wait too.
//!
//! That happens when many nodes share a few machines. The few others could not lead for all, and would only become slow in turn.

/// Fewest members among which a node is excused. With three, each leader hears from all others how slow they are.
const MEMBERS_MIN: usize = 4;
/// How long the other nodes get to report that they wait too.
const REPORTS_MS: u64 = 2000;

#[derive(Default)]
pub(super) struct CpuShortage {
    /// Since when this node waits, in ms since boot.
    since_ms: Option<u64>,
    /// Whether most nodes have waited since this one has last lost time.
    is_common: bool,
}

/// What a node knows of itself at one look.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Own {
    Fit,
    Waiting,
    /// The node still counts as slow, but loses no time.
    Recovering,
}

impl CpuShortage {
    /// Returns whether this node is excused. `others` is the number of other members that wait.
    pub(super) fn update(&mut self, own: Own, others: usize, members: usize, now_ms: u64) -> bool {
        self.since_ms = (own != Own::Fit).then(|| self.since_ms.unwrap_or(now_ms));
        // The nodes recover one by one, and the last must not lose their leaders for that.
        self.is_common = 2 * (others + 1) > members || self.is_common && own == Own::Recovering;
        members >= MEMBERS_MIN
            && (self.is_common || self.since_ms.is_none_or(|since| now_ms < since + REPORTS_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shortage_that_most_nodes_have_is_excused_for_long() {
        let mut shortage = CpuShortage::default();
        let looks = [
            (Own::Waiting, 0, 0, true),
            (Own::Waiting, 4, 2000, false),
            (Own::Waiting, 5, 3000, true),
            (Own::Recovering, 0, 30_000, true),
            (Own::Waiting, 0, 31_000, false),
        ];
        for (own, others, now_ms, is_excused) in looks {
            assert_eq!(shortage.update(own, others, 10, now_ms), is_excused, "at {now_ms}");
        }
        assert!(!shortage.update(Own::Waiting, 2, 3, 32_000));
    }
}
