//! Follows the workload's keys through the committed entries and the proxies' links, and checks `quiet_means_current`.

use super::request::{LEADING_MARK, PLAIN_MARK};
use super::{NAMES, OWN_DATABASE, PipelineCounts, key_number};
use crate::distributed::logs::RequestId;
use crate::laws::one_redis::KeyHistories;
use crate::laws::{CheckResult, quiet_means_current};
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Command, Effects, parse_i64};
use ringfort_wire::Version;
use ringfort_wire::distributed::step_of;
use ringfort_wire::entry::{Op, OpKind};
use ringfort_wire::request::CommandBody;

/// A read that has asked for its version, as it has arrived at a node.
#[derive(Debug)]
pub(crate) struct VersionedRead {
    command: Vec<u8>,
    /// The partition's last committed entry. No proxy can have heard of a later one.
    committed_index: u64,
    /// The reply in the state after that entry.
    committed_reply: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Observer {
    database: u8,
    pub(crate) histories: KeyHistories,
    /// The parts of each unanswered request. Those of other workloads are `None`.
    reads: OrderedMap<RequestId, Vec<Option<VersionedRead>>>,
    /// The reads that have been answered, among those that only one request sends.
    answered: OrderedSet<Vec<u8>>,
    pub(crate) counts: PipelineCounts,
}

impl Observer {
    pub(crate) fn new(database: u8) -> Self {
        Self {
            database,
            histories: std::array::from_fn(|_| vec![0]),
            reads: OrderedMap::new(),
            answered: OrderedSet::new(),
            counts: PipelineCounts::default(),
        }
    }

    /// Takes the operations and the effects of an entry that `machine` has applied.
    pub(crate) fn follow_entry(&mut self, machine: &PartitionMachine, ops: &[Op<'_>], effects: Effects<'_>) {
        for op in ops.iter().filter(|op| op.kind == OpKind::Command && contains(op.body, PLAIN_MARK)) {
            match step_of(op.body) {
                Some(_) => self.counts.spread_batches += 1,
                None => {
                    self.counts.slot_batches += u64::from(CommandBody::decode(op.body).unwrap().is_batch())
                }
            }
        }
        let database = self.database;
        for effect in effects.filter(|effect| effect.database == database) {
            let args: Vec<_> = effect.args().collect();
            let number = |text| parse_i64(text).unwrap().cast_unsigned();
            match effect.command {
                Command::Set | Command::MSet => {
                    args.chunks_exact(2).for_each(|pair| self.change(pair[0], |_| number(pair[1])));
                }
                Command::IncrBy => self.change(args[0], |value| value + number(args[1])),
                Command::Del => args.iter().for_each(|name| self.change(name, |_| 0)),
                Command::FlushDb => {
                    let is_here = |name: &&[u8]| machine.store().key_location(*name).is_some();
                    NAMES
                        .map(str::as_bytes)
                        .into_iter()
                        .filter(is_here)
                        .for_each(|name| self.change(name, |_| 0));
                }
                _ => {}
            }
        }
    }

    fn change(&mut self, name: &[u8], new_value: impl FnOnce(u64) -> u64) {
        let Some(history) = key_number(name).map(|key| &mut self.histories[key]) else { return };
        let old = history[history.len() - 1];
        history.extend(Some(new_value(old)).filter(|new| *new != old));
    }

    /// Executes a read of the workload on its partition's committed state. Returns `None` for any other command.
    pub(crate) fn read(
        command: &[u8],
        committed: &PartitionMachine,
        committed_index: u64,
    ) -> Option<VersionedRead> {
        let body = CommandBody::decode(command)
            .ok()
            .filter(|body| step_of(command).is_none() && body.wants_version())?;
        // Replicas list their keys in different orders.
        let is_comparable = body.command != Command::Keys as u16;
        let is_own = body.database() == OWN_DATABASE || body.first_arg().and_then(key_number).is_some();
        (is_own && is_comparable).then(|| {
            let mut committed_reply = Vec::new();
            committed.read_as_replica(committed.log_time_ms(), command, &mut committed_reply);
            VersionedRead { command: command.to_vec(), committed_index, committed_reply }
        })
    }

    pub(crate) fn follow_reads(&mut self, id: RequestId, parts: Vec<Option<VersionedRead>>) {
        if parts.iter().any(Option::is_some) {
            self.reads.insert(id, parts);
        }
    }

    /// Checks the replies to the parts of a request. `None` stands for a part that was declined.
    pub(crate) fn check_replies<'a>(
        &mut self,
        id: RequestId,
        replies: impl Iterator<Item = Option<&'a [u8]>>,
    ) -> CheckResult {
        for (read, reply) in self.reads.remove(&id).into_iter().flatten().zip(replies) {
            let (Some(read), Some((version, reply))) = (read, reply.and_then(Version::split)) else {
                continue;
            };
            if version.changed <= read.committed_index {
                self.counts.quiet_reads += 1;
                quiet_means_current(reply, &read.committed_reply).map_err(|violation| {
                    crate::laws::Violation {
                        what: format!("{}: {version:?} for {}", violation.what, read.command.escape_ascii()),
                        ..violation
                    }
                })?;
            }
            if contains(&read.command, LEADING_MARK) {
                self.counts.torn_reads += u64::from(!self.answered.insert(read.command));
            } else if read.command.starts_with(&(Command::GetRange as u16).to_le_bytes()) {
                self.counts.cut_reads += u64::from(!self.answered.insert(read.command));
            }
        }
        Ok(())
    }
}

fn contains(bytes: &[u8], mark: &str) -> bool {
    bytes.windows(mark.len()).any(|window| window == mark.as_bytes())
}
