//! Frees trees incrementally, in bounded steps.

use std::sync::Arc;

use super::{Node, Order, Tree};

/// The nodes of discarded trees that have not been freed yet.
pub(crate) struct TreeGarbage<O: Order> {
    /// A stack of node references that are still to be released.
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

    /// Frees one leaf, or releases one subtree whose leaves are all still shared. Returns whether anything is left.
    pub(crate) fn step(&mut self) -> bool {
        while let Some(node) = self.nodes.pop() {
            let Node::Inner(inner) = node else { break };
            let Some(inner) = Arc::into_inner(inner) else { break };
            // Shared children are released at once, which frees nothing. The old version of a collection that the undo
            // log kept thus takes a step for each leaf that was changed, and not one for each of its neighbours.
            let children = inner.into_children().into_iter().map(|child| child.node);
            let len = self.nodes.len();
            self.nodes.extend(children.filter(|node| !node.is_shared()));
            if self.nodes.len() == len {
                break;
            }
        }
        !self.nodes.is_empty()
    }
}
