//! Collects the writes of a [dry run](super::dry_run).

use ringfort_resp::Command;
use ringfort_store::Store;
use ringfort_wire::distributed::{Write, WriteSource, Writes};

/// The writes that the transaction's `Run` must repeat.
#[derive(Debug, Default)]
pub(super) struct TriedWrites {
    /// The encoded writes.
    pub(super) bytes: Vec<u8>,
    /// The offset of the next command among the transaction's commands.
    next_offset: usize,
    /// The offset of the last started command, if it may write.
    write_offset: Option<usize>,
}

impl TriedWrites {
    /// Notes that the next command starts.
    #[inline(never)]
    pub(super) fn begin(&mut self, command: &[u8]) {
        let known = command.first_chunk().and_then(|number| Command::from_u16(u16::from_le_bytes(*number)));
        self.write_offset = known.is_some_and(|command| !Store::is_read(command)).then_some(self.next_offset);
        self.next_offset += size_of::<u32>() + command.len();
    }

    /// Notes that the last started command, which is no script, has answered `reply`.
    #[inline(never)]
    pub(super) fn end(&mut self, seed: u64, reply: &[u8]) {
        // A command that fails changes nothing.
        if let Some(offset) = self.write_offset.filter(|_| !reply.starts_with(b"-")) {
            Write::new(seed, Some(reply), WriteSource::Offset(offset as u32)).encode(&mut self.bytes);
        }
    }
}

/// Marks encoded `writes` as those of the hold with the number `hold`.
pub(super) fn under_hold(writes: Vec<u8>, hold: u8) -> Vec<u8> {
    if hold == 0 {
        return writes;
    }
    let mut marked = Vec::with_capacity(writes.len());
    Writes::new(&writes).for_each(|write| write.under_hold(hold).encode(&mut marked));
    marked
}
