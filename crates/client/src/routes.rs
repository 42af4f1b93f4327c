//! Which server gets the commands on each range of slots, and the connections to those servers.
//!
//! CLUSTER SLOTS or the cluster map fills a [`RouteTable`], and redirections and failures correct it. Nothing here does I/O,
//! so the blocking tools and the load generator use it alike.

use std::ops::{Range, RangeInclusive};

use ringfort_resp::parse_redirect;
use ringfort_resp::reply::Value;
use ringfort_ring::SLOTS;

use crate::terminal::escape;

/// The servers of equal ranges of slots: of partitions, or of single slots.
#[derive(Debug, Clone, Default)]
pub struct RouteTable {
    addresses: Vec<String>,
    /// For each range, the index of its server; `None` if it has none.
    owners: Vec<Option<u16>>,
    /// The server that has last taken the place of a failed one.
    substitute: usize,
}

/// The idle connections of one thread, each with its server's address, the most recently used last.
pub struct Pool<C> {
    idle: Vec<(String, C)>,
    len_max: usize,
}

impl RouteTable {
    /// `owners` has for each range an index into `addresses`.
    pub fn new(addresses: Vec<String>, owners: impl Iterator<Item = Option<usize>>) -> Self {
        let owners = owners.map(|owner| owner?.try_into().ok()).collect();
        Self { addresses, owners, substitute: 0 }
    }

    /// The known servers. Each keeps its index.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The index of a range's server, if it has one.
    #[inline]
    pub fn owner(&self, range: usize) -> Option<usize> {
        self.owners.get(range)?.map(usize::from)
    }

    /// The index of the server to ask. Any node can say what is wrong with a range that has no server.
    #[inline]
    pub fn server(&self, range: usize) -> usize {
        self.owner(range).unwrap_or(0)
    }

    /// The first range of a server, if it has any.
    pub fn first_range_of(&self, server: usize) -> Option<usize> {
        self.owners.iter().position(|owner| owner.map(usize::from) == Some(server))
    }

    /// Sends `ranges` to the server at `address`, which may be a new one. Returns `false` if there are no such ranges.
    pub fn redirect(&mut self, ranges: Range<usize>, address: &str) -> bool {
        if self.owners.get(ranges.clone()).is_none() {
            return false;
        }
        let Some(index) = self.index(address) else { return false };
        self.owners[ranges].fill(Some(index));
        true
    }

    /// Takes the ranges of a newer table.
    pub fn update(&mut self, newer: &Self) {
        let indexes: Vec<_> = newer.addresses.iter().map(|address| self.index(address)).collect();
        self.owners = newer.owners.iter().map(|owner| indexes[usize::from((*owner)?)]).collect();
    }

    /// Sends those of `ranges` to another node that still go to `failed`. The others may have found their leader meanwhile.
    ///
    /// Any node knows the leaders, unless it is cut off. So the nodes take turns.
    pub fn avoid(&mut self, ranges: Range<usize>, failed: usize) {
        let next = |server| (server + 1) % self.addresses.len();
        self.substitute = next(self.substitute);
        if self.substitute == failed {
            self.substitute = next(failed);
        }
        for range in ranges {
            if self.server(range) == failed {
                self.owners[range] = self.substitute.try_into().ok();
            }
        }
    }

    /// Divides each range. The parts start with the server of the whole.
    pub fn split(&mut self, factor: usize) {
        self.owners = self.owners.iter().flat_map(|owner| vec![*owner; factor]).collect();
    }

    fn index(&mut self, address: &str) -> Option<u16> {
        let index = self.addresses.iter().position(|known| known == address).unwrap_or_else(|| {
            self.addresses.push(address.to_owned());
            self.addresses.len() - 1
        });
        index.try_into().ok()
    }
}

impl<C> Pool<C> {
    /// Creates a pool that keeps at most `len_max` connections.
    pub fn new(len_max: usize) -> Self {
        Self { idle: Vec::new(), len_max }
    }

