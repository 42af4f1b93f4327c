//! The client-side slot map for `--cluster`: which node serves which slot.

use std::io;
use std::time::Duration;

use ringfort_client::Endpoint;
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use ringfort_resp::reply::Value;
use ringfort_resp::{parse_moved, parse_redirect};
use ringfort_ring::ImpliedTags;
use ringfort_ring::slot::{SLOTS, Slot};
use tokio::time::Instant;

use crate::conn::Conn;

/// Timeout of one connection attempt or request while fetching the slot map.
const FETCH_MAX: Duration = Duration::from_secs(1);

/// A cached map from slots to node addresses, which `MOVED` replies update.
#[derive(Debug, Clone, Default)]
pub struct Routes {
    addresses: Vec<String>,
    /// For each slot, an index into `addresses`; `None` if no node serves it.
    by_slot: Vec<Option<u16>>,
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
        let mut last = io::Error::other("no address to ask");
        for endpoint in servers.into_iter().map(Into::into) {
            match Self::fetch_from(&endpoint).await {
                Ok(routes) => {
                    look_up(&routes.addresses).await;
                    return Ok(routes);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Takes the slots of a newer map. Each known node keeps its index in [`Self::addresses`].
    pub(crate) fn update(&mut self, newer: Self) {
        let indexes: Vec<_> = newer.addresses.iter().map(|address| self.index(address)).collect();
        self.by_slot = newer.by_slot.into_iter().map(|node| indexes[usize::from(node?)]).collect();
    }

    async fn fetch_from(endpoint: &Endpoint) -> io::Result<Self> {
        let address = &endpoint.address;
        let mut conn = Conn::connect(endpoint.clone(), FETCH_MAX).await?;
        let mut routes = Self::query_slots(&mut conn, address).await?;
        // A proxy presents itself as a cluster of one node, so check whether there are nodes behind it.
        if routes.as_ref().is_none_or(|routes| routes.addresses.len() == 1)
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
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let slots = call(conn, &["CLUSTER", "SLOTS"]).await?;
        let Some(routes) = Self::from_slots(&slots, host) else { return Ok(None) };
        // Any other server answers with an error, and has no implied tags.
        let tags = implied_tags(&call(conn, &["RINGFORT", "MAP"]).await?);
        Ok(Some(Self { tags: tags.unwrap_or_default(), ..routes }))
    }

    /// Parses the reply to `CLUSTER SLOTS`. `host` is used for nodes that report an empty host.
    fn from_slots(value: &Value, host: &str) -> Option<Self> {
        let mut routes = Self { by_slot: vec![None; usize::from(SLOTS)], ..Self::default() };
        let Value::Array(ranges) = value else { return None };
        for range in ranges {
            let Value::Array(range) = range else { return None };
            let [Value::Integer(first), Value::Integer(last), Value::Array(leader), ..] = &range[..] else {
                return None;
            };
            let [Value::Bulk(ip), Value::Integer(port), ..] = &leader[..] else { return None };
            let ip = String::from_utf8_lossy(ip);
            let address = format!("{}:{port}", if ip.is_empty() { host } else { ip.as_ref() });
            let index = routes.index(&address)?;
            let (first, last) = (usize::try_from(*first).ok()?, usize::try_from(*last).ok()?);
            routes.by_slot.get_mut(first..=last)?.fill(Some(index));
        }
        (!routes.addresses.is_empty()).then_some(routes)
    }

    /// Updates the map from the text of a `MOVED SLOT HOST:PORT` error, or of the `ASK` for an implied tag.
    /// Returns `false` for any other text.
    pub(crate) fn learn(&mut self, text: &[u8]) -> bool {
        let text = str::from_utf8(text).unwrap_or_default();
        let Some((slot, address)) = parse_moved(text) else {
            return !self.tags.is_empty() && parse_redirect(text).is_some_and(|(_, to)| self.move_tags(to));
        };
        let slot = usize::from(slot);
        if slot >= self.by_slot.len() {
            return false;
        }
        let Some(index) = self.index(address) else { return false };
        // An unsharded cluster has one leader for all slots.
        let moved = if self.tags.is_sharded() { slot..slot + 1 } else { 0..self.by_slot.len() };
        self.by_slot[moved].fill(Some(index));
        true
    }

    /// Sends the keys of every implied tag to `address`. ASK does not name the prefix, and a run seldom uses two.
    fn move_tags(&mut self, address: &str) -> bool {
        let Some(index) = self.index(address) else { return false };
        self.tags.iter().for_each(|(_, slot)| self.by_slot[usize::from(slot.0)] = Some(index));
        true
    }

    /// The address of the node that serves `key`, if any does.
    pub fn of_key(&self, key: &[u8]) -> Option<&str> {
        self.address(self.slot_of(key))
    }

    pub(crate) fn slot_of(&self, key: &[u8]) -> Slot {
        self.tags.slot_of(key)
    }

    /// The index in [`Self::addresses`] of the node that serves `slot`, if any does.
    pub(crate) fn node(&self, slot: Slot) -> Option<usize> {
        self.by_slot.get(usize::from(slot.0))?.map(usize::from)
    }

    /// The address of the node that serves `slot`, if any does.
    pub fn address(&self, slot: Slot) -> Option<&str> {
        self.addresses.get(self.node(slot)?).map(String::as_str)
    }

    /// Whether the node with this index serves at least one slot.
    pub(crate) fn serves(&self, node: usize) -> bool {
        self.by_slot.iter().flatten().any(|&of_slot| usize::from(of_slot) == node)
    }

    /// The addresses of all nodes in the map, in order of first appearance.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    fn index(&mut self, address: &str) -> Option<u16> {
        let known = self.addresses.iter().position(|known| known == address);
        let index = known.unwrap_or_else(|| {
            self.addresses.push(address.to_owned());
            self.addresses.len() - 1
        });
        u16::try_from(index).ok()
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
    serde_json::from_value(map["meta"]["implied_tags"].clone()).ok()
}

async fn call(conn: &mut Conn, words: &[&str]) -> io::Result<Value> {
    conn.call(words, Instant::now() + FETCH_MAX).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(text: &[u8]) -> Option<Routes> {
        let (value, _) = ringfort_resp::reply::parse(text).expect("a reply").expect("a whole one");
        Routes::from_slots(&value, "h")
    }

    #[test]
    fn ask_moves_an_implied_tag_and_not_the_slot_that_it_names() {
        let tags = ImpliedTags::new(["key:"]).expect("a valid prefix");
        let mut routes = Routes { addresses: vec!["a:1".into()], by_slot: vec![Some(0); SLOTS.into()], tags };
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
        assert!(routes.serves(2) && routes.serves(1) && !routes.serves(3));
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
        routes.update(map("b"));
        assert_eq!(routes.addresses(), ["a:1", "b:1"]);
        assert_eq!([routes.node(Slot(9)), routes.node(Slot(10))], [Some(1), None]);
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
