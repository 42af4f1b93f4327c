//! What a feed says of itself: to the nodes, which show it in `ringfort status` and their metrics, and in INFO and ROLE.

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_resp::ReplyWriter;
use serde::Serialize;

use super::history::Reached;
use super::readers::{Phase, Reader};
use super::shared::Shared;
use crate::checks::KeyCounts;

/// Most characters of a text, so that the report stays within its limit even if each needs an escape.
const TEXT_CHARS_MAX: usize = 850;
/// A batch is written at least every second. One that is older than this shows a disk that stands still.
const BATCH_AGE_MS: u64 = 2000;

#[derive(Serialize)]
pub(super) struct Report {
    listen: String,
    target: String,
    replication_id: Option<String>,
    state: &'static str,
    lag_ms: u64,
    gaps: u64,
    last_gap: Option<String>,
    problem: Option<String>,
    readers: usize,
    reader_lag_bytes: u64,
    margin_s: Option<u64>,
    /// Whether a cut-over is final, so that nobody need miss the feed.
    has_ended: bool,
    reached: Option<Reached>,
}

impl Report {
    pub(super) fn of(shared: &Shared) -> Self {
        let (now, durable, readers) = (SystemClock.now(), shared.durable(), readers_of(shared));
        let started = readers.iter().filter(|reader| reader.phase != Phase::AwaitingCopy);
        let slowest = started.map(Reader::offset).min();
        let unwritten_ms = match durable.checkpoint.complete_ms {
            0 => 0,
            complete_ms => now.wall_ms.saturating_sub(complete_ms).saturating_sub(BATCH_AGE_MS),
        };
        let margin_s = shared.nodes.lock().values().filter_map(|node| node.margin_s).min();
        let problem = shared.problem();
        let reached = Reached::of(shared);
        let feed = shared.feed.lock();
        let (gaps, last_gap) = feed.gaps();
        Self {
            listen: shared.setup.address.to_string(),
            target: shared.setup.dialect.name(),
            replication_id: feed.id().map(str::to_owned),
            state: match (feed.stopped(), feed.id()) {
                (Some(_), _) => "stopped",
                (None, Some(_)) => "streaming",
                (None, None) => "starting",
            },
            lag_ms: feed.lag_ms(now).max(unwritten_ms),
            gaps,
            last_gap: (gaps != 0).then(|| one_line(last_gap)),
            problem: feed.stopped().map(ToString::to_string).or(problem).as_deref().map(one_line),
            readers: readers.len(),
            reader_lag_bytes: slowest.map_or(0, |offset| durable.extent.end.saturating_sub(offset)),
            margin_s,
            reached,
            has_ended: feed.map().following().fence().is_some_and(|fence| fence.is_final),
        }
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// Returns the reply to INFO, which always has all sections. `counts` are those behind the fence of the asking connection.
pub(super) fn info(shared: &Shared, counts: Option<&KeyCounts>) -> String {
    let (report, durable, map) = (Report::of(shared), shared.durable(), shared.map());
    let fence =
        map.following().fence().map_or("none", |fence| if fence.is_final { "final" } else { "timed" });
    let queued_bytes = shared.feed.lock().queued_bytes();
    let first_offset = durable.extent.start().max(durable.checkpoint.first_offset);
    let readers = shared.readers.lock();
    let mut lines = vec![
        "# Server\nredis_version:7.0.0\nredis_mode:standalone".to_owned(),
        format!("run_id:{:040x}", shared.setup.number),
        format!("ringfort_version:{}\nringfort_feed:1", env!("CARGO_PKG_VERSION")),
        format!("ringfort_cluster_id:{:032x}", map.cluster_id),
        format!("ringfort_feed_target:{}", report.target),
        "\n# Persistence\nloading:0\nrdb_bgsave_in_progress:0\naof_rewrite_in_progress:0".to_owned(),
        format!("\n# Stats\npubsub_channels:0\nsync_full:{}", readers.copied),
        format!("sync_partial_ok:{}", readers.continued),
        format!("\n# Replication\nrole:master\nconnected_slaves:{}", readers.all.len()),
    ];
    lines.extend(readers.all.values().enumerate().map(
        |(nth, Reader { address, phase, acknowledged, .. })| {
            let (ip, port, offset) = (address.ip(), address.port(), acknowledged.unwrap_or(0));
            format!("slave{nth}:ip={ip},port={port},state={},offset={offset}", phase.name())
        },
    ));
    lines.extend([
        format!("master_replid:{:0>40}", durable.checkpoint.id),
        format!("master_repl_offset:{}", durable.extent.end),
        format!("repl_backlog_first_byte_offset:{}", first_offset + 1),
        format!("repl_backlog_histlen:{}", durable.extent.end.saturating_sub(first_offset)),
        format!("\n# Feed\nfeed_state:{}", report.state),
        format!("feed_lag_ms:{}", report.lag_ms),
        format!("feed_queued_bytes:{queued_bytes}"),
        format!("feed_gaps:{}", report.gaps),
        format!("feed_last_gap:{}", report.last_gap.unwrap_or_default()),
        format!("feed_problem:{}", report.problem.unwrap_or_default()),
        format!("feed_fence:{fence}"),
    ]);
    lines.extend(counts.map(|_| "feed_keys_counted:1".to_owned()));
    lines.push("\n# Cluster\ncluster_enabled:0\n\n# Keyspace".to_owned());
    lines.extend(
        counts
            .into_iter()
            .flat_map(KeyCounts::iter)
            .map(|(database, keys)| format!("db{database}:keys={keys}")),
    );
    (lines.join("\n") + "\n").replace('\n', "\r\n")
}

/// Writes the reply to ROLE.
pub(super) fn role(shared: &Shared, out: &mut ReplyWriter<'_>) {
    let mut readers = readers_of(shared);
    readers.retain(|reader| reader.phase == Phase::Streaming);
    out.array(3);
    out.bulk(b"master");
    out.integer(shared.durable().extent.end.cast_signed());
    out.array(readers.len());
    for Reader { address, acknowledged, .. } in readers {
        out.array(3);
        for text in
            [address.ip().to_string(), address.port().to_string(), acknowledged.unwrap_or(0).to_string()]
        {
            out.bulk(text.as_bytes());
        }
    }
}

fn readers_of(shared: &Shared) -> Vec<Reader> {
    shared.readers.lock().all.values().cloned().collect()
}

fn one_line(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|it| if it.is_ascii_graphic() { it } else { ' ' }).collect()
}
