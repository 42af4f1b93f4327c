//! Sends a write as a read first, if the connection's writes have lately changed nothing.
//!
//! Clients that wait for a lock or poll an empty queue send mostly such writes. The leader answers one from its state, or says
//! that it needs the log. It then goes as a write, for the first time, so it cannot be executed twice.
//!
//! A script is tried in the same way, but by the host, because nothing is sent beside it.

use super::{Batch, Entry, Kind};
use crate::connection::Connection;
use crate::{FastCommand, Host, Session, Slots, Ticket};
use ringfort_resp::{Command, CommandSpec};
use ringfort_wire::request::NEEDS_LOG;

/// The credit from which writes are tried as reads. Each write that seems to have changed nothing adds 1.
const CREDIT_MIN: i8 = 2;
const CREDIT_MAX: i8 = 16;
/// What a try in vain takes away. All writes are thus tried while four in five change nothing.
const MISS_COST: i8 = 4;
const SCRIPT_MISS_COST: i8 = 127;
/// Most bytes of a write that is tried, since it may have to travel twice.
pub(super) const BYTES_MAX: usize = 1024;

/// How promising it is to try a connection's next write as a read.
#[derive(Debug, Default)]
pub(super) struct Credit {
    commands: i8,
    scripts: i8,
}

impl Credit {
    /// Whether a script is worth the try.
    #[inline]
    pub(super) fn allows_scripts(&self) -> bool {
        self.scripts >= CREDIT_MIN
    }

    pub(super) fn count_missed_script(&mut self) {
        // Most scripts write. Less than one in a hundred of those is tried, so that their p99 stays the same.
        self.scripts = if self.scripts > CREDIT_MIN { self.scripts - MISS_COST } else { -SCRIPT_MISS_COST };
    }

    /// Whether a command may be worth the try.
    #[inline]
    pub(super) fn allows(&self, spec: &CommandSpec) -> bool {
        self.commands >= CREDIT_MIN && may_be_unchanged(spec.command)
    }

    /// Whether it is, with so many arguments, including its name.
    #[inline]
    fn allows_with(&self, spec: &CommandSpec, args: usize) -> bool {
        self.allows(spec) && (spec.command != Command::Set || matches!(args, 4 | 6))
    }

    fn count_hit(&mut self) {
        self.commands = CREDIT_MAX.min(self.commands + 1);
    }

    fn count_miss(&mut self) {
        self.commands = (self.commands - MISS_COST).max(-MISS_COST);
    }
}

#[rustfmt::skip]
fn may_be_unchanged(command: Command) -> bool {
    use Command as C;
    matches!(
        command,
        C::Set | C::SetNx | C::Del | C::Unlink | C::Persist | C::Expire | C::PExpire | C::GetDel | C::SetBit
            | C::LPop | C::RPop | C::LMove | C::RPopLPush | C::ZPopMin | C::ZPopMax | C::ZRem
            | C::SPop | C::SRem | C::SAdd | C::HDel | C::HSetNx | C::XReadGroup
    )
}

impl Entry {
    /// Whether the entry is a write that goes as a read.
    pub(super) fn is_tried(&self) -> bool {
        self.kind == Kind::Read && self.spec.is_write
    }
}

impl Session {
    /// Whether a cluster port should try to [answer](Self::answer_fast) a write at once.
    #[inline]
    pub fn tries_fast(&self, write: &FastCommand) -> bool {
        self.batch.credit.allows_with(write.spec, write.args_len())
    }

    /// Records how that try has ended.
    pub fn count_fast_try(&mut self, is_answered: bool) {
        match is_answered {
            true => self.batch.credit.count_hit(),
            false => self.batch.credit.count_miss(),
        }
    }
}

impl Batch {
    /// Whether a write with so many arguments, including its name, goes as a read first.
    pub(super) fn tries_as_read(
        &self,
        spec: &CommandSpec,
        args: usize,
        slots: Slots,
        connection: &Connection,
        host: &dyn Host,
    ) -> bool {
        self.credit.allows_with(spec, args)
            && matches!(slots, Slots::One(_))
            && connection.is_batched()
            // A cache answers a write to a lost partition at once, but would let this read wait.
            && host.map().is_some_and(|map| !map.empties_lost_partitions())
    }

    /// Raises the credit if a write has a reply that mostly means that nothing has changed. That of a script tells nothing.
    #[inline]
    pub(crate) fn notice_reply(&mut self, spec: &CommandSpec, reply: &[u8]) {
        let is_empty = match spec.command {
            Command::SetBit => reply == b":1\r\n",
            _ => matches!(reply, b":0\r\n" | b"$-1\r\n" | b"*-1\r\n" | b"*0\r\n" | b"_\r\n"),
        };
        if is_empty && may_be_unchanged(spec.command) {
            self.credit.count_hit();
        } else if spec.command.is_script() {
            self.credit.scripts = CREDIT_MAX.min(self.credit.scripts + 1);
        }
    }

    /// Turns the tried entry with this ticket back into a write, if its `error` asks for that. Returns whether it did.
    pub(super) fn ends_try(&mut self, ticket: Ticket, error: Option<&[u8]>) -> bool {
        let index = self.position(ticket).filter(|_| error == NEEDS_LOG.strip_prefix(b"-"));
        let Some(entry) = index.map(|index| &mut self.entries[index]) else { return false };
        entry.kind = if entry.spec.is_blocking { Kind::Alone } else { Kind::Write };
        self.credit.count_miss();
        true
    }
}
