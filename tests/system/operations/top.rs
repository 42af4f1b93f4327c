//! One view of all nodes and proxies: `ringfort top`, CLIENT LIST and RINGFORT DISCONNECT.

use crate::support::client::{Client, json_at};
use crate::support::cluster::{Cluster, Options, START, free_ports};
use crate::support::process::Process;
use crate::support::tool::exits_with;
use crate::support::wait::{contains, equals, eventually, starts_with};
use ringfort_ordered::OrderedSet;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Starts a proxy that the cluster's file does not have.
fn start_proxy(cluster: &mut Cluster, address: SocketAddr) -> Process {
    let text = cluster.config_text().replace(&format!("metrics = \"{}\"", cluster.proxy_metrics), "");
    let file = cluster.folder.0.join("other.toml");
    std::fs::write(&file, text.replace(&format!("\"{}\"", cluster.proxy_address), &format!("\"{address}\"")))
        .expect("it is written");
    let args = ["proxy", "--parent-pipe", "--workers", "2", "--config", file.to_str().expect("it is text")];
    let proxy = Process::start(&args, &cluster.folder.0.join("other.log"));
    cluster.wait_until_proxy_serves(address);
    proxy
}

/// Logs in as the user `batch`, and returns the client with its id.
fn batch_client(port: SocketAddr) -> (Client, i64) {
    let mut client = Client::connect(port);
    eventually("the user", START, || equals(client.call("AUTH batch secret"), "+OK\r\n"));
    assert_eq!(client.call("CLIENT SETNAME hammer"), "+OK\r\n");
    let id = client.value("CLIENT ID").as_integer().expect("it has an id");
    (client, id)
}

fn wait_for_list(admin: &mut Client, line: &str, expected: &[i64]) {
    eventually(line, START, || {
        let list = admin.call(line);
        let lines = list.lines().filter(|line| line.contains(" name=hammer "));
        let ids: Vec<i64> =
            lines.filter_map(|line| line.strip_prefix("id=")?.split(' ').next()?.parse().ok()).collect();
        equals((ids.len(), OrderedSet::from_iter(&ids)), (expected.len(), OrderedSet::from_iter(expected)))
    });
}

/// Waits until the report has `ports` ports, and names just these processes as silent.
fn wait_for_ports(cluster: &Cluster, ports: usize, silent: &[String]) {
    eventually("the processes that answer", START, || {
        let top = json_at(cluster.proxy_address, "RINGFORT TOP")?;
        let names: Value =
            top["silent"].as_array().into_iter().flatten().map(|process| process["name"].clone()).collect();
        equals((top["ports"].as_array().map(Vec::len), names), (Some(ports), json!(silent)))
    });
}

#[test]
fn the_clients_of_all_proxies_are_listed_and_disconnected() {
    let mut cluster = Cluster::start(Options::default());
    cluster.wait_until_all_serve();
    let (far, node) = (free_ports(1)[0], cluster.addresses[2]);
    let _proxy = start_proxy(&mut cluster, far);
    let mut admin = cluster.client();
    eventually("a user", START, || equals(admin.call("ACL SETUSER batch on >secret ~* &* +@all"), "+OK\r\n"));
    let ports = [far, cluster.proxy_address, node.proxy, node.client];
    let (mut clients, ids): (Vec<_>, Vec<_>) = ports.map(batch_client).into_iter().unzip();
    assert!(OrderedSet::from_iter(&ids).len() == 4 && ids.iter().all(|id| *id < 1 << 53), "{ids:?}");
    wait_for_list(&mut admin, "CLIENT LIST", &ids[..3]);
    wait_for_list(&mut clients[2], &format!("CLIENT LIST ID 1 {}", ids[0]), &ids[..1]);
    wait_for_list(&mut clients[3], "CLIENT LIST", &ids[3..]);
    for (command, reply) in [("UNBLOCK", ":0"), ("TRACKING on REDIRECT", "-ERR")] {
        assert!(admin.call(&format!("CLIENT {command} {}", ids[0])).starts_with(reply), "{command}");
    }
    clients[0].call("SUBSCRIBE news");
    wait_for_list(&mut admin, "CLIENT LIST TYPE pubsub", &ids[..1]);
    for client in &mut clients[1..] {
        assert_eq!(client.call_raw("CLIENT REPLY SKIP\r\nRINGFORT TOP\r\nPING\r\n"), "+PONG\r\n");
    }

    assert_eq!(admin.call("RINGFORT DISCONNECT nobody"), "-ERR No such user 'nobody'\r\n");
    let mut caller = clients.pop().unwrap();
    // On a busy machine a process may answer too late, and the repeated command then counts fewer.
    let first = caller.call("RINGFORT DISCONNECT batch");
    assert!(first == ":3\r\n" || first.starts_with("-ERR no answer"), "{first}");
    eventually("all answers", START, || starts_with(caller.call("RINGFORT DISCONNECT batch"), ":"));
    clients.iter_mut().for_each(|client| assert_eq!(client.rest(), ""));

    let (_client, id) = batch_client(far);
    cluster.kill(0);
    wait_for_list(&mut admin, "CLIENT LIST", &[id]);
    assert!(admin.call("RINGFORT DISCONNECT batch").starts_with("-ERR no answer from node n1"));
}

