//! Answers what the coordinator's scripts ask about the process and about channels: INFO, PUBSUB, and the count of a
//! PUBLISH. Each question gets one answer, by the deadline at the latest, whether or not its client is still there.

use super::Proxy;
use crate::gather::{Gather, Join};
use crate::transaction::{Question, StepOrigin};
use ringfort_ordered::map::Entry;
use ringfort_resp::{Command, Protocol};
use ringfort_ring::PartitionId;
use ringfort_session::encode_command;
use ringfort_session::hub::PendingInfo;

/// A script's INFO that waits for the key counts of the partitions.
#[derive(Debug)]
pub(super) struct CountingInfo {
    info: PendingInfo,
    counts: Gather,
}

impl Proxy {
    /// Starts on the coordinator's questions. A question that follows from an answer waits for the next turn, so that a
    /// script which asks in a loop cannot keep the worker from its other clients.
    #[cold]
    pub(super) fn take_questions(&mut self) {
        for Question { attempt, command } in core::mem::take(&mut self.coordinator.output.questions) {
            if let Some(info) = self.hub.ask(attempt, &command, &self.upstream, self.upstream.now_us()) {
                self.count_keys(attempt, info);
            }
        }
        self.pass_on_hub_replies();
    }

    /// Gives the coordinator the replies that the hub has for its questions.
    #[inline]
    pub(super) fn pass_on_hub_replies(&mut self) {
        for (attempt, reply) in self.hub.take_replies() {
            self.answer_question(attempt, &reply);
        }
    }

    /// Asks all partitions for their key counts. The requests travel as steps, because the ordinary requests of a lane may
    /// be waiting for the slots that the script holds.
    fn count_keys(&mut self, attempt: u64, info: PendingInfo) {
        let partitions = self.map().map_or(0, |map| map.partitions.get());
        let body = encode_command(Command::Keyspace, Protocol::Resp2, 0, &[]);
        for partition in (0..partitions).map(PartitionId) {
            let origin = StepOrigin { attempt, partition, step: Command::Keyspace };
            self.upstream.submit_step(origin, body.clone());
        }
        let counts = Gather::new(Join::Sums, Protocol::Resp2, partitions.into());
        self.counting.insert(attempt, CountingInfo { info, counts });
    }

    /// Takes one partition's key counts; `None` if there was no answer in time.
    #[cold]
    pub(super) fn answer_count(&mut self, attempt: u64, answer: Option<&[u8]>) {
        let Entry::Occupied(mut counting) = self.counting.entry(attempt) else { return };
        if let Some(counts) = counting.get_mut().counts.push(answer.unwrap_or(super::misses::NOT_COUNTED)) {
            let reply = counting.remove().info.complete(&counts);
            self.answer_question(attempt, &reply);
        }
    }

    fn answer_question(&mut self, attempt: u64, reply: &[u8]) {
        self.coordinator.answer_question(attempt, reply, self.upstream.now_us());
        self.follow_coordinator();
    }
}
