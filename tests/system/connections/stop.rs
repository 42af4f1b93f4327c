//! On a planned stop, a proxy answers every command that it has read, and executes no others.

use crate::support::client::{Client, encode_line};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use rustix::process::Signal;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::mpsc;
use std::thread::JoinHandle;

/// Number of INCR replies that each client has received before the proxy is stopped.
const REPLIES_BEFORE: u64 = 500;
/// Number of concurrent clients.
const CLIENTS: u64 = 4;
/// The batches that a client sends ahead of its replies. A stopping proxy has only 5.5 s for all that it has read, and a busy
/// machine would need longer for a megabyte.
const BATCHES_AHEAD: usize = 3;
const READS_PER_BATCH: u64 = 50;

/// Starts a client that pipelines INCR and GET on its own counter until the connection closes. The thread returns the
/// last value that was acknowledged.
fn count_up(address: SocketAddr, key: String, has_begun: mpsc::Sender<()>) -> JoinHandle<u64> {
    std::thread::spawn(move || {
        let mut client = Client::connect(address);
        let mut sender = client.sender();
        // Each GET costs a round trip.
        let writes_per_read: u64 = if ringfort_testing::is_long_run() { 1 } else { 25 };
        let batch = [
            encode_line(&format!("INCR {key}")).repeat(writes_per_read as usize),
            encode_line(&format!("GET {key}")),
        ]
        .concat()
        .repeat(READS_PER_BATCH as usize);
        let (answered, answers) = mpsc::channel();
        let sending = std::thread::spawn(move || {
            let mut turns = [(); BATCHES_AHEAD].into_iter().chain(answers);
            while turns.next().is_some() && sender.write_all(&batch).is_ok() {}
        });
        let mut last = 0;
        let error = loop {
            let reply = match client.try_reply() {
                Ok(reply) => String::from_utf8(reply).expect("text"),
                Err(error) => break error,
            };
            last += 1;
            assert_eq!(reply, format!(":{last}\r\n"));
            if last == REPLIES_BEFORE {
                has_begun.send(()).expect("the test listens");
            }
            if last % (writes_per_read * READS_PER_BATCH) == 0 {
                // The sender ends first if the connection has closed.
                _ = answered.send(());
            }
            if last % writes_per_read > 0 {
                continue;
            }
            match client.try_reply() {
                // No other client writes to the key.
                Ok(reply) => assert!(reply.ends_with(format!("\r\n{last}\r\n").as_bytes()), "after {last}"),
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "after {last}: {error}");
        drop((client, answered));
        sending.join().expect("it ends with the connection");
        last
    })
}

/// Calls `stop` while clients are busy at `address`, and asserts that exactly the acknowledged increments were
/// executed.
#[track_caller]
fn stop_under_load(cluster: &mut Cluster, address: SocketAddr, stop: impl FnOnce(&mut Cluster)) {
    let (begin, has_begun) = mpsc::channel();
    let key = |n: u64| format!("{address}:{n}");
    let clients: Vec<_> = (0..CLIENTS).map(|n| count_up(address, key(n), begin.clone())).collect();
    clients.iter().for_each(|_| has_begun.recv().expect("a client that is served"));
    stop(cluster);
    let told: Vec<u64> = clients.into_iter().map(|client| client.join().expect("right replies")).collect();
    cluster.start_all();
    let mut client = cluster.client();
    for (n, told) in (0..).zip(told) {
        let done = told.to_string();
        assert_eq!(client.call(&format!("GET {}", key(n))), format!("${}\r\n{done}\r\n", done.len()));
    }
}

#[test]
fn a_stopped_proxy_has_answered_all_that_was_executed() {
    let mut cluster = Cluster::start(Options::default());
    let address = cluster.proxy_address;
    stop_under_load(&mut cluster, address, Cluster::stop_proxy);
    let address = cluster.addresses[1].proxy;
    cluster.wait_until_proxy_serves(address);
    stop_under_load(&mut cluster, address, |cluster| cluster.stop_node(1));
}

#[test]
fn a_second_signal_ends_a_proxy_that_waits_for_its_clients() {
    let mut cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    assert_eq!(client.call(&format!("SET big {}", "v".repeat(1 << 20))), "+OK\r\n");
    // These replies exceed the socket buffers, and the client never reads them.
    client.send(&encode_line("GET big").repeat(64)).expect("sent");
    eventually("a reply on its way", START, || match client.has_input() {
        true => Ok(()),
        false => Err("nothing came".to_owned()),
    });
    let address = cluster.proxy_address;
    cluster.proxy().signal(Signal::TERM);
    eventually("a free port", START, || match Client::try_connect(address) {
        Ok(_) => Err("somebody listens".to_owned()),
        Err(_) => Ok(()),
    });
    assert!(cluster.proxy().is_running(), "it does not wait for its client");
    cluster.proxy().stop();
    let said = cluster.proxy().output();
    assert!(!said.contains("did not receive all their replies"), "it waited to the end:\n{said}");
}
