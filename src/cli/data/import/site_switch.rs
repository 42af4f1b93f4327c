//! The two ways in which a second site takes over: behind the fence of its feed, or without a source that is lost.
//!
//! # Invariants
//! - A planned switch promotes only after the fence is final. So the two sites never both take writes.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_resp::internal::ErrorClass;
use serde_json::json;

use super::feed::Feed;
use super::inspect::Info;
use super::live::{Live, uptime};
use super::members::unavailable;
use super::refusal::Refusal;
use super::{cut_over, verify};
use crate::cli::access::client::Client;
use crate::cli::data::checks::{Omission, Omissions};
use crate::cli::data::fence::{OTHER_SUCCESSOR, Successor};
use crate::cli::data::promote::missing_since;

/// Time after which the first site's nodes lift the fence, if this import dies.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The fence begins once catching up has taken less than this. Each miss adds a tenth, for a source that is never that close.
const CLOSE: Duration = Duration::from_millis(200);
/// How long the cluster may take to count its keys behind the fence.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// A feed with less lag than this has just heard from the leaders of all its cluster's partitions.
const ALIVE_LAG_MS: u64 = 2000;

/// Cuts over from a feed.
///
/// # Errors
/// After a [`Refusal`] the import can go on. Any other error is final.
pub(super) fn planned(live: &Live<'_>) -> anyhow::Result<()> {
    let mut feed = live.source.connect(&live.feeds[0].servers.primary()).map_err(unavailable)?;
    let Successor(site) = Successor::site(live.cluster.map()?.cluster_id);
    feed.call(&["REPLCONF", "SITE", &site.to_string()]).map_err(unavailable)?;
    verify::check_cluster(live)?;
    let mut close = CLOSE;
    while catch_up(live, &mut feed, Duration::MAX)?.0 > close {
        close += close / 10;
    }
    let fenced_at = uptime();
    let omissions = fence(live, &mut feed).inspect_err(|_| {
        // If this fails too, the timeout lifts a fence that is not final.
        drop(feed.try_call(&["CLIENT", "UNPAUSE"]));
    })?;
    live.is_promoted.store(true, SeqCst);
    drop(live.applying.write());
    cut_over::promote(live, Some(fenced_at), u32::MAX, omissions)?;
    live.progress.finish("the first site refuses writes from now on", counts(live));
    Ok(())
}

/// Returns once the cluster has all writes of a first site whose fence is final.
fn fence(live: &Live<'_>, feed: &mut Client) -> anyhow::Result<Omissions> {
    let refused = |error: anyhow::Error| Refusal::Fence.because(error.context("the feed"));
    let pause = ["CLIENT", "PAUSE", &FENCE_TIMEOUT.as_millis().to_string(), "WRITE"];
    if let Err(reply) = feed.try_call(&pause).map_err(refused)? {
        let refusal = match ErrorClass::of_text(&reply) {
            ErrorClass::NoPerm => Refusal::Rights,
            _ if reply.strip_prefix("ERR ") == Some(OTHER_SUCCESSOR) => Refusal::OtherSuccessor,
            _ => Refusal::Fence,
        };
        return Err(refusal.because(format!("the feed answers: {}", escape(&reply))));
    }
    let (_, info) = catch_up(live, feed, FENCE_TIMEOUT)?;
    live.with_connection(|connection| live.libraries.lock().restore_missing(live, connection))
        .map_err(|error| Refusal::Functions.because(error))?;
    live.check_no_recovery().map_err(|error| Refusal::Copying.because(error))?;
    let counts = verify::count_source(live, [&info]);
    // Nothing expires behind a fence, so the feed need not be asked again.
    let mut omissions = verify::compare_counts(live, counts, COUNT_TIMEOUT, || Ok(vec![info]))?;
    omissions.add(Omission::FeedValues);
    // This fails unless the fence of this very connection has held without a break.
    feed.call(&["CLIENT", "PAUSE", "FINAL"]).map_err(refused)?;
    Ok(omissions)
}

