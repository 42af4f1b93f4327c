//! Accepts the connections of readers, until the process gets a signal.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use ringfort_net::accept;
use ringfort_net::stream::{ClientSocket, ClientStream, KEEPALIVE};
use ringfort_net::tls::{self, Tls};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;

use super::connection;
use super::shared::Shared;

/// Most connections, of readers and others.
const CONNECTIONS_MAX: usize = 128;
/// Most threads that wait for a node or a cut-over on behalf of connections.
const WAITING_THREADS_MAX: usize = 32;

pub(super) fn run(
    shared: &Arc<Shared>,
    listener: std::net::TcpListener,
    tls: Option<&Tls>,
) -> anyhow::Result<()> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(WAITING_THREADS_MAX).enable_all().build()?;
    listener.set_nonblocking(true)?;
    let served = LocalSet::new().block_on(&runtime, async {
        let listener = TcpListener::from_std(listener)?;
        let (mut terminate, mut interrupt) =
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let (address, server) = (shared.setup.address, shared.setup.dialect.name());
        tracing::info!(%address, %server, tls = tls.is_some(), "serving the cluster");
        tokio::select! {
            never = accept(shared, &listener, tls) => match never {},
            _ = terminate.recv() => anyhow::Ok(()),
            _ = interrupt.recv() => Ok(()),
        }
    });
    runtime.shutdown_background();
    served
}

async fn accept(shared: &Arc<Shared>, listener: &TcpListener, tls: Option<&Tls>) -> Infallible {
    // Each connection holds a clone.
    let open = Rc::new(Arc::clone(shared));
    let admit = |socket: ClientSocket, peer: SocketAddr| {
        if Rc::strong_count(&open) > CONNECTIONS_MAX {
            socket.turn_away(b"-ERR max number of clients reached\r\n");
        } else if let Ok(stream) = ClientStream::new(socket, KEEPALIVE) {
            let shared = Rc::clone(&open);
            tokio::task::spawn_local(async move { connection::serve(&shared, &stream, peer).await });
        }
    };
    if let Some(tls) = tls {
        return tokio::select! {
            never = tls::serve(listener, tls, admit) => never,
            never = tls.reload_on_change() => never,
        };
    }
    accept::accept(listener, None, &admit).await
}
