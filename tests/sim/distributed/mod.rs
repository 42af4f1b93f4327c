//! The workload of distributed transactions, and its checks. `world/distributed.rs` drives its clients.
//!
//! Transactions, [scripts](script) and plain commands work on six kinds of keys, in slots that the other workloads use too:
//!
//! | keys | check |
//! | --- | --- |
//! | lists of unique numbers | the history is strictly serializable ([`ringfort_loadgen::serial`]); `client_order` |
//! | a bank: accounts, and stamps that are only set together | every audit finds a sum of 0, and equal stamps |
//! | keys that are set once, and expire unless someone prolongs them | `nothing_returns` |
//! | sets of keys that [expire one after another](moments), under skewed clocks | `one_moment`, `nothing_returns` |
//! | elements that [move](moves) between slots | `one_place` |
//! | values that depend on time and chance | `run_as_tried`, and equal replicas |
//!
//! [`workload`] draws what the clients send, [`history`] checks what they receive, and [`logs`] checks what the partitions do.

pub(crate) mod history;
pub(crate) mod logs;
mod moments;
pub(crate) mod moves;
pub(crate) mod request;
pub(crate) mod script;
mod untagged;
pub(crate) mod workload;

use crate::options::{Options, PARTITIONS};
use ringfort_ring::{ImpliedTags, PartitionCount, PartitionId};
use ringfort_testing::{Rng, slot_of};

/// Number of hash tags, and so of slots.
const TAGS: usize = 6;
/// Hash tags that put a key into a slot of another workload.
const SHARED_TAGS: [&str; 12] = [
    "register:0",
    "counter:0",
    "list:0",
    "mixed:0",
    "hash:0",
    "churn",
    "pair:0",
    "ordered:a",
    "q0",
    "q3",
    "cached:0",
    "0",
];

/// Whether a seed has distributed transactions. Five in nineteen do.
pub(crate) fn is_in(seed: u64) -> bool {
    seed % (1 << 31) % 19 % 4 == 2
}

/// The hash tags of a run. The first two lie in one partition.
#[derive(Debug)]
pub(crate) struct Tags {
    tags: [String; TAGS],
    /// Whether most keys are sent [without their tags](untagged).
    are_removed: bool,
    implied: ImpliedTags,
}

impl Tags {
    pub(crate) fn of(options: &Options) -> Self {
        let mut rng = Rng::new(options.seed ^ 0x7461_6773);
        let mut shared = SHARED_TAGS.to_vec();
        let mut tags: [String; TAGS] =
            std::array::from_fn(|_| shared.swap_remove(rng.index(shared.len())).to_owned());
        let are_removed = !rng.one_in(3);
        // The keys that share hashes lie in the hot slot.
        if options.is_hot || are_removed && rng.one_in(3) {
            "hot".clone_into(&mut tags[0]);
        }
        let mut others = (0..).map(|n| format!("other:{n}"));
        tags[1] = others.find(|tag| partition_of(tag) == partition_of(&tags[0])).unwrap();
        Self { tags, are_removed, implied: options.implied_tags() }
    }

    /// Returns the name of a key. Keys whose `number`s differ by [`TAGS`] share a slot.
    fn name(&self, kind: &str, number: usize) -> String {
        let tag = &self.tags[number % TAGS];
        // Keys with an implied tag share their slot with keys that spell the tag out.
        let is_implied =
            (number / TAGS).is_multiple_of(2) && self.implied.iter().any(|(prefix, _)| prefix == tag);
        if is_implied { format!("{tag}:{kind}:{number}") } else { format!("{{{tag}}}:{kind}:{number}") }
    }

    /// The number of each tag, with its partition among `count`.
    pub(crate) fn partitions(&self, count: PartitionCount) -> impl Iterator<Item = (usize, PartitionId)> {
        self.tags.iter().map(move |tag| count.of(slot_of(tag.as_bytes()))).enumerate()
    }
}

fn partition_of(tag: &str) -> PartitionId {
    PartitionCount::new(PARTITIONS).unwrap().of(slot_of(tag.as_bytes()))
}
