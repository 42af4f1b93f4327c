//! Reads or writes many sockets with one system call, by io_uring.
//!
//! No operation waits in the kernel: each does what a call on a non-blocking socket would do, and all are over when the batch
//! returns. The caller learns from epoll which sockets are ready.
//!
//! Multishot receives would replace epoll too, but they take as much processor time. They also keep the connections of a killed
//! process open for milliseconds, and read on from a client that should wait.

#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))),
    path = "absent.rs"
)]
mod queue;

use queue::Queue;
use std::io;
use std::os::fd::BorrowedFd;

/// Most operations of one batch. The system call's share of each is small by then.
pub const SLOTS: usize = 32;
/// Most bytes of one operation.
pub const SLOT_BYTES: usize = 64 << 10;

/// What a batch does with a socket and its slot.
#[derive(Debug, Clone, Copy)]
pub enum Operation<'a> {
    /// Reads into the slot.
    Receive(BorrowedFd<'a>),
    /// Sends so many bytes from the start of the slot, [`SLOT_BYTES`] at most.
    Send(BorrowedFd<'a>, usize),
}

/// An io_uring and [`SLOTS`] buffers. It stays on the thread that made it.
#[derive(Debug)]
pub struct Uring {
    queue: Queue,
    outcomes: Outcomes,
}

/// For each slot a count of bytes or a negated error number; `None`: nothing was done.
type Outcomes = [Option<i32>; SLOTS];

impl Uring {
    /// Makes one. Its slots take memory only as far as they are used.
    ///
    /// # Errors
    /// The system is not Linux 6.1 or newer, or forbids io_uring: use a system call for each socket.
    pub fn new() -> io::Result<Self> {
        Ok(Self { queue: Queue::new()?, outcomes: [None; SLOTS] })
    }

    /// The [`SLOT_BYTES`] of a slot.
    ///
    /// # Panics
    /// `slot` is not below [`SLOTS`].
    #[inline]
    pub fn slot(&mut self, slot: usize) -> &mut [u8] {
        self.queue.slot(slot)
    }

    /// Does the first [`SLOTS`] operations, the first with slot 0 and so on.
    ///
    /// # Errors
    /// The kernel has refused the batch or a part of it. The outcomes hold all the same, but every later batch fails: use a
    /// system call for each socket from now on.
    pub fn run<'a>(&mut self, operations: impl IntoIterator<Item = Operation<'a>>) -> io::Result<()> {
        self.outcomes = [None; SLOTS];
        self.queue.run(operations.into_iter(), &mut self.outcomes)
    }

    /// How many bytes the last batch has moved with a slot.
    ///
    /// # Errors
    /// Those of `recv` and `send` on a non-blocking socket. `Interrupted`: nothing was done, try again.
    #[inline]
    pub fn outcome(&self, slot: usize) -> io::Result<usize> {
        let outcome = self.outcomes.get(slot).copied().flatten().ok_or(io::ErrorKind::Interrupted)?;
        usize::try_from(outcome).map_err(|_| io::Error::from_raw_os_error(-outcome))
    }
}

#[cfg(test)]
mod tests;
