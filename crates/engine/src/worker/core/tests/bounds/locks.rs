//! A leader's own refusal of locks, for requests that no session has refused.

use super::*;
use ringfort_wire::map::{NodeLeases, TokenRange};

#[test]
fn a_cache_grants_no_lock() {
    let mut map = ClusterMap { replicas: 1, ..sample_map() };
    let tokens = TokenRange { floor_ms: 0, limit_ms: u64::MAX };
    *map.node_leases_mut() = Some(Box::new(NodeLeases { is_on: true, tokens, ..NodeLeases::default() }));
    let mut leader = Leader::new(&map);
    leader.submit(1, "k", RequestKind::Write, &encode(Command::LockAcquire, &["k", "owner", "1000"]));
    leader.run(5_000);
    let replies = leader.take_replies();
    assert!(replies[0].1.starts_with("no locks"), "{replies:?}");
}
