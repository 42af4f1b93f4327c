//! Takes writes that wait for a long hold out of the window, which one of them would close for all other slots.
//!
//! A write is *detached* once its leader reports that it stands in the partition's queues. Those are replicated, and keep
//! it ahead of all later commands on its keys. The lane then acknowledges its seq, but still awaits its reply, and sends a
//! copy in each new round. No copy is executed, because the seq is used up.

use super::{Call, Lane, WriteNumber, WriteState};
use ringfort_ordered::{OrderedMap, OrderedSet};

/// The detached writes of a lane's present session. The partition's queues bound their number and their bytes.
#[derive(Debug)]
pub(super) struct Detached<O> {
    /// By seq.
    pub(super) writes: OrderedMap<u64, (WriteNumber, Call<O>)>,
    /// The seqs of those that have no copy in flight in this round.
    unsent: OrderedSet<u64>,
}

impl<O> Default for Detached<O> {
    fn default() -> Self {
        Self { writes: OrderedMap::new(), unsent: OrderedSet::new() }
    }
}

impl<O> Lane<O> {
    /// Detaches a write, of which a copy from this round waits at the leader.
    pub(crate) fn detach(&mut self, session: u64, seq: u64) {
        let Some(position) = self.position(seq).filter(|_| self.session == Some(session)) else { return };
        let write = &mut self.sent[position];
        match core::mem::replace(&mut write.state, WriteState::Answered) {
            WriteState::Open { call, .. } => _ = self.detached.writes.insert(seq, (write.number, call)),
            other => write.state = other,
        }
        self.drop_answered();
    }

    /// A seq up to which the read in flight with this key must see the detached writes; 0 if it follows none. A read
    /// without keys, such as DBSIZE, stands in no queue and would overtake them.
    #[cold]
    pub(super) fn detached_seq_for(&self, key: u64) -> u64 {
        let Some(read) = self.reads_sent.get(key).filter(|read| read.after != 0) else { return 0 };
        self.detached.writes.iter().rfind(|(_, (number, _))| *number <= read.after).map_or(0, |(seq, _)| *seq)
    }
}

impl<O> Detached<O> {
    #[inline]
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// The seq of the next write to send again, if the link has room for it.
    #[cold]
    pub(super) fn take_unsent(&mut self, has_room: &impl Fn(usize) -> bool) -> Option<u64> {
        has_room(self.body(*self.unsent.first()?).len()).then(|| self.unsent.pop_first())?
    }

    #[cold]
    pub(super) fn body(&self, seq: u64) -> &[u8] {
        self.writes.get(&seq).map_or(&[], |(_, call)| &call.body)
    }

    pub(super) fn resend(&mut self, seq: u64) {
        self.unsent.extend(self.writes.contains_key(&seq).then_some(seq));
    }

    pub(super) fn resend_all(&mut self) {
        self.unsent.extend(self.writes.keys());
    }

    #[cold]
    pub(super) fn remove(&mut self, seq: u64) -> Option<Call<O>> {
        self.unsent.remove(&seq);
        self.writes.remove(&seq).map(|(_, call)| call)
    }

    /// Removes the writes whose deadline is at most `now_us`. Their outcome is unknown.
    pub(super) fn take_due(&mut self, now_us: u64) -> Vec<Call<O>> {
        let due = self.writes.iter().filter(|(_, (_, call))| call.deadline_us <= now_us);
        let seqs: Vec<u64> = due.map(|(seq, _)| *seq).collect();
        seqs.into_iter().filter_map(|seq| self.remove(seq)).collect()
    }
}
