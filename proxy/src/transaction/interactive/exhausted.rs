//! The time limit of an execution.
//!
//! A script that has held every slot for long and then failed may be sent again at once, so for a while it gets only a small
//! part of the time. From level 8 on the [leaders](crate::transaction::announce) see to that. Below it, each worker does.

use super::Stop;
use super::context::Context;
use crate::transaction::error_reply;
use ringfort_lua::Sha;
use ringfort_session::{ClientCommand, script_client};
use ringfort_wire::ClusterMap;
use ringfort_wire::distributed::SCRIPT_TIME_LIMIT;
use ringfort_wire::level::LONG_HOLDS;
use std::collections::BTreeMap;

/// The usual duration, divided by this, is what a remembered script gets.
pub(super) const DURATION_DIVISOR: u64 = 64;
/// Duration from which a failed run is remembered, in µs. Runs that hold every slot take turns, so this also bounds the
/// number of entries.
const LONG_US: u64 = 1_000_000;
/// How long a script is remembered, in µs.
const REMEMBERED_US: u64 = 60_000_000;

/// For each script, the time until which it is remembered.
#[derive(Debug, Default)]
pub(super) struct Exhausted(BTreeMap<Sha, u64>);

/// How long an execution may take, in µs. Where holds cannot be renewed, that is the `deadline_us` of a command.
pub(in crate::transaction) fn time_limit_us(map: &ClusterMap, deadline_us: u64) -> u64 {
    match LONG_HOLDS <= map.feature_level {
        true => map.setting_integer(SCRIPT_TIME_LIMIT).cast_unsigned().saturating_mul(1000),
        false => deadline_us,
    }
}

/// The reply to a transaction that has used up its time. `why` follows the limit.
pub(in crate::transaction) fn took_too_long(limit_us: u64, why: &str) -> Vec<u8> {
    let error = b"ERR a script or transaction over several slots took too long; do less at once, give its keys one hash \
        tag, use database 16, or raise script-time-limit";
    let text = script_client::nothing_changed(error, Some(&format!("{} ms{why}", limit_us / 1000)));
    error_reply(&String::from_utf8_lossy(&text))
}

/// Reduces the time of a remembered script. Returns the name under which to [`remember`] it, if any.
pub(super) fn recall(context: &mut Context, command: &ClientCommand<'_>) -> Option<Sha> {
    if LONG_HOLDS <= context.map.feature_level || !context.holds_all_slots() {
        return None;
    }
    let script = Sha::of(command.args.rest().find(|arg| !arg.is_empty())?);
    let until_us = context.shared.exhausted.lock().0.get(&script).copied();
    context.is_reduced = until_us.is_some_and(|until_us| context.started_us < until_us);
    Some(script)
}

/// Remembers a script if `stop` has refused it after a long time.
pub(super) fn remember(context: &Context, script: Option<Sha>, stop: &Stop) {
    let now_us = context.shared.clients.now_us();
    if let (Some(script), Stop::Refused(_)) = (script, stop)
        && now_us >= context.started_us + LONG_US
    {
        let mut exhausted = context.shared.exhausted.lock();
        exhausted.0.retain(|_, until_us| now_us < *until_us);
        exhausted.0.entry(script).or_insert(now_us + REMEMBERED_US);
    }
}
