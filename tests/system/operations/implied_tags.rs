//! Keys with an implied tag on every port, and on their way between clusters with different lists.

use crate::operations::backup::folder::back_up_folder;
use crate::support::client::{Client, encode_line};
use crate::support::cluster::{ACKNOWLEDGED_MIN, Cluster, Options, START, assert_clean};
use crate::support::tool::{ringfort, stdout_of, subcommand};
use crate::support::wait::{contains, eventually};
use ringfort_loadgen::check;
use ringfort_testing::slot_of;
use std::time::Duration;

/// Runs a subcommand on a cluster.
#[track_caller]
fn run(cluster: &Cluster, words: &[&str]) {
    stdout_of(subcommand(words).arg("--config").arg(cluster.config_path()));
}

fn single(implied_tags: &'static [&'static str]) -> Cluster {
    Cluster::start(Options { implied_tags, ..Options::one_node() })
}

/// Twenty keys with the prefix `job:`, and twenty with `other:`.
fn keys() -> impl Iterator<Item = String> {
    (0..20).flat_map(|n| [format!("job:{n}"), format!("other:{n}")])
}

fn count_keys(client: &mut Client) -> String {
    client.call(&format!("EXISTS {}", keys().collect::<Vec<_>>().join(" ")))
}

#[test]
fn keys_keep_their_slot_in_one_cluster_and_find_theirs_in_another() {
    let implied_tags = &["job:", "rfcheck:"];
    let mut cluster = Cluster::start(Options { implied_tags, workers: 2, ..Options::default() });
    let mut client = cluster.client();
    keys().for_each(|key| assert_eq!(client.call(&format!("SET {key} 1")), "+OK\r\n"));
    a_proxy_serves_them(&cluster);
    a_node_serves_them_or_answers_ask(&cluster);
    let mut options = cluster.check_options(Duration::from_millis(200));
    options.is_cluster = true;
    assert_clean(&eventually("a run with enough writes", START, || {
        let report = check::run(&options, core::future::pending()).unwrap();
        options.duration *= 2;
        if report.is_clean() && report.acknowledged < ACKNOWLEDGED_MIN {
            Err(report.to_string())
        } else {
            Ok(report)
        }
    }));
    assert_eq!(cluster.status()["implied_tags"][0]["partition"], slot_of(b"job:").0 / 1024);

    let (other, file) = (single(&["other:"]), cluster.folder.0.join("backup.rdb").display().to_string());
    run(&cluster, &["backup", &file]);
    run(&other, &["restore", &file]);
    assert_eq!(count_keys(&mut other.client()), ":40\r\n");
    other.client().call("FLUSHALL");
    cluster.wait_for_preferred_leaders();
    run(&other, &["import", &format!("redis://{}", cluster.addresses[0].client), "--scan"]);
    assert_eq!(count_keys(&mut other.client()), ":40\r\n");

    cluster.stop_all();
    assert_eq!(back_up_folder(&cluster.node_folder(0), &[]).unwrap().0.number("job:7"), 1);
    cluster.options.implied_tags = &["other:"];
    std::fs::write(cluster.config_path(), cluster.config_text()).unwrap();
    cluster.start_all();
    assert_eq!(count_keys(&mut cluster.client()), ":40\r\n");
    let plan = ringfort(&["plan", "--json", &cluster.config_path().to_string_lossy()]);
    assert!(String::from_utf8_lossy(&plan.stderr).contains("which only a new cluster gets"), "{plan:?}");
}

fn a_proxy_serves_them(cluster: &Cluster) {
    let (mut client, mut second) = (cluster.client(), Client::connect(cluster.addresses[1].proxy));
    let slot = format!(":{}\r\n", slot_of(b"job:").0);
    assert_eq!(count_keys(&mut second), ":40\r\n");
    for (line, reply) in [
        ("CLUSTER KEYSLOT job:1", &slot[..]),
        ("EVAL return(redis.call('CLUSTER','KEYSLOT','job:1')) 1 job:2", &slot),
        ("EVAL return(redis.call('CLUSTER','KEYSLOT','job:1')) 2 job:2 far", &slot),
        ("EVAL return(redis.call('INCR','job:{id}')+redis.call('GET','job:3')) 1 job:2", ":2\r\n"),
        ("EVAL return#redis.call('KEYS','job:*') 1 job:2", ":21\r\n"),
        ("COPY other:1 job:copy", ":1\r\n"),
        ("RENAME job:copy {job:}4", "+OK\r\n"),
        ("RPUSH job:ids 4", ":1\r\n"),
        ("SORT job:ids GET {job:}*", "*1\r\n$1\r\n1\r\n"),
        ("WATCH job:5 other:5", "+OK\r\n"),
    ] {
        assert_eq!(client.call(line), reply, "{line}");
    }
    second.call("INCR job:5");
    assert_eq!(client.exec("INCR job:6;INCR other:6"), "*-1\r\n");
    assert_eq!(client.exec("INCR job:6;INCR other:6"), "*2\r\n:2\r\n:2\r\n");
    let token = client.value("LOCK.ACQUIRE job:lock ann 60000").as_integer().expect("a token");
    assert!(client.exec(&format!("LOCK.FENCE job:lock {token};INCR other:6")).ends_with(":3\r\n"));

    client.send(&encode_line("BLMOVE job:wait far LEFT LEFT 0")).expect("sent");
    let mut observer = cluster.client();
    eventually("a blocked client", START, || contains(observer.call("INFO clients"), "blocked_clients:1"));
    second.call("RPUSH job:wait a");
    assert_eq!(client.reply(), "$1\r\na\r\n");

    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET job:8"] {
        client.call(line);
    }
    second.call("INCR job:8");
    assert!(client.reply().contains("invalidate"));
}

fn a_node_serves_them_or_answers_ask(cluster: &Cluster) {
    let evalsha = format!("EVALSHA {} 1 job:1", "0".repeat(40));
    // Start again if the leader changes meanwhile.
    eventually("ASK from a follower", START, || {
        let leader = cluster.leader_of("{job:}");
        let (mut own, mut other) = (cluster.node_client(leader), cluster.node_client((leader + 1) % 3));
        let address = cluster.addresses[leader].client;
        let ask = format!("-ASK {} {address}\r\n", slot_of(b"job:1").0);
        let expect = |line: &str, reply: String, wanted: &str| {
            if reply == wanted { Ok(()) } else { Err(format!("{line}: {reply}")) }
        };
        for line in [
            "GET job:1",
            "SET job:1 1",
            "MGET job:1 job:2",
            "WATCH job:1",
            "BLPOP job:1 0",
            "OBJECT ENCODING job:1",
            "LOCK.ACQUIRE job:1 ann 1000",
            "EVAL return 1 job:1",
            "EVAL_RO return(2) 1 job:1",
            &evalsha,
        ] {
            expect(line, other.call(line), &ask)?;
        }
        expect("EXEC", other.exec("GET job:1;SET job:2 1"), &ask)?;
        expect(
            "a hash tag",
            other.call("GET {job:}4"),
            &format!("-MOVED {} {address}\r\n", slot_of(b"job:").0),
        )?;
        expect("ASKING", own.call("ASKING"), "+OK\r\n")?;
        expect("EXISTS", own.call("EXISTS job:1 job:2 {job:}4"), ":3\r\n")
    });
    assert!(cluster.node_client(0).call("SSUBSCRIBE job:1 job:2").starts_with("-CROSSSLOT"));
}
