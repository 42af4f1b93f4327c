//! Decides whether keys fit into the nodes' memory budgets.
//!
//! The size of a collection depends on the store's encodings. A generous bound is cheap, and settles most cases. If it
//! does not fit, each collection is built in a store of this process, which gives the cluster's own figure.

use anyhow::Context as _;
use ringfort_cluster::config::settings::SettingValues;
use ringfort_ordered::OrderedMap;
use ringfort_rdb::Value;
use ringfort_resp::reply::Value as Reply;
use ringfort_resp::{Command, Protocol, ReplyWriter};
use ringfort_ring::room::Rooms;
use ringfort_ring::{ImpliedTags, NodeId, PartitionCount, PartitionId, SLOTS, unsharded_slot};
use ringfort_store::{ApplyContext, MemoryLimit, Store, Thresholds};
use ringfort_toolkit::status::Status;
use ringfort_toolkit::terminal::output::bytes;
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::{AUTO, MAXMEMORY};

use super::commands::{self, Sink};
use super::{Content, KeyRecord, quoted};

/// The logical bytes of a key beyond its name and value, and those of its expiry
/// (docs/reference/configuration.md, "Memory").
const KEY_BYTES: usize = 32;
const EXPIRY_BYTES: usize = 8;
/// More than the overhead of any collection or group, and of any element.
const COLLECTION_BYTES_MAX: usize = 512;
const ELEMENT_BYTES_MAX: usize = 48;

/// Eviction starts when less than a node's budget divided by this is free.
pub const EVICTION_RATIO: u64 = 32;

/// The logical bytes that keys add to each partition.
pub(super) struct Sizes {
    pub(super) partitions: PartitionCount,
    tags: ImpliedTags,
    bytes: Vec<u64>,
    /// The store in which collections are measured; `None` if they are bounded instead.
    scratch: Option<Scratch>,
    has_bounds: bool,
}

struct Scratch {
    store: Box<Store>,
    reply: Vec<u8>,
}

/// The memory that the cluster has for new keys.
pub(super) struct Room {
    /// 0 if there is no limit.
    maxmemory: u64,
    is_evicting: bool,
    /// Whether the load changes the limit or the eviction, which also concerns nodes that get no keys.
    is_limit_new: bool,
    pub(super) thresholds: Thresholds,
    /// Each partition's nodes, and the bytes that it keeps.
    partitions: Vec<(Vec<NodeId>, u64)>,
    /// The rooms that bound the budgets.
    ceilings: Rooms,
}

/// The bytes that a node would hold.
#[derive(Debug, Default, Clone, Copy)]
struct Load {
    kept: u64,
    added: u64,
    budget: u64,
}

impl Sizes {
    /// Counts an upper bound for each collection.
    pub(super) fn bounded(partitions: PartitionCount, tags: &ImpliedTags) -> Self {
        Self {
            partitions,
            tags: tags.clone(),
            bytes: vec![0; partitions.get().into()],
            scratch: None,
            has_bounds: false,
        }
    }

    /// Counts what a cluster with these thresholds would count.
    pub(super) fn exact(partitions: PartitionCount, tags: &ImpliedTags, thresholds: Thresholds) -> Self {
        let mut store = Box::new(Store::new(0, SLOTS - 1));
        store.set_limit(MemoryLimit { thresholds, ..MemoryLimit::default() });
        Self { scratch: Some(Scratch { store, reply: Vec::new() }), ..Self::bounded(partitions, tags) }
    }

    pub(super) fn is_exact(&self) -> bool {
        !self.has_bounds
    }

    pub(super) fn total(&self) -> u64 {
        self.bytes.iter().sum()
    }

    /// Counts a key.
    ///
    /// # Errors
    /// The store refuses the value.
    pub(super) fn add(&mut self, database: u8, record: &KeyRecord) -> anyhow::Result<()> {
        let bytes = self.measure(record)?;
        self.add_bytes(self.partitions.of(self.tags.slot_in(database, &record.key)), bytes);
        Ok(())
    }

