//! Linux's socket filters, with which RINGFORT FAULT CUT drops packets.

use core::net::SocketAddr;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
use socket2::{SockFilter, SockRef};
use std::io;
use std::os::fd::{AsFd, OwnedFd};

/// Calls `act` with every connected socket of this process and the address of its other end.
pub(crate) fn each_socket(mut act: impl FnMut(&OwnedFd, SocketAddr)) -> io::Result<()> {
    let me = pidfd_open(getpid(), PidfdFlags::empty())?;
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let Some(number) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // The descriptor may be closed by now, or may not be a socket.
        let Ok(file) = pidfd_getfd(&me, number, PidfdGetfdFlags::empty()) else { continue };
        let address = SockRef::from(&file).peer_addr().ok().and_then(|address| address.as_socket());
        if let Some(address) = address {
            act(&file, address);
        }
    }
    Ok(())
}

/// Attaches or removes a filter that makes the kernel drop every packet arriving at a socket.
pub(crate) fn cut(socket: &impl AsFd, is_cut: bool) -> io::Result<()> {
    /// `BPF_RET | BPF_K` of 0 bytes.
    const NOTHING: SockFilter = SockFilter::new(0x06, 0, 0, 0);
    let socket = SockRef::from(socket);
    if is_cut {
        return socket.attach_filter(&[NOTHING]);
    }
    match socket.detach_filter() {
        // The socket had no filter.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
