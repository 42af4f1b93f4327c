//! The readers of a live import see each transaction of the source wholly or not at all.

use rustix::process::Signal;

use super::several::follow;
use super::{Pair, ends, wait_for};
use crate::support::client::Client;
use crate::support::cluster::START;
use crate::support::contents::contents;
use crate::support::wait::eventually;

/// Reads the keys `a` and `b` at one moment until both are `last`. They must be equal whenever the read is not refused.
#[track_caller]
fn read_until(client: &mut Client, last: u32) {
    eventually("the last transaction", START, || {
        for _ in 0..200 {
            let reply = client.exec("GET a;GET b");
            if reply.contains("LOADING") {
                continue;
            }
            let lines: Vec<&str> = reply.lines().collect();
            assert!(lines.len() == 5 && lines[2] == lines[4], "{reply:?}");
            if lines[2] == last.to_string() {
                return Ok(());
            }
        }
        Err("not yet".to_owned())
    });
}

#[test]
fn readers_see_whole_transactions_scripts_and_commands() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("MSET a 0 b 0");
    let _import = follow(&mut pair, "URL");
    let mut client = pair.cluster.client();
    std::thread::scope(|scope| {
        scope.spawn(|| read_until(&mut client, 300));
        for round in 0..100 {
            pair.source.exec(&format!("INCR a;{}INCR b", "RENAME b c;RENAME c b;".repeat(5)));
            pair.write("EVAL redis.call('incr','a');redis.call('incr','b') 0");
            pair.write(&format!("MSET a {0} b {0}", 3 * round + 3));
        }
    });
}

#[test]
fn a_transaction_beyond_the_limits_is_hidden_until_it_is_whole() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("MSET a 0 b 0");
    let _import = follow(&mut pair, "URL");
    let mut client = pair.cluster.client();
    pair.write("MULTI; INCR a");
    for _ in 0..50 {
        pair.source.call_words(&[&b"SET"[..], b"large", &vec![b'x'; 1 << 20]]);
    }
    pair.write("INCR b; EXEC");
    read_until(&mut client, 1);
}

#[test]
fn a_transaction_that_stops_the_import_stays_hidden_until_a_restart_completes_it() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("MSET a 0 b 0");
    let words = format!("URL --state {}/state", pair.cluster.folder.0.display());
    let import = follow(&mut pair, &words);
    pair.write(&format!("MULTI; INCR a; SET {} 1; INCR b; EXEC", "k".repeat(2 << 20)));
    ends(import, false, "reads of database 0 get LOADING");
    let mut client = pair.cluster.client();
    assert!(client.call("GET a").starts_with("-LOADING"));
    let _import = pair.spawn(&format!("import {words} --skip-unsupported"));
    read_until(&mut client, 1);
}

#[test]
fn the_moves_of_a_queue_take_the_elements_that_they_took_at_the_source() {
    let Some(mut pair) = Pair::start() else { return };
    pair.write("RPUSH wait 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; PEXPIRE wait 1000000");
    let import = follow(&mut pair, "URL --hold 0");
    pair.write("MULTI; RPUSH due a b c; PEXPIRE due 300; EXEC");
    let mut client = pair.cluster.client();
    wait_for(&mut client, "DBSIZE", ":2\r\n");
    import.signal(Signal::STOP);
    pair.source.exec(&format!(
        "{}PERSIST due",
        "LPUSH due x;RPOPLPUSH due wait;LMOVE wait active LEFT RIGHT;RPOPLPUSH wait active;".repeat(4)
    ));
    // The import reads the list `due` when the cluster hides it from clients.
    wait_for(&mut client, "EXISTS due", ":0\r\n");
    import.signal(Signal::CONT);
    pair.expect("promote", true, "switch now");
    assert_eq!(contents(&mut client, ""), contents(&mut pair.source, ""));
}
