//! What a feed has last told a node about itself, for the status and the metrics.

use serde::{Deserialize, Serialize};

/// Silence from which a feed counts as away. It reports every two seconds.
const AWAY_MS: u64 = 6000;

/// One feed. The texts come from a client.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FeedStatus {
    /// The feed's number, in hexadecimal.
    pub id: String,
    /// The address at which the feed serves its readers.
    pub listen: String,
    /// The kind of server for which the feed writes its stream.
    pub target: String,
    /// The id that the feed's replicas show; `None` without a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_id: Option<String>,
    /// What the feed is doing, such as `stopped`.
    pub state: String,
    /// The age of the oldest write that is not in the stream. It grows while the feed is away.
    pub lag_ms: u64,
    /// The age of the report.
    pub age_ms: u64,
    /// The number of gaps, after which readers copy again.
    pub gaps: u64,
    /// The cause of the last gap.
    pub last_gap: Option<String>,
    /// What keeps the feed from working, if anything.
    pub problem: Option<String>,
    /// The number of readers.
    pub readers: u64,
    /// The bytes that the slowest reader lacks.
    pub reader_lag_bytes: u64,
    /// How long the feed may be away without a gap, at the present rate of writes.
    pub margin_s: Option<u64>,
    /// Whether the feed has completed a cut-over.
    #[serde(skip_serializing)]
    pub has_ended: bool,
}

impl FeedStatus {
    /// Whether the feed has not reported for too long.
    pub fn is_away(&self) -> bool {
        self.age_ms >= AWAY_MS
    }

    /// Whether the feed has reported its stop.
    pub fn is_stopped(&self) -> bool {
        self.state == "stopped"
    }

    /// Reads the JSON of a report that is `age_ms` old.
    pub fn parse(id: u64, age_ms: u64, report: &[u8]) -> Self {
        let mut feed =
            Self { id: format!("{id:016x}"), age_ms, ..serde_json::from_slice(report).unwrap_or_default() };
        if feed.is_away() {
            feed.lag_ms = feed.lag_ms.saturating_add(age_ms);
        }
        feed
    }
}
