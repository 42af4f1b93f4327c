//! Whatever deletes keys, copies or users names the cluster and the loss first, and asks on a terminal.

use std::fs;
use std::process::Command;

use super::two_clusters::{ONE_KEY, replace_by_new};
use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::{equals, eventually};

const QUESTION: &str = "Continue? [y/N] ";

/// Starts a line of the shell on a pseudo-terminal, in the cluster's folder. `$RF` is the binary.
fn on_terminal(cluster: &Cluster, line: &str) -> Process {
    let log = cluster.folder.0.join("terminal.log");
    let _ = fs::remove_file(&log);
    let mut script = Command::new("script");
    script
        .args(["-qefc", &format!("stty cols 500 rows 24; {line}"), "/dev/null"])
        .current_dir(&cluster.folder.0);
    Process::spawn(script.env("SHELL", "/bin/sh").env("TERM", "xterm").env("RF", Process::binary()), &log)
}

#[track_caller]
fn assert_announced(cluster: &Cluster, process: &Process, loss: &str) {
    let said = process.output();
    let named = format!("cluster 'test' at {}", cluster.addresses[0].client);
    assert!(said.contains(&named) && said.contains(&format!("will lose {loss}")), "{said}");
}

/// Types `answer` once the command has announced `loss` and asked. Returns whether the command succeeds.
#[track_caller]
fn answer(cluster: &Cluster, line: &str, loss: &str, answer: &str) -> bool {
    let mut process = on_terminal(cluster, line);
    process.wait_until_it_says(QUESTION);
    assert_announced(cluster, &process, loss);
    process.send(answer);
    process.exit_status(START).success()
}

/// Runs a command that must succeed without a question.
#[track_caller]
fn unasked(cluster: &Cluster, line: &str) -> Process {
    let mut process = on_terminal(cluster, line);
    assert!(
        process.exit_status(START).success() && !process.output().contains(QUESTION),
        "{}",
        process.output()
    );
    process
}

fn one_node() -> Cluster {
    let cluster = Cluster::one_node();
    fs::write(cluster.folder.0.join("one.rdb"), ONE_KEY).expect("the file is written");
    cluster
}

#[test]
fn prune_asks_only_a_person_and_takes_only_yes() {
    let cluster = one_node();
    let mut client = cluster.node_client(0);
    let (prune, loss) = ("$RF users /dev/null --prune --config cluster.toml", "1 user (app)");
    assert!(!unasked(&cluster, prune).output().contains("warning"));
    assert_eq!(client.call("ACL SETUSER app"), "+OK\r\n");
    unasked(&cluster, &format!("{prune} --dry-run"));
    for typed in ["n\n", "\n", "yes please\n", "\x04"] {
        assert!(!answer(&cluster, prune, loss, typed));
    }
    assert!(!answer(&cluster, &format!("{prune} > log 2>&1"), loss, "n\n"));
    assert!(answer(&cluster, "echo | $RF users - --prune --config cluster.toml", loss, "Y\n"));
    for ending in ["--yes", "< /dev/null"] {
        assert!(!client.call("ACL USERS").contains("app"));
        assert_eq!(client.call("ACL SETUSER app"), "+OK\r\n");
        assert_announced(&cluster, &unasked(&cluster, &format!("{prune} {ending}")), loss);
    }
    assert!(!client.call("ACL USERS").contains("app"));
}

#[test]
fn replace_asks_before_keys_go() {
    let cluster = one_node();
    let mut client = cluster.client();
    let (all, written) = ("its functions and all databases, which have 2 keys", "2 keys in database 0");
    let mut cases = vec![
        ("$RF restore one.rdb".to_owned(), all),
        ("cat one.rdb | $RF restore - --json > log".to_owned(), all),
        ("$RF import - < one.rdb".to_owned(), written),
    ];
    let redis = Redis::start(&[]);
    if let Some(Redis { address, .. }) = &redis {
        assert_eq!(
            Client::connect(*address).call("SET loaded 1") + &client.call("MSET old 1 loaded 0"),
            "+OK\r\n+OK\r\n"
        );
        let live = format!("$RF import redis://{address}");
        assert!(!answer(&cluster, &format!("{live} --replace --config cluster.toml"), written, "n\n"));
        assert_eq!(client.call("EXISTS old"), ":1\r\n");
        cases.push((format!("{live} --scan"), written));
    }
    for (line, loss) in cases {
        let line = format!("{line} --replace --config cluster.toml");
        assert_eq!(client.call("MSET old 1 loaded 0"), "+OK\r\n");
        assert!(!answer(&cluster, &line, loss, "n\n") && client.call("EXISTS old") == ":1\r\n", "{line}");
        assert!(answer(&cluster, &line, loss, "yes\n") && client.call("EXISTS old") == ":0\r\n", "{line}");
        unasked(&cluster, &format!("{line} --yes"));
    }
}

#[test]
fn an_answer_counts_only_for_the_cluster_that_was_named() {
    let mut cluster = one_node();
    let mut restore = on_terminal(&cluster, "$RF restore one.rdb --replace --config cluster.toml");
    restore.wait_until_it_says(QUESTION);
    replace_by_new(&mut cluster);
    assert_eq!(cluster.client().call("SET new 1"), "+OK\r\n");
    restore.send("y\n");
    restore.fails_with("another cluster");
    assert_eq!(cluster.client().call("KEYS *"), "*1\r\n$3\r\nnew\r\n");
}

#[test]
fn apply_asks_before_a_split() {
    let mut cluster = one_node();
    cluster.options.partitions = 32;
    cluster.write_config(cluster.config_text());
    let mut apply = on_terminal(&cluster, "$RF apply cluster.toml");
    apply.wait_until_it_says(QUESTION);
    apply.send("n\n");
    apply.fails_with("will split into 32 partitions");
    assert_eq!(cluster.map_json()["partitions"], 16);
}

#[test]
fn apply_and_abort_ask_before_copies_go() {
    let mut cluster = Cluster::start(Options::default());
    cluster.wait_for_preferred_leaders();
    let (apply, abort) = ("$RF apply cluster.toml --no-wait", "$RF abort --config cluster.toml");
    let three = cluster.config_text();
    let save = |cluster: &Cluster, text: &str| cluster.write_config(text);
    cluster.add_node();
    assert!(!unasked(&cluster, apply).output().contains("will lose"));
    save(&cluster, &three);
    assert!(!answer(&cluster, apply, "node n4", "n\n"));
    assert!(!answer(&cluster, abort, "node n4", "n\n"));
    assert!(answer(&cluster, abort, "node n4", "y\n"));

    save(&cluster, &three.replace("replicas = 3", "replicas = 1"));
    let loss = "2 of the 3 copies of every key";
    assert!(!answer(&cluster, apply, loss, "n\n"));
    assert_announced(&cluster, &unasked(&cluster, &format!("{apply} < /dev/null")), loss);
    eventually("one replica", START, || equals(cluster.map_json()["replicas"].as_u64(), Some(1)));
}
