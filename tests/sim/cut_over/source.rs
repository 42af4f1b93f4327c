//! A primary and its replica, with their clients and the import's stream. An offset is a number of commands.

use ringfort_testing::Rng;
use ringfort_transfer::import::core::Info;
use ringfort_transfer::import::core::cut_over::{Deletion, StreamView, Writes};
use std::time::Duration;

pub(crate) const ADDRESSES: [&str; 2] = ["a:1", "b:1"];

#[derive(Clone, Copy, PartialEq)]
struct Command {
    /// When and by which server it was executed.
    at: Duration,
    server: usize,
    is_deletion: bool,
}

#[derive(Default)]
pub(crate) struct Server {
    log: Vec<Command>,
    /// The current replication id, and the one before.
    ids: [u64; 2],
    run_id: u64,
    calls: u64,
    pub(crate) is_primary: bool,
    pub(crate) is_down: bool,
    pub(crate) paused_until: Duration,
    /// Until then only its clients reach it.
    pub(crate) silent_until: Duration,
}

#[derive(Default)]
pub(crate) struct ReplicaSet {
    pub(crate) servers: [Server; 2],
    pub(crate) followed: usize,
    pub(crate) stream: StreamView,
    pub(crate) broken_until: Duration,
    pub(crate) stalled_until: Duration,
    /// The writes of clients, except those that the source has lost before the import could see them.
    acknowledged: Vec<Command>,
    received: Vec<Command>,
    /// How many of the received commands the cluster has.
    stored: usize,
    /// The end of the current batch, and whether that is applied.
    batch: Option<(usize, bool)>,
}

impl ReplicaSet {
    pub(crate) fn new() -> Self {
        let mut set = Self::default();
        set.servers[0].is_primary = true;
        set.servers[0].run_id = 1;
        set.stream.complete_until_ms = Some(0);
        set.receive(Duration::ZERO);
        set
    }

    pub(crate) fn info(&self, server: usize) -> Info {
        let Server { log, ids: [id, former], run_id, calls, is_primary, .. } = &self.servers[server];
        let role = if *is_primary { "" } else { "master_host:a\n" };
        Info::parse(&format!(
            "{role}run_id:{run_id}\nmaster_replid:{id}\nmaster_replid2:{former}\nmaster_repl_offset:{}\ncmdstat_set:calls={calls}",
            log.len()
        ))
    }

    /// How many writes that were acknowledged until `time` the cluster lacks.
    pub(crate) fn missing(&self, time: Duration) -> usize {
        self.acknowledged
            .iter()
            .filter(|write| write.at <= time && !self.received[..self.stored].contains(write))
            .count()
    }

    /// Lets each primary execute a client's write, or else an expiry.
    pub(crate) fn execute(&mut self, now: Duration, is_write: bool, rng: &mut Rng) {
        for (index, server) in self.servers.iter_mut().enumerate() {
            if server.takes_writes(now) {
                let command = Command { at: now, server: index, is_deletion: !is_write || rng.one_in(2) };
                server.log.push(command);
                server.calls += u64::from(is_write);
                self.acknowledged.extend(is_write.then_some(command));
            }
        }
    }

    /// Promotes the replica. The former primary does not know of that, and goes on.
    pub(crate) fn fail_over(&mut self, rng: &mut Rng) {
        let [former, replica] = &mut self.servers;
        if !std::mem::replace(&mut replica.is_primary, true) {
            replica.log.clone_from(&former.log);
            replica.ids = [rng.next_u64(), former.ids[0]];
        }
    }

    /// Ends the first primary's process. A new one has neither its data nor its pause.
    pub(crate) fn end_process(&mut self, restarts: bool, rng: &mut Rng) {
        let id = rng.next_u64();
        let is_down = self.servers[0].is_down || !restarts;
        self.servers[0] = Server { ids: [id; 2], run_id: id, is_primary: true, is_down, ..Server::default() };
        self.acknowledged.retain(|write| write.server != 0 || self.received.contains(write));
    }

    /// Does the work of the threads that receive the stream and look out for a failover.
    pub(crate) fn receive(&mut self, now: Duration) {
        let [first, second] = &self.servers;
        if !first.answers(now) && second.answers(now) && second.is_primary {
            self.followed = 1;
        }
        let server = &self.servers[self.followed];
        let stream = &mut self.stream;
        ADDRESSES[self.followed].clone_into(&mut stream.primary);
        stream.is_connected = !server.is_down && now >= self.broken_until;
        if !stream.is_connected || !server.answers(now) {
            return;
        }
        let last = self.received.len().checked_sub(1).and_then(|last| server.log.get(last));
        stream.needs_copy |= server.ids[1] != 0 || last != self.received.last();
        if !stream.needs_copy {
            stream.ids.set(server.ids[0].to_string());
            self.received.extend_from_slice(&server.log[self.received.len()..]);
            stream.received = self.received.len() as u64;
        }
    }

    /// Does the work of the thread that applies the stream: begins or ends a batch.
    pub(crate) fn apply(&mut self, now: Duration, primary: usize, writes: &mut Writes) {
        if let Some((end, is_applied)) = self.batch.take_if(|_| now >= self.stalled_until) {
            self.stored = if is_applied { end } else { self.stored };
            self.stream.applied = end as u64;
            self.stream.complete_until_ms = Some(0);
            writes.end_batch();
        }
        if self.batch.is_some() || self.stream.applied == self.stream.received || !writes.begin_batch() {
            return;
        }
        for (offset, command) in
            (self.stream.applied + 1..).zip(&self.received[self.stream.applied as usize..])
        {
            match command.is_deletion {
                _ if !writes.is_counting() => {}
                true => writes.add_deletion(primary, Deletion { offset, what: "DEL".to_owned() }),
                false => writes.count("SET"),
            }
        }
        self.batch = Some((self.received.len(), !writes.is_stopped()));
        self.stream.complete_until_ms.take_if(|_| !writes.is_stopped());
    }
}

impl Server {
    pub(crate) fn answers(&self, now: Duration) -> bool {
        !self.is_down && now >= self.silent_until
    }

    pub(crate) fn takes_writes(&self, now: Duration) -> bool {
        self.is_primary && !self.is_down && now >= self.paused_until
    }
}
