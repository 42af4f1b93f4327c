//! A ring that runs itself: room, partitions and zones follow the nodes of the file.

use super::moves::{apply, command, shares};
use crate::support::cluster::{Cluster, HAND_OVER, Options, START};
use crate::support::wait::{contains, eventually};
use std::fs;

/// Writes a file with `keys` in place of those that `Options` has, and `node(n)` in the block of node `n`.
fn write(cluster: &Cluster, keys: &str, node: impl Fn(usize) -> String) -> String {
    let is_kept = |line: &&str| {
        !["partitions", "maxmemory", "leaders", "implied"].iter().any(|it| line.starts_with(it))
    };
    let lines = cluster.config_text().lines().filter(is_kept).collect::<Vec<_>>().join("\n");
    let mut blocks = lines.split("[[node]]\n");
    let head = blocks.next().expect("a head").replace("[cluster]", &format!("[cluster]\n{keys}"));
    let text =
        blocks.enumerate().fold(head, |text, (n, block)| format!("{text}\n[[node]]\n{}\n{block}", node(n)));
    cluster.write_config(&text);
    text
}

fn start(nodes: usize, keys: &str, node: impl Fn(usize) -> String) -> Cluster {
    let mut cluster = Cluster::prepare(Options { nodes, ..Options::default() });
    write(&cluster, keys, node);
    cluster.start_all();
    cluster.wait_until_serving();
    eventually("a healthy cluster", START, || contains(cluster.status()["health"].to_string(), "ok"));
    cluster
}

fn memory(mib: u64) -> String {
    format!("memory = '{mib}mb'")
}

/// Sets keys to 10 kB each, and returns how many were refused.
fn fill(cluster: &Cluster, prefix: &str, keys: usize) -> usize {
    let (mut client, value) = (cluster.client(), "x".repeat(10_000));
    (0..keys).filter(|n| client.call(&format!("SET {prefix}{n} {value}")) != "+OK\r\n").count()
}

#[test]
fn a_file_with_only_nodes_grows_by_one_edit_and_its_room_follows() {
    let mut cluster = start(3, "", |_| memory(30));
    let limit = |cluster: &Cluster, mib: u64| {
        eventually("the limit", START, || {
            contains(cluster.client().call("CONFIG GET maxmemory"), &(mib << 20).to_string())
        });
    };
    limit(&cluster, 30);
    assert_eq!(
        (fill(&cluster, "key", 100), cluster.status()["leadership"]["configured"].as_str()),
        (0, Some("auto"))
    );
    let old = cluster.folder.join("old.toml");
    fs::copy(cluster.config_path(), &old).expect("the file is copied");
    let added = [cluster.add_node(), cluster.add_node()];
    write(&cluster, "", |_| memory(30));
    let (code, offline) = command(&cluster, &["plan", "FILE", "--from", &old.display().to_string()]);
    added.into_iter().for_each(|n| cluster.start_node(n));
    let said = apply(&cluster, &[]);
    for part in [
        "partitions 1 -> 64",
        "76 of 192 move, the minimum",
        "30.0 MiB -> 40.0 MiB for data; maxmemory follows",
    ] {
        assert!(
            code == Some(2) && offline.contains(part) && said.contains(part),
            "{part}:\n{offline}\n{said}"
        );
    }
    assert!(offline.contains("WITHOUT") && !said.contains("warning: "), "{offline}\n{said}");
    limit(&cluster, 40);
    let backup = cluster.folder.join("backup.rdb").display().to_string();
    let restore = ["restore", &backup, "--replace", "--yes", "--settings", "--config", "FILE"];
    assert_eq!(command(&cluster, &["backup", &backup, "--config", "FILE"]).0, Some(0));
    assert_eq!(cluster.client().call("CONFIG SET maxmemory 2mb"), "+OK\r\n");
    let (code, said) = command(&cluster, &restore);
    assert_eq!(code, Some(0), "{said}");
    limit(&cluster, 40);
    assert_eq!(cluster.client().call("DBSIZE"), ":100\r\n");
    assert_eq!(command(&cluster, &["plan", "FILE"]).0, Some(0));
}

