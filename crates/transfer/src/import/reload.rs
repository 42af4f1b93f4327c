//! Replaces the keys of some primaries by new copies, when their streams cannot be continued.
//!
//! # Invariants
//! - Nothing is deleted before the copies are checked to their end.
//! - A source that has lost its data does not take the cluster's with it, which may be all that is left.
//! - Clients read none of the databases from the first deletion until the copies are loaded.

use std::sync::atomic::Ordering::SeqCst;

use anyhow::Context as _;
use ringfort_ordered::OrderedSet;
use ringfort_toolkit::terminal::output::grouped;
use ringfort_wire::following::databases_in;

use super::feed::{Feed, FullCopy};
use super::flush;
use super::live::Live;
use super::pool::Pool;
use super::source_history::{Relation, SourceLoss};
use crate::load::{Expired, Input, Options, Plan, Scope};

/// Checks the `files` of new copies, and deletes the keys that they replace.
///
/// # Errors
/// A copy is refused, or the cluster fails for long.
pub(super) fn prepare(
    live: &Live<'_>,
    copies: &[(&Feed<'_>, FullCopy)],
    files: &mut [Input],
) -> anyhow::Result<Plan> {
    let servers: Vec<usize> = copies.iter().map(|(feed, _)| live.index_of(feed)).collect();
    let added = live.pool.iter().try_for_each(|pool| pool.add_copies(&servers, files, Expired::Write));
    let plan = added
        .and_then(|()| check(live, copies, files))
        .context("the source's new copy has replaced nothing")?;
    let followed = live.cluster.databases();
    for source in plan.survey.source_databases() {
        live.database(source)?;
    }
    // A loss that is found only during the load would take a further copy.
    live.check_cluster()?;
    if live.feeds[0].has_lost_writes.load(SeqCst) {
        live.cluster.with_connection(|connection| live.libraries.lock().refresh(live, connection))?;
    }
    // Every primary of a cluster has the same functions. They go first, because they may still be refused.
    if live.pool.is_some() || servers[0] == 0 {
        let codes = live.pool.as_ref().map_or_else(|| plan.codes(), Pool::libraries);
        live.cluster.with_connection(|connection| live.libraries.lock().replace(live, connection, codes))?;
    }
    live.begin_load(copies, &plan)?;
    live.cluster.set_loading(servers.iter().copied(), live.cluster.databases())?;
    for database in databases_in(followed) {
        if let Some(pool) = &live.pool {
            // A key without an owner is no longer on these servers, or has just been dropped.
            let is_replaced =
                |name: &[u8]| pool.owner(database, name).is_none_or(|owner| servers.contains(&owner));
            flush::of_pool(live, database, &is_replaced)?;
        } else {
            copies.iter().try_for_each(|(feed, _)| flush::run(live, database, &feed.primary.slots))?;
        }
    }
    Ok(plan)
}

fn check(live: &Live<'_>, copies: &[(&Feed<'_>, FullCopy)], files: &mut [Input]) -> anyhow::Result<Plan> {
    // Settings and users are taken over once, so that a new copy undoes no later change.
    let options =
        Options { replace: true, settings: false, users: false, of_server: None, ..live.args.load.clone() };
    let loader = live.loader.with_options(&options);
    let plan = loader.check(files, Scope::Written)?;
    let databases: OrderedSet<u8> = databases_in(live.cluster.databases()).collect();
    let present = loader.check_keys(&databases)?.keys();
    for ((feed, copy), &keys) in copies.iter().zip(&plan.survey.keys_by_file) {
        let is_restored = plan.survey.last_restore > feed.history.lock().last_restore;
        if is_restored || copy.relation == Relation::Accepted || live.accepts_loss.load(SeqCst) {
            continue;
        }
        let before = if live.feeds.len() == 1 { present } else { present.min(feed.keys.load(SeqCst)) };
        anyhow::ensure!(
            !is_loss(before, keys, copy.relation != Relation::Related),
            SourceLoss(format!(
                "that of {} {}, and the cluster has {} of its keys, so the source may have restarted without its data",
                feed.servers.primary(),
                if keys == 0 { "is empty" } else { "has lost most keys" },
                grouped(before)
            ))
        );
        anyhow::ensure!(
            copy.relation != Relation::Older || before == 0,
            SourceLoss(format!(
                "{} has restarted and cannot show its latest writes, so it has probably gone back",
                feed.servers.primary()
            ))
        );
    }
    Ok(plan)
}

/// Whether a copy with `keys` keys looks like that of a server that has lost its data. It need not be empty, since clients
/// write again at once.
fn is_loss(before: u64, keys: u64, is_unrelated: bool) -> bool {
    keys == 0 && before != 0 || is_unrelated && keys < before / 2
}

#[cfg(test)]
mod tests {
    use super::is_loss;

    #[test]
    fn an_empty_copy_or_a_small_one_after_a_restart_is_a_loss() {
        assert!(is_loss(1, 0, false) && is_loss(100, 3, true));
        assert!(!is_loss(0, 0, true) && !is_loss(100, 3, false) && !is_loss(100, 90, true));
    }
}
