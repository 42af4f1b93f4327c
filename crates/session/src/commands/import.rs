//! RINGFORT IMPORT, with which `ringfort import` and `ringfort promote` change the
//! [following](ringfort_wire::following) databases.

use crate::connection::SYNTAX;
use crate::dispatch::{Dispatch, slots_of};
use crate::session::NO_MAP;
use crate::{Args, Host, Mode, Slots};
use ringfort_resp::{Command, CommandSpec, loading_error, parse_i64, read_only_error};
use ringfort_wire::MetaChange;
use ringfort_wire::following::{Change, Completed, FenceStep};

/// Classifies `RINGFORT IMPORT <BEGIN id databases | REQUEST id | ACKNOWLEDGE id | PROMOTE id | FORGET id | SYNC | WRITES id>`,
/// and `<CLAIM id databases version | PROBE id number | ANSWER id number | ABANDON id | COMPLETE id databases seconds |
/// REFUSE id cause | RESUME id state version | LOST id | LOAD id databases | PLACE key [place]>`, and the [steps](FenceStep) of a fence,
/// `<FENCE id version ms | RENEW id ms | LIFT id | FINAL id | UNFENCE id>`.
///
/// SYNC is answered once every partition has logged the following databases of the proxy's map. After the reply to
/// WRITES, the connection's writes are those of that import. PLACE goes to the partition of its key.
/// The other actions change the map.
pub(crate) fn classify(mode: Mode, spec: &'static CommandSpec, args: Args<'_>, host: &dyn Host) -> Dispatch {
    let Some(map) = host.map() else { return Dispatch::error(spec, NO_MAP) };
    if args.get(2).eq_ignore_ascii_case(b"place") && args.len() > 3 {
        let spec = Command::ImportPlace.spec();
        return Dispatch::Host(spec, slots_of(spec, args, map.implied_tags()));
    }
    let numbers: Option<Vec<u32>> = args.iter().skip(3).map(|arg| parse_i64(arg)?.try_into().ok()).collect();
    let change = match (&args.get(2).to_ascii_lowercase()[..], numbers.as_deref()) {
        (b"begin", Some(&[id, databases])) => Change::Begin(id, databases),
        (b"request", Some(&[id])) => Change::Request(id),
        (b"acknowledge", Some(&[id])) => Change::Acknowledge(id),
        (b"promote", Some(&[id])) => Change::Promote(id),
        (b"forget", Some(&[id])) => Change::Forget(id),
        (b"claim", Some(&[id, databases, version])) => Change::Claim { id, databases, version },
        (b"probe", Some(&[id, probe])) => Change::Probe(id, probe),
        (b"answer", Some(&[id, probe])) => Change::Answer(id, probe),
        (b"refuse", Some(&[id, cause])) => Change::Refuse(id, cause),
        (b"abandon", Some(&[id])) => Change::Abandon(id),
        (b"complete", Some(&[id, databases, hold_s, ref more @ ..])) if more.len() <= 2 => {
            let complete_until_s = more.first().copied().unwrap_or(0);
            Change::Complete(Completed {
                id,
                databases,
                hold_s,
                complete_until_s,
                omissions: more.get(1).copied(),
            })
        }
        (b"resume", Some(&[id, state, version])) => Change::Resume { id, state, version },
        (b"load", Some(&[id, databases])) => Change::Load(id, databases),
        (b"lost", Some(&[id])) => Change::RequestWithoutSource(id),
        (b"fence", Some(&[id, version, timeout_ms])) => {
            Change::Fence(id, FenceStep::Begin { version, timeout_ms })
        }
        (b"renew", Some(&[id, timeout_ms])) => Change::Fence(id, FenceStep::Renew(timeout_ms)),
        (b"lift", Some(&[id])) => Change::Fence(id, FenceStep::Lift),
        (b"final", Some(&[id])) => Change::Fence(id, FenceStep::MakeFinal),
        (b"unfence", Some(&[id])) => Change::Fence(id, FenceStep::Remove),
        (b"sync", Some([])) if mode == Mode::Proxy => {
            return Dispatch::Host(Command::Follow.spec(), Slots::None);
        }
        (b"sync", Some([])) => return Dispatch::error(spec, "ERR RINGFORT IMPORT SYNC needs a proxy"),
        (b"writes", Some([_])) => return Dispatch::Connection(spec),
        _ => return Dispatch::error(spec, SYNTAX),
    };
    Dispatch::MetaRequest(spec, MetaChange::Import(change))
}

/// The error of a blocking command that would wait in a loading database, or for a write that a following one refuses.
pub(crate) fn refusal_before_wait(spec: &CommandSpec, database: u8, host: &dyn Host) -> Option<&'static str> {
    if !spec.is_blocking {
        return None;
    }
    let map = host.map()?;
    let restoring = if spec.is_write { map.following().restoring() } else { 0 };
    if (map.following().loading() | restoring) >> database & 1 == 1 {
        return Some(loading_error(map.rules()));
    }
    let following = map.following().databases();
    (spec.is_write && following >> database & 1 == 1).then(|| read_only_error(following, map.rules()))
}
