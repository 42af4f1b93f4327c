//! Opens a link from either end: TLS if there is a peer secret, and then the handshake of [`ringfort_wire::hello`].
//!
//! Below [`PEER_SECRETS`], a link does without an [optional](PeerSecret::optional) secret that its ends do not share. Each
//! end then takes the other for a process of [`PLAIN_LEVEL`]. So the checks that keep old versions out also refuse to raise
//! the level while the cluster depends on such a link, and end it afterwards.

use super::{Link, queue, tls};
use crate::peer::{nonce, prepare, read_frame};
use crate::tls::HANDSHAKE_RECORD;
use crate::{faults, gate};
use core::net::SocketAddr;
use core::time::Duration;
use ringfort_resolver::resolver;
use ringfort_resp::level::PEER_SECRETS;
use ringfort_wire::PeerSecret;
use ringfort_wire::hello::{self, HANDSHAKE_BYTES_MAX, Hello, HelloAck, Initiator, Responder};
use std::io::{self, ErrorKind};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The highest feature level of a link without the secret.
const PLAIN_LEVEL: u16 = PEER_SECRETS - 1;

const NO_TLS: &str =
    "the node closed the link instead of answering TLS: it is stopping, or runs a version before 0.3.0";
const NOT_ENCRYPTED: &str = "the link is not encrypted, although there is a peer secret";

/// Connects to the first address of a node's name at which the handshake succeeds and `check` accepts the answer.
///
/// Each address gets its own timeout of `time`, and so does the first lookup of the name. A slower lookup continues in
/// the background, and a later call uses its result. The wait for a [turn](queue) does not count, and may take as long again.
/// While other handshakes are slow, this one gets more time too.
///
/// # Errors
/// The name has no known address, or no address works. A [refusal](crate::peer::is_refusal) takes precedence over other
/// errors. A node older than 0.6.0 counts as one.
pub async fn connect_within(
    time: Duration,
    address: &str,
    hello: &Hello,
    secret: Option<&PeerSecret>,
    check: impl Fn(&HelloAck) -> io::Result<()>,
) -> io::Result<(Link, HelloAck)> {
    let check = &check;
    let attempt = |address| async move {
        let (link, ack) = match (open(time, address, hello, secret).await, secret) {
            (Err(refused), Some(secret)) if is_about_secret(&refused) && !secret.is_required() => {
                let first_reason = |error| if is_about_secret(&error) { refused } else { error };
                let (link, ack) = open(time, address, hello, None).await.map_err(first_reason)?;
                // A node that joins this cluster has no map yet, but must answer its members.
                secret.note_level(PLAIN_LEVEL);
                (link, HelloAck { feature_level: ack.feature_level.min(PLAIN_LEVEL), ..ack })
            }
            (opened, _) => opened?,
        };
        gate::check_version(&format!("node {}", ack.node), ack.feature_level)
            .map_err(|error| refusal(error.to_string()))?;
        check(&ack)?;
        Ok((link, ack))
    };
    resolver()
        .connect(address, time, time.saturating_mul(2).saturating_add(queue::PATIENCE_MAX), attempt)
        .await
}

async fn open(
    time: Duration,
    address: SocketAddr,
    hello: &Hello,
    secret: Option<&PeerSecret>,
) -> io::Result<(Link, HelloAck)> {
    // Dial before the turn, so that machines which are gone take no place.
    let started = tokio::time::Instant::now();
    let tcp = timeout(time, dial(address)).await??;
    let time = time.saturating_sub(started.elapsed());
    let handshake = async {
        let mut link = match secret {
            Some(_) => start_tls(tcp, address).await?,
            None => Link::new(tcp, None),
        };
        let ack = initiate(&mut link, hello.clone(), secret).await?;
        Ok((link, ack))
    };
    queue::in_turn(address, time.min(queue::WAIT_MAX), queue::patiently(time, handshake)).await
}

fn is_about_secret(error: &io::Error) -> bool {
    hello::is_about_secret(&error.to_string())
}

/// Begins TLS on a new connection, and waits for the node's first answer.
pub(super) async fn start_tls(tcp: TcpStream, address: SocketAddr) -> io::Result<Link> {
    let mut link = Link::new(tcp, Some(tls::client(address.ip())?));
    link.write_all(&[]).await?;
    // A node without TLS reads the ClientHello as a frame that is too long, and closes without a word.
    match link.0.tcp.peek(&mut [0]).await {
        Ok(1..) => Ok(link),
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
        _ => Err(io::Error::other(NO_TLS)),
    }
}

