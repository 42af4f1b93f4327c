//! One worker: a core, its clients and its links. It has a thread of its own, or shares that of a node's worker.

use super::link::{self, NodeLink};
use super::{Accepted, POPS_GRACE, STOP_GRACE, Shared, control, random};
use crate::{Proxy, WantedLink};
use core::cell::{Cell, RefCell, RefMut};
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use ringfort_net::meta_request;
use ringfort_net::pace::BulkPace;
use ringfort_net::sockets::Sockets;
use ringfort_net::system::spawn_local;
use ringfort_net::turns::Turns;
use ringfort_ordered::OrderedMap;
use ringfort_ring::NodeId;
use ringfort_session::ProcessInfo;
use ringfort_session::link::LinkId;
use ringfort_wire::hello::Channel;
use ringfort_wire::{ClusterMap, MetaChange};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, Sleep};

/// Maximum size of one read from a link, in bytes. Reads from clients are smaller.
const READ_BYTES: usize = 256 << 10;
/// Interval between updates of the process info that INFO shows, in µs.
const PROCESS_INFO_US: u64 = 100_000;

/// What the tasks of one worker share.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) number: u16,
    pub(super) core: Rc<RefCell<Proxy>>,
    pub(super) turns: Arc<Turns>,
    pub(super) clients: Rc<Sockets<Proxy>>,
    pub(super) links: RefCell<OrderedMap<LinkId, NodeLink>>,
    /// The node that is reached without sockets, and the link to its worker 0 once the map has that node.
    local_node: RefCell<Option<NodeId>>,
    local_link: Cell<Option<LinkId>>,
    /// The read buffer that all link tasks share. It is never borrowed across an await.
    pub(super) read_buffer: RefCell<Box<[u8]>>,
    /// When the remaining clients are disconnected, in µs; `None` until the shutdown starts.
    stop_at_us: Cell<Option<u64>>,
    /// Whether `stop_at_us` was postponed for blocking pops.
    awaits_pops: Cell<bool>,
    process_info_due_us: Cell<u64>,
    duty: Cell<Duty>,
}

/// Whether a worker is among those that [serve](super::serving).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Serving,
    /// It finishes what its last clients have begun.
    Finishing,
    /// It has no links.
    Spare,
}

/// A worker of a proxy before it is [started](ProxyWorker::start) on some thread.
#[derive(Debug)]
pub struct NewWorker {
    pub(super) number: u16,
    pub(super) shared: Arc<Shared>,
    pub(super) sockets: mpsc::Receiver<Accepted>,
    pub(super) stopped: watch::Receiver<bool>,
}

impl NewWorker {
    /// Runs the worker on the calling thread until the proxy stops.
    pub(super) fn run(self, runtime: &tokio::runtime::Runtime) {
        let (turns, tasks) = (Arc::new(Turns::default()), LocalSet::new());
        let _timers = runtime.enter();
        let mut worker = {
            let _may_spawn = tasks.enter();
            ProxyWorker::start(self, Arc::clone(&turns), Rc::default(), None)
        };
        // Dropping the set cancels the tasks of the links, and of clients that did not finish in time.
        turns.run(runtime, tasks, |cx| {
            let now_us = worker.receive();
            worker.core().turn(now_us);
            worker.send(now_us, cx)
        });
    }
}

/// A running worker of a proxy. Each turn of its thread calls [`Self::receive`], runs the [core](Self::core), and calls
/// [`Self::send`].
pub struct ProxyWorker {
    worker: Rc<Worker>,
    map: watch::Receiver<Option<Arc<ClusterMap>>>,
    wakeup: Wakeup,
    listener: JoinHandle<()>,
}

impl core::fmt::Debug for ProxyWorker {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("ProxyWorker").field("number", &self.worker.number).finish_non_exhaustive()
    }
}

