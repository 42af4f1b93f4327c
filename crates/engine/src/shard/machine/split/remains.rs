//! The *remains* of a parent: its sessions and decisions as they were at the seal.
//!
//! A proxy that had requests open at a split must learn which of them were executed. The parent's first child keeps the
//! remains for as long as an idle session lasts. They never change, so any of its replicas may answer, without a lease.

use super::SplitState;
use crate::shard::Submission;
use crate::shard::machine::{Decisions, PartitionMachine, Purpose, REPLY_GONE, Sessions};
use crate::shard::split::LateRequest;
use ringfort_resp::Rules;
use ringfort_wire::distributed::{AttemptId, Step, StepAnswer};
use ringfort_wire::entry::OpKind;
use ringfort_wire::frame::{Reader, WireError};
use ringfort_wire::map::split::NOT_EXECUTED;
use ringfort_wire::request::Status;

#[derive(Debug)]
pub(super) struct Remains {
    /// The number of splits before the one that ended the parent.
    splits: u8,
    /// The time of the sessions' idle clock after which the remains are dropped.
    until_ms: u64,
    sessions: Sessions,
    /// Without their writes: no partition was sealed before it had run those.
    decisions: Decisions,
}

impl Remains {
    pub(super) fn new(splits: u8, until_ms: u64, sessions: Sessions, decisions: &Decisions) -> Self {
        Self { splits, until_ms, sessions, decisions: decisions.without_writes() }
    }

    /// Appends the splits (1 byte), the time (8), the [sessions](Sessions::encode) and the [decisions](Decisions::encode).
    pub(super) fn encode(&self, rules: Rules, purpose: Purpose, out: &mut Vec<u8>) {
        out.push(self.splits);
        out.extend_from_slice(&self.until_ms.to_le_bytes());
        self.sessions.encode(rules, purpose, out);
        self.decisions.encode(rules, out, &mut Vec::new());
    }

    pub(super) fn decode(r: &mut Reader<'_>, rules: Rules) -> Result<Self, WireError> {
        Ok(Self {
            splits: r.u8()?,
            until_ms: r.u64()?,
            sessions: Sessions::decode(r, rules)?,
            decisions: Decisions::decode(r, rules, &mut &[][..])?,
        })
    }
}

impl SplitState {
    /// Drops the oldest remains if their time is over by the sessions' idle clock.
    #[inline(always)]
    pub(in crate::shard::machine) fn forget_old_remains(&mut self, now_ms: u64) {
        if self.remains.first().is_some_and(|oldest| oldest.until_ms < now_ms) {
            self.remains.remove(0);
        }
    }

    /// The replies of a batch that has run in a parent.
    pub(in crate::shard::machine) fn replies_of_batch(&self, id: AttemptId) -> Option<&[u8]> {
        self.remains.iter().find_map(|remains| remains.decisions.replies_of(id))
    }

    /// Bytes of the remains' replies in this replica's memory.
    #[inline]
    pub(in crate::shard::machine) fn held_reply_bytes(&self) -> usize {
        self.remains.iter().map(|remains| remains.sessions.held_bytes()).sum()
    }

    /// Frees those bytes. The replicated state stays the same.
    pub(in crate::shard::machine) fn drop_replies(&mut self, rules: Rules) {
        self.remains.iter_mut().for_each(|remains| remains.sessions.drop_replies(0, 0, rules));
    }
}

impl PartitionMachine {
    /// Answers a request that was meant for the partition which had the same first slot after `splits` splits.
    pub(crate) fn answer_from_remains<R>(
        &self,
        splits: u8,
        request: LateRequest,
        s: &Submission<'_>,
        answer: impl FnOnce(Status<'_>) -> R,
    ) -> R {
        if !matches!(request, LateRequest::Write(OpKind::Command | OpKind::Skip)) {
            return answer(Status::Refused(NOT_EXECUTED));
        }
        let remains = self.split.remains.iter().find(|remains| remains.splits == splits);
        if s.session != 0 {
            let Some((sessions, last)) =
                remains.and_then(|it| Some((&it.sessions, it.sessions.last(s.session)?)))
            else {
                return answer(Status::NoSession);
            };
            return match sessions.kept_reply(s.session, s.seq) {
                Some(reply) => answer(Status::Done(reply)),
                None if s.seq <= last => answer(Status::Done(format!("-{REPLY_GONE}\r\n").as_bytes())),
                None => answer(Status::Refused(NOT_EXECUTED)),
            };
        }
        let outcome =
            |id, index| remains.map_or(StepAnswer::Unknown, |remains| remains.decisions.outcome(id, index));
        let step_answer = match Step::decode(s.body) {
            Ok(Step::Commit { id, index, .. } | Step::Order { id, index, .. }) => outcome(id, index),
            Ok(Step::RunShared { ref batches }) if let Some(last) = batches.last() => {
                self.replies_of_batch(last.id)
            }
            Ok(Step::Resolve { id }) => outcome(id, u64::MAX),
            Ok(Step::Run { .. } | Step::Release { .. } | Step::Forget { .. } | Step::Renew { .. }) => {
                StepAnswer::Done
            }
            _ => return answer(Status::Refused(NOT_EXECUTED)),
        };
        answer(Status::Done(&step_answer.to_vec()))
    }
}
