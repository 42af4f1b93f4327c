//! Generates the sequence of faults. It does no I/O, and depends only on the seed, the options and the nodes.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Serialize, Serializer};

use ringfort_load::rng::Rng;

/// Minimum duration of a pause, a network cut or a disk fault.
const LENGTH_MIN: Duration = Duration::from_millis(500);
/// Number of leaderships that one `transfer` fault moves.
const TRANSFERS: usize = 8;
/// Extra time that each fsync takes on a slow disk.
const SYNC_LONGER: Duration = Duration::from_secs(2);
/// Extra time that each fsync takes on a lagging disk. No single sync then reaches a timeout.
const SYNC_LAG: Duration = Duration::from_millis(100);

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// SIGKILL for one node.
    Kill,
    /// SIGKILL for all nodes at once.
    KillAll,
    /// SIGSTOP for one node, SIGCONT some seconds later.
    Pause,
    /// SIGSTOP for all nodes at once, SIGCONT some seconds later.
    PauseAll,
    /// A network partition between nodes, or between the proxy and a node.
    Partition,
    /// One node's disk is full for some seconds.
    DiskFull,
    /// The disks of all nodes are full for some seconds.
    DiskFullAll,
    /// Each fsync on one node takes seconds, for some seconds.
    DiskSlow,
    /// SIGTERM for one node: a planned stop.
    Stop,
    /// Some partitions get another preferred leader.
    Transfer,
    /// SIGKILL for the first target, which must be a proxy that something restarts.
    KillProxy,
    /// SIGSTOP for that proxy, SIGCONT some seconds later.
    PauseProxy,
    /// Each fsync on one node takes a little longer.
    DiskLag,
    /// One node gets only a small share of CPU time.
    Starve,
    /// The links of one node lose packets.
    PacketLoss,
}

impl Kind {
    /// Every kind of fault.
    pub const ALL: [Self; 15] = [
        Self::Kill,
        Self::KillAll,
        Self::Pause,
        Self::PauseAll,
        Self::Partition,
        Self::DiskFull,
        Self::DiskFullAll,
        Self::DiskSlow,
        Self::Stop,
        Self::Transfer,
        Self::KillProxy,
        Self::PauseProxy,
        Self::DiskLag,
        Self::Starve,
        Self::PacketLoss,
    ];

    /// The kind's name on the command line.
    const fn as_str(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillAll => "kill-all",
            Self::Pause => "pause",
            Self::PauseAll => "pause-all",
            Self::Partition => "partition",
            Self::DiskFull => "disk-full",
            Self::DiskFullAll => "disk-full-all",
            Self::DiskSlow => "disk-slow",
            Self::Stop => "stop",
            Self::Transfer => "transfer",
            Self::KillProxy => "kill-proxy",
            Self::PauseProxy => "pause-proxy",
            Self::DiskLag => "disk-lag",
            Self::Starve => "starve",
            Self::PacketLoss => "packet-loss",
        }
    }

    /// The kind under which the JSON report lists this one: its harsher form, or the same fault of a node.
    pub(super) const fn family(self) -> Self {
        match self {
            Self::KillProxy => Self::Kill,
            Self::PauseProxy | Self::Starve => Self::Pause,
            Self::DiskLag => Self::DiskSlow,
            Self::PacketLoss => Self::Partition,
            other => other,
        }
    }

    pub(super) const fn is_of_proxy(self) -> bool {
        matches!(self, Self::KillProxy | Self::PauseProxy)
    }

    /// Whether the processes must have been started with `--faults`.
    pub(super) const fn needs_faults(self) -> bool {
        matches!(self.family(), Self::Partition | Self::DiskFull | Self::DiskFullAll | Self::DiskSlow)
    }
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.family().as_str().serialize(serializer)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = Self::ALL.map(Self::as_str).join(", ");
        Self::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text)
            .ok_or_else(|| format!("expected one or more of {names}"))
    }
}

/// One end of a network link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    /// A node, by its index in the cluster map.
    Node(usize),
    /// The proxy under test.
    Proxy,
}

/// The concrete action of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Kill(Vec<Endpoint>),
    Pause(Vec<Endpoint>),
    /// One-way cuts: in each pair, the first endpoint receives nothing from the second.
    Cut(Vec<(Endpoint, Endpoint)>),
    DiskFull(Vec<Endpoint>),
    /// Each fsync on the node takes so much longer.
    DiskSlow(Endpoint, Duration),
    Starve(Endpoint),
    LosePackets(Endpoint),
    Stop(Endpoint),
    /// Pairs of a partition and the replica that is to lead it, each modulo the available choices.
    Transfer(Vec<(u16, usize)>),
}

