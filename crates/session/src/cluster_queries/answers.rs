//! Joins what the nodes answer to a cluster query, for themselves and for the proxies that they know.

use super::Query;
use core::cmp::Reverse;
use core::fmt;
use ringfort_ordered::{OrderedMap, sort};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Keys in the reply to RINGFORT BIGKEYS, as on a node.
const LARGEST_KEYS: usize = 32;

/// A proxy's answer to [`Query::Pause`] if its writes have ended in time.
pub const DRAINED: &str = "drained";

/// How a proxy introduces itself to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyIdentity {
    /// See [`ClusterQueries::port_id`](super::ClusterQueries::port_id).
    pub port_id: u64,
    /// The proxy's address, for operators.
    pub name: String,
    /// Whether this is a port of a node.
    pub is_in_node: bool,
    /// Whether this is a node's cluster port. It registers like a proxy, so that a pause reaches it through any node.
    #[serde(default)]
    pub is_cluster_port: bool,
}

impl fmt::Display for ProxyIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.is_cluster_port { "cluster port" } else { "proxy" }, self.name)
    }
}

/// What one node has from a proxy. Of the accounts of several nodes, the greatest counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProxyAnswer {
    /// The proxy does not answer. It last did at this time, s since 1970.
    Silent(u64),
    /// The proxy has given its answer to another node.
    Elsewhere,
    /// The answer.
    Text(String),
}

/// One frame of a node's answer.
#[derive(Debug, Serialize, Deserialize)]
pub enum NodeFrame {
    /// The answer of one proxy.
    Proxy(ProxyIdentity, ProxyAnswer),
    /// The node's own answer, which comes last.
    Own(String),
}

/// The answers to one query so far.
#[derive(Debug, Default)]
pub struct Answers {
    /// The id of every node, with its own answer once that is there.
    nodes: Vec<(String, Option<String>)>,
    /// Each proxy with its answer, by its port id.
    proxies: OrderedMap<u64, (ProxyIdentity, ProxyAnswer)>,
}

impl Answers {
    /// Awaits the nodes with these ids.
    pub fn new(nodes: impl Iterator<Item = String>) -> Self {
        Self { nodes: nodes.map(|id| (id, None)).collect(), proxies: OrderedMap::new() }
    }

    /// Adds a frame from the node with this index.
    pub fn add(&mut self, node: usize, frame: NodeFrame) {
        match frame {
            NodeFrame::Own(text) => self.nodes[node].1 = Some(text),
            NodeFrame::Proxy(proxy, answer) => {
                if self.proxies.get(&proxy.port_id).is_none_or(|(_, known)| *known < answer) {
                    self.proxies.insert(proxy.port_id, (proxy, answer));
                }
            }
        }
    }

    /// Adds the answer of the port that asks.
    pub fn add_own(&mut self, port_id: u64, is_cluster_port: bool, text: String) {
        let own = ProxyIdentity {
            port_id,
            name: "that you have asked".to_owned(),
            is_in_node: is_cluster_port,
            is_cluster_port,
        };
        self.proxies.insert(port_id, (own, ProxyAnswer::Text(text)));
    }

    /// Whether a majority of the nodes that know the proxies has answered, and no other node holds a proxy's answer.
    pub fn has_all_proxies(&self, knows_proxies: impl Fn(usize) -> bool + Copy) -> bool {
        let knowing = (0..self.nodes.len()).filter(|index| knows_proxies(*index));
        2 * knowing.clone().filter(|index| self.nodes[*index].1.is_some()).count() > knowing.count()
            && self.proxies.values().all(|(_, answer)| *answer != ProxyAnswer::Elsewhere)
    }

