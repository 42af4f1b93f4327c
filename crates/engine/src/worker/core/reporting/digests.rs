//! Computes the digests of a worker's replicas for `RINGFORT DIGEST`, in slices, so that large partitions do not stall it.
//!
//! A digest belongs to one applied index. A replica that applies an entry between two slices of its digest is therefore
//! left out of the answer, like one that is in the middle of an entry. A worker that is still computing has its
//! previous digests in the answer, or none. Whoever compares digests must ask again until every replica has reported.

use crate::shard::Machine;
use crate::worker::core::Context;
use ringfort_store::PartialDigest;
use ringfort_wire::GroupId;
use std::sync::atomic::Ordering;

/// Steps of one slice, a few milliseconds. A partition of some 25,000 short keys needs only one.
const SLICE_STEPS: usize = 1 << 17;

/// The state of the last request for digests.
#[derive(Debug, Default)]
pub(super) struct Digests {
    /// Number of the request.
    round: u64,
    /// Groups whose digests are still missing. The last one is being computed.
    waiting: Vec<u16>,
    /// The applied index and the progress of the last waiting group, if it needs another slice.
    unfinished: Option<(u64, PartialDigest)>,
    /// Group, applied index and digest.
    done: Vec<(GroupId, u64, u64)>,
}

impl Digests {
    /// Whether further turns are needed.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Starts on a new request for digests, unless the previous one is unfinished.
    pub(super) fn start(&mut self, cx: &Context) {
        let round = cx.shared.digests_asked.load(Ordering::Relaxed);
        if round != self.round && !self.has_work() {
            self.round = round;
            self.waiting = cx.groups.iter().map(|group| group.id().0).collect();
            self.resume(cx);
        }
    }

    /// Does one or two slices of work, and publishes the digests once all are computed.
    #[cold]
    pub(super) fn resume(&mut self, cx: &Context) {
        let mut spent = 0;
        while let Some(&id) = self.waiting.last() {
            if spent >= SLICE_STEPS {
                return;
            }
            let unfinished = self.unfinished.take();
            if let Some(group) = cx.groups.get(id).filter(|group| !group.is_busy()) {
                let applied = group.raft().applied_index();
                let (index, mut partial) = unfinished.unwrap_or_else(|| (applied, PartialDigest::default()));
                if index == applied {
                    // Each group gets a whole slice, so that a small one is never interrupted by a write.
                    let mut steps = SLICE_STEPS;
                    let digest = match group.machine() {
                        Machine::Partition(machine) => machine.digest_next(&mut partial, &mut steps),
                        Machine::Meta(machine) => Some(machine.digest()),
                    };
                    let Some(digest) = digest else {
                        self.unfinished = Some((index, partial));
                        return;
                    };
                    self.done.push((group.id(), index, digest));
                    spent += SLICE_STEPS - steps;
                }
            }
            self.waiting.pop();
        }
        cx.shared.publish_digests(cx.options.worker, std::mem::take(&mut self.done));
    }
}
