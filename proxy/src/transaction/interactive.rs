//! Executes a transaction whose steps depend on earlier replies: a script, a command with keys in several slots, or an
//! EXEC that contains one of those.
//!
//! The work is an `async` function, which reads like the command in a single store. No runtime is involved. Whenever the
//! function needs something from outside, it leaves a [`Request`] and returns to its [`Execution`]. The
//! [attempt](super::attempt) sends the request, and resumes the function with the answers.
//!
//! Nothing is written before the function has ended, because each `Try` changes only a leader's overlay. So an execution can
//! be dropped at any point.

mod all_keys;
mod bodies;
mod calls;
mod commands;
mod context;
mod copied_keys;
mod databases;
mod exec;
mod large_copies;
mod moves;
mod pieces;
mod runs;
mod script;
mod sort;
mod writes;

use super::attempt::Publishers;
use super::stamps::Stamper;
use bodies::Bodies;
use context::Context;
use core::pin::Pin;
use core::sync::atomic::{AtomicU64, AtomicUsize};
use core::task::{Poll, Waker};
use parking_lot::{Mutex, MutexGuard};
use ringfort_ordered::OrderedMap;
use ringfort_resp::{Command, error_reply};
use ringfort_ring::{PartitionId, Slot};
use ringfort_session::clients::WorkerClients;
use ringfort_session::{OwnedCommand, script_client};
use ringfort_wire::distributed::TryOptions;
use ringfort_wire::{ClusterMap, carried};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// What an execution waits for. Each element of a list gets one answer, and no partition is listed twice.
#[derive(Debug)]
pub(super) enum Request {
    /// Further holds, by ascending partition. Each answer is one byte, the number of the hold.
    Hold(Vec<(PartitionId, Vec<Slot>)>),
    /// `Try` steps, each with its encoded EXEC. Each answer is an encoded `StepAnswer`.
    Try(Vec<(PartitionId, TryOptions, Vec<u8>)>),
    /// The reply to an encoded `ScriptBody`.
    ScriptBody(PartitionId, Vec<u8>),
    /// The reply to a [question](super::Question).
    Ask(Vec<u8>),
    /// A later turn, so that a long script does not delay the worker's other clients. There is no answer.
    Pause,
}

/// Why an execution ends without a commit.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The client gets this error reply.
    Refused(Vec<u8>),
    WatchedKeyChanged,
    /// A hold or its overlay is lost, or a partition is not serving. Another attempt may succeed.
    Again,
    /// The next attempt must hold these slots from its start.
    NeedsSlots(Vec<Slot>),
    /// The next attempt must hold all slots and the unsharded databases from its start.
    NeedsAllDatabases,
    /// The writes add at least these logical bytes to these partitions, which is more than their holds have announced.
    NeedsRoom(Vec<(PartitionId, u64)>),
    /// Going ahead without replies may have given another result than waiting for each. The next attempt must go at this pace.
    NeedsPace(Pace),
    /// The worker's other executions hold too much memory.
    WorkerFull,
}

impl Stop {
    fn refused(error: impl AsRef<[u8]>) -> Self {
        Self::Refused(error_reply(error))
    }

    fn at_limit(error: impl AsRef<[u8]>, limit: &str) -> Self {
        Self::refused(script_client::nothing_changed(error.as_ref(), Some(limit)))
    }

    fn malformed() -> Self {
        Self::refused("ERR the partitions' replies do not fit together")
    }
}

/// What an execution has found, and its attempt must commit.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) reply: Vec<u8>,
    /// The encoded writes for each partition's `Run`.
    pub(super) writes: OrderedMap<PartitionId, Vec<u8>>,
    /// For a commit group, the members that have begun and that publish.
    pub(super) publishers: Publishers,
}

/// The state of an execution after it was resumed.
#[derive(Debug)]
pub(super) enum Progress {
    Waiting(Request),
    Ended(Result<Outcome, Stop>),
}

/// A hold that an attempt has been granted.
#[derive(Debug)]
pub(super) struct Granted {
    pub(super) partition: PartitionId,
    pub(super) number: u8,
    /// Ascending.
    pub(super) slots: Vec<Slot>,
}

/// What the executions of one worker share.
#[derive(Debug)]
pub(super) struct Shared {
    clients: WorkerClients,
    bodies: Mutex<Bodies>,
    /// The last answer of TIME to a script, in µs since 1970.
    time_us: AtomicU64,
    /// The memory of all executions.
    bytes: AtomicUsize,
}

