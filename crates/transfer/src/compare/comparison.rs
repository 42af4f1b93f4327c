//! Scans both sides, reads each key on both, and looks again at the keys that differ.

use std::num::NonZeroU32;
use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_store::DATABASES;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::output::counted;
use ringfort_toolkit::terminal::progress::{Progress, Total};

use super::digest::Summary;
use super::finding::Finding;
use super::location::{Location, locate};
use super::recheck::{Look, Recheck, Verdict};
use super::scan::Scan;
use super::side::{Request, Side, text_bytes};
use super::value::{Detail, Lacks, Reader};
use crate::import::uptime;

/// Keys that are read together.
const BATCH_KEYS: u32 = 512;
/// The scan stops for another look when the keys that have differed take this much memory.
const SUSPECT_BYTES_MAX: usize = 32 << 20;
/// The memory for one such key without its name, and for each bucket in which it differs.
const SUSPECT_BYTES: usize = 512;
const BUCKET_BYTES: usize = 48;
/// Values of changing elements that are remembered for each side.
const VALUES_MAX: usize = 1 << 18;
/// The pause between two looks doubles from the first time to the second while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How many times its length the wait can last while one side is seen to catch up.
const WAITS_MAX: u32 = 20;

/// A database of the other side, and the cluster's database that should equal it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Databases {
    pub(crate) other: u64,
    pub(crate) cluster: u64,
}

/// A key of both sides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) databases: Databases,
    pub(crate) name: Vec<u8>,
}

/// What is compared, and how fast.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Options {
    /// About how many keys of each side are looked at; `None` for all.
    pub(crate) sample: Option<u64>,
    /// Most keys per second.
    pub(crate) rate: Option<NonZeroU32>,
    /// How long a write may take from one side to the other. With 0, the second look decides.
    pub(crate) wait: Duration,
    /// Whether the cluster may have keys that the other side lacks.
    pub(crate) allows_extra: bool,
    /// Whether the cluster may lack keys that it cannot hold.
    pub(crate) skips_unsupported: bool,
    /// Whether the cluster may lack keys that several servers of a pool have.
    pub(crate) drops_duplicates: bool,
    /// After this many reads, a key counts as too large to be checked.
    pub(crate) reads_max: Option<usize>,
    pub(crate) detail: Detail,
}

/// The cluster and another side.
pub(crate) struct Comparison<'a> {
    /// The other side and the cluster, at [`OTHER`] and [`CLUSTER`].
    pub(crate) sides: [Side<'a>; 2],
    pub(crate) options: Options,
    /// How many keys of the other side have been read on both.
    pub(crate) compared: u64,
    /// How many keys were left out, because the cluster cannot hold them.
    pub(crate) skipped: u64,
    /// How many keys were left out, because several servers of a pool have them.
    pub(crate) dropped: u64,
    lacks: [Lacks; 2],
    /// The bytes of all replies so far.
    bytes: u64,
    /// The uptime until which the keys so far have used up the rate.
    paced_until: Duration,
}

pub(crate) const OTHER: usize = 0;
pub(crate) const CLUSTER: usize = 1;

impl Databases {
    fn on(self, side: usize) -> u64 {
        if side == OTHER { self.other } else { self.cluster }
    }
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(other: Side<'a>, cluster: Side<'a>, options: Options) -> Self {
        Self {
            sides: [other, cluster],
            options,
            compared: 0,
            skipped: 0,
            dropped: 0,
            lacks: Default::default(),
            bytes: 0,
            paced_until: Duration::ZERO,
        }
    }

    /// Compares these databases, and passes each key that is not equal to `report`.
    ///
    /// # Errors
    /// A side fails for long, or refuses to list its keys.
    pub(crate) fn run(
        &mut self,
        databases: &[Databases],
        progress: Option<&Progress>,
        report: &mut dyn FnMut(Key, Verdict),
    ) -> anyhow::Result<()> {
        let mut suspects = Vec::new();
        self.scan(databases, progress, &mut suspects, &mut |this, keys| {
            this.recheck(std::mem::take(keys), report)
        })?;
        progress.inspect(|progress| progress.phase("looking again", Total::Unknown));
        progress.inspect(|progress| {
            progress.detail(counted(suspects.len() as u64, "key", "keys"), Default::default())
        });
        self.recheck(suspects, report)
    }

