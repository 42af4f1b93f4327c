//! Compares a cluster with `sharded = false` with one Redis, and kills its leader half way.

use super::link::Link;
use super::{COMMANDS_LEN, Run, Target, caches, channels, global, number, waits};
use crate::support::cluster::Options;
use crate::support::redis::Redis;

#[test]
fn an_unsharded_cluster_answers_as_one_redis_does_and_outlives_its_leader() {
    let Some(redis) = Redis::start(&[]) else { return };
    let (address, seed) = (redis.address, number("SEED").unwrap_or(20_261_005));
    let mut run =
        Run::start(Target::Untagged, seed, redis, Options { is_sharded: false, ..Options::default() });
    waits::compare(Target::Proxy, &run.cluster, address);
    channels::compare(Target::Proxy, &run.cluster, address);
    caches::compare(Target::Proxy, &run.cluster, address);
    let half = number("COMMANDS").unwrap_or(COMMANDS_LEN / 20) / 2;
    compare_more(&mut run, half);
    // Both sides keep their keys, so the later replies show a write that the failover has lost.
    let leader = run.cluster.leader_of("unused");
    run.cluster.kill(leader);
    compare_more(&mut run, half);
    run.cluster.start_node(leader);
    run.assert_writes_ran_as_tried();
}

fn compare_more(run: &mut Run, commands: u64) {
    let end = run.compared + commands;
    let tags: Vec<_> = run.links.iter().flat_map(Link::tags).collect();
    while run.compared < end {
        if run
            .untagged_round()
            .and_then(|()| global::compare(&mut run.links[0], Target::Proxy, &tags))
            .is_err()
        {
            run.settle();
        }
    }
}
