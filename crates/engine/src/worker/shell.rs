//! A worker's thread: moves bytes between sockets and the [`Core`], and runs its turns.
//!
//! A link's task only feeds its input to the core and requests a turn. The turn runs after those tasks, and itself
//! reads the clients that are ready. No send is awaited: bytes that a socket does not accept stay in a bounded buffer,
//! and a task sends them when there is room.

mod bulk;
mod clients;
mod hub;
mod inbox;
pub(crate) mod links;
mod load;
mod packet_loss;
mod peers;
mod proxy;
pub mod refusals;
mod snapshots;
mod threads;

pub use inbox::{Inbox, Input};
pub use links::AcceptedLink;

use super::core::{Core, Job, JobDone, WorkerOptions};
use super::shared::Shared;
use crate::clock::{Clock as _, Now, SystemClock};
use crate::failpoint::{self, Point};
use crate::log::{FsDisk, LogError};
use crate::platform::Alarm;
use links::Connection;
use ringfort_net::link::OutgoingLink;
use ringfort_net::logging::LogDeferral;
use ringfort_net::pace::BulkPace;
use ringfort_net::sockets::Sockets;
use ringfort_net::system::spawn_local;
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_wire::{ClusterMap, MetaAnswer, PeerSecret};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use threads::job_thread;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

/// With this variable set to 1, one node acts as under `leave-slow-nodes no`, at any feature level.
const IGNORE_LOST_TIME: &str = "RINGFORT_IGNORE_LOST_TIME";
/// Most bytes read from one link at a time, so that no link starves the others.
const READ_BYTES: usize = 64 << 10;
/// After a read of this many bytes, more input is probably waiting. With TLS, a read never fills its buffer.
const LARGE_READ_BYTES: usize = READ_BYTES / 2;
/// Most bytes written to one socket before the other sockets are served.
const WRITE_BYTES: usize = 128 << 10;

/// Options for starting a worker's thread.
#[derive(Debug)]
pub struct ShellOptions {
    /// Options of the worker's core.
    pub core: WorkerOptions,
    /// Folder of the worker's log.
    pub folder: PathBuf,
    /// The map to start from.
    pub map: Arc<ClusterMap>,
    /// State shared by all workers of the node.
    pub shared: Arc<Shared>,
    /// The secret that authenticates every link to another node, if there is one.
    pub secret: Option<PeerSecret>,
    /// The queues of all workers of the node, this one's included.
    pub inboxes: Vec<Arc<Inbox>>,
}

/// Runs a worker until [`Input::Stop`]. Calls `ready` once the snapshots are loaded, and starts running turns when it
/// returns. The first turns replay the logs of the worker's partitions.
///
/// # Errors
/// The worker's data cannot be read, or the worker cannot continue. The process must stop.
pub fn run(options: ShellOptions, ready: impl FnOnce()) -> anyhow::Result<()> {
    run_dyn(options, Box::new(ready))
}

