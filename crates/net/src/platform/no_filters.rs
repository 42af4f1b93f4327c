//! Stands in for socket filters on systems without them, where RINGFORT FAULT refuses every cut.

use core::net::SocketAddr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

/// Finds no socket, because none can be cut.
pub(crate) fn each_socket(_: impl FnMut(&OwnedFd, SocketAddr)) -> io::Result<()> {
    Ok(())
}

pub(crate) fn cut(_: &impl AsFd, is_cut: bool) -> io::Result<()> {
    if is_cut { Err(io::ErrorKind::Unsupported.into()) } else { Ok(()) }
}