    /// Adds the keys that differ at the first look to `suspects`. When they take too much memory, `make_room` must empty that.
    ///
    /// # Errors
    /// See [`Comparison::run`]. Also if `make_room` fails.
    pub(crate) fn scan(
        &mut self,
        databases: &[Databases],
        progress: Option<&Progress>,
        suspects: &mut Vec<Key>,
        make_room: &mut impl FnMut(&mut Self, &mut Vec<Key>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut suspect_bytes = 0;
        let phases = [(OTHER, "comparing"), (CLUSTER, "looking for extra keys")];
        for (side, phase) in phases.into_iter().take(if self.options.allows_extra { 1 } else { 2 }) {
            let counts = databases.iter().map(|pair| self.sides[side].count(pair.on(side)));
            let counts = counts.collect::<anyhow::Result<Vec<_>>>()?;
            let total = counts.iter().copied().fold(0, u64::saturating_add);
            let sample = self.options.sample.filter(|sample| *sample < total);
            progress.inspect(|progress| progress.phase(phase, Total::Keys(sample.unwrap_or(total))));
            for (&databases, count) in databases.iter().zip(counts) {
                let share = sample.map(|sample| sample.saturating_mul(count).div_ceil(total));
                let mut scan = Scan::new(&self.sides[side], databases.on(side), share);
                let batch_keys = self.batch_keys();
                while let Some(names) = scan.next(&mut self.sides[side], batch_keys.into())? {
                    let (len, bytes_before) = (names.len() as u64, self.bytes);
                    let keys = names.into_iter().map(|name| Key { databases, name }).collect();
                    for (key, buckets) in self.first_look(side, keys)? {
                        suspect_bytes += SUSPECT_BYTES + key.name.len() + buckets * BUCKET_BYTES;
                        suspects.push(key);
                    }
                    progress.inspect(|progress| progress.add(len, self.bytes - bytes_before));
                    if suspect_bytes > SUSPECT_BYTES_MAX {
                        make_room(self, suspects)?;
                        suspect_bytes = 0;
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads keys of one database once on both sides.
    ///
    /// # Errors
    /// A side fails for long, or its deadline passes.
    pub(crate) fn look(&mut self, keys: &[&Key]) -> anyhow::Result<Vec<Finding>> {
        let summaries = self.read_both(keys)?;
        let now_ms = SystemClock.now().wall_ms as i64;
        // PEXPIRETIME and absolute expiries in the stream both came with Redis 7.0.
        let is_old = self.lacks[OTHER].pexpiretime;
        Ok(summaries.iter().map(|(other, cluster)| Finding::of(other, cluster, now_ms, is_old)).collect())
    }

    /// Looks at `keys` until each has a verdict, and passes those that are not equal to `report`.
    ///
    /// # Errors
    /// A side fails for long.
    pub(crate) fn recheck(
        &mut self,
        keys: Vec<Key>,
        report: &mut dyn FnMut(Key, Verdict),
    ) -> anyhow::Result<()> {
        let mut open: Vec<_> = keys.into_iter().map(|key| (key, Recheck::default())).collect();
        let (started, wait) = (uptime(), self.options.wait);
        let (mut due, mut interval) = (started + wait, Duration::ZERO);
        while !open.is_empty() {
            pause(interval);
            interval = (2 * interval).clamp(PAUSE_MIN, PAUSE_MAX);
            let values_max = VALUES_MAX / open.len();
            let (mut verdicts, batch_keys) = (Vec::new(), self.batch_keys() as usize);
            let by_database = open.chunk_by_mut(|one, next| one.0.databases == next.0.databases);
            for batch in by_database.flat_map(|keys| keys.chunks_mut(batch_keys)) {
                // The time before the reads keeps a server's stall from counting as time in which a difference has lasted.
                let now = uptime();
                let summaries = self.read_both(&batch.iter().map(|(key, _)| key).collect::<Vec<_>>())?;
                for ((key, recheck), (other, cluster)) in batch.iter_mut().zip(summaries) {
                    let changes = recheck.changes;
                    let verdict = match self.is_allowed(key, &other, &cluster) {
                        true => Some(Verdict::Equal),
                        false => recheck.look(&other, &cluster, Look { now, wait, due, values_max }),
                    };
                    if recheck.changes != changes {
                        interval = PAUSE_MIN;
                    }
                    // While keys become equal, a side is catching up, and the writes of the others may still come.
                    if verdict == Some(Verdict::Equal) {
                        due = (now + wait).min(started + WAITS_MAX * wait);
                    }
                    verdicts.push(verdict);
                }
            }
            for ((key, recheck), verdict) in std::mem::take(&mut open).into_iter().zip(verdicts) {
                match verdict {
                    None => open.push((key, recheck)),
                    Some(Verdict::Equal) => {}
                    Some(verdict) => report(key, verdict),
                }
            }
        }
        Ok(())
    }

    /// Of the keys that a scan of `side` has found, returns those that differ, each with its number of different buckets.
    fn first_look(&mut self, side: usize, mut keys: Vec<Key>) -> anyhow::Result<Vec<(Key, usize)>> {
        if side == OTHER {
            self.compared += keys.len() as u64;
        } else {
            // The first scan has covered the keys that the other side has too.
            let mut types = self.read(OTHER, &keys.iter().collect::<Vec<_>>(), Detail::Type)?.into_iter();
            keys.retain(|_| types.next().is_some_and(|summary| summary.kind.is_none()));
        }
        let summaries = self.read_both(&keys.iter().collect::<Vec<_>>())?;
        let suspect = |(key, (other, cluster)): (Key, (Summary, Summary))| {
            let differs = !other.equals(&cluster) && !self.is_allowed(&key, &other, &cluster);
            differs.then(|| (key, other.minus(&cluster).0.len()))
        };
        Ok(keys.into_iter().zip(summaries).filter_map(suspect).collect())
    }

    /// Whether the options allow that one side lacks the key.
    fn is_allowed(&mut self, key: &Key, other: &Summary, cluster: &Summary) -> bool {
        let is_unsupported = other.is_unsupported || key.databases.cluster >= DATABASES.into();
        let is_skipped = self.options.skips_unsupported && is_unsupported;
        self.skipped += u64::from(is_skipped);
        let is_absent = cluster.kind.is_none() && cluster.failure.is_none();
        let is_dropped = self.options.drops_duplicates
            && other.duplicates.is_some()
            && (is_absent || self.options.allows_extra);
        self.dropped += u64::from(is_dropped);
        is_skipped
            || is_dropped
            || self.options.allows_extra
                && other.kind.is_none()
                && other.failure.is_none()
                && cluster.kind.is_some()
    }

    fn read_both(&mut self, keys: &[&Key]) -> anyhow::Result<Vec<(Summary, Summary)>> {
        let mut other = self.read(OTHER, keys, self.options.detail)?;
        let cluster = self.read(CLUSTER, keys, self.options.detail)?;
        let is_exact = self.sides.iter().all(Side::is_ringfort);
        other.iter_mut().for_each(|summary| summary.doubles.is_exact = is_exact);
        Ok(other.into_iter().zip(cluster).collect())
    }

    /// Reads keys of one database on one side, with one command for each key in each round.
    fn read(&mut self, side: usize, keys: &[&Key], detail: Detail) -> anyhow::Result<Vec<Summary>> {
        let Some(database) = keys.first().map(|key| key.databases.on(side)) else { return Ok(Vec::new()) };
        if side == OTHER {
            self.pace(keys.len());
        }
        let (side, lacks) = (&mut self.sides[side], &mut self.lacks[side]);
        let locations = locate(side, database, &keys.iter().map(|key| &key.name[..]).collect::<Vec<_>>())?;
        let may_miss = side.may_be_proxy();
        let mut readers: Vec<_> = keys.iter().map(|key| Reader::new(&key.name, detail, may_miss)).collect();
        let mut unfinished: Vec<usize> =
            (0..keys.len()).filter(|at| locations[*at].duplicates.is_none()).collect();
        let mut reads = 0..self.options.reads_max.unwrap_or(usize::MAX);
        while !unfinished.is_empty() && reads.next().is_some() {
            let request =
                |at: usize| readers[at].command(|words| (at, Request::new(locations[at].slot, words)));
            let (asked, requests): (Vec<_>, Vec<_>) = unfinished.drain(..).filter_map(request).unzip();
            side.read(database, &requests, &mut |at, reply| {
                self.bytes += text_bytes(&reply) as u64;
                readers[asked[at]].handle_reply(&reply, lacks, SystemClock.now().wall_ms as i64);
                unfinished.push(asked[at]);
            })?;
        }
        unfinished.into_iter().for_each(|at| readers[at].fail("it is too large for a sample"));
        let summary = |(Reader { summary, .. }, Location { duplicates, .. })| match duplicates {
            Some(servers) => Summary::of_duplicate(servers),
            None => Summary {
                failure: summary.failure.as_ref().map(|why| format!("{}: {why}", side.name)),
                ..summary
            },
        };
        Ok(readers.into_iter().zip(locations).map(summary).collect())
    }

    /// Waits until the rate allows `keys` more.
    fn pace(&mut self, keys: usize) {
        if let Some(rate) = self.options.rate {
            pause(self.paced_until.saturating_sub(uptime()));
            self.paced_until = uptime() + Duration::from_secs(keys as u64) / rate.get();
        }
    }

    /// Under a rate limit, a batch has the keys of a tenth of a second.
    fn batch_keys(&self) -> u32 {
        self.options.rate.map_or(BATCH_KEYS, |rate| rate.get().div_ceil(10).min(BATCH_KEYS))
    }
}