impl ProxyWorker {
    /// Starts a worker on the calling thread, which must be able to spawn local tasks. The worker opens no links to
    /// `local_node`: the caller carries their frames.
    pub fn start(new: NewWorker, turns: Arc<Turns>, pace: Rc<BulkPace>, local_node: Option<NodeId>) -> Self {
        let NewWorker { number, shared, sockets, stopped } = new;
        let deadline_us =
            u64::try_from(shared.options.deadline.as_micros()).unwrap_or(u64::MAX / 4).min(u64::MAX / 4);
        let clients = shared.clients.worker(usize::from(number));
        clients.set_wake({
            let turns = Arc::clone(&turns);
            move || turns.request()
        });
        let core = Rc::new(RefCell::new(Proxy::new(random(), deadline_us, clients)));
        core.borrow_mut().set_started_with(shared.options.started_with.clone());
        let worker = Rc::new(Worker {
            number,
            clients: Sockets::new(Rc::clone(&core), Arc::clone(&turns), pace),
            core,
            turns,
            links: RefCell::default(),
            local_node: RefCell::new(local_node),
            local_link: Cell::new(None),
            read_buffer: RefCell::new(vec![0; READ_BYTES].into_boxed_slice()),
            stop_at_us: Cell::new(None),
            awaits_pops: Cell::new(false),
            process_info_due_us: Cell::new(0),
            duty: Cell::new(Duty::Serving),
            shared,
        });
        let mut map = worker.shared.maps.subscribe();
        worker.take_map(&mut map);
        let listener = spawn_local(Rc::clone(&worker).listen(sockets, map.clone(), stopped));
        let wakeup = Wakeup { sleep: Box::pin(tokio::time::sleep(Duration::ZERO)), at_us: 0 };
        Self { worker, map, wakeup, listener }
    }

    /// The worker's core. It must not be borrowed across any other call.
    pub fn core(&self) -> RefMut<'_, Proxy> {
        self.worker.core.borrow_mut()
    }

    /// The time that the core takes, in µs.
    pub fn now_us(&self) -> u64 {
        self.worker.shared.now_us()
    }

    /// The link to worker 0 of the local node; `None` until the cluster map has that node.
    pub fn local_link(&self) -> Option<LinkId> {
        self.worker.local_link.get()
    }

    /// Reaches the local node over sockets from now on, like any other.
    pub fn forget_local_node(&self) {
        self.worker.local_node.take();
        self.worker.local_link.take();
        self.worker.keep_wanted_links();
    }

    /// Reads from the clients that are ready, and returns the time for the core's turn.
    pub fn receive(&mut self) -> u64 {
        self.worker.clients.receive();
        // Check for a map after reading and before decoding: a command must see a change that a client of another
        // worker has already had confirmed.
        if self.map.has_changed().unwrap_or(false) {
            self.worker.take_map(&mut self.map);
        }
        let now_us = self.now_us();
        self.worker.update_process_info(now_us);
        now_us
    }

    /// Sends what the core's turn has produced, and sets the timer for the next. Returns `Ready` once the proxy has
    /// stopped, and the worker should be dropped.
    pub fn send(&mut self, now_us: u64, cx: &mut Context<'_>) -> Poll<()> {
        self.worker.send();
        // The save of SHUTDOWN SAVE disconnects clients, so it starts after their popped elements are sent.
        self.worker.core.borrow().start_final_save();
        // This comes before the timer, because it may postpone the stop.
        if self.worker.has_stopped(now_us) {
            return Poll::Ready(());
        }
        let next_us = self.worker.core.borrow().next_wakeup_us();
        if let Some(at_us) = next_us.into_iter().chain(self.worker.stop_at_us.get()).min() {
            self.wakeup.no_later_than(at_us, now_us, cx);
        }
        Poll::Pending
    }
}

impl Drop for ProxyWorker {
    fn drop(&mut self) {
        // `Running::finish` waits for the receivers that the listener holds.
        self.listener.abort();
        self.worker.links.borrow().values().for_each(|link| link.outgoing.end());
    }
}

/// A timer that requests a turn. It is never postponed, because a spare turn is cheaper than resetting it in every
/// turn.
struct Wakeup {
    sleep: Pin<Box<Sleep>>,
    at_us: u64,
}

