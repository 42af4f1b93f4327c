//! Lets the copies of a map share their groups. Each step of a move makes a map that differs in one of a thousand groups.

use super::GroupRow;
use core::ops::{Deref, DerefMut};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// One Raft group's replicas. A clone shares them until either side changes, and comparing the two takes no time until then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MapGroup(Arc<GroupRow>);

impl From<GroupRow> for MapGroup {
    fn from(row: GroupRow) -> Self {
        Self(Arc::new(row))
    }
}

impl Deref for MapGroup {
    type Target = GroupRow;

    #[inline]
    fn deref(&self) -> &GroupRow {
        &self.0
    }
}

impl DerefMut for MapGroup {
    fn deref_mut(&mut self) -> &mut GroupRow {
        Arc::make_mut(&mut self.0)
    }
}

impl Serialize for MapGroup {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MapGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        GroupRow::deserialize(deserializer).map(Self::from)
    }
}
