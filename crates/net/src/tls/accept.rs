//! The TLS port: accepts connections, does their handshakes, and passes them on.

use super::{Tls, TlsSession};
use crate::accept::ACCEPT_PAUSE;
use crate::stream::ClientSocket;
use core::convert::Infallible;
use core::net::SocketAddr;
use core::time::Duration;
use ringfort_session::open_files;
use rustls::ServerConfig;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};

/// How long a handshake may take.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent handshakes on one port. One more aborts the oldest, so that stalled clients block
/// nobody.
pub(crate) const HANDSHAKES_MAX: usize = 1024;

/// Maximum number of concurrent handshakes on one port while the process is short of file descriptors.
const HANDSHAKES_RESERVED_MAX: usize = 8;
/// Minimum time between two log lines about failed handshakes.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of a handshake read at a time.
const READ_BYTES: usize = 4 << 10;
/// The first byte of a TLS handshake record.
pub(crate) const HANDSHAKE_RECORD: u8 = 0x16;
/// The error for a client that does not speak TLS, sent as unencrypted RESP.
const PLAIN_REFUSAL: &[u8] = b"-ERR this port speaks TLS: connect with TLS, or use the plain port\r\n";

/// Serves a TLS port, calling `admit` with each connection and its client's address after the handshake. Never returns.
pub async fn serve(
    listener: &TcpListener,
    tls: &Tls,
    mut admit: impl FnMut(ClientSocket, SocketAddr),
) -> Infallible {
    let mut handshakes = JoinSet::new();
    // Oldest first.
    let mut running: VecDeque<(AbortHandle, SocketAddr)> = VecDeque::new();
    let mut log = FailureLog::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) => {
                    running.retain(|(handshake, _)| !handshake.is_finished());
                    let is_short = open_files::is_reserved(&stream);
                    let max = if is_short { HANDSHAKES_RESERVED_MAX } else { HANDSHAKES_MAX };
                    while running.len() >= max && let Some((oldest, client)) = running.pop_front() {
                        oldest.abort();
                        log.record(&Failure::Crowded, client);
                    }
                    let handshake = bounded_handshake(stream, tls.current(), address);
                    running.push_back((handshakes.spawn(handshake), address));
                    if is_short {
                        // An aborted handshake frees its file descriptor only when its task is polled.
                        tokio::task::yield_now().await;
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "the TLS port cannot accept");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(done) = handshakes.join_next() => match done {
                Ok((Ok(socket), address)) => admit(socket, address),
                Ok((Err(failure), address)) => log.record(&failure, address),
                Err(_) => {} // aborted to make room for a newer one
            },
        }
    }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("it does not speak TLS, which this port is for: let it connect with TLS, or to the plain port")]
    NotTls,
    #[error("{0}")]
    Tls(rustls::Error),
    #[error("its handshake was not done within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    Slow,
    #[error("too many handshakes are in progress, and this one is the oldest")]
    Crowded,
    #[error("it disconnected: {0}")]
    Gone(#[from] io::Error),
}

async fn bounded_handshake(
    stream: TcpStream,
    config: Arc<ServerConfig>,
    address: SocketAddr,
) -> (Result<ClientSocket, Failure>, SocketAddr) {
    let handshake = timeout(HANDSHAKE_TIMEOUT, shake_hands(stream, config));
    (handshake.await.unwrap_or(Err(Failure::Slow)), address)
}

async fn shake_hands(stream: TcpStream, config: Arc<ServerConfig>) -> Result<ClientSocket, Failure> {
    stream.set_nodelay(true)?;
    let mut session = TlsSession::new(config)?;
    let mut buffer = [0; READ_BYTES];
    let mut is_first = true;
    while session.is_handshaking() {
        stream.readable().await?;
        let count = match stream.try_read(&mut buffer) {
            Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error.into()),
        };
        if is_first && buffer[0] != HANDSHAKE_RECORD {
            let _ = stream.try_write(PLAIN_REFUSAL);
            return Err(Failure::NotTls);
        }
        is_first = false;
        let outcome = session.handshake(&buffer[..count]);
        // Send before returning an error, so that the client gets the TLS alert.
        send(&mut session, &stream).await?;
        outcome.map_err(Failure::Tls)?;
    }
    Ok(ClientSocket::encrypted(stream.into_std()?, session))
}

/// Sends all the TLS records that the session has pending.
async fn send(session: &mut TlsSession, stream: &TcpStream) -> io::Result<()> {
    loop {
        session.flush(&mut crate::stream::Writer(stream))?;
        if !session.wants_write() {
            return Ok(());
        }
        stream.writable().await?;
    }
}

/// Logs failed handshakes, at most one line per [`LOG_INTERVAL`].
#[derive(Debug, Default)]
struct FailureLog {
    last: Option<Instant>,
    untold: u64,
}

impl FailureLog {
    fn record(&mut self, failure: &Failure, client: SocketAddr) {
        if matches!(failure, Failure::Gone(_)) {
            tracing::debug!(%client, "a TLS client is not served: {failure}");
            return;
        }
        if self.last.is_some_and(|last| last.elapsed() < LOG_INTERVAL) {
            self.untold += 1;
            return;
        }
        self.last = Some(Instant::now());
        let others = core::mem::take(&mut self.untold);
        tracing::warn!(%client, others, "a TLS client is not served: {failure}");
    }
}
