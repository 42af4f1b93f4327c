//! Decides how many workers serve a node's proxy port.
//!
//! Each of them has a link to every worker of every node. If all served, a hundred nodes with 32 workers would have 100,000 links
//! each. So from about a dozen such nodes on, fewer workers take clients, and the number of links stays the same.

use super::{MapSource, Shared};

/// Most links that the proxy ports of all nodes have to one node. That leaves a quarter of what its peer port accepts.
pub const PORT_LINKS_MAX: usize = 12_288;

impl Shared {
    /// The number of workers that take clients, from the first on.
    pub(super) fn serving_workers(&self) -> usize {
        let nodes = self.maps.borrow().as_ref().map_or(1, |map| map.nodes.len());
        match self.options.map_source {
            MapSource::Node => serving_workers(nodes, self.options.workers, self.options.port_links_max),
            _ => self.options.workers.max(1),
        }
    }
}

fn serving_workers(nodes: usize, workers: usize, links_max: usize) -> usize {
    (links_max / (nodes * workers).max(1)).min(workers).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_of_a_node_stop_growing() {
        assert_eq!([3, 12, 20, 100].map(|nodes| serving_workers(nodes, 32, PORT_LINKS_MAX)), [32, 32, 19, 3]);
        assert!(
            (1..=256).all(|nodes| nodes * serving_workers(nodes, 32, PORT_LINKS_MAX) * 32 <= PORT_LINKS_MAX)
        );
    }
}
