//! A client's connection on a proxy or a node: a TCP socket, with or without TLS. A [link](crate::link) moves
//! its bytes in the same way.

use crate::tls::TlsSession;
use core::cell::RefCell;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;

/// How long a client may be silent before TCP keepalive probes start, on a port that ignores `tcp-keepalive`.
pub const KEEPALIVE: Duration = Duration::from_secs(300);
/// The longest keepalive time that Linux accepts.
const KEEPALIVE_MAX: Duration = Duration::from_secs(32_767);
/// The keepalive time of a client that has used a blocking command. It then has as long again to answer the probes.
const WAITER_KEEPALIVE: Duration = Duration::from_secs(30);
/// How long a closing TLS connection may take to send its last encrypted bytes.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a client may take to close its side after the last reply.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client may go on writing after an error has ended its session: enough for Redis's largest value at
/// 100 Mbit/s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long such a client may pause. It covers several retransmissions of a lost packet.
const DRAIN_PAUSE: Duration = Duration::from_secs(2);
/// Maximum bytes discarded per read while lingering.
const DROP_BYTES: usize = 64 << 10;

/// Raises a listener's backlog to 1024 (Redis: `tcp-backlog`). With the usual 128, some clients of a pool that connects
/// all at once have to retry a second later.
///
/// # Errors
/// The socket is not a listener.
pub fn widen_backlog(listener: &impl AsFd) -> io::Result<()> {
    socket2::SockRef::from(listener).listen(1024)
}

/// Whether an error from a non-blocking socket means that it is broken, and not merely that it should be tried later.
/// Treating a fatal error as temporary causes an endless loop.
pub fn is_fatal(error: &io::Error) -> bool {
    !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// Reads without blocking, like [`TcpStream::try_read`], but clears the socket's readiness after a read that does not
/// fill the buffer. Such a read has emptied the socket, so this saves a futile system call. `AsyncRead` does the same.
///
/// # Errors
/// `WouldBlock` if there is no data. For other errors, see [`is_fatal`].
fn read_some(stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let mut last = None;
    let result = stream.try_io(Interest::READABLE, || {
        let count = rustix::io::read(stream, &mut *buffer)?;
        if (1..buffer.len()).contains(&count) {
            // Returning `WouldBlock` makes tokio clear the readiness and wait for the next event.
            last = Some(count);
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(count)
    });
    last.map_or(result, Ok)
}

/// A connection on its way to the worker that will serve it; its handshake, if there is one, is done.
#[derive(Debug)]
pub struct ClientSocket {
    pub(crate) tcp: std::net::TcpStream,
    pub(crate) tls: Option<Box<TlsSession>>,
}

impl ClientSocket {
    /// Wraps a connection without TLS. The socket must be non-blocking.
    pub fn plain(tcp: std::net::TcpStream) -> Self {
        Self { tcp, tls: None }
    }

    pub(crate) fn encrypted(tcp: std::net::TcpStream, tls: TlsSession) -> Self {
        Self { tcp, tls: Some(Box::new(tls)) }
    }

    /// Whether the connection uses TLS.
    #[cfg(test)]
    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Sends `word` and closes the connection. Errors are ignored: a new socket has room, and a client that is gone
    /// needs no answer.
    pub fn turn_away(self, word: &[u8]) {
        let mut tcp = &self.tcp;
        let _ = match self.tls {
            None => io::Write::write(&mut tcp, word),
            Some(mut tls) => tls.write(word, &mut tcp).inspect(|_| tls.end(&mut tcp)),
        };
    }
}

impl AsFd for ClientSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.as_fd()
    }
}

/// As in Redis, a client has as long to answer the probes as it was silent before them.
fn probes_after(time: Duration) -> socket2::TcpKeepalive {
    socket2::TcpKeepalive::new()
        .with_time(time)
        .with_interval((time / 3).max(Duration::from_secs(1)))
        .with_retries(3)
}

