//! Forms or joins the cluster, and lets the workers load their data.

use super::stop::StopSignals;
use super::workers::Workers;
use super::{ClientPorts, Node, stale};
use crate::failpoint::{self, Point};
use crate::log::LastStop;
use crate::node::{leaders, random, waiting};
use ringfort_engine::internal::MetaVote;
use ringfort_wire::level::internal::TLS_ONLY;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use tokio::task::spawn_local;

/// Returns the running workers, and a future that waits until clients may be admitted. Returns `None` if a stop is
/// requested before the workers start.
pub(super) async fn join(
    node: &Node,
    ports: &ClientPorts,
    signals: &mut StopSignals,
) -> anyhow::Result<Option<(Workers, impl Future<Output = ()> + use<>)>> {
    let control = &node.control;
    let shared = &control.shared;
    // Until the workers run, clients get LOADING or a redirect.
    let mut waiting = Box::pin(waiting::serve(&ports.plain, &ports.tls, node.tls.as_deref(), shared));
    let joined = async {
        let map = control.join_cluster(random()?).await?;
        if node.may_be_stale { stale::wait_for_voters(control, map).await } else { Ok((map, false)) }
    };
    let (map, may_be_stale) = tokio::select! {
        joined = joined => joined?,
        never = &mut waiting => match never {},
        () = signals.requested() => return Ok(None),
    };
    // Older nodes and tools would take the TLS port for a plain one.
    anyhow::ensure!(
        node.config.has_plain_client() || map.feature_level >= TLS_ONLY,
        "a node without a plain `client` port needs feature level {TLS_ONLY}: start it with one until `ringfort upgrade --finish`"
    );
    let own_peer = node.config.advertised_peer();
    tokio::select! {
        checked = control.refuse_duplicate(&map, &own_peer) => checked?,
        never = &mut waiting => match never {},
        () = signals.requested() => return Ok(None),
    }
    if let Some(note) = control.config.sharded_note(&map) {
        tracing::warn!("{note}");
    }
    failpoint::hit(Point::NodeMapKept)?;
    // The stored map may have an outdated password. This call suspends admissions, so it comes before the map is
    // published.
    let access_confirmed = control.confirm_access();
    shared.set_map(&map);
    if control.folder.has_run() {
        leaders::query_while_loading(control, &map);
    }
    let kept = Arc::new(map.clone());
    // In `buffered` mode, a machine crash may have lost acknowledged entries, so the replicas must be quarantined.
    // The stored map decides, not a newer one: the workers kept their promises by this one.
    let is_suspect = may_be_stale
        || !map.fsync && control.folder.has_run() && control.folder.last_stop() == LastStop::Machine;
    // The workers write nothing until this is set. If the start fails before that, the next start still classifies the
    // logs by the same last stop.
    let may_work = Arc::new(OnceLock::new());
    let workers = tokio::select! {
        started = Workers::start(control, map, is_suspect, &may_work) => {
            started.inspect_err(|error| control.folder.forget_boot_after(error))?
        }
        never = &mut waiting => match never {},
    };
    drop(waiting);
    failpoint::hit(Point::NodeStarted)?;
    // Overwrite the boot file only now that suspect replicas are durably marked in their logs. Otherwise a crash would
    // erase the evidence that the machine had stopped.
    control.folder.record_boot()?;
    control.folder.record_run()?;
    if !kept.empties_lost_partitions() {
        control.folder.end_note();
    } else if may_be_stale {
        control.limit_vote(MetaVote::WITHHELD);
    } else {
        control.folder.begin_note(shared);
    }
    may_work.get_or_init(|| ());
    *control.inboxes.borrow_mut() = workers.inboxes.clone();
    spawn_local(Rc::clone(control).follow_map());
    spawn_local(Rc::clone(control).keep_maps(kept));
    Ok(Some((workers, access_confirmed)))
}
