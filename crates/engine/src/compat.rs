//! Names that version 0.2.0 exported and that have since been renamed or extended.
//!
//! They keep code that was written against that version compiling. Each submodule holds the aliases of one public module, which
//! re-exports them in its last line. Methods cannot be aliased, so they forward to their new names.

use crate::clock::Now;
use crate::log::{Disk, SyncJob};
use crate::shard::fast_path::FastRead;
use crate::shard::machine::PartitionMachine;
use crate::shard::raft::{Message, Raft};
use crate::shard::reads::ExecutedReads;
use crate::shard::{Group, Ports};
use crate::worker::WorkerCore;
use ringfort_resp::ReplyWriter;
use ringfort_ring::NodeId;
use ringfort_store::{KeyLocation, Store, Task};
use ringfort_wire::hello::Channel;
use ringfort_wire::internal::FrameKind;
use ringfort_wire::{Kind, MetaWrite, WireError};

pub(crate) mod log {
    #[doc(no_inline)]
    pub use crate::log::SnapshotPoint as Mark;
}

pub(crate) mod shard {
    #[doc(no_inline)]
    pub use crate::shard::fast_path as plain;
}

pub(crate) mod fast_path {
    #[doc(no_inline)]
    pub use crate::shard::fast_path::FastRead as PlainRead;
}

pub(crate) mod invariants {
    #[doc(no_inline)]
    pub use crate::shard::invariants::CheckResult as Verdict;
}

pub(crate) mod machine {
    #[doc(no_inline)]
    pub use crate::shard::machine::locate_key as spot_of;
}

pub(crate) mod shared {
    #[doc(no_inline)]
    pub use crate::worker::shared::LinkPermit as LinkPlace;
}

impl Group {
    /// The former name of [`Self::resume`].
    ///
    /// # Errors
    /// See [`Self::resume`].
    #[deprecated(since = "0.3.0", note = "renamed to `resume`")]
    pub fn go_on(&mut self, ports: &mut impl Ports) -> Result<bool, String> {
        self.resume(ports)
    }

    /// The former name of [`Self::can_use_fast_path`].
    #[deprecated(since = "0.3.0", note = "renamed to `can_use_fast_path`")]
    pub fn is_plain(&mut self, now: Now) -> bool {
        self.can_use_fast_path(now)
    }

    /// The former name of [`Self::read_fast_path`].
    #[deprecated(since = "0.3.0", note = "renamed to `read_fast_path`")]
    pub fn read_plain<'a>(
        &mut self,
        read: FastRead<impl ExactSizeIterator<Item = &'a [u8]>>,
        now: Now,
        reply: &mut ReplyWriter<'_>,
        executed: &mut ExecutedReads,
    ) -> bool {
        self.read_fast_path(read, now, reply, executed)
    }

    /// The former name of [`Self::upcoming_locations`].
    #[deprecated(since = "0.3.0", note = "renamed to `upcoming_locations`")]
    pub fn spots_ahead<'a>(&'a self, max: usize, visit: &mut impl FnMut(&'a Store, KeyLocation)) {
        self.upcoming_locations(max, visit)
    }

    /// The former name of [`Self::set_disk_degraded`].
    #[deprecated(since = "0.3.0", note = "renamed to `set_disk_degraded`")]
    pub fn set_hampered(&mut self, is_degraded: bool) {
        self.set_disk_degraded(is_degraded)
    }

    /// The former name of [`Self::is_quiescent`].
    #[deprecated(since = "0.3.0", note = "renamed to `is_quiescent`")]
    pub fn is_calm(&self) -> bool {
        self.is_quiescent()
    }
}

impl PartitionMachine {
    /// The former name of [`Self::resume`].
    #[deprecated(since = "0.3.0", note = "renamed to `resume`")]
    pub fn go_on(&mut self, task: &mut Task) -> Option<Vec<u8>> {
        self.resume(task)
    }

    /// The former name of [`Self::upcoming_locations`].
    #[deprecated(since = "0.3.0", note = "renamed to `upcoming_locations`")]
    pub fn spots_ahead<'a>(&'a self, entry: &[u8], visit: &mut impl FnMut(&'a Store, KeyLocation)) -> usize {
        self.upcoming_locations(entry, visit)
    }
}

impl Raft {
    /// The former name of [`Self::set_disk_degraded`].
    #[deprecated(since = "0.3.0", note = "renamed to `set_disk_degraded`")]
    pub fn set_hampered(&mut self, is_degraded: bool) {
        self.set_disk_degraded(is_degraded)
    }