/// A connection registered with its worker's runtime. Readiness refers to plaintext, so callers need not know whether
/// it uses TLS.
#[derive(Debug)]
pub struct ClientStream {
    pub(crate) tcp: TcpStream,
    pub(crate) tls: Option<Box<RefCell<TlsSession>>>,
}

impl ClientStream {
    /// Shortest buffer that [`ClientStream::try_read`] can use.
    pub const READ_BYTES_MIN: usize = 32 << 10;

    /// Registers a connection with the calling thread's runtime, and turns on `TCP_NODELAY`. Probes start after a silence of
    /// `keepalive`, or never if that is zero.
    ///
    /// # Errors
    /// The socket cannot be registered, or the client is gone.
    pub fn new(socket: ClientSocket, keepalive: Duration) -> io::Result<Self> {
        let tcp = TcpStream::from_std(socket.tcp)?;
        let options = socket2::SockRef::from(&tcp);
        match tcp.set_nodelay(true) {
            Ok(()) if keepalive.is_zero() => {}
            Ok(()) => options.set_tcp_keepalive(&probes_after(keepalive.min(KEEPALIVE_MAX)))?,
            // The descriptor may be that of a Unix socket, which needs neither option.
            Err(_) if options.local_addr()?.is_unix() => {}
            Err(error) => return Err(error),
        }
        Ok(Self { tcp, tls: socket.tls.map(|tls| Box::new(RefCell::new(*tls))) })
    }

    /// Shortens the keepalive time, because an element popped for a blocked client that has silently vanished is lost.
    #[cold]
    pub(crate) fn shorten_keepalive(&self) -> io::Result<()> {
        let options = socket2::SockRef::from(&self.tcp);
        // The client of a Unix socket cannot vanish silently.
        if options.local_addr()?.is_unix()
            || options.keepalive()? && options.tcp_keepalive_time()? <= WAITER_KEEPALIVE
        {
            return Ok(());
        }
        options.set_tcp_keepalive(&probes_after(WAITER_KEEPALIVE))
    }