    pub(super) fn add_bytes(&mut self, partition: PartitionId, bytes: u64) {
        self.bytes[usize::from(partition.0)] += bytes;
    }

    /// Returns the bytes that [`Self::add`] would count.
    pub(super) fn measure(&mut self, record: &KeyRecord) -> anyhow::Result<u64> {
        let of_key = KEY_BYTES + record.key.len() + record.expires_ms.map_or(0, |_| EXPIRY_BYTES);
        let bytes = match (&record.value, &mut self.scratch) {
            (Content::Plain(Value::String(string)), _) => (of_key + string.len()) as u64,
            (Content::Module { stored_len, .. }, _) => {
                (of_key + stored_len.clone().map_err(anyhow::Error::msg)?) as u64
            }
            (_, Some(scratch)) => {
                scratch.measure(record).with_context(|| format!("key {}", quoted(&record.key)))?
            }
            (Content::Plain(value), None) => {
                self.has_bounds = true;
                (of_key + bound(value)) as u64
            }
        };
        Ok(bytes)
    }
}

/// Returns an upper bound on the logical bytes of a value.
fn bound(value: &Value) -> usize {
    let (elements, text_bytes) = commands::extent(value);
    let groups = if let Value::Stream(stream) = value { stream.groups.len() + 1 } else { 0 };
    // Members of sorted sets and expiring fields count twice.
    (groups + 1) * COLLECTION_BYTES_MAX + elements * ELEMENT_BYTES_MAX + 2 * text_bytes
}

impl Scratch {
    /// Stores a key with the commands that will load it, and deletes it again. Returns its logical bytes.
    fn measure(&mut self, record: &KeyRecord) -> anyhow::Result<u64> {
        commands::write(record, self)?;
        let bytes = self.store.logical_bytes();
        self.command(Command::Del, &[&record.key])?;
        // Later writes free only a little garbage each, which is enough for small values.
        while bytes > 4096 && self.store.reclaim(usize::MAX) {}
        Ok(bytes)
    }
}

impl Sink for Scratch {
    fn command(&mut self, command: Command, args: &[&[u8]]) -> anyhow::Result<()> {
        // At time 0 no key has expired.
        let context = ApplyContext { log_time_ms: 0, seed: 0 };
        self.reply.clear();
        self.store.apply(&context, command, args, &mut ReplyWriter::new(&mut self.reply, Protocol::Resp2));
        match self.reply.strip_prefix(b"-") {
            Some(error) => anyhow::bail!("it is refused: {}", error.trim_ascii_end().escape_ascii()),
            None => Ok(()),
        }
    }
}

