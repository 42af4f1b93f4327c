//! What the feeds have last told this node about themselves, for the status and the metrics.

use super::shared::Shared;
use serde::{Deserialize, Serialize};

/// Silence from which a feed counts as away. It reports every two seconds.
const AWAY_MS: u64 = 6000;

/// One feed. The texts come from a client.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FeedStatus {
    /// The feed's number, in hexadecimal.
    pub(crate) id: String,
    pub(crate) listen: String,
    pub(crate) target: String,
    /// The id that the feed's replicas show; `None` without a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replication_id: Option<String>,
    pub(crate) state: String,
    /// The age of the oldest write that is not in the stream. It grows while the feed is away.
    pub(crate) lag_ms: u64,
    /// The age of the report.
    pub(crate) age_ms: u64,
    pub(crate) gaps: u64,
    pub(crate) last_gap: Option<String>,
    pub(crate) problem: Option<String>,
    pub(crate) readers: u64,
    pub(crate) reader_lag_bytes: u64,
    /// How long the feed may be away without a gap, at the present rate of writes.
    pub(crate) margin_s: Option<u64>,
    /// Whether the feed has completed a cut-over.
    #[serde(skip_serializing)]
    has_ended: bool,
}

impl FeedStatus {
    /// The feeds for which a node records.
    pub(crate) fn all(shared: &Shared) -> Vec<Self> {
        let reports = shared.feeds.reports.lock().clone();
        let parsed = reports.iter().map(|report| Self::parse(report.feed, report.age_ms, &report.report));
        parsed.filter(|feed| !feed.has_ended).collect()
    }

    pub(crate) fn is_away(&self) -> bool {
        self.age_ms >= AWAY_MS
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state == "stopped"
    }

    pub(crate) fn parse(id: u64, age_ms: u64, report: &[u8]) -> Self {
        let mut feed =
            Self { id: format!("{id:016x}"), age_ms, ..serde_json::from_slice(report).unwrap_or_default() };
        if feed.is_away() {
            feed.lag_ms = feed.lag_ms.saturating_add(age_ms);
        }
        feed
    }
}
