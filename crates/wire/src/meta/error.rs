//! Why the meta group refuses a change.

/// A refusal, which has changed nothing. Its text is that of the error reply, which other versions may look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its text")]
pub enum MetaError {
    #[error("LOADING the cluster has not formed yet")]
    NotFormed,
    #[error("ERR malformed change of the cluster map")]
    Malformed,
    #[error("ERR the cluster has changed meanwhile; plan again")]
    Outdated,
    #[error("ERR the cluster map has changed meanwhile; plan again")]
    MapOutdated,
    #[error("ERR the members have changed meanwhile; plan again")]
    MembersOutdated,
    #[error("ERR the partitions have split meanwhile; plan again")]
    PartitionsOutdated,
    #[error("ERR another split has begun meanwhile; plan again")]
    SplitOutdated,
    #[error("ERR the partition has started anew meanwhile")]
    IncarnationOutdated,
    #[error("ERR the cluster knows the node by another data folder meanwhile")]
    FolderOutdated,
    #[error("TRYAGAIN the user was changed by somebody else at the same time; nothing was changed")]
    UserOutdated,
    #[error("TRYAGAIN too many changes of the functions were made at once; nothing was changed")]
    FunctionsOutdated,
    #[error("READONLY You can't change functions, because a cut-over has fenced the cluster.")]
    FunctionsFenced,
    #[error("ERR the settings are too large")]
    SettingsTooLarge,
    #[error("ERR a cluster has at most 1024 users, with 256 KiB of rules in all; nothing was changed")]
    TooManyUsers,
    #[error("ERR no such node")]
    NoSuchNode,
    #[error("ERR no such node with this data folder")]
    NoSuchFolder,
    #[error("ERR the cluster has no such node")]
    NoNodeToReplace,
    #[error("ERR no such partition")]
    NoSuchPartition,
    #[error("ERR no node or zone has so long a name")]
    NameTooLong,
    #[error("ERR that node has no replica of the partition")]
    NoReplicaOnNode,
    #[error("ERR that node is drained: undrain it first")]
    Drained,
    #[error("ERR a partition, or the meta group, has no replica on another node that is not drained")]
    AllDrained,
    #[error("ERR lost_partitions cannot be set until the change to replicas = 1 has ended")]
    SeveralCopies,
    #[error("ERR no change of the members is under way")]
    NothingToAbort,
    #[error("ERR what moves, moves because a node is down or came back: nobody asked for it")]
    AbortOfRepair,
    #[error(
        "ERR what moves, moves after a split, or because a node is down or came back: that cannot be aborted"
    )]
    AbortOfRepairOrSplit,
    #[error("ERR the members are not in the order of their ids")]
    UnsortedMembers,
    #[error("ERR the number of partitions never changes")]
    OtherPartitionCount,
    #[error("ERR replicas are not on distinct members, or not led by one of them")]
    InvalidReplicas,
    #[error("ERR a split doubles or quadruples the number of partitions")]
    InvalidSplit,
    #[error("ERR a store id is 32 hexadecimal digits")]
    InvalidStoreId,
    #[error("ERR the lost data folder held replicas without which their groups have no majority")]
    NoMajorityLeft,
    #[error("ERR the meta group is not recovered so")]
    RecoveryOfMetaGroup,
    #[error("ERR too few replicas have said where their logs end")]
    TooFewReports,
}

impl MetaError {
    /// Encodes the error reply.
    pub fn reply(self) -> Vec<u8> {
        format!("-{self}\r\n").into_bytes()
    }
}
