//! Sends a map as its differences from an earlier one. A step of a move changes one group.
//!
//! An update is the byte [`MARK`], which starts no map, then the JSON of [`Parts`] on one line, and then the rest of the map
//! if that has changed too.

use super::MapError;
use super::{ClusterMap, MapGroup, MapNode};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

const MARK: u8 = b'+';

#[derive(Serialize, Deserialize)]
struct Parts<'a> {
    /// The epoch of the earlier map.
    base: u64,
    epoch: u64,
    next_replica: u64,
    nodes: Vec<(usize, Cow<'a, MapNode>)>,
    groups: Vec<(usize, Cow<'a, MapGroup>)>,
}

impl ClusterMap {
    /// Encodes this map for a receiver that has exactly `base`. [`Self::from_json_after`] reads the result.
    pub fn to_update(&self, base: &Self) -> Vec<u8> {
        // A change of the level, the id or the size is rare, and the whole map has the checks for it.
        let shape = |map: &Self| (map.feature_level, map.cluster_id, map.nodes.len(), map.groups.len());
        if shape(self) != shape(base) {
            return self.to_json_after(base.epoch);
        }
        let parts = Parts {
            base: base.epoch,
            epoch: self.epoch,
            next_replica: self.next_replica,
            nodes: changed(&self.nodes, &base.nodes),
            groups: changed(&self.groups, &base.groups),
        };
        let mut out = vec![MARK];
        serde_json::to_writer(&mut out, &parts).expect("a map has only string keys and plain values");
        out.push(b'\n');
        let rest = self.rest();
        if rest != base.rest() {
            serde_json::to_writer(&mut out, &*rest.after(base.epoch)).expect("and so has its rest");
        }
        out
    }

    /// Whether `node`, which has `base`, should learn of this map at once. A step of a move concerns only the nodes of its group,
    /// and no proxy, which hears of new leaders from the nodes.
    pub fn concerns(&self, base: &Self, node: &str) -> bool {
        let has_replica = |group: &MapGroup| group.peers().any(|replica| replica.node.0 == node);
        let mut groups = self.groups.iter().zip(&base.groups);
        self.change.is_none()
            || (self.nodes.len(), self.groups.len()) != (base.nodes.len(), base.groups.len())
            || self.nodes.iter().zip(&base.nodes).any(|(new, old)| new.id.0 == node && new != old)
            || groups.any(|(new, old)| new != old && (has_replica(new) || has_replica(old)))
            || self.rest() != base.rest()
    }

    /// Whether only steps of a running change of the members lie between `base` and this map, which leave all but some partitions as
    /// they were.
    pub fn is_step_after(&self, base: &Self) -> bool {
        self.change.is_some()
            && self.groups.len() == base.groups.len()
            && self.nodes == base.nodes
            && self.rest() == base.rest()
    }

    /// Applies an update to this map; `None` if `bytes` are a whole map.
    pub(super) fn updated(&self, bytes: &[u8]) -> Option<Result<Self, MapError>> {
        let mut lines = bytes.strip_prefix(&[MARK])?.splitn(2, |byte| *byte == b'\n');
        Some(self.with_parts(lines.next()?, lines.next().unwrap_or_default()))
    }

    fn with_parts(&self, parts: &[u8], rest: &[u8]) -> Result<Self, MapError> {
        let parts: Parts<'_> = serde_json::from_slice(parts)?;
        let mut map = match rest {
            [] => self.rest(),
            rest => serde_json::from_slice::<Self>(rest)?.completed_by(self),
        };
        (map.epoch, map.next_replica) = (parts.epoch, parts.next_replica);
        let lists = patched(&self.nodes, parts.nodes).zip(patched(&self.groups, parts.groups));
        (map.nodes, map.groups) = lists.filter(|_| parts.base == self.epoch).ok_or(MapError::OtherBase)?;
        let has_same_nodes = map.nodes == self.nodes;
        map.check_beside(|id, group| has_same_nodes && self.group(id) == Some(group)).map(|()| map)
    }

    /// A copy without all that [`Parts`] carries.
    fn rest(&self) -> Self {
        Self {
            epoch: 0,
            next_replica: 0,
            nodes: Vec::new(),
            groups: Vec::new(),
            name: self.name.clone(),
            meta: self.meta.clone(),
            settings: self.settings.clone(),
            former_nodes: self.former_nodes.clone(),
            change: self.change.clone(),
            ..*self
        }
    }
}

fn changed<'a, T: Clone + PartialEq>(new: &'a [T], old: &[T]) -> Vec<(usize, Cow<'a, T>)> {
    let pairs = new.iter().zip(old).enumerate().filter(|(_, (new, old))| new != old);
    pairs.map(|(at, (new, _))| (at, Cow::Borrowed(new))).collect()
}

fn patched<T: Clone>(old: &[T], changes: Vec<(usize, Cow<'_, T>)>) -> Option<Vec<T>> {
    let mut all = old.to_vec();
    for (at, new) in changes {
        *all.get_mut(at)? = new.into_owned();
    }
    Some(all)
}
