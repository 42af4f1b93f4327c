//! A client connection: connects, authenticates, writes commands and reads replies.

mod stream;

pub(crate) use stream::Stream;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use ringfort_client::{Endpoint, Login};
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use ringfort_resp::reply::{Value, frame_len, parse};
use ringfort_resp::write_command;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::reply::{self, Reply};

/// Timeout for a TLS handshake. A plain port may never answer one.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Buffer space reserved for one read.
const READ_BYTES: usize = 64 * 1024;
/// Maximum size of a reply.
const REPLY_BYTES_MAX: usize = 512 * 1024 * 1024;
/// Maximum size of the reply to AUTH or SELECT.
const STATUS_BYTES_MAX: usize = 512;
/// What Redis and twemproxy say in their reply to AUTH if they have no password.
const NO_PASSWORD: [&str; 2] = ["without any password configured", "no password is set"];

/// A future whose code is compiled once. The code that polls and drops an `async fn` is compiled into each of its callers.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Connects to the first address of a host name that works, logs in and selects the database. `limit` applies to each
/// address, and excludes the lookup. If the server refuses, the error's text is the server's.
pub(crate) fn open(endpoint: &Endpoint, limit: Duration) -> Boxed<'_, io::Result<Stream>> {
    Box::pin(
        resolver()
            .connect(&endpoint.address, LOOKUP_WAIT_MAX, limit, move |resolved| open_at(endpoint, resolved)),
    )
}

async fn open_at(endpoint: &Endpoint, resolved: SocketAddr) -> io::Result<Stream> {
    let socket = TcpStream::connect(resolved).await?;
    socket.set_nodelay(true)?;
    let stream = match endpoint.tls {
        None => Stream::plain(socket),
        Some(tls) => {
            tokio::time::timeout(HANDSHAKE_MAX, Stream::encrypted(socket, tls.start(&endpoint.address)?))
                .await
                .map_err(|_| io::Error::other("it does not answer the handshake: is this a TLS port?"))??
        }
    };
    if let Some(login) = &endpoint.login {
        authenticate(&stream, login).await?;
    }
    if endpoint.database != 0 {
        demand_ok(&stream, &["SELECT", &endpoint.database.to_string()]).await?;
    }
    Ok(stream)
}

async fn authenticate(stream: &Stream, login: &Login) -> io::Result<()> {
    if !login.is_default_user() {
        return demand_ok(stream, &["AUTH", &login.user, &login.password]).await;
    }
    // twemproxy knows only the form without a user.
    match demand_ok(stream, &["AUTH", &login.password]).await {
        Err(error) if NO_PASSWORD.iter().any(|text| error.to_string().contains(text)) => Ok(()),
        outcome => outcome,
    }
}

/// Sends a command, and fails unless its reply is a simple string.
pub(crate) async fn demand_ok(stream: &Stream, words: &[&str]) -> io::Result<()> {
    let mut command = Vec::new();
    write_command(words, &mut command);
    stream.write_all(&command).await?;
    let mut reply = Vec::new();
    while !reply.ends_with(b"\r\n") {
        if reply.len() > STATUS_BYTES_MAX || stream.read_buf(&mut reply).await? == 0 {
            return Err(io::Error::other(format!("no reply to {}", words[0])));
        }
    }
    if reply.starts_with(b"+") {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&reply).trim()))
    }
}

/// Runs `work` to its end on this thread.
pub fn block_on<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut outcome = None;
    run_boxed(Box::pin(async { outcome = Some(work.await) }))?;
    outcome.expect("the runtime returns only when the work is done")
}

fn run_boxed(work: Boxed<'_, ()>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, work);
    Ok(())
}

/// A connection on which commands are written and replies read in order.
#[derive(Debug)]
pub struct Conn {
    stream: Stream,
    buf: Vec<u8>,
    /// Length of the reply returned last. It stays at the front of `buf` until the next read.
    taken: usize,
}

