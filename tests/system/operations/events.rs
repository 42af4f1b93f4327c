//! `ringfort events`: what the cluster remembers, and who may see it.

use crate::support::client::encode;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::tool::stdout_of;
use crate::support::wait::{contains, eventually};
use std::fs;

#[test]
fn a_failover_and_the_commands_of_every_port_are_remembered() {
    let mut cluster = Cluster::start(Options::default());
    let follower = Process::spawn(&mut cluster.tool("events --follow"), &cluster.folder.0.join("follow.log"));
    let mut client = cluster.client();
    client.call("CLIENT SETNAME cleanup");
    for line in ["FLUSHALL", "ACL SETUSER viewer on >hidden +ringfort", "CONFIG SET script-units 100000"] {
        assert_eq!(client.call(line), "+OK\r\n");
    }
    // The first script runs in the proxy, and the second in its partition.
    for (database, script) in
        [(1, "redis.call('flushdb')"), (16, "redis.call('flushdb')"), (0, "while true do end")]
    {
        client.call(&format!("SELECT {database}"));
        client.send(&encode(&[b"EVAL", script.as_bytes(), b"0"])).unwrap();
        client.reply();
    }
    assert_eq!(cluster.node_client(0).call("FUNCTION FLUSH"), "+OK\r\n");
    let commands = [
        "FLUSHALL, by user default, from 127.",
        ", client name cleanup",
        "FLUSHDB of database 1 in a script, by user default",
        "FLUSHDB of database 16 in a script, by user default",
        "has met the limit script-units",
        "ACL SETUSER: viewer, by",
        "CONFIG SET: script-units 100000, by",
        "FUNCTION FLUSH, by",
    ];
    commands.iter().for_each(|text| follower.wait_until_it_says(text));
    cluster.proxy().wait_until_it_says(commands[0]);

    eventually("a viewer sees the commands without their clients", START, || {
        let mut viewer = cluster.node_client(1);
        contains(viewer.call("AUTH viewer hidden"), "+OK")?;
        let seen = viewer.call("RINGFORT EVENTS");
        assert!(["\"client\"", "viewer", "cleanup"].iter().all(|word| !seen.contains(word)), "{seen}");
        contains(seen, "ACL SETUSER")
    });

    cluster.wait_for_preferred_leaders();
    let leader = cluster.leader_of("k");
    let (id, survivor) = (format!("n{}", leader + 1), (leader + 1) % 3);
    cluster.kill(leader);
    cluster.node(survivor).wait_until_it_says(&format!("node {id} is lost"));
    follower.wait_until_it_says(&format!("moved from {id}"));
    follower.wait_until_it_says(&format!("warning: the events that only {id} keeps are missing"));
    cluster.start_node(leader);
    follower.wait_until_it_says(&format!("node {id} has restarted after an unplanned stop"));
    follower.wait_until_it_says(&format!("node {id} is back"));
    eventually("status has the uptime and the trouble", START, || {
        let status = cluster.status();
        let has_both = status["nodes"][leader]["uptime_s"].is_u64() && status["last_trouble"].is_object();
        has_both.then_some(()).ok_or_else(|| status.to_string())
    });
    assert_eq!(stdout_of(&mut cluster.tool("events --json --since 2200-01-01T00:00:00Z")), "");

    // With all others gone, only its file can tell a node what has happened. A damaged line costs no other.
    let file = cluster.node_folder(survivor).join("events.jsonl");
    let stored = || fs::read_to_string(&file).unwrap_or_default();
    eventually("the loss is stored", START, || contains(stored(), &format!("node {id} is lost")));
    cluster.kill_all();
    assert!(!stored().contains("hidden") && !follower.output().contains("hidden"));
    fs::write(&file, format!("{{\"time\0\n{}", stored())).unwrap();
    cluster.start_node(survivor);
    eventually("the loss is remembered", START, || {
        contains(crate::support::tool::outcome(&mut cluster.tool("events")).1, &format!("node {id} is lost"))
    });
}
