//! Tracks which clients have input. Instead of waking a task per client, the runtime queues them for the next turn.

use crate::turns::Turns;
use core::task::Waker;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Wake;

/// Maximum number of clients read per turn, so that turns stay short however many clients are busy.
const TURN_CLIENTS_MAX: usize = 128;

/// The readable clients, in the order in which they became readable. A socket wakes only once until it has been read,
/// so the number of clients bounds the queue.
#[derive(Debug)]
pub(super) struct ReadyClients {
    queue: Mutex<VecDeque<u64>>,
    pub(super) turns: Arc<Turns>,
}

struct ReadyWaker {
    client: u64,
    ready: Arc<ReadyClients>,
}

impl ReadyClients {
    pub(super) fn new(turns: Arc<Turns>) -> Arc<Self> {
        Arc::new(Self { queue: Mutex::default(), turns })
    }

    /// A waker that queues the client.
    pub(super) fn ready_waker(self: &Arc<Self>, client: u64) -> Waker {
        Waker::from(Arc::new(ReadyWaker { client, ready: Arc::clone(self) }))
    }

    /// Moves the clients to read in this turn to `clients`, and requests another turn if any remain.
    pub(super) fn take(&self, clients: &mut Vec<u64>) {
        let mut queue = self.queue.lock();
        let count = queue.len().min(TURN_CLIENTS_MAX);
        clients.extend(queue.drain(..count));
        if !queue.is_empty() {
            self.turns.request();
        }
    }
}

impl Wake for ReadyWaker {
    fn wake(self: Arc<Self>) {
        let mut queue = self.ready.queue.lock();
        queue.push_back(self.client);
        // If the queue was not empty, a turn has already been requested.
        if queue.len() == 1 {
            self.ready.turns.request();
        }
    }
}