    /// The former name of [`Self::is_disk_degraded`].
    #[deprecated(since = "0.3.0", note = "renamed to `is_disk_degraded`")]
    pub fn is_hampered(&self) -> bool {
        self.is_disk_degraded()
    }

    /// The former name of [`Self::is_quiescent`].
    #[deprecated(since = "0.3.0", note = "renamed to `is_quiescent`")]
    pub fn is_calm(&self) -> bool {
        self.is_quiescent()
    }

    /// The former name of [`Self::request_read_index`].
    #[deprecated(since = "0.3.0", note = "renamed to `request_read_index`")]
    pub fn read_ask(&self, leader: u64, round: u64) -> Message {
        self.request_read_index(leader, round)
    }

    /// The former name of [`Self::answer_read_index`].
    #[deprecated(since = "0.3.0", note = "renamed to `answer_read_index`")]
    pub fn read_answer(&self, replica: u64, round: u64, index: u64) -> Message {
        self.answer_read_index(replica, round, index)
    }

    /// The former name of [`Self::send_commit`].
    #[deprecated(since = "0.3.0", note = "renamed to `send_commit`")]
    pub fn tell_commit(&mut self, replica: u64) {
        self.send_commit(replica)
    }
}

impl Message {
    /// The former name of [`Self::as_read_index_request`].
    #[deprecated(since = "0.3.0", note = "renamed to `as_read_index_request`")]
    pub fn as_read_ask(&self) -> Option<(u64, u64)> {
        self.as_read_index_request()
    }

    /// The former name of [`Self::as_read_index_response`].
    #[deprecated(since = "0.3.0", note = "renamed to `as_read_index_response`")]
    pub fn as_read_answer(&self) -> Option<(u64, u64)> {
        self.as_read_index_response()
    }
}

impl ExecutedReads {
    /// The former name of [`Self::has_long_read_permit`].
    #[deprecated(since = "0.3.0", note = "renamed to `has_long_read_permit`")]
    pub fn has_long_place(&self) -> bool {
        self.has_long_read_permit()
    }
}

impl<D: Disk> WorkerCore<D> {
    /// Records that a node of this version is reachable and has `workers` workers.
    pub fn peer_up(&mut self, node: NodeId, workers: u16) {
        self.peer_up_at(node, workers, ringfort_wire::FEATURE_LEVEL);
    }

    /// Registers the link of a proxy of this version, and returns its id.
    pub fn link_open(&mut self) -> u64 {
        self.link_open_at(ringfort_wire::FEATURE_LEVEL)
    }

    /// [`Self::last_sync`] with the signature of version 0.1. Always returns `Some`.
    pub fn take_last_sync(&mut self) -> Option<SyncJob<D>> {
        Some(self.last_sync())
    }

    /// The former name of [`Self::has_quarantined_replicas`].
    #[deprecated(since = "0.3.0", note = "renamed to `has_quarantined_replicas`")]
    pub fn has_asides(&self) -> bool {
        self.has_quarantined_replicas()
    }

    /// The former name of [`Self::has_blocked_clients`].
    #[deprecated(since = "0.3.0", note = "renamed to `has_blocked_clients`")]
    pub fn has_lines(&self) -> bool {
        self.has_blocked_clients()
    }

    /// The former name of [`Self::propose_meta_write`].
    #[deprecated(since = "0.3.0", note = "renamed to `propose_meta_write`")]
    pub fn meta_told(&mut self, body: &[u8]) {
        self.propose_meta_write(body)
    }

    /// The former name of [`Self::take_meta_requests`].
    #[deprecated(since = "0.3.0", note = "renamed to `take_meta_requests`")]
    pub fn take_errands(&mut self) -> Vec<(u64, MetaWrite)> {
        self.take_meta_requests()
    }

    /// The former name of [`Self::meta_request_done`].
    #[deprecated(since = "0.3.0", note = "renamed to `meta_request_done`")]
    pub fn errand_done(&mut self, number: u64, outcome: &Result<(), String>) {
        self.meta_request_done(number, outcome)
    }

    /// Handles a frame from a worker of another node.
    ///
    /// # Errors
    /// The frame is malformed. The caller drops the link.
    pub fn peer_frame(&mut self, kind: Kind, body: &[u8], now: Now) -> Result<(), WireError> {
        self.handle_peer_frame(FrameKind::decode(kind as u8, Channel::Raft)?, body, now)
    }
}
