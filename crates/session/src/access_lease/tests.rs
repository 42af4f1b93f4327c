use super::*;
use crate::testing;

const HELD_US: u64 = LEASE_US / 10 * 9;
const VOUCH: Grant = Grant { epoch: 0, vouched_us: LEASE_US, lent_us: 0 };
const PROXY: Holder = Holder::Proxy(7);

fn node(n: u64) -> NodeId {
    NodeId(format!("n{n}"))
}

/// Three nodes, of which each has the only copy of some partitions.
fn one_copy() -> ClusterMap {
    let mut map = testing::map(3, 16);
    map.groups
        .iter_mut()
        .map(|group| &mut **group)
        .for_each(|group| group.replicas.retain(|replica| replica.node == group.leader));
    map
}

/// The end of the lease of node `own`, or of a proxy, for which the `others` vouch at the time 0.
fn end_with(map: &ClusterMap, own: Option<u64>, others: &[u64]) -> u64 {
    let mut lease = AccessLease::new(1, own.map(node));
    others.iter().for_each(|n| lease.receive(&node(*n), VOUCH, 0, map));
    lease.renew(map, 0)
}

/// Whether a change holds if the nodes of `reports` have it, and name these outdated holders.
fn holds(map: &ClusterMap, reports: &[(u64, &[Holder])]) -> bool {
    let report = |(n, outdated): &(u64, &[Holder])| {
        let outdated = outdated.iter().copied().collect();
        (node(*n), AccessReport { holder: Holder::Node(*n), has_change: true, outdated })
    };
    let reports: Vec<_> = reports.iter().map(report).collect();
    holds_everywhere(map, &reports.iter().map(|(node, report)| (node, report)).collect::<Vec<_>>())
}

#[test]
fn the_majority_of_a_partition_needs_no_meta_group() {
    // The meta group is on the nodes 1 to 3, and each partition on three neighbours.
    let map = testing::map(7, 16);
    assert_eq!(end_with(&map, Some(5), &[6]), HELD_US);
    assert_eq!(end_with(&map, None, &[5, 6]), HELD_US);
    assert_eq!(end_with(&map, Some(1), &[4]), 0);
    assert!(!holds(&map, &[1, 2, 3, 4, 7].map(|n| (n, &[][..]))), "5 and 6 may go on without it");
    assert!(holds(&map, &[2, 3, 5, 6, 7].map(|n| (n, &[][..]))));
}

#[test]
fn other_nodes_are_asked_only_while_the_meta_group_is_late() {
    let (map, mut lease) = (testing::map(7, 16), AccessLease::new(1, None));
    let needs = |lease: &AccessLease, now_us| [1, 5].map(|n| lease.needed(&map, now_us).contains(&&node(n)));
    [5, 6].iter().for_each(|n| lease.receive(&node(*n), VOUCH, 0, &map));
    lease.renew(&map, 0);
    assert_eq!(needs(&lease, 0), [true, true]);
    [1, 2].iter().for_each(|n| lease.receive(&node(*n), VOUCH, 0, &map));
    lease.renew(&map, 0);
    assert_eq!((needs(&lease, 0), needs(&lease, LEASE_US - LATE_US)), ([true, false], [true, true]));
}

#[test]
fn a_large_cluster_without_its_meta_group_asks_few_nodes_and_each_node_keeps_its_lease() {
    let map = testing::map(60, 64);
    let mut lease = AccessLease::new(20, Some(node(50)));
    let asked = Vec::from_iter((4..=60).map(node).filter(|other| lease.needed(&map, 0).contains(&other)));
    assert!(asked.len() <= LENDERS + 3 * OWN_GROUPS, "{asked:?}");
    asked.iter().for_each(|other| lease.receive(other, VOUCH, 0, &map));
    assert_eq!(lease.renew(&map, 0), HELD_US);
}

#[test]
fn one_node_neither_serves_alone_nor_holds_up_a_change() {
    for map in [testing::map(3, 16), one_copy()] {
        assert_eq!([end_with(&map, Some(3), &[]), end_with(&map, None, &[3])], [0, 0]);
        assert!(holds(&map, &[(1, &[]), (2, &[])]) && !holds(&map, &[(1, &[])]));
    }
    assert_eq!(end_with(&testing::map(1, 16), Some(1), &[]), HELD_US);
}

#[test]
fn a_grant_counts_from_its_request_and_with_its_map() {
    let (mut map, mut lease) = (testing::map(3, 16), AccessLease::new(1, None));
    let lent = Grant { epoch: 2, vouched_us: LEASE_US, lent_us: 1000 };
    for (epoch, until_us) in [(1, 0), (2, 50 + 900)] {
        map.epoch = epoch;
        lease.receive(&node(1), lent, 50, &map);
        assert_eq!(lease.renew(&map, 700), until_us);
    }
}

#[test]
fn the_death_of_the_others_only_extends_the_lease_of_an_only_copy() {
    for (map, at_us, until_us) in [
        (one_copy(), 100, 100 + HELD_US),
        (one_copy(), HELD_US, HELD_US),
        (testing::map(3, 16), 100, HELD_US),
    ] {
        let mut lease = AccessLease::new(1, Some(node(3)));
        lease.receive(&node(1), VOUCH, 0, &map);
        lease.renew(&map, 0);
        lease.handle_absence(&node(1), at_us, at_us);
        assert_eq!(lease.renew(&map, at_us), until_us);
    }
}

#[test]
fn a_proxy_is_outdated_until_it_confirms_and_a_node_until_its_grant_ends() {
    let (map, mut grants) = (testing::map(3, 16), Grants::default());
    let outdated =
        |grants: &Grants, epoch, now_us| Vec::from_iter(grants.report(PROXY, 9, epoch, now_us).outdated);
    for holder in [Holder::Node(3), PROXY] {
        grants.grant(LeaseRequest { holder, epoch: 1, may_wait: false }, 0, &map, 0, 0);
    }
    assert_eq!(outdated(&grants, 2, 10), [Holder::Node(3), PROXY]);
    for holder in [Holder::Node(3), PROXY] {
        grants.receive(LeaseRequest { holder, epoch: 2, may_wait: true });
    }
    assert_eq!(outdated(&grants, 2, 10), [Holder::Node(3)]);
    assert_eq!(outdated(&grants, 3, LEASE_US - 1), [Holder::Node(3), PROXY]);
    assert_eq!(outdated(&grants, 3, LEASE_US), []);
}

#[test]
fn a_change_waits_for_every_outdated_holder_but_a_node_that_reports() {
    let map = testing::map(3, 16);
    for silent in [PROXY, Holder::Node(3), Holder::Unknown] {
        assert!(!holds(&map, &[(1, &[silent]), (2, &[])]));
    }
    assert!(holds(&map, &[(1, &[Holder::Node(3)]), (2, &[]), (3, &[])]));
    let unstored = Grants::default().report(Holder::Node(1), 1, 2, 0);
    assert!(!holds_everywhere(&map, &[(&node(1), &unstored), (&node(2), &unstored)]));
}
