//! The client-side slot map for `--cluster`: which node serves which slot.

use std::io;
use std::time::Duration;

use ringfort_client::Endpoint;
use ringfort_client::routes::{RouteTable, parse_cluster_slots, redirection};
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use ringfort_resp::parse_moved;
use ringfort_resp::reply::Value;
use ringfort_ring::ImpliedTags;
use ringfort_ring::slot::{SLOTS, Slot};
use tokio::time::Instant;

use crate::conn::{Boxed, Conn};

/// Timeout of one connection attempt or request while fetching the slot map.
const FETCH_MAX: Duration = Duration::from_secs(1);

/// A cached map from slots to node addresses, which `MOVED` replies update.
#[derive(Debug, Clone, Default)]
pub struct Routes {
    /// The node of each slot.
    pub(crate) table: RouteTable,
    /// The rule of a Ringfort cluster for the slots of keys, which spares a redirection for each implied tag.
    tags: ImpliedTags,
}

impl Routes {
    /// Asks the servers in turn for `CLUSTER SLOTS`. For a Ringfort proxy, it asks the nodes behind the proxy
    /// instead.
    ///
    /// # Errors
    /// No address returned a slot map. The error is that of the last one.
    pub async fn fetch(servers: impl IntoIterator<Item = impl Into<Endpoint>>) -> io::Result<Self> {
        let servers: Vec<Endpoint> = servers.into_iter().map(Into::into).collect();
        (Box::pin(Self::fetch_from_any(servers)) as Boxed<'_, _>).await
    }

    async fn fetch_from_any(servers: Vec<Endpoint>) -> io::Result<Self> {
        let mut last = io::Error::other("no address to ask");
        for endpoint in servers {
            match Self::fetch_from(&endpoint).await {
                Ok(routes) => {
                    look_up(routes.addresses()).await;
                    return Ok(routes);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn fetch_from(endpoint: &Endpoint) -> io::Result<Self> {
        let address = &endpoint.address;
        let mut conn = Conn::connect(endpoint.clone(), FETCH_MAX).await?;
        let mut routes = Self::query_slots(&mut conn, address).await?;
        // A proxy presents itself as a cluster of one node, so check whether there are nodes behind it.
        if routes.as_ref().is_none_or(|routes| routes.addresses().len() == 1)
            && let Some(nodes) = nodes_behind(&mut conn).await
        {
            routes = None;
            nodes.iter().for_each(|node| resolver().prefetch(node));
            for node in nodes {
                let Ok(mut conn) = Conn::connect(endpoint.at(&node), FETCH_MAX).await else { continue };
                if let Ok(Some(routes)) = Self::query_slots(&mut conn, &node).await {
                    return Ok(routes);
                }
            }
        }
        routes.ok_or_else(|| io::Error::other(format!("{address} is not a cluster node")))
    }

    async fn query_slots(conn: &mut Conn, address: &str) -> io::Result<Option<Self>> {
        let slots = call(conn, &["CLUSTER", "SLOTS"]).await?;
        let Some(routes) = Self::from_slots(&slots, address) else { return Ok(None) };
        // Any other server answers with an error, and has no implied tags.
        let tags = implied_tags(&call(conn, &["RINGFORT", "MAP"]).await?);
        Ok(Some(Self { tags: tags.unwrap_or_default(), ..routes }))
    }

    /// Parses the reply of `address` to `CLUSTER SLOTS`.
    fn from_slots(reply: &Value, address: &str) -> Option<Self> {
        let mut table = RouteTable::new(Vec::new(), (0..SLOTS).map(|_| None));
        for (slots, node) in parse_cluster_slots(reply, address)? {
            table.redirect(usize::from(*slots.start())..usize::from(*slots.end()) + 1, &node);
        }
        (!table.addresses().is_empty()).then_some(Self { table, ..Self::default() })
    }

    /// Updates the map from the text of a `MOVED SLOT HOST:PORT` error, or of the `ASK` for an implied tag.
    /// Returns `false` for any other text.
    pub fn learn(&mut self, text: &[u8]) -> bool {
        let text = str::from_utf8(text).unwrap_or_default();
        let Some(address) = redirection(text) else { return false };
        let mut redirect =
            |first: u16, len: u16| self.table.redirect(first.into()..(first + len).into(), &address);
        match parse_moved(text) {
            Some((SLOTS.., _)) => false,
            Some((slot, _)) if self.tags.is_sharded() => redirect(slot, 1),
            // An unsharded cluster has one leader for all slots.
            Some(_) => redirect(0, SLOTS),
            // ASK does not name the prefix, and a run seldom uses two.
            None => !self.tags.is_empty() && self.tags.iter().all(|(_, slot)| redirect(slot.0, 1)),
        }
    }

    /// The address of the node that serves `key`, if any does.
    pub fn of_key(&self, key: &[u8]) -> Option<&str> {
        self.address(self.slot_of(key))
    }

    pub(crate) fn slot_of(&self, key: &[u8]) -> Slot {
        self.tags.slot_of(key)
    }

    /// The address of the node that serves `slot`, if any does.
    pub fn address(&self, slot: Slot) -> Option<&str> {
        Some(&self.addresses()[self.table.owner(slot.0.into())?])
    }

    /// The addresses of all nodes in the map, in order of first appearance.
    pub fn addresses(&self) -> &[String] {
        self.table.addresses()
    }
}

/// Waits for the first lookup of each name, so that a slow name server does not show up as latency of the first requests.
async fn look_up(addresses: &[String]) {
    addresses.iter().for_each(|address| resolver().prefetch(address));
    for address in addresses {
        // A failure is reported by the connection that needs the name.
        let _ = resolver().resolve(address, LOOKUP_WAIT_MAX).await;
    }
}

/// The nodes' addresses, if the other end is a proxy of Ringfort.
async fn nodes_behind(conn: &mut Conn) -> Option<Vec<String>> {
    let info = call(conn, &["INFO", "server"]).await.ok()?;
    if !String::from_utf8_lossy(info.as_bytes()?).contains("ringfort_role:proxy") {
        return None;
    }
    let map = call(conn, &["RINGFORT", "MAP"]).await.ok()?;
    let map: serde_json::Value = serde_json::from_slice(map.as_bytes()?).ok()?;
    map["nodes"].as_array()?.iter().map(|node| node["client"].as_str().map(str::to_owned)).collect()
}

/// The implied tags in a reply to `RINGFORT MAP`, if it has any.
fn implied_tags(map: &Value) -> Option<ImpliedTags> {
    let map: serde_json::Value = serde_json::from_slice(map.as_bytes()?).ok()?;
    serde_json::from_slice(map["meta"]["implied_tags"].to_string().as_bytes()).ok()
}

async fn call(conn: &mut Conn, words: &[&str]) -> io::Result<Value> {
    conn.call(words, Instant::now() + FETCH_MAX).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(text: &[u8]) -> Option<Routes> {
        let (value, _) = ringfort_resp::reply::parse(text).expect("a reply").expect("a whole one");
        Routes::from_slots(&value, "h:9")
    }

    #[test]
    fn ask_moves_an_implied_tag_and_not_the_slot_that_it_names() {
        let tags = ImpliedTags::new(["key:"]).expect("a valid prefix");
        let mut routes =
            Routes { table: RouteTable::new(vec!["a:1".into()], (0..SLOTS).map(|_| Some(0))), tags };
        assert!(routes.learn(b"ASK 7 b:2"));
        assert_eq!([routes.of_key(b"key:1"), routes.address(Slot(7))], [Some("b:2"), Some("a:1")]);
    }

    #[test]
    fn reads_cluster_slots_and_learns_from_moved() {
        let text = b"*2\r\n*3\r\n:0\r\n:99\r\n*3\r\n$1\r\na\r\n:1\r\n$2\r\nid\r\n\
                     *4\r\n:100\r\n:16383\r\n*2\r\n$0\r\n\r\n:2\r\n*2\r\n$1\r\na\r\n:1\r\n";
        let mut routes = routes(text).expect("a map");
        assert_eq!(routes.address(Slot(99)), Some("a:1"));
        assert_eq!(routes.address(Slot(100)), Some("h:2"));
        assert_eq!(routes.addresses(), ["a:1", "h:2"]);
        assert!(routes.learn(b"MOVED 100 c:3"));
        assert_eq!([1, 2, 3].map(|node| routes.table.first_range_of(node)), [Some(101), Some(100), None]);
        assert_eq!(routes.address(Slot(100)), Some("c:3"));
        assert_eq!(routes.address(Slot(101)), Some("h:2"));
        for other in [&b"MOVED 16384 c:3"[..], b"MOVED x c:3", b"ASK 1 c:3", b"MOVED 1", b""] {
            assert!(!routes.learn(other));
        }
    }

    #[test]
    fn a_newer_map_keeps_the_indexes_of_nodes() {
        let map = |host| {
            routes(format!("*1\r\n*3\r\n:0\r\n:9\r\n*2\r\n$1\r\n{host}\r\n:1\r\n").as_bytes()).expect("a map")
        };
        let mut routes = map("a");
        routes.table.update(&map("b").table);
        assert_eq!(routes.addresses(), ["a:1", "b:1"]);
        assert_eq!([routes.table.owner(9), routes.table.owner(10)], [Some(1), None]);
    }

    #[test]
    fn refuses_what_is_no_map() {
        for text in [
            &b"*0\r\n"[..],
            b"+OK\r\n",
            b"*1\r\n:1\r\n",
            b"*1\r\n*3\r\n:0\r\n:16384\r\n*2\r\n$1\r\na\r\n:1\r\n",
        ] {
            assert!(routes(text).is_none());
        }
    }
}
