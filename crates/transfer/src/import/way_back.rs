//! Recognises a server of the source that has become a replica of this cluster's feed.
//!
//! A paused replica applies nothing, so the hold must let it go. The import does not ask the server's new primary, since that
//! would send it the source's password. It asks the nodes, to which each feed reports its replication id.

use ringfort_cluster::node_report::FeedStatus;
use ringfort_toolkit::access::find::{address_of, connect, in_parallel, query_json};
use serde::Deserialize;

use super::live::Live;
use crate::import::core::Info;

/// What the nodes know of the cluster's feeds.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct OwnFeeds {
    feeds: Vec<FeedStatus>,
    /// Whether a feed's cut-over is final. The nodes no longer list that feed.
    #[serde(skip)]
    has_cut_over: bool,
}

impl OwnFeeds {
    /// Asks all nodes. Those that do not answer are left out.
    pub(super) fn ask(live: &Live<'_>) -> Self {
        let Ok(map) = live.cluster.map() else { return Self::default() };
        let answers =
            in_parallel(&map.nodes, |node| query_json::<Self>(&mut connect(address_of(node))?, "NODE"));
        Self {
            feeds: answers.into_iter().flatten().flat_map(|answer| answer.feeds).collect(),
            has_cut_over: map
                .following()
                .fence()
                .is_some_and(|fence| fence.is_final && fence.databases == u32::MAX),
        }
    }

    /// Whether a server that no longer has the source's data has this cluster's instead.
    pub(super) fn have_filled(&self, info: &Info) -> bool {
        let has_filled =
            |feed: &FeedStatus| feed.replication_id.as_ref().is_some_and(|id| info.has_history(id));
        self.has_cut_over || self.feeds.iter().any(has_filled)
    }

    /// Whether a replica's primary may be a feed whose latest replication id has not reached the nodes yet.
    pub(super) fn may_serve(&self, info: &Info) -> bool {
        self.feeds.iter().any(|feed| feed.listen.rsplit(':').next() == info.get("master_port"))
    }
}
