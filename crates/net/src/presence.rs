//! Asks the nodes of a cluster, all at once, whether they run and which data folder and map they have.

use crate::link::{self, Link};
use crate::peer;
use ringfort_ordered::{OrderedSet, sort};
use ringfort_resolver::{next_finished, resolver};
use ringfort_ring::NodeId;
use ringfort_wire::hello::{Hello, HelloAck, ProbeAck};
use ringfort_wire::{ClusterMap, FrameKind, PeerSecret, frame};
use std::io;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An address at which a node's peer port may be.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerAddress {
    /// The node that is expected there.
    pub node: NodeId,
    /// `HOST:PORT`.
    pub address: String,
}

/// What was found at an address.
#[derive(Debug)]
pub enum Presence {
    /// Nothing can be reached there.
    Absent,
    /// A process runs there, but does not say who it is. The text says why.
    Unidentified(String),
    /// A node has answered, with its map if it has one. It may be another node than the expected one.
    Answered(HelloAck, Option<Box<ClusterMap>>),
}

impl Presence {
    /// Whether the process that was found may be running on the data folder `store_id`.
    pub fn may_have(&self, store_id: u128) -> bool {
        match self {
            Self::Absent => false,
            Self::Unidentified(_) => true,
            Self::Answered(ack, _) => ack.store_id == store_id,
        }
    }
}

/// Opens control links to nodes of any cluster id.
pub struct Prober<'a> {
    /// How this process introduces itself.
    pub hello: Hello,
    /// The peer secret, if the cluster has one.
    pub secret: Option<&'a PeerSecret>,
    /// Timeout of each step: the lookup of a name, the handshake and the answer.
    pub timeout: Duration,
}

impl Prober<'_> {
    /// Asks at all addresses. The answers are in the order of the addresses.
    pub async fn probe_all(&self, addresses: OrderedSet<PeerAddress>) -> Vec<(PeerAddress, Presence)> {
        let ask = |at: PeerAddress| Box::pin(async move { (self.probe(&at.address).await, at) });
        let mut running: Vec<_> = addresses.into_iter().map(ask).collect();
        let mut answers = Vec::new();
        while let Some((presence, at)) = next_finished(&mut running).await {
            answers.push((at, presence));
        }
        sort::by(&mut answers, |a, b| a.0.cmp(&b.0));
        answers
    }

    async fn probe(&self, address: &str) -> Presence {
        match self.connect(address).await {
            Ok((mut link, ack)) => match self.map(&mut link).await {
                Ok(map) => Presence::Answered(ack, map.map(Box::new)),
                Err(error) => Presence::Unidentified(error.to_string()),
            },
            Err(error) if peer::is_refusal(&error) => Presence::Unidentified(error.to_string()),
            // The kernel accepts connections for a process that is paused or overloaded.
            Err(error) if error.kind() == io::ErrorKind::TimedOut && self.accepts(address).await => {
                Presence::Unidentified("it accepts connections, but does not answer".to_owned())
            }
            Err(_) => Presence::Absent,
        }
    }

    async fn accepts(&self, address: &str) -> bool {
        resolver().connect(address, self.timeout, self.timeout, TcpStream::connect).await.is_ok()
    }

    /// Opens a control link to whichever node is at `address`.
    pub async fn connect(&self, address: &str) -> io::Result<(Link, HelloAck)> {
        link::connect_within(self.timeout, address, &self.hello, self.secret, |_| Ok(())).await
    }

    /// Fetches the map of the node at the other end of `link`.
    pub async fn map(&self, link: &mut Link) -> io::Result<Option<ClusterMap>> {
        let answer = self.exchange(link, FrameKind::Probe, &[], FrameKind::ProbeAck).await?;
        let json = ProbeAck::decode(&answer).map_err(peer::invalid)?.map;
        (!json.is_empty()).then(|| ClusterMap::from_json(&json)).transpose().map_err(peer::invalid)
    }

    /// Sends one frame, and returns the body of the answer, which must be of the kind `expected`.
    pub async fn exchange(
        &self,
        link: &mut Link,
        kind: FrameKind,
        body: &[u8],
        expected: FrameKind,
    ) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        frame::put(&mut bytes, kind, |out| out.extend_from_slice(body));
        let answered = async {
            link.write_all(&bytes).await?;
            link.read_frame(&mut bytes).await
        };
        if timeout(self.timeout, answered).await?? != expected {
            return Err(peer::invalid("the node answered with a frame of another kind"));
        }
        Ok(bytes)
    }
}