impl Shared {
    pub(super) fn new(clients: WorkerClients) -> Self {
        Self { clients, bodies: Mutex::default(), time_us: 0.into(), bytes: 0.into() }
    }

    /// The memory that the process can spare for one transaction.
    pub(super) fn spare_bytes(&self) -> usize {
        ringfort_session::clients::ClientMemory(self.clients.all()).collected_bytes_max()
    }

    /// The texts of scripts, without those from before the process's last SCRIPT FLUSH.
    fn bodies(&self) -> MutexGuard<'_, Bodies> {
        let mut bodies = self.bodies.lock();
        bodies.follow_flushes(self.clients.all().script_flushes());
        bodies
    }
}

/// How far scripts go ahead without the replies to their calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Pace {
    /// Consecutive scripts with different keys run at the same time, and defer the calls whose replies they ignore.
    #[default]
    Concurrent,
    /// Scripts run one after the other, and defer those calls.
    Deferring,
    /// Each call waits for its reply.
    CallByCall,
}

/// How the next attempt of a transaction is executed.
#[derive(Debug, Clone, Default)]
pub(super) struct Strategy {
    pub(super) pace: Pace,
    /// For a commit [group](super::group), the number of commands of each member.
    pub(super) members: Vec<usize>,
    /// The members of the commit group that are an EXEC with PUBLISH commands. Each execution copies this set, and adds the
    /// scripts that publish.
    pub(super) publishers: Publishers,
    /// Whether the transaction only joins commands of pipelines, which their sessions can send again one by one.
    pub(super) is_of_pipelines: bool,
    /// `None` unless the writes need stamps.
    pub(super) stamper: Option<Stamper>,
}

/// What an execution starts with.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) shared: Arc<Shared>,
    pub(super) map: Arc<ClusterMap>,
    pub(super) command: Arc<OwnedCommand>,
    /// At most one for each partition, the home's first.
    pub(super) holds: Vec<Granted>,
    pub(super) seed: u64,
    pub(super) strategy: Strategy,
    pub(super) has_all_databases: bool,
    pub(super) has_tiny_pieces: bool,
}

/// Where the function leaves its request, and finds the answers.
#[derive(Debug, Default)]
struct Exchange {
    request: Option<Request>,
    answers: Option<Vec<Vec<u8>>>,
    /// The memory of the execution while it waits.
    bytes: usize,
}

type Function = Pin<Box<dyn Future<Output = Result<Outcome, Stop>>>>;

/// One attempt's execution of its transaction.
pub(super) struct Execution {
    function: Function,
    exchange: Rc<RefCell<Exchange>>,
}

impl Execution {
    /// Prepares an execution, which begins when it is first [resumed](Self::resume).
    pub(super) fn new(start: Start) -> Self {
        let exchange = Rc::<RefCell<Exchange>>::default();
        Self { function: Box::pin(execute(start, Rc::clone(&exchange))), exchange }
    }

    /// The memory that the execution had at its last request.
    pub(super) fn bytes(&self) -> usize {
        self.exchange.borrow().bytes
    }

    /// Goes on with the answers to the last request. It must not be called once the execution has ended.
    pub(super) fn resume(&mut self, answers: Vec<Vec<u8>>) -> Progress {
        self.exchange.borrow_mut().answers = Some(answers);
        match self.function.as_mut().poll(&mut core::task::Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Progress::Ended(result),
            Poll::Pending => {
                Progress::Waiting(self.exchange.borrow_mut().request.take().unwrap_or(Request::Pause))
            }
        }
    }
}

impl core::fmt::Debug for Execution {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Execution").finish_non_exhaustive()
    }
}

async fn execute(start: Start, exchange: Rc<RefCell<Exchange>>) -> Result<Outcome, Stop> {
    let owned = Arc::clone(&start.command);
    let (command, mut context) = (owned.command(), Context::new(start, exchange));
    let mut reply = match command.spec.command {
        _ if let Some(pieces) = owned.pieces() => pieces::read(&mut context, &command, pieces).await,
        Command::Exec => exec::execute(&mut context, &command).await,
        name if name.is_script() => runs::execute(&mut context, &command).await,
        _ => {
            context.has_no_budget = true;
            commands::execute(&mut context, &command).await
        }
    }?;
    carried::wrap(&context.published, &mut reply, 0);
    Ok(Outcome {
        reply,
        writes: context.take_writes().await?,
        publishers: core::mem::take(&mut context.strategy.publishers),
    })
}
