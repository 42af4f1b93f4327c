//! Users who lack a right, at the source or in the cluster. A tool then does all of its work, or fails and names the right.

use super::{LIBRARY, Pair, ends, wait_for};
use crate::support::client::encode;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::process::Process;
use crate::support::wait::eventually;

#[test]
fn a_scan_copies_all_databases_and_functions_or_names_the_right() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET a 1; SELECT 2; SET b 1; SELECT 31; SET c 1; REPLICAOF NO ONE");
    pair.source.send(&encode(&[b"FUNCTION", b"LOAD", LIBRARY])).unwrap();
    pair.source.reply();
    let url = format!("redis://app:secret@{}", pair.redis.address);
    let all = "3 keys and 1 function library";
    for (rules, flag, is_success, text) in [
        ("-@dangerous", "--scan", true, all),
        ("-info -cluster -dbsize -function|dump", "--scan", true, all),
        ("-info -select", "--scan", false, "+info or +select"),
        ("-select", "--scan", false, "+select"),
        ("-function", "--scan", false, "+function|dump"),
        ("-@scripting -info", "--scan", false, "+function|dump"),
        ("-scan", "--scan", false, "+scan"),
        ("resetkeys ~a", "--scan", false, "%R~*"),
        ("-info", "--check", false, "+info"),
        ("-@all +psync +replconf +info", "--check", true, "without +command|info"),
        ("-info", "--hold=0", false, "+info"),
        ("-replconf", "--hold=0", false, "+replconf"),
    ] {
        pair.write(&format!("ACL SETUSER app reset on >secret ~* +@all {rules}"));
        pair.expect(&format!("import {url} --merge {flag}"), is_success, text);
    }
    pair.write("FUNCTION FLUSH; ACL SETUSER app -function");
    pair.expect(&format!("import {url} --merge --scan"), true, "loaded 3 keys");
}

#[test]
fn a_scan_without_info_finds_all_primaries() {
    let Some(mut pair) = Pair::start() else { return };
    let (servers, mut clients) = super::two_primaries();
    for (client, key) in clients.iter_mut().zip(["b", "a"]) {
        wait_for(client, &format!("SET {key} 1"), "+OK\r\n");
        client.call("ACL SETUSER default -info");
    }
    let words = format!("import redis://{} --scan --merge", servers[0].address);
    pair.expect(&words, true, "loaded 2 keys");
    clients[0].call("ACL SETUSER default -cluster");
    pair.expect(&words, false, "+cluster|slots");
}

#[test]
fn a_refusal_of_the_cluster_is_neither_skipped_nor_overlooked() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET a 1; SELECT 1; SET b 1");
    let mut admin = pair.cluster.node_client(0);
    for right in ["select", "incr"] {
        let mut import = pair.spawn("import URL --replace --skip-unsupported");
        import.wait_until_it_says("following the source");
        assert_eq!(admin.call(&format!("ACL SETUSER default -{right}")), "+OK\r\n");
        eventually("the end of the import", START, || {
            pair.write("INCR b");
            if import.is_running() { Err(import.output()) } else { Ok(()) }
        });
        ends(import, false, &format!("'{right}'"));
        assert_eq!(admin.call("ACL SETUSER default +@all"), "+OK\r\n");
    }
    assert_eq!(admin.call("ACL SETUSER default -function|dump"), "+OK\r\n");
    pair.expect("backup -", false, "function|dump");
}

#[test]
fn a_user_who_may_delete_but_not_write_deletes_nothing() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("SET app:1 1; SET app:2 1; SET other 1; RPUSH app:list 1");
    let mut admin = pair.cluster.client();
    assert_eq!(admin.call("SET app:old 1"), "+OK\r\n");
    for (rules, is_done, text) in [
        ("-restore", false, "'restore'"),
        ("+restore resetkeys ~app:*", false, "NOPERM"),
        ("~other", true, "loaded 4 keys"),
    ] {
        assert_eq!(admin.call(&format!("ACL SETUSER default {rules}")), "+OK\r\n");
        pair.cluster.wait_until_the_map_has_spread();
        pair.expect("import URL --scan --replace", is_done, text);
        assert_eq!(admin.call("DBSIZE"), if is_done { ":4\r\n" } else { ":1\r\n" }, "{rules}");
    }
}

#[test]
fn users_are_not_compared_with_those_of_a_node_that_is_cut_off() {
    let mut cluster = Cluster::start(Options::default());
    cluster.kill(1);
    cluster.kill(2);
    let at = cluster.addresses[0].client.to_string();
    let mut tool =
        Process::start(&["users", "/dev/null", "--prune", "--at", &at], &cluster.folder.0.join("users.log"));
    let (status, output) = (tool.exit_status(START), tool.output());
    // The cause depends on whether the node's access lease has ended yet.
    let causes = ["meta group", "reaches too few nodes"];
    assert!(!status.success() && causes.iter().any(|cause| output.contains(cause)), "{output}");
}
