//! The calls of scripts that travel together: those whose replies are ignored, and those of scripts that run at the same time.

use super::context::{CallMode, Context, Effect};
use super::script::out_of_memory;
use super::{Pace, Stop};
use ringfort_resp::Protocol;
use ringfort_ring::Slot;

/// Number of deferred calls at which they are sent although no script waits for them.
const CALLS_MAX: usize = 4096;
/// Bytes of deferred calls at which they are sent.
const BYTES_MAX: usize = 1 << 20;

/// A command of a script whose keys lie in one slot.
pub(super) struct Call {
    pub(super) slot: Slot,
    pub(super) body: Vec<u8>,
    pub(super) protocol: Protocol,
    /// Whether the command is executed although memory is full.
    pub(super) is_admitted: bool,
    /// The run that waits for the reply; `None` if the call is deferred, and its script has gone on as if it had succeeded.
    pub(super) waiter: Option<usize>,
    /// The reply that the script has used in place of that of a deferred call.
    pub(super) guess: Option<&'static [u8]>,
}

/// The calls that are not sent yet, in the order in which they were made. They have one protocol.
#[derive(Default)]
pub(super) struct Calls {
    calls: Vec<Call>,
    bytes: usize,
}

impl Calls {
    /// Whether `call` can travel with the earlier ones.
    pub(super) fn admits(&self, call: &Call) -> bool {
        self.calls.first().is_none_or(|first| {
            first.protocol == call.protocol
                && self.calls.len() < CALLS_MAX
                && self.bytes + call.body.len() <= BYTES_MAX
        })
    }

    pub(super) fn push(&mut self, call: Call) {
        self.bytes += call.body.len();
        self.calls.push(call);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the missing holds in one round, and tries all calls. Returns each waiter with its reply.
    pub(super) async fn send(&mut self, context: &mut Context) -> Result<Vec<(usize, Vec<u8>)>, Stop> {
        let calls = core::mem::take(self).calls;
        let Some(first) = calls.first() else { return Ok(Vec::new()) };
        let mode =
            CallMode { protocol: first.protocol, is_admitted: calls.iter().all(|call| call.is_admitted) };
        let (slots, waiters): (Vec<_>, Vec<_>) =
            calls.iter().map(|call| (call.slot, (call.waiter, call.guess))).unzip();
        let holds = context.hold(&slots).await?;
        let calls = holds.into_iter().zip(calls).map(|(hold, call)| (hold, call.body)).collect();
        let outer_mode = core::mem::replace(&mut context.mode, mode);
        let replies = match context.call_all(calls, Effect::Keep).await {
            // A script may catch the refusal of its first write. But memory is judged for a whole `Try`, so only a call
            // that travels alone can tell.
            Err(Stop::Refused(refusal))
                if !mode.is_admitted
                    && let Some(error) = out_of_memory(&refusal) =>
            {
                match waiters[..] {
                    [(Some(_), _)] => vec![error],
                    _ => return Err(Stop::NeedsPace(Pace::CallByCall)),
                }
            }
            replies => replies?,
        };
        context.mode = outer_mode;
        let mut awaited = Vec::new();
        for ((waiter, guess), reply) in waiters.into_iter().zip(replies) {
            match waiter {
                Some(run) => awaited.push((run, reply)),
                // The script should have stopped at this call, or seen another reply. Nothing is written yet, so the next attempt can.
                None if reply.starts_with(b"-") || guess.is_some_and(|guess| reply != guess) => {
                    return Err(Stop::NeedsPace(Pace::CallByCall));
                }
                None => {}
            }
        }
        Ok(awaited)
    }
}
