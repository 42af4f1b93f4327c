//! A file in place of the name servers, so that tests need neither root nor a network. Debug builds only.
//!
//! The file is read at every lookup. Each line is a name and its IP addresses, or a name and the word `silent`.
//! The lookup of a silent name blocks until its line changes, and that of a name without a line fails.

use ringfort_resolver::{Resolver, set_resolver};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// How often the line of a silent name is read again.
const POLL: Duration = Duration::from_millis(20);

/// Makes this process look names up in the file, if the environment names one.
pub fn install() {
    if let Some(path) = std::env::var_os(super::HOSTS) {
        set_resolver(Resolver::new(move |host| look_up(Path::new(&path), host)));
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "another process changes the file: there is nothing to wait on"
)]
fn look_up(path: &Path, host: &str) -> io::Result<Vec<SocketAddr>> {
    loop {
        let text = std::fs::read_to_string(path)?;
        match text.lines().find_map(|line| line.strip_prefix(host)?.strip_prefix(' ')) {
            None => return Err(io::Error::other("no such name")),
            Some("silent") => std::thread::sleep(POLL),
            Some(ips) => {
                let address = |ip: &str| Ok(SocketAddr::new(ip.parse().map_err(io::Error::other)?, 0));
                return ips.split(' ').map(address).collect();
            }
        }
    }
}