impl Room {
    /// `settings` is the reply to CONFIG GET. `deleted` lists the databases and partitions that will be emptied, with their keys.
    /// `changed` has the settings that the load will change.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub(super) fn new(
        settings: &Reply,
        (map, status): (&ClusterMap, &Status),
        deleted: &[(u8, PartitionId, u64)],
        changed: &SettingValues,
    ) -> anyhow::Result<Self> {
        let settings = settings.elements().context("CONFIG GET returned no list")?;
        let text = |name: &str| {
            let pair = settings.as_chunks().0.iter().find(|[key, _]| key.as_bytes() == Some(name.as_bytes()));
            let present = pair.and_then(|[_, value]| str::from_utf8(value.as_bytes()?).ok());
            changed.get(name).map(String::as_str).or(present)
        };
        let number = |name: &str| {
            let number = text(name).and_then(|text| text.parse::<u64>().ok());
            number.with_context(|| format!("CONFIG GET returned no number for {name}"))
        };
        let threshold = |name| number(name).map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let thresholds = Thresholds {
            hash_entries: threshold("hash-max-listpack-entries")?,
            hash_value_bytes: threshold("hash-max-listpack-value")?,
            set_integers: threshold("set-max-intset-entries")?,
            set_entries: threshold("set-max-listpack-entries")?,
            set_value_bytes: threshold("set-max-listpack-value")?,
            sorted_set_entries: threshold("zset-max-listpack-entries")?,
            sorted_set_value_bytes: threshold("zset-max-listpack-value")?,
        };
        let partitions = status.partitions.iter().map(|partition| {
            let unsharded = status.databases.iter().find(|database| database.partition == partition.id);
            let (own_keys, own_bytes) = unsharded.map_or((0, 0), |it| (it.size.keys, it.size.bytes));
            let deleted_keys = |is_unsharded: bool| -> u64 {
                let here = deleted.iter().filter(|(_, id, _)| *id == partition.id);
                here.filter(|(database, ..)| unsharded_slot(*database).is_some() == is_unsharded)
                    .map(|it| it.2)
                    .sum()
            };
            let sharded =
                (partition.keys.saturating_sub(own_keys), partition.bytes.saturating_sub(own_bytes));
            let own = if deleted_keys(true) == 0 { own_bytes } else { 0 };
            (partition.replicas.clone(), own + kept_bytes(sharded, deleted_keys(false)))
        });
        let is_auto = changed.get(MAXMEMORY).map_or(status.is_maxmemory_auto, |value| value == AUTO);
        let mut ceilings = map.rooms();
        ceilings.retain(|id, _| is_auto || map.node(id).is_some_and(|node| node.memory != 0));
        Ok(Self {
            maxmemory: match changed.get(MAXMEMORY).filter(|_| is_auto) {
                Some(_) => map.capacity().map_or(status.maxmemory_bytes, |capacity| capacity.bytes),
                None => number(MAXMEMORY)?,
            },
            ceilings,
            is_evicting: text("maxmemory-policy") != Some("noeviction"),
            is_limit_new: changed.keys().any(|name| name.starts_with("maxmemory")),
            thresholds,
            partitions: partitions.collect(),
        })
    }

    /// Whether the keys leave so much room on every node that nothing is refused or evicted.
    pub(super) fn is_ample(&self, sizes: &Sizes) -> bool {
        self.fullest(sizes)
            .is_none_or(|(_, load)| load.kept + load.added < load.budget - load.budget / EVICTION_RATIO)
    }

    /// Warns if eviction would start.
    ///
    /// # Errors
    /// A node would exceed its budget.
    pub(super) fn admit(&self, sizes: &Sizes, progress: &Progress) -> anyhow::Result<()> {
        let Some((node, Load { kept, added, budget })) = self.fullest(sizes) else { return Ok(()) };
        if kept + added > budget && self.ceilings.get(node) == Some(&budget) {
            let (held, room) = (bytes(kept + added), bytes(budget));
            anyhow::bail!(
                "the keys do not fit: {node} would hold {held}, and has room for {room}; add memory or nodes"
            );
        }
        if kept + added > budget {
            let needed_mib =
                ((kept + added) as f64 / budget as f64 * self.maxmemory as f64 * 1.05) as u64 >> 20;
            let beside = if kept == 0 { String::new() } else { format!(" beside its {}", bytes(kept)) };
            anyhow::bail!(
                "the keys do not fit into maxmemory ({}): {node} would get {}{beside}, and its budget is {}; raise the \
                 limit, as with `CONFIG SET maxmemory {}mb`",
                bytes(self.maxmemory),
                bytes(added),
                bytes(budget),
                needed_mib + 1
            );
        }
        if self.is_evicting && !self.is_ample(sizes) {
            progress.warn(&format!("the keys fill the memory of {node}, so the cluster will evict some"));
        }
        Ok(())
    }

    /// Among the nodes that get keys, returns the one that would use the most of its budget. `None` without a limit.
    fn fullest(&self, sizes: &Sizes) -> Option<(&NodeId, Load)> {
        let mut loads: OrderedMap<&NodeId, Load> = OrderedMap::new();
        for ((nodes, kept), added) in self.partitions.iter().zip(&sizes.bytes) {
            for node in nodes {
                let load = loads.entry(node).or_default();
                (load.kept, load.added) = (load.kept + kept, load.added + added);
            }
        }
        // Each node gets the part of the limit that it has of the data.
        let total = self.partitions.iter().map(|(_, kept)| kept).sum::<u64>() + sizes.total();
        for (node, load) in &mut loads {
            let part = u128::from(self.maxmemory) * u128::from(load.kept + load.added);
            let ceiling = self.ceilings.get(node).copied().unwrap_or(u64::MAX);
            load.budget = (part.div_ceil(total.max(1).into()) as u64).min(ceiling);
        }
        let used = |load: &Load| (load.kept + load.added) as f64 / load.budget as f64;
        let limited =
            loads.into_iter().filter(|(_, load)| load.budget != 0 && (load.added != 0 || self.is_limit_new));
        limited.max_by(|(_, one), (_, other)| used(one).total_cmp(&used(other)))
    }
}

