//! A node's answer to the question whether its replicas follow the settings of an epoch.
//!
//! | frame | body |
//! | --- | --- |
//! | request | the epoch (8 bytes) |
//! | answer | a [`SettingsReport`] as JSON |

use serde::{Deserialize, Serialize};

/// How far the replicas of a worker or a node follow the settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsReport {
    /// The first slot of each partition that is led here under the settings. Unlike its number, that slot also
    /// identifies a partition during a split.
    pub led_slots: Vec<u16>,
    /// Whether some partition is led here under older settings.
    pub is_leader_behind: bool,
    /// Whether some replica here that follows a leader has older settings.
    pub is_follower_behind: bool,
}

impl SettingsReport {
    /// Adds the report of another worker or node.
    pub fn add(&mut self, other: &Self) {
        self.led_slots.extend(&other.led_slots);
        self.is_leader_behind |= other.is_leader_behind;
        self.is_follower_behind |= other.is_follower_behind;
    }
}

/// Whether `name` is a setting that replicas may read, and not only the process to which a client is connected.
pub fn is_read_by_replicas(name: &str) -> bool {
    const OF_PORTS: [&str; 13] = [
        super::ACKNOWLEDGE,
        super::ATOMIC_MULTIKEY,
        super::CLIENT_OUTPUT_BUFFER_LIMIT,
        super::LATENCY_TRACKING,
        super::LATENCY_TRACKING_INFO_PERCENTILES,
        super::MAXCLIENTS,
        super::PIPELINE_ORDER,
        super::PROTECTED_MODE,
        super::REQUIREPASS,
        super::SENTINEL_NAMES,
        super::SLOWLOG_LOG_SLOWER_THAN,
        super::SLOWLOG_MAX_LEN,
        super::TIMEOUT,
    ];
    super::find(name.as_bytes()).is_some() && !OF_PORTS.contains(&name)
}
