//! What this crate does differently on Linux, each beside its portable form (`docs/internals/platforms.md`).

pub(crate) mod boot_time;
#[cfg_attr(not(target_os = "linux"), path = "platform/no_filters.rs")]
mod filters;
mod memory;
pub(crate) mod tcp;

use core::net::SocketAddr;
use core::time::Duration;
use ringfort_resp::is_portable;
use ringfort_uring::Uring;
use std::io::{self, ErrorKind};
use std::process::Command;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

pub(crate) use filters::{cut, each_socket};
pub(crate) use memory::{anonymous_bytes, machine_memory, memory_scope};

/// Time between two probes of a peer's machine.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time that a probe may take. TCP repeats a lost SYN after one second.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether this process can drop the packets of a socket. Some kernels let only a privileged process filter TCP sockets.
pub fn can_cut() -> bool {
    !is_portable() && tokio::net::TcpSocket::new_v4().and_then(|socket| cut(&socket, true)).is_ok()
}

/// Creates an io_uring, if the system has and allows that.
pub(crate) fn new_uring() -> io::Result<Uring> {
    if is_portable() { Err(ErrorKind::Unsupported.into()) } else { Uring::new() }
}

/// Makes Linux close a connection whose sent bytes stay unacknowledged for `limit`. On other systems, an outgoing link
/// probes its peer instead.
///
/// # Errors
/// The socket is no longer usable.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the option"))]
pub fn limit_unacknowledged(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        socket2::SockRef::from(stream).set_tcp_user_timeout(Some(limit))?;
    }
    Ok(())
}

/// The portable form of [`limit_unacknowledged`]: returns once the machine at the other end of `stream` no longer
/// answers. Keepalive would not notice that, because it rests while sent bytes are unacknowledged.
pub(crate) async fn peer_unreachable(stream: &TcpStream) -> io::Error {
    if is_portable()
        && let Ok(peer) = stream.peer_addr()
        && !peer.ip().is_loopback()
    {
        loop {
            sleep(PROBE_INTERVAL).await;
            if let Err(error) = probe(peer, PROBE_TIMEOUT).await {
                return error;
            }
        }
    }
    core::future::pending().await
}

/// Opens and closes a connection. The peer's kernel answers that, so a busy process does not count as unreachable.
async fn probe(peer: SocketAddr, limit: Duration) -> io::Result<()> {
    use ErrorKind::{HostUnreachable, NetworkDown, NetworkUnreachable, TimedOut};
    match timeout(limit, TcpStream::connect(peer)).await? {
        Err(error)
            if matches!(error.kind(), HostUnreachable | NetworkDown | NetworkUnreachable | TimedOut) =>
        {
            Err(error)
        }
        // A refusal is an answer, and a lack of descriptors says nothing about the peer.
        _ => Ok(()),
    }
}

/// Returns a value of the kernel; `None` if it has none of that name. This starts a process, so call it rarely.
pub fn sysctl(name: &str) -> Option<String> {
    let output = Command::new("/usr/sbin/sysctl").args(["-n", name]).output().ok()?;
    let value = str::from_utf8(&output.stdout).ok()?.trim();
    (output.status.success() && !value.is_empty()).then(|| value.to_owned())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_probe_fails_only_without_an_answer() {
        let long = Duration::from_secs(60);
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        probe(address, long).await.expect("a refusal is an answer");
        let listener = socket.listen(8).unwrap();
        probe(address, long).await.expect("the process need not accept");
        if !ringfort_testing::require("the right to filter sockets", can_cut()) {
            return;
        }
        cut(&listener, true).unwrap();
        assert_eq!(probe(address, Duration::from_millis(20)).await.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}

/// A text that changes with each boot of the machine. `None` if the system hides it, as some containers do.
pub fn boot_id() -> Option<String> {
    if is_portable() {
        return sysctl(if cfg!(target_os = "linux") {
            "kernel.random.boot_id"
        } else {
            "kern.bootsessionuuid"
        });
    }
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned()).filter(|id| !id.is_empty())
}
