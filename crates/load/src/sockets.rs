//! The shell of one thread: keeps the connections of its [`Traffic`] open, moves their bytes, and keeps time.
//!
//! Each link has a task that reads its replies, and connects again after a failure. Any task writes to any link without
//! waiting. While a connection is down, its operations queue up and their latency grows.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ringfort_client::Endpoint;
use tokio::task::{AbortHandle, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use super::traffic::{Link, Traffic};
use super::{CONNECT_MAX, DRAIN_MAX, LoadError, Options};
use crate::conn::{self, Stream};
use crate::platform::Timer;
use crate::routes::Routes;
use crate::server::ORDER_BY_KEY;

/// Pause before connecting again, fetching the slot map again, or repeating the failed writes of a fill.
const BACK_OFF: Duration = Duration::from_millis(50);
/// Time between two looks at whether the last replies have come.
const DRAIN_STEP: Duration = Duration::from_millis(2);
/// Time without progress after which a fill gives up.
const STALLED_MAX: Duration = Duration::from_secs(30);
/// Minimum sleep of an open loop at high rates. Several requests are then sent together, at most this late.
const TICK: Duration = Duration::from_micros(50);
/// Number of overdue requests after which an open loop turns to the replies.
const CATCH_UP_MAX: u64 = 4096;
/// Buffer space reserved for one read.
const READ_BYTES: usize = 64 * 1024;

/// The connections of one thread.
pub(super) struct Sockets {
    traffic: Arc<Mutex<Traffic>>,
    endpoint: Endpoint,
    /// Whether each connection starts with [`ORDER_BY_KEY`].
    orders_by_key: bool,
    /// By node and client. `None` while a link has no connection.
    sockets: RefCell<Vec<Vec<Option<Socket>>>>,
    start: Cell<Instant>,
}

struct Socket {
    stream: Rc<Stream>,
    /// The task that waits for room in a full socket.
    writer: Option<AbortHandle>,
}

impl Sockets {
    /// Connects all links before the clock starts, so that connecting does not count as latency.
    pub(super) async fn connect(
        traffic: Arc<Mutex<Traffic>>,
        endpoint: Endpoint,
        orders_by_key: bool,
    ) -> Rc<Self> {
        let this = Rc::new(Self {
            traffic,
            endpoint,
            orders_by_key,
            sockets: RefCell::default(),
            start: Cell::new(Instant::now()),
        });
        let attempts: Vec<_> = this
            .add_links()
            .into_iter()
            .map(|link| {
                let this = Rc::clone(&this);
                spawn_local(async move {
                    if let Err(error) = this.open(link).await {
                        this.lose(link, &error);
                    }
                    link
                })
            })
            .collect();
        let mut links = Vec::new();
        for attempt in attempts {
            links.extend(attempt.await);
        }
        this.serve_all(links);
        this
    }

    /// Sends load from `start` for the warm-up and the duration, and then waits briefly for the last replies.
    ///
    /// # Errors
    /// The kernel's timer could not be created or set.
    pub(super) async fn run(self: &Rc<Self>, options: &Options, start: Instant) -> Result<(), LoadError> {
        self.begin(start);
        let end = start + options.warmup + options.duration;
        if let Some(rate) = options.rate {
            let share = self.traffic.lock().clients() as f64 / options.clients as f64;
            self.pace(rate * share, options.burst, end).await.map_err(LoadError::Start)?;
        }
        tokio::time::sleep_until(end.into()).await;
        while !self.traffic.lock().is_idle() && end.elapsed() < DRAIN_MAX {
            sleep(DRAIN_STEP).await;
        }
        self.traffic.lock().give_up_all(self.now_ns());
        Ok(())
    }

    /// Writes all keys, and repeats the writes that fail.
    ///
    /// # Errors
    /// A write cannot succeed, or none has for [`STALLED_MAX`].
    pub(super) async fn fill(self: &Rc<Self>, start: Instant) -> Result<(), LoadError> {
        self.begin(start);
        loop {
            sleep(BACK_OFF).await;
            let traffic = &mut *self.traffic.lock();
            if traffic.is_idle() {
                return Ok(());
            }
            let stalled = Duration::from_nanos(self.now_ns() - traffic.fill.progress_ns);
            if traffic.fill.is_hopeless || stalled > STALLED_MAX {
                let problem = traffic.fill.problem.take();
                return Err(LoadError::Fill(
                    problem.map_or_else(|| ErrorKind::TimedOut.into(), io::Error::other),
                ));
            }
            traffic.retry(self.now_ns());
            self.flush(traffic);
        }
    }

    fn begin(self: &Rc<Self>, start: Instant) {
        self.start.set(start);
        let traffic = &mut *self.traffic.lock();
        if traffic.router.is_some() {
            spawn_local(Rc::clone(self).follow_map());
        }
        for client in 0..traffic.clients() {
            traffic.next_batch(client, || self.now_ns(), 0);
            self.flush(traffic);
        }
    }

    fn now_ns(&self) -> u64 {
        self.start.get().elapsed().as_nanos() as u64
    }

    /// Sends an open loop's requests until `end`. Burst k is due at `k * burst / rate`, and goes to client k modulo the
    /// number of clients. Due times do not come from the clock, so a late wake-up does not shift the schedule.
    async fn pace(self: &Rc<Self>, rate: f64, burst: u32, end: Instant) -> io::Result<()> {
        // The runtime's timers have a resolution of only a millisecond.
        let timer = Timer::new()?;
        let interval_ns = 1e9 * f64::from(burst) / rate;
        let sleep_min = if interval_ns < TICK.as_nanos() as f64 { TICK } else { Duration::ZERO };
        let due_ns = |number: u64| (number as f64 * interval_ns) as u64;
        let bursts = ((end - self.start.get()).as_nanos() as f64 / interval_ns).ceil() as u64;
        let mut number = 0;
        while number < bursts && end.elapsed() < DRAIN_MAX {
            let wait = Duration::from_nanos(due_ns(number).saturating_sub(self.now_ns()));
            timer.sleep(wait.max(sleep_min)).await?;
            let now_ns = self.now_ns();
            let last = bursts.min(number + CATCH_UP_MAX.div_ceil(burst.into()));
            let traffic = &mut *self.traffic.lock();
            while number < last && due_ns(number) <= now_ns {
                let client = (number % traffic.clients() as u64) as usize;
                (0..burst).for_each(|_| traffic.add(client, due_ns(number)));
                number += 1;
            }
            self.flush(traffic);
        }
        // The generator itself was too slow for the rest, which is counted in a hundred parts.
        let part = (bursts - number).div_ceil(100).max(1);
        for first in (number..bursts).step_by(part as usize) {
            let count = part.min(bursts - first).saturating_mul(burst.into());
            self.traffic.lock().count_not_sent(0, due_ns(first), count);
        }
        Ok(())
    }

    /// Fetches the slot map whenever it seems outdated, and serves the links to new nodes.
    async fn follow_map(self: Rc<Self>) {
        loop {
            sleep(BACK_OFF).await;
            let mut nodes = Vec::new();
            if let Some(router) = self.traffic.lock().router.as_mut().filter(|router| router.is_stale) {
                router.is_stale = false;
                nodes.extend(router.routes.addresses().iter().map(|address| self.endpoint.at(address)));
                nodes.push(self.endpoint.clone());
            }
            if let Ok(newer) = Routes::fetch(nodes).await
                && let Some(router) = &mut self.traffic.lock().router
            {
                router.routes.table.update(&newer.table);
            }
            self.serve_all(self.add_links());
        }
    }

    /// Makes room for the sockets of the nodes that have none yet, and returns their links.
    fn add_links(&self) -> Vec<Link> {
        let (traffic, mut sockets) = (self.traffic.lock(), self.sockets.borrow_mut());
        let nodes =
            sockets.len()..traffic.router.as_ref().map_or(1, |router| router.routes.addresses().len());
        let clients = 0..traffic.clients();
        sockets.resize_with(nodes.end, || clients.clone().map(|_| None).collect());
        nodes.flat_map(|node| clients.clone().map(move |client| Link { client, node })).collect()
    }

    fn serve_all(self: &Rc<Self>, links: Vec<Link>) {
        for link in links {
            spawn_local(Rc::clone(self).serve(link));
        }
    }

    /// The task of a link.
    async fn serve(self: Rc<Self>, link: Link) {
        loop {
            let stream = self.sockets.borrow()[link.node][link.client]
                .as_ref()
                .map(|socket| Rc::clone(&socket.stream));
            if let Some(stream) = stream {
                let Err(error) = self.read(link, &stream).await;
                self.lose(link, &error);
                let traffic = &mut *self.traffic.lock();
                traffic.next_batch(link.client, || self.now_ns(), self.now_ns());
                self.flush(traffic);
            } else if self.traffic.lock().pipeline(link).operations() > 0 {
                let is_open = self.open(link).await.is_ok();
                let traffic = &mut *self.traffic.lock();
                if is_open {
                    traffic.ready.push(link);
                    self.flush(traffic);
                    continue;
                }
                traffic.reroute(link, self.now_ns());
                self.flush(traffic);
            }
            sleep(BACK_OFF).await;
        }
    }

    fn endpoint_of(&self, link: Link) -> Endpoint {
        match &self.traffic.lock().router {
            Some(router) => self.endpoint.at(&router.routes.addresses()[link.node]),
            None => self.endpoint.clone(),
        }
    }

    async fn open(&self, link: Link) -> io::Result<()> {
        let stream = Rc::new(conn::open(&self.endpoint_of(link), CONNECT_MAX).await?);
        if self.orders_by_key {
            timeout(CONNECT_MAX, conn::demand_ok(&stream, &ORDER_BY_KEY)).await??;
        }
        self.sockets.borrow_mut()[link.node][link.client] = Some(Socket { stream, writer: None });
        Ok(())
    }

    fn lose(&self, link: Link, error: &io::Error) {
        if let Some(Socket { writer: Some(writer), .. }) =
            self.sockets.borrow_mut()[link.node][link.client].take()
        {
            writer.abort();
        }
        let reason = format!("{}: {error}", self.endpoint_of(link).address);
        self.traffic.lock().lose(link, reason, self.now_ns());
    }

    /// Takes replies until the connection is unusable.
    async fn read(self: &Rc<Self>, link: Link, stream: &Stream) -> io::Result<std::convert::Infallible> {
        let mut buf = Vec::new();
        loop {
            stream.readable().await?;
            buf.reserve(READ_BYTES);
            match stream.try_read_buf(&mut buf) {
                Ok(0) => return Err(io::Error::other("the server closed the connection")),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error),
            }
            let now_ns = self.now_ns();
            let mut rest = buf.as_slice();
            self.traffic.lock().receive(link, &mut rest, now_ns)?;
            buf.drain(..buf.len() - rest.len());
            // The replies that wait on other links are read first. Otherwise their latency would include this link's write.
            if self.traffic.lock().measures_closed_loop(now_ns) {
                yield_now().await;
            }
            let traffic = &mut *self.traffic.lock();
            traffic.next_batch(link.client, || self.now_ns(), now_ns);
            self.flush(traffic);
        }
    }

    /// Writes to each ready link as much as its socket accepts. Errors are left for the link's task to notice.
    fn flush(self: &Rc<Self>, traffic: &mut Traffic) {
        let mut sockets = self.sockets.borrow_mut();
        let mut ready = std::mem::take(&mut traffic.ready);
        for link in ready.drain(..) {
            let socket = sockets.get_mut(link.node).and_then(|sockets| sockets[link.client].as_mut());
            let Some(socket) = socket.filter(|socket| socket.writer.is_none()) else { continue };
            let pipeline = traffic.pipeline(link);
            loop {
                match socket.stream.try_write(pipeline.unsent()) {
                    Ok(sent @ 1..) => pipeline.mark_sent(sent),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        let writer = Rc::clone(self).flush_later(link, Rc::clone(&socket.stream));
                        socket.writer = Some(spawn_local(writer).abort_handle());
                        break;
                    }
                    _ => break,
                }
            }
        }
        traffic.ready = ready;
    }

    async fn flush_later(self: Rc<Self>, link: Link, stream: Rc<Stream>) {
        let _ = stream.writable().await;
        if let Some(socket) = &mut self.sockets.borrow_mut()[link.node][link.client] {
            socket.writer = None;
        }
        let traffic = &mut *self.traffic.lock();
        traffic.ready.push(link);
        self.flush(traffic);
    }
}
