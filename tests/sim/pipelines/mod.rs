//! The workload of pipelines, and its checks. `world/pipelines.rs` drives its clients.
//!
//! Clients pipeline plain commands, commands on several or all keys, EXECs and scripts, on a few keys in several partitions.
//! They set no option unless their cluster has a weaker order, and then send only what it promises to keep whole.
//!
//! [`request`] draws what the clients send, [`history`] checks what they receive, and [`observer`] follows the partitions.

pub(crate) mod history;
pub(crate) mod observer;
pub(crate) mod request;

use crate::laws::one_redis::KEYS;
use crate::options::has_memory_limit;
use ringfort_testing::Rng;

/// The first two keys share a slot. An implied tag puts the next two into one slot in some runs.
const NAMES: [&str; KEYS] =
    ["{ordered:a}:1", "{ordered:a}:2", "ordered:b", "ordered:c", "piped:d", "piped:e"];
/// A database that no other workload uses, so that it can be counted and flushed.
const OWN_DATABASE: u8 = 3;

/// Whether a seed runs this workload. One in thirteen does, except under a memory limit.
pub(crate) fn is_in(seed: u64) -> bool {
    seed % (1 << 31) % 13 == 1 && !has_memory_limit(seed)
}

/// The database of a run's keys. Only in database 0 can clients of the cluster ports take part.
pub(crate) fn database(seed: u64) -> u8 {
    if Rng::new(seed ^ 0x7069_7065).one_in(4) { 0 } else { OWN_DATABASE }
}

fn key_number(name: &[u8]) -> Option<usize> {
    NAMES.iter().position(|known| known.as_bytes() == name)
}

/// How often the paths of a pipeline were taken.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PipelineCounts {
    /// Commands, EXECs and scripts that have succeeded.
    pub(crate) answered: u64,
    /// Batches of writes that were one operation.
    pub(crate) slot_batches: u64,
    /// Logged steps of transactions that carried a pipeline's plain writes.
    pub(crate) spread_batches: u64,
    /// Replies that a proxy could take for quiet.
    pub(crate) quiet_reads: u64,
    /// Reads behind a cut, which were answered and then sent again.
    pub(crate) cut_reads: u64,
    /// MGETs that were sent again because their parts did not fit together.
    pub(crate) torn_reads: u64,
    /// Writes that were refused behind one that had failed.
    pub(crate) gaps: u64,
    /// Writes that have taken effect although their client was not told so.
    pub(crate) unknown_writes: u64,
}

impl PipelineCounts {
    pub(crate) fn sums(&self) -> impl Iterator<Item = (String, u64)> + use<> {
        let counts = [
            ("answered", self.answered),
            ("slot_batches", self.slot_batches),
            ("spread_batches", self.spread_batches),
            ("quiet_reads", self.quiet_reads),
            ("cut_reads", self.cut_reads),
            ("torn_reads", self.torn_reads),
            ("gaps", self.gaps),
            ("unknown_writes", self.unknown_writes),
        ];
        counts.into_iter().map(|(name, count)| (format!("pipelines_{name}"), count))
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.answered += other.answered;
        self.slot_batches += other.slot_batches;
        self.spread_batches += other.spread_batches;
        self.quiet_reads += other.quiet_reads;
        self.cut_reads += other.cut_reads;
        self.torn_reads += other.torn_reads;
        self.gaps += other.gaps;
        self.unknown_writes += other.unknown_writes;
    }
}
