//! What clients and other tools get while a restore runs, and after it was interrupted or refused.

use rustix::process::Signal;

use super::{File, LIBRARY, command, restore, saved};
use crate::support::client::{pipeline, wait_for_part};
use crate::support::cluster::{Cluster, START};
use crate::support::process::Process;
use crate::support::tool::{exits_with, outcome, subcommand};

fn two_keys() -> Vec<u8> {
    File::new().string("a", "file").string("b", "file").end()
}

/// Starts a restore of [`two_keys`] that has its database, and whose writes wait for CLIENT UNPAUSE.
fn paused_restore(cluster: &Cluster) -> Process {
    assert_eq!(cluster.node_client(0).call("CLIENT PAUSE 60000 WRITE"), "+OK\r\n");
    let path = cluster.folder.0.join("paused.rdb");
    std::fs::write(&path, two_keys()).expect("the file is written");
    let paused =
        Process::spawn(command(cluster, "--merge --json").arg(path), &cluster.folder.0.join("paused.log"));
    paused.wait_until_it_says("loading");
    paused
}

fn unpause(cluster: &Cluster) {
    assert_eq!(cluster.node_client(0).call("CLIENT UNPAUSE"), "+OK\r\n");
}

#[track_caller]
fn assert_tool_says(cluster: &Cluster, line: &str, part: &str) {
    let (_, said) = outcome(&mut cluster.tool(line));
    assert!(said.contains(part), "{said}");
}

#[test]
fn only_the_clients_of_its_databases_get_loading_until_a_restore_ends() {
    let cluster = Cluster::one_node();
    let mut paused = paused_restore(&cluster);
    let refusal = restore(&cluster, &two_keys(), "--merge").unwrap_err();
    assert!(refusal.contains("another restore is loading database 0"), "{refusal}");
    assert_tool_says(&cluster, "promote", "nothing to promote");
    paused.signal(Signal::STOP);
    unpause(&cluster);
    cluster.wait_until_the_map_has_spread();

    for mut client in [cluster.client(), cluster.node_client(0)] {
        for line in
            ["GET a", "SET a new", "DBSIZE", "SCAN 0", "FLUSHDB", "BLPOP list 1", "XREAD BLOCK 1 STREAMS s 0"]
        {
            let reply = client.call(line);
            assert!(reply.starts_with("-LOADING") && reply.contains("ringfort status"), "{line}: {reply}");
        }
        let script = client.call("EVAL return(redis.call('SET',KEYS[1],'new')) 1 a");
        let exec = pipeline(&mut client, "MULTI;SET a new;EXEC").concat();
        assert!(script.starts_with("-LOADING") && exec.contains("LOADING"), "{script} {exec}");
    }
    let mut other = cluster.client();
    assert_eq!(other.call("SELECT 1") + &other.call("SET a own"), "+OK\r\n+OK\r\n");
    for line in ["MOVE a 0", "COPY a b DB 0 REPLACE", "SWAPDB 0 1", "FLUSHALL"] {
        let reply = other.call(line);
        assert!(reply.starts_with('-') && reply.contains("LOADING"), "{line}: {reply}");
    }
    restore(&cluster, &two_keys(), "--database 0:2").unwrap();

    paused.signal(Signal::CONT);
    assert!(paused.exit_status(START).success(), "{}", paused.output());
    assert_eq!(cluster.client().call("MGET a b"), "*2\r\n$4\r\nfile\r\n$4\r\nfile\r\n");
    assert_eq!(other.call("GET a"), "$3\r\nown\r\n");
}

