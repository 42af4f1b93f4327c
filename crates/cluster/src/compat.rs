//! Names that version 0.2.0 exported and that have since been renamed or extended.
//!
//! They keep code that was written against that version compiling. Each submodule holds the aliases of one public module, which
//! re-exports them in its last line. Methods cannot be aliased, so they forward to their new names.

use crate::config::NodeConfig;

pub(crate) mod down {
    #[doc(no_inline)]
    pub use crate::meta::down::{down_change as judged, is_monitored as is_watched, usable_nodes as able};
}

pub(crate) mod plan {
    #[doc(no_inline)]
    pub use crate::meta::plan::{
        ObservedCluster as Facts, ObservedGroup as GroupFacts, ObservedNode as NodeFacts,
    };
    use crate::meta::plan::{ObservedCluster, Plan, Refusal, Wanted, plan_change};
    use ringfort_wire::ClusterMap;

    /// Plans the change from the cluster in `map` to the wanted membership. The key `leaders` stays as it is.
    ///
    /// # Errors
    /// The reasons why the change is not allowed, or not safe right now.
    pub fn plan(map: &ClusterMap, wanted: &Wanted, observed: &ObservedCluster) -> Result<Plan, Vec<Refusal>> {
        plan_change(map, wanted, map.leader_preference(), observed)
    }
}

pub(crate) mod recover {
    #[doc(no_inline)]
    pub use crate::meta::recover::{
        has_majority_reported as is_majority_heard, mark_started as begun, quarantine_report as aside,
        record_quarantined as asides, unreported as unheard,
    };
}

impl NodeConfig {
    /// The former name of [`Self::advertised_client`].
    #[deprecated(since = "0.3.0", note = "renamed to `advertised_client`")]
    pub fn told_client(&self) -> String {
        self.advertised_client()
    }

    /// The former name of [`Self::advertised_tls_client`].
    #[deprecated(since = "0.3.0", note = "renamed to `advertised_tls_client`")]
    pub fn told_tls_client(&self) -> Option<String> {
        self.advertised_tls_client()
    }

    /// The former name of [`Self::advertised_peer`].
    #[deprecated(since = "0.3.0", note = "renamed to `advertised_peer`")]
    pub fn told_peer(&self) -> String {
        self.advertised_peer()
    }
}
