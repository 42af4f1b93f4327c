//! Passes the calls of a partition that has split to the lanes of its children.
//!
//! A child continues its parent's numbers of writes and reads, and a call keeps its number when it moves. So each client's
//! order survives, in whatever order the calls move, provided that the child sends nothing until all have.

use super::{Call, Lane, Read, ReadNumber, ReadOrder, WriteNumber, WriteState};
use ringfort_ordered::sort;

/// A call's place in the order of a lane.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Position {
    Write(WriteNumber),
    Read(ReadNumber, ReadOrder),
}

impl<O> Lane<O> {
    /// An empty lane for a child, which [awaits this one](Self::awaits_parent).
    pub(crate) fn child(&self) -> Self {
        let mut child = Self {
            next_number: self.next_number,
            last_read: self.last_read,
            awaits_parent: true,
            ..Self::default()
        };
        child.backpressure.postponed_until_us = self.backpressure.postponed_until_us;
        child
    }

    /// Whether the lane must send nothing, because it may still inherit earlier writes.
    #[inline]
    pub(crate) fn awaits_parent(&self) -> bool {
        self.awaits_parent
    }

    /// Whether a write that has a seq is unanswered.
    pub(crate) fn has_sent_writes(&self) -> bool {
        !self.sent.is_empty() || !self.detached.writes.is_empty()
    }

    /// Whether the lane holds no call.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_drained() && !self.has_sent_writes() && self.reads_sent.len() == 0
    }

    /// Records that no copy of a write was executed or ever will be.
    pub(crate) fn disown_all_copies(&mut self, session: u64, seq: u64) {
        if self.session != Some(session) {
            return;
        }
        // The seq of a detached write is used up, unless its partition has lost state.
        if let Some(number) = self.detached.writes.get(&seq).map(|(number, _)| *number)
            && let Some(call) = self.detached.remove(seq)
        {
            self.queued_bytes += call.body.len();
            self.waiting.push_back((number, call));
        } else if let Some(position) = self.position(seq)
            && let WriteState::Open { in_doubt, .. } = &mut self.sent[position].state
        {
            *in_doubt = 0;
        }
    }

    /// Removes a parent's queued calls, and its writes of which no copy is in doubt. Its session executes nothing more, so
    /// they need no skips. A write that `is_void` goes even if it is in doubt, and a read that `is_commit` stays.
    pub(crate) fn take_unexecuted(
        &mut self,
        is_void: impl Fn(&O) -> bool,
        is_commit: impl Fn(&O) -> bool,
    ) -> Vec<(Position, Call<O>)> {
        let mut writes = Vec::new();
        for write in &mut self.sent {
            match core::mem::replace(&mut write.state, WriteState::Answered) {
                WriteState::Open { call, in_doubt } if in_doubt == 0 || is_void(&call.origin) => {
                    writes.push((write.number, call));
                }
                open @ WriteState::Open { .. } => write.state = open,
                WriteState::Skipped { .. } | WriteState::Answered => {}
            }
        }
        self.drop_answered();
        let void = self.detached.writes.iter().filter(|(_, (_, call))| is_void(&call.origin));
        for (seq, number) in void.map(|(seq, (number, _))| (*seq, *number)).collect::<Vec<_>>() {
            writes.extend(self.detached.remove(seq).map(|call| (number, call)));
        }
        writes.extend(self.waiting.drain(..));
        let mut calls: Vec<_> =
            writes.into_iter().map(|(number, call)| (Position::Write(number), call)).collect();
        let reads = self.take_queued_reads();
        self.queued_bytes = 0;
        for read in reads {
            if is_commit(&read.call.origin) {
                self.queued_bytes += read.call.body.len();
                self.reads.push_back(read);
            } else {
                let Read { call, number, after, connection, is_lone } = read;
                calls.push((Position::Read(number, ReadOrder { after, connection, is_lone }), call));
            }
        }
        calls
    }

    /// Queues a call of a parent at the position that it had there.
    pub(crate) fn inherit(&mut self, position: Position, call: Call<O>) {
        debug_assert!(self.awaits_parent, "no later call has been sent");
        match position {
            Position::Write(number) => {
                self.queued_bytes += call.body.len();
                self.waiting
                    .insert(self.waiting.partition_point(|(other, _)| *other < number), (number, call));
            }
            Position::Read(number, ReadOrder { after, connection, is_lone }) => {
                self.queue_again(Read { call, number, after, connection, is_lone });
            }
        }
    }

    /// Lets the lane send, now that it has inherited all that it will.
    pub(crate) fn end_inheriting(&mut self) {
        self.awaits_parent = false;
        // A read may have been queued before the write that it must see.
        self.least_after = 0;
        for read in self.take_queued_reads() {
            match self.last_open(read.after) {
                Some(_) => self.reads_after.push_back(read),
                None => self.reads.push_back(read),
            }
        }
    }

    /// Empties both queues of reads, and returns the reads in order. They still count in `queued_bytes`.
    fn take_queued_reads(&mut self) -> Vec<Read<O>> {
        let mut reads: Vec<_> = self.reads.drain(..).chain(self.reads_after.drain(..)).collect();
        sort::by_key(&mut reads, |read| (read.number, read.call.deadline_us));
        reads
    }
}
