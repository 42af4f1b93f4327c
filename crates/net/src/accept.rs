//! Accepts the clients of one port.

use crate::stream::ClientSocket;
use crate::tls::{self, Tls};
use ringfort_wire::ClusterMap;
use ringfort_wire::settings::TCP_KEEPALIVE;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;

/// Pause after a failed accept, such as when file descriptors run out, so that the loop does not spin.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts clients, by TLS if there is a certificate, and passes them to `admit`.
pub async fn accept(
    listener: &TcpListener,
    tls: Option<&Tls>,
    admit: &impl Fn(ClientSocket, SocketAddr),
) -> Infallible {
    if let Some(tls) = tls {
        return tls::serve(listener, tls, admit).await;
    }
    loop {
        match listener.accept().await.and_then(|(stream, address)| Ok((stream.into_std()?, address))) {
            Ok((stream, address)) => admit(ClientSocket::plain(stream), address),
            Err(error) => {
                tracing::warn!(%error, "a client port cannot accept");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The setting `tcp-keepalive`, for a port whose clients no worker serves.
pub fn keepalive(map: &ClusterMap) -> Duration {
    Duration::from_secs(map.setting_integer(TCP_KEEPALIVE).unsigned_abs())
}
