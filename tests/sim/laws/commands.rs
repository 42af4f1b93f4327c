//! The invariants that clients can observe of transactions and scripts.

use super::{CheckResult, require};

/// Transactions are atomic: two counters that are only ever incremented together in a transaction are equal inside
/// every EXEC.
///
/// # Errors
/// The counters differ.
pub(crate) fn whole_transactions(one: u64, other: u64) -> CheckResult {
    require("a transaction is executed whole or not at all", one == other, || format!("{one} beside {other}"))
}

/// A script or EXEC that a limit has ended leaves no trace. `is_seen` says whether a client has read a value that such
/// runs write, and that every run which finishes overwrites.
///
/// # Errors
/// The value was read.
pub(crate) fn undone_runs(is_seen: bool) -> CheckResult {
    require("a run that meets a limit changes nothing", !is_seen, || "a client has read its write".to_owned())
}

/// A script that was loaded, or evaluated in the same partition, is never answered NOSCRIPT. Call this on a NOSCRIPT
/// reply.
///
/// # Errors
/// The script had been acknowledged.
pub(crate) fn kept_scripts(was_acknowledged: bool) -> CheckResult {
    require("a script lasts like data", !was_acknowledged, || "NOSCRIPT".to_owned())
}

/// Only a request that waits while a script is past `busy-reply-threshold` gets BUSY. Call this on such a reply, with the
/// time at which the request was sent and the last time at which a replica [had such a script](ringfort_engine::shard::Group::has_overdue_script).
///
/// # Errors
/// No script was past the threshold since then.
pub(crate) fn busy_behind_a_script(sent_us: u64, overdue_us: Option<u64>) -> CheckResult {
    require("only an overdue script causes BUSY", overdue_us >= Some(sent_us), || {
        format!("the request was sent at {sent_us}, and the last script was overdue at {overdue_us:?}")
    })
}

/// Neither a late copy of a change nor a partition that lags brings replaced code back.
///
/// # Errors
/// Older code was seen.
pub(crate) fn current_functions(is_current: bool) -> CheckResult {
    require("replaced functions stay replaced", is_current, || "older code".to_owned())
}

/// An EXEC that succeeds finds in the watched keys what was read there after WATCH.
///
/// # Errors
/// The EXEC found other values.
pub(crate) fn unchanged_watch(read: &[u64], found: &[u64]) -> CheckResult {
    require("no EXEC succeeds over a changed key", read == found, || format!("{read:?} -> {found:?}"))
}

/// From [`ringfort_resp::level::BOUNDS`] on, an EXEC is not aborted while its watched keys are untouched. Call this on a
/// nil reply to an EXEC whose WATCH succeeded recently at that level.
///
/// # Errors
/// No write can have changed a watched key.
pub(crate) fn needless_abort(may_have_changed: bool) -> CheckResult {
    require("only a change of a watched key aborts EXEC", may_have_changed, || "nil".to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn the_laws_of_transactions_refuse_a_half_and_a_changed_key() {
        refuses(whole_transactions(3, 3), &[whole_transactions(4, 3)]);
        refuses(undone_runs(false), &[undone_runs(true)]);
        refuses(unchanged_watch(&[1, 2], &[1, 2]), &[unchanged_watch(&[1, 2], &[1, 3])]);
    }

    #[test]
    fn busy_behind_a_script_refuses_a_later_request() {
        let violations = [busy_behind_a_script(6, Some(5)), busy_behind_a_script(0, None)];
        refuses(busy_behind_a_script(5, Some(5)), &violations);
    }

    #[test]
    fn needless_abort_refuses_an_abort_without_a_change() {
        refuses(needless_abort(true), &[needless_abort(false)]);
    }
}