/// Waits until the cluster has all that the feed has now. Returns how long that took, and the feed's INFO.
fn catch_up(live: &Live<'_>, connection: &mut Client, timeout: Duration) -> anyhow::Result<(Duration, Info)> {
    let feed = &live.feeds[0];
    // A stream of another id may begin at any moment, and its offsets mean nothing here.
    let stream = feed.stream();
    let info = Info::with_replication(connection, "default").map_err(unavailable)?;
    live.source.check_same_cluster(&info).map_err(unavailable)?;
    let offset = info.primary_offset().map_err(unavailable)?;
    anyhow::ensure!(feed.servers.is_followed(&info), Refusal::Copying);
    let started = uptime();
    let is_reached = || stream.applied.load(SeqCst) >= offset;
    let has_ended = || stream.has_ended.load(SeqCst) || live.needs_copy();
    live.wait_until(|| {
        is_reached() || has_ended() || feed.disconnected_us().is_some() || uptime() - started > timeout
    })?;
    anyhow::ensure!(!has_ended(), Refusal::Copying);
    anyhow::ensure!(is_reached(), Refusal::Unavailable);
    Ok((uptime() - started, info))
}

/// Applies the whole transactions that have arrived, and promotes.
///
/// # Errors
/// See [`planned`].
pub(super) fn without_source(live: &Live<'_>) -> anyhow::Result<()> {
    anyhow::ensure!(!is_first_site_alive(live), Refusal::SourceAlive);
    for feed in &live.feeds {
        let stream = feed.stream();
        let received = stream.received.load(SeqCst);
        // While a new copy arrives, the thread applies the previous stream to its end.
        live.wait_until(|| *stream.examined.lock() >= Some(received) || !feed.is_applying.load(SeqCst))?;
    }
    let applying = live.applying.write();
    let until_ms = live.feeds.iter().map(|feed| *feed.complete_until_ms.lock()).min().flatten();
    let until_s = u32::try_from(until_ms.ok_or(Refusal::Incomplete)? / 1000).unwrap_or(0);
    live.check_no_recovery().map_err(|error| Refusal::Incomplete.because(error))?;
    live.is_promoted.store(true, SeqCst);
    drop(applying);
    if live.feeds.iter().map(Feed::disconnected_us).all(|broken| broken.is_none()) {
        live.progress.warn("the connection to the source is still open, so it may be taking writes");
    }
    let databases = live.cluster.databases();
    live.promote()?;
    let omissions = Omissions::from(Omission::Everything);
    let fields =
        json!({ "complete_until": (until_s != 0).then_some(until_s), "not_checked": omissions.texts() });
    live.progress.say(
        "switch",
        &omissions.append_to(&format!("switch now: {}", missing_since(until_s))),
        fields,
    );
    live.cluster.complete(databases, u32::MAX, until_s, omissions)?;
    live.progress.finish("keep clients away from the source if it returns", counts(live));
    Ok(())
}

/// Whether the source is a feed whose cluster evidently takes writes.
fn is_first_site_alive(live: &Live<'_>) -> bool {
    let feed = &live.feeds[0];
    if !live.source.is_feed() || feed.disconnected_us().is_some() {
        return false;
    }
    let connection = live.source.connect_without_waiting(&feed.servers.primary());
    connection.and_then(|mut connection| Info::of(&mut connection, "feed")).is_ok_and(|info| {
        live.source.check_same_cluster(&info).is_ok()
            && info.get("feed_state") == Some("streaming")
            && info.get("feed_fence") != Some("final")
            && info.number("feed_lag_ms").is_some_and(|lag_ms| lag_ms < ALIVE_LAG_MS)
    })
}

fn counts(live: &Live<'_>) -> serde_json::Value {
    json!({ "commands": live.commands.load(SeqCst), "skipped": live.skipped.load(SeqCst) })
}
