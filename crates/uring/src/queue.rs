//! The io_uring submission and completion queues, and the buffers that their operations use.

#![expect(unsafe_code, reason = "an operation gives the kernel a pointer and a descriptor")]

use crate::{Operation, Outcomes, SLOT_BYTES, SLOTS};
use io_uring::types::Fd;
use io_uring::{IoUring, opcode, squeue};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use std::marker::PhantomData;
use std::os::fd::AsRawFd as _;
use std::{fmt, io, mem};

/// Distance in bytes between slots. With a power of two, the starts of all slots would compete for one set of the CPU
/// cache.
const STRIDE: usize = SLOT_BYTES + 128;

/// An io_uring and the memory of its slots.
///
/// # Invariants
/// - Outside [`Queue::run`], `ring` has no operation queued or in flight. A run that fails or unwinds drops the ring.
/// - Outside [`Queue::run`], the kernel has no pointer into `memory`, which is `SLOTS * STRIDE` bytes long.
pub(crate) struct Queue {
    ring: Option<Box<IoUring>>,
    memory: Vec<u8>,
    /// Makes the type `!Send`: the kernel accepts operations only from the thread that created the ring.
    not_send: PhantomData<*const ()>,
}

impl Queue {
    pub(crate) fn new() -> io::Result<Self> {
        // These flags let the kernel skip locks. They also rule out kernels so old that they wait despite MSG_DONTWAIT.
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_submit_all()
            .build(SLOTS as u32)?;
        // A seccomp filter may allow `io_uring_setup` but forbid `io_uring_enter`, so try that now.
        ring.submit()?;
        Ok(Self { ring: Some(Box::new(ring)), memory: vec![0; SLOTS * STRIDE], not_send: PhantomData })
    }

    #[inline]
    pub(crate) fn slot(&mut self, slot: usize) -> &mut [u8] {
        &mut self.memory[slot * STRIDE..][..SLOT_BYTES]
    }

    pub(crate) fn run<'a>(
        &mut self,
        operations: impl Iterator<Item = Operation<'a>>,
        outcomes: &mut Outcomes,
    ) -> io::Result<()> {
        // Take the ring out of `self`, so that an error or a panic drops it along with any queued entries.
        let mut ring = self.ring.take().ok_or_else(|| io::Error::other("an earlier batch has failed"))?;
        let mut queue = ring.submission();
        for (slot, (bytes, operation)) in self.memory.chunks_exact_mut(STRIDE).zip(operations).enumerate() {
            let entry = entry(operation, &mut bytes[..SLOT_BYTES]).user_data(slot as u64);
            // SAFETY: The descriptor is borrowed for longer than this call. The bytes belong to this entry alone, and nothing
            // touches them before the call ends. By then the entry is complete, or was dropped with the ring before the kernel
            // saw it, or its bytes are leaked.
            unsafe { queue.push(&entry) }.map_err(io::Error::other)?;
        }
        let count = queue.len();
        drop(queue);
        if let Err(error) = complete(&mut ring, count, outcomes) {
            let submitted = count - ring.submission().len();
            self.abandon_in_flight(&mut outcomes[..submitted]);
            return Err(error);
        }
        self.ring = Some(ring);
        Ok(())
    }

    /// Handles a failed batch. If a submitted operation is still in flight, leaks the memory, which the kernel may
    /// still use, and marks all submitted operations as failed.
    #[cold]
    fn abandon_in_flight(&mut self, submitted: &mut [Option<i32>]) {
        if submitted.contains(&None) {
            mem::forget(mem::replace(&mut self.memory, vec![0; SLOTS * STRIDE]));
            submitted.fill(Some(-Errno::IO.raw_os_error()));
        }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("has_failed", &self.ring.is_none()).finish_non_exhaustive()
    }
}

/// Builds a non-blocking submission entry that accesses only `bytes`.
#[inline]
fn entry(operation: Operation<'_>, bytes: &mut [u8]) -> squeue::Entry {
    match operation {
        Operation::Receive(socket) => {
            opcode::Recv::new(Fd(socket.as_raw_fd()), bytes.as_mut_ptr(), bytes.len() as u32)
                .flags(RecvFlags::DONTWAIT.bits().cast_signed())
                .build()
        }
        Operation::Send(socket, count) => {
            opcode::Send::new(Fd(socket.as_raw_fd()), bytes.as_ptr(), count.min(bytes.len()) as u32)
                .flags((SendFlags::DONTWAIT | SendFlags::NOSIGNAL).bits().cast_signed())
                .build()
        }
    }
}

/// Submits the queued entries and collects `missing` outcomes. It must not panic: unwinding would free memory that the
/// kernel is using.
fn complete(ring: &mut IoUring, mut missing: usize, outcomes: &mut Outcomes) -> io::Result<()> {
    while missing > 0 {
        let entered = ring.submit_and_wait(missing);
        for done in ring.completion() {
            if let Some(outcome) = outcomes.get_mut(done.user_data() as usize) {
                *outcome = Some(done.result());
                missing = missing.saturating_sub(1);
            }
        }
        if let Err(error) = entered
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::os::fd::AsFd as _;
    use std::os::unix::net::UnixStream;

    #[test]
    fn a_batch_that_the_kernel_refuses_loses_no_byte() {
        let Some(mut uring) = crate::tests::uring() else { return };
        uring.queue.ring = Some(Box::new(IoUring::builder().setup_r_disabled().build(SLOTS as u32).unwrap()));
        let (mut near, mut far) = UnixStream::pair().unwrap();
        far.write_all(b"abc").unwrap();
        for _ in 0..2 {
            uring.run([Operation::Receive(near.as_fd())]).unwrap_err();
            assert_eq!(uring.outcome(0).unwrap_err().kind(), io::ErrorKind::Interrupted);
        }
        assert_eq!(near.read(&mut [0; 8]).unwrap(), 3);
    }
}
