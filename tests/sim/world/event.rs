//! The events of the simulation.

use crate::net::Host;

/// One event of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Tick {
        node: usize,
        worker: usize,
        life: u64,
    },
    Turn {
        node: usize,
        worker: usize,
        life: u64,
    },
    Flush {
        node: usize,
        worker: usize,
        life: u64,
    },
    Mail {
        node: usize,
        worker: usize,
        life: u64,
    },
    JobRun {
        node: usize,
        worker: usize,
        life: u64,
    },
    JobDone {
        node: usize,
        worker: usize,
        life: u64,
    },
    /// Packets of a connection reach one end.
    Deliver {
        conn: usize,
        end: usize,
        life: u64,
    },
    /// One end of a connection learns that it broke.
    Lost {
        conn: usize,
        end: usize,
        life: u64,
    },
    /// The next leftover bytes of a broken connection arrive.
    Late {
        number: u64,
    },
    /// A host's pause ends, and its held-back events are released.
    Resume {
        host: Host,
    },
    Connect {
        conn: usize,
        life: u64,
    },
    Snapshot {
        number: u64,
    },
    SnapshotReport {
        number: u64,
        is_delivered: bool,
    },
    ProxyTurn {
        proxy: usize,
        life: u64,
    },
    /// A client sends its next operation.
    Request {
        client: usize,
    },
    /// A client checks whether its operation has timed out.
    Timeout {
        client: usize,
        asked: u64,
    },
    /// A client asks the meta group for a change of the settings.
    Setting,
    /// Clients with caches, and subscribers of keyspace events, take a step.
    Caches,
    /// Publishers and subscribers take a step.
    Channels,
    /// Clients whose pipelines keep their order take a step.
    Pipelines,
    Crowd,
    /// The clients of distributed transactions take a step.
    Transactions,
    /// A proxy that has stopped in the middle of a transaction dies, and a new one takes its place.
    ReplaceProxy {
        proxy: usize,
    },
    /// An operator requests a membership change.
    Change,
    /// An operator requests the other durability.
    Durability,
    /// An operator changes where the leaders are wanted.
    Leaders,
    /// An operator requests a split.
    Split,
    /// New maps spread, as quickly as the long polls of real processes spread them.
    SpreadMaps,
    /// A fault hits a node between two steps of a split.
    SplitFault {
        node: usize,
    },
    /// An operator takes the next step of a planned growth.
    Grow,
    /// The leaders are compared with their tiers.
    LeaderCheck,
    /// The slow nodes lose more time, and their leaders are checked.
    SlowNodes,
    /// Wall clocks may jump, and the times of the partitions are checked.
    WrongClocks,
    /// A cache may lose a node, and its operator acts.
    LostPartitions,
    /// A data folder may be copied, put back or mistaken for another.
    Folders,
    /// The power fails between two steps of a change of the durability.
    PowerLoss {
        node: usize,
    },
    /// A blocked client and the client that wakes it take a step.
    Signals,
    /// The producer and the consumers of blocking queues take a step.
    Queues,
    /// The contenders for a lock take a step.
    Locks,
    /// The writer of large values acts.
    LargeValues,
    /// The clients with `acknowledge leader` take a step.
    AcceptedWrites,
    /// An import, or a client of its database, takes a step.
    Import,
    /// The tool that takes backups takes a step.
    Backups,
    /// The feed and its clients take a step.
    Feed,
    /// Proxies ask for a newer map.
    ProxyMaps,
    /// An operator installs another version on some host.
    Upgrade,
    /// A node may die in the middle of the raise of an old cluster.
    Raise,
    Fault,
    Block {
        from: Host,
        to: Host,
    },
    Restart {
        node: usize,
    },
    Unblock {
        from: Host,
        to: Host,
    },
    Start {
        node: usize,
    },
    Die {
        node: usize,
        life: u64,
        is_crash: bool,
    },
    Room {
        node: usize,
    },
    /// A node stores its map, and asks another node for a newer one.
    FollowMap {
        node: usize,
    },
    /// A permanently flapping node is killed once more.
    Flap {
        node: usize,
    },
    Heal,
    FinalCheck,
    Settled,
}
