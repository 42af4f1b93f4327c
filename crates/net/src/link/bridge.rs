//! Presents an encrypted link as a bare socket, for the functions that return one.
//!
//! The caller gets one end of a loopback connection, and a thread copies between the other end and the link. A task
//! would not do: a socket also works while its runtime is idle, or after it has been taken out of that runtime.

use super::Link;
use crate::stream::ClientStream;
use crate::system::runtime;
use core::convert::Infallible;
use core::future::{pending, poll_fn};
use core::net::Ipv4Addr;
use std::io;
use std::net::Shutdown;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// Most bytes that are copied at a time in each direction.
const BUFFER_BYTES: usize = 2 * ClientStream::READ_BYTES_MIN;

impl Link {
    /// Returns a socket that carries the link's frames in plaintext. For a link without TLS, that is its own.
    pub(crate) async fn into_socket(self) -> io::Result<TcpStream> {
        if !self.is_tls() {
            return Ok(self.0.tcp);
        }
        let (outer, inner) = socket_pair(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?).await?;
        let link = self.detach()?;
        let inner = inner.into_std()?;
        std::thread::Builder::new().name("link-bridge".to_owned()).spawn(move || {
            let copy = async { copy(&link.attach()?, TcpStream::from_std(inner)?).await };
            if let Err(error) = runtime().and_then(|runtime| runtime.block_on(copy)) {
                tracing::debug!(%error, "a bridged link is lost");
            }
        })?;
        Ok(outer)
    }
}

/// Connects to `listener`, and returns both ends of that connection.
pub(super) async fn socket_pair(listener: TcpListener) -> io::Result<(TcpStream, TcpStream)> {
    let outer = TcpStream::connect(listener.local_addr()?).await?;
    loop {
        let (inner, from) = listener.accept().await?;
        // Any process of this machine can connect too, and must not get a link that has proved the secret.
        if from == outer.local_addr()? {
            outer.set_nodelay(true)?;
            inner.set_nodelay(true)?;
            return Ok((outer, inner));
        }
    }
}

/// Copies in both directions until the node closes the link, or its bytes cannot be delivered.
async fn copy(link: &Link, mut socket: TcpStream) -> io::Result<()> {
    let (mut reader, writer) = socket.split();
    let send = async {
        // However the sending ends, the node's last frames must still be delivered.
        let _ = copy_to_link(&mut reader, link).await;
        let _ = socket2::SockRef::from(link.tcp()).shutdown(Shutdown::Write);
        // A caller that is stuck in a write would never read those frames.
        let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
        pending::<Infallible>().await
    };
    tokio::select! {
        result = copy_from_link(link, writer) => result,
        never = send => match never {},
    }
}

async fn copy_to_link(socket: &mut ReadHalf<'_>, link: &Link) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = socket.read(&mut buffer).await? {
        let mut bytes = &buffer[..count];
        poll_fn(|cx| link.poll_write_all(cx, &mut bytes)).await?;
    }
    Ok(())
}

async fn copy_from_link(link: &Link, mut socket: WriteHalf<'_>) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = poll_fn(|cx| link.poll_read(cx, &mut buffer)).await? {
        socket.write_all(&buffer[..count]).await?;
    }
    Ok(())
}
