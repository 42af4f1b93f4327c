//! Counts work in *steps* of about 30 ns. There is no executor: `await` only marks where the work can pause.

use core::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

use crate::error::{Error, STEPS_MAX};

/// Bytes that are copied, hashed or compared in a step.
pub(crate) const BYTES_PER_STEP: usize = 64;
/// Bytes that are examined one by one in a step.
pub(crate) const PARSED_BYTES_PER_STEP: usize = 8;
/// Bytes that are examined between two chances to pause.
pub(crate) const PIECE_BYTES: usize = 4096;
/// Steps of an allocation, or of an access to a large table.
pub(crate) const TABLE_STEPS: usize = 4;

/// Decides when long work pauses.
pub trait Pace {
    /// Counts steps, and returns whether the work must pause now.
    fn count(&mut self, steps: usize) -> bool;
}

/// The work that one command may still do.
pub struct Budget<'a> {
    pace: Option<&'a mut dyn Pace>,
    steps_left: usize,
}

impl<'a> Budget<'a> {
    /// The whole budget of a command.
    pub fn new(pace: &'a mut dyn Pace) -> Self {
        Self { pace: Some(pace), steps_left: STEPS_MAX }
    }

    /// Allows at most `steps` further steps.
    pub fn limit(&mut self, steps: usize) {
        self.steps_left = self.steps_left.min(steps);
    }

    /// Counts steps. The future pauses once if the pace says so, and fails if the budget is used up.
    #[inline]
    pub fn spend(&mut self, steps: usize) -> impl Future<Output = Result<(), Error>> + use<> {
        let is_allowed = steps <= self.steps_left;
        self.steps_left = self.steps_left.saturating_sub(steps);
        let mut must_pause = self.pace.as_mut().is_some_and(|pace| pace.count(steps));
        poll_fn(move |_| match core::mem::take(&mut must_pause) {
            true => Poll::Pending,
            false => Poll::Ready(if is_allowed { Ok(()) } else { Err(Error::TooMuchWork) }),
        })
    }

    /// Counts one step, and the steps for copying or comparing `bytes`.
    #[inline]
    pub fn spend_on(&mut self, bytes: &[u8]) -> impl Future<Output = Result<(), Error>> + use<> {
        self.spend(1 + bytes.len() / BYTES_PER_STEP)
    }
}

/// Runs `work` to its end, with the budget of one command.
pub fn at_once<T>(work: impl AsyncFnOnce(&mut Budget<'_>) -> T) -> T {
    let mut budget = Budget { pace: None, steps_left: STEPS_MAX };
    let mut future = pin!(work(&mut budget));
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

/// Puts the future of a recursive call on the heap. With `Box::pin`, its kilobytes would also stay in each caller's frame.
#[inline(never)]
pub(crate) fn boxed<F: Future>(call: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(call())
}