impl Conn {
    /// Connects to `endpoint`. A bare `host:port` gets the login and the TLS of the process.
    ///
    /// # Errors
    /// The connection was refused, or no address of the host accepted it within `limit`.
    pub async fn connect(endpoint: impl Into<Endpoint>, limit: Duration) -> io::Result<Self> {
        let stream = open(&endpoint.into(), limit).await?;
        Ok(Self { stream, buf: Vec::new(), taken: 0 })
    }

    /// Writes `bytes`.
    ///
    /// # Errors
    /// The connection failed, or `deadline` passed. Some of the bytes may have been sent.
    pub async fn send(&mut self, bytes: &[u8], deadline: Instant) -> io::Result<()> {
        timeout_at(deadline, self.stream.write_all(bytes)).await?
    }

    /// Sends one command, and returns its reply.
    pub fn call(&mut self, words: &[&str], deadline: Instant) -> Boxed<'_, io::Result<Value>> {
        let mut command = Vec::new();
        write_command(words, &mut command);
        Box::pin(async move {
            self.send(&command, deadline).await?;
            self.value(deadline).await
        })
    }

    /// Reads the next reply.
    ///
    /// # Errors
    /// The connection failed or was closed, the data is not RESP, or `deadline` passed. Discard the connection then.
    pub async fn reply(&mut self, deadline: Instant) -> io::Result<Reply<'_>> {
        match reply::parse(self.frame(deadline).await?) {
            Ok(Some((reply, _))) => Ok(reply),
            _ => Err(io::Error::other("a reply changed while it was read")),
        }
    }

    /// Reads the next reply and parses all its elements. After a timeout, it is safe to call this again.
    pub async fn value(&mut self, deadline: Instant) -> io::Result<Value> {
        let parsed = parse(self.frame(deadline).await?).map_err(io::Error::other)?;
        Ok(parsed.ok_or(io::ErrorKind::UnexpectedEof)?.0)
    }

    /// Shuts down the write half. The server sees EOF, but its replies can still be read.
    pub async fn close_for_writing(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }

    /// Reads the next reply, and returns its raw bytes.
    ///
    /// # Errors
    /// The connection failed or was closed, the data is not RESP, or `deadline` passed.
    async fn frame(&mut self, deadline: Instant) -> io::Result<&[u8]> {
        self.buf.drain(..self.taken);
        self.taken = 0;
        loop {
            if let Some(len) = frame_len(&self.buf).map_err(io::Error::other)? {
                self.taken = len;
                break;
            }
            if self.buf.len() > REPLY_BYTES_MAX {
                return Err(io::Error::other("a reply is too long"));
            }
            self.buf.reserve(READ_BYTES);
            if timeout_at(deadline, self.stream.read_buf(&mut self.buf)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.buf[..self.taken])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// Runs [`authenticate`] against a mock server that expects the password `secret word` and sends `reply`.
    async fn auth(reply: &[u8]) -> io::Result<()> {
        const COMMAND: &[u8] = b"*2\r\n$4\r\nAUTH\r\n$11\r\nsecret word\r\n";
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let client = Stream::plain(TcpStream::connect(listener.local_addr()?).await?);
        let (mut server, _) = listener.accept().await?;
        let serve = async {
            let mut command = [0; COMMAND.len()];
            server.read_exact(&mut command).await?;
            assert_eq!(command, COMMAND);
            server.write_all(reply).await?;
            server.shutdown().await
        };
        let endpoints =
            Endpoint::parse_all(&["redis://:secret word@host"], &ringfort_client::tls::Flags::default());
        let login = endpoints.unwrap().remove(0).login.unwrap();
        let (result, served) = tokio::join!(authenticate(&client, &login), serve);
        served.and(result)
    }

    #[tokio::test]
    async fn a_password_is_taken_or_refused() {
        auth(b"+OK\r\n").await.unwrap();
        auth(b"-ERR Client sent AUTH, but no password is set\r\n").await.unwrap();
        let refused = auth(b"-WRONGPASS invalid\r\n").await.unwrap_err();
        assert_eq!(refused.to_string(), "-WRONGPASS invalid");
        assert!(auth(b"").await.is_err(), "the server is gone");
        assert!(auth(&[b'x'; STATUS_BYTES_MAX + 1]).await.is_err(), "no reply of Redis");
    }
}
