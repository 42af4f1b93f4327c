//! Takes backups as `ringfort backup` does, among distributed transactions and faults, and checks `undivided_transactions` and
//! `exact_backup`.
//!
//! The probes of a round leave at different times, and may go to a deposed leader. After a cut the tool pins one partition
//! on any replica, often dawdles while that compacts, and reads it in small pieces. Some tools die without ending their
//! pause or their pin.

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::distributed;
use crate::distributed::logs::Logs;
use crate::laws;
use crate::options::SECOND;
use ringfort_engine::shard::backup::{Probe, Replay, is_cut};
use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::Value;
use ringfort_ring::PartitionId;
use ringfort_wire::GroupId;
use ringfort_wire::backup::Request;
use ringfort_wire::map::split::with_splits;

/// The lowest seed with backups. The default seeds of other tests are lower.
pub(crate) const BACKUP_SEEDS: u64 = 2000;
/// Rounds that do not pause commits, and the most rounds.
const ROUNDS: (u32, u32) = (2, 14);
/// Time after which the tool gives up a backup.
const BACKUP_US: u64 = 3 * SECOND;
/// Time after the last fault within which the nodes must have dropped all pins.
const UNPINNED_US: u64 = 40 * SECOND;

pub(crate) fn is_in(seed: u64) -> bool {
    seed % (1 << 31) >= BACKUP_SEEDS && distributed::is_in(seed) && seed.is_multiple_of(2)
}

#[derive(Default)]
pub(super) struct Backups {
    started: u64,
    /// The number of splits at the start of the last backup.
    splits: u8,
    running: Option<Backup>,
    /// The connections, by partition.
    connections: OrderedMap<u16, LocalClient>,
}

struct Backup {
    ends_at: u64,
    /// Each partition's commit index at the start.
    committed: Vec<u64>,
    stage: Stage,
}

enum Stage {
    Cutting { round: u32, previous: Vec<Probe>, probes: OrderedMap<u16, Probe> },
    Reading(Box<Reading>),
}

struct Reading {
    partition: PartitionId,
    cut: Probe,
    /// `None` until the replica has pinned the cut.
    replay: Option<Replay>,
    offset: u64,
    /// The size of the piece that is requested; 0 if none is.
    asked: u64,
    dawdles_until: u64,
}

impl World {
    /// Lets the tool take a step, until the faults are healed.
    pub(super) fn use_backups(&mut self) -> Result<(), String> {
        if self.rng.one_in(64) {
            self.back_up_a_folder()?;
        }
        let backup = self.backups.running.take().unwrap_or_else(|| self.start_backup());
        if !self.is_healed && self.now < backup.ends_at && !self.rng.one_in(500) {
            let stage = match backup.stage {
                Stage::Cutting { round, previous, probes } => {
                    self.cut(&backup.committed, round, previous, probes)?
                }
                Stage::Reading(reading) => self.read_partition(reading)?.map(Stage::Reading),
            };
            self.backups.running = stage.map(|stage| Backup { stage, ..backup });
        }
        if self.backups.running.is_none() {
            (0..self.backup_logs().count().get()).for_each(|p| self.disconnect_backup(p));
        }
        if !self.is_healed {
            let after = self.rng.spread(200, if self.backups.running.is_some() { 10_000 } else { 200_000 });
            self.after(after, Event::Backups);
        }
        Ok(())
    }

    pub(super) fn logs(&self) -> &Logs {
        self.invariants.logs.as_ref().expect("the run has transactions or splits")
    }

    /// The partitions that the last backup knows.
    fn backup_logs(&self) -> &Logs {
        self.logs().after(self.backups.splits)
    }

    fn start_backup(&mut self) -> Backup {
        self.backups.splits = self.splits();
        self.backups.started += 1;
        let stage = Stage::Cutting { round: 0, previous: Vec::new(), probes: OrderedMap::new() };
        let committed =
            (0..self.backup_logs().count().get()).map(|p| self.backup_logs().index(PartitionId(p))).collect();
        Backup { ends_at: self.now + BACKUP_US, committed, stage }
    }

    /// Continues a round of probes, and judges it once it is complete.
    fn cut(
        &mut self,
        committed: &[u64],
        round: u32,
        previous: Vec<Probe>,
        mut probes: OrderedMap<u16, Probe>,
    ) -> Result<Option<Stage>, String> {
        for p in 0..self.backup_logs().count().get() {
            if self.backups.connections.contains_key(&p) {
                if let Some(reply) = self.backup_reply(p)? {
                    probes.extend(Probe::of_reply(&reply).map(|probe| (p, probe)));
                    self.disconnect_backup(p);
                }
            } else if !probes.contains_key(&p) && !self.rng.one_in(3) && self.connect_backup(p, true) {
                self.send_for_backup(p, if round < ROUNDS.0 { Request::Probe } else { Request::Pause });
            }
        }
        if probes.len() < self.backup_logs().count().get().into() {
            return Ok(Some(Stage::Cutting { round, previous, probes }));
        }
        let probes: Vec<_> = probes.into_values().collect();
        if !is_cut(&previous, &probes) {
            let next = Stage::Cutting { round: round + 1, previous: probes, probes: OrderedMap::new() };
            return Ok((round + 1 < ROUNDS.1).then_some(next));
        }
        let indexes: Vec<_> = probes.iter().map(|probe| probe.index).collect();
        self.line(|| format!("a backup has the cut {indexes:?}"));
        self.backup_logs().check_cut(&indexes).map_err(|v| v.to_string())?;
        for (before, index) in committed.iter().zip(&indexes) {
            laws::exact_backup(*before, *index, None).map_err(|v| v.to_string())?;
        }
        self.report.paused_cuts += u64::from(round >= ROUNDS.0);
        for p in (0..self.backup_logs().count().get()).filter(|_| round >= ROUNDS.0) {
            if self.connect_backup(p, true) {
                self.send_for_backup(p, Request::Resume);
                self.disconnect_backup(p);
            }
        }
        let p = self.rng.index(probes.len());
        let (partition, cut) = (PartitionId(p as u16), probes[p].clone());
        let reading = Reading { partition, cut, replay: None, offset: 0, asked: 0, dawdles_until: 0 };
        Ok(Some(Stage::Reading(Box::new(reading))))
    }

