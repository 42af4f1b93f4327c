//! The file `diverged.json`, which lists the replicas that have diverged from their majority, as replica ids by group id.
//!
//! A diverged replica may have the only copy of some writes, so it must stay stopped after a restart. Otherwise a leader that
//! has compacted its log would replace the replica's data by a snapshot, before the replica noticed the difference again.

use super::{Folder, write_durably};
use ringfort_engine::folder::checksum;
use ringfort_engine::folder::layout::DIVERGED_FILE;
use ringfort_net::event;
use ringfort_ordered::OrderedMap;

impl Folder {
    /// Reads the list. A folder without the file has no diverged replica.
    pub(in crate::node) fn diverged(&self) -> anyhow::Result<OrderedMap<u16, u64>> {
        let advice =
            "save the node's keys with `ringfort backup --data-dir`, and start it once with --rebuild";
        let replicas =
            checksum::read(&self.path.join(DIVERGED_FILE), advice, |json| serde_json::from_slice(json))?;
        Ok(replicas.unwrap_or_default())
    }

    /// Replaces the list. Returns `false`, and logs the reason, if that fails.
    pub(in crate::node) fn keep_diverged(&self, replicas: &OrderedMap<u16, u64>) -> bool {
        write_durably(&self.path, DIVERGED_FILE, serde_json::json!(replicas).to_string().as_bytes())
            .inspect_err(|error| {
                event!(WARN, error = format!("{error:#}"), "the diverged replicas are not recorded")
            })
            .is_ok()
    }
}
