//! Delays the reply to CONFIG SET until the partitions follow the new settings.
//!
//! The meta group's commit is not enough. Each node must get the map, and each leader must then log the settings that
//! change what a command does. So the client's process polls all nodes. It waits for the followers too, because they
//! serve READONLY clients, and one with an old map would log the old settings again after an election.

use crate::directory::Directory;
use crate::next_finished;
use crate::peer::invalid;
use core::convert::Infallible;
use core::time::Duration;
use ringfort_ring::NodeId;
use ringfort_wire::hello::Hello;
use ringfort_wire::internal::{FrameKind, SettingsReport, put_frame};
use ringfort_wire::{ClusterMap, PeerSecret, level};
use std::collections::BTreeSet;
use std::io;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Pause after a node's first report. It doubles up to [`POLL_MAX`].
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(16);
/// Pause before a node is tried again whose link has failed.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// How long a silent node is awaited if other nodes lead all partitions. Longer than two heartbeats, which bring it the map.
const SILENCE_WAIT: Duration = Duration::from_millis(250);
/// How long followers are awaited, and leaders that may be too old to report. That is enough for several elections.
const ELECTION_WAIT: Duration = Duration::from_secs(2);
/// How long a leader may take, for example behind a long script.
const LEADER_WAIT: Duration = Duration::from_secs(5);

const NOT_FOLLOWED: &str = "ERR outcome unknown: the settings are stored, but some partitions have not confirmed them in \
                            time, and may use the old ones for now. Asking for the same again does no harm";

/// What is known about one node.
#[derive(Debug, Clone)]
enum NodeProgress {
    Connecting,
    /// The node is down, cut off, or too old to report.
    Unreachable,
    /// The node has accepted the link, and has not reported yet.
    Asked,
    Reported(SettingsReport),
}

/// Waits until the partitions follow the settings of `map`, or later ones.
///
/// # Errors
/// The text of the error reply.
pub(super) async fn wait_until_followed(
    map: &ClusterMap,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> Result<(), String> {
    let (progress, mut changes) = watch::channel(vec![NodeProgress::Connecting; map.nodes.len()]);
    let progress = &progress;
    let polls = map.nodes.iter().enumerate().map(|(n, node)| {
        Box::pin(async move {
            let record = |state| progress.send_modify(|nodes| nodes[n] = state);
            loop {
                let Err(error) = poll(map, &node.id, hello, secret, &record).await;
                tracing::debug!(node = %node.id, %error, "this node does not report on the settings");
                record(NodeProgress::Unreachable);
                sleep(RECONNECT_PAUSE).await;
            }
        })
    });
    let mut polls: Vec<_> = polls.collect();
    let first_slots = map.partitions.iter().map(|partition| map.partitions.slots(partition).0.0).collect();
    let started = Instant::now();
    loop {
        tokio::select! {
            Some(()) = next_finished(&mut polls) => {}
            _ = timeout(POLL_MAX, changes.changed()) => {}
        }
        let (wait, outcome) = judge(&changes.borrow_and_update(), &first_slots, map.feature_level);
        if started.elapsed() >= wait {
            return outcome.map_err(str::to_owned);
        }
    }
}

/// Returns how long to wait in all if nothing changes any more, and the outcome after that time.
fn judge(
    nodes: &[NodeProgress],
    first_slots: &BTreeSet<u16>,
    feature_level: u16,
) -> (Duration, Result<(), &'static str>) {
    let mut sum = SettingsReport::default();
    let (mut is_any_connecting, mut is_any_asked) = (false, false);
    for node in nodes {
        match node {
            NodeProgress::Connecting => is_any_connecting = true,
            NodeProgress::Unreachable => {}
            NodeProgress::Asked => is_any_asked = true,
            NodeProgress::Reported(report) => sum.add(report),
        }
    }
    let lacks_leader = !first_slots.is_subset(&sum.led_slots.into_iter().collect());
    // A leader that is not reached may serve other clients by the old settings, or return with an old map. During an
    // upgrade that is no error, because an older leader never reports.
    let can_leader_report = is_any_asked || feature_level >= level::internal::SETTINGS_REPORTS;
    if sum.is_leader_behind || lacks_leader && can_leader_report {
        (LEADER_WAIT, Err(NOT_FOLLOWED))
    } else if lacks_leader || sum.is_follower_behind || is_any_asked {
        (ELECTION_WAIT, Ok(()))
    } else if is_any_connecting {
        (SILENCE_WAIT, Ok(()))
    } else {
        (Duration::ZERO, Ok(()))
    }
}

/// Asks one node for its report again and again, since it may win or lose an election at any time.
async fn poll(
    map: &ClusterMap,
    node: &NodeId,
    hello: &Hello,
    secret: Option<&PeerSecret>,
    record: &impl Fn(NodeProgress),
) -> io::Result<Infallible> {
    let (mut link, ack) =
        Directory::default().connect_within(ELECTION_WAIT, map, node, hello, secret).await?;
    if ack.feature_level < level::internal::SETTINGS_REPORTS {
        return Err(invalid("the node runs an older version"));
    }
    record(NodeProgress::Asked);
    let (mut request, mut answer) = (Vec::new(), Vec::new());
    put_frame(&mut request, FrameKind::SettingsReport, |out| out.extend(map.epoch.to_le_bytes()));
    let mut pause = POLL_MIN;
    loop {
        link.write_all(&request).await?;
        if link.read_control_frame(&mut answer).await? != FrameKind::SettingsReport {
            return Err(invalid("the node did not answer with a report"));
        }
        record(NodeProgress::Reported(serde_json::from_slice(&answer)?));
        sleep(pause).await;
        pause = (pause * 2).min(POLL_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::NodeProgress::{Asked, Connecting, Reported, Unreachable};
    use super::*;

    #[test]
    fn a_leader_that_does_not_confirm_is_an_error_and_a_follower_that_is_down_is_none() {
        let needed = level::internal::SETTINGS_REPORTS;
        let leads = |slots: &[u16]| SettingsReport { led_slots: slots.to_vec(), ..SettingsReport::default() };
        let slow_leader = SettingsReport { is_leader_behind: true, ..leads(&[]) };
        let slow_follower = SettingsReport { is_follower_behind: true, ..leads(&[]) };
        for (led, other, expected) in [
            (&[0][..], Reported(leads(&[8])), (Duration::ZERO, Ok(()))),
            (&[0], Reported(slow_leader), (LEADER_WAIT, Err(NOT_FOLLOWED))),
            (&[0], Asked, (LEADER_WAIT, Err(NOT_FOLLOWED))),
            (&[0], Unreachable, (LEADER_WAIT, Err(NOT_FOLLOWED))),
            (&[0], Connecting, (LEADER_WAIT, Err(NOT_FOLLOWED))),
            (&[0, 8], Reported(slow_follower), (ELECTION_WAIT, Ok(()))),
            (&[0, 8], Connecting, (SILENCE_WAIT, Ok(()))),
            (&[0, 8], Unreachable, (Duration::ZERO, Ok(()))),
        ] {
            let nodes = [Reported(leads(led)), other];
            assert_eq!(judge(&nodes, &[0, 8].into(), needed), expected, "{nodes:?}");
        }
        let beside_older = [Reported(leads(&[0])), Unreachable];
        assert_eq!(judge(&beside_older, &[0, 8].into(), needed - 1), (ELECTION_WAIT, Ok(())));
    }
}