/// Has no type parameter, so that the shell is compiled in this crate and not in the caller's.
fn run_dyn(options: ShellOptions, ready: Box<dyn FnOnce() + '_>) -> anyhow::Result<()> {
    let disk = if options.shared.has_disk { FsDisk::open(&options.folder)? } else { FsDisk::in_memory() };
    let disk = Arc::new(disk);
    let mut core = Core::new(options.core.clone(), Arc::clone(&options.shared), &options.map, disk.clone())?;
    core.enable_timings();
    core.enable_costs(crate::clock::boot_us);
    if std::env::var_os(IGNORE_LOST_TIME).is_none_or(|value| value != "1") {
        core.count_lost_time(crate::clock::thread_cpu_us);
    }
    let runtime = ringfort_net::system::runtime()?;
    let worker = options.core.worker;
    let inbox = Arc::clone(&options.inboxes[usize::from(worker)]);
    core.set_wake({
        let inbox = Arc::clone(&inbox);
        move || inbox.turns.request()
    });
    let (syncs, sync_thread) = job_thread(format!("log-{worker}"), &inbox)?;
    // Snapshots may be large: the log's syncs, for which writes wait, must not queue behind them.
    let (snapshots, snapshot_thread) = job_thread(format!("snapshot-{worker}"), &inbox)?;
    // Appends must not queue behind a sync either: under `buffered`, writes go on while it hangs.
    let (appends, append_thread) = threads::append_thread(format!("append-{worker}"))?;
    core.set_append_thread(appends);
    let transfers = snapshots::Transfers::start(worker)?;
    let (core, pace) = (Rc::new(RefCell::new(core)), Rc::default());
    let clients = Sockets::new(Rc::clone(&core), Arc::clone(&inbox.turns), Rc::clone(&pace));
    let shell = Rc::new(Shell {
        core,
        clock: SystemClock,
        inbox,
        inboxes: options.inboxes,
        shared: options.shared,
        secret: options.secret,
        syncs,
        snapshots,
        transfers,
        received: RefCell::new(OrderedMap::new()),
        meta_writes: RefCell::new(OrderedMap::new()),
        meta_number: Cell::new(0),
        node: options.core.node,
        worker,
        peer_bytes_max: options.core.limits.queue_bytes,
        peers: RefCell::new(OrderedMap::new()),
        bulk_peers: RefCell::default(),
        without_bulk_link: RefCell::default(),
        read_buffer: RefCell::new(vec![0; READ_BYTES].into()),
        hub_links: RefCell::default(),
        pace,
        links: RefCell::new(OrderedMap::new()),
        clients,
        is_leaving: Cell::new(false),
    });
    ready();
    let result = shell.main(&runtime);
    let last_sync = shell.core.borrow_mut().last_sync();
    if result.is_ok() {
        shell.core.borrow_mut().save_recordings(&*disk);
    }
    let (inbox, shared) = (Arc::clone(&shell.inbox), Arc::clone(&shell.shared));
    // Drop the shell, and the tasks that hold it, before joining: the job threads end when their senders are gone.
    drop(shell);
    drop(runtime);
    let _ = (sync_thread.join(), snapshot_thread.join(), append_thread.join());
    result.map_err(|error| first_cause(error, &inbox))?;
    // Check for a failed sync before the final one, which might succeed although data was lost.
    late_failure(&inbox)?;
    failpoint::hit(Point::StopSync)?;
    let synced_write = last_sync.through();
    last_sync.run().map_err(|error| first_cause(error.into(), &inbox))?;
    // The record of a planned stop says where each log ends.
    let status = shared.worker_statuses().swap_remove(worker.into());
    shared.publish_worker(worker, super::status::WorkerStatus { synced_write, ..status });
    Ok(())
}

/// Replaces [`LogError::Failed`] with its cause. After a failed sync the log refuses everything, and the log thread's
/// report of the real error may still be in the inbox.
fn first_cause(error: anyhow::Error, inbox: &Inbox) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(LogError::Failed)) {
        return error;
    }
    for done in inbox.drain_jobs() {
        if let JobDone::Synced(Err(cause)) = done {
            return cause.into();
        }
    }
    error
}

/// Returns the error of any job that hit a failed sync while the worker was stopping. Such a stop must not count as
/// clean.
fn late_failure(inbox: &Inbox) -> anyhow::Result<()> {
    for done in inbox.drain_jobs() {
        done.unless_sync_failed()?;
    }
    Ok(())
}

struct Shell {
    core: Rc<RefCell<Core>>,
    clock: SystemClock,
    inbox: Arc<Inbox>,
    inboxes: Vec<Arc<Inbox>>,
    shared: Arc<Shared>,
    secret: Option<PeerSecret>,
    syncs: crossbeam::channel::Sender<Job>,
    snapshots: crossbeam::channel::Sender<Job>,
    transfers: snapshots::Transfers,
    /// Received snapshots, by group and index, whose sender waits for them to become durable.
    received: RefCell<OrderedMap<(u16, u64), oneshot::Sender<bool>>>,
    /// Cluster map changes whose sender waits for the answer, by number.
    meta_writes: RefCell<OrderedMap<u64, oneshot::Sender<MetaAnswer>>>,
    meta_number: Cell<u64>,
    node: NodeId,
    worker: u16,
    /// Most unsent bytes of the ordinary messages to one worker of a peer.
    peer_bytes_max: usize,
    peers: RefCell<OrderedMap<(NodeId, u16), Rc<OutgoingLink>>>,
    bulk_peers: RefCell<OrderedMap<(NodeId, u16), Rc<OutgoingLink>>>,
    /// The peers' workers whose bulk takes the first connection for now, because no second one could be opened.
    without_bulk_link: RefCell<OrderedSet<(NodeId, u16)>>,
    /// The read buffer that all outgoing links share.
    read_buffer: RefCell<Box<[u8]>>,
    links: RefCell<OrderedMap<u64, Rc<Connection>>>,
    clients: Rc<Sockets<Core>>,
    hub_links: RefCell<hub::HubLinks>,
    is_leaving: Cell<bool>,
    /// Paces multi-megabyte replies to clients and proxies.
    pace: Rc<BulkPace>,
}

