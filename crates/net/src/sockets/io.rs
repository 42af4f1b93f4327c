//! Whether the workers of this process use io_uring.

use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_uring::Uring;
use std::sync::Once;

static IS_EPOLL: AtomicBool = AtomicBool::new(false);

/// How clients' sockets are read and written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Io {
    /// In batches with io_uring, if the system allows it.
    #[default]
    Uring,
    /// With one system call per socket.
    Epoll,
}

impl Io {
    /// The name used in the config file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Uring => "io_uring",
            Self::Epoll => "epoll",
        }
    }

    /// Selects this mode for all workers that the process starts from now on.
    pub fn choose(self) {
        IS_EPOLL.store(self == Self::Epoll, Relaxed);
    }

    /// The selected mode, or epoll once the system has refused io_uring to a worker.
    pub fn in_use() -> Self {
        if IS_EPOLL.load(Relaxed) { Self::Epoll } else { Self::Uring }
    }
}

/// An io_uring for the calling thread, if one is wanted and allowed.
pub(super) fn open() -> Option<Uring> {
    static SAID: Once = Once::new();
    let io = Io::in_use();
    match (io == Io::Uring).then(crate::platform::new_uring).transpose() {
        Ok(uring) => {
            SAID.call_once(|| tracing::info!("serving clients with {}", io.as_str()));
            uring
        }
        Err(error) => {
            SAID.call_once(|| {});
            fall_back(&error);
            None
        }
    }
}

/// Records that the system refuses io_uring. That is common in containers, so it is not logged as a warning.
pub(super) fn fall_back(error: &std::io::Error) {
    if !IS_EPOLL.swap(true, Relaxed) {
        tracing::info!(%error, "serving clients with epoll: the system does not allow io_uring");
    }
}
