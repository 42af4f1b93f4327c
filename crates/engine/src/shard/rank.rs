//! The order in which the voters of a group campaign.

use ringfort_cluster::meta::leaders::Tier;
use ringfort_ordered::sort;
use ringfort_wire::GroupId;

/// A replica's position in the order in which a group's voters campaign.
///
/// The preferred leader comes first, and the others by tier. The order within a tier differs from group to group, so
/// that a dead node's leaderships spread over the tier's nodes.
pub(crate) fn campaign_rank(
    group: GroupId,
    voters: &[u64],
    preferred: u64,
    tiers: &[(u64, Tier)],
    replica: u64,
) -> usize {
    let mut order = voters.to_vec();
    sort::by_key(&mut order, |&v| {
        let mut key = [0u8; 10];
        key[..2].copy_from_slice(&group.0.to_le_bytes());
        key[2..].copy_from_slice(&v.to_le_bytes());
        let tier = tiers.iter().find(|(replica, _)| *replica == v).map(|(_, tier)| *tier);
        (v != preferred, tier, twox_hash::XxHash3_64::oneshot(&key))
    });
    // A leaving replica is not among the voters, and comes last.
    order.iter().position(|&v| v == replica).unwrap_or(order.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_groups_campaign_in_the_order_of_the_tiers() {
        let tiers = [(1, Tier::Listed(2)), (2, Tier::Listed(0)), (3, Tier::Listed(1))];
        for group in (0..=16).map(GroupId) {
            assert_eq!(
                [1, 2, 3].map(|replica| campaign_rank(group, &[1, 2, 3], 2, &tiers, replica)),
                [2, 0, 1]
            );
        }
    }
}
