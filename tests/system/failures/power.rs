//! Loss of power, on real processes and files.
//!
//! Each node keeps a journal of every operation on its data folder ([`ringfort::failpoint::note`]). From the journals,
//! the test builds the folders that a power loss at a given moment could leave: all that was synced by then, and either
//! none or half of what was not. It then starts nodes on these folders, as if the machine had rebooted.

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options};
use crate::support::wait::eventually;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::{OrderedMap, OrderedSet};
use std::fs;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Number of keys, which are spread over the partitions.
const KEYS: usize = 40;
/// Number of times that each key is written. With `buffered` durability, the log is synced once or twice meanwhile.
const ROUNDS: usize = 40;
/// Number of moments at which each test simulates a power loss.
const MOMENTS: usize = 2;
/// Number of candidates from which each of those moments is chosen.
const CANDIDATES: usize = 20;
/// Limits so small that new segments are started and partitions are compacted during the writes.
const LIMITS: &str = "limit.segment_bytes=32768\nlimit.compact_bytes_min=8192\n";
const JOURNAL: &str = "limit.journal=1\n";
/// The prefix of each value. It is followed by the key's number (4 digits), the round (6 digits) and padding.
const VALUE: &[u8] = b"power-";
const VALUE_BYTES: usize = 100;

/// What happens to file contents and directory entries that were not synced.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Unsynced {
    Lost,
    /// The directory entries survive, and half of the unsynced bytes.
    Half,
    /// Everything survives, as when only the process dies.
    Kept,
}

/// A file's current content, and its content as of the last finished sync.
#[derive(Debug, Default, Clone)]
struct File {
    data: Vec<u8>,
    durable: Vec<u8>,
}

/// The data folder of a node, rebuilt from its journal.
#[derive(Debug, Default, Clone)]
struct Disk {
    files: Vec<File>,
    names: OrderedMap<PathBuf, usize>,
    durable: OrderedMap<PathBuf, usize>,
    /// Syncs that have started but not finished, by their number in the journal.
    syncs: OrderedMap<String, Sync>,
}

/// What a sync makes durable when it finishes: the state of the file or folder when the sync started.
#[derive(Debug, Clone)]
enum Sync {
    File(usize, Vec<u8>),
    Folder(OrderedMap<PathBuf, usize>),
}

fn bytes_of(hex: &str) -> Vec<u8> {
    let digit = |d: u8| char::from(d).to_digit(16).expect("hexadecimal") as u8;
    hex.as_bytes().chunks(2).map(|pair| 16 * digit(pair[0]) + digit(pair[1])).collect()
}

