//! Makes the RDB file with which a reader begins, and finds the offset of the stream to which it belongs.
//!
//! The merge stands still while a backup's cut is taken, and then goes on exactly up to that cut. Readers share a copy only
//! if they have asked before its cut, so a copy has every write that was acknowledged before its request.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Condvar, Mutex};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_net::logging;
use ringfort_rdb::Features;
use ringfort_rdb::payload::Checksum;
use ringfort_rdb::write::file as records;
use ringfort_store::{Export, Exported};
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::progress::{self, Progress, Stdout};
use ringfort_wire::backup::LAST_RESTORE;
use tokio::sync::oneshot;

use super::shared::{Deadline, Job, Shared, StreamOffset};
use super::{history, nodes};
use crate::backup::cut::{self, Cut};
use crate::backup::pins::Pins;
use crate::backup::{self, read};
use crate::feed::core::{Feed, Lacking, Stop};
use crate::summed_file::SummedFile;

/// Most copies on the disk, including the one that is being written.
const COPIES_MAX: usize = 2;
/// How long a copy tries to get its cut.
const CUT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Replicas ask again every second, and a copy that fails has cost the nodes as much as one that succeeds.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Bytes after which the file is synced. Otherwise a sync of the backlog may have to wait for gigabytes.
const SYNC_BYTES: u64 = 8 << 20;

/// A complete copy. Its file has no name, and goes with its last reader.
pub(super) struct FullCopy {
    pub(super) file: File,
    pub(super) bytes: u64,
    pub(super) at: StreamOffset,
}

/// A copy, or the error reply for its reader.
pub(super) type Outcome = Result<Arc<FullCopy>, String>;

/// The readers that wait for the next copy.
#[derive(Default)]
pub(super) struct Orders {
    waiting: Mutex<Vec<oneshot::Sender<Outcome>>>,
    arrived: Condvar,
}

/// A cut that the stream has reached.
struct Start {
    cluster: Cluster,
    cut: Cut,
    pins: Pins,
    at: StreamOffset,
    libraries: Vec<Vec<u8>>,
    last_restore: u64,
}

impl Orders {
    pub(super) fn add(&self) -> oneshot::Receiver<Outcome> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|order| !order.is_closed());
        waiting.push(sender);
        self.arrived.notify_one();
        receiver
    }

    fn take(&self) -> Vec<oneshot::Sender<Outcome>> {
        let mut waiting = self.waiting.lock();
        self.arrived.wait_while(&mut waiting, |waiting| waiting.iter().all(oneshot::Sender::is_closed));
        std::mem::take(&mut *waiting)
    }
}

/// Makes one copy after the other, for as long as readers ask.
pub(super) fn run(shared: &Arc<Shared>) {
    let mut copies: Vec<Weak<FullCopy>> = Vec::new();
    loop {
        copies.retain(|copy| copy.strong_count() != 0);
        if copies.len() >= COPIES_MAX {
            pause(RETRY_PAUSE);
            continue;
        }
        let orders = shared.orders.take();
        let is_wanted = || !orders.iter().all(oneshot::Sender::is_closed);
        let outcome =
            make(shared, &is_wanted).map(Arc::new).map_err(|error| match error.downcast::<Stop>() {
                Ok(stop) => {
                    shared.change(|feed| feed.stop(stop.clone()));
                    stopped_reply(&stop)
                }
                Err(error) => {
                    let problem = format!("the last copy has failed: {error:#}");
                    shared.set_problem(Job::Copy, is_wanted().then(|| problem.clone()));
                    format!("LOADING {problem}")
                }
            });
        orders.into_iter().for_each(|order| drop(order.send(outcome.clone())));
        match outcome {
            Ok(copy) => copies.push(Arc::downgrade(&copy)),
            Err(_) => pause(FAILURE_PAUSE),
        }
    }
}

pub(super) fn stopped_reply(stop: &Stop) -> String {
    let code = if matches!(stop, Stop::GoneBack(_)) { Stop::GONE_BACK } else { "ERR" };
    format!("{code} the feed has stopped: {stop}")
}

/// Makes an RDB file with the present function libraries, and no key.
pub(super) fn functions_file(shared: &Shared) -> anyhow::Result<Vec<u8>> {
    let libraries = backup::libraries(&shared.cluster())?;
    let (mut file, mut checksum) = (Vec::new(), Checksum::default());
    records::header(records::Format::Common, &mut file);
    libraries.iter().for_each(|code| records::library(code, &mut file));
    file.push(records::END);
    checksum.write(&file);
    file.extend(checksum.to_bytes());
    Ok(file)
}