#[test]
fn omitted_keys_change_nothing_of_a_cluster_that_has_them() {
    let cluster =
        start(3, "partitions = 16\nleaders = ''\nimplied_tags = []\nmaxmemory = '5mb'", |_| String::new());
    write(&cluster, "", |_| String::new());
    let (code, said) = command(&cluster, &["plan", "FILE"]);
    assert!(code == Some(0) && !said.contains("notes"), "{said}");
    let text = write(&cluster, "partitions = 'auto'", |_| memory(9));
    cluster.write_config(text + "\n[settings]\nmaxmemory = 'auto'");
    let said = apply(&cluster, &[]);
    assert!(said.contains("maxmemory 5mb -> auto") && said.contains("partitions 16 -> 32"), "{said}");
    assert!(!said.contains("restart"), "{said}");
    assert_eq!(command(&cluster, &["plan", "FILE"]).0, Some(0));
    eventually("the limit", START, || contains(cluster.client().call("CONFIG GET maxmemory"), "9437184"));
}

#[test]
fn a_hash_tag_may_take_all_the_room_of_the_cluster_and_no_more() {
    let cluster = start(6, "partitions = 16\nmaxmemory = '10mb'", |_| String::new());
    assert_eq!(fill(&cluster, "{tenant}:", 750) + fill(&cluster, "key", 150), 0);
    assert!(fill(&cluster, "more", 250) > 0);
    let info = eventually("the sizes", START, || {
        let info = cluster.client().call("INFO memory");
        let bytes = info
            .split_once("ringfort_db0_bytes:")
            .and_then(|(_, rest)| rest.split_once('\r')?.0.parse().ok());
        bytes.filter(|bytes: &u64| *bytes > 9_500_000).ok_or(info)
    });
    assert!(info < 11 << 20, "{info}");
    eventually("the tag", START, || {
        contains(command(&cluster, &["top", "--config", "FILE"]).1, "{tenant}  ")
    });
}

