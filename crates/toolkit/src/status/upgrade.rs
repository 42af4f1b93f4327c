//! Tells from the status how far a rolling upgrade has got.

use ringfort_net::gate::{self, VersionTooOld};
use ringfort_resp::level;

use super::{NodeState, NodeStatus, Status};

/// The state of a rolling upgrade.
#[derive(Debug, PartialEq, Eq)]
pub enum Upgrade {
    /// No upgrade is in progress.
    Done,
    /// Every process supports this level, and the cluster is still below it.
    Ready(u16),
    /// Some nodes support a newer level. The strings describe the processes that do not, or that are down.
    Waits(Vec<String>),
    /// A node runs a version from which there is no rolling upgrade to this one.
    TooOld(VersionTooOld),
    /// The node with this id runs such a version, in a cluster that has been raised without it.
    LeftBehind(String),
}

impl Upgrade {
    /// Derives the state of the upgrade from the cluster's status.
    pub fn of(status: &Status) -> Self {
        for node in &status.nodes {
            let Some(too_old) = too_old(node) else { continue };
            return match gate::check_level(status.feature_level) {
                Ok(()) => Self::LeftBehind(node.id.to_string()),
                Err(_) => Self::TooOld(too_old),
            };
        }
        let newest = status.nodes.iter().filter_map(|node| node.feature_level).max().unwrap_or(0);
        if newest <= status.feature_level {
            return Self::Done;
        }
        let behind = |known: Option<u16>| known.is_none_or(|known| known <= status.feature_level);
        let mut waits: Vec<String> = status
            .nodes
            .iter()
            .filter(|node| behind(node.feature_level))
            .map(|node| match (node.state, &node.version) {
                (NodeState::Down, _) | (_, None) => format!("{} is down", node.id),
                (_, Some(version)) => format!("{} runs version {version}", node.id),
            })
            .collect();
        let proxies = status.nodes.iter().filter_map(|node| node.proxy_level).min();
        if proxies.is_some_and(|known| known <= status.feature_level) {
            let is_secret_due = status.feature_level == level::PEER_SECRETS - 1;
            let or_else = if is_secret_due { ", or a node or proxy has another peer secret" } else { "" };
            waits.push(format!("a proxy runs an older version{or_else}"));
        }
        if !waits.is_empty() {
            return Self::Waits(waits);
        }
        let known = status.nodes.iter().filter_map(|node| node.feature_level).chain(proxies);
        Self::Ready(known.min().unwrap_or(newest))
    }

    /// Describes the next step, or returns `None` if no upgrade is in progress.
    pub fn sentence(&self) -> Option<String> {
        match self {
            Self::Done => None,
            Self::Ready(level) => Some(format!(
                "all processes support feature level {level}: `ringfort upgrade --finish` raises the cluster to it{}",
                draft_warning(*level)
            )),
            Self::Waits(who) => Some(format!("the new version is not everywhere yet: {}", who.join(", "))),
            Self::TooOld(too_old) => Some(too_old.to_string()),
            Self::LeftBehind(node) => Some(format!(
                "node {node} runs a version before 0.6.0, which the other nodes refuse: restart it with their version"
            )),
        }
    }
}

/// Returns the refusal of a node whose version cannot link with this one.
pub(super) fn too_old(node: &NodeStatus) -> Option<VersionTooOld> {
    gate::check_version(&format!("node {}", node.id), node.feature_level?).err()
}

/// Returns a warning about a draft level, to append to a sentence. Empty for a final level.
pub fn draft_warning(level: u16) -> String {
    match level::draft_of(level) {
        0 => String::new(),
        draft => format!(
            "; the level is still a draft (number {draft}), and builds with another draft will refuse its data"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::sample;

    /// Returns the upgrade state of a cluster at level 10, given the levels that each node and its proxies support.
    fn upgrade(known: [(Option<u16>, Option<u16>); 2]) -> Upgrade {
        let mut status = Status { feature_level: 10, ..sample() };
        for (node, (known, proxy)) in status.nodes.iter_mut().zip(known) {
            node.state = if known.is_some() { NodeState::Up } else { NodeState::Down };
            node.version = known.map(|level| format!("0.{level}.0"));
            (node.feature_level, node.proxy_level) = (known, proxy);
        }
        Upgrade::of(&status)
    }

    #[test]
    fn an_upgrade_is_ready_when_every_node_and_every_proxy_knows_a_newer_level() {
        assert_eq!(upgrade([(Some(10), None), (Some(10), Some(10))]), Upgrade::Done);
        assert_eq!(upgrade([(Some(10), Some(11)), (None, None)]), Upgrade::Done, "nobody knows more");
        assert_eq!(upgrade([(Some(11), None), (Some(12), Some(11))]), Upgrade::Ready(11));
        assert_eq!(upgrade([(Some(12), None), (Some(12), Some(11))]), Upgrade::Ready(11));
        let waits = |known| upgrade(known).sentence().expect("something is to be done");
        assert!(waits([(Some(11), None), (Some(10), None)]).ends_with("yet: n2 runs version 0.10.0"));
        assert!(waits([(Some(11), None), (None, None)]).ends_with("yet: n2 is down"));
        assert!(
            waits([(Some(11), Some(11)), (Some(11), Some(10))])
                .contains("yet: a proxy runs an older version")
        );
    }

    #[test]
    fn a_node_before_the_served_level_is_named() {
        let sentence =
            upgrade([(Some(11), None), (Some(9), None)]).sentence().expect("something is to be done");
        assert!(sentence.starts_with("node n2 runs a version before 0.6.0"), "{sentence}");
        assert!(sentence.ends_with("restart it with their version"), "{sentence}");

        let mut unraised = Status { feature_level: 9, ..sample() };
        unraised.nodes[0].feature_level = Some(9);
        assert!(matches!(Upgrade::of(&unraised), Upgrade::TooOld(_)));
    }
}
