//! Keeps a node's resident memory within what the node was given, by bounding the logical bytes of its replicas.
//!
//! A budget counts logical bytes, but the kernel counts pages, which also hold buffers and the gaps between values. So the
//! node samples its resident memory, and a [`Governor`] turns that into the data that the node *allows* itself. What a budget has
//! beyond that counts as taken, like the bytes of a further replica. The leaders learn of it as of any full node, and log the
//! evictions or refusals, so all replicas still agree.
//!
//! Memory returns only some time after an eviction, once the gaps are closed. A rule that asked for the excess at each sample
//! would empty the cache meanwhile. So the excess is asked for once, and again only if it is left after [`SETTLE_MS`].

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The node's memory divided by this stays free, for what arrives before the leaders have heard of a shortage.
const RESERVE_RATIO: u64 = 8;
/// Memory is *short* while less than its amount divided by this is left before the reserve. Eviction keeps less than that free.
const SHORT_RATIO: u64 = 16;
/// The time that freed memory gets to return to the system, ms.
const SETTLE_MS: u64 = 500;
/// Values are relocated when the memory beside the data has grown by the data divided by this.
const WASTE_RATIO: u64 = 8;
/// The least such growth, unless the node's memory is very small.
const WASTE_BYTES_MIN: u64 = 16 << 20;

/// A process's memory at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The time on a monotonic clock, ms.
    pub now_ms: u64,
    /// The resident bytes that no file holds.
    pub resident: u64,
    /// The bytes that the process was given.
    pub limit: u64,
}

impl Sample {
    /// The bytes that are left before the reserve. The number is negative while the process is using the reserve.
    pub fn spare(&self) -> i64 {
        (self.limit - self.limit / RESERVE_RATIO).cast_signed() - self.resident.cast_signed()
    }

    /// Whether freed memory should return to the system at once.
    pub fn is_short(&self) -> bool {
        self.spare() < (self.limit / SHORT_RATIO).cast_signed()
    }
}

/// What a node's [`Governor`] tells its workers. The default limits nothing.
#[derive(Debug)]
pub(crate) struct Resident {
    allowed_bytes: AtomicU64,
    free_bytes: AtomicU64,
    is_short: AtomicBool,
    relocations: AtomicU64,
}

impl Default for Resident {
    fn default() -> Self {
        Self {
            allowed_bytes: u64::MAX.into(),
            free_bytes: u64::MAX.into(),
            is_short: false.into(),
            relocations: 0.into(),
        }
    }
}

impl Resident {
    /// The logical bytes that the node's replicas may hold together.
    pub(crate) fn allowed_bytes(&self) -> u64 {
        self.allowed_bytes.load(Relaxed)
    }

    /// The memory that the node has left, with its reserve.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Relaxed)
    }

    /// See [`Sample::is_short`].
    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Relaxed)
    }

    /// A number that changes when all replicas should [relocate](ringfort_store::Store::start_relocation) their values.
    pub(crate) fn relocations(&self) -> u64 {
        self.relocations.load(Relaxed)
    }
}

/// Decides from a node's samples how much data it allows, and when its values are relocated.
#[derive(Debug, Default)]
pub struct Governor {
    allowed_bytes: u64,
    /// The data from which the present excess is taken, and the time until which that stays so.
    anchor: Option<(u64, u64)>,
    /// The least memory beside the data since the last relocation.
    settled_waste: u64,
    /// The least such memory in the present period, which leaves out the buffers of a burst.
    period_waste: u64,
    period_end_ms: u64,
    /// The most data since the last relocation.
    peak_data: u64,
}

impl Governor {
    /// Takes a sample, at which the node's replicas held `data` logical bytes.
    pub(crate) fn observe(&mut self, sample: Sample, data: u64, out: &Resident) {
        self.allowed_bytes = self.allow(sample, data);
        out.allowed_bytes.store(self.allowed_bytes, Relaxed);
        out.free_bytes.store(sample.limit.saturating_sub(sample.resident), Relaxed);
        out.is_short.store(sample.is_short(), Relaxed);
        if self.is_relocation_due(sample, data) {
            out.relocations.fetch_add(1, Relaxed);
        }
    }