#[test]
fn top_names_who_hammers_a_key_behind_another_proxy_and_a_proxy_that_is_silent() {
    let mut cluster = Cluster::one_node();
    let far = free_ports(1)[0];
    let mut proxy = start_proxy(&mut cluster, far);
    let mut admin = cluster.client();
    assert_eq!(admin.call("ACL SETUSER batch on >secret ~* +@all -client|list"), "+OK\r\n");
    let key = "hot\u{1b}[2J";
    assert_eq!(admin.call_words(&["SET", key, "v"]), b"+OK\r\n");
    let mut clients = [far; 5].map(batch_client);
    let (hammer, id) = &mut clients[0];
    let text = eventually("the hot key", START, || {
        json_at(far, "RINGFORT TOP")?;
        hammer.send(format!("GET {key}\r\n").repeat(1000).as_bytes()).unwrap();
        (0..1000).for_each(|_| drop(hammer.reply()));
        let top = super::page::report(cluster.addresses[0].metrics, "a report", |_| true)["top"].take();
        let (hot, held) = (&top["hot"][0], &top["connections"][0]);
        equals(
            json!([hot["client"]["id"], hot["port"], held["user"], held["count"]]),
            json!([id, far.to_string(), "batch", 5]),
        )?;
        exits_with(&mut cluster.tool("top"), 0, "HOT KEY")
    });
    let row = text.lines().skip_while(|line| !line.starts_with("HOT KEY")).nth(1).unwrap();
    assert!(row.starts_with(r"hot\u{1b}[2J ") && row.ends_with(&format!("hammer  batch  {far}")), "{text}");
    assert!(text.contains("BUSY PARTITION") && !text.contains('\u{1b}'), "{text}");
    eventually("a report within the rights", START, || {
        contains(hammer.call("RINGFORT TOP"), r#""clients":true"#)
    });
    eventually("the large key", START, || contains(admin.call("RINGFORT BIGKEYS"), "[2J"));
    assert_eq!(admin.call("ACL SETUSER batch resetkeys"), "+OK\r\n");
    eventually("no foreign key", START, || contains(hammer.call("RINGFORT BIGKEYS"), r#""keys":[]"#));

    let silent = [far.to_string()];
    proxy.signal(Signal::STOP);
    let named = format!("proxy {far} does not answer");
    eventually("the paused proxy", START, || exits_with(&mut cluster.tool("top"), 0, &named));
    wait_for_list(&mut admin, "CLIENT LIST", &[]);
    assert!(admin.call("RINGFORT DISCONNECT batch").starts_with("-ERR no answer from "));
    proxy.signal(Signal::CONT);
    wait_for_ports(&cluster, 4, &[]);
    proxy.kill();
    wait_for_ports(&cluster, 3, &silent);
    let mut proxy = start_proxy(&mut cluster, far);
    wait_for_ports(&cluster, 4, &[]);
    proxy.stop();
    wait_for_ports(&cluster, 3, &[]);
}
