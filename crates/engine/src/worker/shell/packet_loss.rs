//! Estimates the time that a worker loses to retransmissions, from the kernel's counters of its links to other nodes.

use super::Shell;
use ringfort_net::SentSegments;
use ringfort_ordered::{OrderedMap, sort};

/// Time between two samples, each of which takes a system call for every link in use.
pub(super) const SAMPLE_US: u64 = 500_000;
/// What a lost segment is taken to cost: the shortest retransmission timeout of a link.
const SEGMENT_US: u64 = 50_000;
/// Most time that one sample counts, so that one or two bursts of losses make no node slow.
const SAMPLE_LOST_US_MAX: u64 = 140_000;
/// A healthy network may lose one segment in so many.
const USUAL_ONE_IN: u64 = 200;
/// A link with so many bytes waiting is saturated. TCP finds the rate of such a link by losing packets.
const SATURATED_BYTES: u32 = 64 << 10;

impl Shell {
    #[cold]
    pub(super) fn sample_packet_loss(&self) {
        let (links, bulk_links) = (self.peers.borrow(), self.bulk_peers.borrow());
        let mut peers: OrderedMap<_, Vec<_>> = OrderedMap::new();
        for ((node, _), link) in links.iter().chain(bulk_links.iter()) {
            if let Some(segments) = link.take_sent_segments() {
                peers.entry(node).or_default().push(segments);
            }
        }
        let lost_us = lost_to_most(peers.values().map(|links| lost_to_peer(links)).collect());
        self.core.borrow_mut().count_retransmissions(lost_us);
    }
}

/// The time that the links to one peer have lost, µs.
fn lost_to_peer(links: &[SentSegments]) -> u64 {
    let delivered: u64 = links.iter().map(|link| u64::from(link.delivered)).sum();
    let lost: u64 = links.iter().map(|link| u64::from(link.lost)).sum();
    let is_saturated = links.iter().any(|link| link.unsent_bytes >= SATURATED_BYTES);
    // A peer that receives nothing is unreachable, which is a matter for elections.
    if is_saturated || delivered == 0 || lost * USUAL_ONE_IN < delivered {
        return 0;
    }
    (lost * SEGMENT_US).min(SAMPLE_LOST_US_MAX)
}

/// The time that was lost to more than half of the peers, and to at least two. Losses to one peer may be that peer's fault.
fn lost_to_most(mut by_peer: Vec<u64>) -> u64 {
    sort::by(&mut by_peer, Ord::cmp);
    if by_peer.len() < 2 { 0 } else { by_peer[(by_peer.len() - 1) / 2] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_losses_to_most_peers_count() {
        let cases = [vec![9], vec![9, 0], vec![9, 7], vec![9, 0, 9, 0], vec![9, 0, 8, 7]];
        assert_eq!(cases.map(lost_to_most), [0, 0, 7, 0, 7]);
    }

    #[test]
    fn rare_losses_and_those_of_a_saturated_or_dead_link_do_not_count() {
        let lossy = SentSegments { delivered: 40, lost: 2, unsent_bytes: 0 };
        assert_eq!(lost_to_peer(&[lossy]), 2 * SEGMENT_US);
        assert_eq!(lost_to_peer(&[SentSegments { delivered: 1000, ..lossy }]), 0);
        assert_eq!(lost_to_peer(&[SentSegments { delivered: 0, ..lossy }]), 0);
        assert_eq!(lost_to_peer(&[lossy, SentSegments { unsent_bytes: 1 << 20, ..lossy }]), 0);
    }
}
