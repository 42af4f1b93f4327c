//! A worker's thread: moves bytes between sockets and the [`WorkerCore`], and runs its turns.
//!
//! Connection tasks only read into the core and wake the one turn task, which lets all sockets that are ready be
//! read first. Nobody awaits a send: what a socket does not take at once stays in a bounded buffer, and its own task
//! sends it when the socket is writable.

mod alarm;
mod clients;
mod inbox;
mod links;
mod peers;
pub(crate) mod refusals;
mod snapshots;
mod threads;

pub use inbox::{Inbox, Input};

use super::core::{Job, JobDone, WorkerCore, WorkerOptions};
use super::shared::Shared;
use crate::clock::{Clock as _, SystemClock};
use crate::failpoint::{self, Point};
use crate::log::{FsDisk, LogError};
use alarm::Alarm;
use clients::ClientConnection;
use links::Connection;
use peers::PeerLink;
use ringfort_proxy::pace::BulkPace;
use ringfort_proxy::stream::{self, ClientStream};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, MetaAnswer, PeerSecret};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use threads::{job_thread, yield_to_turns};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// Most bytes read from one socket at a time, so that no client holds up the others.
const READ_BYTES: usize = 64 << 10;
const _: () = assert!(READ_BYTES >= ClientStream::READ_BYTES_MIN);
/// Most bytes written to one socket before the others have their turn.
const WRITE_BYTES: usize = 128 << 10;

/// How a worker's thread is started.
#[derive(Debug)]
pub struct ShellOptions {
    /// For the core.
    pub core: WorkerOptions,
    /// Folder of its log.
    pub folder: PathBuf,
    /// The map to start from.
    pub map: Arc<ClusterMap>,
    /// What all workers share.
    pub shared: Arc<Shared>,
    /// What is proven on every link to another node.
    pub secret: Option<PeerSecret>,
    /// The queues of all workers of the node, this one's included.
    pub inboxes: Vec<Arc<Inbox>>,
}

/// Runs a worker until [`Input::Stop`]; `ready` is called when its data are read, and it works when that returns.
///
/// # Errors
/// Its data cannot be read, or it cannot go on: the process must stop.
pub fn run(options: ShellOptions, ready: impl FnOnce()) -> anyhow::Result<()> {
    let disk = FsDisk::open(&options.folder)?;
    let core = WorkerCore::new(options.core.clone(), Arc::clone(&options.shared), &options.map, disk)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let worker = options.core.worker;
    let inbox = Arc::clone(&options.inboxes[usize::from(worker)]);
    core.set_wake({
        let inbox = Arc::clone(&inbox);
        move || inbox.wake.notify_one()
    });
    let (syncs, sync_thread) = job_thread(format!("log-{worker}"), &inbox, || {})?;
    // Snapshots may be large: the log's syncs, for which writes wait, must not queue behind them.
    let (snapshots, snapshot_thread) = job_thread(format!("snapshot-{worker}"), &inbox, yield_to_turns)?;
    let transfers = snapshots::Transfers::start(worker)?;
    let shell = Rc::new(Shell {
        core: RefCell::new(core),
        clock: SystemClock,
        inbox,
        inboxes: options.inboxes,
        shared: options.shared,
        secret: options.secret,
        syncs,
        snapshots,
        transfers,
        received: RefCell::new(BTreeMap::new()),
        meta_writes: RefCell::new(BTreeMap::new()),
        meta_number: Cell::new(0),
        node: options.core.node,
        worker,
        peers: RefCell::new(BTreeMap::new()),
        pace: Rc::default(),
        links: RefCell::new(BTreeMap::new()),
        clients: RefCell::new(BTreeMap::new()),
        is_leaving: Cell::new(false),
        client_buffer: RefCell::new(vec![0; READ_BYTES].into_boxed_slice()),
    });
    ready();
    let result = tokio::task::LocalSet::new().block_on(&runtime, Rc::clone(&shell).main());
    let last_sync = shell.core.borrow_mut().last_sync();
    let inbox = Arc::clone(&shell.inbox);
    drop(shell);
    drop(runtime);
    let _ = (sync_thread.join(), snapshot_thread.join());
    result.map_err(|error| first_cause(error, &inbox))?;
    late_failure(&inbox)?;
    failpoint::hit(Point::StopSync)?;
    last_sync.run().map_err(|error| first_cause(error.into(), &inbox))
}

/// Once a sync has failed the log refuses everything; why it has may still be on its way from the log's thread.
fn first_cause(error: anyhow::Error, inbox: &Inbox) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(LogError::Failed)) {
        return error;
    }
    while let Some(input) = inbox.queue.pop() {
        if let Input::Job(JobDone::Synced(Err(cause)), _) = input {
            return cause.into();
        }
    }
    error
}

