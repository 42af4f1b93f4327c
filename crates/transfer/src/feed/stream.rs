//! Starts a stream whenever the feed has none, and writes its batches to the backlog.

use std::sync::Arc;
use std::time::Duration;

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::process::pause;

use super::shared::{Durable, Job, Shared};
use super::{history, nodes};
use crate::backup::cut::{self, Cut};
use crate::feed::core::{Backlog, Batch};

/// Pause after a failure, and longest time between two looks at the core.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Pause after a batch below [`SMALL_BYTES`], since each costs a sync and a checkpoint.
const BATCH_PAUSE: Duration = Duration::from_millis(3);
const SMALL_BYTES: usize = 1 << 20;

/// Writes the first batch of a stream that goes on, so that its readers find it, and starts the threads.
pub(super) fn start(shared: &Arc<Shared>, mut backlog: Backlog) -> anyhow::Result<()> {
    let was_closed = !shared.durable().checkpoint.is_open();
    if let Some(stop) = shared.feed.lock().stopped().filter(|_| was_closed) {
        tracing::error!("the feed has stopped: {stop}");
    }
    let first = shared.feed.lock().take_batch(SystemClock.now());
    first.into_iter().for_each(|batch| write(shared, &mut backlog, batch));
    shared.spawn("backlog", move |shared| {
        loop {
            write(shared, &mut backlog, next_batch(shared));
        }
    })?;
    shared.spawn("start", |shared| {
        let mut reported = String::new();
        loop {
            if shared.checks.is_due() && shared.stream_id().is_ok() {
                drop(history::check_cluster(shared, &shared.cluster()));
            }
            if shared.feed.lock().needs_start() {
                let problem = begin(shared).err().map(|error| format!("the stream cannot start: {error:#}"));
                shared.set_problem(Job::Start, problem);
            }
            // The next process may need the nodes to know this id, however soon this one ends.
            if let Some(reached) = history::Reached::of(shared).filter(|reached| reached.id != reported) {
                reported = reached.id;
                nodes::keep_all(shared);
            }
            pause(RETRY_PAUSE);
        }
    })
}

pub(super) fn random_id() -> anyhow::Result<String> {
    let mut random = [0; 20];
    getrandom::fill(&mut random).map_err(|error| anyhow::anyhow!("no random number: {error}"))?;
    Ok(random.map(|byte| format!("{byte:02x}")).concat())
}

fn begin(shared: &Shared) -> anyhow::Result<()> {
    let id = random_id()?;
    let cluster = shared.cluster();
    let Cut { probes, at_ms, .. } = Cut::take(&cluster)?;
    let positions = cut::positions(&cluster.map, &probes);
    let histories: Vec<_> = probes.into_iter().map(|probe| probe.history).collect();
    shared.change(|feed| {
        // The gap may hide a loss, and the readers of a new stream give up their data.
        feed.check_histories(&feed.state_ids(), &histories);
        feed.start(id, &positions, &histories, at_ms);
    });
    if let Ok(id) = shared.stream_id() {
        tracing::info!(%id, "a new stream starts");
    }
    Ok(())
}

fn next_batch(shared: &Shared) -> Batch {
    let mut feed = shared.feed.lock();
    loop {
        if let Some(batch) = feed.take_batch(SystemClock.now()) {
            return batch;
        }
        shared.news.wait_for(&mut feed, RETRY_PAUSE);
    }
}

/// Stores a batch however long that takes, and only then shows it to readers and nodes.
fn write(shared: &Shared, backlog: &mut Backlog, batch: Batch) {
    if batch.checkpoint.gaps != shared.durable().checkpoint.gaps {
        let cause = &batch.checkpoint.last_gap;
        if shared.feed.lock().stopped().is_some() {
            tracing::error!("the feed has stopped: {cause}");
        } else {
            tracing::warn!("the stream has a gap, so its readers must copy afresh: {cause}");
        }
    }
    while let Err(error) = backlog.append(&batch) {
        shared.set_problem(Job::Backlog, Some(format!("the stream stands still: {error}")));
        pause(RETRY_PAUSE);
    }
    shared.set_problem(Job::Backlog, None);
    shared.durable.send_replace(Arc::new(Durable { checkpoint: batch.checkpoint, extent: backlog.extent() }));
    if batch.bytes.len() < SMALL_BYTES {
        pause(BATCH_PAUSE);
    }
}
