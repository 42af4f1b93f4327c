//! What a live import has last told a node, for the status and the metrics.

use serde::{Deserialize, Serialize};

/// What a node knows of one running import.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportStatus {
    /// The number of the import's folder, which outlasts its restarts; 0 without `--state`.
    pub state: u32,
    /// The id of an import without a folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    /// `None` until this node has had a report.
    pub reported_lag_ms: Option<u64>,
    /// The time since the report, or since this node has learned of the import.
    pub age_ms: u64,
}

impl ImportStatus {
    /// Silence from which an import counts as away. It reports every two seconds, and a dead node may delay that.
    pub const AWAY_MS: u64 = 15_000;

    /// The number under which the import reports.
    pub fn number(&self) -> u32 {
        self.id.unwrap_or(self.state)
    }

    /// Whether the import has not reported for too long.
    pub fn is_away(&self) -> bool {
        self.age_ms >= Self::AWAY_MS
    }

    /// How far the cluster is behind the source. That grows while the import is away.
    pub fn lag_ms(&self) -> u64 {
        self.reported_lag_ms.unwrap_or(0).saturating_add(if self.is_away() { self.age_ms } else { 0 })
    }
}
