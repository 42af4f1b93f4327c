//! Merges random histories of transactions, plain writes and expiries, with restarts of the feed and a cut.
//!
//! Some of the transactions are batches of two homes, which share their holds.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_testing::Rng;

use super::*;

/// Few partitions and keys, so that transactions meet. Key k is in partition k mod `USED`.
const USED: u16 = 4;
const KEYS: u64 = 16;

/// Each write is `set key version attempt`, with attempt 0 outside of a part.
#[derive(Default)]
struct History {
    /// The units of each entry, by partition.
    logs: [Vec<Vec<u8>>; PARTITIONS as usize],
    versions: OrderedMap<u16, u64>,
    holders: OrderedMap<u16, u64>,
    /// The batches that hold each key with their home, in the order of their grants.
    sharers: OrderedMap<u16, Vec<(u64, u16)>>,
    /// The committed batches with their homes, in order.
    ordered: Vec<(u64, u16)>,
    attempts: u64,
}

struct Attempt {
    number: u64,
    wanted: Vec<u16>,
    /// `Some` for a batch.
    home: Option<u16>,
    /// The partitions that have yet to run it, once it is committed.
    unrun: Option<Vec<u16>>,
}

impl History {
    /// Goes on for a while, and returns the cut at which all attempts have ended.
    fn extend(&mut self, rng: &mut Rng) -> Vec<Position> {
        self.logs.iter_mut().for_each(|log| log.push(unit(UnitKind::Plain, "")));
        let (mut running, last) = (Vec::new(), self.attempts + 30);
        while self.attempts < last || !running.is_empty() {
            if running.len() < 6 && self.attempts < last {
                self.attempts += 1;
                let wanted = (0..rng.range(2, 4)).map(|_| rng.below(KEYS) as u16).collect();
                let home = (!rng.one_in(3)).then(|| u16::from(rng.one_in(4)));
                running.push(Attempt { number: self.attempts, wanted, home, unrun: None });
            } else if rng.one_in(4) {
                let key = rng.below(KEYS) as u16;
                let holder = self.holders.get(&key).map(|number| AttemptId::new(1, *number));
                let sharer = self.sharers.get(&key).and_then(|sharers| sharers.first());
                let shared = sharer.map(|&(number, home)| UnitKind::Shared {
                    holder: AttemptId::new(1, number),
                    home: PartitionId(home),
                });
                self.record(
                    key % USED,
                    holder.map(UnitKind::Expired).or(shared).unwrap_or(UnitKind::Plain),
                    &[key],
                    rng,
                );
            } else {
                let attempt = running.swap_remove(rng.index(running.len()));
                running.extend(self.step(attempt, rng));
            }
        }
        (0..).zip(&self.logs).map(|(partition, log)| position(partition, log.len() as u64)).collect()
    }

    fn step(&mut self, mut attempt: Attempt, rng: &mut Rng) -> Option<Attempt> {
        let number = attempt.number;
        if let Some(home) = attempt.home {
            return self.step_of_batch(attempt, home, rng);
        }
        if let Some(key) = attempt.wanted.pop() {
            if *self.holders.entry(key).or_insert(number) != number
                || !self.sharers.entry(key).or_default().is_empty()
            {
                self.holders.retain(|_, holder| *holder != number);
                return None;
            }
            self.record(key % USED, UnitKind::Granted(AttemptId::new(1, number)), &[], rng);
            return Some(attempt);
        }
        let mut held: Vec<_> =
            self.holders.keys().copied().filter(|key| self.holders[key] == number).collect();
        let is_home = attempt.unrun.is_none();
        let partitions: OrderedSet<_> = held.iter().map(|key| key % USED).collect();
        let unrun = attempt.unrun.get_or_insert_with(|| partitions.into_iter().collect());
        rng.shuffle(unrun);
        let partition = unrun.pop()?;
        held.retain(|key| key % USED == partition);
        self.holders.retain(|key, _| !held.contains(key));
        self.record(partition, part(number, is_home.then(|| unrun.clone())), &held, rng);
        Some(attempt)
    }