/// One scheduled fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    /// A description for the log and the report.
    pub(super) text: String,
    pub(super) action: Action,
    /// Time until the nemesis heals the fault. Zero for kills, stops and transfers.
    pub(super) length: Duration,
}

/// An endless series of faults.
#[derive(Debug)]
pub(super) struct Schedule {
    rng: Rng,
    kinds: Vec<Kind>,
    names: Vec<String>,
    has_proxy: bool,
    length_max: Duration,
}

impl Schedule {
    /// Creates the schedule for the nodes called `names`. Each fault ends well before the next one is due.
    pub(super) fn new(
        seed: u64,
        kinds: &[Kind],
        names: Vec<String>,
        has_proxy: bool,
        every: Duration,
    ) -> Self {
        let length_max = every.mul_f64(0.8).max(LENGTH_MIN);
        Self { rng: Rng::new(seed, u64::MAX - 1), kinds: kinds.to_vec(), names, has_proxy, length_max }
    }

    pub(super) fn next(&mut self) -> Fault {
        let kind = self.kinds[self.rng.index(self.kinds.len())];
        let index = self.rng.index(self.names.len());
        let (node, name) = (Endpoint::Node(index), self.names[index].clone());
        let spread = self.length_max.saturating_sub(LENGTH_MIN);
        let length = LENGTH_MIN + spread.mul_f64(self.rng.unit());
        let all = || (0..self.names.len()).map(Endpoint::Node).collect();
        let (action, text) = match kind {
            Kind::Kill => (Action::Kill(vec![node]), format!("kill {name}")),
            Kind::KillAll => (Action::Kill(all()), "kill all nodes".to_owned()),
            Kind::KillProxy => (Action::Kill(vec![Endpoint::Proxy]), "kill the proxy".to_owned()),
            Kind::Pause => (Action::Pause(vec![node]), format!("pause {name}")),
            Kind::PauseAll => (Action::Pause(all()), "pause all nodes".to_owned()),
            Kind::PauseProxy => (Action::Pause(vec![Endpoint::Proxy]), "pause the proxy".to_owned()),
            Kind::DiskFull => (Action::DiskFull(vec![node]), format!("the disk of {name} is full")),
            Kind::DiskFullAll => (Action::DiskFull(all()), "all disks are full".to_owned()),
            Kind::DiskSlow => (Action::DiskSlow(node, SYNC_LONGER), format!("the disk of {name} is slow")),
            Kind::DiskLag => (Action::DiskSlow(node, SYNC_LAG), format!("the disk of {name} lags")),
            Kind::Starve => (Action::Starve(node), format!("starve {name} of CPU time")),
            Kind::PacketLoss => (Action::LosePackets(node), format!("{name} loses packets")),
            Kind::Stop => (Action::Stop(node), format!("stop {name}")),
            Kind::Transfer => self.transfers(),
            Kind::Partition => self.partition(index),
        };
        if matches!(action, Action::Kill(_) | Action::Stop(_) | Action::Transfer(_)) {
            return Fault { kind, text, action, length: Duration::ZERO };
        }
        Fault { kind, text: format!("{text} for {:.1} s", length.as_secs_f64()), action, length }
    }

    fn transfers(&mut self) -> (Action, String) {
        let moves = (0..TRANSFERS).map(|_| (self.rng.next_u64() as u16, self.rng.next_u64() as usize));
        (Action::Transfer(moves.collect()), format!("transfer {TRANSFERS} leaderships"))
    }

