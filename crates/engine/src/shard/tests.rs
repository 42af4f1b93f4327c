//! Test harness: a group of three replicas, to which more can be added, with a perfect network and an instant disk.
//! Time advances only when a test moves it.

mod acceptance;
mod divergence;
mod eviction;
mod expiry;
mod fields;
mod follower_reads;
mod functions;
mod handover;
mod long;
mod membership;
mod node_lease;
mod order;
mod read_paths;
mod reads;
mod ready;
mod scripts;
mod served_level;
mod split;
mod time;
mod transactions;
mod watch;
mod writes;

use super::machine::PartitionMachine;
use super::membership::{Change, Membership};
use super::raft::tests::{NoDisk, start};
use super::raft::{ELECTION_TICKS_MAX, HEARTBEAT_TICKS, Message, ProposeError, TICK_MS};
use super::reads::ExecutedReads;
use super::*;
use crate::shard::memory::budget::Budget;
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, Protocol, level};
use ringfort_store::{LargeValue, MemoryLimit, Policy};
use ringfort_wire::entry::{EntryBuilder, OpKind};
use ringfort_wire::request::CommandBody;
use std::cell::RefCell;

/// The link whose replies are kept as bytes.
const RAW_LINK: u64 = 9;

/// What a replica has sent and answered.
struct Captured {
    messages: Vec<(u64, Message)>,
    replies: Vec<(Origin, String)>,
    raw_replies: Vec<(Origin, Vec<u8>)>,
    accepted: Vec<Origin>,
    /// Bytes available for the reply to a read.
    room: usize,
    keeps_parked: bool,
    parked: Vec<(Origin, usize)>,
}

impl Default for Captured {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            replies: Vec::new(),
            raw_replies: Vec::new(),
            accepted: Vec::new(),
            room: usize::MAX,
            keeps_parked: true,
            parked: Vec::new(),
        }
    }
}

impl Ports for Captured {
    fn reply(&mut self, origin: Origin, status: Status<'_>) {
        let text = match status {
            Status::Done(bytes) if matches!(origin, Origin::Link { link: RAW_LINK, .. }) => {
                return self.raw_replies.push((origin, bytes.to_vec()));
            }
            Status::Done(bytes) => String::from_utf8_lossy(bytes).trim_end().to_owned(),
            other => format!("{other:?}"),
        };
        self.replies.push((origin, text));
    }

    fn reply_large(&mut self, origin: Origin, head: &[u8], value: LargeValue) {
        let value = String::from_utf8_lossy(value.as_ref());
        self.replies.push((origin, format!("{}{value}", String::from_utf8_lossy(head))));
    }

    fn accept(&mut self, origin: Origin) -> Origin {
        self.accepted.push(origin);
        origin
    }

    fn room(&self, _: Origin) -> usize {
        self.room
    }

    fn reserve(&mut self, _: Origin, _: usize) {}

    fn park(&mut self, _: GroupId, read: Submission<'_>, reply_bytes: usize, _: u64) -> bool {
        self.parked.push((read.origin, reply_bytes));
        self.keeps_parked
    }

    fn send(&mut self, _: GroupId, _: u32, _: &NodeId, message: &Message) {
        self.messages.push((message.to(), message.clone()));
    }
}

/// The entries that a replica has written, by index.
#[derive(Default)]
struct Written(RefCell<OrderedMap<u64, LogEntry>>);

impl EntryReader for Written {
    fn read(&self, _: u16, lo: u64, hi: u64, _: usize) -> std::io::Result<Vec<LogEntry>> {
        let entry = |index| {
            self.0
                .borrow()
                .get(&index)
                .cloned()
                .ok_or_else(|| std::io::Error::other(format!("entry {index} is not written")))
        };
        (lo..hi).map(entry).collect()
    }

    fn bytes(&self, _: u16) -> u64 {
        0
    }
}

struct Trio {
    groups: Vec<Group>,
    /// The logs of the first three replicas.
    logs: [Rc<Written>; 3],
    ports: Vec<Captured>,
    executed: Vec<ExecutedReads>,
    /// The ages at which followers answered, µs.
    ages: Vec<u64>,
    ticks: usize,
    now: Now,
    /// Replicas that are disconnected: they neither send nor receive.
    cut: Vec<u64>,
    /// Replicas that cannot append entries, as if their disk were full.
    full: Vec<u64>,
    /// Whether queued writes stay in their queues.
    delays_writes: bool,
    /// Whether replica 1's log writes stay pending. Their round numbers collect in `unpersisted`.
    has_slow_disk: bool,
    unpersisted: Vec<u64>,
    /// The memory budgets of the replicas' nodes, after [`Trio::set_maxmemory`].
    budgets: Vec<Rc<Budget>>,
}

