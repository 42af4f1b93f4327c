//! Reaches a `HOST:PORT` although name servers are slow or some of the host's addresses are dead.
//!
//! Nodes, proxies, tools and the load generator look every name up through the one [`resolver()`] of their process, and
//! connect with [`Resolver::connect`].

mod connect;
mod name;
mod resolver;

pub use connect::next_finished;
pub use name::SLOW_LOOKUP;
pub use resolver::{LOOKUP_WAIT_MAX, LookupProblem, Resolver};

use std::net::ToSocketAddrs as _;
use std::sync::OnceLock;

static RESOLVER: OnceLock<Resolver> = OnceLock::new();

/// The resolver of this process. It asks the operating system, unless [`set_resolver`] was called first.
pub fn resolver() -> &'static Resolver {
    RESOLVER.get_or_init(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())))
}

/// Replaces the operating system's lookups, for tests. It has no effect after the first call of [`resolver()`].
pub fn set_resolver(resolver: Resolver) {
    RESOLVER.get_or_init(|| resolver);
}
