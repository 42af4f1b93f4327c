//! Reports the server's state to systemd, as in `sd_notify(3)`.

use ringfort_net::system::spawn_thread;
use std::convert::Infallible;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};

/// Longest wait for room in systemd's socket.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two requests for more time.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);
/// Asks for a minute, so that a busy machine may miss a few of the intervals.
const EXTEND_TIMEOUT: &str = "EXTEND_TIMEOUT_USEC=60000000\n";

/// The path of systemd's socket, if that supervises the server. A leading `@` stands for the abstract namespace.
#[derive(Clone)]
pub(super) struct Systemd(pub(super) Option<String>);

/// Keeps the unit's timeout for its start or stop from running out, until it is dropped.
pub(super) struct Busy {
    _running: mpsc::Sender<Infallible>,
}

impl Systemd {
    pub(super) fn notify(&self, state: &str) {
        let Some(socket) = &self.0 else { return };
        let path = socket.strip_prefix('@').map_or_else(|| socket.to_owned(), |name| format!("\0{name}"));
        let send = || {
            let sender = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
            sender.set_write_timeout(Some(SEND_TIMEOUT))?;
            sender.send_to(state.as_bytes(), &SockAddr::unix(path)?)
        };
        if let Err(error) = send() {
            tracing::warn!(%error, socket, "cannot notify systemd");
        }
    }

    /// Covers a load or a save, whose time grows with the data. Returns `None` without systemd.
    pub(super) fn extend_timeout(&self) -> Option<Busy> {
        self.0.as_ref()?;
        self.notify(EXTEND_TIMEOUT);
        let (running, ended) = mpsc::channel();
        let systemd = self.clone();
        let extend = move || {
            while ended.recv_timeout(EXTEND_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                systemd.notify(EXTEND_TIMEOUT);
            }
        };
        let thread = spawn_thread("systemd", extend);
        thread.inspect_err(|error| tracing::warn!(%error, "cannot extend the timeout of systemd")).ok()?;
        Some(Busy { _running: running })
    }
}
