//! Copies function libraries from the cluster map into a partition. The leader logs them ahead of the first FCALL that
//! needs a newer version.

use super::machine::parse;
use super::machine::script::libraries::encode_after;
use super::{Group, Machine};
use ringfort_resp::{Command, Protocol};
use ringfort_wire::entry::OpKind;
use ringfort_wire::functions::Functions;
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::transaction::Commands;

/// Bytes of libraries that a worker may still log before its next tick. Without this limit, all its partitions could
/// log megabytes in one turn and delay heartbeats.
#[derive(Debug)]
pub(crate) struct Allowance(pub(crate) usize);

impl Default for Allowance {
    fn default() -> Self {
        Self(8 << 20)
    }
}

/// Whether an encoded command is FCALL, FCALL_RO or EXEC.
#[inline]
pub(crate) fn may_call(command: &[u8]) -> bool {
    let is = |caller: Command| command.starts_with(&(caller as u16).to_le_bytes());
    is(Command::FCall) || is(Command::FCallRo) || is(Command::Exec)
}

/// The library version that an encoded command needs; `None` if it calls no function.
fn needed_version(command: &[u8]) -> Option<u64> {
    let of_call = |call| {
        let (.., args) = parse(call).filter(|(_, command, _)| command.is_function_call())?;
        Some(u64::from_le_bytes((*args.last()?).try_into().ok()?))
    };
    match parse(command)? {
        (_, Command::Exec, args) => {
            Commands(args.last()?).filter(|call| may_call(call)).filter_map(of_call).max()
        }
        _ => of_call(command),
    }
}

impl Group {
    /// Makes sure that the partition will have the library version that `command` needs. Returns `true` if the update
    /// is queued or in flight, and `false` if none is needed.
    ///
    /// # Errors
    /// The command cannot be executed here now. The error is its reply.
    pub(crate) fn provide_functions(
        &mut self,
        command: &[u8],
        functions: &Functions,
        allowance: &mut Allowance,
    ) -> Result<bool, Status<'_>> {
        let (Some(needed), Machine::Partition(machine)) = (needed_version(command), &self.cx.machine) else {
            return Ok(false);
        };
        let (kept, (proposed, batch)) = (machine.functions_version(), self.proposed_functions);
        if needed <= kept {
            return Ok(false);
        }
        if !self.cx.raft.is_leader() {
            return Err(Status::NotLeader(self.cx.leader_hint()));
        }
        if needed <= proposed && !self.cx.writes.is_batch_done(batch) {
            return Ok(true);
        }
        // The sender must retry if this node's map is older than its own, or there is no room to log the libraries now.
        if functions.version < needed
            || allowance.0 == 0
            || self.cx.limits.queue_bytes < self.cx.writes.queue.bytes()
        {
            return Err(Status::Busy);
        }
        let (mut body, args) = (Vec::new(), [encode_after(functions, kept)]);
        CommandBody::encode(&mut body, Command::FunctionKeep as u16, Protocol::Resp2, args.iter());
        self.cx.push_own(OpKind::Command, &body);
        self.proposed_functions = (functions.version, self.cx.writes.queue.last_batch());
        allowance.0 = allowance.0.saturating_sub(body.len());
        Ok(true)
    }
}
