//! The queue through which other threads send input to a worker.

use super::super::core::JobDone;
use super::super::ports::WorkerMessage;
use super::Shell;
use super::links::AcceptedLink;
use super::proxy::ProxyInput;
use crate::clock::Clock as _;
use crossbeam::queue::SegQueue;
use ringfort_net::stream::ClientSocket;
use ringfort_net::turns::Turns;
use ringfort_proxy::server::NewWorker;
use ringfort_session::clients::ConnectionPermit;
use ringfort_session::meta_requests::TOO_MANY;
use ringfort_wire::MetaAnswer;
use ringfort_wire::settings::SettingsReport;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// Most cluster map changes that may wait for the meta group here. Further ones are refused.
const META_WRITES_MAX: usize = 256;

/// An input that another thread sends to a worker.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the log thread's rare answers are large; they are moved once"
)]
pub enum Input {
    /// A client of the node's own port.
    Client(ClientSocket, ConnectionPermit),
    /// A link that the peer port has accepted.
    Link(Box<AcceptedLink>),
    /// A message from another worker. These are bounded, because each client has a bounded number of commands in
    /// flight.
    Worker(WorkerMessage),
    /// A change of the cluster map, and where its answer goes. It waits for the meta group, whose queue is bounded.
    MetaWrite(Vec<u8>, oneshot::Sender<MetaAnswer>),
    /// A request for a report on the settings of an epoch. Each control link has at most one open.
    Settings(u64, oneshot::Sender<SettingsReport>),
    /// A background job has finished, with its duration in µs.
    Job(JobDone, u64),
    /// Transfer every leadership. [`Inbox::has_left`] reports when that is done.
    Leave,
    /// Sync the log and stop.
    Stop,
}

/// A worker's queue of inputs.
#[derive(Debug, Default)]
pub struct Inbox {
    queue: SegQueue<Input>,
    pub(super) proxy_queue: SegQueue<ProxyInput>,
    /// Bytes of replies in `proxy_queue`.
    pub(super) proxy_reply_bytes: std::sync::atomic::AtomicUsize,
    pub(super) turns: Arc<Turns>,
    pub(super) has_left: std::sync::atomic::AtomicBool,
    pub(super) are_pops_done: std::sync::atomic::AtomicBool,
}

impl Inbox {
    /// Hands an input to the worker.
    pub fn push(&self, input: Input) {
        self.queue.push(input);
        self.turns.request();
    }

    /// Asks the worker whether its replicas follow the settings of `epoch`.
    pub fn ask_settings(&self, epoch: u64) -> oneshot::Receiver<SettingsReport> {
        let (sender, report) = oneshot::channel();
        self.push(Input::Settings(epoch, sender));
        report
    }

    /// Hands the worker its part of the node's proxy.
    pub fn start_proxy(&self, worker: NewWorker) {
        self.push_for_proxy(ProxyInput::Start(worker));
    }

    pub(super) fn push_for_proxy(&self, input: ProxyInput) {
        self.proxy_queue.push(input);
        self.turns.request();
    }

    /// Empties the queue of a worker that has stopped, and yields the finished jobs in it.
    pub(super) fn drain_jobs(&self) -> impl Iterator<Item = JobDone> {
        std::iter::from_fn(|| self.queue.pop()).filter_map(|input| match input {
            Input::Job(done, _) => Some(done),
            _ => None,
        })
    }

    /// Whether every leadership has been handed over since [`Input::Leave`].
    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Acquire)
    }

    /// Whether the worker has seen [`Input::Leave`] or [`Input::Stop`], and has no blocking pop or put-back in flight.
    pub fn are_pops_done(&self) -> bool {
        self.are_pops_done.load(Ordering::Acquire)
    }
}

impl Shell {
    /// Handles the inputs from other threads. Returns whether the worker must stop.
    pub(super) fn take_inputs(self: &Rc<Self>) -> anyhow::Result<bool> {
        while let Some(input) = self.inbox.queue.pop() {
            match input {
                Input::Client(socket, permit) => self.accept_client(socket, permit),
                Input::Link(link) => self.accept_link(*link),
                Input::Settings(epoch, sender) => {
                    // The receiver is gone if its link has ended.
                    let _ = sender.send(self.core.borrow_mut().report_settings(epoch));
                }
                Input::Worker(message) => self.core.borrow_mut().worker_message(message, self.clock.now()),
                Input::MetaWrite(body, sender) => self.take_meta_write(&body, sender),
                Input::Job(done, took_us) => {
                    if let JobDone::Synced(_) = &done {
                        self.core.borrow_mut().sync_took(took_us);
                    }
                    if let JobDone::Received(group, header, _, result) = &done
                        && let Some(sender) = self.received.borrow_mut().remove(&(*group, header.index))
                    {
                        let _ = sender.send(result.is_ok());
                    }
                    self.core.borrow_mut().job_done(done)?;
                }
                Input::Leave => {
                    self.is_leaving.set(true);
                    self.core.borrow_mut().leave();
                }
                Input::Stop => {
                    // After a second signal, no `Leave` may have come first.
                    self.inbox.are_pops_done.store(!self.core.borrow().has_pops(), Ordering::Release);
                    self.core.borrow_mut().end_leader_terms();
                    self.flush_links(self.clock.now());
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn take_meta_write(&self, body: &[u8], sender: oneshot::Sender<MetaAnswer>) {
        let waiting = &mut *self.meta_writes.borrow_mut();
        if waiting.len() >= META_WRITES_MAX {
            // An error only means that the receiver is gone.
            let _ = sender.send(MetaAnswer::Refused(TOO_MANY.to_owned()));
            return;
        }
        let number = self.meta_number.get() + 1;
        self.meta_number.set(number);
        waiting.insert(number, sender);
        self.core.borrow_mut().meta_write(number, body);
    }

    /// Sends the turn's batches to the node's other workers.
    pub(super) fn flush_workers(&self) {
        let messages = self.core.borrow_mut().take_worker_output();
        for (worker, message) in messages {
            if let Some(inbox) = self.inboxes.get(usize::from(worker)) {
                inbox.push(Input::Worker(message));
            }
        }
    }
}
