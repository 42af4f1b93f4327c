//! Gets a proxy's first cluster map. Every later map must have its cluster id, so it decides which cluster is served.

use super::control::{FailureLog, fetch_whole, take_map};
use super::identity::{Confidence, ExpectedCluster, SeedAnswer};
use super::link::hello;
use super::{Running, Shared};
use core::time::Duration;
use ringfort_net::current_map::survey;
use ringfort_resolver::next_finished;
use ringfort_wire::ClusterMap;
use ringfort_wire::frame::clock::offset_ms;
use ringfort_wire::hello::Channel;
use std::io;
use tokio::time::{Instant, sleep};

/// Pause between two rounds, each of which asks all seeds.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// How long a starting proxy looks for a better cluster than one of [`Confidence::Low`].
const SEARCH_TIME: Duration = Duration::from_secs(3);
/// How long a starting proxy waits for the password that its file expects. Nodes that do not restart never set it.
const PASSWORD_WAIT: Duration = Duration::from_secs(10);

/// Where a proxy gets its first map.
#[derive(Debug, Clone)]
pub enum MapSource {
    /// From whichever seed answers first.
    AnySeed,
    /// From the seeds of the cluster that a config file describes.
    File(ExpectedCluster),
    /// From the node that runs the proxy, through [`give_map`].
    Node,
}

/// Gives a node's proxy the map of that node, and the cluster's time in ms since 1970 if the node knows it.
pub fn give_map(proxy: &Running, map: ClusterMap, time_ms: Option<u64>) {
    let now_us = proxy.shared.now_us();
    if let Some(offset) = time_ms.map(|time_ms| offset_ms(time_ms, now_us)) {
        proxy.shared.clock.follow(offset..=offset, now_us);
    }
    if let Err(error) = take_map(map, &proxy.shared.maps) {
        tracing::error!(%error, "the node's proxy refuses the node's map");
    }
}

/// Returns once the proxy has a map.
pub(super) async fn wait(shared: &Shared, log: &mut FailureLog) {
    let expected = match &shared.options.map_source {
        MapSource::AnySeed => None,
        MapSource::File(expected) => Some(expected),
        MapSource::Node => {
            // This cannot fail, because `shared` holds the sender.
            let _ = shared.maps.subscribe().wait_for(Option::is_some).await;
            return;
        }
    };
    let search_end = Instant::now() + SEARCH_TIME;
    let mut open_since = None;
    while shared.maps.borrow().is_none() {
        let Some(map) = ask_seeds(shared, expected, search_end, log).await else {
            sleep(ROUND_PAUSE).await;
            continue;
        };
        if let Some(expected) = expected.filter(|expected| expected.name != map.name) {
            tracing::warn!(
                file = expected.name,
                cluster = map.name,
                "the nodes of the config file form a cluster of another name, which is served: correct the file"
            );
        }
        // Ask the other members too: the seeds may be out of date, and the first map's password admits clients.
        let hello = hello(Channel::Control, 0, 0, 0);
        let map = survey(&shared.directory, &map, &hello, shared.options.secret.as_ref()).await.map;
        if map.is_open()
            && expected.is_some_and(|expected| expected.has_password)
            && open_since.get_or_insert_with(Instant::now).elapsed() < PASSWORD_WAIT
        {
            sleep(ROUND_PAUSE).await;
            continue;
        }
        // Only a later map can be refused.
        let _ = take_map(map, &shared.maps);
    }
}

/// Asks all seeds at once, and returns the map of the cluster to serve, if one can be chosen.
async fn ask_seeds(
    shared: &Shared,
    expected: Option<&ExpectedCluster>,
    search_end: Instant,
    log: &mut FailureLog,
) -> Option<ClusterMap> {
    let seeds = shared.options.seeds.iter();
    let mut running: Vec<_> =
        seeds.map(|seed| Box::pin(async move { (seed, ask(shared, seed, expected).await) })).collect();
    let mut answers = Vec::new();
    while let Some((seed, answer)) = next_finished(&mut running).await {
        match (answer, expected) {
            (Err(error), _) => log.report(shared, seed, &error),
            (Ok(answer), None) => return Some(answer.map),
            (Ok(answer), Some(expected)) => {
                answers.push(answer);
                if matches!(expected.choose(&answers), Some((_, Confidence::Final))) {
                    break;
                }
            }
        }
    }
    let chosen = expected?.choose(&answers);
    for SeedAnswer { address, node, map } in &answers {
        let text = format!("node {node} of cluster '{}' (id {:032x})", map.name, map.cluster_id);
        if chosen.is_none_or(|(own, _)| own.cluster_id != map.cluster_id) && log.is_new(address, &text) {
            tracing::warn!(
                node = %address,
                found = text,
                "this node is ignored: by the name and the nodes of the config file, it may belong to another cluster"
            );
        }
    }
    let (map, confidence) = chosen?;
    (confidence != Confidence::Low || Instant::now() >= search_end).then(|| map.clone())
}

async fn ask(shared: &Shared, seed: &str, expected: Option<&ExpectedCluster>) -> io::Result<SeedAnswer> {
    let answer = fetch_whole(seed, shared, None).await?;
    if expected.is_none_or(|expected| expected.name == answer.map.name) {
        return Ok(answer);
    }
    // A host name may have a further address, which leads to the right cluster.
    Ok(fetch_whole(seed, shared, Some(answer.map.cluster_id)).await.unwrap_or(answer))
}
