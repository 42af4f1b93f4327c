//! TLS for clients: certificate files, handshakes, encrypted connections.
//!
//! ```text
//!  files --load, reload--> Tls --current--> serve: accepts, shakes hands --ClientSocket--> a worker
//! ```
//!
//! Handshakes run on their own thread, so that their cryptography does not delay a worker. A worker gets a connection
//! that is ready for its first command, and the cores never see encrypted bytes.

mod accept;
mod files;
mod pem;
mod session;

pub(crate) use accept::HANDSHAKE_RECORD;
pub use accept::serve;
pub use files::{AuthClients, Tls, TlsError, TlsFile, TlsFiles, write_metrics};
pub(crate) use session::TlsSession;

#[cfg(test)]
mod tests;