    /// Takes the connection to `address` out. It must not be put back after a failure, since replies may still be on their way.
    pub fn take(&mut self, address: &str) -> Option<C> {
        let at = self.idle.iter().position(|(other, _)| other == address)?;
        Some(self.idle.remove(at).1)
    }

    /// Takes the connection that was used last.
    pub fn take_last(&mut self) -> Option<C> {
        self.idle.pop().map(|(_, connection)| connection)
    }

    /// Lends the connection to `address`, for a caller that gives up at the first failure.
    pub fn get_mut(&mut self, address: &str) -> Option<&mut C> {
        self.idle.iter_mut().find(|(other, _)| other == address).map(|(_, connection)| connection)
    }

    /// Keeps a connection, and closes the least recently used one if the pool is full.
    pub fn put(&mut self, address: &str, connection: C) {
        if self.idle.len() == self.len_max {
            self.idle.remove(0);
        }
        self.idle.push((address.to_owned(), connection));
    }
}

/// The `HOST:PORT` to which an error reply redirects.
pub fn redirection(error: &str) -> Option<String> {
    let (host, port) = parse_redirect(error)?.1.rsplit_once(':')?;
    Some(address(host, port))
}

/// Parses a reply to CLUSTER SLOTS into ranges of slots, each with its primary's address. `asked` is the `HOST:PORT` that has
/// replied.
pub fn parse_cluster_slots(reply: &Value, asked: &str) -> Option<Vec<(RangeInclusive<u16>, String)>> {
    let slot = |number: &Value| u16::try_from(number.as_integer()?).ok().filter(|slot| *slot < SLOTS);
    let parse_row = |row: &Value| {
        let [first, last, primary, ..] = row.elements()? else { return None };
        let [host, port, ..] = primary.elements()? else { return None };
        let host = match str::from_utf8(host.as_bytes().unwrap_or_default()).ok()? {
            // A node that does not know its own host means the one by which it was reached.
            "" => asked.rsplit_once(':')?.0,
            host => host,
        };
        let slots = Some(slot(first)?..=slot(last)?).filter(|slots| !slots.is_empty())?;
        Some((slots, address(host, &port.as_integer()?.to_string())))
    };
    reply.elements()?.iter().map(parse_row).collect()
}

/// Joins a host and a port, fit for printing. An IPv6 address gets the brackets that Redis leaves out.
fn address(host: &str, port: &str) -> String {
    let lacks_brackets = host.contains(':') && !host.starts_with('[');
    escape(&if lacks_brackets { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_whose_server_keeps_failing_is_tried_on_all_others() {
        let mut routes =
            RouteTable::new(["a", "b", "c"].map(str::to_owned).into(), [1, 2].map(Some).into_iter());
        let tried = [(); 3].map(|()| {
            routes.redirect(0..1, "b");
            routes.avoid(0..2, 1);
            routes.server(0)
        });
        assert_eq!(tried, [2, 0, 2]);
        assert_eq!(routes.server(1), 2);
    }

    #[test]
    fn both_kinds_of_reply_give_a_server_the_same_address() {
        let (reply, _) = ringfort_resp::reply::parse(b"*1\r\n*3\r\n:0\r\n:9\r\n*2\r\n$3\r\n::1\r\n:7\r\n")
            .unwrap()
            .unwrap();
        assert_eq!(parse_cluster_slots(&reply, "h:1"), Some(vec![(0..=9, "[::1]:7".to_owned())]));
        for error in ["MOVED 3 ::1:7", "ASK 3 [::1]:7"] {
            assert_eq!(redirection(error).as_deref(), Some("[::1]:7"));
        }
    }

    #[test]
    fn a_full_pool_closes_the_connection_that_was_idle_for_longest() {
        let mut pool = Pool::new(2);
        (0..3).for_each(|server| pool.put(&server.to_string(), server));
        assert_eq!(["0", "1", "2", "2"].map(|server| pool.take(server)), [None, Some(1), Some(2), None]);
    }
}
