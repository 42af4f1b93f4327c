//! Slows clients down before the memory of all clients reaches the limit at which some are disconnected.
//!
//! | part of the [limit](MemoryLimit) in use | what happens |
//! | --- | --- |
//! | 1/2 | Memory is *short*. A client with large replies gets one at a time, and joining one takes a [`ReplyPermit`]. |
//! | 7/8 | The commands of a client that writes without reading wait. |
//! | 15/16 | Memory is *nearly full*. Large replies wait at their leaders, and clients that read nothing are disconnected. |

use super::{Clients, WorkerClients};
use crate::Ticket;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU64, AtomicUsize};
use parking_lot::Mutex;
use ringfort_ordered::OrderedMap;
use std::sync::Arc;

/// Bytes of replies that a client may have however short memory is.
pub const SMALL_REPLY_BYTES: usize = 16 << 10;
/// The limit divided by this is the room for the largest reply, 64 MiB.
const LARGEST_REPLIES: usize = 16;
/// A process spares at most its memory divided by this for its clients.
const SPARE_RATIO_MIN: usize = 4;
/// It spares its memory divided by this even if the data leaves nothing.
const SPARE_RATIO_MAX: usize = 16;
/// The commands that are being executed may have the spare memory divided by this. On its way to the logs of all replicas, a
/// write is copied up to ten times, and the commands that are still arriving come on top.
const EXECUTING_RATIO: usize = 64;
/// The replies to one client's unanswered writes may have the spare memory divided by this.
const RETURNED_RATIO: usize = 16;
/// One command may have the spare memory divided by this.
const COMMAND_RATIO: usize = 4;
/// The most capacity that a session keeps in its buffers between two commands.
const KEPT_BYTES_MAX: usize = 512 << 10;
/// Longest that large replies wait while memory stays nearly full, µs. Clients that read nothing are gone by then. What
/// remains, such as incomplete commands, may never be freed.
const FULL_WAIT_US: u64 = 8_000_000;
/// How long a worker that has stopped asking keeps its place in the queue for permits, µs. A busy one asks after each turn.
const PLACE_KEPT_US: u64 = 200_000;

/// The limit on the memory of all clients of a process. Its clones count towards the same total.
#[derive(Debug, Clone)]
pub struct MemoryLimit(Arc<Books>);

#[derive(Debug)]
struct Books {
    held: AtomicUsize,
    /// The limit while the process has plenty of memory.
    bytes_max: usize,
    /// What the process can spare for its clients now.
    spare_bytes: AtomicUsize,
    /// What the clients can hold before the process has nothing left.
    fatal_bytes: AtomicUsize,
}

impl MemoryLimit {
    /// Creates a limit above which clients are disconnected.
    pub fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Books {
            held: 0.into(),
            bytes_max,
            spare_bytes: usize::MAX.into(),
            fatal_bytes: usize::MAX.into(),
        }))
    }

    /// Adapts the limit to a process that may use `memory_bytes`, and does use `resident_bytes`.
    pub fn follow_process(&self, memory_bytes: u64, resident_bytes: u64) {
        let [memory, resident] =
            [memory_bytes, resident_bytes].map(|n| usize::try_from(n).unwrap_or(usize::MAX));
        let (held, free) = (self.held().load(Relaxed), memory.saturating_sub(resident));
        let (least, most) = (memory / SPARE_RATIO_MAX, memory / SPARE_RATIO_MIN);
        self.0.spare_bytes.store((held + free / 2).clamp(least, most), Relaxed);
        // What clients have sent before the limit fell is no reason to disconnect them, as long as it fits.
        self.0.fatal_bytes.store((held + free).clamp(2 * least, most), Relaxed);
    }

    /// The total above which clients are disconnected.
    pub(super) fn fatal_bytes(&self) -> usize {
        self.0.bytes_max.min(self.0.fatal_bytes.load(Relaxed))
    }

    pub(super) fn held(&self) -> &AtomicUsize {
        &self.0.held
    }

    /// The total by which clients are slowed down.
    #[inline]
    pub(super) fn bytes_max(&self) -> usize {
        self.0.bytes_max.min(self.0.spare_bytes.load(Relaxed))
    }
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self::new(super::CLIENTS_BYTES_MAX)
    }
}

