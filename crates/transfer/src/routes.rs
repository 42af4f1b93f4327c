//! Which server gets the commands on each range of slots, and the connections to those servers. Redirections and failures
//! correct the routes, for the loader and for the comparison alike.

use ringfort_client::terminal::escape;
use ringfort_resp::parse_redirect;

/// The servers of equal ranges of slots: of partitions, or of single slots.
pub(crate) struct Routes {
    /// The known servers. Each keeps its index.
    pub(crate) addresses: Vec<String>,
    /// For each range, the index of the server to ask.
    pub(crate) owners: Vec<usize>,
    /// The server that has last taken the place of a failed one.
    substitute: usize,
}

/// The idle connections of one thread, each with the index of its server, the most recently used last.
pub(crate) struct Pool<C> {
    idle: Vec<(usize, C)>,
    len_max: usize,
}

impl Routes {
    pub(crate) fn new(addresses: Vec<String>, owners: Vec<usize>) -> Self {
        Self { addresses, owners, substitute: 0 }
    }

    /// Sends a range to the server at `address`, which may be a new one.
    pub(crate) fn redirect(&mut self, range: usize, address: String) {
        self.owners[range] = self.addresses.iter().position(|known| *known == address).unwrap_or_else(|| {
            self.addresses.push(address);
            self.addresses.len() - 1
        });
    }

    /// Sends those of `ranges` to another node that still go to `failed`. The others may have found their leader meanwhile.
    ///
    /// Any node knows the leaders, unless it is cut off. So the nodes take turns.
    pub(crate) fn avoid(&mut self, ranges: std::ops::Range<usize>, failed: usize) {
        let next = |server| (server + 1) % self.addresses.len();
        self.substitute = next(self.substitute);
        if self.substitute == failed {
            self.substitute = next(failed);
        }
        self.owners[ranges]
            .iter_mut()
            .filter(|owner| **owner == failed)
            .for_each(|owner| *owner = self.substitute);
    }

    /// Divides each range. The parts start with the server of the whole.
    pub(crate) fn split(&mut self, factor: usize) {
        self.owners = self.owners.iter().flat_map(|owner| vec![*owner; factor]).collect();
    }
}

impl<C> Pool<C> {
    pub(crate) fn new(len_max: usize) -> Self {
        Self { idle: Vec::new(), len_max }
    }

    /// Takes the connection to `server` out. It must not be put back after a failure, since replies may still be on their way.
    pub(crate) fn take(&mut self, server: usize) -> Option<C> {
        let at = self.idle.iter().position(|(other, _)| *other == server)?;
        Some(self.idle.remove(at).1)
    }

    /// Takes the connection that was used last.
    pub(crate) fn take_last(&mut self) -> Option<C> {
        self.idle.pop().map(|(_, connection)| connection)
    }

    /// Keeps a connection, and closes the least recently used one if the pool is full.
    pub(crate) fn put(&mut self, server: usize, connection: C) {
        if self.idle.len() == self.len_max {
            self.idle.remove(0);
        }
        self.idle.push((server, connection));
    }
}

/// The `HOST:PORT` to which an error reply redirects. An IPv6 address gets the brackets that MOVED may leave out.
pub(crate) fn redirection(error: &str) -> Option<String> {
    let address = escape(parse_redirect(error)?.1);
    Some(match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => address,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_whose_server_keeps_failing_is_tried_on_all_others() {
        let mut routes = Routes::new(["a", "b", "c"].map(str::to_owned).into(), vec![1, 2]);
        let tried = [(); 3].map(|()| {
            routes.redirect(0, "b".to_owned());
            routes.avoid(0..2, 1);
            routes.owners[0]
        });
        assert_eq!(tried, [2, 0, 2]);
        assert_eq!(routes.owners[1], 2);
    }

    #[test]
    fn a_full_pool_closes_the_connection_that_was_idle_for_longest() {
        let mut pool = Pool::new(2);
        (0..3).for_each(|server| pool.put(server, server));
        assert_eq!([0, 1, 2, 2].map(|server| pool.take(server)), [None, Some(1), Some(2), None]);
    }
}
