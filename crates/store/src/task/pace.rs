//! Counts a command's work, and pauses it when its turn is over. A *step* is the cost of visiting one short element,
//! about 30 ns.

use core::{
    cell::Cell,
    cmp::Ordering,
    pin::Pin,
    task::{Context, Poll},
};
use std::rc::Rc;

use crate::types::element::Element;

/// Steps to find a short key.
pub(crate) const LOOKUP: usize = 4;
/// Steps to write or remove a short record.
pub(crate) const WRITE: usize = 8;
/// Steps of a search in a tree.
pub(crate) const SEARCH: usize = 8;
/// Steps of a change of a tree.
pub(crate) const CHANGE: usize = 16;
/// Steps to split a tree in two.
pub(crate) const SPLIT: usize = 4 * CHANGE;
/// Bytes that are copied, hashed or compared in a step.
pub(crate) const BYTES_PER_STEP: usize = 64;
/// Bytes that a parser, a checksum or a pattern processes one by one in a step.
pub(crate) const PARSED_BYTES_PER_STEP: usize = 8;

/// Number of short items that are sorted without a pause.
const RUN_LEN: usize = 512;
/// Steps per item of such a run.
const RUN_STEPS: usize = 3;
/// Number of short items that are merged without a pause.
const MERGED_LEN: usize = 64;
/// Steps for merging that many items.
const MERGED_STEPS: usize = 24;

/// Counts the steps of a command, and signals when its turn is over.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Steps per turn.
    steps: usize,
    spent: usize,
    /// The turn is over once `spent` exceeds this.
    until: usize,
    /// Whether this is a trial run, which is abandoned if it does not finish in one turn.
    is_trial: bool,
    /// Gets `spent` at each pause, because the owner of a task cannot look into its future.
    paused_at: Option<Rc<Cell<usize>>>,
}

/// A future that yields once if the turn is over, and is ready at once otherwise.
#[must_use]
pub(crate) struct Pause(bool);

impl Pause {
    /// Whether awaiting this would pause.
    pub(crate) fn is_due(&self) -> bool {
        self.0
    }
}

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

    /// A pace that pauses after every `steps` steps.
    pub(super) const fn of_turns(steps: usize) -> Self {
        Self { steps, spent: 0, until: steps, is_trial: false, paused_at: None }
    }

    /// Like [`Pace::of_turns`], and reports the steps so far to `paused_at` at each pause.
    pub(super) fn of_task(steps: usize, paused_at: Rc<Cell<usize>>) -> Self {
        Self { paused_at: Some(paused_at), ..Self::of_turns(steps) }
    }

    /// A pace for a trial run, which pauses as soon as it is clear that `steps` steps will not suffice.
    pub(super) fn of_trial(steps: usize) -> Self {
        Self { is_trial: true, ..Self::of_turns(steps) }
    }

    /// Steps counted so far.
    pub(crate) fn spent(&self) -> usize {
        self.spent
    }

    /// Counts steps. Await the result to pause if the turn is over.
    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Pause {
        self.spent += steps;
        let is_over = self.until < self.spent;
        if is_over {
            self.until = self.spent.saturating_add(self.steps);
            if let Some(paused_at) = &self.paused_at {
                paused_at.set(self.spent);
            }
        }
        Pause(is_over)
    }

    /// Ends the turn of a task that drives another one, which has done `unfinished` steps that are not counted here yet.
    pub(crate) fn pause(&mut self, unfinished: usize) -> Pause {
        self.until = self.spent.saturating_add(self.steps);
        self.paused_at.iter().for_each(|paused_at| paused_at.set(self.spent + unfinished));
        Pause(true)
    }

    /// Counts `steps` for an element, plus the steps for its bytes.
    #[inline]
    pub(crate) fn spend_on(&mut self, steps: usize, element: Element<'_>) -> Pause {
        self.spend(steps + element.encoded_len() / BYTES_PER_STEP)
    }

    /// Announces at least `steps` more steps, so that a trial that cannot finish ends before wasting them.
    #[inline]
    pub(crate) fn expect(&self, steps: usize) -> Pause {
        Pause(self.is_trial && self.until - self.spent < steps)
    }

    /// A stable merge sort that can pause. `bytes` is the total size of the data that the items refer to. O(n) for
    /// sorted input.
    pub(crate) async fn sort<T: Copy>(
        &mut self,
        items: &mut [T],
        bytes: usize,
        order: impl Fn(&T, &T) -> Ordering,
    ) {
        // Most comparisons end within the first bytes, so only a sixteenth of the mean length is charged.
        let weight = 1 + bytes / items.len().max(1) / (16 * BYTES_PER_STEP);
        let mut width = RUN_LEN.div_ceil(weight);
        for run in items.chunks_mut(width) {
            run.sort_by(&order);
            self.spend(run.len() * RUN_STEPS * weight).await;
        }
        // Merge pairs of runs bottom-up, skipping pairs that are already in order.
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

/// Merges up to [`MERGED_LEN`] more items to the front of `pair`, from `left` (a copy of its first run) and from its
/// second run. Takes and returns how many items of each run have been merged.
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
