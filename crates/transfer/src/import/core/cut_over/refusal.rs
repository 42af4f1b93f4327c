//! Why an import does not cut over. It then goes on following, and `ringfort promote` can be repeated.

/// The part of a refusal that reaches `ringfort promote`, by its number in the cluster map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A new copy of the source is still loading.
    #[error("a new copy of the source is not loaded yet: wait until the import follows again")]
    Copying = 1,
    /// A server of the source does not answer.
    #[error("a server of the source does not answer, or is busy or loading: wait until it is back")]
    Unavailable = 2,
    /// The source has no single primary.
    #[error(
        "the source has no single primary, as during a failover by Sentinel: wait for its end, or shut down the server \
         that must take no writes"
    )]
    FailingOver = 3,
    /// Sentinel could promote a replica that the import cannot pause.
    #[error(
        "Sentinel could promote a replica that the import cannot pause: give that replica the primary's user and a \
         reachable address, shut it down, or run SENTINEL REMOVE on every Sentinel"
    )]
    Sentinel = 4,
    /// The source's cluster could promote a replica that the import cannot pause.
    #[error(
        "the source's cluster could promote a replica that the import cannot pause: give that replica the primary's user \
         and a reachable address, or shut it down"
    )]
    ClusterReplica = 5,
    /// Slots are moving between the source's primaries.
    #[error("slots are moving between the source's primaries: end that by CLUSTER SETSLOT STABLE")]
    MovingSlots = 6,
    /// The source's libraries conflict with the cluster's.
    #[error("the source's function libraries cannot be installed: remove what conflicts by FUNCTION DELETE")]
    Functions = 7,
    /// The first site's feed has not confirmed its fence.
    #[error(
        "the feed has not confirmed its fence, as the import's output explains: if `ringfort status` at the first site \
         shows a final one, `ringfort promote --force` there gives up the switch"
    )]
    Fence = 8,
    /// The cluster may lack a part of the source's data.
    #[error(
        "the cluster may lack a part of the source's copy or of a transaction: `ringfort promote --force` accepts its data \
         as it is"
    )]
    Incomplete = 9,
    /// The first site was declared lost, but answers.
    #[error(
        "the first site is not lost, so both would take writes: `ringfort promote` without --source-lost fences it; if that \
         fails, stop its feed first"
    )]
    SourceAlive = 10,
    /// The first site has cut over to another site or replica.
    #[error(
        "the first site has cut over to another site or replica, which may be taking writes: add --source-lost only if that \
         one is lost"
    )]
    OtherSuccessor = 11,
    /// The import's user may not fence the first site.
    #[error("the import's user may not fence the first site: give it +ringfort|import there")]
    Rights = 12,
    /// The cluster's keys differ from the source's.
    #[error(
        "the cluster's keys differ from those of the source, as the import's output shows: end the import, and run it again \
         with --replace and, if it has --state, a new folder"
    )]
    Different = 13,
    /// The cluster is above its `maxmemory`.
    #[error(
        "the cluster is above its maxmemory, and would evict keys or refuse writes at once: raise that by CONFIG SET maxmemory"
    )]
    Memory = 14,
    /// The cluster does not answer in time.
    #[error("the cluster does not answer in time, so its keys cannot be compared: see `ringfort status`")]
    Cluster = 15,
    /// The twemproxy in front of the source shows other keys than the import has taken.
    #[error(
        "twemproxy no longer routes keys as the import does: wait until it takes an ejected server back, or import again \
         with its present file and --replace"
    )]
    Routing = 16,
}

impl Refusal {
    /// Returns `None` for a number that only a newer version knows.
    pub fn from_number(number: u32) -> Option<Self> {
        let all = [
            Self::Copying,
            Self::Unavailable,
            Self::FailingOver,
            Self::Sentinel,
            Self::ClusterReplica,
            Self::MovingSlots,
            Self::Functions,
            Self::Fence,
            Self::Incomplete,
            Self::SourceAlive,
            Self::OtherSuccessor,
            Self::Rights,
            Self::Different,
            Self::Memory,
            Self::Cluster,
            Self::Routing,
        ];
        all.into_iter().find(|refusal| *refusal as u32 == number)
    }

    /// Whether the cause usually ends within seconds.
    pub(super) fn is_brief(self) -> bool {
        matches!(self, Self::Unavailable | Self::FailingOver | Self::Cluster)
    }

    /// Returns the refusal as an error, with details for the import's own output.
    pub(crate) fn because(self, details: impl std::fmt::Display) -> anyhow::Error {
        anyhow::Error::new(self).context(format!("{details:#}"))
    }
}