pub(super) async fn dial(address: SocketAddr) -> io::Result<TcpStream> {
    let tcp = faults::connect(address).await?;
    prepare(&tcp)?;
    Ok(tcp)
}

pub(super) async fn initiate(
    link: &mut Link,
    hello: Hello,
    secret: Option<&PeerSecret>,
) -> io::Result<HelloAck> {
    let binding = tls::channel_binding(link).await?;
    let (mut body, mut out) = (Vec::new(), Vec::new());
    let mut initiator = Initiator::new(hello, secret, nonce()?, &mut out).bound_to(binding);
    loop {
        link.write_all(&out).await?;
        out.clear();
        let kind = read_frame(HANDSHAKE_BYTES_MAX, link, &mut body).await?;
        if let Some(ack) = initiator.take(kind, &body, &mut out).map_err(refusal)? {
            return Ok(ack);
        }
    }
}

/// The node's side of [`connect_within`], up to the point at which the peer is authenticated. The caller then checks
/// the peer's hello, and accepts or refuses the link. It must also limit the time.
///
/// # Errors
/// The connection ended, or the link was [refused](crate::peer::is_refusal) and the peer has been sent the reason.
pub async fn accept(tcp: TcpStream, secret: Option<&PeerSecret>) -> io::Result<(Incoming<'_>, Hello)> {
    prepare(&tcp)?;
    // A plain link starts with the low byte of its hello's length, which is 48 to 144 for ids of up to 64 bytes. A node
    // without a secret answers TLS too, so that it can tell the peer what is wrong.
    let mut first = [0];
    tcp.peek(&mut first).await?;
    let mut link = Link::new(tcp, (first == [HANDSHAKE_RECORD]).then(tls::server).transpose()?);
    let binding = tls::channel_binding(&mut link).await?;
    let is_waived = !link.is_tls() && secret.is_some_and(PeerSecret::is_waived);
    let secret = secret.filter(|_| !is_waived);
    let mut responder = Responder::new(secret, nonce()?).bound_to(binding);
    let (mut body, mut out) = (Vec::new(), Vec::new());
    let mut hello = loop {
        let kind = read_frame(HANDSHAKE_BYTES_MAX, &mut link, &mut body).await?;
        let outcome = responder.take(kind, &body, &mut out);
        // Write before looking at the outcome: after an error, `out` holds the refusal.
        link.write_all(&out).await?;
        out.clear();
        if let Some(hello) = outcome.map_err(refusal)? {
            break hello;
        }
    };
    if is_waived {
        hello.feature_level = hello.feature_level.min(PLAIN_LEVEL);
    }
    let lacks_tls = secret.is_some() && !link.is_tls();
    Ok((Incoming { link, responder, lacks_tls }, hello))
}

/// A link whose peer is authenticated, and waits for the node's answer.
#[derive(Debug)]
pub struct Incoming<'a> {
    link: Link,
    responder: Responder<'a>,
    /// Whether the link is plain although there is a peer secret. The handshake of such a link serves only to tell a version
    /// without TLS why it is refused.
    lacks_tls: bool,
}

impl Incoming<'_> {
    /// The socket, for its options and addresses.
    pub fn tcp(&self) -> &TcpStream {
        self.link.tcp()
    }

    /// Sends the answer that opens the link.
    ///
    /// # Errors
    /// The link is broken, or was [refused](crate::peer::is_refusal) because it lacks TLS.
    pub async fn accept(mut self, ack: &HelloAck) -> io::Result<Link> {
        if self.lacks_tls {
            self.refuse(NOT_ENCRYPTED).await?;
            return Err(refusal(NOT_ENCRYPTED.to_owned()));
        }
        let mut out = Vec::new();
        self.responder.accept(ack, &mut out);
        self.link.write_all(&out).await?;
        Ok(self.link)
    }

    /// Sends the reason for a refusal, and closes the link.
    ///
    /// # Errors
    /// The link is broken.
    pub async fn refuse(mut self, why: &str) -> io::Result<()> {
        let mut out = Vec::new();
        hello::refuse(why, &mut out);
        self.link.write_all(&out).await
    }
}

fn refusal(why: String) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why)
}
