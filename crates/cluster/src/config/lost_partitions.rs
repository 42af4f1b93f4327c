//! The key `lost_partitions`, by which a cache with one copy survives a node.

use super::Config;
use super::values::{printable, string};
use toml::de::DeValue;

/// The fewest nodes with which the meta group survives one of them.
const NODES_MIN: usize = 3;

/// Returns whether the value is `"empty"`.
pub(super) fn parse(value: &DeValue<'_>) -> Result<bool, String> {
    match string(value)?.as_str() {
        "wait" => Ok(false),
        "empty" => Ok(true),
        other => Err(format!("is '{}': use \"wait\" or \"empty\"", printable(other))),
    }
}

/// Says what is wrong if the key does not fit the rest of the file.
pub(super) fn problem(config: &Config) -> Option<String> {
    let fits = config.cluster.replicas == 1 && config.nodes.len() >= NODES_MIN;
    (config.cluster.empties_lost_partitions && !fits).then(|| {
        format!(
            "'lost_partitions' in [cluster] is \"empty\", which needs replicas = 1 and at least {NODES_MIN} nodes: change \
             those, or remove the key"
        )
    })
}
