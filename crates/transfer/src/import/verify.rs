//! The [checks](crate::checks) of an import's cut-over. All its errors are [refusals](Refusal).

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_resp::write_command;
use ringfort_toolkit::access::client::error_reply;
use ringfort_toolkit::access::find::query;
use ringfort_toolkit::status::fetch_status_of;
use ringfort_toolkit::terminal::output::bytes;
use ringfort_wire::following::databases_in;

use super::access::Access;
use super::cluster::DEADLINE;
use super::live::Live;
use super::pool::Pool;
use super::source::Primary;
use crate::checks::{KeyCounts, Omission, Omissions, Sample, Tolerance};
use crate::compare::{Databases, Key, Side};
use crate::import::core::Info;
use crate::import::core::cut_over::Refusal;
use crate::load::Slots;

/// Checks that the cluster can take over. Call it before the source's writes stop, since it waits for all partitions.
pub(super) fn check_cluster(live: &Live<'_>) -> anyhow::Result<()> {
    count_cluster(live, DEADLINE)?;
    let status = live.cluster.with_connection(|connection| fetch_status_of(&query(connection, "MAP")?));
    for node in status.map_err(|error| Refusal::Cluster.because(error))?.nodes {
        // Nothing is evicted from a following database, so all of the excess would go right after the promotion.
        if let Some((used, budget)) = node.bytes.zip(node.budget_bytes).filter(|(used, budget)| used > budget)
        {
            let details = format!("node {} holds {} of a budget of {}", node.id, bytes(used), bytes(budget));
            return Err(Refusal::Memory.because(details));
        }
    }
    Ok(())
}

/// Checks that the twemproxy of a pool still shows the keys that the import has taken.
pub(super) fn check_routing(live: &Live<'_>) -> anyhow::Result<()> {
    let Some(twemproxy) = &live.source.twemproxy else { return Ok(()) };
    let confirmed = twemproxy.confirm(&present_primaries(live), live.progress);
    confirmed.map(drop).map_err(|error| Refusal::Routing.because(error))
}

/// Says why no sample of the keys can be compared, if that is so.
pub(super) fn why_no_sample(live: &Live<'_>) -> Option<Omission> {
    if live.source.is_feed() {
        return Some(Omission::FeedValues);
    }
    (tolerance(live).missing == u64::MAX).then_some(Omission::Skipped)
}

/// Compares a sample while the source's clients write. `counts` are those of the source.
pub(super) fn take_sample<'a>(
    live: &'a Live<'a>,
    counts: Option<&KeyCounts>,
    catch_up: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<Sample<'a>> {
    let source = Side::of_primaries(
        "the source",
        present_primaries(live),
        live.source.routing(),
        Access::connect_without_waiting,
    );
    let proxy = vec![("the import's proxy".to_owned(), Slots(None))];
    let cluster = Side::of_servers("the cluster", proxy, Box::new(|_| live.cluster.open()));
    let sources = *live.sources.lock();
    let pairs =
        (0..).zip(sources).filter_map(|(cluster, source)| Some(Databases { other: source?, cluster }));
    let databases: Vec<_> =
        pairs.filter(|pair| counts.is_none_or(|counts| counts.of(pair.cluster) != 0)).collect();
    let is_dropped = |key: &Key| {
        live.pool.as_ref().is_some_and(|pool| pool.is_dropped(key.databases.cluster as u8, &key.name))
    };
    let sample =
        Sample::take([source, cluster], &databases, tolerance(live), Box::new(is_dropped), catch_up)?;
    if let Some(failure) = &sample.failure {
        live.progress.warn(&format!("the sample of keys is incomplete: {failure}"));
    }
    Ok(sample)
}

/// Compares the numbers of keys, once the cluster has applied all that the primaries had when they answered with `before`.
/// `ask_again` returns their present INFO.
pub(super) fn compare_counts(
    live: &Live<'_>,
    before: Option<KeyCounts>,
    timeout: Duration,
    ask_again: impl FnOnce() -> anyhow::Result<Vec<Info>>,
) -> anyhow::Result<Omissions> {
    let Some(before) = before else { return Ok(Omission::Counts.into()) };
    // The source counts the keys that twemproxy does not show, and the cluster must lack them.
    let stranded = live.pool.as_ref().map_or(0, Pool::stranded_copies);
    let dropped = live.pool.as_ref().map_or(0, Pool::dropped_copies);
    let mut tolerance = tolerance(live);
    tolerance.missing = tolerance.missing.saturating_add(stranded + dropped);
    let own = count_cluster(live, timeout)?;
    let exact = Tolerance { missing: stranded, has_own_data: live.args.load.merge };
    let mut omissions = if live.args.load.merge { Omission::Merged.into() } else { Omissions::default() };
    if own.difference([&before; 2], exact).is_none() {
        return Ok(omissions);
    }
    let after = count_source(live, &ask_again()?).ok_or(Refusal::Unavailable)?;
    if let Some(difference) = own.difference([&before, &after], tolerance) {
        return Err(Refusal::Different.because(difference));
    }
    if own.difference([&before, &after], exact).is_some() {
        omissions.add(Omission::Skipped);
    }
    Ok(omissions)
}

/// Adds up the keys of the primaries by their databases in the cluster. `None` if one does not show them.
pub(super) fn count_source<'a>(
    live: &Live<'_>,
    infos: impl IntoIterator<Item = &'a Info>,
) -> Option<KeyCounts> {
    let all: Vec<KeyCounts> = infos.into_iter().map(KeyCounts::of_info).collect::<Option<_>>()?;
    let imported = all.iter().flat_map(KeyCounts::iter).filter(|(source, _)| live.filter.includes(*source));
    Some(imported.filter_map(|(source, keys)| Some((live.filter.database(source)?.into(), keys))).collect())
}

/// The primaries, with the addresses of their successors after a failover.
fn present_primaries(live: &Live<'_>) -> Vec<Primary> {
    live.feeds
        .iter()
        .map(|feed| Primary { address: feed.servers.primary(), ..feed.primary.clone() })
        .collect()
}

fn tolerance(live: &Live<'_>) -> Tolerance {
    // A command that Ringfort lacks may have created, changed or deleted any number of keys.
    if live.counts.skipped.load(SeqCst) != 0 || live.counts.is_incomplete.load(SeqCst) {
        return Tolerance { missing: u64::MAX, has_own_data: true };
    }
    Tolerance { missing: live.counts.omitted_keys.load(SeqCst), has_own_data: live.args.load.merge }
}

fn count_cluster(live: &Live<'_>, timeout: Duration) -> anyhow::Result<KeyCounts> {
    let databases: Vec<u8> = databases_in(live.cluster.databases()).collect();
    let mut commands = Vec::new();
    for database in &databases {
        write_command(&["SELECT", &database.to_string()], &mut commands);
        write_command(&["DBSIZE"], &mut commands);
    }
    let counts = live.cluster.open().and_then(|mut connection| {
        let replies = connection.pipeline(&commands, 2 * databases.len(), timeout)?;
        if let Some(error) = replies.iter().find_map(|reply| reply.as_error()) {
            return Err(error_reply(error));
        }
        let sizes = databases.iter().zip(replies.as_chunks::<2>().0);
        let counts = sizes
            .map(|(database, [_, size])| Some((u64::from(*database), size.as_integer()?.unsigned_abs())));
        counts.collect::<Option<_>>().context("DBSIZE returned no number")
    });
    counts.map_err(|error| Refusal::Cluster.because(error))
}