    fn allow(&mut self, sample: Sample, data: u64) -> u64 {
        if let Ok(spare) = u64::try_from(sample.spare()) {
            self.anchor = None;
            // Eviction keeps some of the allowed bytes free. If they followed the data down, it would never get there.
            return self.allowed_bytes.clamp(data + spare, data + spare.max(sample.limit / SHORT_RATIO));
        }
        self.anchor.take_if(|(_, until_ms)| *until_ms <= sample.now_ms);
        let is_new = self.anchor.is_none();
        let (anchor, _) = *self.anchor.get_or_insert((data, sample.now_ms + SETTLE_MS));
        let allowed = anchor.saturating_add_signed(sample.spare());
        if is_new { allowed } else { allowed.min(self.allowed_bytes) }
    }

    fn is_relocation_due(&mut self, sample: Sample, data: u64) -> bool {
        let waste = sample.resident.saturating_sub(data);
        self.period_waste = self.period_waste.min(waste);
        if sample.now_ms < self.period_end_ms {
            return false;
        }
        self.period_end_ms = sample.now_ms + SETTLE_MS;
        let waste = std::mem::replace(&mut self.period_waste, waste);
        // A pass copies the data, so waiting for a growth in proportion bounds its cost for each byte that was freed.
        let growth_min = match sample.is_short() {
            true => sample.limit / SHORT_RATIO / 2,
            false => (data / WASTE_RATIO).max(WASTE_BYTES_MIN.min(sample.limit / SHORT_RATIO)),
        };
        // A pass in the middle of a deletion leaves gaps behind, which would then count as settled.
        let has_shrunk = self.peak_data > data + data / WASTE_RATIO && waste > growth_min;
        let is_due = has_shrunk || waste > self.settled_waste + growth_min;
        self.peak_data = if is_due { data } else { self.peak_data.max(data) };
        self.settled_waste = if is_due { waste } else { self.settled_waste.min(waste) };
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node with 1,600 bytes, of which 200 are its reserve.
    #[derive(Default)]
    struct Node {
        governor: Governor,
        out: Resident,
        now_ms: u64,
    }

    impl Node {
        /// Takes samples for `ms`, and returns the allowed data.
        fn stay(&mut self, ms: u64, data: u64, resident: u64) -> u64 {
            for _ in 0..ms / 10 {
                self.now_ms += 10;
                self.governor.observe(Sample { now_ms: self.now_ms, resident, limit: 1600 }, data, &self.out);
            }
            self.out.allowed_bytes()
        }
    }

    #[test]
    fn the_data_may_grow_by_the_memory_that_is_left() {
        let mut node = Node::default();
        assert_eq!(node.stay(10, 0, 100), 1300);
        assert_eq!(node.stay(10, 300, 1000), 700);
        assert_eq!(node.stay(10, 300, 500), 1200);
    }

    #[test]
    fn an_excess_is_asked_for_once_while_the_memory_has_had_no_time_to_return() {
        let mut node = Node::default();
        assert_eq!(node.stay(10, 1000, 1450), 950);
        assert_eq!(node.stay(200, 900, 1450), 950);
        assert_eq!(node.stay(200, 900, 1500), 900, "a further growth counts at once");
        assert_eq!(node.stay(200, 850, 1420), 830);
        assert_eq!(node.stay(10, 800, 1200), 1000);
    }

    #[test]
    fn an_eviction_that_leaves_gaps_does_not_ask_for_the_next() {
        let mut node = Node::default();
        assert_eq!(node.stay(10, 1000, 1390), 1010);
        assert_eq!(node.stay(5000, 960, 1390), 1010);
    }

    #[test]
    fn values_are_relocated_once_for_each_lasting_growth_of_the_gaps() {
        let mut node = Node::default();
        node.stay(2000, 800, 850);
        node.stay(300, 800, 1200);
        node.stay(2000, 800, 850);
        assert_eq!(node.out.relocations(), 0, "a burst of buffers leaves no gaps");
        node.stay(5000, 100, 850);
        assert_eq!(node.out.relocations(), 1);
        node.stay(2000, 100, 150);
        node.stay(2000, 100, 500);
        assert_eq!(node.out.relocations(), 2);
        node.stay(2000, 50, 450);
        assert_eq!(node.out.relocations(), 3, "the deletion has gone on during the pass");
    }
}
