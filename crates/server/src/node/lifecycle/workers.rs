//! Starts the workers' threads, and reports how they end.

use crate::node::control::Control;
use crate::node::{memory, random};
use ringfort_engine::failpoint;
use ringfort_engine::log::{LogError, LogOptions, SEGMENT_BYTES_DEFAULT};
use ringfort_engine::shard::limits::Limits;
use ringfort_engine::worker::WorkerOptions;
use ringfort_engine::worker::core::{COMPACT_BYTES_MIN, DISK_FREE_MIN};
use ringfort_engine::worker::shell::{self, Inbox, ShellOptions};
use ringfort_net::system::spawn_thread;
use ringfort_wire::ClusterMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;

/// Without a disk, the size of a segment, and of a log that is compacted for a backup. Both take memory.
const MEMORY_LOG_BYTES: u64 = 4 << 20;

/// A worker's index and the result that its thread ended with.
pub(super) type Ended = (u16, anyhow::Result<()>);

/// The running worker threads.
pub(super) struct Workers {
    pub(super) inboxes: Vec<Arc<Inbox>>,
    pub(super) ended: mpsc::Receiver<Ended>,
}

impl Workers {
    /// Starts the workers and waits until all have loaded their snapshots. They then block until `may_work` is set.
    pub(super) async fn start(
        control: &Control,
        map: ClusterMap,
        is_suspect: bool,
        may_work: &Arc<OnceLock<()>>,
    ) -> anyhow::Result<Self> {
        let shared = &control.shared;
        let inboxes: Vec<Arc<Inbox>> = (0..shared.workers).map(|_| Arc::default()).collect();
        let count = usize::from(shared.workers);
        let (ready, mut readies) = mpsc::channel::<()>(count);
        let (end, mut ended) = mpsc::channel::<Ended>(count);
        let limits = Limits::within(memory::own_memory(shared, Some(&map)) / u64::from(shared.workers));
        let map = Arc::new(map);
        let bytes = |on_disk: u64| if shared.has_disk { on_disk } else { MEMORY_LOG_BYTES };
        let segment_bytes = failpoint::limit("segment_bytes", bytes(SEGMENT_BYTES_DEFAULT));
        let log =
            LogOptions { last_stop: control.folder.last_stop(), segment_bytes, ..LogOptions::default() };
        for worker in 0..shared.workers {
            let options = ShellOptions {
                core: WorkerOptions {
                    worker,
                    node: control.node.clone(),
                    log,
                    is_restart: true,
                    has_run: control.folder.has_run(),
                    is_suspect,
                    seed: random()? as u64,
                    compact_bytes_min: failpoint::limit("compact_bytes_min", bytes(COMPACT_BYTES_MIN)),
                    disk_free_min: DISK_FREE_MIN,
                    limits,
                },
                folder: control.folder.worker_path(worker),
                map: Arc::clone(&map),
                shared: Arc::clone(shared),
                secret: control.secret.clone(),
                inboxes: inboxes.clone(),
            };
            let (ready, end, may_work) = (ready.clone(), end.clone(), Arc::clone(may_work));
            spawn_thread(&format!("worker-{worker}"), move || {
                let folder = options.folder.clone();
                let result = shell::run(options, || {
                    let _ = ready.blocking_send(());
                    // This cannot hang: if startup fails before setting it, the process exits.
                    may_work.wait();
                });
                let _ = end.blocking_send((worker, result.map_err(|error| name_folder(error, &folder))));
            })?;
        }
        for _ in 0..count {
            tokio::select! {
                biased;
                end = ended.recv() => return Err(end_error(end)),
                _ = readies.recv() => {}
            }
        }
        Ok(Self { inboxes, ended })
    }
}

/// The error with which the node stops when a worker has failed, or has ended unasked.
pub(super) fn end_error(end: Option<Ended>) -> anyhow::Error {
    match end {
        Some((worker, Err(error))) => error.context(format!("worker {worker} had to stop")),
        _ => anyhow::anyhow!("a worker ended by itself"),
    }
}

/// Adds the worker's folder to a log error that names only a file.
fn name_folder(error: anyhow::Error, folder: &Path) -> anyhow::Error {
    let folder = folder.display().to_string();
    let is_of_log = error.chain().any(|cause| cause.is::<LogError>());
    if is_of_log && !format!("{error:#}").contains(&folder) {
        error.context(format!("in {folder}"))
    } else {
        error
    }
}
