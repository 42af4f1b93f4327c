//! Delays the reply to CONFIG SET until the partitions follow the new settings.
//!
//! The meta group's commit is not enough. Each node must get the map, and each leader must then log the settings that
//! change what a command does. So the client's process polls all nodes. It waits for the followers too, because they
//! serve READONLY clients, and one with an old map would log the old settings again after an election.

use super::reports::{NodeProgress, Poll, Verdict};
use core::time::Duration;
use ringfort_ordered::OrderedSet;
use ringfort_wire::hello::Hello;
use ringfort_wire::settings::SettingsReport;
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret};

/// How long a silent node is awaited if other nodes lead all partitions. Longer than two heartbeats, which bring it the map.
const SILENCE_WAIT: Duration = Duration::from_millis(250);
/// How long followers are awaited. That is enough for several elections.
const ELECTION_WAIT: Duration = Duration::from_secs(2);
/// How long a leader may take, for example behind a long script.
const LEADER_WAIT: Duration = Duration::from_secs(5);

const NOT_FOLLOWED: &str = "ERR outcome unknown: the settings are stored, but some partitions have not confirmed them in \
                            time, and may use the old ones for now. Asking for the same again does no harm";

/// Waits until the partitions follow the settings of `map`, or later ones.
///
/// # Errors
/// The text of the error reply.
pub(super) async fn wait_until_followed(
    map: &ClusterMap,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> Result<(), String> {
    let first_slots = map.partitions.iter().map(|partition| map.partitions.slots(partition).0.0).collect();
    let kind = FrameKind::SettingsReport;
    let poll = Poll { map, hello, secret, kind, epoch: map.epoch, report_timeout: LEADER_WAIT };
    poll.run(|nodes| judge(nodes, &first_slots)).await
}

fn judge(nodes: &[NodeProgress<SettingsReport>], first_slots: &OrderedSet<u16>) -> Verdict {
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
    // A leader that is not reached may serve other clients by the old settings, or return with an old map.
    if sum.is_leader_behind || lacks_leader {
        (LEADER_WAIT, Err(NOT_FOLLOWED))
    } else if sum.is_follower_behind || is_any_asked {
        (ELECTION_WAIT, Ok(()))
    } else if is_any_connecting {
        (SILENCE_WAIT, Ok(()))
    } else {
        (Duration::ZERO, Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::NodeProgress::{Asked, Connecting, Reported, Unreachable};
    use super::*;

    #[test]
    fn a_leader_that_does_not_confirm_is_an_error_and_a_follower_that_is_down_is_none() {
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
            assert_eq!(judge(&nodes, &[0, 8].into()), expected, "{nodes:?}");
        }
    }
}
