//! The actions by which a second site takes over: behind the fence of its feed, or without a source that is lost.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringfort_client::terminal::escape;
use ringfort_resp::{ErrorClass, Value};
use ringfort_toolkit::access::client::Client;
use serde_json::json;

use super::feed::Feed;
use super::live::Live;
use super::members::unavailable;
use super::{inspect, verify};
use crate::checks::{Omission, Omissions};
use crate::fence::{OTHER_SUCCESSOR, Successor};
use crate::import::core::Info;
use crate::import::core::cut_over::{FENCE_TIMEOUT, Refusal};
use crate::promote::missing_since;

/// How long the cluster may take to count its keys behind the fence.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// A feed with less lag than this has just heard from the leaders of all its cluster's partitions.
const ALIVE_LAG_MS: u64 = 2000;

/// The connection to the first site's feed, which owns the fence.
pub(super) struct FirstSite {
    feed: Client,
    /// The INFO with the latest offset.
    info: Info,
}

impl FirstSite {
    pub(super) fn connect(live: &Live<'_>) -> anyhow::Result<Self> {
        let mut feed =
            live.source.first.access.connect(&live.feeds[0].servers.primary()).map_err(unavailable)?;
        let Successor(site) = Successor::site(live.cluster.map()?.cluster_id);
        feed.call(&["REPLCONF", "SITE", &site.to_string()]).map_err(unavailable)?;
        Ok(Self { feed, info: Info::parse("") })
    }

    pub(super) fn offset(&mut self, live: &Live<'_>) -> anyhow::Result<(u64, Info)> {
        self.info = inspect::replication_info(&mut self.feed, "default").map_err(unavailable)?;
        live.source.check_same_cluster(&self.info).map_err(unavailable)?;
        Ok((self.info.primary_offset().map_err(unavailable)?, self.info.clone()))
    }

    pub(super) fn fence(&mut self) -> anyhow::Result<()> {
        let pause = ["CLIENT", "PAUSE", &FENCE_TIMEOUT.as_millis().to_string(), "WRITE"];
        if let Value::Error(reply) = self.feed.try_call(&pause).map_err(refused)? {
            let refusal = match ErrorClass::of_text(&reply) {
                ErrorClass::NoPerm => Refusal::Rights,
                _ if reply.strip_prefix("ERR ") == Some(OTHER_SUCCESSOR) => Refusal::OtherSuccessor,
                _ => Refusal::Fence,
            };
            return Err(refusal.because(format!("the feed answers: {}", escape(&reply))));
        }
        Ok(())
    }

    pub(super) fn compare(&self, live: &Live<'_>) -> anyhow::Result<Omissions> {
        let counts = verify::count_source(live, [&self.info]);
        // Nothing expires behind a fence, so the feed need not be asked again.
        let mut omissions =
            verify::compare_counts(live, counts, COUNT_TIMEOUT, || Ok(vec![self.info.clone()]))?;
        omissions.add(Omission::FeedValues);
        Ok(omissions)
    }

    pub(super) fn finalize_fence(&mut self) -> anyhow::Result<()> {
        self.feed.call(&["CLIENT", "PAUSE", "FINAL"]).map(drop).map_err(refused)
    }

    pub(super) fn lift_fence(&mut self) {
        // If this fails too, the timeout lifts a fence that is not final.
        drop(self.feed.try_call(&["CLIENT", "UNPAUSE"]));
    }
}

/// Waits until the whole transactions that have arrived are applied.
pub(super) fn apply_received(live: &Live<'_>) -> anyhow::Result<()> {
    for feed in &live.feeds {
        let stream = feed.stream();
        let received = stream.received.load(SeqCst);
        // While a new copy arrives, the thread applies the previous stream to its end.
        live.threads
            .wait_until(|| *stream.examined.lock() >= Some(received) || !feed.is_applying.load(SeqCst))?;
    }
    Ok(())
}

/// Lets clients write, and says that the cluster has the source's writes until the Unix time `until_ms`.
pub(super) fn promote_without_source(live: &Live<'_>, until_ms: u64) -> anyhow::Result<()> {
    let until_s = u32::try_from(until_ms / 1000).unwrap_or(0);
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
    live.finish("keep clients away from the source if it returns");
    Ok(())
}

/// Whether the source is a feed whose cluster evidently takes writes.
pub(super) fn is_first_site_alive(live: &Live<'_>) -> bool {
    let feed = &live.feeds[0];
    if !live.source.is_feed() || feed.disconnected_us().is_some() {
        return false;
    }
    let connection = feed.primary.access.connect_without_waiting(&feed.servers.primary());
    connection.and_then(|mut connection| inspect::info(&mut connection, "feed")).is_ok_and(|info| {
        live.source.check_same_cluster(&info).is_ok()
            && info.get("feed_state") == Some("streaming")
            && info.get("feed_fence") != Some("final")
            && info.number("feed_lag_ms").is_some_and(|lag_ms| lag_ms < ALIVE_LAG_MS)
    })
}

fn refused(error: anyhow::Error) -> anyhow::Error {
    Refusal::Fence.because(error.context("the feed"))
}
