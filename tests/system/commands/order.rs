//! The order of pipelined commands on real processes.

use crate::support::client::encode_line;
use crate::support::cluster::{Cluster, Options};

const JOBS: usize = 500;

#[test]
fn a_cluster_port_shows_its_own_order_and_tools_still_read_that_of_the_cluster() {
    let cluster = Cluster::one_node();
    let mut port = cluster.node_client(0);
    assert!(port.call("CONFIG GET pipeline-order").ends_with("\nkey\r\n"));
    assert!(cluster.client().call("CONFIG GET pipeline-order").ends_with("\nconnection\r\n"));
    let settings = ringfort_toolkit::settings::of_reply(&port.value("CONFIG GET *")).expect("the settings");
    assert_eq!(settings["pipeline-order"], "connection");
    assert_eq!(port.call("CONFIG SET pipeline-order connection"), "+OK\r\n");
    assert!(port.call("CONFIG GET pipeline-order").ends_with("\nconnection\r\n"));
}

#[test]
fn under_connection_order_a_worker_finds_every_queued_job() {
    let cluster = Cluster::start(Options::default());
    // A node that has no map yet refuses CONFIG SET.
    cluster.wait_until_the_map_has_spread();
    let (mut producer, mut worker) = (cluster.client(), cluster.client());
    assert_eq!(producer.call("CONFIG SET pipeline-order connection"), "+OK\r\n");
    assert_eq!(producer.call("CLIENT ORDER"), "$10\r\nconnection\r\n");
    let lines = (0..JOBS).flat_map(|n| [format!("SET job:{n:03} data"), format!("RPUSH queue {n:03}")]);
    producer.send(&lines.flat_map(|line| encode_line(&line)).collect::<Vec<_>>()).expect("sent");
    // The worker takes the newest job, which is the likeliest to have overtaken its data.
    for _ in 0..JOBS {
        let popped = worker.call("BRPOP queue 0");
        let job = popped.lines().last().expect("an element");
        assert_eq!(worker.call(&format!("GET job:{job}")), "$4\r\ndata\r\n", "job {job}");
    }
    assert!((0..2 * JOBS).all(|_| !producer.reply().starts_with('-')));
}
