//! One connection to the feed's port. It answers commands until SYNC or PSYNC makes it a [reader](replicate).

mod replicate;

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_net::stream::ClientStream;
use ringfort_resp::{Protocol, ProtocolError, ReplyWriter};
use ringfort_wire::feed::StateId;
use tokio::time::{Instant, timeout, timeout_at};

use super::cut_over::{self, Fenced};
use super::history::Held;
use super::report;
use super::rights::{self, Login, Verdict};
use super::shared::Shared;
use crate::feed::core::{ReaderRequest, RequestDecoder};
use crate::fence::Successor;

/// Time in which a connection must show the rights of a reader.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused reader's connection stays open. Redis connects again as soon as it is closed.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
/// Time for which a verdict on a user counts.
const RIGHTS_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a refused login, each of which costs a node a connection.
const DENIAL_PAUSE: Duration = Duration::from_millis(100);
/// How long a reader may neither take bytes nor send any, as Redis's default `repl-timeout`.
const READER_TIMEOUT: Duration = Duration::from_secs(60);

struct Connection<'a> {
    shared: &'a Arc<Shared>,
    stream: &'a ClientStream,
    /// The reader's host, with the port that it has announced or 0.
    address: SocketAddr,
    login: Login,
    /// When the login was last accepted, and whether it may pause the cluster.
    accepted: Option<(Instant, bool)>,
    is_copy_only: bool,
    wants_only_functions: bool,
    /// What an import has said that it has.
    held: Option<Held>,
    successor: Successor,
    /// What the last CLIENT PAUSE of this connection has achieved.
    fenced: Option<Fenced>,
}

/// The receiving half of a connection.
struct Input<'a> {
    stream: &'a ClientStream,
    decoder: RequestDecoder,
    buffer: Vec<u8>,
}

pub(super) async fn serve(shared: &Arc<Shared>, stream: &ClientStream, peer: SocketAddr) {
    let ip = peer.ip().to_canonical();
    let mut connection = Connection {
        shared,
        stream,
        address: SocketAddr::new(ip, 0),
        login: Login { auth: Vec::new(), is_loopback: ip.is_loopback() },
        accepted: None,
        is_copy_only: false,
        wants_only_functions: false,
        held: None,
        successor: Successor::REPLICA,
        fenced: None,
    };
    let input =
        Input { stream, decoder: RequestDecoder::default(), buffer: vec![0; ClientStream::READ_BYTES_MIN] };
    if let Err(error) = connection.run(input).await {
        tracing::debug!(%peer, "a connection has ended: {error:#}");
    }
    stream.finish().await;
    stream.linger().await;
}

