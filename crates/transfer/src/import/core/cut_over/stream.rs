//! What a cut-over knows of the stream of one primary, and how it recognises the servers of that stream.

use std::collections::VecDeque;

use super::{Info, Refusal};

/// Most servers that are remembered of one replica set.
pub(crate) const SERVERS_MAX: usize = 64;
/// Most replication ids that are remembered of one replica set.
const IDS_MAX: usize = 16;

/// The stream of one primary at one moment.
#[derive(Debug, Clone, Default)]
pub struct StreamView {
    /// The offset up to which the stream has arrived.
    pub received: u64,
    /// The offset up to which its commands are applied, or passed over after the cut-over.
    pub applied: u64,
    /// Whether the stream has ended, or its copy is not loaded yet.
    pub needs_copy: bool,
    /// The source's Unix time that the cluster has reached, or 0. `None` while it may have a part of a copy or transaction.
    pub complete_until_ms: Option<u64>,
    /// Whether the connection is unbroken, as far as the import knows.
    pub is_connected: bool,
    /// The address of the server that is followed.
    pub primary: String,
    /// The ids of this stream and of earlier ones.
    pub ids: ReplicationIds,
}

/// The replication ids that an import has followed in one replica set, the current one first.
#[derive(Debug, Clone, Default)]
pub struct ReplicationIds(VecDeque<String>);

impl ReplicationIds {
    /// The id of the stream.
    pub fn current(&self) -> Option<&String> {
        self.0.front()
    }

    /// Makes `id` the current one.
    pub fn set(&mut self, id: String) {
        self.0.retain(|known| *known != id);
        self.0.push_front(id);
        self.0.truncate(IDS_MAX);
    }

    /// Whether a server is the primary that writes the stream.
    pub(crate) fn is_followed(&self, info: &Info) -> bool {
        info.is_primary() && info.get("master_replid").zip(self.current()).is_none_or(|(its, own)| its == own)
    }

    /// Whether a server has a history that the import has followed.
    pub(crate) fn is_related(&self, info: &Info) -> bool {
        self.0.iter().any(|id| info.has_history(id))
    }

    /// The length of the stream, according to the primary at `address`.
    ///
    /// # Errors
    /// A [`Refusal`], if that server no longer writes the stream.
    pub fn offset_of(&self, address: &str, info: &Info) -> anyhow::Result<u64> {
        // After a restart the offset is small again, and would count as reached.
        if !self.is_followed(info) || info.get("master_failover_state").is_some_and(|it| it != "no-failover")
        {
            return Err(Refusal::FailingOver.because(format!("{address} has restarted or is failing over")));
        }
        info.primary_offset().map_err(|error| Refusal::Unavailable.because(error))
    }
}