impl Trio {
    fn new() -> Self {
        let mut trio = Self::without_leader();
        trio.groups[0].raft_mut().campaign();
        trio.settle();
        assert!(trio.groups[0].raft().is_leader());
        trio
    }

    fn without_leader() -> Self {
        let logs = <[Rc<Written>; 3]>::default();
        let start = |(replica, log): (u64, &Rc<Written>)| {
            replica_with(replica, replicas(1, &[1, 2, 3]), Rc::<Written>::clone(log))
        };
        let groups = (1..).zip(&logs).map(start).collect();
        let ports = (0..3).map(|_| Captured::default()).collect();
        Self {
            groups,
            logs,
            ports,
            executed: (0..3).map(|_| ExecutedReads::default()).collect(),
            ages: Vec::new(),
            ticks: 0,
            now: Now { boot_us: 1_000_000, wall_ms: 1_000_000 },
            cut: Vec::new(),
            full: Vec::new(),
            delays_writes: false,
            has_slow_disk: false,
            unpersisted: Vec::new(),
            budgets: Vec::new(),
        }
    }

    /// A group in which replica 3 needs entries that the leader has compacted, and the leader has no snapshot.
    fn with_one_that_needs_a_snapshot() -> Self {
        let mut trio = Self::new();
        trio.cut = vec![3];
        trio.write(1, 1, &[b"k", b"v"], Command::Set);
        trio.settle();
        let (index, term) = trio.groups[0].snapshot_begin().expect("there is something");
        trio.groups[0].compacted(index, term, Membership::founded(&[1, 2, 3]));
        trio.groups[0].raft_mut().snapshot_lost();
        trio.cut.clear();
        trio.tick(2 * HEARTBEAT_TICKS);
        assert!(trio.groups[0].take_snapshot_wanted());
        trio
    }

    /// The map gives replica 3's place to the new replica 4, which starts with nothing.
    fn replace_replica(&mut self) {
        let replicas = replicas(2, &[1, 2, 4]);
        for group in &mut self.groups {
            group.set_replicas(replicas.clone());
        }
        self.groups.push(replica_of(4, replicas));
        self.ports.push(Captured::default());
        self.executed.push(ExecutedReads::default());
    }

    fn voters(&self, replica: usize) -> &[u64] {
        &self.groups[replica - 1].raft().membership().voters
    }

