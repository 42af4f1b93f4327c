//! Forms or joins the cluster, and lets the workers load their data.

use super::stop::StopSignals;
use super::workers::Workers;
use super::{ClientPorts, Node, reverted_folder, stale};
use crate::node::{leaders, random, waiting};
use ringfort_cluster::folders::FolderState;
use ringfort_engine::failpoint::{self, Point};
use ringfort_engine::log::LastStop;
use ringfort_engine::worker::MetaVote;
use ringfort_net::event;
use ringfort_net::system::spawn_local;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

const LOADING: &str = "LOADING Ringfort is starting: it reads its data";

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
    let mut waiting =
        Box::pin(waiting::serve(&ports.plain, &ports.tls, node.tls.as_deref(), shared, LOADING));
    let joined = async {
        let mut map = control.join_cluster(random()?).await?;
        control.refuse_duplicate(&map, &node.config.advertised_peer()).await?;
        if !node.has_moved {
            map = control.wait_for_confirmed_move(map).await?;
        }
        let map = reverted_folder::check_with_peers(control, &node.found, map).await?;
        if node.may_be_stale { stale::wait_for_voters(control, map).await } else { Ok((map, false)) }
    };
    let (map, may_be_stale) = tokio::select! {
        joined = joined => joined?,
        never = &mut waiting => match never {},
        () = signals.requested() => return Ok(None),
    };
    if let Some(note) = control.config.sharded_note(&map) {
        event!(WARN, "{note}");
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
    let has_lost_power =
        !map.fsync && control.folder.has_run() && control.folder.last_stop() == LastStop::Machine;
    if has_lost_power {
        event!(
            WARN,
            "the machine stopped unplanned: up to a second of acknowledged writes may be missing here"
        );
    }
    let state = control.witness.state.get();
    let is_behind = matches!(state, FolderState::Behind { .. });
    let is_suspect = may_be_stale || has_lost_power || is_behind;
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
    // Replace the evidence of a loss only now that suspect replicas are durably marked in their logs. The note comes before
    // the boot file, which explains a log that is shorter than the note says.
    if kept.empties_lost_partitions() && (may_be_stale || is_behind) {
        control.limit_vote(MetaVote::WITHHELD);
    } else if state == FolderState::Unchecked {
        // A new run would hide from the peers that the folder has gone back.
        control.folder.void_note();
    } else {
        control.begin_run();
    }
    control.folder.record_boot()?;
    control.folder.record_run()?;
    if is_behind {
        control.folder.clear_behind()?;
        control.witness.state.set(FolderState::Current);
    }
    may_work.get_or_init(|| ());
    *control.inboxes.borrow_mut() = workers.inboxes.clone();
    spawn_local(Rc::clone(control).follow_map());
    spawn_local(Rc::clone(control).keep_maps(kept));
    Ok(Some((workers, access_confirmed)))
}
