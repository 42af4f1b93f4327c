//! Keeps a node whose data folder has gone back from voting or serving until the others can repair it
//! (`docs/internals/folders.md`). [`ringfort_cluster::folders`] decides when that is; a cache has [its own rules](super::stale).

use crate::node::control::Control;
use crate::node::folder::progress::{Contents, FolderAge, FoundFolder};
use crate::node::witness::Answer;
use ringfort_cluster::folders::{FolderState, RepairStep, Survey};
use ringfort_cluster::meta::form::NOT_JOINED;
use ringfort_cluster::meta::replace::can_lose;
use ringfort_engine::worker::core::check_diverged;
use ringfort_net::event;
use ringfort_ordered::OrderedMap;
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, MetaChange};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node without a note waits for further members once one has answered. After a power cut they start within
/// moments of each other, and the first may be the one that has missed the most.
const LATE_MEMBERS: Duration = Duration::from_secs(2);

/// The node has learned that its folder has gone back while its workers ran, and has stopped for that reason.
#[derive(Debug, thiserror::Error)]
#[error("the data folder is older than another node remembers it: start this node again, and it is repaired")]
pub struct MustRestart;

/// Marks the folder as behind if this machine has evidence of that. `map` is the folder's.
///
/// # Errors
/// A log is damaged, or has lost writes that no other node has. Nothing is changed then.
pub(super) fn check_folder(
    folder: &mut FoundFolder<'_>,
    node: &NodeId,
    map: &ClusterMap,
) -> anyhow::Result<()> {
    folder.check_layout()?;
    folder.damage.take().map_or(Ok(()), Err)?;
    if let Some(log) = folder.shortened_log() {
        let log = log.display();
        anyhow::ensure!(
            can_lose(map, node),
            "the log in {log} is shorter than at the node's planned stop, and no majority of other nodes has its writes: \
             restore or copy the data folder again; to go on without those writes, delete the folder's file `boot`"
        );
        ringfort_net::cluster_event!(WARN, Node, "a log is shorter than at the node's planned stop", %log);
    } else if folder.contents.age != FolderAge::Older {
        return Ok(());
    }
    folder.mark_behind()
}

/// Asks the members about the folder, and waits as long as it is behind and cannot be repaired. Returns the map with which the
/// node starts.
///
/// Afterwards the folder's state is `Behind` if its replicas must be quarantined, and `Unchecked` if the node must go on to
/// [`confirm`] it.
pub(super) async fn check_with_peers(
    control: &Control,
    found: &Contents,
    stored: ClusterMap,
) -> anyhow::Result<ClusterMap> {
    if !control.folder.is_behind()? {
        if !control.folder.has_run() || stored.empties_lost_partitions() {
            control.witness.state.set(FolderState::Current);
            return Ok(stored);
        }
        let answers = control.ask_about_folders(&stored).await;
        if !mark_if_behind(control, found, &answers)? {
            if found.age == FolderAge::Latest || have_all_answered(control, &stored, &answers) {
                control.witness.state.set(FolderState::Current);
            }
            return Ok(stored);
        }
    }
    ringfort_net::cluster_event!(
        WARN,
        Node,
        "the data folder lacks writes that this node has acknowledged, as if it was put back from a copy"
    );
    let last_term =
        |log: &ringfort_engine::log::Recovered| log.terms.last().map_or(log.mark.term, |&(_, term)| term);
    let meta_end = found.meta.as_ref().map_or((0, 0), |log| (last_term(log), log.last_index));
    control.witness.state.set(FolderState::Behind { meta_end });
    let (map, is_whole) = wait_for_repair(control, stored).await?;
    check_map(control, found, &map)?;
    // The map names the replicas that this node has forgotten. Stored before the workers start, it has them quarantined too.
    control.folder.keep_map(&map)?;
    if is_whole {
        ringfort_net::cluster_event!(WARN, Node, "this node copies its replicas from the other nodes");
    } else {
        ringfort_net::cluster_event!(
            WARN,
            Node,
            "too many data folders were put back or lost: partitions restart from the newest logs that are left, and later \
             writes are lost"
        );
    }
    Ok(map)
}

