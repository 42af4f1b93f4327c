//! A proxy's end of its links to the nodes, on which it answers cluster queries.

use super::{HEARTBEAT_INTERVAL, connect, drain, receive, registries, send};
use crate::link::Link;
use crate::page::Process;
use crate::system::wall_us;
use core::cell::RefCell;
use core::convert::Infallible;
use core::net::{IpAddr, SocketAddr};
use core::pin::pin;
use core::time::Duration;
use ringfort_ordered::OrderedMap;
use ringfort_resolver::next_finished;
use ringfort_ring::NodeId;
use ringfort_session::{ProxyAnswer, ProxyIdentity, Query, QueryFrame};
use ringfort_wire::FrameKind;
use std::collections::VecDeque;
use std::io;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// How long a link may be silent or full before it is opened again.
const LINK_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(3);
/// How long a stopping proxy tries to announce its stop.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of queries whose further copies are recognised. A later copy is executed again.
const ANSWERED_MAX: usize = 1024;

/// A proxy as the nodes get to know it.
pub struct Registration<'a> {
    /// The proxy, or the node whose cluster port registers.
    pub process: &'a dyn Process,
    /// The address for clients.
    pub address: SocketAddr,
    /// Whether this is a port of a node.
    pub is_in_node: bool,
    /// Reads the clock of the proxy's workers, µs.
    pub now_us: &'a dyn Fn() -> u64,
}

impl Registration<'_> {
    /// Keeps a link to each keeper of the newest map until `work` ends, and then announces the proxy's stop.
    /// `new_map` waits for the next map.
    pub async fn during(&self, mut new_map: impl AsyncFnMut(), work: impl Future<Output = ()>) {
        let answered = RefCell::default();
        let (mut stops, mut links) = (OrderedMap::<NodeId, watch::Sender<bool>>::new(), Vec::new());
        let mut work = pin!(work);
        loop {
            let map = self.process.map();
            let wanted = map.as_deref().map(registries).unwrap_or_default();
            // A node that is a keeper no longer is told of a stop, so that it does not miss this proxy.
            for (node, stop) in &stops {
                stop.send_if_modified(|is_stopped| {
                    !wanted.contains(&node) && !std::mem::replace(is_stopped, true)
                });
            }
            for node in wanted {
                stops.entry(node.clone()).or_insert_with(|| {
                    let (stop, stopped) = watch::channel(false);
                    links.push(Box::pin(self.keep_link(node.clone(), &answered, stopped)));
                    stop
                });
            }
            tokio::select! {
                () = &mut work => break,
                () = new_map() => {}
                Some(left) = next_finished(&mut links) => drop(stops.remove(&left)),
            }
        }
        drop(stops);
        // A node that misses the announcement only names this proxy as silent for a while.
        let _ = timeout(STOP_TIMEOUT, async { while next_finished(&mut links).await.is_some() {} }).await;
    }

    /// Returns `node` when it has left the cluster, or `stop` changes or closes.
    async fn keep_link(
        &self,
        node: NodeId,
        answered: &RefCell<VecDeque<u64>>,
        mut stop: watch::Receiver<bool>,
    ) -> NodeId {
        let mut open = None;
        let reconnect = async {
            while let Some(map) = self.process.map().filter(|map| map.node(&node).is_some()) {
                let Err(error) = match connect(self.process, &map, &node).await {
                    Ok(link) => self.answer_queries(open.insert(link), answered).await,
                    Err(error) => Err(error),
                };
                tracing::debug!(%node, %error, "the proxy is not registered with this node");
                open = None;
                sleep(RECONNECT_PAUSE).await;
            }
        };
        tokio::select! {
            () = reconnect => {}
            _ = stop.changed() => {}
        }
        if let Some(mut link) = open {
            let _ = send(&mut link, FrameKind::ProxyHello, &[]).await;
        }
        node
    }

    async fn answer_queries(
        &self,
        link: &mut Link,
        answered: &RefCell<VecDeque<u64>>,
    ) -> io::Result<Infallible> {
        let identity = ProxyIdentity {
            port_id: self.process.clients().cluster_queries().port_id().unwrap_or(0),
            name: name(self.address, link.tcp.local_addr()?.ip()),
            is_in_node: self.is_in_node,
            is_cluster_port: self.process.is_node(),
        };
        send(link, FrameKind::ProxyHello, &serde_json::to_vec(&identity)?).await?;
        loop {
            let mut body = timeout(LINK_TIMEOUT, receive(link, FrameKind::ClusterQuery)).await??;
            if !body.is_empty() {
                body = serde_json::to_vec(&self.answer(serde_json::from_slice(&body)?, answered).await)?;
            }
            timeout(LINK_TIMEOUT, send(link, FrameKind::ClusterAnswer, &body)).await??;
        }
    }

    async fn answer(
        &self,
        QueryFrame { id, query, .. }: QueryFrame,
        answered: &RefCell<VecDeque<u64>>,
    ) -> ProxyAnswer {
        if answered.borrow().contains(&id) {
            return ProxyAnswer::Elsewhere;
        }
        answered.borrow_mut().push_front(id);
        answered.borrow_mut().truncate(ANSWERED_MAX);
        let clients = self.process.clients();
        ProxyAnswer::Text(match query {
            // A node of version 0.6.0 takes a cluster port for a proxy.
            Query::ClientList | Query::Kill(_) if self.process.is_node() => String::new(),
            Query::ClientList => clients.list_for_others((self.now_us)()),
            Query::Activity | Query::ProxyActivity => {
                clients.activity_json(self.process.map().as_deref(), wall_us() / 1000)
            }
            Query::Disconnect(user) => clients.disconnect(&user, None).to_string(),
            Query::Kill(filter) => filter.kill(clients, (self.now_us)()).to_string(),
            Query::Pause(pause) => {
                pause.begin(clients, (self.now_us)());
                drain(clients, self.now_us).await
            }
            Query::Unpause => {
                clients.unpause();
                String::new()
            }
            Query::LargestKeys => String::new(),
        })
    }
}

/// Names a proxy whose links come from `host`. The proxies of many machines may have one `address`.
fn name(address: SocketAddr, host: IpAddr) -> String {
    if address.ip().is_unspecified() {
        SocketAddr::new(host, address.port()).to_string()
    } else if address.ip().is_loopback() && !host.is_loopback() {
        format!("{address} on {host}")
    } else {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_says_on_which_machine_the_proxy_is() {
        let name = |address: &str| super::name(address.parse().unwrap(), [10, 0, 0, 7].into());
        let expected = ["10.0.0.7:1", "127.0.0.1:1 on 10.0.0.7", "10.1.0.7:1"];
        assert_eq!(["0.0.0.0:1", "127.0.0.1:1", "10.1.0.7:1"].map(name), expected);
    }
}
