//! Owns the commands between their arrival and their groups, and the state of the reads that are executed in batches.
//!
//! Commands come from the [links] of proxies, from the [clients] of the node's own port, and as the [local
//! reads](local_reads) of its proxy port. Each is checked, and then queued at its group, sent to the worker that owns
//! the group, or deferred. Replies leave through the buffers in the [`Context`].

mod admission;
mod clients;
mod fast_path;
mod leader_wait;
mod links;
mod local_reads;
mod other_workers;
mod reads;
mod scans;
mod split_ports;
mod transactions;

pub(super) use links::DISK_FULL;
pub(super) use links::split::are_links_quiet;
pub(super) use local_reads::read_index::read_index_request;

use super::{Context, Replicas};
use crate::shard::functions::Allowance;
use fast_path::FastPath;
use local_reads::LocalReads;
use reads::ReadBatch;
use ringfort_session::meta_requests::MetaRequests;
use ringfort_session::random::Random;
use ringfort_wire::{ClusterMap, settings};
use scans::Scans;
use split_ports::SplitPause;

/// The commands that one worker has accepted and not yet passed on.
pub(super) struct Commands {
    /// Clients whose next command waits for the end of CLIENT PAUSE.
    paused_clients: Vec<u64>,
    split_pause: SplitPause,
    fast_path: FastPath,
    batch: ReadBatch,
    local_reads: LocalReads,
    scans: Scans,
    meta_requests: MetaRequests,
    /// The setting `replica-max-staleness-ms`, in µs.
    read_age_us_max: u64,
    libraries_allowance: Allowance,
    random: Random,
    /// A reusable buffer for one encoded command or reply.
    scratch: Vec<u8>,
}

impl Commands {
    pub(super) fn new(cx: &Context, map: &ClusterMap) -> Self {
        Self {
            paused_clients: Vec::new(),
            split_pause: SplitPause::default(),
            fast_path: FastPath::default(),
            batch: ReadBatch::default(),
            local_reads: LocalReads::new(cx.options.seed),
            scans: Scans::default(),
            meta_requests: MetaRequests::default(),
            read_age_us_max: read_age_us_max(map),
            libraries_allowance: Allowance::default(),
            random: Random::new(cx.options.seed),
            scratch: Vec::new(),
        }
    }

    pub(super) fn follow_map(&mut self, map: &ClusterMap) {
        self.read_age_us_max = read_age_us_max(map);
    }

    /// Renews the share of a tick in which function libraries are passed to partitions.
    pub(super) fn renew_libraries_allowance(&mut self) {
        self.libraries_allowance = Allowance::default();
    }

    #[inline]
    pub(super) fn local_reads(&mut self) -> &mut LocalReads {
        &mut self.local_reads
    }

    /// Whether a turn would have commands to execute or to answer.
    #[inline]
    pub(super) fn wants_turn(&self, cx: &Context, replicas: &Replicas) -> bool {
        !self.batch.is_empty()
            || !self.fast_path.clients.is_empty()
            || !cx.executed.is_empty()
            || self.local_reads.has_news()
            || !cx.ports.scan_replies.is_empty()
            || self.has_split_work_on_ports(cx, replicas)
    }

    /// Whether clients wait for the end of a pause, a split or an election.
    pub(super) fn has_waiting_clients(&self, cx: &Context) -> bool {
        !self.paused_clients.is_empty() || !cx.ports.deferred.is_empty()
    }
}

/// The staleness up to which followers answer reads without waiting, µs.
fn read_age_us_max(map: &ClusterMap) -> u64 {
    // Such a cache has followers only while a partition moves, and promises that nobody reads an old value.
    if map.empties_lost_partitions() {
        return 0;
    }
    let ms = map.setting_integer(settings::REPLICA_MAX_STALENESS_MS);
    u64::try_from(ms).unwrap_or(0).saturating_mul(1000)
}