/// Estimates the bytes that remain of a partition's sharded keys when `deleted` of them go. The sharded databases have
/// no sizes of their own, so all their keys are taken to be equally large.
fn kept_bytes((keys, bytes): (u64, u64), deleted: u64) -> u64 {
    (u128::from(bytes) * u128::from(keys.saturating_sub(deleted)) / u128::from(keys.max(1))) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::commands::tests::{record, values};

    fn size(mut sizes: Sizes, record: &KeyRecord) -> u64 {
        sizes.add(0, record).unwrap();
        sizes.total()
    }

    #[test]
    fn the_bound_is_never_below_the_size_in_a_store() {
        let partitions = PartitionCount::new(16).unwrap();
        let tables = Thresholds {
            hash_entries: 0,
            set_integers: 0,
            set_entries: 0,
            sorted_set_entries: 0,
            ..Thresholds::default()
        };
        for thresholds in [Thresholds::default(), tables] {
            let mut scratch = Sizes::exact(partitions, &ImpliedTags::default(), thresholds).scratch.unwrap();
            for value in [(1, 0), (3, 100), (700, 1)].into_iter().flat_map(|(len, bytes)| values(len, bytes))
            {
                let record = record(value);
                let (bound, exact) = (
                    size(Sizes::bounded(partitions, &ImpliedTags::default()), &record),
                    scratch.measure(&record).unwrap(),
                );
                let is_string = matches!(record.value, Content::Plain(Value::String(_)));
                assert!(exact <= bound && is_string == (exact == bound), "{exact} and {bound}: {record:?}");
            }
        }
    }

    #[test]
    fn the_fullest_node_decides() {
        let node = |id: &str| vec![NodeId(id.to_owned())];
        let partitions = vec![(node("a"), 100), (node("b"), 600)];
        let room = Room {
            maxmemory: 2000,
            is_evicting: false,
            is_limit_new: false,
            thresholds: Thresholds::default(),
            partitions,
            ceilings: Rooms::new(),
        };
        let sizes = |bytes: [u64; 2]| Sizes {
            bytes: bytes.into(),
            ..Sizes::bounded(PartitionCount::new(16).unwrap(), &ImpliedTags::default())
        };
        assert!(room.is_ample(&sizes([0, 1100])) && !room.is_ample(&sizes([0, 1300])));
        let room = Room { ceilings: [(NodeId("b".to_owned()), 700)].into(), ..room };
        assert_eq!(room.fullest(&sizes([800, 101])).unwrap().0.0, "b");
        assert!(
            room.is_ample(&sizes([1200, 1]))
                && !room.is_ample(&sizes([1300, 1]))
                && !room.is_ample(&sizes([0, 100]))
        );
        assert!(Room { maxmemory: 0, ..room }.is_ample(&sizes([1 << 40, 0])));
    }
}