    /// Picks a random network partition around `node`: full isolation, a one-way cut, a bridge (two nodes cannot reach
    /// each other), or a cut from the proxy.
    fn partition(&mut self, node: usize) -> (Action, String) {
        let name = &self.names[node];
        let (me, others) =
            (Endpoint::Node(node), (0..self.names.len()).filter(|n| *n != node).map(Endpoint::Node));
        let shapes = if self.has_proxy { 6 } else { 4 };
        let (cuts, text): (Vec<_>, _) = match self.rng.index(shapes) {
            0 => (
                others.flat_map(|other| [(me, other), (other, me)]).collect(),
                format!("cut {name} off from the other nodes"),
            ),
            1 => (
                others.map(|other| (me, other)).collect(),
                format!("{name} receives nothing from the other nodes"),
            ),
            2 => (
                others.map(|other| (other, me)).collect(),
                format!("the other nodes receive nothing from {name}"),
            ),
            3 => {
                let others: Vec<_> = others.collect();
                match others.get(self.rng.index(others.len())) {
                    Some(&Endpoint::Node(other)) => {
                        let other_name = &self.names[other];
                        let other = Endpoint::Node(other);
                        (
                            vec![(me, other), (other, me)],
                            format!("cut {name} and {other_name} off from each other"),
                        )
                    }
                    _ => (Vec::new(), "nothing to cut".to_owned()),
                }
            }
            4 => (
                vec![(me, Endpoint::Proxy), (Endpoint::Proxy, me)],
                format!("cut the proxy and {name} off from each other"),
            ),
            _ => {
                let mut cuts: Vec<_> = others.flat_map(|other| [(me, other), (other, me)]).collect();
                cuts.extend([(me, Endpoint::Proxy), (Endpoint::Proxy, me)]);
                (cuts, format!("cut {name} off from the other nodes and the proxy"))
            }
        };
        (Action::Cut(cuts), text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(seed: u64, kinds: &[Kind]) -> Vec<Fault> {
        let names = ["n1", "n2", "n3"].map(str::to_owned).to_vec();
        let mut schedule = Schedule::new(seed, kinds, names, true, Duration::from_secs(5));
        (0..1000).map(|_| schedule.next()).collect()
    }

    #[test]
    fn a_seed_repeats_its_series() {
        assert_eq!(series(3, &Kind::ALL), series(3, &Kind::ALL));
        assert_ne!(series(3, &Kind::ALL), series(4, &Kind::ALL));
    }

    #[test]
    fn faults_are_of_the_wanted_kinds_and_spare_a_majority() {
        let kinds = [Kind::Kill, Kind::Pause, Kind::Partition, Kind::DiskFull, Kind::DiskSlow, Kind::Stop];
        let mut texts = ringfort_ordered::OrderedSet::new();
        for fault in series(1, &kinds) {
            assert!(fault.length <= Duration::from_secs(4), "{fault:?}");
            texts.insert(fault.text.split(" for ").next().unwrap_or_default().to_owned());
            match fault.action {
                Action::Kill(nodes) | Action::Pause(nodes) | Action::DiskFull(nodes) => {
                    assert_eq!(nodes.len(), 1)
                }
                Action::Cut(cuts) => {
                    // All cuts between nodes must involve the same node, so that the others stay connected.
                    let is_between = |endpoint: Endpoint, spared| {
                        endpoint != Endpoint::Proxy && endpoint != Endpoint::Node(spared)
                    };
                    let spares =
                        |n| cuts.iter().all(|&(at, from)| !is_between(at, n) || !is_between(from, n));
                    assert!(!cuts.is_empty() && (0..3).any(spares), "{cuts:?}");
                }
                Action::DiskSlow(..) | Action::Stop(_) => {}
                Action::Transfer(_) | Action::Starve(_) | Action::LosePackets(_) => {
                    panic!("nobody asked for {fault:?}")
                }
            }
        }
        // Each node has 5 simple faults and 5 shapes of partition, and there are 6 ordered pairs for bridges.
        assert_eq!(texts.len(), 3 * 5 + 3 * 5 + 6, "{texts:?}");
    }

    #[test]
    fn faults_of_the_proxy_come_alone_or_among_the_others() {
        for kinds in [&[][..], &[Kind::Stop]] {
            let all = [kinds, &[Kind::KillProxy, Kind::PauseProxy]].concat();
            let mut schedule = Schedule::new(1, &all, vec!["n1".to_owned()], true, Duration::ZERO);
            let texts: ringfort_ordered::OrderedSet<_> = (0..100).map(|_| schedule.next().text).collect();
            let expected = ["kill the proxy", "pause the proxy for 0.5 s", "stop n1"];
            assert_eq!(Vec::from_iter(texts), expected[..2 + kinds.len()]);
        }
    }

    #[test]
    fn slowdowns_come_among_the_other_faults() {
        let kinds = [Kind::Stop, Kind::KillProxy, Kind::DiskLag, Kind::Starve, Kind::PacketLoss];
        let mut schedule = Schedule::new(1, &kinds, vec!["n1".to_owned()], true, Duration::ZERO);
        let texts: ringfort_ordered::OrderedSet<_> = (0..100).map(|_| schedule.next().text).collect();
        let expected = [
            "kill the proxy",
            "n1 loses packets for 0.5 s",
            "starve n1 of CPU time for 0.5 s",
            "stop n1",
            "the disk of n1 lags for 0.5 s",
        ];
        assert_eq!(Vec::from_iter(texts), expected);
    }

    #[test]
    fn the_json_report_lists_a_kind_under_its_family() {
        let kinds =
            [Kind::KillAll, Kind::KillProxy, Kind::PauseProxy, Kind::DiskLag, Kind::Starve, Kind::PacketLoss];
        let names = ["kill-all", "kill", "pause", "disk-slow", "pause", "partition"];
        assert_eq!(serde_json::json!(kinds), serde_json::json!(names));
    }

    #[test]
    fn kinds_have_names() {
        assert!(Kind::ALL.iter().all(|kind| kind.as_str().parse() == Ok(*kind)));
        assert!("fire".parse::<Kind>().unwrap_err().contains("kill-all"));
    }
}