impl Shell {
    /// Runs turns until the worker stops.
    fn main(self: &Rc<Self>, runtime: &tokio::runtime::Runtime) -> anyhow::Result<()> {
        let _timers = runtime.enter();
        let (mut alarm, mut alarm_us) = (Alarm::new()?, 0);
        let mut load = load::Load::default();
        let mut log_deferral = LogDeferral::default();
        let mut sample_links_us = 0;
        let mut proxy = proxy::HostedProxy::default();
        self.inbox.turns.run(runtime, LocalSet::new(), |cx| {
            self.clients.receive();
            let now = self.clock.now();
            // Advance the core's time before it sees the inputs of other threads.
            self.core.borrow_mut().pass_time(now);
            if self.take_inputs()? {
                return Poll::Ready(Ok(()));
            }
            self.proxy_receive(&mut proxy);
            self.core.borrow_mut().turn(&self.clock)?;
            // The peers come first: they work on their messages while the proxy answers its clients.
            self.flush();
            self.proxy_send(&mut proxy, cx);
            if now.boot_us >= sample_links_us {
                sample_links_us = now.boot_us + packet_loss::SAMPLE_US;
                self.sample_packet_loss();
            }
            let core = self.core.borrow();
            let next_us = core.next_tick_us();
            // Re-arm the alarm if the deadline has moved or passed, and use the occasion to open missing links.
            if next_us != alarm_us || alarm_us <= now.boot_us || alarm.is_spent() {
                alarm.set(next_us, cx)?;
                alarm_us = next_us;
                // The process's log may be a file on the same disk.
                let is_suspect = core.is_disk_suspect();
                if log_deferral.set(is_suspect) {
                    ringfort_net::event!(
                        DEBUG,
                        is_suspect,
                        worker = self.worker,
                        "the appends change their thread"
                    );
                }
                self.follow_hub();
                // A worker that gets only half a CPU, and waits for the rest, has no time to spare either.
                let busy_us = || crate::clock::thread_cpu_us() + crate::platform::thread_wait_us();
                if let Some(percent) = load.sample(now.boot_us, busy_us) {
                    self.shared.publish_busy_percent(self.worker, percent);
                    self.publish_port_commands(&proxy);
                }
            }
            if core.wants_turn() {
                self.inbox.turns.request();
            }
            if core.has_long_work() {
                // This thread will not sleep for a while, so let any thread that it has just woken on this CPU run
                // first.
                std::thread::yield_now();
            }
            Poll::Pending
        })
    }

    /// Sends what the turn has produced: one write to each peer, link and client.
    fn flush(self: &Rc<Self>) {
        let now = self.clock.now();
        if self.core.borrow_mut().take_unsent_events() {
            self.flush_links(now);
        }
        self.follow_peers();
        let (sends, jobs) = {
            let mut core = self.core.borrow_mut();
            core.send_ordinary_output(|node, worker, bytes| self.send_to_peer(node, worker, bytes));
            core.send_bulk_output(|node, worker, frames| self.send_bulk_to_peer(node, worker, frames));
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
                | Job::Inherit(_)
                | Job::Free(_) => self.snapshots.send(job),
            };
        }
        self.flush_workers();
        self.flush_hub();
        self.flush_links(now);
        let clients = self.core.borrow_mut().take_touched_clients(now);
        self.clients.send(clients.into_iter(), now);
        for (number, answer) in self.core.borrow_mut().take_meta_answers() {
            if let Some(sender) = self.meta_writes.borrow_mut().remove(&number) {
                // The receiver is gone if the link broke.
                let _ = sender.send(answer);
            }
        }
        for (request, write) in self.core.borrow_mut().take_meta_requests() {
            spawn_local(Rc::clone(self).run_meta_request(request, write));
        }
        for read in self.core.borrow_mut().take_backup_reads() {
            spawn_local(Rc::clone(self).read_for_backup(read));
        }
        for send in sends {
            spawn_local(Rc::clone(self).send_snapshot(send));
        }
        if self.is_leaving.get() {
            let core = self.core.borrow();
            self.inbox.are_pops_done.store(!core.has_pops(), Ordering::Release);
            self.inbox.has_left.fetch_or(core.has_left(), Ordering::Release);
        }
    }

    fn flush_links(self: &Rc<Self>, now: Now) {
        let links = self.core.borrow_mut().take_touched_links(now);
        for id in links {
            self.flush_link(id, None, now);
        }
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