    fn step_of_batch(&mut self, mut attempt: Attempt, home: u16, rng: &mut Rng) -> Option<Attempt> {
        let own = (attempt.number, home);
        // A batch gets one hold in each partition.
        if let Some(partition) = attempt.wanted.last().map(|key| key % USED) {
            for key in
                attempt.wanted.extract_if(.., |key| *key % USED == partition).collect::<OrderedSet<_>>()
            {
                let sharers = self.sharers.entry(key).or_default();
                if self.holders.contains_key(&key) || sharers.iter().any(|(_, other)| *other != home) {
                    self.sharers.values_mut().for_each(|sharers| sharers.retain(|sharer| *sharer != own));
                    return None;
                }
                sharers.push(own);
            }
            self.record(partition, UnitKind::Granted(AttemptId::new(1, own.0)), &[], rng);
        } else if let Some(unrun) = &mut attempt.unrun {
            rng.shuffle(unrun);
            let (partition, place) = (unrun.pop()?, self.ordered.iter().position(|batch| *batch == own)?);
            for batch in self.ordered.clone().into_iter().take(place + 1).filter(|(_, of)| *of == home) {
                self.run_batch(batch, partition, None, rng);
            }
        } else {
            let held = self.sharers.iter().filter(|(_, sharers)| sharers.contains(&own));
            let others: OrderedSet<_> =
                held.map(|(key, _)| key % USED).filter(|other| *other != home).collect();
            self.ordered.push(own);
            self.run_batch(own, home, Some(others.iter().copied().map(PartitionId).collect()), rng);
            attempt.unrun = Some(others.into_iter().collect());
        }
        Some(attempt)
    }

    fn run_batch(
        &mut self,
        batch: (u64, u16),
        partition: u16,
        others: Option<Vec<PartitionId>>,
        rng: &mut Rng,
    ) {
        let mut keys = Vec::new();
        for (key, sharers) in self.sharers.iter_mut().filter(|(key, _)| **key % USED == partition) {
            keys.extend(sharers.extract_if(.., |sharer| *sharer == batch).map(|_| *key));
        }
        if !keys.is_empty() || others.is_some() {
            let (attempt, home) = (AttemptId::new(1, batch.0), Some(PartitionId(batch.1)));
            self.record(partition, UnitKind::Part { attempt, others, home }, &keys, rng);
        }
    }

    fn record(&mut self, partition: u16, kind: UnitKind, keys: &[u16], rng: &mut Rng) {
        let number = if let UnitKind::Part { attempt, .. } = kind { attempt.number() } else { 0 };
        let mut lines = String::new();
        for key in keys {
            let version = self.versions.entry(*key).or_default();
            *version += 1;
            lines += &format!("0 set {key} {version} {number},");
        }
        let log = &mut self.logs[usize::from(partition)];
        log.extend(rng.one_in(3).then(Vec::new));
        log.last_mut().unwrap().extend(unit(kind, &lines));
    }
}

#[derive(Default)]
struct Replica {
    versions: OrderedMap<u16, u64>,
    /// The number of the block in which each attempt was seen.
    blocks: OrderedMap<u64, u64>,
    block: u64,
}

impl Replica {
    fn apply(&mut self, text: &str) {
        let mut is_in_multi = false;
        for line in text.split(", ") {
            self.block += u64::from(!is_in_multi);
            is_in_multi = line == "MULTI" || is_in_multi && line != "EXEC";
            let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
            let [key, version, attempt] = numbers[..] else { continue };
            let before = self.versions.insert(key as u16, version).unwrap_or(0);
            assert_eq!(before + 1, version, "key {key} is out of order");
            let block = *self.blocks.entry(attempt).or_insert(self.block);
            assert!(attempt == 0 || block == self.block, "attempt {attempt} is divided");
        }
        assert!(!is_in_multi);
    }
}

#[test]
fn each_change_is_sent_once_in_order_and_with_its_transaction() {
    for seed in 0..20 {
        let (rng, mut history) = (&mut Rng::new(seed), History::default());
        let cuts = [(); 2].map(|()| (history.extend(rng), history.versions.clone()));
        let (mut fixture, mut replica) = (Fixture::new(), Replica::default());
        for (cut, versions) in &cuts {
            for step in 0.. {
                assert!(step < 10_000 && fixture.feed.stop_at(cut), "the merge is stuck or past the cut");
                let partition = rng.below(USED.into()) as u16;
                let log = &history.logs[usize::from(partition)];
                let after = fixture.asked(partition).unwrap().1.after.index;
                let through = (after + rng.range(1, 5)).min(log.len() as u64);
                let entries: Vec<_> =
                    (after..through).flat_map(|at| entry(at + 1, &log[at as usize])).collect();
                fixture.answer(partition, of_leader(&entries, through));
                replica.apply(&fixture.text());
                if fixture.feed.has_sent(&cut[..USED.into()]) {
                    break;
                } else if rng.one_in(8) {
                    fixture.restart();
                }
            }
            assert_eq!(replica.versions, *versions, "the stream differs from its cut");
        }
        assert!(!fixture.feed.stop_at(&cuts[0].0));
        assert_eq!(fixture.feed.queued_bytes(), 0);
    }
}
