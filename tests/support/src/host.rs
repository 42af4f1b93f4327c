//! Loopback addresses that no other test uses.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU8, Ordering};

/// Returns a loopback address for this call alone.
///
/// On 127.0.0.1, another test or an outgoing connection can take a port as soon as it is free. On this address a port
/// stays free before its server binds it, and after that server has ended.
pub fn own_host() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 1 + high % 250, low, NEXT.fetch_add(1, Ordering::Relaxed))
}
