//! Simulates the links from a node worker's hub to the workers of all nodes. Each is created on demand.

use super::World;
use crate::net::Use;

impl World {
    /// Opens the links that a worker's hub needs, and sends its output.
    pub(super) fn flush_hub(&mut self, node: usize, worker: usize) {
        let Some(core) = &mut self.nodes[node].workers[worker].core else { return };
        let (wanted, output, hub) = (core.wanted_hub_links(), core.take_hub_output(), worker as u16);
        for (to, worker) in wanted {
            let (ends, what) = ([node, self.node_number(&to.0)], Use::Hub { hub, worker });
            if !self.conns.iter().rev().any(|c| c.ends == ends && c.what == what) {
                self.add_conn(ends, what);
            }
        }
        for (link, bytes) in output {
            let conn = self.find_conn(|c| c.ends[0] == node && c.knows[0] && c.hub_link == Some((hub, link)));
            self.send_to(conn, 1, 0, bytes);
        }
    }

    pub(super) fn connect_hub(&mut self, conn: usize, hub: u16, worker: u16) {
        let c = &mut self.conns[conn];
        let (from, to) = (c.ends[0], &mut self.nodes[c.ends[1]]);
        let (id, workers) = (to.id.clone(), to.workers_len());
        c.number = to.workers[usize::from(worker)]
            .core
            .as_mut()
            .map_or(0, |core| core.link_open(ringfort_resp::level::NEWEST));
        let core = self.nodes[from].workers[usize::from(hub)].core.as_mut();
        c.hub_link = core.map(|core| (hub, core.hub_link_up(&id, worker, workers)));
        self.want_turn(from, hub.into());
    }

    /// Passes received bytes to the hub, or reports that the link closed if `bytes` is `None`.
    pub(super) fn deliver_to_hub(&mut self, conn: usize, bytes: Option<&[u8]>) -> Result<(), String> {
        let (node, Some((hub, link))) = (self.conns[conn].ends[0], self.conns[conn].hub_link) else {
            return Ok(());
        };
        self.want_turn(node, hub.into());
        let now = self.nodes[node].clocks.now(self.now);
        let Some(core) = &mut self.nodes[node].workers[usize::from(hub)].core else { return Ok(()) };
        match bytes {
            Some(bytes) => {
                _ = core
                    .hub_link_data(link, bytes, now)
                    .map_err(|e| format!("a node sent a bad note: {e}"))?
            }
            None => core.hub_link_down(link),
        }
        Ok(())
    }
}