    /// Whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// The socket, for its options and addresses.
    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    /// Reads what the client has sent. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if there is no data. Any other error means that the connection is broken.
    ///
    /// # Panics
    /// `buffer` is shorter than [`ClientStream::READ_BYTES_MIN`] and there is TLS.
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match &self.tls {
            None => read_some(&self.tcp, buffer),
            Some(tls) => {
                let tls = &mut *tls.borrow_mut();
                let result = tls.read(buffer, |cipher| read_some(&self.tcp, cipher));
                // The read may have produced a TLS response or an alert. The socket usually has room for it now.
                let _ = tls.flush(&mut Writer(&self.tcp));
                result
            }
        }
    }

    /// Updates tokio's readiness after a read of up to `room` bytes that bypassed it. Call this before the runtime
    /// polls again; see [`read_some`].
    pub(crate) fn record_read(&self, read: &io::Result<usize>, room: usize) {
        let is_empty = match read {
            Ok(count) => (1..room).contains(count),
            Err(error) => error.kind() == io::ErrorKind::WouldBlock,
        };
        if is_empty {
            let _ = self.tcp.try_io(Interest::READABLE, || Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }

    /// Sends bytes to the client. Returns the number accepted, which is at least one.
    ///
    /// # Errors
    /// `WouldBlock` if there is no room. Any other error means that the connection is broken.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.tls {
            None => self.tcp.try_write(bytes),
            Some(tls) => tls.borrow_mut().write(bytes, &mut Writer(&self.tcp)),
        }
    }

    /// Whether TLS holds encrypted bytes that the socket has not accepted yet. [`ClientStream::ready`] and
    /// [`ClientStream::poll_flush`] send them.
    pub fn has_unsent(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.borrow().wants_write())
    }

    /// Waits until the connection is readable or writable, as requested. With neither requested and nothing unsent,
    /// waits forever.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn ready(&self, read: bool, write: bool) -> io::Result<Ready> {
        if read && self.has_plain() {
            return Ok(Ready::READABLE);
        }
        let interest = match (read, write || self.has_unsent()) {
            (true, true) => Interest::READABLE | Interest::WRITABLE,
            (true, false) => Interest::READABLE,
            (false, true) => Interest::WRITABLE,
            (false, false) => core::future::pending().await,
        };
        let ready = self.tcp.ready(interest).await?;
        if ready.is_writable()
            && let Some(tls) = &self.tls
        {
            tls.borrow_mut().flush(&mut Writer(&self.tcp))?;
        }
        Ok(ready)
    }

    /// Like [`ClientStream::try_read`], but registers the task to be woken if there is no data.
    pub fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        for _ in 0..2 {
            match self.try_read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.tcp.poll_read_ready(cx))?;
                }
                result => return Poll::Ready(result),
            }
        }
        // Data keeps arriving without yielding plaintext, so let other tasks run first.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether there is more to read now; if not, the task is woken when there is.
    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>) -> bool {
        self.has_plain() || self.tcp.poll_read_ready(cx).is_ready()
    }

    /// Sends the unsent TLS bytes, and registers the task to be woken if the socket is full.
    pub fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_unsent() {
            ready!(self.poll_write(cx, &[]))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Sends `bytes`, and waits until the socket has accepted them and everything before them.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        core::future::poll_fn(move |cx| {
            // Capture the exclusive reference, because a future with a shared one could not move to another thread.
            let stream = &mut *self;
            while !bytes.is_empty() {
                let written = ready!(stream.poll_write(cx, bytes))?;
                bytes = &bytes[written..];
            }
            stream.poll_flush(cx)
        })
        .await
    }

    /// Like [`ClientStream::try_write`], but registers the task to be woken if there is no room.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            match self.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.tcp.poll_write_ready(cx))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    /// For a TLS connection, sends the unsent bytes for up to [`FINISH_TIMEOUT`], and then `close_notify`.
    pub async fn finish(&self) {
        let Some(tls) = &self.tls else { return };
        let flush = async { while self.has_unsent() && self.ready(false, true).await.is_ok() {} };
        // A client that does not read in time does not get the rest.
        let _ = tokio::time::timeout(FINISH_TIMEOUT, flush).await;
        tls.borrow_mut().end(&mut Writer(&self.tcp));
    }

    /// Shuts down the write side and waits up to half a second for the client to close, discarding its input. Closing a
    /// socket with unread input would reset the connection and destroy the replies in transit.
    pub async fn linger(&self) {
        self.discard_input(LINGER_TIMEOUT, LINGER_TIMEOUT).await;
    }

    /// Like [`ClientStream::linger`], but waits for as long as the client keeps writing, up to a minute.
    pub(crate) async fn drain(&self) {
        self.discard_input(DRAIN_PAUSE, DRAIN_TIMEOUT).await;
    }

    /// Shuts down the write side, and discards input until the client closes, is silent for `pause`, or `timeout` is over.
    async fn discard_input(&self, pause: Duration, timeout: Duration) {
        if socket2::SockRef::from(&self.tcp).shutdown(Shutdown::Write).is_err() {
            return;
        }
        let is_closed = async {
            // An idle client does not notice the shutdown, but it has received everything after the pause.
            while let Ok(Ok(())) = tokio::time::timeout(pause, self.tcp.readable()).await {
                // Allocate only when there is input, since most clients are idle.
                match read_some(&self.tcp, &mut vec![0; DROP_BYTES]) {
                    Ok(0) => return,
                    Err(error) if is_fatal(&error) => return,
                    // Yield, or a client that sends as fast as we read would starve other tasks and the timeout.
                    _ => tokio::task::yield_now().await,
                }
            }
        };
        let _ = tokio::time::timeout(timeout, is_closed).await;
    }

    /// Whether TLS may hold input that the socket does not report.
    fn has_plain(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.borrow().has_plain())
    }
}

/// Writes to a socket without waiting.
pub(crate) struct Writer<'a>(pub(crate) &'a TcpStream);

impl io::Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
