//! How long the side that has connected may keep a link that has a peer secret but no TLS.
//!
//! The older node at the other end stops during an upgrade, but somebody in the middle can keep the near half of its
//! link open. So the side that has connected must end such a link itself.

use super::Link;
use crate::system::now;
use core::time::Duration;
use ringfort_wire::PeerSecret;
use ringfort_wire::hello::HelloAck;
use std::time::Instant;

/// How long a plain link may supply cluster maps. Somebody in the middle could withhold the map that raises the feature
/// level, but cannot pass a new handshake once the node can encrypt.
pub(super) const MAP_LINK_AGE_MAX: Duration = Duration::from_secs(10);

/// The limits of a plain link to an older node, in a cluster that has a peer secret.
#[derive(Debug, Clone, Copy)]
pub struct PlainLimits {
    /// The highest feature level that the node supports.
    node_level: u16,
    opened: Instant,
}

impl PlainLimits {
    /// The limits of a link that has just been opened; `None` if the link is encrypted, or there is no secret.
    pub fn of(link: &Link, ack: &HelloAck, secret: Option<&PeerSecret>) -> Option<Self> {
        (secret.is_some() && !link.is_tls()).then(|| Self { node_level: ack.feature_level, opened: now() })
    }

    /// Whether the link must end because the cluster is at feature level `level`.
    pub fn is_outgrown(&self, level: u16) -> bool {
        self.node_level < level
    }

    /// Whether a link that supplies maps must end, by the cluster's feature level or by its own age.
    pub fn ends_map_link(&self, level: u16, now: Instant) -> bool {
        self.is_outgrown(level) || MAP_LINK_AGE_MAX <= now.saturating_duration_since(self.opened)
    }
}
