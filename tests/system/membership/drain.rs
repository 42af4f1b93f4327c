//! Planned restarts by an operator: after a drain, one node after the other, or at new addresses.

use crate::membership::moves::{apply, command, healthy_cluster, shares};
use crate::support::checker::Checker;
use crate::support::cluster::{Addresses, Cluster, HAND_OVER, START, assert_clean};
use crate::support::process::Process;
use crate::support::tool::exits_with;
use crate::support::wait::{equals, eventually};
use ringfort_loadgen::check::Report;
use std::net::TcpListener;

#[track_caller]
pub(super) fn done(cluster: &Cluster, args: &[&str]) -> String {
    let (code, said) = command(cluster, &[args, &["--config", "FILE"]].concat());
    assert_eq!(code, Some(0), "{said}");
    said
}

/// Returns the number of partitions that each node leads.
fn leads(cluster: &Cluster) -> Vec<u64> {
    shares(cluster).iter().map(|(_, leaders)| *leaders).collect()
}

#[track_caller]
pub(super) fn wait_for_leads(cluster: &Cluster, wanted: &[u64]) {
    eventually("leaders", HAND_OVER, || equals(leads(cluster), wanted));
}

#[track_caller]
pub(super) fn wait_until_healthy(cluster: &Cluster) {
    eventually("a healthy cluster", START, || match cluster.status() {
        status if status["health"] == "ok" => Ok(()),
        status => Err(status["problems"].to_string()),
    });
}

/// Asserts that the checker found no violation and that no request failed.
#[track_caller]
pub(super) fn assert_no_failure(report: &Report) {
    assert_clean(report);
    assert_eq!((report.failed, report.unknown, report.reads_failed), (0, 0, 0), "{:?}", report.errors);
}

#[test]
fn a_drained_node_leads_nothing_until_it_is_undrained() {
    let mut cluster = healthy_cluster();
    let checker = Checker::paced(&cluster, 10);
    let said = done(&cluster, &["drain", "n2"]);
    assert!(said.ends_with("n2 leads nothing: it can be stopped\n"), "{said}");
    let status = cluster.status();
    assert_eq!(
        (&status["nodes"][1]["drained"], &status["nodes"][0]["drained"]),
        (&true.into(), &false.into())
    );
    assert_ne!(status["meta_leader"], "n2");
    assert!(done(&cluster, &["status"]).contains(" drained "));
    wait_for_leads(&cluster, &[8, 0, 8]);
    assert!(shares(&cluster).iter().all(|(replicas, _)| *replicas == 16), "its replicas stay");
    assert_no_failure(&checker.finish(&cluster));

    // The node stays drained after a restart, and when another node dies.
    cluster.node(1).stop();
    cluster.start_node(1);
    wait_until_healthy(&cluster);
    cluster.kill(0);
    wait_for_leads(&cluster, &[0, 0, 16]);
    // The meta group may still be without a leader.
    eventually("a warning", HAND_OVER, || exits_with(&mut cluster.tool("drain n2"), 0, "but n1 is down"));
    cluster.start_node(0);
    wait_until_healthy(&cluster);
    wait_for_leads(&cluster, &[8, 0, 8]);

    let (code, said) = command(&cluster, &["drain", "m3", "--config", "FILE"]);
    let expected = "error: there is no node 'm3'; did you mean 'n3'? The nodes are n1, n2, n3\n";
    assert_eq!((code, said.as_str()), (Some(1), expected));
    let (code, said) = command(&cluster, &["transfer", "0", "n2", "--config", "FILE"]);
    assert!(code == Some(1) && said.contains("n2 is drained: `ringfort undrain n2`"), "{said}");
    done(&cluster, &["drain", "n1"]);
    wait_for_leads(&cluster, &[0, 0, 16]);
    let (code, said) = command(&cluster, &["drain", "n3", "--config", "FILE"]);
    assert!(code == Some(1) && said.contains("has no replica on another node that is not drained"), "{said}");

    // If only drained nodes are left, they lead rather than leave partitions without a leader.
    cluster.kill(2);
    eventually("leaders on drained nodes", HAND_OVER, || match leads(&cluster) {
        leads if leads[0] + leads[1] == 16 => Ok(()),
        leads => Err(format!("{leads:?}")),
    });
    cluster.start_node(2);
    wait_for_leads(&cluster, &[0, 0, 16]);
    done(&cluster, &["undrain", "n1"]);
    done(&cluster, &["undrain", "n2"]);
    cluster.wait_for_preferred_leaders();
}

