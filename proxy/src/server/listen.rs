//! A proxy's listening sockets.

use super::ServerError;
use core::net::SocketAddr;
use core::task::Poll;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::TcpListener;

/// Listens on `first` and on `more`. Also returns the address that `first` was bound to.
pub(super) fn listen(
    first: SocketAddr,
    more: &[SocketAddr],
) -> Result<(Vec<TcpListener>, SocketAddr), ServerError> {
    let all = [&[first], more].concat();
    let open =
        |&addr: &SocketAddr| listen_among(addr, &all).map_err(|source| ServerError::Listen { addr, source });
    let listeners = all.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let addr = listeners[0].local_addr().map_err(|source| ServerError::Listen { addr: first, source })?;
    Ok((listeners, addr))
}

/// Opens a non-blocking listener on `addr`, which is one of `all`. An IPv6 listener accepts only IPv6 if `all` has an
/// IPv4 address with the same port, because the two would otherwise conflict.
///
/// # Errors
/// The address is taken, or not this machine's.
pub fn listen_among(addr: SocketAddr, all: &[SocketAddr]) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    if addr.is_ipv6() && all.iter().any(|other| other.is_ipv4() && other.port() == addr.port()) {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    ringfort_net::stream::widen_backlog(&socket)?;
    Ok(socket.into())
}

/// Serves all listeners concurrently until one of the `serve` futures ends. Dropping this future frees their ports.
pub(super) async fn serve_each<F: Future>(
    listeners: Vec<TcpListener>,
    serve: impl Fn(tokio::net::TcpListener) -> F,
) {
    let mut services = Vec::new();
    for listener in listeners {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => services.push(Box::pin(serve(listener))),
            Err(error) => return tracing::error!(%error, "cannot use a listener"),
        }
    }
    core::future::poll_fn(|context| {
        // A busy listener may use up the task's budget, so rotate which one is polled first.
        let first = services.len().min(1);
        services.rotate_left(first);
        let mut polls = services.iter_mut().map(|service| service.as_mut().poll(context).map(drop));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await;
}
