//! What every [link](mod@crate::link) of the peer port needs: socket options, checks of the node's answer, and reading single frames.

use core::time::Duration;
use ringfort_resp::level;
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Channel, HelloAck};
use ringfort_wire::secret::{NONCE_BYTES, Nonce};
use ringfort_wire::{FrameKind, frame};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;

/// How long a link may be silent before TCP keepalive probes start.
const LINK_KEEPALIVE: Duration = Duration::from_secs(15);
/// The interval between keepalive probes.
const LINK_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const LINK_KEEPALIVE_RETRIES: u32 = 3;

/// Checks that the other end of a link supports the cluster's feature level.
///
/// # Errors
/// The node is too old to take part. The error counts as a refusal.
pub fn expect_level(ack: &HelloAck, level: u16) -> io::Result<()> {
    if level <= ack.feature_level {
        return Ok(());
    }
    let why = level::too_old(&format!("node {}", ack.node), ack.feature_level, level);
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}

/// Checks that the intended node has answered, since its address may have been given to another.
///
/// # Errors
/// Another node has answered.
pub fn expect_node(ack: &HelloAck, node: &NodeId) -> io::Result<()> {
    if ack.node == node.0 {
        Ok(())
    } else {
        Err(invalid(format!("node {} answers in place of {node}", ack.node)))
    }
}

/// Sets `TCP_NODELAY`, short timers and keepalive, as both ends of a link do. Without keepalive, a node would keep the links of
/// machines that have lost power forever.
///
/// # Errors
/// The socket is no longer usable.
pub fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    crate::platform::tcp::shorten_timers(stream);
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(LINK_KEEPALIVE)
        .with_interval(LINK_KEEPALIVE_INTERVAL)
        .with_retries(LINK_KEEPALIVE_RETRIES);
    socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

/// Whether a link was refused, rather than not answered.
pub fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// An unpredictable nonce for one handshake.
///
/// # Errors
/// The system gives no random bytes.
pub fn nonce() -> io::Result<Nonce> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

/// Reads one frame of a handshake, a control link or a snapshot link, and returns its kind. Replaces the contents of `body`
/// with its body.
///
/// # Errors
/// The stream ends, or the frame is invalid or has more than `max` bytes.
pub async fn read_frame(
    max: usize,
    stream: &mut (impl AsyncRead + Unpin),
    body: &mut Vec<u8>,
) -> io::Result<FrameKind> {
    let mut head = [0; frame::FRAME_HEADER_BYTES];
    stream.read_exact(&mut head).await?;
    let len = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
    if !(1..=max).contains(&len) {
        return Err(invalid(format!("frame of {len} bytes is out of range")));
    }
    let kind = FrameKind::decode(head[4], Channel::Control).map_err(invalid)?;
    body.clear();
    // Grow the buffer as bytes arrive, so that a false length cannot allocate memory.
    stream.take(len as u64 - 1).read_to_end(body).await?;
    if body.len() != len - 1 {
        return Err(invalid("the stream ends within a frame"));
    }
    Ok(kind)
}

/// The error for a peer that sent something unexpected.
pub fn invalid(error: impl Into<Box<dyn core::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
