//! Says what `acknowledge leader` gives up, and sums up the writes that the nodes have answered under it. Does no I/O.

use crate::terminal::output::{counted, grouped};
use ringfort_cluster::node_report::LeaderAcknowledged;

pub(super) fn sum<'a>(nodes: impl Iterator<Item = &'a LeaderAcknowledged>) -> LeaderAcknowledged {
    nodes.fold(LeaderAcknowledged::default(), |sum, node| LeaderAcknowledged {
        is_default: sum.is_default || node.is_default,
        writes: sum.writes.saturating_add(node.writes),
        unconfirmed: sum.unconfirmed.saturating_add(node.unconfirmed),
        lost: sum.lost.saturating_add(node.lost),
    })
}

/// The risk and the figures in words; empty if neither the setting nor a client of a node has chosen `leader`.
pub(super) fn sentences(counts: &LeaderAcknowledged) -> Vec<String> {
    let who = match (counts.is_default, counts.writes) {
        (true, _) => "leader: a SET is answered before a majority has it",
        (false, 1..) => "majority, but some connections have chosen leader",
        (false, 0) => return Vec::new(),
    };
    let writes = counted(counts.writes, "such write", "such writes");
    let [unconfirmed, lost] = [counts.unconfirmed, counts.lost].map(grouped);
    vec![
        who.to_owned(),
        "without WAIT, it can be lost with its leader on a node's port,".to_owned(),
        "and with both its leader and its proxy otherwise".to_owned(),
        format!("on nodes' ports: {writes}, {unconfirmed} unconfirmed, {lost} may be lost"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn sentences(nodes: Value) -> Vec<String> {
        super::sentences(&sum(serde_json::from_value::<Vec<LeaderAcknowledged>>(nodes).unwrap().iter()))
    }

    #[test]
    fn only_a_cluster_that_uses_it_is_warned() {
        assert!(sentences(json!([{}])).is_empty());
        assert!(sentences(json!([{}, {"is_default": true}]))[0].starts_with("leader: "));
        let used = sentences(json!([{"writes": 999, "lost": 2}, {"writes": 1, "unconfirmed": 1}]));
        assert!(used[0].starts_with("majority, but"));
        assert_eq!(used[3], "on nodes' ports: 1,000 such writes, 1 unconfirmed, 2 may be lost");
    }
}
