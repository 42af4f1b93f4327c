//! A link of the peer port: a TCP connection between two of Ringfort's processes, with TLS 1.3 if they have a peer secret.
//!
//! [`connect_within`] and [`accept`] open a link. It then has two ways to move bytes:
//!
//! - A task that may wait uses [`ClientStream::write_all`] and [`Link::read_frame`].
//! - A worker, which never waits for a socket, uses the methods of [`ClientStream`]. After a write it must check
//!   [`ClientStream::has_unsent`], because TLS may hold bytes that the socket has not accepted yet.
//!   `outgoing.rs` does that for the links that a worker opens, and reconnects them.
//!
//! `docs/internals/links.md` specifies the handshake, and says why it is safe.

mod handshake;
mod outgoing;
mod queue;
mod tls;

pub use handshake::{Incoming, accept, connect_within};
pub use outgoing::{LinkHandler, OutgoingLink};

use crate::peer::read_frame;
use crate::stream::{ClientSocket, ClientStream, Writer};
use crate::tls::TlsSession;
use core::cell::RefCell;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use ringfort_wire::{FRAME_BYTES_MAX, FrameKind};
use std::io;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;

/// An open link, registered with the runtime of its thread.
#[derive(Debug)]
pub struct Link(ClientStream);

/// An open link on its way to another thread.
#[derive(Debug)]
pub struct DetachedLink(ClientSocket);

impl DetachedLink {
    /// Registers the link with the calling thread's runtime.
    ///
    /// # Errors
    /// The socket cannot be registered.
    pub fn attach(self) -> io::Result<Link> {
        Ok(Link::new(TcpStream::from_std(self.0.tcp)?, self.0.tls.map(|tls| *tls)))
    }
}

impl Link {
    fn new(tcp: TcpStream, tls: Option<TlsSession>) -> Self {
        Self(ClientStream { tcp, tls: tls.map(|tls| Box::new(RefCell::new(tls))) })
    }

    /// Removes the link from its runtime, so that another thread can take it. No received or unsent byte is lost.
    ///
    /// # Errors
    /// The socket cannot be deregistered.
    pub fn detach(self) -> io::Result<DetachedLink> {
        let ClientStream { tcp, tls } = self.0;
        let tls = tls.map(|tls| Box::new(tls.into_inner()));
        Ok(DetachedLink(ClientSocket { tcp: tcp.into_std()?, tls }))
    }

    /// Reads one frame of a control or snapshot link, replacing the contents of `body` with its body. Returns its kind.
    ///
    /// # Errors
    /// The link ends, or the frame is invalid.
    pub async fn read_frame(&mut self, body: &mut Vec<u8>) -> io::Result<FrameKind> {
        read_frame(FRAME_BYTES_MAX, self, body).await
    }
}

impl core::ops::Deref for Link {
    type Target = ClientStream;

    fn deref(&self) -> &ClientStream {
        &self.0
    }
}

impl core::ops::DerefMut for Link {
    fn deref_mut(&mut self) -> &mut ClientStream {
        &mut self.0
    }
}

/// Reads into a buffer of any size. What does not fit stays in the link, for this reader or [`ClientStream::try_read`].
impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let ClientStream { tcp, tls } = &mut self.get_mut().0;
        let Some(tls) = tls else { return Pin::new(tcp).poll_read(cx, buffer) };
        loop {
            match tls.get_mut().take_plain(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
            ready!(poll_receive(cx, tcp, tls.get_mut()))?;
        }
    }
}

/// Waits for bytes on the socket, and passes them to TLS.
fn poll_receive(cx: &mut Context<'_>, tcp: &TcpStream, tls: &mut TlsSession) -> Poll<io::Result<()>> {
    loop {
        // This also spends the task's budget, so a peer that sends without pause cannot keep the thread.
        ready!(tcp.poll_read_ready(cx))?;
        match tls.receive(&mut Reader(tcp)) {
            Ok(()) => return Poll::Ready(Ok(())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => {
                // Send the TLS alert, if the socket has room.
                let _ = tls.flush(&mut Writer(tcp));
                return Poll::Ready(Err(error));
            }
        }
    }
}

/// Reads from a socket without waiting.
struct Reader<'a>(&'a TcpStream);

impl io::Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

#[cfg(test)]
mod tests;
