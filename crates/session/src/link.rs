//! What a hub and a proxy's lanes share about links to the nodes: a link's id, its timeout, and how a request fails.

/// How long a node may leave a lane without any reply before the lane asks another replica, µs: a paused process keeps
/// its connections, and a new leader is elected in less.
pub const LANE_SILENCE_US: u64 = 600_000;

/// How long a command waits for a partition that shows no progress, µs. An error must arrive well within the 5 s after which
/// redis-py and go-redis resend a command, and a failover takes far less.
pub const DEADLINE_US: u64 = 3_500_000;

/// A link: one worker of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The node's number in this proxy; numbers are never used again.
    pub node: usize,
    /// The node's worker.
    pub worker: u16,
}

/// What is known about a command that missed its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// It was not executed and will not be.
    NotExecuted,
    /// It may or may not be executed.
    Unknown,
}

impl Failure {
    /// Returns the text of the error reply.
    pub fn text(self, partition: u16) -> String {
        match self {
            Self::NotExecuted => {
                format!(
                    "CLUSTERDOWN partition {partition} did not answer in time: the command was not executed"
                )
            }
            Self::Unknown => format!(
                "ERR outcome unknown: partition {partition} did not confirm the command in time; it may or may not be \
                 executed"
            ),
        }
    }
}
