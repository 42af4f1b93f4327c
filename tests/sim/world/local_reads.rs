//! Lets a proxy read from the replicas of one node, as the proxy inside a node does.
//!
//! The proxy's links stay simulated connections, and its process has faults of its own. That covers more than a real
//! node can do: the proxy may pause between a leader's answer and its reads. While the node is down or paused, all
//! reads are declined.

use super::World;
use crate::laws::current_read;
use ringfort_engine::worker::Core;
use ringfort_ordered::OrderedMap;
use ringfort_proxy::LocalReplicas;
use ringfort_resp::{Command, ReplyWriter, level};
use ringfort_ring::{PartitionCount, Slot};
use ringfort_session::{Args, ClientCommand, Slots};
use ringfort_wire::GroupId;

/// The node in whose first worker the first proxy runs, in three runs of seven.
fn host_node(seed: u64) -> Option<usize> {
    Some((seed % 7) as usize).filter(|node| *node < 3)
}

/// A read's group, with the incarnation and the highest commit index that any of its replicas had at the read's arrival.
type Arrival = (GroupId, (u32, u64));

/// The batches that a proxy has handed to its node.
#[derive(Default)]
pub(super) struct LocalBatches {
    /// The node's process that has the batches.
    life: u64,
    last_tag: u64,
    /// The proxy's tag and the reads of each batch, by the tag that the node has. That tag is never reused.
    waiting: OrderedMap<u64, (u64, Vec<Arrival>)>,
    /// The proxy's tags of the batches that the node will not answer.
    lost: Vec<u64>,
    open: Vec<Arrival>,
    answering: Vec<Arrival>,
}

impl LocalBatches {
    /// Forgets the batches of a proxy that has died.
    pub(super) fn clear(&mut self) {
        *self = Self { last_tag: self.last_tag, ..Self::default() };
    }
}

/// A node's replicas, which check each read that they answer.
struct CheckedReplicas<'a> {
    core: Option<&'a mut Core>,
    batches: &'a mut LocalBatches,
    /// The count of the node's worker.
    count: PartitionCount,
    commits: Vec<(u32, u64)>,
    is_splitting: bool,
    report: &'a mut super::Report,
    result: Result<(), String>,
}

impl CheckedReplicas<'_> {
    /// Records the arrival of a read, if the node has added it. A worker must add one whose partitions it leads, or the
    /// read would cause a request.
    fn record_added(&mut self, read: &ClientCommand<'_>, slots: &[Slot], is_added: bool) {
        let groups = slots.iter().map(|slot| GroupId::of(self.count.of(*slot)));
        let Some(core) = &self.core else { return };
        let is_led = |id| core.group(id).is_some_and(|group| group.raft().is_leader());
        if is_added {
            self.batches.open.extend(groups.map(|id| (id, self.commits[usize::from(id.0 - 1)])));
        } else if read.spec.feature_level <= level::OLDEST_SERVED
            && !self.is_splitting
            && groups.clone().all(is_led)
        {
            self.result =
                Err(format!("{} of {slots:?} goes to the lanes on the leader itself", read.spec.name));
        }
    }

    /// Checks the state from which the read with this index was answered.
    fn check_answered(&mut self, index: usize) {
        let (id, (incarnation, commit)) = self.batches.answering[index];
        let Some(group) = self.core.as_ref().and_then(|core| core.group(id)) else {
            self.report.local_reads_crossed += 1;
            return;
        };
        self.report.local_follower_reads += u64::from(!group.raft().is_leader());
        if group.incarnation() == incarnation && self.result.is_ok() {
            self.result =
                current_read(id, group.raft().applied_index(), commit).map_err(|law| law.to_string());
        }
    }
}