impl Disk {
    /// Applies the journal's operations up to the time `until_us`.
    fn follow<'a>(&mut self, journal: &mut Peekable<impl Iterator<Item = &'a str>>, until_us: u64) {
        let is_due = |line: &&str| {
            let at_us = line.split(' ').next().and_then(|word| word.parse::<u64>().ok());
            at_us.expect("a time") <= until_us
        };
        while let Some(line) = journal.next_if(is_due) {
            self.apply(&line.split(' ').skip(1).collect::<Vec<_>>());
        }
    }

    fn apply(&mut self, words: &[&str]) {
        let path = PathBuf::from(words[1]);
        match words[0] {
            "create" => {
                self.files.push(File::default());
                self.names.insert(path, self.files.len() - 1);
            }
            "write" => {
                let offset = words[2].parse().expect("an offset");
                let data = &mut self.file(&path).data;
                data.truncate(offset);
                data.extend(bytes_of(words.get(3).copied().unwrap_or_default()));
            }
            "cut" => self.file(&path).data.truncate(words[2].parse().expect("a length")),
            "rename" => {
                let file = self.names.remove(&path).expect("the file is there");
                self.names.insert(words[2].into(), file);
            }
            "remove" => drop(self.names.remove(&path)),
            "sync" => {
                let file = self.names[&path];
                let begin = Sync::File(file, self.files[file].data.clone());
                self.syncs.insert(words[2].to_owned(), begin);
            }
            "sync-folder" => {
                let begin = Sync::Folder(in_folder(&self.names, &path));
                self.syncs.insert(words[2].to_owned(), begin);
            }
            "synced" | "synced-folder" => match self.syncs.remove(words[2]).expect("its begin") {
                Sync::File(file, data) => self.files[file].durable = data,
                Sync::Folder(names) => {
                    self.durable.retain(|name, _| name.parent() != Some(&path));
                    self.durable.extend(names);
                }
            },
            other => panic!("an unknown operation: {other}"),
        }
    }

    fn file(&mut self, path: &Path) -> &mut File {
        &mut self.files[self.names[path]]
    }

    /// Returns the paths and contents of the files after a power loss.
    fn after(&self, unsynced: Unsynced) -> impl Iterator<Item = (&PathBuf, &[u8])> {
        let names = if unsynced == Unsynced::Lost { &self.durable } else { &self.names };
        names.iter().map(move |(name, file)| {
            let File { data, durable, .. } = &self.files[*file];
            let left = match unsynced {
                Unsynced::Kept => data,
                Unsynced::Half if data.starts_with(durable) => &data[..(durable.len() + data.len()) / 2],
                Unsynced::Half | Unsynced::Lost => durable,
            };
            (name, left)
        })
    }

    /// Writes the files that survive a power loss into the folder `to`. `from` is the original data folder.
    fn write(&self, from: &Path, to: &Path, unsynced: Unsynced) {
        let folders: OrderedSet<_> =
            self.names.keys().chain(self.durable.keys()).flat_map(|path| path.parent()).collect();
        let inner = |path: &Path| to.join(path.strip_prefix(from).expect("all is in the data folder"));
        folders.into_iter().for_each(|folder| fs::create_dir_all(inner(folder)).expect("a folder is made"));
        for (name, data) in self.after(unsynced) {
            fs::write(inner(name), data).expect("a file is written");
        }
    }

    /// Returns, for each key, the last round whose value is in a synced file.
    fn durable_rounds(&self) -> OrderedMap<usize, usize> {
        let mut rounds: OrderedMap<usize, usize> = OrderedMap::new();
        // A snapshot is synced before it is renamed, and a start removes one that still has its temporary name.
        let is_final = |name: &Path| name.extension().is_none_or(|extension| extension != "tmp");
        for (_, data) in self.after(Unsynced::Lost).filter(|(name, _)| is_final(name)) {
            let values = data.windows(VALUE.len() + 10).filter(|window| window.starts_with(VALUE));
            for value in values {
                let number = |range: std::ops::Range<usize>| {
                    std::str::from_utf8(&value[range]).ok().and_then(|digits| digits.parse().ok())
                };
                if let (Some(key), Some(round)) = (number(6..10), number(10..16)) {
                    let last = rounds.entry(key).or_default();
                    *last = round.max(*last);
                }
            }
        }
        rounds
    }
}

fn in_folder(names: &OrderedMap<PathBuf, usize>, folder: &Path) -> OrderedMap<PathBuf, usize> {
    names.iter().filter(|(name, _)| name.parent() == Some(folder)).map(|(n, f)| (n.clone(), *f)).collect()
}

/// The complete lines of the journal of the stopped node `n`.
fn journal(cluster: &Cluster, n: usize) -> String {
    let path = cluster.control_path(n).with_added_extension("journal");
    let journal = fs::read_to_string(path).expect("the node kept a journal");
    journal[..=journal.rfind('\n').expect("a line")].to_owned()
}

/// Leaves in the data folder of the killed node `n` only what it had synced, as if its machine had rebooted.
pub(super) fn lose_power_now(cluster: &Cluster, n: usize) {
    let (mut disk, folder) = (Disk::default(), cluster.node_folder(n));
    disk.follow(&mut journal(cluster, n).lines().peekable(), u64::MAX);
    fs::remove_dir_all(&folder).expect("the folder is removed");
    disk.write(&folder, &folder, Unsynced::Lost);
    fs::write(folder.join("boot"), "another boot").expect("the file is written");
}

/// An acknowledged write, with its time in µs since boot. Rounds count from 1.
struct Acknowledged {
    at_us: u64,
    key: usize,
    round: usize,
}

fn value(key: usize, round: usize) -> String {
    let tail = VALUE_BYTES - VALUE.len() - 10;
    format!("{}{key:04}{round:06}{:tail$}", String::from_utf8_lossy(VALUE), "").replace(' ', ".")
}

fn write_some(cluster: &Cluster) -> Vec<Acknowledged> {
    let mut client = cluster.client();
    let mut acknowledged = Vec::new();
    for round in 1..=ROUNDS {
        for key in 0..KEYS {
            assert_eq!(client.call(&format!("SET key:{key} {}", value(key, round))), "+OK\r\n");
            acknowledged.push(Acknowledged { at_us: SystemClock.now().boot_us, key, round });
        }
    }
    acknowledged
}

