//! The key `leaders`, which gathers the leaders on one node.

use super::drain::{assert_no_failure, done, wait_for_leads, wait_until_healthy};
use super::moves::{apply, healthy_cluster_of};
use crate::support::checker::Checker;
use crate::support::cluster::{Cluster, Options, assert_clean};

pub(super) fn gathered(options: Options) -> Cluster {
    let cluster = healthy_cluster_of(Options { leaders: Some("auto".to_owned()), ..options });
    cluster.wait_for_preferred_leaders();
    cluster
}

fn write_leaders(cluster: &mut Cluster, name: &str) {
    cluster.options.leaders = Some(name.to_owned());
    cluster.write_config(cluster.config_text());
}

#[track_caller]
fn assert_has(said: &str, expected: &str) {
    assert!(said.contains(expected), "{said}");
}

#[test]
fn all_groups_choose_the_same_successor_after_a_crash_and_after_a_stop() {
    let mut cluster = gathered(Options::default());
    wait_for_leads(&cluster, &[16, 0, 0]);
    assert_has(&done(&cluster, &["status"]), "leaders\n  n1 leads; if it fails, n2 takes over");
    let checker = Checker::paced(&cluster, 10);
    cluster.kill(0);
    wait_for_leads(&cluster, &[0, 16, 0]);
    assert_has(&done(&cluster, &["status"]), " because n1 cannot; if it fails, n3 takes over");
    cluster.start_node(0);
    wait_until_healthy(&cluster);
    wait_for_leads(&cluster, &[16, 0, 0]);
    assert_clean(&checker.finish(&cluster));
    cluster.stop_node(0);
    wait_for_leads(&cluster, &[0, 16, 0]);
}

#[test]
fn apply_moves_the_leaders_and_fails_no_request() {
    let mut cluster = gathered(Options::default());
    let checker = Checker::paced(&cluster, 10);
    write_leaders(&mut cluster, "n3");
    let said = apply(&cluster, &[]);
    assert_has(&said, "~ cluster  leaders auto -> n3");
    assert_has(&said, "16 of 16 change");
    wait_for_leads(&cluster, &[0, 0, 16]);
    assert_has(&apply(&cluster, &[]), "nothing to do");

    assert_eq!(cluster.client().call("RINGFORT TRANSFER 5 n2"), "+OK\r\n");
    wait_for_leads(&cluster, &[0, 1, 15]);
    assert_has(&apply(&cluster, &[]), "leaders n3, except partition 5 -> n3");
    done(&cluster, &["drain", "n3"]);
    wait_for_leads(&cluster, &[16, 0, 0]);
    assert_has(&apply(&cluster, &[]), "n3 is drained: another node leads");
    assert_no_failure(&checker.finish(&cluster));
}

#[test]
fn an_abort_restores_the_key_and_a_fourth_node_spreads_the_leaders() {
    let mut cluster = gathered(Options::default());
    let n4 = cluster.add_node();
    write_leaders(&mut cluster, "n4");
    assert_has(&apply(&cluster, &["--no-wait"]), "n4 leads all that it holds");
    done(&cluster, &["abort"]);
    assert_eq!(cluster.status()["leadership"]["configured"], "auto");

    write_leaders(&mut cluster, "auto");
    cluster.start_node(n4);
    apply(&cluster, &[]);
    wait_for_leads(&cluster, &[4, 4, 4, 4]);
    assert_has(&done(&cluster, &["status"]), "spread, because there are more nodes than replicas");
}