impl LocalReplicas for CheckedReplicas<'_> {
    fn add_read(&mut self, read: &ClientCommand<'_>) -> bool {
        let is_added = self.core.as_mut().is_some_and(|core| core.add_read(read));
        if let Slots::One(slot) = read.slots {
            self.record_added(read, &[slot], is_added);
        }
        is_added
    }

    fn is_quiet(&self, index: usize, key: &[u8]) -> bool {
        self.core.as_ref().is_some_and(|core| core.is_quiet(index, key))
    }

    fn add_keys(&mut self, read: &ClientCommand<'_>, slots: &[Slot]) -> bool {
        let is_added = self.core.as_mut().is_some_and(|core| core.add_keys(read, slots));
        self.record_added(read, slots, is_added);
        is_added
    }

    fn submit_reads(&mut self, tag: u64) {
        let batches = &mut *self.batches;
        batches.last_tag += 1;
        batches.waiting.insert(batches.last_tag, (tag, std::mem::take(&mut batches.open)));
        self.core.as_mut().expect("a read was added").submit_reads(batches.last_tag);
    }

    fn take_ready(&mut self) -> Option<u64> {
        self.batches.answering.clear();
        if let Some(tag) = self.batches.lost.pop() {
            return Some(tag);
        }
        loop {
            if let Some((tag, reads)) = self.batches.waiting.remove(&self.core.as_mut()?.take_ready()?) {
                self.batches.answering = reads;
                return Some(tag);
            }
        }
    }

    fn answer_read(&mut self, index: usize, args: Args<'_>, reply: &mut ReplyWriter<'_>) -> bool {
        let Some(core) = self.core.as_mut().filter(|_| index < self.batches.answering.len()) else {
            return false;
        };
        let is_answered = core.answer_read(index, args, reply);
        match is_answered {
            true => self.check_answered(index),
            false => self.report.local_reads_declined += 1,
        }
        is_answered
    }

    fn answer_keys(
        &mut self,
        first: usize,
        command: Command,
        args: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> bool {
        let Some(core) = self.core.as_mut().filter(|_| first < self.batches.answering.len()) else {
            return false;
        };
        let is_answered = core.answer_keys(first, command, args, reply);
        if is_answered {
            self.report.local_mgets += 1;
            (first..first + args.rest().len()).for_each(|index| self.check_answered(index));
        } else {
            self.report.local_mgets_declined += 1;
        }
        is_answered
    }
}

impl World {
    /// Runs a turn of a proxy's core.
    pub(super) fn run_proxy_core(&mut self, proxy: usize) -> Result<(), String> {
        let Some(node) = host_node(self.options.seed).filter(|_| proxy == 0) else {
            self.proxies[proxy].core.turn(self.now);
            return Ok(());
        };
        let own = self.nodes[node].cores().next();
        let splits = own.map_or(0, Core::splits);
        let count = self.nodes[node]
            .map()
            .and_then(|map| map.partitions_after(splits))
            .unwrap_or(self.map.partitions);
        let is_splitting =
            self.options.splits() && own.is_some_and(|core| core.groups().any(|group| group.is_sealing()));
        let mut commits = vec![(0, 0); count.get().into()];
        let cores = self.nodes.iter().flat_map(|node| node.cores()).filter(|core| core.splits() == splits);
        for group in cores.flat_map(Core::groups) {
            if let Some(p) = group.id().partition() {
                let highest = &mut commits[usize::from(p.0)];
                *highest = (group.incarnation(), group.raft().commit_index()).max(*highest);
            }
        }
        let (state, host) = (&mut self.nodes[node], &mut self.proxies[proxy]);
        let core = state.workers[0].core.as_mut().filter(|_| state.paused_until <= self.now);
        let batches = &mut host.local_batches;
        if core.is_none() || std::mem::replace(&mut batches.life, state.life) != state.life {
            batches.lost.extend(std::mem::take(&mut batches.waiting).into_values().map(|(tag, _)| tag));
        }
        let mut replicas = CheckedReplicas {
            core,
            batches,
            count,
            commits,
            is_splitting,
            report: &mut self.report,
            result: Ok(()),
        };
        host.core.serve_local_reads(self.now, &mut replicas);
        host.core.turn(self.now);
        let wants_turn = replicas.core.is_some_and(|core| core.wants_turn());
        replicas.result.map_err(|violation| format!("n{}: {violation}", node + 1))?;
        if wants_turn {
            self.want_turn(node, 0);
        }
        Ok(())
    }

    /// Wakes the proxy that waits for reads of a worker, after that worker's turn.
    pub(super) fn wake_hosted_proxy(&mut self, node: usize, worker: usize) {
        if (host_node(self.options.seed), worker) == (Some(node), 0)
            && !self.proxies[0].local_batches.waiting.is_empty()
        {
            self.want_proxy_turn(0, 10);
        }
    }
}
