//! Decides which of the clusters that answer at the addresses of a config file is the one that the file means. Does no I/O.
//!
//! An address may have passed to a node of another cluster. But the file need not be exact either: it may list nodes that
//! have left, moved or not joined yet, and may spell an address in another way than the map.

use ringfort_ring::NodeId;
use ringfort_wire::ClusterMap;
use ringfort_wire::map::succession::succeeds;

/// The cluster that a proxy's config file describes.
#[derive(Debug, Clone)]
pub struct ExpectedCluster {
    /// The cluster's name.
    pub name: String,
    /// Each node with its peer address.
    pub nodes: Vec<(NodeId, String)>,
    /// Whether the file has a `password_file`, with which starting nodes close an open cluster.
    pub has_password: bool,
}

/// What has answered at one address of the file.
#[derive(Debug)]
pub(super) struct SeedAnswer {
    pub(super) address: String,
    pub(super) node: NodeId,
    pub(super) map: ClusterMap,
}

/// How sure a choice is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Confidence {
    /// The cluster has at most half of the file's addresses, so a better one may be about to start at the others.
    Low,
    /// Only an answer that is still to come can change the choice.
    High,
    /// No further answer can change the choice.
    Final,
}

/// How well a cluster fits the file. An earlier field counts more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fit {
    has_name: bool,
    /// The file's addresses that the cluster's map has, or at which it answers.
    addresses: usize,
    /// The file's addresses at which the cluster answers.
    answers: usize,
}

impl ExpectedCluster {
    /// Returns the map of the cluster that fits best. `None` if no cluster fits, or two fit equally well.
    pub(super) fn choose<'a>(&self, answers: &'a [SeedAnswer]) -> Option<(&'a ClusterMap, Confidence)> {
        let maps = || answers.iter().map(|answer| &answer.map);
        // The lost nodes of a recovered cluster may outnumber its survivors.
        let current = maps().filter(|map| !maps().any(|other| succeeds(other, map)));
        let fitting: Vec<_> = current.filter_map(|map| Some((self.fit(map, answers)?, map))).collect();
        let &(best, map) = fitting.iter().max_by_key(|(fit, map)| (*fit, map.epoch))?;
        if fitting.iter().any(|(fit, other)| *fit == best && other.cluster_id != map.cluster_id) {
            return None;
        }
        let confidence = if best.has_name && best.addresses == self.nodes.len() && self.is_most(best.answers)
        {
            Confidence::Final
        } else if self.is_most(best.addresses) {
            Confidence::High
        } else {
            Confidence::Low
        };
        Some((map, confidence))
    }

    /// Returns `None` if the file cannot mean the cluster of `map`.
    fn fit(&self, map: &ClusterMap, answers: &[SeedAnswer]) -> Option<Fit> {
        let mut fit = Fit { has_name: map.name == self.name, addresses: 0, answers: 0 };
        // The file's nodes that the cluster has with both their id and their address.
        let mut same_nodes = 0;
        for (id, address) in &self.nodes {
            let answer =
                answers.iter().find(|it| it.address == *address && it.map.cluster_id == map.cluster_id);
            let mapped = map.nodes.iter().find(|node| node.peer == *address).map(|node| &node.id);
            let found = answer.map(|answer| &answer.node).or(mapped);
            fit.answers += usize::from(answer.is_some());
            fit.addresses += usize::from(found.is_some());
            same_nodes += usize::from(found == Some(id));
        }
        let is_possible = if fit.has_name {
            same_nodes > 0 || self.is_most(fit.addresses)
        } else {
            // The file may have a wrong name, but a single address proves nothing.
            same_nodes == self.nodes.len() && same_nodes > 1
        };
        is_possible.then_some(fit)
    }

    fn is_most(&self, nodes: usize) -> bool {
        2 * nodes > self.nodes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::Confidence::{Final, High, Low};
    use super::*;
    use ringfort_wire::map::MapNode;

    /// Parses nodes such as `n1@a n2@b`.
    fn nodes(text: &str) -> Vec<(NodeId, String)> {
        let pairs = text.split(' ').map(|node| node.split_once('@').unwrap());
        pairs.map(|(id, address)| (NodeId(id.to_owned()), address.to_owned())).collect()
    }

    /// Each cluster has a name, members, and the nodes that answer. Returns the position of the one that is chosen.
    fn choose(file: &str, clusters: &[(&str, &str, &str)]) -> Option<(u128, Confidence)> {
        let sample = crate::testing::map(1, 16);
        let mut answers = Vec::new();
        for (cluster_id, &(name, members, answering)) in (0..).zip(clusters) {
            let member = |(id, peer)| MapNode { id, peer, ..sample.nodes[0].clone() };
            let members = nodes(members).into_iter().map(member).collect();
            let map = ClusterMap { cluster_id, name: name.to_owned(), nodes: members, ..sample.clone() };
            let answer = |(node, address)| SeedAnswer { address, node, map: map.clone() };
            answers.extend(nodes(answering).into_iter().map(answer));
        }
        let expected = ExpectedCluster { name: "prod".to_owned(), nodes: nodes(file), has_password: false };
        expected.choose(&answers).map(|(map, confidence)| (map.cluster_id, confidence))
    }

    const ALL: &str = "n1@a n2@b n3@c";

    #[test]
    fn a_cluster_that_has_taken_over_an_address_is_not_chosen() {
        assert_eq!(choose(ALL, &[("test", "n1@a", "n1@a")]), None);
        assert_eq!(choose("n1@a", &[("test", "n1@a", "n1@a")]), None);
        assert_eq!(choose(ALL, &[("prod", "x1@a", "x1@a")]), None);
        assert_eq!(
            choose(ALL, &[("prod", "n1@a n2@b", "n1@a n2@b"), ("prod", ALL, "n3@c")]),
            Some((1, High))
        );
        assert_eq!(choose(ALL, &[("test", ALL, "n1@a n2@b"), ("prod", ALL, "n3@c")]), Some((1, High)));
        assert_eq!(choose(ALL, &[("prod", ALL, "n1@a"), ("prod", ALL, "n2@b n3@c")]), Some((1, Final)));
        assert_eq!(choose(ALL, &[("prod", ALL, "n1@a"), ("prod", ALL, "n2@b")]), None);
    }

    #[test]
    fn an_inexact_file_still_finds_its_cluster() {
        assert_eq!(choose("n2@b", &[("prod", ALL, "n2@b")]), Some((0, Final)));
        assert_eq!(choose("any@service", &[("prod", ALL, "n2@service")]), Some((0, Final)));
        assert_eq!(choose(ALL, &[("prod", "n3@c n4@d n5@e", "n3@c")]), Some((0, Low)));
        assert_eq!(choose(ALL, &[("production", ALL, "n1@a")]), Some((0, High)));
    }
}