/// Returns the newest map, and whether the other nodes have all that this one has lost.
async fn wait_for_repair(control: &Control, mut stored: ClusterMap) -> anyhow::Result<(ClusterMap, bool)> {
    let mut map = stored.clone();
    loop {
        let answers = control.ask_about_folders(&map).await;
        let mut states = OrderedMap::from([(control.node.clone(), control.witness.state.get())]);
        for (node, answer) in answers {
            states.insert(node, answer.state);
            map = answer.map.filter(|theirs| theirs.epoch > map.epoch).unwrap_or(map);
        }
        let survey = Survey { map: &map, states: &states };
        let newest = match survey.next_step(&control.node) {
            RepairStep::Start => Some(map.clone()),
            RepairStep::StartAfterCommit => commit_without_this_node(control, &map).await,
            RepairStep::Wait(nodes) => {
                let nodes: Vec<_> = nodes.iter().map(|node| node.0.as_str()).collect();
                control.report_obstacle(format!(
                    "{NOT_JOINED}: its data folder has gone back, so it waits for {}; start a node whose data is lost with an \
                     empty folder",
                    nodes.join(", ")
                ));
                None
            }
        };
        if let Some(newest) = newest {
            *control.shared.join_obstacle.lock() = None;
            return Ok((newest, survey.others_have_all_of(&control.node)));
        }
        sleep(ASK_INTERVAL).await;
        stored = control.stored_or_successor(stored).await?;
        if stored.cluster_id != map.cluster_id {
            map = stored.clone();
        }
    }
}

/// Has the meta group commit an entry that changes nothing, and returns its map.
async fn commit_without_this_node(control: &Control, map: &ClusterMap) -> Option<ClusterMap> {
    // The cluster may still be of any level, and this is the one change that all of them ignore.
    let change = MetaChange::Level(level::FIRST);
    let outcome = control.submit(map, &change).await;
    outcome.inspect_err(|error| event!(DEBUG, %error, "the meta group commits nothing yet")).ok()
}

/// Checks that the folder can follow `map`.
fn check_map(control: &Control, found: &Contents, map: &ClusterMap) -> anyhow::Result<()> {
    let node = &control.node;
    anyhow::ensure!(
        map.node(node).is_none_or(|member| [0, control.store_id].contains(&member.store_id)),
        "the cluster knows node {node} by another data folder now: start it with that one, or once with --rebuild"
    );
    // A founder never starts without its log, and the meta group replaces a replica only together with its folder.
    let founder = map.meta.replica_on(node).filter(|replica| map.meta.founders().contains(replica));
    anyhow::ensure!(
        founder.is_none_or(|replica| found.meta.as_ref().is_some_and(|log| log.identity.replica == replica)),
        "the data folder lacks the node's replica of the meta group: restore the folder, or start once with --rebuild"
    );
    Ok(check_diverged(&control.shared.diverged.lock(), map)?)
}

/// Goes on asking the members about an unchecked folder. The node takes no Raft link meanwhile, but it runs, because
/// `ringfort recover` needs that of an only survivor. Returns only if the folder turns out to be behind.
pub(super) async fn confirm(control: &Rc<Control>, found: &Contents) -> anyhow::Result<()> {
    let mut first_answer = None;
    while control.witness.state.get() == FolderState::Unchecked
        && let Some(map) = control.shared.map()
    {
        sleep(ASK_INTERVAL).await;
        let answers = control.ask_about_folders(&map).await;
        if mark_if_behind(control, found, &answers)? {
            return Ok(());
        }
        if answers.values().any(|answer| answer.state != FolderState::Lost) {
            first_answer.get_or_insert_with(Instant::now);
        }
        if have_all_answered(control, &map, &answers)
            || first_answer.is_some_and(|at| at.elapsed() >= LATE_MEMBERS)
        {
            control.witness.state.set(FolderState::Current);
            control.begin_run();
        }
    }
    std::future::pending().await
}

/// Marks the folder as behind if a member remembers more of it than it has, and returns whether one does.
fn mark_if_behind(
    control: &Control,
    found: &Contents,
    answers: &OrderedMap<NodeId, Answer>,
) -> anyhow::Result<bool> {
    let later =
        answers.values().flat_map(|answer| &answer.seen).filter(|seen| found.progress.is_behind(seen));
    let Some(run) = later.map(|seen| seen.run).max() else { return Ok(false) };
    control.folder.mark_behind(run).map(|()| true)
}

fn have_all_answered(control: &Control, map: &ClusterMap, answers: &OrderedMap<NodeId, Answer>) -> bool {
    let mut others = map.nodes.iter().filter(|node| node.id != control.node && node.store_id != 0);
    others.all(|node| answers.contains_key(&node.id))
}
