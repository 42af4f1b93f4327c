//! How work is counted. A *step* is what it takes to walk over a short element, some 30 ns.

use core::{
    cmp::Ordering,
    pin::Pin,
    task::{Context, Poll},
};

use crate::types::element::Element;

/// Steps to find a short key.
pub(crate) const LOOKUP: usize = 4;
/// Steps to write or remove a short record.
pub(crate) const WRITE: usize = 8;
/// Steps of a search in a tree.
pub(crate) const SEARCH: usize = 8;
/// Steps of a change of a tree.
pub(crate) const CHANGE: usize = 16;
/// Steps to cut a tree in two.
pub(crate) const SPLIT: usize = 4 * CHANGE;
/// Bytes that are copied, hashed or compared in a step.
pub(crate) const BYTES_PER_STEP: usize = 64;
/// Bytes that are looked at one by one in a step: by a parser, a checksum or a pattern.
pub(crate) const PARSED_BYTES_PER_STEP: usize = 8;

/// Short items that are sorted in one piece, and the steps that each takes then.
const RUN_LEN: usize = 512;
const RUN_STEPS: usize = 3;
/// Short items that are merged between two looks at the pace, and the steps that they take together.
const MERGED_LEN: usize = 64;
const MERGED_STEPS: usize = 24;

/// Counts the steps of a command, and says when its turn is over.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Of a turn.
    steps: usize,
    spent: usize,
    /// The turn is over when more than this is spent.
    until: usize,
    /// Whether there is one turn only: what is not done then is thrown away.
    is_trial: bool,
}

/// Awaited, it ends the turn if that is due.
#[must_use]
pub(crate) struct Pause(bool);

impl Future for Pause {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if core::mem::take(&mut self.0) { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Pace {
    /// Never pauses.
    pub(crate) const UNLIMITED: Self = Self::of_turns(usize::MAX);

    /// Pauses after so many steps, again and again.
    pub(super) const fn of_turns(steps: usize) -> Self {
        Self { steps, spent: 0, until: steps, is_trial: false }
    }

    /// Pauses as soon as it is known that so many steps will not do.
    pub(super) const fn of_trial(steps: usize) -> Self {
        Self { is_trial: true, ..Self::of_turns(steps) }
    }

    /// Steps so far.
    pub(super) fn spent(&self) -> usize {
        self.spent
    }

    /// Counts steps.
    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Pause {
        self.spent += steps;
        let is_over = self.until < self.spent;
        if is_over {
            self.until = self.spent.saturating_add(self.steps);
        }
        Pause(is_over)
    }

    /// Counts steps of work on an element, and its bytes.
    #[inline]
    pub(crate) fn spend_on(&mut self, steps: usize, element: Element<'_>) -> Pause {
        self.spend(steps + element.encoded_len() / BYTES_PER_STEP)
    }

    /// At least so many steps are to come: a trial that cannot succeed ends before it has wasted them.
    #[inline]
    pub(crate) fn expect(&self, steps: usize) -> Pause {
        Pause(self.is_trial && self.until - self.spent < steps)
    }

    /// Sorts items that refer to so many bytes in all. Equal ones keep their order. O(n) when they are in order.
    pub(crate) async fn sort<T: Copy>(
        &mut self,
        items: &mut [T],
        bytes: usize,
        order: impl Fn(&T, &T) -> Ordering,
    ) {
        // Most comparisons end at the first bytes.
        let weight = 1 + bytes / items.len().max(1) / (16 * BYTES_PER_STEP);
        let mut width = RUN_LEN.div_ceil(weight);
        for run in items.chunks_mut(width) {
            run.sort_by(&order);
            self.spend(run.len() * RUN_STEPS * weight).await;
        }
        let mut left = Vec::with_capacity(if width < items.len() { items.len() } else { 0 });
        while width < items.len() {
            for pair in items.chunks_mut(2 * width).filter(|pair| width < pair.len()) {
                if order(&pair[width - 1], &pair[width]).is_le() {
                    continue;
                }
                left.clear();
                for part in pair[..width].chunks(RUN_LEN) {
                    left.extend_from_slice(part);
                    self.spend(size_of_val(part) / BYTES_PER_STEP).await;
                }
                let mut taken = (0, 0);
                while taken.0 < width {
                    taken = merge(&left, pair, taken, &order);
                    self.spend(MERGED_STEPS * weight).await;
                }
            }
            width *= 2;
        }
    }
}

/// Merges some more of `left`, a copy of the first run of `pair`, and of its second run, to the front of `pair`. Takes and
/// returns how many of each are there.
fn merge<T: Copy>(
    left: &[T],
    pair: &mut [T],
    (mut of_left, mut of_right): (usize, usize),
    order: impl Fn(&T, &T) -> Ordering,
) -> (usize, usize) {
    for _ in 0..MERGED_LEN {
        let Some(first) = left.get(of_left) else { break };
        let second = pair.get(left.len() + of_right).filter(|second| order(second, first).is_lt());
        let (next, is_right) = (*second.unwrap_or(first), second.is_some());
        pair[of_left + of_right] = next;
        of_left += usize::from(!is_right);
        of_right += usize::from(is_right);
    }
    (of_left, of_right)
}