/// Reads a key and returns the round that wrote its value, or 0 if the key does not exist.
fn round_of(client: &mut Client, key: usize) -> Result<usize, String> {
    let reply = client.try_call(&format!("GET key:{key}")).map_err(|error| error.to_string())?;
    match reply.split_once("\r\n") {
        Some(("$-1", _)) => Ok(0),
        Some(("$100", value)) => Ok(value[10..16].parse().expect("a number")),
        _ => Err(reply),
    }
}

/// A moment at which the power is lost. It is always the time of an acknowledgement.
struct Moment<'a> {
    at_us: u64,
    /// The state of each node's data folder at this moment.
    disks: Vec<Disk>,
    /// The writes that were acknowledged up to this moment, in order.
    acknowledged: &'a [Acknowledged],
    /// The last round of each key that is durable on any node.
    durable: OrderedMap<usize, usize>,
}

impl<'a> Moment<'a> {
    fn new(disks: &[Disk], writes: &'a [Acknowledged]) -> Self {
        let (disks, at_us) = (disks.to_vec(), writes.last().expect("a write").at_us);
        let mut durable: OrderedMap<usize, usize> = OrderedMap::new();
        for (key, round) in disks.iter().flat_map(Disk::durable_rounds) {
            let last = durable.entry(key).or_default();
            *last = round.max(*last);
        }
        Self { at_us, disks, acknowledged: writes, durable }
    }

    /// Returns the number of acknowledged writes that are not durable on any node.
    fn exposed(&self) -> usize {
        self.newer_than(&self.durable).len()
    }

    /// Returns the acknowledged writes, in order, that are newer than the given round of their key.
    fn newer_than(&self, rounds: &OrderedMap<usize, usize>) -> Vec<&'a Acknowledged> {
        let round = |write: &Acknowledged| rounds.get(&write.key).copied().unwrap_or(0);
        self.acknowledged.iter().filter(|write| round(write) < write.round).collect()
    }
}

/// The record of a cluster's run, from which power losses are simulated.
struct Past {
    /// The original data folder of each node.
    folders: Vec<PathBuf>,
    journals: Vec<String>,
    acknowledged: Vec<Acknowledged>,
}

/// Starts a cluster, writes for a while, and kills all nodes.
fn live(durability: &'static str) -> (Cluster, Past) {
    let mut cluster = Cluster::prepare(Options { durability, failpoints: true, ..Options::default() });
    let control = format!("{LIMITS}{JOURNAL}");
    (0..3).for_each(|n| fs::write(cluster.control_path(n), &control).expect("the file is written"));
    cluster.start_all();
    cluster.wait_until_whole();
    let acknowledged = write_some(&cluster);
    cluster.kill_all();
    let journals = (0..3).map(|n| journal(&cluster, n)).collect();
    (0..3).for_each(|n| fs::write(cluster.control_path(n), LIMITS).expect("the file is written"));
    let folders = (0..3).map(|n| cluster.node_folder(n)).collect();
    (cluster, Past { folders, journals, acknowledged })
}

impl Past {
    /// Splits the run into `MOMENTS` periods and returns, for each, the candidate moment with the most writes that are
    /// not durable.
    fn worst_moments(&self) -> Vec<Moment<'_>> {
        let mut journals: Vec<_> = self.journals.iter().map(|journal| journal.lines().peekable()).collect();
        let mut disks = vec![Disk::default(); journals.len()];
        let mut moment = |end: usize| {
            let writes = &self.acknowledged[..end];
            for (disk, journal) in disks.iter_mut().zip(&mut journals) {
                disk.follow(journal, writes.last().expect("a write").at_us);
            }
            Moment::new(&disks, writes)
        };
        let ends = |i: usize| (self.acknowledged.len() * (i + 1)) / (MOMENTS * CANDIDATES);
        let worst = |i: usize| {
            let candidates = (i * CANDIDATES..(i + 1) * CANDIDATES).map(|i| moment(ends(i)));
            candidates.max_by_key(Moment::exposed).expect("a moment")
        };
        (0..MOMENTS).map(worst).collect()
    }

    /// Starts the nodes on the folders that a power loss at `moment` leaves, with one `unsynced` mode per node. Returns
    /// the round of each key that can then be read.
    fn lose_power(
        &self,
        cluster: &mut Cluster,
        moment: &Moment<'_>,
        unsynced: [Unsynced; 3],
    ) -> OrderedMap<usize, usize> {
        cluster.data = cluster.folder.0.join(format!("at-{}", moment.at_us));
        for (n, unsynced) in unsynced.into_iter().enumerate() {
            moment.disks[n].write(&self.folders[n], &cluster.node_folder(n), unsynced);
            if unsynced != Unsynced::Kept {
                fs::write(cluster.node_folder(n).join("boot"), "another boot").expect("written");
            }
            cluster.start_node(n);
        }
        cluster.wait_until_serving();
        rounds(cluster, moment)
    }
}