/// What was under way when the worker stopped may have met a failed sync, after which the stop is none as planned.
fn late_failure(inbox: &Inbox) -> anyhow::Result<()> {
    while let Some(input) = inbox.queue.pop() {
        match input {
            Input::Job(JobDone::Synced(Err(error)), _) => return Err(error.into()),
            Input::Job(JobDone::Snapshot(_, _, Err(error)), _) if error.is_failed_sync() => {
                return Err(error.into());
            }
            Input::Job(JobDone::Received(_, _, _, Err(error)), _)
                if error.downcast_ref().is_some_and(LogError::is_failed_sync) =>
            {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(())
}

struct Shell {
    core: RefCell<WorkerCore<FsDisk>>,
    clock: SystemClock,
    inbox: Arc<Inbox>,
    inboxes: Vec<Arc<Inbox>>,
    shared: Arc<Shared>,
    secret: Option<PeerSecret>,
    syncs: crossbeam::channel::Sender<Job<FsDisk>>,
    snapshots: crossbeam::channel::Sender<Job<FsDisk>>,
    transfers: snapshots::Transfers,
    /// Received snapshots (group, index) whose sender waits to hear that they are durable.
    received: RefCell<BTreeMap<(u16, u64), oneshot::Sender<bool>>>,
    /// Changes of the cluster map, by their numbers, whose sender waits.
    meta_writes: RefCell<BTreeMap<u64, oneshot::Sender<MetaAnswer>>>,
    meta_number: Cell<u64>,
    node: NodeId,
    worker: u16,
    peers: RefCell<BTreeMap<(NodeId, u16), Rc<PeerLink>>>,
    links: RefCell<BTreeMap<u64, Rc<Connection>>>,
    clients: RefCell<BTreeMap<u64, Rc<ClientConnection>>>,
    is_leaving: Cell<bool>,
    /// For replies of megabytes to clients and proxies.
    pace: Rc<BulkPace>,
    /// What every client's task reads into; nobody holds it across an await.
    client_buffer: RefCell<Box<[u8]>>,
}

impl Shell {
    /// The turn task.
    async fn main(self: Rc<Self>) -> anyhow::Result<()> {
        self.follow_peers();
        let mut alarm = Alarm::new()?;
        let (mut alarm_us, mut followed_us) = (None, 0);
        loop {
            let next_us = self.core.borrow().next_tick_us();
            if alarm_us != Some(next_us) {
                alarm.set(next_us)?;
                alarm_us = Some(next_us);
            }
            if self.core.borrow().wants_turn() {
                tokio::task::yield_now().await;
            } else {
                tokio::select! {
                    biased;
                    () = self.inbox.wake.notified() => {
                        // Lets every socket that is ready be read, so that this turn serves them all.
                        tokio::task::yield_now().await;
                    }
                    passed = alarm.passed() => {
                        passed?;
                        alarm_us = None;
                    }
                }
            }
            self.core.borrow_mut().pass_time(self.clock.now());
            if self.take_inputs()? {
                return Ok(());
            }
            let next_us = self.core.borrow().next_tick_us();
            if next_us != std::mem::replace(&mut followed_us, next_us) {
                self.follow_peers();
            }
            self.core.borrow_mut().turn(&self.clock)?;
            self.flush();
            if self.core.borrow().has_long_work() {
                // This thread will not sleep for a while: whoever it has just woken on its processor goes first.
                std::thread::yield_now();
            }
        }
    }

    /// Sends what the turn has produced: one write to each peer, link and client.
    fn flush(self: &Rc<Self>) {
        let now = self.clock.now();
        let (sends, jobs) = {
            let mut core = self.core.borrow_mut();
            core.send_raft_output(|node, worker, bytes| self.send_to_peer(node, worker, bytes));
            (core.take_snapshot_sends(), core.take_jobs())
        };
        for job in jobs {
            // The threads live as long as these senders.
            let _ = match job {
                Job::Sync(_) => self.syncs.send(job),
                Job::Rewrite(_)
                | Job::Write { .. }
                | Job::Snapshot { .. }
                | Job::Received { .. }
                | Job::Free(_) => self.snapshots.send(job),
            };
        }
        self.flush_workers();
        let links = self.core.borrow_mut().take_touched_links(now);
        for id in links {
            self.flush_link(id, None);
        }
        let clients = self.core.borrow_mut().take_touched_clients(now);
        for id in clients {
            self.flush_client(id, None);
        }
        for (number, answer) in self.core.borrow_mut().take_meta_answers() {
            if let Some(sender) = self.meta_writes.borrow_mut().remove(&number) {
                // Nobody waits any more when the link broke.
                let _ = sender.send(answer);
            }
        }
        for (errand, write) in self.core.borrow_mut().take_errands() {
            spawn_local(Rc::clone(self).run_errand(errand, write));
        }
        for send in sends {
            spawn_local(Rc::clone(self).send_snapshot(send));
        }
        if self.is_leaving.get() && self.core.borrow().has_left() {
            self.inbox.has_left.store(true, Ordering::Release);
        }
    }
}

/// What a socket took; an error when it is of no use any more.
fn sent(result: io::Result<usize>) -> io::Result<usize> {
    match result {
        Err(error) if !stream::is_fatal(&error) => Ok(0),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_ends_for_a_failed_sync_says_why_it_failed() {
        let inbox = Inbox::default();
        assert_eq!(first_cause(LogError::Failed.into(), &inbox).to_string(), LogError::Failed.to_string());
        let cause = LogError::Full { file: "log-1".into() };
        let said = cause.to_string();
        inbox.push(Input::Leave);
        inbox.push(Input::Job(JobDone::Synced(Err(cause)), 7));
        assert_eq!(first_cause(anyhow::anyhow!("another"), &inbox).to_string(), "another");
        assert_eq!(first_cause(LogError::Failed.into(), &inbox).to_string(), said);
    }
}
