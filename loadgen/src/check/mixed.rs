//! The checker for a compare-and-set register: SET, SETNX, SET IFEQ, GETSET, GETDEL, DEL, DELIFEQ, INCR and GET on one
//! key.

use super::history::{Outcome, Phase, Time, Violations};
use crate::linear::{self, Answer, Call, Fault, Op};
use ringfort_load::reply::Reply;
use ringfort_load::rng::Rng;

/// A key is replaced after this many writes, because its whole history is kept until the end of the run.
const WRITES_MAX: usize = 1024;
/// Maximum number of reads recorded for one key, not counting the final reads.
const READS_MAX: usize = 4096;
/// Distance between written values, so that incrementing one never yields another.
const STEP: u64 = 1_000_000;

/// The history of one mixed key, which [`linear`] checks for linearizability at the end of the run. A history that is
/// not linearizable counts as one **stale** operation, whether that saw too few writes or too many.
#[derive(Debug)]
pub(super) struct Mixed {
    /// The writes in order of invocation. `None` stands for a write that was rejected.
    writes: Vec<Option<Call>>,
    reads: Vec<Call>,
    rng: Rng,
    /// The value sent last, from which a compare-and-set derives its expected value.
    last: u64,
    violations: Violations,
}

impl Mixed {
    pub(super) fn new(object: u32) -> Self {
        Self {
            writes: Vec::new(),
            reads: Vec::new(),
            rng: Rng::new(u64::from(object), 2),
            // Give each key its own range of values, so that a value from another key is detected.
            last: u64::from(object) * STEP * (2 * WRITES_MAX as u64),
            violations: Violations::default(),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.writes.len() >= WRITES_MAX
    }

    /// Starts a random write, and returns its number and command. `has_compare` says whether the server supports IFEQ
    /// and DELIFEQ.
    pub(super) fn begin_write(&mut self, now: Time, has_compare: bool) -> (u32, &Op) {
        let text = |value: u64| value.to_string().into_bytes();
        // Expect the value sent last, or that value after a few INCRs, so that compare-and-set often succeeds.
        let expected = text(self.last + self.rng.below(3));
        let draw = self.rng.below(100);
        let is_compare = (26..62).contains(&draw);
        let mut value = || {
            self.last += STEP;
            text(self.last)
        };
        let op = match draw {
            _ if is_compare && !has_compare => Op::Incr,
            0..10 => Op::Set(value()),
            10..26 => Op::SetNx(value()),
            26..52 => Op::SetIfEq { expected, value: value() },
            52..62 => Op::DelIfEq(expected),
            62..70 => Op::GetSet(value()),
            70..76 => Op::GetDel,
            76..84 => Op::Del,
            _ => Op::Incr,
        };
        self.writes.push(Some(Call { op, begin: now, end: None }));
        let number = self.writes.len() - 1;
        (number as u32, self.writes[number].as_ref().map_or(&Op::Get, |call| &call.op))
    }

    pub(super) fn end_write(&mut self, number: u32, outcome: &Outcome<'_>, now: Time) {
        let write = &mut self.writes[number as usize];
        match (outcome, write.as_mut()) {
            (Outcome::Done(reply), Some(call)) => call.end = answer(*reply).map(|answer| (now, answer)),
            (Outcome::Failed, _) => *write = None,
            _ => {}
        }
    }

    pub(super) fn end_read(&mut self, reply: Reply<'_>, invoked: Time, now: Time, phase: Phase) {
        if phase == Phase::Run && self.reads.len() >= READS_MAX {
            return;
        }
        let answer = answer(reply).unwrap_or(Answer::NotInteger);
        self.reads.push(Call { op: Op::Get, begin: invoked, end: Some((now, answer)) });
    }

    /// Checks the history.
    pub(super) fn finish(&mut self) -> Result<(), Fault> {
        let calls: Vec<Call> = self.writes.iter().flatten().chain(&self.reads).cloned().collect();
        let outcome = linear::check(&calls);
        self.violations.stale += u64::from(matches!(outcome, Err(Fault::NotLinearizable { .. })));
        outcome
    }

    pub(super) fn violations(&self) -> Violations {
        self.violations
    }
}

fn answer(reply: Reply<'_>) -> Option<Answer> {
    match reply {
        Reply::Simple(b"OK") => Some(Answer::Ok),
        Reply::Integer(n) => Some(Answer::Integer(n)),
        Reply::Bulk(bytes) => Some(Answer::Value(Some(bytes.to_vec()))),
        Reply::Null => Some(Answer::Value(None)),
        Reply::Simple(_) | Reply::Error(_) | Reply::Array(_) | Reply::Other => None,
    }
}
