//! Replays the logs in `recorded/`, which runs of earlier versions have committed at the feature levels of their time.
//!
//! The simulator no longer forms clusters at all those levels, but stored logs still hold their entries. Each entry must
//! have the digest and the replies for ever that it had when it was recorded. So never record a file again.
//!
//! `RECORD=FILE SEED=n cargo test -p ringfort-sim -- --exact seeds` adds a run. A file is compressed with gzip:
//!
//! | part | content |
//! | --- | --- |
//! | head | length (4 bytes) and JSON of the first cluster map |
//! | each log | group id (2), number of entries (4), the entries from index 1 on |
//! | each entry | length (4) and bytes, the digest after it (8), a hash of its replies (8) |

use crate::distributed::logs::splits::{restore, snapshot};
use crate::world::World;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use ringfort_cluster::meta::MetaMachine;
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_engine::shard::raft::ENTRY_CHANGE;
use ringfort_engine::shard::{Group, Machine};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::level;
use ringfort_wire::frame::{Reader, put_bytes};
use ringfort_wire::request::Status;
use ringfort_wire::{ClusterMap, GroupId};
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;
use twox_hash::XxHash3_64;

/// Entries between two snapshots, for the replica that restarts from them.
const SNAPSHOT_EVERY: u64 = 29;

/// What applying an entry has led to.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    digest: u64,
    replies_hash: u64,
}

/// Collects the committed entries of a run, for the groups with which its cluster has formed.
#[derive(Debug)]
pub(crate) struct Recorder {
    first_map: ClusterMap,
    logs: OrderedMap<GroupId, Vec<Vec<u8>>>,
}

impl Recorder {
    pub(crate) fn new(first_map: ClusterMap) -> Self {
        Self { first_map, logs: OrderedMap::new() }
    }

    /// Takes note that `group` has committed the entry at `index`.
    pub(crate) fn follow(&mut self, group: &Group, index: u64) {
        // A later incarnation starts from a state that its log does not show.
        if self.first_map.group(group.id()).is_none_or(|first| first.incarnation != group.incarnation()) {
            return;
        }
        let log = self.logs.entry(group.id()).or_default();
        if index == log.len() as u64 + 1 {
            let entry = group.raft().entry(index).unwrap();
            log.push(if entry.kind == ENTRY_CHANGE { Vec::new() } else { entry.data.to_vec() });
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, &self.first_map.to_json());
        for (&group, log) in &self.logs {
            let mut machine = first_state(&self.first_map, group);
            let mut entries = Vec::new();
            let mut count = 0_u32;
            for (index, entry) in (1..).zip(log) {
                let outcome = apply(&mut machine, index, entry);
                // The rules of a draft may still change.
                if machine.level() > level::NEWEST_FINAL {
                    break;
                }
                put_bytes(&mut entries, entry);
                entries.extend(outcome.digest.to_le_bytes());
                entries.extend(outcome.replies_hash.to_le_bytes());
                count += 1;
            }
            out.extend(group.0.to_le_bytes());
            out.extend(count.to_le_bytes());
            out.extend(entries);
        }
        out
    }
}

fn first_state(map: &ClusterMap, group: GroupId) -> Machine {
    let Some(partition) = group.partition() else {
        return Machine::Meta(Box::new(MetaMachine::of(map.clone())));
    };
    let (first, last) = map.partitions.slots(partition);
    Machine::Partition(Box::new(PartitionMachine::new(first.0, last.0).with_implied_tags(map.implied_tags())))
}

fn apply(machine: &mut Machine, index: u64, entry: &[u8]) -> Outcome {
    let mut replies_hash = 0;
    let answer = |_, status: Status<'_>| {
        if let Status::Done(reply) | Status::Refused(reply) = status {
            replies_hash = XxHash3_64::oneshot_with_seed(replies_hash, reply);
        }
    };
    let digest = match machine {
        Machine::Partition(partition) => {
            partition.apply(index, entry, answer).unwrap();
            partition.digest()
        }
        Machine::Meta(meta) => {
            meta.apply(entry, answer).unwrap();
            meta.digest()
        }
    };
    Outcome { digest, replies_hash }
}

fn restart_from_snapshot(machine: &mut Machine) {
    match machine {
        Machine::Partition(partition) => {
            let state = snapshot(partition);
            **partition = restore(partition, &state);
        }
        Machine::Meta(meta) => {
            let mut state = Vec::new();
            meta.snapshot_begin();
            meta.snapshot_next(&mut state);
            **meta = MetaMachine::restore(&state).unwrap();
        }
    }
}

/// Replays a file's logs on two replicas, of which one often restarts from a snapshot. Returns the levels of the partitions' states.
fn replay(file: &Path) -> OrderedSet<u16> {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(file).unwrap()).read_to_end(&mut bytes).unwrap();
    let mut reader = Reader::new(&bytes, "recorded run");
    let map = ClusterMap::from_json(reader.bytes().unwrap()).unwrap();
    let name = file.display();
    let mut levels = OrderedSet::new();
    while !reader.is_empty() {
        let group = GroupId(reader.u16().unwrap());
        let mut steady = first_state(&map, group);
        let mut restarting = first_state(&map, group);
        for index in 1..=u64::from(reader.u32().unwrap()) {
            let entry = reader.bytes().unwrap();
            let recorded = Outcome { digest: reader.u64().unwrap(), replies_hash: reader.u64().unwrap() };
            let outcome = apply(&mut steady, index, entry);
            let level = steady.level();
            assert_eq!(outcome, recorded, "{name}: entry {index} of {group}, at level {level}");
            let outcome = apply(&mut restarting, index, entry);
            assert_eq!(
                outcome, recorded,
                "{name}: entry {index} of {group}, at level {level}, after a snapshot"
            );
            if index.is_multiple_of(SNAPSHOT_EVERY) {
                restart_from_snapshot(&mut restarting);
            }
            if group != GroupId::META && !entry.is_empty() {
                levels.insert(level);
            }
        }
    }
    levels
}

#[test]
fn logs_of_every_level_replay_to_their_digests() {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded")).unwrap();
    let levels: OrderedSet<u16> = files.flat_map(|file| replay(&file.unwrap().path())).collect();
    for level in level::FIRST..level::NEWEST {
        assert!(levels.contains(&level), "no recorded run has entries of level {level}");
    }
}

/// Runs one seed, and writes its logs to `file`, which must not exist yet.
pub(crate) fn record(seed: u64, file: &Path) {
    let recorder = World::new(crate::options_of(seed), false).run_recorded().unwrap();
    let mut encoder = GzEncoder::new(File::create_new(file).unwrap(), Compression::best());
    encoder.write_all(&recorder.encode()).unwrap();
    encoder.finish().unwrap();
}
