//! Names the running nodes that cannot reach each other. Does no I/O.

use super::merge::{NodeState, NodeStatus};
use super::upgrade::too_old;

/// One sentence for each node that cannot reach others, although they answer this process.
pub(super) fn problems(nodes: &[NodeStatus]) -> Vec<String> {
    // The links of a node that is too old are refused, which the state of the upgrade reports.
    let up = || nodes.iter().filter(|node| node.state == NodeState::Up && too_old(node).is_none());
    let sentence = |node: &NodeStatus| {
        let others = up().filter(|other| node.unreached.contains(&other.id));
        let names = others.map(|other| other.id.0.as_str()).collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| {
            format!("{} cannot reach {names}: check both directions between the `peer` addresses", node.id)
        })
    };
    up().filter_map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{health, sample};
    use super::*;

    #[test]
    fn a_cut_is_named_only_if_both_nodes_run() {
        let mut nodes = sample().nodes;
        nodes[0].unreached = [nodes[1].id.clone()].into();
        assert!(problems(&nodes).is_empty());
        nodes[1].state = NodeState::Up;
        assert!(problems(&nodes).concat().starts_with("n1 cannot reach n2:"));
        nodes[1].is_replaced = true;
        assert!(health::problems(&nodes, &[], true, 10).concat().starts_with("n2 runs, but counts as down"));
        nodes[1].feature_level = Some(9);
        assert!(problems(&nodes).is_empty(), "the network is blamed for a version");
    }
}
