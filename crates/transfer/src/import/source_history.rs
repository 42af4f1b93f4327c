//! Finds out whether the source still has all that the import has got from it (`docs/internals/histories.md`). If it has gone
//! back, the cluster may be the only good copy.

use std::sync::atomic::Ordering::SeqCst;

use ringfort_resp::reply::Value;
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::process::pause;
use ringfort_wire::feed::StateId;
use serde::{Deserialize, Serialize};

use super::feed::Feed;
use super::live::Live;
use super::server::Server;
use crate::import::core::Info;
use crate::import::core::cut_over::POLL;

/// What is known of the source of a stream.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SourceHistory {
    /// The address and the run id of the process that has sent it last.
    process: Option<(String, String)>,
    /// The states of the partitions behind a feed.
    state_ids: Vec<StateId>,
    /// The offset up to which the state ids cover the stream.
    pub(super) covered: Option<u64>,
    /// The [last restore](ringfort_wire::backup::LAST_RESTORE) that a loaded copy has named.
    pub(super) last_restore: u64,
}

/// How a copy relates to the keys that it would replace, the most doubtful last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// An earlier process has begun to load the copy.
    Accepted,
    #[default]
    Related,
    /// The copy's server shares no replication id with the server of the previous copy.
    Unrelated,
    /// The copy's server has restarted without the latest writes.
    Older,
}

/// Following the source would delete what it seems to have lost.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct SourceLoss(pub(super) String);

impl SourceHistory {
    pub(super) fn set_process(&mut self, address: String, info: &Info) {
        self.process = info.get("run_id").map(|run_id| (address, run_id.to_owned()));
    }

    /// Whether the Redis at `address` has restarted from a file that lacks the stream `id` up to `offset`. Only an RDB file
    /// tells its place in the stream, and only from Redis 7.0 on.
    fn has_gone_back(&self, address: &str, info: &Info, id: &str, offset: u64) -> bool {
        let has_restarted = self
            .process
            .as_ref()
            .is_some_and(|(at, run_id)| at == address && info.get("run_id") != Some(run_id));
        let major =
            info.get("redis_version").and_then(|version| version.split('.').next()?.parse::<u32>().ok());
        let would_tell = major >= Some(7) && info.get("aof_enabled") == Some("0");
        let is_successor = info.get("master_replid2") == Some(id);
        has_restarted
            && if is_successor {
                info.number("second_repl_offset") <= Some(offset)
            } else {
                would_tell && !info.has_history(id)
            }
    }
}

/// Judges the copy that the server with `info` begins to send, in place of the present stream.
pub(super) fn relation(feed: &Feed<'_>, info: &Info) -> Relation {
    let Some(id) = feed.servers.id() else { return Relation::Related };
    let (address, offset) = (feed.servers.primary(), feed.stream().last_write());
    if feed.history.lock().has_gone_back(&address, info, &id, offset) {
        Relation::Older
    } else if feed.servers.ids().is_related(info) {
        Relation::Related
    } else {
        Relation::Unrelated
    }
}

/// Tells a feed what a new copy must include.
///
/// # Errors
/// The connection fails, or the feed reaches no node.
pub(super) fn announce(live: &Live<'_>, connection: &mut Client) -> anyhow::Result<()> {
    let feed = &live.feeds[0];
    let mut words = vec![b"REPLCONF".to_vec(), b"HOLDS".to_vec(), Vec::new()];
    if !live.accepts_loss.load(SeqCst) {
        let offset = feed.stream().last_write();
        let history = feed.history.lock().clone();
        words[2] = StateId::encode_all(&history.state_ids);
        if let Some(id) = feed.servers.id().filter(|_| history.covered < Some(offset)) {
            words.extend([id.into_bytes(), offset.to_string().into_bytes()]);
        }
    }
    connection.try_call(&words).map(drop)
}

/// Fetches a feed's state ids whenever it has sent writes, until the import ends.
///
/// # Errors
/// The folder cannot be written.
pub(super) fn follow_state_ids(live: &Live<'_>) -> anyhow::Result<()> {
    let feed = &live.feeds[0];
    let mut server = Server::new(&feed.primary.access, feed.servers.primary());
    while !live.threads.is_over() {
        let stream = feed.stream();
        let is_due =
            !stream.has_ended.load(SeqCst) && feed.history.lock().covered < Some(stream.last_write());
        if is_due
            && let Ok(reply) = server.call(&["REPLCONF", "STATEIDS"])
            && let Some([Value::Bulk(id), offset, Value::Bulk(state_ids)]) = reply.elements()
            && let Ok(state_ids) = StateId::decode_all(state_ids)
        {
            let mut history = feed.history.lock();
            // The state ids of another stream may be those of a cluster that has gone back.
            if feed.servers.id().is_some_and(|own| own.as_bytes() == id) && !state_ids.is_empty() {
                history.state_ids = state_ids;
                history.covered = offset.as_integer().map(i64::cast_unsigned);
            }
            drop(history);
            live.save_source_history(feed)?;
        }
        pause(POLL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_from_an_older_rdb_file_has_gone_back() {
        let history = SourceHistory {
            process: Some(("here".to_owned(), "first".to_owned())),
            ..SourceHistory::default()
        };
        for (address, fields, expected) in [
            ("here", "master_replid2:id second_repl_offset:101", false),
            ("here", "master_replid2:id second_repl_offset:100", true),
            ("replica", "master_replid2:id second_repl_offset:100", false),
            ("here", "master_replid2:older", true),
            ("here", "run_id:first", false),
            ("here", "aof_enabled:1", false),
            ("here", "redis_version:6.2.0", false),
        ] {
            let text = format!("run_id:second redis_version:7.0.0 aof_enabled:0 {fields}");
            let pairs = text.split(' ').filter_map(|field| field.split_once(':'));
            let info = Info(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
            assert_eq!(history.has_gone_back(address, &info, "id", 100), expected, "{address} {fields}");
        }
    }
}
