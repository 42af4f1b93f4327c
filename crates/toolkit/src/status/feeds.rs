//! Describes the feeds, and the fence of a cut-over. Does no I/O.

use ringfort_client::terminal::escape;
use ringfort_cluster::node_report::FeedStatus;
use ringfort_ordered::sort;
use ringfort_wire::feed::KEEP_MS;
use ringfort_wire::following::Fence;

use crate::status::following::databases_named;
use crate::terminal::output::{bytes, grouped};

/// Keeps the latest of the nodes' reports of each feed.
pub(super) fn latest<'a>(reports: impl Iterator<Item = &'a FeedStatus>) -> Vec<FeedStatus> {
    let mut feeds: Vec<FeedStatus> = reports.cloned().collect();
    sort::by_key(&mut feeds, |feed| (feed.id.clone(), feed.age_ms));
    feeds.dedup_by(|one, other| one.id == other.id);
    for feed in &mut feeds {
        // However few the writes are, the nodes stop recording for a feed that has been silent for that long.
        feed.margin_s =
            feed.margin_s.map(|seconds| seconds.min(KEEP_MS / 1000).saturating_sub(feed.age_ms / 1000));
    }
    feeds
}

pub(super) fn sentences(feeds: &[FeedStatus]) -> Vec<String> {
    let mut sentences = Vec::new();
    for feed in feeds {
        let state = if feed.is_away() { "not reporting" } else { &feed.state };
        let mut lines = vec![
            format!(
                "{state} (--for {}), {:.1} s behind, gaps {}",
                feed.target,
                feed.lag_ms as f64 / 1e3,
                grouped(feed.gaps)
            ),
            format!("readers {}, at most {} behind", feed.readers, bytes(feed.reader_lag_bytes)),
        ];
        lines[1].extend(feed.margin_s.map(|seconds| format!("; may be away for {} s", grouped(seconds))));
        lines.extend(feed.last_gap.iter().map(|cause| format!("last gap: {cause}")));
        lines.extend(feed.problem.iter().filter(|_| !feed.is_stopped()).cloned());
        sentences.extend(lines.iter().map(|line| escape(&format!("{}: {line}", feed.listen))));
    }
    sentences
}

/// Names the feeds that wait for an operator. One that is away may have been ended on purpose.
pub(super) fn problems(feeds: &[FeedStatus]) -> impl Iterator<Item = String> {
    feeds.iter().filter(|feed| feed.is_stopped() && !feed.is_away()).map(|feed| {
        let why = feed.problem.as_deref().unwrap_or("see its log");
        escape(&format!("the feed {} has stopped: {why}", feed.listen))
    })
}

pub(super) fn fence_sentences(fence: Option<Fence>) -> Vec<String> {
    let Some(fence) = fence else { return Vec::new() };
    let end = match fence.is_final {
        true => "it is final, so clients may have moved; `ringfort promote --force` lifts it",
        false => "the nodes lift it unless the cut-over completes in time",
    };
    let named = databases_named(fence.databases);
    vec![format!("{named}: fenced by a cut-over, so clients' writes get READONLY"), end.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feed_may_be_away_only_as_long_as_the_nodes_record_for_it() {
        for (margin_s, age_ms, expected) in
            [(90_000, 0, 600), (90_000, 200_000, 400), (30, 9000, 21), (5, 9000, 0)]
        {
            let feed = FeedStatus::parse(7, age_ms, format!(r#"{{"margin_s": {margin_s}}}"#).as_bytes());
            assert!(sentences(&latest([&feed].into_iter()))[1].ends_with(&format!("away for {expected} s")));
        }
    }

    #[test]
    fn the_latest_report_counts_and_silence_is_lag() {
        let report =
            br#"{"listen": "h:1", "target": "ringfort", "state": "stopped", "lag_ms": 500, "gaps": 2,
            "problem": "key \u001b"}"#;
        let [old, new] = [9000, 1000].map(|age_ms| FeedStatus::parse(7, age_ms, report));
        let feeds = latest([&old, &new].into_iter());
        assert_eq!(sentences(&feeds)[0], "h:1: stopped (--for ringfort), 0.5 s behind, gaps 2");
        assert!(matches!(&problems(&feeds).collect::<Vec<_>>()[..], [only] if !only.contains('\x1b')));
        assert_eq!(sentences(&[old])[0], "h:1: not reporting (--for ringfort), 9.5 s behind, gaps 2");
    }
}