    /// The `proxies` of a report: each has a `name`, and its activity as `port` or else the time `heard_s`.
    pub fn proxies_json(&self) -> String {
        let proxies = self.proxies.values().map(|(ProxyIdentity { name, .. }, answer)| match answer {
            ProxyAnswer::Text(port) => format!(r#"{{"name":{},"port":{port}}}"#, json!(name)),
            ProxyAnswer::Silent(heard_s) => json!({ "name": name, "heard_s": heard_s }).to_string(),
            ProxyAnswer::Elsewhere => json!({ "name": name }).to_string(),
        });
        format!("[{}]", proxies.collect::<Vec<_>>().join(","))
    }

    /// Returns the text for the sessions that have asked `query`, or their error reply.
    pub(super) fn join(&self, query: &Query) -> Result<String, String> {
        let silent = self.silent().join(", ");
        match query {
            // A dashboard must go on working while a proxy is down.
            Query::ClientList => Ok(self.proxy_texts().collect()),
            Query::Disconnect(_) if !silent.is_empty() => Err(format!(
                "ERR no answer from {silent}: the user may still have clients there; all others are disconnected"
            )),
            Query::Disconnect(_) => {
                let counts = self.node_texts().chain(self.proxy_texts()).filter_map(|text| text.parse().ok());
                Ok(counts.fold(0, u32::saturating_add).to_string())
            }
            Query::Kill(filter) => {
                let count =
                    self.proxy_texts().filter_map(|text| text.parse().ok()).fold(0, u32::saturating_add);
                if !filter.is_complete(count as usize) {
                    self.check_proxies(
                        |_| true,
                        "clients may be left there; those of all others are killed",
                    )?;
                }
                Ok(count.to_string())
            }
            Query::Pause(_) => self
                .check_proxies(|text| text == DRAINED, "writes may go on there; all others are paused")
                .map(|()| String::new()),
            Query::Unpause => self
                .check_proxies(|_| true, "clients may stay paused there; those of all others go on")
                .map(|()| String::new()),
            _ if self.node_texts().next().is_none() => Err("CLUSTERDOWN no node answers".to_owned()),
            Query::LargestKeys => Ok(self.largest_keys().to_string()),
            Query::Activity | Query::ProxyActivity => {
                let ids: Value = self.nodes.iter().map(|(id, _)| id.as_str()).collect();
                let nodes: Vec<_> =
                    self.nodes.iter().map(|(_, text)| text.as_deref().unwrap_or("null")).collect();
                Ok(format!(
                    r#"{{"node_ids":{ids},"nodes":[{}],"proxies":{}}}"#,
                    nodes.join(","),
                    self.proxies_json()
                ))
            }
        }
    }

    /// Checks that every proxy has given an answer that `is_done` accepts. The error reply ends with `otherwise`.
    fn check_proxies(&self, is_done: impl Fn(&str) -> bool, otherwise: &str) -> Result<(), String> {
        // Each proxy registers with all nodes, so a minority may be silent.
        let lacks_majority = 2 * self.node_texts().count() <= self.nodes.len();
        let nodes = self.nodes.iter().filter(|(_, text)| lacks_majority && text.is_none());
        let proxies = self
            .proxies
            .values()
            .filter(|(_, answer)| !matches!(answer, ProxyAnswer::Text(text) if is_done(text)));
        let missing: Vec<_> = nodes
            .map(|(id, _)| format!("node {id}"))
            .chain(proxies.map(|(proxy, _)| proxy.to_string()))
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("ERR no confirmation from {}: {otherwise}", missing.join(", ")))
        }
    }

    fn largest_keys(&self) -> Value {
        let searches: Vec<Value> =
            self.node_texts().filter_map(|text| serde_json::from_str(text).ok()).collect();
        let mut keys: Vec<_> =
            searches.iter().filter_map(|search| search["keys"].as_array()).flatten().cloned().collect();
        sort::by_key(&mut keys, |key| Reverse(key["bytes"].as_u64()));
        crate::viewers::drop_repeated_keys(&mut keys);
        keys.truncate(LARGEST_KEYS);
        let is_searching = searches.iter().any(|search| search["is_searching"] == true);
        json!({ "is_searching": is_searching, "keys": keys, "silent": self.silent() })
    }

    fn node_texts(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter_map(|(_, text)| text.as_deref())
    }

    fn proxy_texts(&self) -> impl Iterator<Item = &str> {
        self.proxies.values().filter_map(|(_, answer)| match answer {
            ProxyAnswer::Text(text) => Some(text.as_str()),
            ProxyAnswer::Silent(_) | ProxyAnswer::Elsewhere => None,
        })
    }

    fn silent(&self) -> Vec<String> {
        let nodes = self.nodes.iter().filter(|(_, text)| text.is_none()).map(|(id, _)| format!("node {id}"));
        let proxies = self.proxies.values().filter(|(_, answer)| !matches!(answer, ProxyAnswer::Text(_)));
        nodes.chain(proxies.map(|(proxy, _)| proxy.to_string())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disconnection_succeeds_only_with_the_answer_of_every_process() {
        let mut answers = Answers::new(["a", "b", "c"].map(str::to_owned).into_iter());
        let proxy =
            ProxyIdentity { port_id: 7, name: "p:1".to_owned(), is_in_node: false, is_cluster_port: false };
        let query = Query::Disconnect("u".to_owned());
        // The proxy is cut off from `a`, and has given its answer to `c`, which is slow.
        for (node, answer) in [ProxyAnswer::Silent(5), ProxyAnswer::Elsewhere].into_iter().enumerate() {
            answers.add(node, NodeFrame::Proxy(proxy.clone(), answer));
            answers.add(node, NodeFrame::Own("1".to_owned()));
            assert!(!answers.has_all_proxies(|_| true));
        }
        assert!(answers.join(&query).unwrap_err().starts_with("ERR no answer from node c, proxy p:1:"));
        answers.add(2, NodeFrame::Proxy(proxy.clone(), ProxyAnswer::Text("4".to_owned())));
        answers.add(0, NodeFrame::Proxy(proxy, ProxyAnswer::Silent(9)));
        assert!(answers.has_all_proxies(|_| true) && answers.join(&query).is_err());
        answers.add(2, NodeFrame::Own("0".to_owned()));
        assert_eq!(answers.join(&query).as_deref(), Ok("6"));
    }
}
