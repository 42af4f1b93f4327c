//! The second connection between two nodes, and runs in which large values cross slow links and a follower falls behind.

use super::local_clients::LocalClient;
use super::network::peers_conn;
use super::{Event, World};
use crate::laws::{steady_terms, within_window};
use crate::node::Node;
use crate::options::SECOND;
use ringfort_engine::worker::core::largest_window;
use ringfort_resp::reply::Value;
use ringfort_wire::frame;
use ringfort_wire::hello::Channel;

/// The time by which the preferred leaders lead.
pub(super) const FIRST_US: u64 = 7 * SECOND;
/// Time between two looks of the writer.
const EVERY_US: u64 = 50_000;
/// The time that one burst of values takes on a link, well above an election timeout.
const BURST_MS: u64 = 900;

/// The client that writes large values.
#[derive(Default)]
pub(super) struct Writer {
    client: Option<LocalClient>,
    unanswered: u64,
    terms: Vec<u64>,
}

impl World {
    /// These connections are created right after the first ones, in the same order.
    fn bulk_conn(&self, a: usize, b: usize) -> usize {
        peers_conn(a, b) + peers_conn(self.nodes.len(), 0)
    }

    /// Sends a worker's bulk on the connections that are open, and checks it against the window.
    pub(super) fn flush_bulk(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let Some(mut core) = self.nodes[node].workers[worker].core.take() else { return Ok(()) };
        let mut result = Ok(());
        core.send_bulk_output(|to, to_worker, frames| {
            let conn = self.bulk_conn(node, self.node_number(&to.0));
            let end = usize::from(self.conns[conn].ends[0] == node);
            if !frames.is_empty() && self.conns[conn].knows[1 - end] {
                // A fault may leave frames on a link that no longer count.
                let earlier = if self.options.has_large_values { self.unsent_bytes(conn, end) } else { 0 };
                let sizes: Vec<usize> = [earlier].into_iter().chain(frame_sizes(frames)).collect();
                if let Err(violation) = within_window(&sizes, largest_window(&self.options.limits)) {
                    result = Err(format!("n{}: {violation}", node + 1));
                }
                self.send_to(conn, end, to_worker, std::mem::take(frames));
            }
            self.unsent_bytes(conn, end)
        });
        self.nodes[node].workers[worker].core = Some(core);
        result
    }

    fn unsent_bytes(&self, conn: usize, end: usize) -> usize {
        let us = self.conns[conn].streams[end].busy_until.saturating_sub(self.now);
        (us * self.options.link_bytes_per_ms / 1000) as usize
    }

    /// Writes the next burst of large values once the last is answered, and checks that no term has changed.
    pub(super) fn write_large_values(&mut self) -> Result<(), String> {
        let groups = self.nodes.iter().flat_map(Node::cores).flat_map(|core| core.groups());
        let terms: Vec<u64> = groups.map(|group| group.raft().term()).collect();
        let client = self.writer.client.unwrap_or_else(|| {
            self.writer.terms.clone_from(&terms);
            self.open_proxy_client(0).expect("no proxy is paused")
        });
        self.writer.client = Some(client);
        steady_terms(&self.writer.terms, &terms).map_err(|violation| violation.to_string())?;
        while let Some(reply) = self.local_clients.read(client)? {
            if matches!(reply, Value::Error(_)) {
                return Err(format!("a large value gets {reply:?}"));
            }
            self.writer.unanswered -= 1;
        }
        if self.is_healed {
            return match self.writer.unanswered {
                0 => Ok(()),
                count => Err(format!("liveness: {count} large values are unanswered")),
            };
        }
        // Two nodes lose their bulk again and again, and have to catch up.
        if self.rng.one_in(20) {
            self.break_conn(self.bulk_conn(0, 1));
        }
        if self.writer.unanswered == 0 && self.now + 3 * SECOND < self.options.faults_us {
            self.writer.unanswered = self.rng.spread(1, 200);
            let value =
                "x".repeat((BURST_MS * self.options.link_bytes_per_ms / self.writer.unanswered) as usize);
            for key in 0..self.writer.unanswered {
                let set =
                    format!("*3\r\n$3\r\nSET\r\n$9\r\nlarge:{key:03}\r\n${}\r\n{value}\r\n", value.len());
                self.act_as(client, Some(set.as_bytes()));
            }
        }
        self.after(EVERY_US, Event::LargeValues);
        Ok(())
    }
}

fn frame_sizes(mut bytes: &[u8]) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let size = frame::next(bytes, Channel::Raft).unwrap()?.consumed;
        bytes = &bytes[size..];
        Some(size)
    })
}
