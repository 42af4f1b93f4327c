//! Gives up the writes that a partition refuses, as long as it is certain that they were not executed.

use super::{Call, Lane, WriteState};

impl<O> WriteState<O> {
    /// Turns the write into a skip and returns its call. Returns `None` if it is not open, is accepted, or has a copy in doubt.
    fn refuse(&mut self) -> Option<Call<O>> {
        if !matches!(self, Self::Open { call, in_doubt: 0 } if !call.is_accepted()) {
            return None;
        }
        match core::mem::replace(self, Self::Skipped { in_doubt: 0 }) {
            Self::Open { call, .. } => Some(call),
            Self::Skipped { .. } | Self::Answered => None,
        }
    }
}

impl<O> Lane<O> {
    /// Handles the refusal of a write by replacing it with a skip. Returns its call, which should get the error.
    ///
    /// Returns `None` and keeps the write if another copy is in doubt, because that copy may still be executed.
    pub(crate) fn refuse(&mut self, session: u64, seq: u64) -> Option<Call<O>> {
        if self.session != Some(session) {
            return None;
        }
        let position = self.position(seq)?;
        let call = self.sent[position].state.refuse()?;
        self.recall_reads_after(self.sent[position].number);
        Some(call)
    }

    /// Handles a partition that refuses all writes, even skips, by pausing writes until `resume_us`.
    ///
    /// Returns the calls of all writes of which no copy is in doubt. They should get the error.
    pub(crate) fn refuse_all(&mut self, resume_us: u64) -> Vec<Call<O>> {
        self.refuse_where(resume_us, |call| !call.is_accepted())
    }

    pub(super) fn refuse_where(
        &mut self,
        resume_us: u64,
        is_refused: impl Fn(&Call<O>) -> bool,
    ) -> Vec<Call<O>> {
        self.write_resume_us = resume_us;
        let (mut calls, mut first_refused) = (Vec::new(), None);
        // Writes that have a seq become skips. A write in doubt stays open: an error would tell its client that it was
        // not executed, which may be false.
        for write in &mut self.sent {
            if matches!(&write.state, WriteState::Open { call, in_doubt: 0 } if is_refused(call)) {
                first_refused.get_or_insert(write.number);
                calls.extend(write.state.refuse());
            }
        }
        first_refused.into_iter().for_each(|number| self.recall_reads_after(number));
        // Writes without a seq leave no gap, and can simply be removed.
        for (number, call) in core::mem::take(&mut self.waiting) {
            if is_refused(&call) {
                self.queued_bytes -= call.body.len();
                calls.push(call);
            } else {
                self.waiting.push_back((number, call));
            }
        }
        calls
    }
}
