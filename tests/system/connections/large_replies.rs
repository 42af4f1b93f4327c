//! Writes with replies of several megabytes: every client gets its reply once, and no node keeps many such replies.

use super::limits::start_without_spare_memory;
use crate::support::client::{Client, encode, encode_line};
use crate::support::cluster::{Cluster, Options};
use crate::support::process::Process;
use ringfort_store::REPLY_BYTES_MAX;

const VALUE_BYTES: usize = 2 << 20;

fn options() -> Options {
    Options { maxmemory: 0, workers: 1, ..Options::default() }
}

/// Sends commands with small replies, after which the server accepts a deep pipeline on this connection.
fn warm_up(client: &mut Client) {
    client.send(&encode_line("INCR {page}n").repeat(1000)).expect("sent");
    (0..1000).for_each(|_| assert!(client.reply().starts_with(':')));
}

/// Sends GETEX for far more bytes than a client may leave unread, and checks that every reply is the value.
fn pipeline_getex(mut client: Client) {
    assert_eq!(client.call(&format!("SETRANGE page {} x", VALUE_BYTES - 1)), ":2097152\r\n");
    warm_up(&mut client);
    client.send(&encode_line("GETEX page EX 600").repeat(250)).expect("sent");
    for _ in 0..250 {
        let reply = client.try_reply().expect("a reply");
        assert!(reply.starts_with(b"$2097152\r\n"), "{}", reply[..reply.len().min(200)].escape_ascii());
    }
}

pub(crate) fn a_pipeline_of_writes_with_large_replies_is_answered_and_fills_no_node() {
    let mut cluster = Cluster::prepare(options());
    let nodes = start_without_spare_memory(&mut cluster);
    let before = nodes.each_ref().map(Process::peak_rss);
    pipeline_getex(cluster.client());
    for (n, before) in before.into_iter().enumerate() {
        // The pipeline runs as one EXEC after the other. A leader holds the reply that it is making, and the previous one both
        // for a resend and on its link. The bound would not hold if the reply were copied as it grows, or if the proxy had
        // to ask for it again after a timeout, which is why this test runs alone.
        let grown = nodes[n].peak_rss() - before;
        assert!(grown < 3 * REPLY_BYTES_MAX, "node {n} has grown by {} MiB", grown >> 20);
    }
}

#[test]
fn a_pipeline_of_writes_with_large_replies_is_answered_on_the_port_of_a_node() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..options() });
    pipeline_getex(cluster.node_client(0));
}

#[test]
fn pipelined_pops_of_large_elements_lose_none_when_the_leader_dies() {
    const ELEMENTS: u8 = 24;
    let mut cluster = Cluster::start(options());
    let mut client = cluster.client();
    for letter in (b'a'..).take(ELEMENTS.into()) {
        client.send(&encode(&[b"RPUSH", b"page", &vec![letter; VALUE_BYTES]])).expect("sent");
        assert!(client.reply().starts_with(':'));
    }
    warm_up(&mut client);
    let leader = cluster.leader_of("{page}n");
    client.send(&encode_line("LPOP page").repeat(ELEMENTS.into())).expect("sent");
    for letter in (b'a'..).take(ELEMENTS.into()) {
        let reply = client.try_reply().expect("a reply");
        assert!(reply.ends_with(&[letter, b'\r', b'\n']), "{}", reply[..reply.len().min(200)].escape_ascii());
        if letter == b'c' {
            cluster.kill(leader);
        }
    }
    assert_eq!(client.call("LLEN page"), ":0\r\n");
}