/// The state that the workers share for this purpose.
#[derive(Debug, Default)]
pub(super) struct SharedMemory {
    permits: Mutex<Permits>,
    /// When large replies stop waiting for memory, µs; 0 if none has waited since it became nearly full.
    wait_until_us: AtomicU64,
    /// The clients of a node's own port that have no room for further replies, by worker and key. The value is the one
    /// read that may have a large reply nevertheless.
    limited: Mutex<OrderedMap<(usize, u64), Option<Ticket>>>,
}

/// A view of the memory of all clients of a process.
#[derive(Debug, Clone, Copy)]
pub struct ClientMemory<'a>(pub &'a Clients);

impl ClientMemory<'_> {
    /// Whether half of the limit is in use.
    #[inline]
    pub fn is_short(self) -> bool {
        self.0.held() >= self.0.memory_limit.bytes_max() / 2
    }

    /// Whether the largest reply would exceed the limit.
    #[inline]
    pub fn is_nearly_full(self) -> bool {
        self.free_replies() == 0
    }

    /// Whether large replies should stay at their leaders, until clients have read some of theirs.
    pub fn delays_large_replies(self, now_us: u64) -> bool {
        let start_waiting =
            || self.0.memory.wait_until_us.compare_exchange(0, now_us + FULL_WAIT_US, Relaxed, Relaxed);
        self.is_nearly_full() && start_waiting().err().is_none_or(|until_us| now_us < until_us)
    }

    /// The largest reply, in bytes, that memory allows now for a read of a client of a node's own port. Any worker may
    /// ask, and `client` is the client's worker and its key there.
    #[inline]
    pub fn read_room(self, client: (usize, u64), ticket: Ticket, now_us: u64) -> usize {
        // No client is limited below a quarter, so the lock is usually not needed.
        let must_wait = self.0.held() >= self.0.memory_limit.bytes_max() / 4
            && (self.delays_large_replies(now_us)
                || self.0.memory.limited.lock().get(&client).is_some_and(|free| *free != Some(ticket)));
        if must_wait { SMALL_REPLY_BYTES } else { usize::MAX }
    }

    /// Allows a client only small replies, except to the read `free`.
    pub(crate) fn limit_reads(self, client: (usize, u64), free: Option<Ticket>) {
        self.0.memory.limited.lock().insert(client, free);
    }

    pub(crate) fn allow_reads(self, client: (usize, u64)) {
        self.0.memory.limited.lock().remove(&client);
    }

    /// The limit divided among the open connections, bytes.
    pub(crate) fn equal_share(self) -> usize {
        self.0.memory_limit.bytes_max() / usize::try_from(self.0.open()).unwrap_or(usize::MAX).max(1)
    }

    /// The bytes of commands in execution at which a worker lets further ones wait in their sockets.
    pub(crate) fn executing_bytes_max(self) -> usize {
        self.0.memory_limit.0.spare_bytes.load(Relaxed) / EXECUTING_RATIO / self.0.workers.len()
    }

    /// The bytes that the replies to one client's unanswered writes may have.
    pub(crate) fn returned_bytes_max(self) -> usize {
        self.0.memory_limit.0.spare_bytes.load(Relaxed) / RETURNED_RATIO
    }

    /// The capacity that an idle client may keep in its buffers; `None` if there is memory for all that any client keeps.
    #[inline]
    pub(crate) fn kept_bytes_max(self) -> Option<usize> {
        let (spare, open) = (self.0.memory_limit.0.spare_bytes.load(Relaxed) / 2, self.0.open() as usize);
        (open * KEPT_BYTES_MAX > spare).then(|| SMALL_REPLY_BYTES.max(spare / open))
    }

    /// The size of the largest command or transaction for whose copies there is memory now.
    pub(crate) fn command_bytes_max(self) -> usize {
        self.0.memory_limit.0.spare_bytes.load(Relaxed) / COMMAND_RATIO
    }

    /// The bytes that one command or transaction may collect from the partitions now. Joining them makes a copy.
    pub fn collected_bytes_max(self) -> usize {
        self.0.memory_limit.0.spare_bytes.load(Relaxed)
    }

    /// Whether more may arrive of a command that has `bytes` so far. One that runs in pieces needs hardly any copies.
    pub(crate) fn takes_more_of(self, bytes: usize) -> bool {
        let spare = self.0.memory_limit.0.spare_bytes.load(Relaxed);
        bytes <= spare / 2 && self.0.held() <= spare / 8 * 7
    }

    /// Lets the next wait for memory start afresh, if memory is no longer nearly full.
    pub(super) fn handle_freed(self) {
        if self.0.memory.wait_until_us.load(Relaxed) != 0 && !self.is_nearly_full() {
            self.0.memory.wait_until_us.store(0, Relaxed);
        }
    }

    /// How many replies of the largest size fit below the limit.
    fn free_replies(self) -> usize {
        self.0.memory_limit.bytes_max().saturating_sub(self.0.held())
            / (self.0.memory_limit.bytes_max() / LARGEST_REPLIES).max(1)
    }
}