#[test]
fn every_node_is_restarted_without_a_failed_request() {
    let mut cluster = healthy_cluster();
    let checker = Checker::paced(&cluster, 25);
    let is_drained = |cluster: &Cluster, n: usize| cluster.status()["nodes"][n]["drained"] == true;
    let (code, said) =
        command(&cluster, &["restart-all", "--config", "FILE", "--from", "n2", "--with", "false {id}"]);
    assert!(
        code == Some(1) && said.contains("stopped at n2 (go on with --from n2): the command has failed"),
        "{said}"
    );
    assert!(!is_drained(&cluster, 1));

    // The command only asks this test for the restart, and so returns while the old process still runs.
    let folder = cluster.folder.0.clone();
    let (with, at) =
        (format!("touch {}/{{id}}.restart", folder.display()), cluster.addresses[0].client.to_string());
    let mut tool =
        Process::start(&["restart-all", "--at", &at, "--with", &with], &folder.join("restart-all.log"));
    for n in 0..3 {
        let asked = |n: usize| folder.join(format!("n{}.restart", n + 1)).exists();
        eventually("the command", HAND_OVER, || if asked(n) { Ok(()) } else { Err(tool.output()) });
        assert!(is_drained(&cluster, n) && leads(&cluster)[n] == 0);
        cluster.node(n).stop();
        assert!(!asked(n + 1), "two nodes at once: {}", tool.output());
        cluster.start_node(n);
    }
    assert!(tool.exit_status(HAND_OVER).success(), "{}", tool.output());
    assert!((0..3).all(|n| !is_drained(&cluster, n)));
    // SIGTERM without a drain also transfers the leaderships.
    for n in 0..3 {
        cluster.node(n).stop();
        cluster.start_node(n);
        wait_until_healthy(&cluster);
    }
    assert_no_failure(&checker.finish(&cluster));
    cluster.wait_until_equal();
}

#[test]
fn a_node_moves_to_other_addresses() {
    let mut cluster = healthy_cluster();
    let checker = Checker::paced(&cluster, 12);
    let old = cluster.addresses[1];
    let free = |address: std::net::SocketAddr| {
        let listener = TcpListener::bind((address.ip(), 0)).expect("a free port");
        listener.local_addr().expect("its address")
    };
    cluster.node(1).stop();
    cluster.addresses[1] = Addresses { client: free(old.client), peer: free(old.peer), ..old };
    cluster.write_config(cluster.config_text());
    let said = apply(&cluster, &[]);
    assert!(said.contains(&format!("~ n2  peer {} -> {}", old.peer, cluster.addresses[1].peer)), "{said}");
    assert!(said.contains("done in "), "{said}");
    cluster.start_node(1);
    wait_until_healthy(&cluster);
    assert_no_failure(&checker.finish(&cluster));
    cluster.wait_until_equal();
    assert_eq!(cluster.status()["nodes"][1]["client"], cluster.addresses[1].client.to_string());
    // The node leads partitions again, and clients are given its new address.
    eventually("its share of the leaders", HAND_OVER, || match leads(&cluster)[1] {
        5..7 => Ok(()),
        led => Err(format!("it leads {led}")),
    });
    let slots = cluster.node_client(0).call("CLUSTER SLOTS");
    let port = |address: std::net::SocketAddr| format!(":{}\r\n", address.port());
    assert!(
        slots.contains(&port(cluster.addresses[1].client)) && !slots.contains(&port(old.client)),
        "{slots}"
    );
}
