//! More data than `maxmemory` allows, on real processes.

use crate::support::client::{Client, encode};
use crate::support::cluster::{Cluster, Options};
use crate::support::wait::{equals, eventually, starts_with};
use ringfort_store::Policy;
use serde_json::Value as Json;
use std::time::Duration;

const MAXMEMORY: u64 = 256 << 10;
const VALUE: [u8; 200] = [b'v'; 200];
/// Logical bytes of one key with its expiry.
const KEY_BYTES: u64 = 32 + 8 + 8 + VALUE.len() as u64;
/// Number of keys that take ten times `MAXMEMORY`.
const KEYS: u64 = 10 * MAXMEMORY / KEY_BYTES;
/// Commands sent before the first reply is read.
/// Room is made for a whole pipeline at once, by an estimate, so it must be small beside the limit.
const PIPELINE: u64 = 64;
const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";
const SETTLE: Duration = Duration::from_secs(30);

/// Writes `count` keys; returns how many writes were refused.
fn fill(client: &mut Client, count: u64, is_expiring: bool) -> u64 {
    let mut refused = 0;
    for first in (0..count).step_by(PIPELINE as usize) {
        let keys = first..count.min(first + PIPELINE);
        let mut commands = Vec::new();
        for i in keys.clone() {
            let key = format!("{i:08}");
            let words: [&[u8]; 5] = [b"SET", key.as_bytes(), &VALUE, b"EX", b"100000"];
            commands.extend(encode(&words[..if is_expiring { 5 } else { 3 }]));
        }
        client.send(&commands).expect("sent");
        for _ in keys {
            let reply = client.try_reply().expect("a reply");
            match reply.as_slice() {
                b"+OK\r\n" => {}
                other if other.starts_with(OOM.as_bytes()) => refused += 1,
                other => panic!("{}", String::from_utf8_lossy(other)),
            }
        }
    }
    refused
}

/// Returns the field `key` of each partition's replica in node `n`'s reply to `RINGFORT NODE`.
fn of_groups(cluster: &Cluster, n: usize, key: &str) -> Result<Vec<Json>, String> {
    let groups = cluster.groups_on(n)?;
    Ok(groups.iter().filter(|group| !group["partition"].is_null()).map(|group| group[key].clone()).collect())
}

fn sum(values: &[Json]) -> u64 {
    values.iter().filter_map(Json::as_u64).sum()
}

/// Sets the policy and waits until every replica has it.
fn set_policy(cluster: &Cluster, policy: Policy) {
    let reply = cluster.client().call(&format!("CONFIG SET maxmemory-policy {}", policy.name()));
    assert_eq!(reply, "+OK\r\n");
    eventually("the policy", SETTLE, || {
        for n in 0..3 {
            let policies = of_groups(cluster, n, "policy")?;
            if policies.len() != 16 || policies.iter().any(|p| p != policy.name()) {
                return Err(format!("{policies:?} on n{}", n + 1));
            }
        }
        Ok(())
    });
}

#[test]
fn ten_times_more_data_than_allowed() {
    let cluster = Cluster::start(Options { maxmemory: MAXMEMORY, ..Options::default() });
    let mut client = cluster.client();
    let count_evicted = || -> u64 {
        (0..3).map(|n| sum(&of_groups(&cluster, n, "evicted_keys").expect("the node answers"))).sum()
    };
    for (name, policy) in Policy::ALL {
        set_policy(&cluster, policy);
        assert_eq!(client.call("FLUSHALL"), "+OK\r\n");
        for i in 0..20 {
            assert_eq!(client.call(&format!("SET persistent:{i} v")), "+OK\r\n");
        }
        // The previous policy may have evicted until the flush.
        let evicted_before = count_evicted();
        let count = if policy == Policy::AllKeysLru { KEYS } else { ringfort_testing::repetitions(KEYS) };
        let refused = fill(&mut client, count, policy.is_volatile());
        cluster.wait_until_equal();
        cluster.wait_until_digests_are_equal();
        let bytes = sum(&of_groups(&cluster, 0, "bytes").expect("the node answers"));
        let evicted = count_evicted();
        println!(
            "{name}: {count} writes, {refused} refused, {} evicted, {bytes} bytes of {MAXMEMORY}",
            evicted - evicted_before
        );
        assert!((MAXMEMORY * 9 / 10..=MAXMEMORY * 11 / 10).contains(&bytes), "{name}: {bytes}");
        assert_eq!(evicted > evicted_before, policy.evicts(), "{name}");
        assert_eq!(refused > 0, !policy.evicts(), "{name}");
        if policy.is_volatile() {
            let persistent = (0..20).filter(|i| client.call(&format!("EXISTS persistent:{i}")) == ":1\r\n");
            assert_eq!(persistent.count(), 20, "{name}: what does not expire stays");
        }
    }
    // The last policy was noeviction. Reads and deletions still work, and deletions make room for writes.
    assert_eq!(client.call("GET persistent:1"), "$1\r\nv\r\n");
    assert!(client.call("OBJECT IDLETIME persistent:1").starts_with(':'));
    eventually("a full partition", SETTLE, || starts_with(client.call("APPEND {00000001}x vvvv"), "-OOM"));
    assert_eq!(client.call("FLUSHALL"), "+OK\r\n");
    assert_eq!(client.call("APPEND {00000001}x vvvv"), ":4\r\n");
}