impl Wakeup {
    fn no_later_than(&mut self, at_us: u64, now_us: u64, cx: &mut Context<'_>) {
        if now_us < self.at_us && self.at_us <= at_us {
            return;
        }
        self.at_us = at_us;
        self.sleep.as_mut().reset(Instant::now() + Duration::from_micros(at_us.saturating_sub(now_us)));
        if self.sleep.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }
}

impl Worker {
    /// Receives sockets, maps and the stop signal from other threads, for as long as the worker runs.
    async fn listen(
        self: Rc<Self>,
        mut sockets: mpsc::Receiver<Accepted>,
        mut map: watch::Receiver<Option<Arc<ClusterMap>>>,
        mut stopped: watch::Receiver<bool>,
    ) {
        loop {
            let is_serving = self.stop_at_us.get().is_none();
            tokio::select! {
                // A stopping worker closes new connections. Nothing was read from them, so no command is lost.
                Some(accepted) = sockets.recv() => if is_serving { self.accept_client(accepted) },
                Ok(()) = map.changed() => {}
                // An error means that the proxy was dropped.
                _ = stopped.wait_for(|stop| *stop), if is_serving => {
                    self.core.borrow_mut().begin_stop(self.shared.now_us());
                    self.stop_at_us.set(Some(self.shared.now_us() + STOP_GRACE.as_micros() as u64));
                    self.clients.end_input();
                }
            }
            self.turns.request();
        }
    }

    /// Whether the shutdown is complete: all clients are gone, or the grace period is over.
    fn has_stopped(&self, now_us: u64) -> bool {
        let Some(stop_at_us) = self.stop_at_us.get() else { return false };
        let (core, clients) = (self.core.borrow(), self.clients.count());
        let writes = core.unconfirmed_writes();
        // A second signal may end the process after any turn.
        self.shared.has_unconfirmed[usize::from(self.number)]
            .store(core.has_pops() || writes > 0, Ordering::Release);
        let is_late = stop_at_us <= now_us || self.awaits_pops.get() && !core.has_pops();
        if is_late && core.has_pops() {
            if !self.awaits_pops.replace(true) {
                tracing::info!("waiting for blocking pops that are still in flight");
                self.stop_at_us.set(Some(stop_at_us + (POPS_GRACE - STOP_GRACE).as_micros() as u64));
                return false;
            }
            tracing::warn!("the elements of blocking pops in flight may be lost by the shutdown");
        }
        if is_late && clients > 0 {
            tracing::warn!(clients, "some clients did not receive all their replies before the shutdown");
        }
        // Also wait for what outlives its client. Exiting now would lose a popped element that has to be put back, or a write
        // that only its leader has, or leave the slots of a transaction held.
        if is_late && writes > 0 {
            tracing::warn!(
                writes,
                "writes that only their leader had acknowledged may be lost by the shutdown"
            );
        }
        is_late || self.has_finished()
    }

    fn has_finished(&self) -> bool {
        let core = self.core.borrow();
        self.clients.count() == 0
            && core.unconfirmed_writes() == 0
            && !core.has_claims()
            && !core.has_transactions()
            && !core.has_unconfirmed_runs()
    }

    /// Follows the number of workers that serve. Returns whether that changes the links.
    fn follow_duty(self: &Rc<Self>) -> bool {
        let duty = match self.duty.get() {
            _ if usize::from(self.number) < self.shared.serving_workers() => Duty::Serving,
            _ if self.has_finished() => Duty::Spare,
            Duty::Finishing => Duty::Finishing,
            Duty::Serving | Duty::Spare => {
                tracing::info!(
                    worker = self.number,
                    "the cluster has grown: the clients of this worker reconnect to another"
                );
                self.clients.end_input();
                Duty::Finishing
            }
        };
        (self.duty.replace(duty) == Duty::Spare) != (duty == Duty::Spare)
    }

