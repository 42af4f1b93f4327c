//! Reads from or writes to many sockets with one system call, using io_uring.
//!
//! No operation waits in the kernel. Each behaves like a call on a non-blocking socket, and all are complete when the
//! batch returns. The caller still uses epoll to learn which sockets are ready.
//!
//! Multishot receives could replace epoll too, but they use as much CPU time. They also keep the connections of a
//! killed process open for milliseconds, and keep reading from a client that should get back-pressure.

#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))),
    path = "absent.rs"
)]
mod queue;

use queue::Queue;
use std::io;
use std::os::fd::BorrowedFd;

/// Maximum number of operations in a batch. At this size the cost of the system call per operation is already small.
pub const SLOTS: usize = 32;
/// Size of a slot's buffer, and so the most bytes that one operation transfers.
pub const SLOT_BYTES: usize = 64 << 10;

/// One operation of a batch. It uses the buffer (*slot*) whose index is its position in the batch.
#[derive(Debug, Clone, Copy)]
pub enum Operation<'a> {
    /// Reads into the slot.
    Receive(BorrowedFd<'a>),
    /// Sends this many bytes from the start of the slot, at most [`SLOT_BYTES`].
    Send(BorrowedFd<'a>, usize),
}

/// An io_uring with [`SLOTS`] buffers. It must stay on the thread that created it.
#[derive(Debug)]
pub struct Uring {
    queue: Queue,
    outcomes: Outcomes,
}

/// The result of each slot's operation: a byte count, a negated error number, or `None` if it was not executed.
type Outcomes = [Option<i32>; SLOTS];

impl Uring {
    /// Creates a ring. Its slots take physical memory only as they are used.
    ///
    /// # Errors
    /// The system is not Linux 6.1 or newer, or forbids io_uring. Fall back to one system call per socket.
    pub fn new() -> io::Result<Self> {
        Ok(Self { queue: Queue::new()?, outcomes: [None; SLOTS] })
    }

    /// Returns the buffer of a slot, which is [`SLOT_BYTES`] long.
    ///
    /// # Panics
    /// `slot` is not below [`SLOTS`].
    #[inline]
    pub fn slot(&mut self, slot: usize) -> &mut [u8] {
        self.queue.slot(slot)
    }

    /// Executes up to [`SLOTS`] operations as one batch: the first with slot 0, and so on. Further operations are
    /// ignored.
    ///
    /// # Errors
    /// The kernel refused all or part of the batch. [`Uring::outcome`] is still valid for this batch, but every later
    /// batch fails, so fall back to one system call per socket.
    pub fn run<'a>(&mut self, operations: impl IntoIterator<Item = Operation<'a>>) -> io::Result<()> {
        self.outcomes = [None; SLOTS];
        self.queue.run(operations.into_iter(), &mut self.outcomes)
    }

    /// Returns the number of bytes that the last batch transferred through `slot`.
    ///
    /// # Errors
    /// Any error of `recv` or `send` on a non-blocking socket. `Interrupted` means that the operation was not executed
    /// and can be retried.
    #[inline]
    pub fn outcome(&self, slot: usize) -> io::Result<usize> {
        let outcome = self.outcomes.get(slot).copied().flatten().ok_or(io::ErrorKind::Interrupted)?;
        usize::try_from(outcome).map_err(|_| io::Error::from_raw_os_error(-outcome))
    }
}

#[cfg(test)]
mod tests;
