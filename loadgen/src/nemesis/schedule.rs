//! Generates the sequence of faults. It does no I/O, and depends only on the seed, the options and the nodes.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::Serialize;

use crate::rng::Rng;

/// Minimum duration of a pause, a network cut or a disk fault.
const LENGTH_MIN: Duration = Duration::from_millis(500);
/// Number of leaderships that one `transfer` fault moves.
const TRANSFERS: usize = 8;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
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
}

impl Kind {
    /// Every kind of fault.
    pub const ALL: [Self; 10] = [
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
    ];

    /// The kind's name on the command line and in reports.
    pub const fn as_str(self) -> &'static str {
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
        }
    }

    /// Whether the processes must have been started with `--faults`.
    pub(crate) const fn needs_faults(self) -> bool {
        matches!(self, Self::Partition | Self::DiskFull | Self::DiskFullAll | Self::DiskSlow)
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

/// A fault of the proxy under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyFault {
    /// SIGKILL for the proxy. `ringfort up` restarts it.
    Kill,
    /// SIGSTOP for the proxy, SIGCONT some seconds later.
    Pause,
}

impl ProxyFault {
    pub(crate) const ALL: [Self; 2] = [Self::Kill, Self::Pause];

    /// The kind under which a report lists the fault.
    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Kill => Kind::Kill,
            Self::Pause => Kind::Pause,
        }
    }

    /// The start of the fault's description.
    pub(super) fn text(self) -> String {
        format!("{} the proxy", self.kind())
    }
}

/// A fault under which a node keeps working, but slowly. A report lists it under the [`Kind`] of which it is a milder form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slowdown {
    /// Each fsync on the node takes a little longer.
    DiskLag,
    /// The node gets only a small share of CPU time.
    Starve,
    /// The links of the node lose packets.
    PacketLoss,
}

impl Slowdown {
    /// Each slowdown, with its name on the command line.
    pub(crate) const ALL: [(&str, Self); 3] =
        [("disk-lag", Self::DiskLag), ("starve", Self::Starve), ("packet-loss", Self::PacketLoss)];

    /// The kind of which this is a milder form, and under which a report lists it.
    pub(super) const fn kind(self) -> Kind {
        match self {
            Self::DiskLag => Kind::DiskSlow,
            Self::Starve => Kind::Pause,
            Self::PacketLoss => Kind::Partition,
        }
    }

    fn text(self, node: &str) -> String {
        match self {
            Self::DiskLag => format!("the disk of {node} lags"),
            Self::Starve => format!("starve {node} of CPU time"),
            Self::PacketLoss => format!("{node} loses packets"),
        }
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

/// The concrete action of a fault. Nodes are given by their index in the cluster map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Kill(Vec<usize>),
    Pause(Vec<usize>),
    Proxy(ProxyFault),
    /// One-way cuts: in each pair, the first endpoint receives nothing from the second.
    Cut(Vec<(Endpoint, Endpoint)>),
    DiskFull(Vec<usize>),
    DiskSlow(usize),
    Slow(usize, Slowdown),
    Stop(usize),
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
    proxy_faults: Vec<ProxyFault>,
    slowdowns: Vec<Slowdown>,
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
        Self {
            rng: Rng::new(seed, u64::MAX - 1),
            kinds: kinds.to_vec(),
            proxy_faults: Vec::new(),
            slowdowns: Vec::new(),
            names,
            has_proxy,
            length_max,
        }
    }

    /// Adds faults of the proxy. Each is drawn as often as each other kind.
    pub(super) fn with_proxy_faults(self, proxy_faults: Vec<ProxyFault>) -> Self {
        Self { proxy_faults, ..self }
    }

    /// Adds slowdowns. Each is drawn as often as each other kind.
    pub(super) fn with_slowdowns(self, slowdowns: Vec<Slowdown>) -> Self {
        Self { slowdowns, ..self }
    }

    pub(super) fn next(&mut self) -> Fault {
        let first_slowdown = self.kinds.len() + self.proxy_faults.len();
        let drawn = self.rng.index(first_slowdown + self.slowdowns.len());
        let node = self.rng.index(self.names.len());
        let name = self.names[node].clone();
        let spread = self.length_max.saturating_sub(LENGTH_MIN);
        let length = LENGTH_MIN + spread.mul_f64(self.rng.unit());
        if let Some(slowdown) = drawn.checked_sub(first_slowdown).map(|n| self.slowdowns[n]) {
            let text = format!("{} for {:.1} s", slowdown.text(&name), length.as_secs_f64());
            return Fault { kind: slowdown.kind(), text, action: Action::Slow(node, slowdown), length };
        }
        let of_proxy = drawn.checked_sub(self.kinds.len()).map(|n| self.proxy_faults[n]);
        let kind = of_proxy.map_or_else(|| self.kinds[drawn], ProxyFault::kind);
        let all = || (0..self.names.len()).collect::<Vec<_>>();
        let (action, text) = match kind {
            Kind::Kill => (Action::Kill(vec![node]), format!("kill {name}")),
            Kind::KillAll => (Action::Kill(all()), "kill all nodes".to_owned()),
            Kind::Pause => (Action::Pause(vec![node]), format!("pause {name}")),
            Kind::PauseAll => (Action::Pause(all()), "pause all nodes".to_owned()),
            Kind::DiskFull => (Action::DiskFull(vec![node]), format!("the disk of {name} is full")),
            Kind::DiskFullAll => (Action::DiskFull(all()), "all disks are full".to_owned()),
            Kind::DiskSlow => (Action::DiskSlow(node), format!("the disk of {name} is slow")),
            Kind::Stop => (Action::Stop(node), format!("stop {name}")),
            Kind::Transfer => self.transfers(),
            Kind::Partition => self.partition(node),
        };
        let (action, text) = of_proxy.map_or((action, text), |fault| (Action::Proxy(fault), fault.text()));
        let lasts = !matches!(kind, Kind::Kill | Kind::KillAll | Kind::Stop | Kind::Transfer);
        let length = if lasts { length } else { Duration::ZERO };
        let text = if lasts { format!("{text} for {:.1} s", length.as_secs_f64()) } else { text };
        Fault { kind, text, action, length }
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
        let mut texts = std::collections::BTreeSet::new();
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
                Action::DiskSlow(_) | Action::Stop(_) => {}
                Action::Transfer(_) | Action::Proxy(_) | Action::Slow(..) => {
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
            let schedule = Schedule::new(1, kinds, vec!["n1".to_owned()], true, Duration::ZERO);
            let mut schedule = schedule.with_proxy_faults(ProxyFault::ALL.into());
            let texts: std::collections::BTreeSet<_> = (0..100).map(|_| schedule.next().text).collect();
            let expected = ["kill the proxy", "pause the proxy for 0.5 s", "stop n1"];
            assert_eq!(Vec::from_iter(texts), expected[..2 + kinds.len()]);
        }
    }

    #[test]
    fn slowdowns_come_among_the_other_faults() {
        let mut schedule = Schedule::new(1, &[Kind::Stop], vec!["n1".to_owned()], true, Duration::ZERO)
            .with_proxy_faults(vec![ProxyFault::Kill])
            .with_slowdowns(Slowdown::ALL.map(|(_, slowdown)| slowdown).into());
        let texts: std::collections::BTreeSet<_> = (0..100).map(|_| schedule.next().text).collect();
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
    fn kinds_have_names() {
        assert!(Kind::ALL.iter().all(|kind| kind.as_str().parse() == Ok(*kind)));
        assert!("fire".parse::<Kind>().unwrap_err().contains("kill-all"));
    }
}