#[test]
fn a_small_node_gives_replicas_away_and_no_plan_overfills_it() {
    let small = |n| memory(if n == 0 { 4 } else { 40 });
    let cluster = start(5, "partitions = 16", small);
    assert_eq!((shares(&cluster)[0].0, fill(&cluster, "key", 620)), (10, 0));
    eventually("a move", HAND_OVER, || match (shares(&cluster), cluster.status()["moves"]["total"] == 0) {
        (shares, true) if shares[0].0 < 10 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let text = write(&cluster, "partitions = 16", small);
    cluster.write_config(text.split("[[node]]").take(4).collect::<Vec<_>>().join("[[node]]"));
    let (code, said) = command(&cluster, &["apply", "FILE", "--yes"]);
    assert!(code == Some(1) && said.contains("n1 would hold 6 MiB, and has room for 4 MiB"), "{said}");
}

#[test]
fn a_zone_that_must_not_be_lost_is_reported_until_a_third_one_comes() {
    let zones = |names: &'static str| move |n: usize| format!("zone = '{}'", &names[n..=n]);
    let cluster = start(4, "partitions = 16", zones("aabb"));
    let status = cluster.status();
    assert!(
        status["health"] == "ok" && status["problems"].to_string().contains("zone 'a' has a majority"),
        "{status}"
    );
    eventually("the event", START, || {
        contains(command(&cluster, &["events", "--config", "FILE"]).1, "zone 'b'")
    });
    write(&cluster, "partitions = 16", zones("aAbb"));
    assert!(command(&cluster, &["plan", "FILE"]).1.contains("n1 has the zone 'a' and n2 has 'A'"));
    write(&cluster, "partitions = 16", zones("aabc"));
    apply(&cluster, &[]);
    assert_eq!(Vec::from_iter(shares(&cluster).iter().map(|(replicas, _)| *replicas)), [8, 8, 16, 16]);
    assert!(!cluster.status()["problems"].to_string().contains("zone"));
}

#[test]
fn new_nodes_leave_the_empty_cluster_that_they_have_formed_but_none_with_keys() {
    let options = || Options { nodes: 1, replicas: 1, ..Options::default() };
    let old = Cluster::start(options());
    assert_eq!(fill(&old, "key", 10), 0);
    let mut new = Cluster::prepare(options());
    new.add_node();
    let (head, nodes) =
        new.config_text().split_once("[[node]]").map(|(a, b)| (a.to_owned(), b.to_owned())).expect("nodes");
    new.write_config(format!("{head}[[node]]{}", nodes.split_once("[[node]]").expect("two nodes").1));
    new.start_node(1);
    let call = |line: &str| new.node_client(1).call(line);
    new.wait_until_joined(1);
    eventually("a second cluster", START, || contains(call("SET a b"), "+OK"));
    let replace = || command(&new, &["apply", "FILE", "--yes", "--at", &old.addresses[0].client.to_string()]);
    eventually("a key", START, || {
        new.keys_on(1).and_then(|keys| if keys == 1 { Ok(()) } else { Err(String::new()) })
    });
    assert!(replace().1.contains("another cluster"));
    call("DEL a");
    eventually("no key", START, || {
        new.keys_on(1).and_then(|keys| if keys == 0 { Ok(()) } else { Err(String::new()) })
    });
    // Without `--at`, only the file's proxy leads to the old cluster.
    let (code, said) = command(&new, &["apply", "FILE"]);
    assert!(code == Some(1) && said.contains("name an old node with --at"), "{said}");
    let text = fs::read_to_string(new.config_path()).expect("the file");
    new.write_config(text.replace(&new.proxy_address.to_string(), &old.proxy_address.to_string()));
    let (code, said) = command(&new, &["apply", "FILE", "--yes"]);
    assert!(code == Some(1) && said.contains(&format!("add --at {}", old.proxy_address)), "{said}");
    let (code, said) = replace();
    assert_eq!(code, Some(0), "{said}");
    eventually("the keys", START, || contains(call("DBSIZE"), ":10"));
}

#[test]
fn only_the_reviewed_plan_is_applied_and_the_cluster_prints_its_own_file() {
    let cluster = start(3, "partitions = 16", |_| String::new());
    let id_of_plan = || {
        let (_, said) = command(&cluster, &["plan", "FILE", "--json"]);
        serde_json::from_str::<serde_json::Value>(&said).unwrap()["id"].as_str().unwrap().to_owned()
    };
    write(&cluster, "partitions = 16\nmoves_at_once = 3", |_| String::new());
    let reviewed = id_of_plan();
    // Somebody else changes the cluster, and then the file is edited once more.
    write(&cluster, "partitions = 16", |_| memory(20));
    apply(&cluster, &[]);
    let text = write(&cluster, "partitions = 16\nmoves_at_once = 3", |_| memory(20));
    let (code, said) = command(&cluster, &["apply", "FILE", "--plan", &reviewed]);
    assert!(code == Some(1) && said.contains("has changed"), "{said}");
    let reviewed = id_of_plan();
    cluster.write_config(text.replace("moves_at_once = 3", "moves_at_once = 4"));
    assert_eq!(command(&cluster, &["apply", "FILE", "--plan", &reviewed]).0, Some(1));
    cluster.write_config(text);
    apply(&cluster, &["--plan", &reviewed]);

    assert_eq!(cluster.client().call("CONFIG SET timeout 77"), "+OK\r\n");
    let (code, shown) = command(&cluster, &["show-config", "--config", "FILE"]);
    assert!(
        code == Some(0) && shown.contains("moves_at_once = 3") && shown.contains("timeout = \"77\""),
        "{shown}"
    );
    cluster.write_config(shown);
    let (code, said) = command(&cluster, &["plan", "FILE"]);
    assert!(code == Some(0) && !said.contains("restart"), "{said}");
}