    fn take_map(&self, map: &mut watch::Receiver<Option<Arc<ClusterMap>>>) {
        let newest = map.borrow_and_update().clone();
        if let Some(newest) = newest {
            // The cluster's time has arrived just before the first map.
            if self.core.borrow().map().is_none() {
                self.process_info_due_us.set(0);
            }
            self.core.borrow_mut().update_map(ClusterMap::clone(&newest));
        }
    }

    /// Sends a client's change to the meta group, and answers the client.
    async fn run_meta_request(self: Rc<Self>, meta_request: u64, write: MetaChange) {
        let cluster_id = self.core.borrow().map().map_or(0, |map| map.cluster_id);
        let (hello, options) =
            (link::hello(Channel::Control, cluster_id, self.number, 0), &self.shared.options);
        let known = || self.core.borrow().map().cloned();
        // Install the map with the change before answering, so that the client's next command sees it.
        let take = |map: ClusterMap| {
            self.core.borrow_mut().update_map(map.clone());
            control::take_map(map, &self.shared.maps).map_err(|error| format!("ERR {error}"))
        };
        let outcome =
            meta_request::run(write, (&hello, options.secret.as_ref()), options.deadline, known, take).await;
        self.core.borrow_mut().meta_request_done(meta_request, &outcome);
        self.turns.request();
    }

    /// Sends each link and each client its output in one write.
    fn send(self: &Rc<Self>) {
        let links = self.core.borrow().links_with_output();
        for id in links {
            if let Some(link) = self.links.borrow().get(&id) {
                link.outgoing.send(|output| self.core.borrow_mut().take_link_output(id, output));
            }
        }
        let touched = self.core.borrow_mut().take_touched();
        self.clients.send(touched.into_iter().map(|id| id.0), ());
        let has_other_links = self.core.borrow_mut().take_links_changed();
        let has_other_duty = (has_other_links || self.duty.get() != Duty::Serving) && self.follow_duty();
        if has_other_links || has_other_duty {
            self.keep_wanted_links();
        }
        for (meta_request, write) in self.core.borrow_mut().take_meta_requests() {
            spawn_local(Rc::clone(self).run_meta_request(meta_request, write));
        }
        if self.core.borrow_mut().take_map_wanted() {
            self.shared.map_wanted.notify_one();
        }
        if self.core.borrow().has_work() {
            self.turns.request();
        }
    }

    /// Opens the links that the core wants, and closes the others.
    fn keep_wanted_links(self: &Rc<Self>) {
        let is_local = |wanted: &WantedLink| self.local_node.borrow().as_ref() == Some(&wanted.node);
        let (local, others): (Vec<_>, Vec<_>) =
            self.core.borrow().wanted_links().into_iter().partition(is_local);
        if let Some(first) = local.first()
            && self.local_link.replace(Some(first.link)).is_none()
        {
            self.turns.request();
        }
        let others = others.into_iter().filter(|_| self.duty.get() != Duty::Spare);
        let wanted: OrderedMap<_, _> = others.map(|wanted| (wanted.link, wanted)).collect();
        let mut links = self.links.borrow_mut();
        links.retain(|id, link| {
            let keeps = wanted.get(id).is_some_and(|wanted| wanted.peer == link.peer);
            if !keeps {
                link.outgoing.end();
            }
            keeps
        });
        for (id, wanted) in wanted {
            links.entry(id).or_insert_with(|| NodeLink::open(Rc::clone(self), wanted));
        }
    }

    fn update_process_info(&self, now_us: u64) {
        if now_us < self.process_info_due_us.get() {
            return;
        }
        self.process_info_due_us.set(now_us + PROCESS_INFO_US);
        let mut core = self.core.borrow_mut();
        let shared = &self.shared;
        let clients = shared.clients.worker(usize::from(self.number));
        clients.set_now(now_us);
        clients.set_wall(shared.clock.time_us(shared.now_us()));
        core.set_process_info(ProcessInfo {
            run_id: shared.run_id.clone(),
            process_id: std::process::id(),
            tcp_port: shared.addr.port(),
            uptime_s: now_us / 1_000_000,
            clients_max: shared.options.client_connections_max as u64,
            usage: ringfort_net::process::usage(),
            keyspace: None,
        });
    }
}
