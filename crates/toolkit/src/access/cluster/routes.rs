//! Which server a tool asks for each range of slots. Redirections and failures correct that.

use ringfort_client::terminal::escape;
use ringfort_resp::parse_redirect;

/// The servers of equal ranges of slots: of partitions, or of single slots.
pub struct Routes {
    /// The known servers. Each keeps its index.
    pub addresses: Vec<String>,
    /// For each range, the index of the server to ask.
    pub owners: Vec<usize>,
}

impl Routes {
    /// Sends a range to the server at `address`, which may be a new one.
    pub fn redirect(&mut self, range: usize, address: String) {
        self.owners[range] = self.addresses.iter().position(|known| *known == address).unwrap_or_else(|| {
            self.addresses.push(address);
            self.addresses.len() - 1
        });
    }

    /// Sends those of `ranges` to `next` that still go to `failed`. The others may have found their leader meanwhile.
    pub fn avoid(&mut self, ranges: std::ops::Range<usize>, failed: usize, next: usize) {
        self.owners[ranges].iter_mut().filter(|owner| **owner == failed).for_each(|owner| *owner = next);
    }

    /// Divides each range. The parts start with the server of the whole.
    pub fn split(&mut self, factor: usize) {
        self.owners = self.owners.iter().flat_map(|owner| vec![*owner; factor]).collect();
    }
}

/// The `HOST:PORT` to which an error reply redirects. An IPv6 address gets the brackets that MOVED may leave out.
pub fn redirection(error: &str) -> Option<String> {
    let address = escape(parse_redirect(error)?.1);
    Some(match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => address,
    })
}
