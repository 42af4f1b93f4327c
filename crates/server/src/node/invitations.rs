//! A cluster invites its new members, whose config file may list none of its nodes.
//!
//! When all nodes are replaced at once, the new ones find only each other in that file, and form a second cluster of the same
//! name. A node leaves such a cluster for the one that invites it, as long as nothing has been stored there: it stops, sets its
//! files aside and starts again.

use super::control::{Control, PROBE_TIMEOUT};
use super::joining::voters;
use ringfort_wire::hello::Invitation;
use ringfort_wire::{FrameKind, GroupId, frame};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Time between two invitations of a node.
const INTERVAL: Duration = Duration::from_secs(1);
/// The variable in which a node that starts again finds its invitation. It would otherwise form that second cluster again.
pub const VARIABLE: &str = "RINGFORT_INVITATION";

/// The node has left an empty cluster, and must start again to join the one that has invited it.
#[derive(Debug, thiserror::Error)]
#[error("the node has left an empty cluster for the one that has invited it: start it again")]
pub struct Invited {
    /// The value for [`VARIABLE`].
    pub json: String,
}

/// The invitation with which this process was started again, if it was.
pub(super) fn inherited() -> Option<Invitation> {
    serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
}

impl Control {
    /// While this node leads the meta group, invites the members that have not joined.
    pub(super) async fn invite_new_members(self: Rc<Self>) {
        while let Some(map) = self.shared.map() {
            let new: Vec<_> =
                map.nodes.iter().filter(|node| node.store_id == 0 && !node.is_leaving).collect();
            if new.is_empty() {
                self.shared.newer_than(map.epoch).await;
                continue;
            }
            let leads =
                self.shared.statuses().iter().any(|group| group.id == GroupId::META && group.is_leader);
            let invitation =
                Invitation { name: map.name.clone(), cluster_id: map.cluster_id, voters: voters(&map) };
            let mut question = Vec::new();
            frame::put(&mut question, FrameKind::Invitation, |out| {
                drop(serde_json::to_writer(out, &invitation))
            });
            let mut sent = JoinSet::new();
            for node in new.into_iter().filter(|_| leads).cloned() {
                let (control, question) = (Rc::clone(&self), question.clone());
                sent.spawn_local(async move {
                    drop(control.query(&node.id, &node.peer, PROBE_TIMEOUT, &question, &mut Vec::new()).await)
                });
            }
            tokio::join!(sent.join_all(), tokio::time::sleep(INTERVAL));
        }
    }

    /// Waits for an invitation for which this node would leave its cluster.
    pub(super) async fn await_invitation(&self) {
        let mut invitations = self.invitation.subscribe();
        while invitations.changed().await.is_ok() && self.acceptable_invitation().is_none() {}
    }

    /// The invitation of another cluster with this one's name, if this one is still as it has formed, and has no data.
    pub(super) fn acceptable_invitation(&self) -> Option<Invitation> {
        let (map, invitation) = self.shared.map().zip(self.invitation.borrow().clone())?;
        let is_empty = self.shared.statuses().iter().all(|group| group.keys == 0)
            && self.shared.leaders.replaying().is_empty()
            && self.shared.leaders.sizes(map.splits()).into_iter().all(|bytes| bytes == Some(0))
            && map.functions().libraries.is_empty();
        let is_twin = invitation.name == map.name && invitation.cluster_id != map.cluster_id;
        (is_twin && map.planned_epoch == 1 && is_empty).then_some(invitation)
    }
}