/// The right to collect one reply of any size while memory is short.
///
/// If all clients collected at once, memory could fill with incomplete replies, none of which can be sent.
#[derive(Debug)]
pub struct ReplyPermit(Arc<Clients>, PermitUse);

/// What a worker wants a [`ReplyPermit`] for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PermitUse {
    /// A read that is sent again.
    Read,
    /// A transaction over several slots.
    Transaction,
    /// A transaction that holds more than any single reply. A process has one at a time.
    LargeTransaction,
}

impl PermitUse {
    /// How many of the largest replies the holder may collect.
    fn replies(self) -> usize {
        if self == Self::LargeTransaction { 4 } else { 1 }
    }
}

#[derive(Debug, Default)]
struct Permits {
    granted: usize,
    has_large: bool,
    /// Each worker and use that waits, with the time at which it last asked, µs. Without this queue, a worker that returns
    /// a permit would always take it again itself.
    waiting: Vec<((usize, PermitUse), u64)>,
}

impl ReplyPermit {
    /// Returns `None` if the holders of the existing permits may need all the free memory, or others have waited longer.
    /// The caller keeps its place as long as it asks again every few milliseconds.
    pub fn acquire(worker: &WorkerClients, purpose: PermitUse, now_us: u64) -> Option<Self> {
        let (memory, caller) = (ClientMemory(worker.all()), (worker.number(), purpose));
        let permits_max = if memory.delays_large_replies(now_us) { 0 } else { memory.free_replies().max(1) };
        let Permits { granted, has_large, waiting } = &mut *worker.all().memory.permits.lock();
        waiting.retain(|(other, asked_us)| *other == caller || now_us < asked_us + PLACE_KEPT_US);
        let place = waiting.iter().position(|(other, _)| *other == caller).unwrap_or(waiting.len());
        waiting.retain(|(other, _)| *other != caller);
        let is_large = purpose == PermitUse::LargeTransaction;
        let is_behind = || *has_large || waiting[..place].iter().any(|((_, other), _)| *other == purpose);
        if *granted + place >= permits_max || is_large && is_behind() {
            waiting.insert(place, (caller, now_us));
            return None;
        }
        *granted += purpose.replies();
        *has_large |= is_large;
        Some(Self(Arc::clone(worker.all()), purpose))
    }
}

impl Drop for ReplyPermit {
    fn drop(&mut self) {
        let mut permits = self.0.memory.permits.lock();
        permits.granted -= self.1.replies();
        permits.has_large &= self.1 != PermitUse::LargeTransaction;
    }
}

/// Counts bytes that may outlive their client towards the memory of all clients, until it is dropped.
#[derive(Debug, Default)]
pub struct HeldBytes {
    bytes: usize,
    counted: usize,
    /// `None` while the bytes have been too few to count, so that small commands touch no shared state.
    clients: Option<Arc<Clients>>,
}

impl HeldBytes {
    /// The number that was set last.
    pub fn get(&self) -> usize {
        self.bytes
    }

    /// Replaces the number of bytes.
    #[inline]
    pub fn set(&mut self, clients: &Arc<Clients>, bytes: usize) {
        self.bytes = bytes;
        if bytes.max(self.counted) >= super::HELD_STEP {
            self.clients.get_or_insert_with(|| Arc::clone(clients)).count_held(&mut self.counted, bytes);
        }
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        if let Some(clients) = &self.clients {
            clients.count_held(&mut self.counted, 0);
        }
    }
}
