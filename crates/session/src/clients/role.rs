//! The role that the Sentinel ports give a node's proxy. Sentinel's clients check it after they connect.

use super::Clients;
use core::sync::atomic::Ordering::Relaxed;
use ringfort_resp::ReplyWriter;

/// What a proxy is to the clients of Sentinel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum SentinelRole {
    /// The master of some name, or a port that no Sentinel port names.
    #[default]
    Master,
    /// A replica of the master with this host and port. It still takes writes.
    ReplicaOf(String, u16),
    /// The node reaches no leader. Some clients leave a former master only when it closes their connections.
    CutOff,
}

impl SentinelRole {
    /// The role of a port.
    pub fn of(clients: &Clients) -> Self {
        clients.role.lock().clone()
    }

    /// Gives a port this role. [`Self::CutOff`] also closes its connections, each when its writes are answered.
    pub fn assign(self, clients: &Clients) {
        let is_cut_off = self == Self::CutOff;
        *clients.role.lock() = self;
        if is_cut_off {
            for record in clients.records() {
                record.is_cut_off.store(true, Relaxed);
                clients.signal(&record);
            }
        }
    }

    /// Writes the reply to ROLE.
    pub(crate) fn write(&self, out: &mut ReplyWriter<'_>) {
        if let Self::ReplicaOf(host, port) = self {
            out.array(5);
            out.bulk(b"slave");
            out.bulk(host.as_bytes());
            out.integer(i64::from(*port));
            out.bulk(b"connected");
            out.integer(0);
        } else {
            out.array(3);
            out.bulk(b"master");
            out.integer(0);
            out.empty_array();
        }
    }
}