/// Reads all keys that were written before `moment`, and returns the round of each value.
fn rounds(cluster: &Cluster, moment: &Moment<'_>) -> OrderedMap<usize, usize> {
    let mut client = cluster.client();
    let mut read = |key| eventually("a reply", Duration::from_secs(20), || round_of(&mut client, key));
    let keys: OrderedSet<usize> = moment.acknowledged.iter().map(|write| write.key).collect();
    keys.into_iter().map(|key| (key, read(key))).collect()
}

/// Ends a trial: asserts that the replicas agree, and that their data survives a kill of all nodes.
fn finish(cluster: &mut Cluster, moment: &Moment<'_>, found: &OrderedMap<usize, usize>) {
    cluster.wait_until_whole();
    cluster.wait_until_equal();
    cluster.wait_until_digests_are_equal();
    cluster.kill_all();
    (0..3).for_each(|n| cluster.start_node(n));
    cluster.wait_until_serving();
    assert_eq!(rounds(cluster, moment), *found, "after a kill of all");
    cluster.kill_all();
}

#[test]
fn with_fsync_a_loss_of_power_everywhere_loses_nothing() {
    let (mut cluster, past) = live("fsync");
    for (i, moment) in past.worst_moments().iter().enumerate() {
        assert_eq!(moment.exposed(), 0, "an acknowledged write was on no disk");
        let unsynced = if i == 1 { Unsynced::Half } else { Unsynced::Lost };
        let found = past.lose_power(&mut cluster, moment, [unsynced; 3]);
        assert_eq!(moment.newer_than(&found).len(), 0, "{unsynced:?}: {found:?}");
        finish(&mut cluster, moment, &found);
    }
}

/// With `buffered`, each loss of power has replicas seeded again, so a short run tries only one.
fn moments_with_buffered() -> usize {
    if ringfort_testing::is_long_run() { MOMENTS } else { 1 }
}

/// This test requires that some write is lost, which shows that the other tests of this file can fail.
#[test]
fn with_buffered_a_loss_of_power_everywhere_loses_what_no_disk_held_and_says_so() {
    let (mut cluster, past) = live("buffered");
    let mut lost_in_all = 0;
    for (i, moment) in past.worst_moments().iter().enumerate().take(moments_with_buffered()) {
        let unsynced = if i == 1 { Unsynced::Half } else { Unsynced::Lost };
        let found = past.lose_power(&mut cluster, moment, [unsynced; 3]);
        for (key, round) in &moment.durable {
            assert!(round <= &found[key], "key:{key} was durable somewhere: {} of {round}", found[key]);
        }
        let lost = moment.newer_than(&found);
        let oldest_ms = lost.first().map_or(0, |write| (moment.at_us - write.at_us) / 1000);
        println!("{unsynced:?}: {} acknowledged writes lost, of the last {oldest_ms} ms", lost.len());
        lost_in_all += lost.len();
        for n in 0..3 {
            let said =
                "the machine stopped unplanned: up to a second of acknowledged writes may be missing here";
            assert!(cluster.node(n).output().contains(said), "{}", cluster.node(n).output());
        }
        let status = cluster.status();
        let recoveries = status["recoveries"].as_array().expect("the recoveries");
        assert_eq!(recoveries.len(), 16, "{status}");
        assert!(recoveries.iter().all(|r| r["suspects"] == 3 && r["incarnation"] == 2), "{status}");
        finish(&mut cluster, moment, &found);
    }
    assert!(0 < lost_in_all, "no moment was found at which something is lost");
}

#[test]
fn with_buffered_a_loss_of_power_at_one_machine_loses_nothing() {
    let (mut cluster, past) = live("buffered");
    for (i, moment) in past.worst_moments().iter().enumerate().take(moments_with_buffered()) {
        assert!(0 < moment.exposed(), "all was on a disk");
        let mut unsynced = [Unsynced::Kept; 3];
        unsynced[i % 3] = Unsynced::Lost;
        // On the other two machines, only the process dies.
        let found = past.lose_power(&mut cluster, moment, unsynced);
        assert_eq!(moment.newer_than(&found).len(), 0, "n{}: {found:?}", i % 3 + 1);
        finish(&mut cluster, moment, &found);
    }
}