fn make(shared: &Shared, is_wanted: &dyn Fn() -> bool) -> anyhow::Result<FullCopy> {
    let (started_us, deadline) = (SystemClock.now().boot_us, Deadline::after(CUT_TIMEOUT));
    let file = shared.setup.folder.create_unnamed()?;
    cut::shorten_logs(&shared.cluster());
    let start = loop {
        let start = reach_cut(shared, deadline);
        shared.change(Feed::release);
        let is_lasting = |error: &anyhow::Error| error.is::<Stop>() || error.is::<AccessDenied>();
        match start {
            Err(error) if !is_lasting(&error) && !deadline.is_over() && is_wanted() => pause(RETRY_PAUSE),
            start => break start?,
        }
    };
    let (copy, keys) = write(shared, file, start, is_wanted)?;
    let ms = (SystemClock.now().boot_us - started_us) / 1000;
    shared.set_problem(Job::Copy, None);
    tracing::info!(keys, bytes = copy.bytes, ms, offset = copy.at.offset, "a copy is ready");
    Ok(copy)
}

fn reach_cut(shared: &Shared, deadline: Deadline) -> anyhow::Result<Start> {
    let id = shared.stream_id()?;
    nodes::ask_any(shared, |mut client| nodes::fetch_map(shared, &mut client))?;
    let cluster = shared.cluster();
    // Read this before the cut. A later restore must still be news to the reader when it needs its next copy.
    let last_restore = shared.map().last_restore();
    history::check_cluster(shared, &cluster)?;
    // Meet a missing leader or a long lag before the other readers have to wait.
    shared.reach(&id, &cut::positions(&cluster.map, &cut::probe_once(&cluster)?), deadline, |_| {})?;
    shared.change(Feed::hold);
    let cut = Cut::take(&cluster)?;
    let positions = cut::positions(&cluster.map, &cut.probes);
    anyhow::ensure!(shared.change(|feed| feed.stop_at(&positions)), "the stream is past the cut");
    let mut libraries = Vec::new();
    // Pin at once, before a replica compacts its log, but let no slow node keep the merge waiting.
    let (at, pinned) = std::thread::scope(|scope| {
        let pinning = scope.spawn(|| Pins::start(&cluster, &cut));
        let at = shared.reach(&id, &positions, deadline, |feed| {
            libraries = feed.libraries().map(|(_, codes)| codes.to_vec()).unwrap_or_default();
            feed.release();
        });
        (at, pinning.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    Ok(Start { at: at?, pins: pinned?, cluster, cut, libraries, last_restore })
}

/// Returns the copy with the number of its keys.
fn write(
    shared: &Shared,
    file: File,
    Start { cluster, cut, pins, at, libraries, last_restore }: Start,
    is_wanted: &dyn Fn() -> bool,
) -> anyhow::Result<(FullCopy, u64)> {
    let dialect = &shared.setup.dialect;
    let cannot_write = || format!("cannot write in {}", shared.setup.folder.disk.folder().display());
    let mut head = Vec::new();
    records::header(dialect.format(), &mut head);
    records::aux("ctime", &(SystemClock.now().wall_ms / 1000).to_string(), &mut head);
    records::aux("ringfort-ver", env!("CARGO_PKG_VERSION"), &mut head);
    records::aux(LAST_RESTORE, &last_restore.to_string(), &mut head);
    libraries.iter().for_each(|code| records::library(code, &mut head));
    dialect.last_database().into_iter().for_each(|number| records::database(number, &mut head));
    let mut out = SummedFile::new(file, Some(SYNC_BYTES));
    out.write_all(&head).with_context(cannot_write)?;

    let options = progress::Options { json: logging::format() == Some(logging::Format::Json) };
    let mut totals = Exported::default();
    read::each_partition(&cluster, &cut, &pins, &Progress::new(options, Stdout::Data), |machine| {
        anyhow::ensure!(is_wanted(), "its readers have left");
        let is_continued = shared.durable().continues(at.id.as_bytes(), at.offset);
        anyhow::ensure!(is_continued, "the stream has had a gap meanwhile, or --backlog is too small");
        let on_key = &mut |database: u8, key: &[u8], features: Features| {
            dialect.admit(database, key, features).map_err(io::Error::other)
        };
        // At time 0 nothing has expired. The stream deletes such a key, or a transaction that holds it renews it.
        Export { format: dialect.format(), backlen: dialect.backlen(), on_key }
            .write(machine.store(), 0, &mut totals, &mut out)
            .or_else(|error| Err(Stop::from(error.downcast::<Lacking>().with_context(cannot_write)?).into()))
    })?;
    out.end().with_context(cannot_write)?;
    Ok((FullCopy { file: out.file, bytes: out.bytes, at }, totals.keys))
}
