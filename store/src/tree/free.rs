//! Taking a tree apart in bounded steps.

use std::sync::Arc;

use super::{Node, Order, Tree};

/// What is left of trees that are no longer needed.
pub(crate) struct TreeGarbage<O: Order> {
    /// Nodes whose share is to be given back.
    nodes: Vec<Node<O>>,
}

impl<O: Order> Default for TreeGarbage<O> {
    fn default() -> Self {
        Self { nodes: Vec::new() }
    }
}

impl<O: Order> From<Tree<O>> for TreeGarbage<O> {
    fn from(tree: Tree<O>) -> Self {
        Self { nodes: vec![tree.root.node] }
    }
}

impl<O: Order> TreeGarbage<O> {
    /// Adds another tree.
    pub(crate) fn push(&mut self, tree: Tree<O>) {
        self.nodes.push(tree.root.node);
    }

    /// Frees one leaf, or gives back the share of a node that somebody else has too, with all that is below it. Returns
    /// false when nothing is left.
    pub(crate) fn step(&mut self) -> bool {
        while let Some(node) = self.nodes.pop() {
            let Node::Inner(inner) = node else { break };
            let Some(inner) = Arc::into_inner(inner) else { break };
            self.nodes.extend(inner.into_children().into_iter().map(|child| child.node));
        }
        !self.nodes.is_empty()
    }
}