impl Connection<'_> {
    async fn run(&mut self, mut input: Input<'_>) -> anyhow::Result<()> {
        let login_ends = Instant::now() + LOGIN_TIMEOUT;
        loop {
            let request = if self.accepted.is_some() {
                input.next().await?
            } else {
                anyhow::ensure!(Instant::now() < login_ends, "it has not logged in");
                timeout_at(login_ends, input.next()).await??
            };
            let mut reply = Vec::new();
            let out = &mut ReplyWriter::new(&mut reply, Protocol::Resp2);
            let is_last = matches!(request, Ok(ReaderRequest::Quit) | Err(_));
            match request {
                Err(error) => out.protocol_error(&error),
                Ok(ReaderRequest::Quit) => out.ok(),
                Ok(ReaderRequest::Ack(_)) => {}
                Ok(ReaderRequest::Refused(error)) => out.error(error),
                Ok(request) => match self.authorize(&request).await {
                    Ok(()) if matches!(request, ReaderRequest::Sync | ReaderRequest::PSync(_)) => {
                        if self.wants_only_functions {
                            return replicate::send_functions(self, &request).await;
                        }
                        replicate::run(self, input, request).await?;
                        // A stream ends only by an error, so a reader that wants one has been refused.
                        if !self.is_copy_only {
                            tokio::time::sleep(REFUSAL_PAUSE).await;
                        }
                        return Ok(());
                    }
                    Ok(()) => {
                        self.answer(request, out).await.unwrap_or_else(|it| out.error(&format!("ERR {it:#}")))
                    }
                    Err(error) => out.error(&error),
                },
            }
            timeout(READER_TIMEOUT, send(self.stream, &reply)).await??;
            if is_last {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Fails with the error reply unless the connection may send `request`.
    async fn authorize(&mut self, request: &ReaderRequest) -> Result<(), String> {
        if let ReaderRequest::Auth(args) = request {
            self.login.auth.clone_from(args);
            self.accepted = None;
        }
        // A user that is revoked gets no further copy, however soon it asks.
        let is_sync = matches!(request, ReaderRequest::Sync | ReaderRequest::PSync(_));
        if is_sync || self.accepted.is_none_or(|(at, _)| at.elapsed() > RIGHTS_INTERVAL) {
            match (self.judge().await, self.accepted.take()) {
                (Verdict::Reader { may_pause }, _) | (Verdict::Unknown(_), Some((_, may_pause))) => {
                    self.accepted = Some((Instant::now(), may_pause));
                }
                (Verdict::Denied(error) | Verdict::Unknown(error), _) => {
                    tokio::time::sleep(DENIAL_PAUSE).await;
                    return Err(error);
                }
            }
        }
        let pauses =
            matches!(request, ReaderRequest::Pause(_) | ReaderRequest::PauseFinal | ReaderRequest::Unpause);
        match self.accepted {
            Some((_, may_pause)) if may_pause || !pauses => Ok(()),
            _ => Err("NOPERM pausing the cluster needs +ringfort|import".to_owned()),
        }
    }

    async fn judge(&self) -> Verdict {
        let login = self.login.clone();
        let verdict = self.blocking(move |shared| Ok(rights::judge(shared, &login))).await;
        verdict.unwrap_or_else(|error| Verdict::Denied(format!("LOADING {error}")))
    }

    async fn answer(&mut self, request: ReaderRequest, out: &mut ReplyWriter<'_>) -> anyhow::Result<()> {
        match request {
            ReaderRequest::Ping => out.simple("PONG"),
            ReaderRequest::Info => {
                let counts = self.fenced.as_ref().and_then(|fenced| fenced.counts.as_ref());
                out.bulk(report::info(self.shared, counts).as_bytes());
            }
            ReaderRequest::Role => report::role(self.shared, out),
            ReaderRequest::Configure { listening_port, is_copy_only } => {
                listening_port.into_iter().for_each(|port| self.address.set_port(port));
                self.is_copy_only |= is_copy_only;
                out.ok();
            }
            ReaderRequest::OnlyFunctions => {
                self.wants_only_functions = true;
                out.ok();
            }
            ReaderRequest::StateIds => {
                let durable = self.shared.durable();
                out.array(3);
                out.bulk(durable.checkpoint.id.as_bytes());
                out.integer(durable.extent.end.cast_signed());
                out.bulk(&StateId::encode_all(&durable.checkpoint.state_ids()));
            }
            ReaderRequest::Holds(state_ids, place) => {
                self.held = Some(Held { state_ids, place });
                out.ok();
            }
            ReaderRequest::Site(number) => {
                self.successor = Successor(number);
                out.ok();
            }
            ReaderRequest::Pause(ms @ 1..) => {
                let successor = self.successor;
                self.fenced = None;
                self.fenced =
                    Some(self.blocking(move |shared| cut_over::pause_writes(shared, successor, ms)).await?);
                out.ok();
            }
            ReaderRequest::PauseFinal => {
                let fenced = self.fenced.clone().context("this connection has not paused the cluster")?;
                self.blocking(move |shared| cut_over::make_final(shared, &fenced)).await?;
                out.ok();
            }
            ReaderRequest::Unpause => {
                self.blocking(cut_over::lift).await?;
                out.ok();
            }
            // AUTH and a pause of no length only ask for the rights.
            _ => out.ok(),
        }
        Ok(())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let shared = Arc::clone(self.shared);
        tokio::task::spawn_blocking(move || work(&shared)).await?
    }
}

impl Input<'_> {
    async fn next(&mut self) -> anyhow::Result<Result<ReaderRequest, ProtocolError>> {
        loop {
            if let Some(request) = self.decoder.next_request().transpose() {
                return Ok(request);
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> anyhow::Result<()> {
        // A socket that always has input would otherwise keep the other connections waiting.
        tokio::task::yield_now().await;
        let len = poll_fn(|cx| self.stream.poll_read(cx, &mut self.buffer)).await?;
        anyhow::ensure!(len != 0, "it has closed the connection");
        self.decoder.push(&self.buffer[..len]);
        Ok(())
    }
}

async fn send(stream: &ClientStream, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() {
        bytes = &bytes[poll_fn(|cx| stream.poll_write(cx, bytes)).await?..];
    }
    poll_fn(|cx| stream.poll_flush(cx)).await
}