    /// Lets every replica work until nothing is left to do.
    fn settle(&mut self) {
        loop {
            let mut is_idle = true;
            for (n, (group, ports)) in self.groups.iter_mut().zip(&mut self.ports).enumerate() {
                if !self.delays_writes {
                    group.propose(self.now, ports);
                }
                while let Some((number, work)) = group.take_ready(ports) {
                    if let Some(log) = self.logs.get(n) {
                        log.0.borrow_mut().extend(work.entries.into_iter().map(|entry| (entry.index, entry)));
                    }
                    group.apply_taken(ports).unwrap();
                    if n == 0 && self.has_slow_disk {
                        self.unpersisted.push(number);
                    } else {
                        group.persisted(number, ports);
                    }
                    is_idle = false;
                }
            }
            for replica in 1..=self.groups.len() {
                self.serve_reads(replica);
                self.finish_reads(replica);
            }
            for from in 1..=self.groups.len() as u64 {
                for (to, message) in std::mem::take(&mut self.ports[from as usize - 1].messages) {
                    is_idle = false;
                    let is_lost = self.cut.contains(&from)
                        || self.cut.contains(&to)
                        || (self.full.contains(&to) && message.is_append());
                    if !is_lost && let Some(group) = self.groups.get_mut(to as usize - 1) {
                        group.step(message, &mut self.ports[to as usize - 1]);
                    }
                }
            }
            for (group, budget) in self.groups.iter_mut().zip(&self.budgets) {
                if budget.take_retry().is_some() {
                    group.retry_held_writes();
                    is_idle = false;
                }
            }
            if is_idle && !self.groups.iter().any(|g| g.raft().has_ready()) {
                return;
            }
        }
    }

    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.now.boot_us += TICK_MS * 1000;
            self.now.wall_ms += TICK_MS;
            self.ticks += 1;
            for (group, ports) in self.groups.iter_mut().zip(&mut self.ports) {
                group.tick(1, self.ticks.is_multiple_of(HEARTBEAT_TICKS), ports);
                group.reconcile(false);
            }
            self.settle();
        }
    }

    /// Like [`Self::tick`], but leaders also return leadership to the preferred replica.
    fn preferring(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.tick(1);
            for group in &mut self.groups {
                group.transfer_to_preferred();
            }
            self.settle();
        }
    }

    fn submission<'a>(id: u64, body: &'a [u8]) -> Submission<'a> {
        let origin = Origin::Link { link: 1, id };
        Submission { origin, session: 0, seq: 0, acked: 0, is_after_queued: true, body }
    }

    fn write(&mut self, replica: usize, id: u64, args: &[&[u8]], command: Command) {
        let body = body(command, args);
        self.groups[replica - 1].write(
            OpKind::Command,
            Self::submission(id, &body),
            &mut self.ports[replica - 1],
        );
    }

    fn read(&mut self, replica: usize, id: u64, key: &[u8]) {
        let body = body(Command::Get, &[key]);
        let (ports, executed) = (&mut self.ports[replica - 1], &mut self.executed[replica - 1]);
        self.groups[replica - 1].read(Self::submission(id, &body), self.now, ports, executed);
    }

    fn serve_reads(&mut self, replica: usize) {
        let (ports, executed) = (&mut self.ports[replica - 1], &mut self.executed[replica - 1]);
        self.groups[replica - 1].serve_reads(self.now, ports, executed);
    }

    /// Whether a read was executed and is not yet answered.
    fn has_executed(&self, replica: usize) -> bool {
        !self.executed[replica - 1].is_empty()
    }

    fn finish_reads(&mut self, replica: usize) {
        let (group, ports) = (&mut self.groups[replica - 1], &mut self.ports[replica - 1]);
        let (ages, now) = (&mut self.ages, self.now);
        self.executed[replica - 1]
            .drain(|_, read, bytes| ages.extend(group.finish_read(read, bytes, now, ports)));
    }

    /// Submits a read from a READONLY client.
    fn read_as_replica(&mut self, replica: usize, id: u64, key: &[u8]) {
        let body = body(Command::Get, &[key]);
        let read = Submission { is_after_queued: false, ..Self::submission(id, &body) };
        let (ports, executed) = (&mut self.ports[replica - 1], &mut self.executed[replica - 1]);
        self.groups[replica - 1].read_as_replica(read, self.now, ports, executed);
    }

    /// Sets the age below which every follower answers reads at once.
    fn set_read_age_max(&mut self, ms: u64) {
        self.groups.iter_mut().for_each(|group| group.set_read_age_max(ms * 1000));
    }

    fn rounds(&self, replica: usize) -> u64 {
        self.groups[replica - 1].counters().read_rounds
    }

    /// The answers to request `id` so far.
    fn answers(&self, id: u64) -> Vec<&str> {
        let all = self.ports.iter().flat_map(|p| &p.replies);
        all.filter(|(o, _)| *o == Origin::Link { link: 1, id }).map(|(_, text)| text.as_str()).collect()
    }
}

fn replicas(epoch: u64, wanted: &[u64]) -> MappedReplicas {
    let peers = (1..=4).map(|r| (r, NodeId(format!("n{r}")))).collect();
    let wanted = wanted.to_vec();
    MappedReplicas {
        epoch,
        level: level::NEWEST,
        joining: wanted.clone(),
        returned: Vec::new(),
        wanted,
        turned_epoch: 0,
        peers,
        preferred: 1,
        drained: Vec::new(),
        rank: 0,
    }
}

fn replica_of(replica: u64, replicas: MappedReplicas) -> Group {
    replica_with(replica, replicas, Rc::new(NoDisk))
}

fn replica_with(replica: u64, replicas: MappedReplicas, log: Rc<dyn EntryReader>) -> Group {
    let replicas = MappedReplicas { rank: replica as usize - 1, ..replicas };
    let machine = Machine::Partition(Box::new(PartitionMachine::new(0, 16383)));
    let raft = start(replica, &[1, 2, 3]);
    Group::new(GroupStart { id: GroupId(1), incarnation: 1, replicas, raft, machine }, log).unwrap()
}

fn body(command: Command, args: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    CommandBody::encode(&mut out, command as u16, Protocol::Resp2, args.iter());
    out
}

impl Trio {
    /// Makes the partition the only one of a cluster with this `maxmemory`, and lets replica 1 log the limit.
    fn set_maxmemory(&mut self, quota_bytes: u64, policy: Policy) {
        let limit = MemoryLimit { quota_bytes, policy, ..MemoryLimit::default() };
        let nodes = [1, 2, 3].map(|n| NodeId(format!("n{n}")));
        for (group, node) in self.groups.iter_mut().zip(&nodes) {
            let budget = Budget::new(Default::default());
            budget.set(limit, nodes.iter().map(|node| (node.clone(), quota_bytes)).collect(), node, 1);
            group.join_budget(&budget);
            self.budgets.push(budget);
        }
        self.groups[0].follow_limit(&limit);
        self.settle();
    }
}

fn bytes(trio: &Trio) -> Vec<u64> {
    trio.groups.iter().map(|g| g.status().bytes).collect()
}
