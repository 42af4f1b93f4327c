//! Checks the replies BUSY. A script passes `busy-reply-threshold` only in a few runs, when a fault holds it up.

use super::World;
use crate::laws::busy_behind_a_script;
use ringfort_engine::shard::Group;
use ringfort_resp::Value;

/// The BUSY replies that are not checked yet, as the times at which their requests were sent.
#[derive(Default)]
pub(super) struct BusyReplies(Vec<u64>);

impl BusyReplies {
    /// Notes a BUSY for [`World::check_busy`], and turns it into a TRYAGAIN, which all workloads know as not executed.
    pub(super) fn note(&mut self, reply: &mut Value, sent_us: u64) {
        if let Value::Error(error) = reply
            && error.starts_with("BUSY ")
        {
            self.0.push(sent_us);
            error.insert_str(0, "TRYAGAIN ");
        }
    }
}

impl World {
    /// Runs after each turn of a worker.
    pub(super) fn check_busy(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let replies = std::mem::take(&mut self.local_clients.busy.0);
        // The script of a paused node stays overdue without any turn.
        let workers = match replies.is_empty() {
            true => vec![&self.nodes[node].workers[worker]],
            false => self.nodes.iter().flat_map(|node| &node.workers).collect(),
        };
        if workers
            .iter()
            .flat_map(|worker| &worker.core)
            .any(|core| core.groups().any(Group::has_overdue_script))
        {
            self.scripts.overdue_us = Some(self.now);
        }
        let check = |sent_us| busy_behind_a_script(sent_us, self.scripts.overdue_us);
        replies.into_iter().try_for_each(check).map_err(|violation| violation.to_string())
    }
}
