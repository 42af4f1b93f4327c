//! `ringfort check --order` on real processes.

use crate::support::cluster::{Cluster, Options};
use crate::support::wait::{DEADLINE, eventually};
use ringfort_loadgen::check;
use std::time::Duration;

#[test]
fn the_checker_finds_one_order_unless_the_weaker_one_is_chosen() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_until_the_map_has_spread();
    let brief = cluster.check_options(Duration::from_millis(500));
    let proxies = cluster.addresses.iter().map(|node| node.proxy).chain([cluster.proxy_address]);
    let targets = proxies.map(|proxy| proxy.to_string()).collect();
    let options = check::Options { targets, checks_order: true, clients: 1, keys: 8, ..brief };
    let run = || check::run(&options, std::future::pending()).expect("the check runs");
    eventually("every kind of request", DEADLINE, || {
        let report = run();
        assert!(report.is_clean(), "{report}\n{:#?}", report.violations);
        report.order.filter(check::Order::is_conclusive).ok_or_else(|| format!("{:?}", report.order))
    });

    assert_eq!(cluster.client().call("CONFIG SET pipeline-order key"), "+OK\r\n");
    eventually("a command that overtakes another", DEADLINE, || {
        let violations = run().violations;
        let is_found = violations.iter().any(|violation| violation.contains("in their pipeline"));
        if is_found { Ok(()) } else { Err(format!("{violations:?}")) }
    });
}
