//! Decides when a node asks another one directly, because the boards of the pulse do not vouch for it.

use ringfort_engine::worker::Shared;
use ringfort_engine::worker::pulse::HeardNode;
use ringfort_net::system::spawn_local;
use ringfort_wire::ClusterMap;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How long the boards get to hear a node for the first time.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// How readily this node asks others.
#[derive(Clone, Copy)]
pub(super) enum Role {
    /// Below level 11, it asks all.
    WithoutPulse,
    /// It asks any node that some keeper doubts.
    Keeper,
    /// It asks only a node that all keepers have lost. If all asked all, an overloaded cluster would get even more work.
    Other { has_board: bool },
}

impl Role {
    pub(super) fn of(shared: &Shared, map: &ClusterMap) -> Self {
        match map.has_pulse() {
            false => Self::WithoutPulse,
            true if map.keepers().contains(&&shared.node) => Self::Keeper,
            true => Self::Other { has_board: shared.pulse.has_board() },
        }
    }
}

/// The task that asks one node, while there must be one. It ends when this is dropped.
pub(super) struct DirectLink {
    task: Option<JoinHandle<()>>,
    /// When the task must start, unless the boards vouch for the node by then.
    due: Instant,
}

impl Default for DirectLink {
    fn default() -> Self {
        Self { task: None, due: Instant::now() + FIRST_WAIT }
    }
}

impl Drop for DirectLink {
    fn drop(&mut self) {
        self.task.take().iter().for_each(JoinHandle::abort);
    }
}

impl DirectLink {
    /// Returns the node's notes if the boards can be relied on. Otherwise it runs `ask`: at once if a link to the node has closed,
    /// and else after `patience`.
    pub(super) fn follow<'a, F: Future<Output = ()> + 'static>(
        &mut self,
        role: Role,
        heard: Option<&'a HeardNode>,
        patience: Duration,
        ask: impl FnOnce() -> F,
    ) -> Option<&'a HeardNode> {
        let (now, is_closed) = (Instant::now(), heard.is_some_and(HeardNode::is_closed));
        let is_alive = |heard: &&HeardNode| match role {
            Role::WithoutPulse | Role::Keeper => heard.is_vouched(),
            Role::Other { .. } => heard.is_heard() && !is_closed,
        };
        if let Some(heard) = heard.filter(is_alive) {
            *self = Self { task: None, due: now + patience };
            return Some(heard);
        }
        let is_due = match role {
            Role::WithoutPulse => true,
            Role::Keeper => is_closed || self.due <= now,
            Role::Other { has_board } => is_closed || self.due <= now && has_board && heard.is_some(),
        };
        if is_due && self.task.is_none() {
            self.task = Some(spawn_local(ask()));
        }
        None
    }
}