#[test]
fn an_interrupted_restore_leaves_its_databases_loading_and_names_the_way_out() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    let mut paused = paused_restore(&cluster);
    let is_of_load = |line: &&str| line.contains(r#""phase":"loading""#);
    let output = paused.output();
    assert!(output.lines().find(is_of_load).is_some_and(|line| line.contains(r#""percent":0,"#)), "{output}");
    paused.signal(Signal::INT);
    assert_eq!(paused.exit_status(START).code(), Some(130));
    assert!(paused.output().contains("LOADING: run this command again"), "{}", paused.output());
    unpause(&cluster);
    assert_tool_says(&cluster, "status", "has failed: run it again with --replace or --merge");
    assert_tool_says(&cluster, "backup -", "only a part of database 0");
    assert!(restore(&cluster, &two_keys(), "--missing").unwrap_err().contains("has failed"));

    // The cluster refuses the functions only after the claim, which must then be undone for database 1 alone.
    assert_eq!(client.call("ACL SETUSER default -function|restore"), "+OK\r\n");
    let refused = File::new().library(LIBRARY).string("a", "1").database(1).string("a", "1").end();
    assert!(restore(&cluster, &refused, "--merge").unwrap_err().contains("no key was changed"));
    let mut other = cluster.client();
    other.call("SELECT 1");
    wait_for_part(&mut other, "DBSIZE", ":0");
    assert!(client.call("GET a").starts_with("-LOADING"));

    assert_tool_says(&cluster, "promote --force --database 0", "clients can use database 0");
    wait_for_part(&mut client, "SET a new", "+OK");
}

#[test]
fn a_silent_restore_is_replaced_by_the_next_also_after_a_crash_of_the_cluster() {
    let mut cluster = Cluster::one_node();
    let mut silent = paused_restore(&cluster);
    silent.signal(Signal::STOP);
    cluster.kill(0);
    for (flags, code) in [(&[][..], 1), (&["--accept-loss"], 0)] {
        let mut backup = subcommand(["backup", "-", "--data-dir"]);
        exits_with(backup.arg(cluster.node_folder(0)).args(flags), code, "only a part of database 0")
            .unwrap();
    }
    cluster.start_node(0);
    wait_for_part(&mut cluster.client(), "GET a", "LOADING Ringfort is loading");
    assert_tool_says(&cluster, "status", "if it has died, run it again with --replace or --merge");
    // The new file has no key in the database that was left.
    restore(&cluster, &File::new().database(1).string("c", "file").end(), "--replace").unwrap();
    silent.signal(Signal::CONT);
    silent.fails_with("has taken the databases of this restore");
    assert_eq!(cluster.client().call("DBSIZE"), ":0\r\n");
}

#[test]
fn a_user_who_may_not_claim_databases_restores_only_what_is_missing() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    for right in ["ringfort|import", "ringfort|backup"] {
        assert_eq!(client.call(&format!("ACL SETUSER default +@all -{right}")), "+OK\r\n");
        let refusal = restore(&cluster, &two_keys(), "").unwrap_err();
        assert!(refusal.contains(right) && refusal.contains("nothing was changed"), "{refusal}");
        assert_eq!(client.call("DBSIZE"), ":0\r\n");
    }
    assert_eq!(client.call("ACL SETUSER default -ringfort|import"), "+OK\r\n");
    restore(&cluster, &two_keys(), "--missing").unwrap();
}

#[test]
fn a_user_with_key_patterns_merges_only_its_own_keys() {
    let cluster = Cluster::one_node();
    let mut client = cluster.client();
    assert_eq!(client.call("MSET {a}1 old {a}2 old {a}3 old c old"), "+OK\r\n");
    assert_eq!(client.call("ACL SETUSER default resetkeys ~{a}* ~c"), "+OK\r\n");
    for flags in ["--merge", "--database 0:4"] {
        let refusal = restore(&cluster, &two_keys(), flags).unwrap_err();
        assert!(
            refusal.contains("could not be written") && refusal.contains("nothing was changed"),
            "{refusal}"
        );
    }
    let file = ["{a}1", "{a}2", "{a}4", "c"].iter().fold(File::new(), |file, key| file.string(key, "file"));
    let said = restore(&cluster, &file.database(1).string("c", "file").end(), "--merge").unwrap();
    assert!(said.contains("overwrote 3 existing keys"), "{said}");
}

#[test]
fn a_key_that_is_written_between_the_check_and_the_claim_stops_the_restore() {
    let cluster = Cluster::one_node();
    paused_restore(&cluster).kill();
    // The wait for the dead restore lies between the check and the claim.
    let path = saved(&cluster, &File::new().string("a", "file").database(1).string("a", "file").end());
    let mut second = Process::spawn(command(&cluster, "").arg(path), &cluster.folder.0.join("second.log"));
    second.wait_until_it_says("to see whether it runs");
    second.signal(Signal::STOP);
    unpause(&cluster);
    assert_tool_says(&cluster, "promote --force --database 0", "clients can use database 0");
    wait_for_part(&mut cluster.client(), "FLUSHDB", "+OK");
    let mut client = cluster.client();
    assert_eq!(client.call("SELECT 1") + &client.call("SET a own"), "+OK\r\n+OK\r\n");
    second.signal(Signal::CONT);
    second.fails_with("the cluster has 1 key in database 1");
    wait_for_part(&mut client, "GET a", "own");
}
