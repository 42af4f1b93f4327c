//! Checks the groups that rest.

use super::World;
use crate::laws::no_work_at_rest;
use ringfort_engine::shard::Group;

impl World {
    /// Compares each resting leader of a worker with the replicas that follow it.
    pub(super) fn check_rest(&mut self, node: usize, worker: usize) -> Result<(), String> {
        let Some(core) = &self.nodes[node].workers[worker].core else { return Ok(()) };
        let indexes = |group: &Group| (group.raft().last_index(), group.raft().commit_index());
        for leader in core.groups().filter(|group| group.raft().is_leader() && group.raft().is_resting()) {
            self.report.resting_leaders += 1;
            let follows = |other: &&Group| {
                (other.incarnation(), other.raft().term(), other.raft().leader())
                    == (leader.incarnation(), leader.raft().term(), Some(leader.raft().replica()))
                    && leader.raft().membership().contains(other.raft().replica())
            };
            let replicas = self.nodes.iter().filter_map(|other| other.replica(leader.id(), core.splits()));
            for follower in replicas.filter(follows) {
                no_work_at_rest(indexes(leader), indexes(follower)).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
