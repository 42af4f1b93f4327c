//! The steps of a backup that `ringfort feed` needs, to start its stream and to give a reader its copy.

use ringfort_engine::shard::backup::Probe;
use ringfort_engine::shard::machine::PartitionMachine;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::terminal::progress::Progress;
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{History, Position};

use super::cut::{self, Cut};
use super::pins::Pins;
use super::read::Reader;

/// The partitions of one map, and their leaders. After a failure, a new one may find other leaders.
pub(crate) struct Partitions(Cluster);

/// A cut that divides no transaction.
pub(crate) struct FeedCut {
    cut: Cut,
    pub(crate) positions: Vec<Position>,
}

/// A cut whose files the nodes keep until this is dropped.
pub(crate) struct PinnedCut {
    cluster: Cluster,
    cut: Cut,
    pins: Pins,
}

impl Partitions {
    /// Asks the nodes of `map` for the leaders.
    pub(crate) fn of(map: &ClusterMap) -> Self {
        Self(Cluster::of(map.clone()))
    }

    /// See [`Cluster::refresh`].
    pub(crate) fn refresh(&mut self) {
        self.0.refresh();
    }

    /// See [`cut::shorten_logs`].
    pub(crate) fn shorten_logs(&self) {
        cut::shorten_logs(&self.0);
    }

    /// Returns positions that cover all acknowledged writes, and the state of each partition at them.
    pub(crate) fn probe(&self) -> anyhow::Result<(Vec<Position>, Vec<Probe>)> {
        let probes = cut::probe_once(&self.0)?;
        Ok((self.positions(&probes), probes))
    }

    /// Returns histories that cover all acknowledged writes.
    pub(crate) fn histories(&self) -> anyhow::Result<Vec<History>> {
        Ok(cut::probe_once(&self.0)?.into_iter().map(|probe| probe.history).collect())
    }

    /// See [`Cut::take`].
    pub(crate) fn cut(&self) -> anyhow::Result<FeedCut> {
        Cut::take(&self.0).map(|cut| FeedCut { positions: self.positions(&cut.probes), cut })
    }

    /// See [`Pins::start`].
    pub(crate) fn pin(self, FeedCut { cut, .. }: FeedCut) -> anyhow::Result<PinnedCut> {
        Ok(PinnedCut { pins: Pins::start(&self.0, &cut)?, cluster: self.0, cut })
    }

    fn positions(&self, probes: &[Probe]) -> Vec<Position> {
        let splits = self.0.map.splits();
        let probes = self.0.map.partitions.iter().zip(probes);
        probes
            .map(|(partition, &Probe { incarnation, index, .. })| Position {
                splits,
                partition,
                incarnation,
                index,
            })
            .collect()
    }
}

impl FeedCut {
    pub(crate) fn histories(&self) -> Vec<History> {
        self.cut.probes.iter().map(|probe| probe.history.clone()).collect()
    }

    /// The Unix time in ms before which all acknowledged writes are in the cut.
    pub(crate) fn at_ms(&self) -> u64 {
        self.cut.at_ms
    }
}

impl PinnedCut {
    /// Rebuilds one partition after the other.
    pub(crate) fn read(
        self,
        progress: &Progress,
        mut take: impl FnMut(&PartitionMachine) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut reader = Reader::new(&self.cluster, &self.cut, progress);
        self.cluster.map.partitions.iter().try_for_each(|partition| {
            let machine = reader.read(partition)?;
            self.pins.release_through(partition);
            super::check_complete(&machine)?;
            take(&machine)
        })
    }
}
