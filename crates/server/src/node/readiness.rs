//! Checks whether the node reaches any leader, for its health checks and its Sentinel port.

use super::control::Control;
use ringfort_engine::shard::GroupStatus;
use ringfort_engine::worker::shared::Shared;
use ringfort_net::EVENTS_PAUSE;
use ringfort_net::system::spawn_local;
use std::rc::Rc;

impl Control {
    /// Keeps the state of the health checks up to date, for as long as the node runs.
    pub(super) async fn watch_readiness(self: Rc<Self>) {
        let contact = &self.metrics.contact;
        let mut settling = spawn_local(Rc::clone(&self).settle());
        loop {
            self.next_look().await;
            let was_cut_off = contact.is_cut_off();
            // Time in which this thread did not run does not count: the workers may have had no CPU either.
            contact.record(knows_leader(&self.shared), EVENTS_PAUSE);
            if contact.is_cut_off() && !was_cut_off {
                // The replicas fall behind now, so no other node may be stopped until they have caught up again.
                settling.abort();
                settling = spawn_local(Rc::clone(&self).settle());
            }
        }
    }
}

fn knows_leader(shared: &Shared) -> bool {
    // On a busy link, announcements may expire while entries still arrive. Only a voter notices a silent leader.
    let follows = |replica: &GroupStatus| {
        replica.id.partition().is_some()
            && replica.leader.is_some()
            && replica.membership.voters.contains(&replica.replica)
    };
    shared.map().is_some_and(|map| {
        map.partitions.iter().any(|partition| shared.leaders.of(partition, &map).is_some())
    }) || shared.statuses().iter().any(follows)
}
