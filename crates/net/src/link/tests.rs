mod outgoing;

use super::*;
use crate::peer;
use core::net::SocketAddr;
use core::time::Duration;
use ringfort_resp::level;
use ringfort_wire::hello::{Channel, Hello, HelloAck};
use ringfort_wire::{PeerSecret, frame};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

/// Only a failing test waits this long.
const DEADLINE: Duration = Duration::from_secs(60);

type Opened = io::Result<Link>;

fn secret() -> PeerSecret {
    PeerSecret::new(b"0123456789abcdef").unwrap()
}

fn hello(feature_level: u16) -> Hello {
    Hello {
        feature_level,
        channel: Channel::Raft,
        cluster_id: 1,
        node: "n1".to_owned(),
        store_id: 2,
        worker: 0,
        to_worker: 0,
        nonce: None,
    }
}

fn ack(feature_level: u16) -> HelloAck {
    HelloAck { feature_level, cluster_id: 1, store_id: 3, workers: 1, node: "n2".to_owned() }
}

fn run(test: impl Future<Output = ()>) {
    crate::system::runtime().unwrap().block_on(async { tokio::time::timeout(DEADLINE, test).await.unwrap() });
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn next(listener: &TcpListener) -> TcpStream {
    let tcp = listener.accept().await.unwrap().0;
    tcp.set_nodelay(true).unwrap();
    tcp
}

/// Connects as a process of this version.
async fn call(address: SocketAddr) -> Opened {
    let (address, hello) = (address.to_string(), hello(level::NEWEST));
    Ok(connect_within(DEADLINE, &address, &hello, Some(&secret()), |_| Ok(())).await?.0)
}

/// Answers the next connection as a node of this version.
async fn answer(listener: &TcpListener) -> Opened {
    let secret = secret();
    let (incoming, _) = accept(next(listener).await, Some(&secret)).await?;
    incoming.accept(&ack(level::NEWEST)).await
}

async fn pair() -> (Link, Link) {
    let (listener, address) = listen().await;
    let (caller, node) = tokio::join!(call(address), answer(&listener));
    (caller.unwrap(), node.unwrap())
}

fn chunk(body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    frame::put(&mut out, FrameKind::SnapshotChunk, |out| out.extend_from_slice(body));
    out
}

#[track_caller]
fn assert_refused(opened: Opened, why: &str) {
    let error = opened.unwrap_err();
    assert!(peer::is_refusal(&error) && error.to_string().contains(why), "{error}");
}

#[test]
fn frames_of_any_size_pass_both_ways_across_threads_and_key_updates() {
    run(async {
        let (mut from, mut to) = pair().await;
        assert!(from.is_tls() && to.is_tls());
        for len in [0, 1, 16_379, 16_380, 100_000, 3 << 20] {
            let sent: Vec<u8> = (0..len).map(|n| (n % 251) as u8).collect();
            let (frames, mut body) = ([chunk(&sent), chunk(b"next")].concat(), Vec::new());
            from.0.tls.as_mut().unwrap().get_mut().update_keys();
            let (written, read) = tokio::join!(from.write_all(&frames), to.read_frame(&mut body));
            written.unwrap();
            assert!(read.unwrap() == FrameKind::SnapshotChunk && body == sent, "{len} bytes");
            // TLS may hold the second frame already, so that the socket does not report it.
            to = to.detach().unwrap().attach().unwrap();
            let (mut buffer, mut rest) = (vec![0; ClientStream::READ_BYTES_MIN], Vec::new());
            while rest != chunk(b"next") {
                to.ready(true, false).await.unwrap();
                let count = to.try_read(&mut buffer).unwrap_or(0);
                rest.extend_from_slice(&buffer[..count]);
            }
            core::mem::swap(&mut from, &mut to);
        }
    });
}

#[test]
fn only_an_optional_secret_gives_way_and_only_below_its_level() {
    let at = |level| {
        let secret = secret().optional();
        secret.note_level(level);
        Some(secret)
    };
    let other = || PeerSecret::new(b"another secret of 16 bytes").ok().map(PeerSecret::optional);
    let (plain, newest) = (level::PEER_SECRETS - 1, level::NEWEST);
    // The secrets of the caller and the node, and the lower of the levels for which they take each other.
    for (own, theirs, expected) in [
        (at(0), at(0), Some(newest)),
        (at(plain), at(plain), Some(newest)),
        (at(0), None, Some(plain)),
        (None, at(plain), Some(plain)),
        (other(), at(plain), Some(plain)),
        (None, at(0), None),
        (other(), at(0), None),
        (None, at(newest), None),
        (at(newest), None, None),
        (Some(secret()), None, None),
    ] {
        run(async {
            let (listener, address) = listen().await;
            let seen = core::cell::Cell::new(0);
            let node = async {
                loop {
                    if let Ok((incoming, hello)) = accept(next(&listener).await, theirs.as_ref()).await {
                        seen.set(hello.feature_level);
                        incoming.accept(&ack(newest)).await.unwrap();
                    }
                }
            };
            let (address, hello) = (address.to_string(), hello(newest));
            let level = tokio::select! {
                opened = connect_within(DEADLINE, &address, &hello, own.as_ref(), |_| Ok(())) => {
                    opened.ok().map(|(_, ack)| ack.feature_level.min(seen.get()))
                }
                never = node => never,
            };
            assert_eq!(level, expected);
        });
    }
}

#[test]
fn a_relay_with_tls_of_its_own_cannot_pass_the_proofs_on() {
    run(async {
        let ((relay, relay_address), (node, node_address)) = (listen().await, listen().await);
        let pass_on = async {
            let mut near = Link::new(next(&relay).await, Some(tls::server().unwrap()));
            tls::channel_binding(&mut near).await.unwrap();
            let tcp = handshake::dial(node_address).await.unwrap();
            let mut far = handshake::start_tls(tcp, node_address).await.unwrap();
            tls::channel_binding(&mut far).await.unwrap();
            // Hello, Challenge, Proof and the node's answer, all unchanged.
            for _ in 0..4 {
                let (mut body, mut out) = (Vec::new(), Vec::new());
                let kind = near.read_frame(&mut body).await.unwrap();
                frame::put(&mut out, kind, |out| out.extend_from_slice(&body));
                far.write_all(&out).await.unwrap();
                core::mem::swap(&mut near, &mut far);
            }
        };
        let (caller, node, ()) = tokio::join!(call(relay_address), answer(&node), pass_on);
        assert_refused(caller, "another peer secret");
        assert_refused(node, "another peer secret");
    });
}

#[test]
fn a_caller_whose_tls_is_blocked_tries_no_plain_link() {
    run(async {
        let (relay, address) = listen().await;
        // A second connection would get no answer, and the test would meet its deadline.
        let (caller, ()) = tokio::join!(call(address), async { drop(next(&relay).await) });
        assert!(caller.unwrap_err().to_string().contains("instead of answering TLS"));
    });
}

#[test]
fn a_node_refuses_a_plain_link_even_with_the_right_secret() {
    run(async {
        let (listener, address) = listen().await;
        let call_without_tls = async {
            let (mut link, secret) = (Link::new(TcpStream::connect(address).await?, None), secret());
            handshake::initiate(&mut link, hello(level::NEWEST), Some(&secret)).await.map(|_| link)
        };
        let (caller, node) = tokio::join!(call_without_tls, answer(&listener));
        assert_refused(caller, "not encrypted");
        assert_refused(node, "not encrypted");
    });
}

#[test]
fn a_caller_refuses_a_node_older_than_the_served_level() {
    run(async {
        let ((listener, address), secret) = (listen().await, secret());
        let old_node = async {
            let (incoming, _) = accept(next(&listener).await, Some(&secret)).await?;
            incoming.accept(&ack(level::OLDEST_SERVED - 1)).await
        };
        let (caller, _link) = tokio::join!(call(address), old_node);
        assert_refused(caller, "node n2 runs a version before 0.6.0");
    });
}

/// Sends two equal frames as one record each, passes the records through `change`, and ends the stream. Returns the
/// number of frames that arrive, and the error after them.
async fn deliver(change: impl FnOnce(&mut Vec<Vec<u8>>)) -> (usize, io::ErrorKind) {
    let (mut from, mut to) = pair().await;
    let mut records = vec![Vec::new(), Vec::new()];
    for record in &mut records {
        from.0.tls.as_mut().unwrap().get_mut().write(&chunk(b"value"), record).unwrap();
        assert!(!record.windows(5).any(|bytes| bytes == b"value"));
    }
    change(&mut records);
    from.0.tcp.write_all(&records.concat()).await.unwrap();
    from.0.tcp.shutdown().await.unwrap();
    let (mut arrived, mut body) = (0, Vec::new());
    loop {
        match to.read_frame(&mut body).await {
            Ok(_) => assert_eq!(body, b"value"),
            Err(error) => return (arrived, error.kind()),
        }
        arrived += 1;
    }
}

#[test]
fn a_changed_dropped_repeated_or_moved_record_ends_the_link() {
    run(async {
        let mut len = 0;
        assert_eq!(deliver(|records| len = records[0].len()).await, (2, io::ErrorKind::UnexpectedEof));
        // The first three bytes of a record are constants, and TLS 1.3 takes no information from them.
        for at in 3..len {
            assert_eq!(deliver(|records| records[0][at] ^= 1).await.0, 0, "byte {at}");
        }
        let broken = io::ErrorKind::InvalidData;
        assert_eq!(deliver(|records| drop(records.remove(0))).await, (0, broken));
        assert_eq!(deliver(|records| records.swap(0, 1)).await, (0, broken));
        assert_eq!(deliver(|records| records[0] = chunk(b"value")).await, (0, broken));
        let repeated = deliver(|records| records[1] = records[0].clone()).await;
        assert!(matches!(repeated, (0 | 1, io::ErrorKind::InvalidData)), "{repeated:?}");
    });
}