    /// Continues reading a partition. Returns `None` once it is checked.
    fn read_partition(&mut self, mut reading: Box<Reading>) -> Result<Option<Box<Reading>>, String> {
        let (p, backup) = (reading.partition.0, self.backups.started);
        let Some(&local) = self.backups.connections.get(&p) else {
            (reading.replay, reading.offset, reading.asked) = (None, 0, 0);
            if self.connect_backup(p, false) {
                let Probe { incarnation, index, .. } = reading.cut;
                self.send_for_backup(p, Request::Pin { backup, incarnation, index });
            }
            return Ok(Some(reading));
        };
        if reading.replay.is_some() && reading.asked == 0 {
            if self.now >= reading.dawdles_until && !self.is_local_client_paused(local) {
                reading.asked = self.rng.spread(1, 100_000);
                self.send_for_backup(
                    p,
                    Request::Read { backup, offset: reading.offset, bytes: reading.asked },
                );
            }
            return Ok(Some(reading));
        }
        match (self.backup_reply(p)?, &mut reading.replay) {
            (None, _) => {}
            (Some(Value::Integer(snapshot_bytes)), None) => {
                let snapshot_bytes = snapshot_bytes.cast_unsigned();
                reading.replay = Some(Replay::new(
                    self.map.implied_tags(),
                    self.backup_logs().count(),
                    PartitionId(with_splits(p, self.backups.splits)),
                    snapshot_bytes,
                ));
                reading.dawdles_until = self.now + self.rng.spread(1, 2 * SECOND);
                self.report.pinned_snapshots += u64::from(snapshot_bytes != 0);
            }
            (Some(Value::Bulk(piece)), Some(replay)) => {
                replay.push(&piece).map_err(|error| format!("backups: partition {p}: {error}"))?;
                reading.offset += piece.len() as u64;
                if (piece.len() as u64) < std::mem::take(&mut reading.asked) {
                    return self.check_partition(*reading).map(|()| None);
                }
            }
            _ => self.disconnect_backup(p),
        }
        Ok(Some(reading))
    }

    fn check_partition(&mut self, Reading { partition, cut, replay, .. }: Reading) -> Result<(), String> {
        let told = |error: String| format!("backups: {partition:?}: {error}");
        let machine = replay.expect("it was read").finish(&cut).map_err(|error| told(error.to_string()))?;
        let digests = (machine.digest(), self.backup_logs().state_at(partition, cut.index).digest());
        laws::exact_backup(0, cut.index, Some(digests)).map_err(|v| told(v.to_string()))?;
        self.report.rebuilt += 1;
        if !self.rng.one_in(8) && !self.is_local_client_paused(self.backups.connections[&partition.0]) {
            self.send_for_backup(partition.0, Request::Unpin { backup: self.backups.started });
        }
        Ok(())
    }

    /// Connects to a node that has a replica of partition `p`, or one that takes itself for its leader.
    fn connect_backup(&mut self, p: u16, needs_leader: bool) -> bool {
        let is_wanted = |node: &usize| {
            let cores = self.nodes[*node].workers.iter().flat_map(|worker| &worker.core);
            let mut groups = cores.filter_map(|core| core.group(GroupId::of(PartitionId(p))));
            groups.any(|group| !needs_leader || group.raft().is_leader())
        };
        let nodes: Vec<_> = (0..self.nodes.len()).filter(is_wanted).collect();
        let node = (!nodes.is_empty()).then(|| nodes[self.rng.index(nodes.len())]);
        let local = node.and_then(|node| self.open_node_client(node));
        self.backups.connections.extend(local.map(|local| (p, local)));
        local.is_some()
    }

    fn send_for_backup(&mut self, p: u16, request: Request) {
        self.send_as(
            self.backups.connections[&p],
            &request.command(PartitionId(with_splits(p, self.backups.splits))),
        );
    }

    /// Takes the reply on a partition's connection. A broken connection yields nil.
    fn backup_reply(&mut self, p: u16) -> Result<Option<Value>, String> {
        let local = self.backups.connections[&p];
        let reply = self.local_clients.read(local)?;
        let is_broken = !self.is_local_client_paused(local) && self.is_local_client_closed(local);
        Ok(reply.or_else(|| is_broken.then_some(Value::Null)))
    }

    fn disconnect_backup(&mut self, p: u16) {
        if let Some(local) =
            self.backups.connections.remove(&p).filter(|local| !self.is_local_client_paused(*local))
        {
            self.close_local_client(local);
        }
    }

    /// Whether the nodes have dropped the pins of the tools that have died. Fails once the deadline has passed.
    pub(super) fn are_pins_gone(&self) -> Result<bool, String> {
        let cores = self.nodes.iter().flat_map(|node| &node.workers).flat_map(|worker| &worker.core);
        match cores.map(|core| core.pins_len()).sum::<usize>() {
            pins @ 1.. if self.now > self.healed_at + UNPINNED_US => {
                Err(format!("backups: {pins} pins are left"))
            }
            pins => Ok(pins == 0),
        }
    }
}
