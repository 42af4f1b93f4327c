//! The keys `partitions` and `maxmemory`, which follow the nodes unless the file has a number.

use super::Config;
use crate::meta::leaders::Succession;
use crate::meta::plan::split::Demand;
use core::fmt;
use ringfort_ring::PartitionCount;
use ringfort_wire::settings::AUTO;
use serde::{Serialize, Serializer};
use toml::de::DeValue;

/// The value of a key that may be `"auto"`, which is its default in a new cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OrAuto<T> {
    /// The value follows the nodes.
    #[default]
    Auto,
    /// The file has a number.
    Fixed(T),
}

impl<T> OrAuto<T> {
    pub(super) fn read(
        value: &DeValue<'_>,
        fixed: impl FnOnce(&DeValue<'_>) -> Result<T, String>,
    ) -> Result<Self, String> {
        if value.as_str().is_some_and(|text| text.trim().eq_ignore_ascii_case(AUTO)) {
            return Ok(Self::Auto);
        }
        fixed(value).map(Self::Fixed).map_err(|why| format!("{why}; or write \"auto\""))
    }

    /// The number, if there is one.
    pub fn fixed(self) -> Option<T> {
        if let Self::Fixed(value) = self { Some(value) } else { None }
    }

    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> OrAuto<U> {
        self.fixed().map_or(OrAuto::Auto, |value| OrAuto::Fixed(convert(value)))
    }
}

impl<T: fmt::Display> fmt::Display for OrAuto<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str(AUTO),
            Self::Fixed(value) => value.fmt(f),
        }
    }
}

impl<T: Serialize> Serialize for OrAuto<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Auto => serializer.serialize_str(AUTO),
            Self::Fixed(value) => value.serialize(serializer),
        }
    }
}

impl Config {
    /// The number that the file has as `partitions`, if it has one.
    pub fn fixed_partitions(&self) -> Option<PartitionCount> {
        self.cluster.partitions?.fixed()
    }

    /// The partitions with which a cluster forms whose nodes have so many `workers` each.
    pub fn first_partitions(&self, workers: u16) -> PartitionCount {
        let members: Vec<_> = self.nodes.iter().map(super::NodeConfig::spec).collect();
        let succession = Succession::new(self.first_leaders(), self.cluster.replicas, &members);
        let demand = Demand::new(&members, self.cluster.replicas, &succession, |_| Some(workers), Vec::new());
        // No split divides the one slot of an unsharded cluster.
        let one = PartitionCount::ONE;
        let auto = if self.implied_tags().is_sharded() { demand.enough(one) } else { one };
        self.fixed_partitions().unwrap_or(auto)
    }
}
