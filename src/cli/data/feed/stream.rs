//! Starts a stream whenever the feed has none, and writes its batches to the backlog.

use std::sync::Arc;
use std::time::Duration;

use super::shared::{Durable, Job, Shared};
use crate::cli::data::backup::copies::Partitions;
use crate::cli::process::pause;
use crate::clock::{Clock as _, SystemClock};
use crate::feed::{Backlog, Batch};
use crate::log::FsDisk;

/// Pause after a failure, and longest time between two looks at the core.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Pause after a batch below [`SMALL_BYTES`], since each costs a sync and a checkpoint.
const BATCH_PAUSE: Duration = Duration::from_millis(3);
const SMALL_BYTES: usize = 1 << 20;

/// Writes the first batch of a stream that goes on, so that its readers find it, and starts the threads.
pub(super) fn start(shared: &Arc<Shared>, mut backlog: Backlog<FsDisk>) -> anyhow::Result<()> {
    let first = shared.feed.lock().take_batch(SystemClock.now());
    first.into_iter().for_each(|batch| write(shared, &mut backlog, batch));
    shared.spawn("backlog", move |shared| {
        loop {
            write(shared, &mut backlog, next_batch(shared));
        }
    })?;
    shared.spawn("start", |shared| {
        loop {
            if shared.feed.lock().needs_start() {
                let problem = begin(shared).err().map(|error| format!("the stream cannot start: {error:#}"));
                shared.set_problem(Job::Start, problem);
            }
            pause(RETRY_PAUSE);
        }
    })
}

fn begin(shared: &Shared) -> anyhow::Result<()> {
    let mut random = [0; 20];
    getrandom::fill(&mut random).map_err(|error| anyhow::anyhow!("no random number: {error}"))?;
    let id = random.map(|byte| format!("{byte:02x}")).concat();
    let cut = Partitions::of(&shared.map()).cut()?;
    tracing::info!(%id, "a new stream starts");
    shared.change(|feed| feed.start(id, &cut.positions, cut.at_ms()));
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
fn write(shared: &Shared, backlog: &mut Backlog<FsDisk>, batch: Batch) {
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