#[test]
fn info_counts_the_misses_that_more_memory_would_save() {
    let cluster = Cluster::start(Options { maxmemory: MAXMEMORY, ..Options::default() });
    set_policy(&cluster, Policy::AllKeysLru);
    let mut client = cluster.client();
    let field = |name: &str| -> u64 {
        let info = cluster.client().call("INFO stats memory");
        info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).expect("INFO has the field")
    };
    let count = KEYS / 7;
    assert_eq!(fill(&mut client, count, true), 0);
    // The second half of these keys was never written.
    let keys: String = (0..2 * count).map(|i| format!(" {i:08}")).collect();
    let missed = client.call(&format!("MGET{keys}")).matches("$-1").count() as u64 - count;
    eventually("the estimate and the memory figures", SETTLE, || {
        let (counted, data) = (field("ringfort_evicted_misses:"), field("ringfort_data_bytes:"));
        let is_right = (missed * 2 / 3..count).contains(&counted)
            && (2 * MAXMEMORY..field("ringfort_resident_bytes:")).contains(&data);
        if is_right { Ok(()) } else { Err(format!("{counted} of {missed} misses, {data} bytes")) }
    });
}

#[test]
fn one_database_fills_the_nodes_and_every_report_names_them() {
    const BUDGET: u64 = 8 << 20;
    let cluster = Cluster::start(Options { maxmemory: BUDGET, ..Options::default() });
    let mut client = cluster.client();
    assert_eq!(client.call("SELECT 16"), "+OK\r\n");
    let value = "v".repeat(100 << 10);
    let mut replies = (0..).map(|n| client.call(&format!("SET job:{n} {value}"))).enumerate();
    let (taken, refusal) = replies.find(|(_, reply)| reply != "+OK\r\n").expect("there is a limit");
    assert_eq!(taken as u64, BUDGET.div_ceil(value.len() as u64));
    assert!(refusal.starts_with(&format!("{OOM} Node n")), "{refusal}");

    eventually("INFO of the proxy", SETTLE, || {
        let info = client.call("INFO memory keyspace");
        let wanted = [
            "ringfort_full_nodes:n1,n2,n3\r",
            &format!(",budget={BUDGET}\r"),
            &format!("db16:keys={taken},"),
        ];
        if wanted.iter().all(|part| info.contains(part)) { Ok(()) } else { Err(info) }
    });
    eventually("the status", SETTLE, || {
        let status = cluster.status();
        let is_full = |n: usize| {
            status["nodes"][n]["is_memory_full"] == true && status["nodes"][n]["budget_bytes"] == BUDGET
        };
        let database = &status["databases"][0];
        let is_shown = (0..3).all(is_full) && database["database"] == 16 && database["keys"] == taken;
        if is_shown { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Sends `lines` between MULTI and EXEC, and returns the reply to EXEC.
fn exec(client: &mut Client, lines: &[String]) -> String {
    assert_eq!(client.call("MULTI"), "+OK\r\n");
    lines.iter().for_each(|line| assert_eq!(client.call(line), "+QUEUED\r\n"));
    client.call("EXEC")
}

#[test]
fn transactions_over_several_slots_stay_within_maxmemory() {
    let cluster = Cluster::start(Options { maxmemory: MAXMEMORY, ..Options::default() });
    let mut client = cluster.client();
    let used = || sum(&of_groups(&cluster, 0, "bytes").expect("the node answers"));
    // The commands are short, so only their `Try` shows what they store.
    let pad = |n: u64| [format!("SETRANGE a{n} 9999 v"), format!("SETRANGE b{n} 9999 v")];
    const PADDED: &str = "*2\r\n:10000\r\n:10000\r\n";

    set_policy(&cluster, Policy::NoEviction);
    let replies: Vec<String> = (0..16).map(|n| exec(&mut client, &pad(n))).collect();
    assert!(replies[..12].iter().all(|reply| reply == PADDED), "{replies:?}");
    assert!(
        replies[15].starts_with("-EXECABORT")
            && replies[15].contains("OOM")
            && replies[15].contains("Node n"),
        "{replies:?}"
    );
    assert_eq!(
        exec(&mut client, &["STRLEN a0".to_owned(), "DEL a1 b1 a2 b2".to_owned()]),
        "*2\r\n:10000\r\n:4\r\n"
    );
    eventually("the room", SETTLE, || equals(exec(&mut client, &pad(1)), PADDED));

    set_policy(&cluster, Policy::AllKeysLru);
    (16..36).for_each(|n| assert_eq!(exec(&mut client, &pad(n)), PADDED));
    cluster.wait_until_digests_are_equal();
    assert!((MAXMEMORY / 2..MAXMEMORY * 5 / 4).contains(&used()), "{}", used());
}
