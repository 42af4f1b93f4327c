//! The slow log and `INFO commandstats` for a pipeline with one slow command.

use crate::support::client::{Client, json_at, pipeline};
use crate::support::cluster::{Cluster, Options};
use crate::support::wait::{DEADLINE, eventually};
use std::net::SocketAddr;
use std::time::Instant;

/// A loop of as many rounds as its argument says, without spaces.
const SCRIPT: &str = "for--[[]]i=1,(ARGV[1]+0)do--[[]]end";

/// Sends `culprit` among quick commands. Fails unless it alone is the slowest by far, and no time is counted twice.
#[expect(
    clippy::disallowed_methods,
    reason = "the server cannot have counted more time than has passed here"
)]
fn find(address: SocketAddr, [before, culprit, after]: [&str; 3]) -> Result<(), String> {
    let mut client = Client::connect(address);
    pipeline(&mut client, "CONFIG RESETSTAT;SLOWLOG RESET");
    let lines = format!("{before};{culprit};{after}");
    let start = Instant::now();
    let replies = pipeline(&mut client, &lines).concat();
    let took_us = start.elapsed().as_micros();
    assert!(!replies.lines().any(|line| line.starts_with('-')), "{culprit}: {replies}");

    let stats = client.call("INFO commandstats");
    let on_keys = stats.lines().filter(|line| !line.contains('|'));
    let usec =
        on_keys.filter_map(|line| line.split_once(",usec=")?.1.split(',').next()?.parse::<u128>().ok());
    assert!(usec.sum::<u128>() <= took_us, "{culprit} took {took_us} µs: {stats}");

    let log = json_at(address, "RINGFORT SLOWLOG -1")?;
    let us = |entry: &&serde_json::Value| entry["us"].as_u64().unwrap_or(0);
    let entries = || log.as_array().into_iter().flatten();
    let slowest = entries().max_by_key(us).ok_or("an empty log")?;
    let mut words = culprit.split(' ').zip(0..8).filter(|(word, _)| *word != SCRIPT);
    let is_named =
        words.all(|(word, i)| slowest["command"][i].as_str().is_some_and(|it| it.eq_ignore_ascii_case(word)));
    let is_most = 3 * us(&slowest) > 2 * entries().map(|entry| us(&entry)).sum::<u64>();
    if is_named && is_most { Ok(()) } else { Err(log.to_string()) }
}

#[test]
fn the_slow_command_of_a_pipeline_is_named_on_every_port() {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    let mut admin = cluster.client();
    assert_eq!(admin.call("CONFIG SET slowlog-log-slower-than 1000"), "+OK\r\n");
    assert_eq!(admin.call(&format!("RPUSH {{t}}long{}", " 1".repeat(50_000))), ":50000\r\n");
    let (quick, slow) = (format!("EVAL {SCRIPT} 1 {{t}}s 1"), format!("EVAL {SCRIPT} 1 {{t}}s 400000"));
    let (crossing, del) = (format!("EVAL {SCRIPT} 2 a b 400000"), format!("DEL{}", " {t}k".repeat(20_000)));
    let one_slot = format!("SET {{t}}a 1;{quick};LREM {{t}}b 0 x;DEL {{t}}c;SET {{t}}d 1");
    let many_slots = "SET a 1;LREM b 0 x;DEL c;SET d 1;SET e 1";
    let (multi, exec) = (format!("MULTI;{one_slot}"), format!("{one_slot};EXEC"));
    let reads = "GET {t}a;LPOS {t}b x;GET d";
    let anywhere: [[&str; 3]; 6] = [
        [&one_slot, &slow, &one_slot],
        [&one_slot, &del, &one_slot],
        [&multi, &slow, &exec],
        [&multi, &del, &exec],
        [&multi, "LREM {t}long 0 x", &exec],
        [reads, "LPOS {t}long x", reads],
    ];
    let over_slots: [[&str; 3]; 3] = [
        [many_slots, &slow, many_slots],
        [many_slots, &crossing, many_slots],
        [many_slots, "LREM {t}long 0 x", many_slots],
    ];
    let ports = [cluster.proxy_address, cluster.addresses[0].proxy, cluster.addresses[0].client];
    for (port, address) in ports.into_iter().enumerate() {
        for commands in anywhere.iter().chain(over_slots.iter().filter(|_| port != 2)) {
            // On a busy machine any command may be delayed.
            eventually(&format!("{:.40} on port {port}", commands[1]), DEADLINE, || find(address, *commands));
        }
    }
}
