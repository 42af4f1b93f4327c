//! The invariants of sessions, by which each request is answered and each write is executed once.

use super::{CheckResult, require};
use ringfort_engine::shard::machine::{PARTITION_REPLY_BYTES_MAX, SessionBytes};

/// A write of a session has exactly one reply, on every replica and forever. `first` and `now` are hashes of replies
/// that were stored or sent.
///
/// # Errors
/// The replies differ.
pub(crate) fn stable_reply(session: u64, seq: u64, first: u64, now: u64) -> CheckResult {
    require("a write has one reply (RIFL §3)", first == now, || {
        format!("write {seq} of session {session} was answered in two ways: {first:016x} and {now:016x}")
    })
}

/// A node answers every request for as long as its link lasts, even if the replica that took the request has been removed.
/// `waited_us` is the age of an unanswered request, at a time when all has been healthy for `healthy_us`.
///
/// # Errors
/// The request has waited for all that time, so its sender never gets the credit back.
pub(crate) fn answered_request(waited_us: u64, healthy_us: u64) -> CheckResult {
    require("every request is answered", waited_us < healthy_us, || format!("one has waited {waited_us} µs"))
}

/// On one replica, a session's last executed sequence number never decreases.
///
/// # Errors
/// It went back: writes would be executed again.
pub(crate) fn growing_session(session: u64, before: u64, now: u64) -> CheckResult {
    require("the numbers of a session only grow (RIFL §3)", before <= now, || {
        format!("session {session}: {before} -> {now}")
    })
}

/// A session executes a write only while its replies are below its bound, and a replica holds a bounded number of bytes beyond
/// those of its largest session. This holds of replies that were made at [`ringfort_resp::level::BOUNDS`] or later.
///
/// # Errors
/// A session or the partition keeps more.
pub(crate) fn bounded_replies(sessions: &[SessionBytes]) -> CheckResult {
    let held = || sessions.iter().map(|session| session.held);
    let holds = sessions.iter().all(|session| session.before_newest < session.bound)
        && held().sum::<usize>() - held().max().unwrap_or(0) <= PARTITION_REPLY_BYTES_MAX;
    require("kept replies are bounded in bytes", holds, || format!("{sessions:?}"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::refuses;
    use super::*;

    #[test]
    fn answered_request_refuses_one_that_outlasts_the_faults() {
        refuses(answered_request(1, 2), &[answered_request(2, 2)]);
    }

    #[test]
    fn stable_reply_refuses_a_second_reply() {
        refuses(stable_reply(1, 2, 3, 3), &[stable_reply(1, 2, 3, 4)]);
    }

    #[test]
    fn bounded_replies_refuses_a_session_and_a_partition_that_keep_too_much() {
        let session =
            SessionBytes { session: 1, before_newest: 9, held: PARTITION_REPLY_BYTES_MAX, bound: 10 };
        let wrong = [
            bounded_replies(&[SessionBytes { before_newest: 10, ..session }]),
            bounded_replies(&[session; 3]),
        ];
        refuses(bounded_replies(&[session; 2]), &wrong);
    }

    #[test]
    fn growing_session_refuses_a_lower_number() {
        refuses(growing_session(1, 2, 2), &[growing_session(1, 2, 1)]);
    }
}
