//! Converts between the operations of the meta group and [`MetaWrite`], which released functions take and return.

use crate::internal::MetaChange;
use crate::map::DurabilityStep;
use crate::meta::codec::AsSetting as _;
use crate::{MetaWrite, acl, following, level};
use std::collections::BTreeMap;

#[doc(hidden)]
impl From<MetaWrite> for MetaChange {
    fn from(write: MetaWrite) -> Self {
        match write {
            MetaWrite::Set(pairs) => match acl::Request::decode(&pairs) {
                Some(request) => Self::UserRequest(request),
                None => Self::Set(pairs).at_level(level::NEWEST),
            },
            MetaWrite::TlsClient(node, address) => Self::TlsClient(node, address),
            MetaWrite::WorkerPorts(node, ports) => Self::WorkerPorts(node, ports),
            MetaWrite::Addresses(addresses) => Self::Addresses(addresses),
            MetaWrite::Lead(partition, node) => Self::Lead(partition, node),
            MetaWrite::Drain(node, is_drained) => Self::Drain(node, is_drained),
            MetaWrite::Replace { node, old_store, new_store } => Self::Replace { node, old_store, new_store },
            MetaWrite::Apply(wanted) => Self::Apply(wanted),
            MetaWrite::Abort => Self::Abort,
            MetaWrite::Here(node) => Self::Here(node),
            MetaWrite::Down(wanted) => Self::Down(wanted),
            MetaWrite::Level(level) => Self::Level(level),
            MetaWrite::Arrived(replicas) => Self::Arrived(replicas),
            MetaWrite::Left(replicas) => Self::Left(replicas),
            MetaWrite::Aside(reports) => Self::Aside(reports),
            MetaWrite::Reseat(replicas) => Self::Reseat(replicas),
            MetaWrite::Recover { group, incarnation, accept_loss } => {
                Self::Recover { group, incarnation, accept_loss }
            }
            MetaWrite::Functions(change) => Self::Functions(change),
        }
    }
}

#[doc(hidden)]
impl From<MetaChange> for MetaWrite {
    fn from(change: MetaChange) -> Self {
        match change {
            MetaChange::Set(pairs) => Self::Set(pairs),
            MetaChange::TlsClient(node, address) => Self::TlsClient(node, address),
            MetaChange::WorkerPorts(node, ports) => Self::WorkerPorts(node, ports),
            MetaChange::Addresses(addresses) => Self::Addresses(addresses),
            MetaChange::Lead(partition, node) => Self::Lead(partition, node),
            MetaChange::Drain(node, is_drained) => Self::Drain(node, is_drained),
            MetaChange::Replace { node, old_store, new_store } => {
                Self::Replace { node, old_store, new_store }
            }
            MetaChange::Apply(wanted) => Self::Apply(wanted),
            MetaChange::Abort => Self::Abort,
            MetaChange::Here(node) => Self::Here(node),
            MetaChange::Down(wanted) => Self::Down(wanted),
            MetaChange::Level(level) => Self::Level(level),
            MetaChange::Arrived(replicas) => Self::Arrived(replicas),
            MetaChange::Left(replicas) => Self::Left(replicas),
            MetaChange::Aside(reports) => Self::Aside(reports),
            MetaChange::Reseat(replicas) => Self::Reseat(replicas),
            MetaChange::Recover { group, incarnation, accept_loss } => {
                Self::Recover { group, incarnation, accept_loss }
            }
            MetaChange::Functions(change) => Self::Functions(change),
            MetaChange::Durability(step) => step.to_write(),
            MetaChange::Import(change) => change.to_write(),
            MetaChange::Users(change) => change.to_write(),
            MetaChange::UserRequest(request) => request.to_write(),
            MetaChange::Leaders { .. }
            | MetaChange::RecoverAmong { .. }
            | MetaChange::Split(_)
            | MetaChange::Lease(_) => {
                unreachable!("only changes that clients request are converted, and these are an operator's")
            }
        }
    }
}

impl DurabilityStep {
    /// The request to the meta group.
    pub fn to_write(&self) -> MetaWrite {
        MetaWrite::Set(self.encode())
    }

    /// The step that the pairs of a [`MetaWrite::Set`] stand for; `None` if they are anything else.
    pub fn from_pairs(pairs: &BTreeMap<String, String>) -> Option<Self> {
        Self::decode(pairs)
    }
}

impl following::Change {
    /// The request to the meta group.
    pub fn to_write(self) -> MetaWrite {
        MetaWrite::Set(self.encode())
    }

    /// The change that the pairs of a [`MetaWrite::Set`] stand for; `None` if they are anything else.
    pub fn from_pairs(pairs: &BTreeMap<String, String>) -> Option<Self> {
        Self::decode(pairs)
    }
}

impl acl::Change {
    /// The request to the meta group. From [`level::BOUNDS`] on.
    pub fn to_write(&self) -> MetaWrite {
        MetaWrite::Set(self.encode())
    }

    /// The change that the pairs of a [`MetaWrite::Set`] stand for; `None` if they are anything else.
    pub fn from_pairs(pairs: &BTreeMap<String, String>) -> Option<Self> {
        Self::decode(pairs)
    }
}

impl acl::Request {
    /// The form in which a session hands the request to its host.
    pub fn to_write(&self) -> MetaWrite {
        MetaWrite::Set(self.encode())
    }

    /// The inverse of [`Self::to_write`]; `None` for any other change.
    pub fn from_write(write: &MetaWrite) -> Option<Self> {
        let MetaWrite::Set(pairs) = write else { return None };
        Self::decode(pairs)
    }
}
