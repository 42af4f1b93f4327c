//! Runs the core of `ringfort feed` among the faults, kills it, fails its disk, and ends with a cut-over.
//!
//! | law | how it is checked |
//! | --- | --- |
//! | `equal_replica` | At each cut, the [reader] has the keys of the simulator's own copies of the partitions. |
//! | `changes_once` | So do the counters and lists of all workloads. No write of the feed's own clients appears twice. |
//! | `whole_transactions` | Each of those writes sets two keys, which appear in one MULTI. |
//! | `stable_offsets` | A restart takes back no offset, and the backlog returns the same bytes from any offset. |
//! | `known_history` | The feed's folder is put back from a copy. No other fault makes a partition's history differ. |
//! | `unseen_feed` | All other laws hold, and the replicas have the digests of those copies, which record nothing. |
//! | `lossless_cut_over` | No write that is ever acknowledged comes after the fence's offset. |
//! | `unbroken_fence` | A lifted fence never returns, a silent owner's is lifted, and a final one holds in every partition. |
//! | `needless_gap` | Each gap has its fault; see [`losses`]. In half of the runs, the nodes' kills are planned stops. |
//!
//! Cuts and copies are taken directly from the simulator's partitions, since `backups.rs` checks how a tool gets them.

mod losses;
mod reader;

use super::local_clients::LocalClient;
use super::{Event, World};
use crate::laws::known_history;
use crate::node::{Clocks, Death};
use crate::options::{Options, SECOND};
use losses::Losses;
use reader::{Contents, DATABASE, Reader};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::{Value, write_command};
use ringfort_testing::{MemDisk, Rng};
use ringfort_transfer::feed::core::{
    Backlog, Batch, Checkpoint, Dialect, Feed, QUEUED_BYTES_MAX, Server, WAIT_MS,
};
use ringfort_wire::ClusterMap;
use ringfort_wire::feed::{Cursor, HAS_FEED, Position, Request};
use ringfort_wire::following::{Change, Fence, FenceStep};
use std::sync::Arc;

const BACKLOG_BYTES: u64 = 256 << 10;
const KEEP_US: u64 = SECOND / 4;
/// Time within which the cut-over must end. A gap may take 30 s to show.
const CUT_OVER_US: u64 = 50 * SECOND;
/// The number of the feed's own clients, and of the keys for which they contend.
const WRITERS: usize = 3;
const KEYS: u64 = 12;

/// The feed's machine, its reader and its clients.
pub(super) struct FeedHost {
    rng: Rng,
    disk: MemDisk,
    /// The disk as the last process has found it.
    disk_copy: Option<MemDisk>,
    process: Option<Process>,
    reader: Option<Reader>,
    /// The unanswered writes, by their number.
    writers: OrderedMap<u64, LocalClient>,
    writes: u64,
    acknowledged: OrderedSet<u64>,
    cut_over: CutOver,
    /// When the other workloads had ended.
    cut_over_at: Option<u64>,
    /// The ids of the fences so far. Each is the version that its owner has read.
    fences: OrderedSet<u32>,
    losses: Losses,
    has_planned_stops: bool,
    /// Whether the feed's machine has lost its power since the last batch.
    has_crashed: bool,
}

struct Process {
    feed: Feed,
    backlog: Backlog,
    durable: Checkpoint,
    unwritten: Option<Batch>,
    /// By node and worker.
    links: OrderedMap<(usize, u16), Link>,
    copy: CopyStep,
    has_small_queues: bool,
}

struct Link {
    local: LocalClient,
    keep_at: u64,
    /// The cursors of the unanswered request; empty for a KEEP.
    asked: Option<Vec<Cursor>>,
}

enum CopyStep {
    Idle,
    Held,
    /// The merge runs up to a cut, at which the cluster had these contents, and so many writes had been sent.
    Reaching(Vec<Position>, Contents, u64),
}

enum CutOver {
    NotBegun,
    /// All partitions have applied the fence of this version by these positions.
    Fenced(u64, Vec<Position>),
    /// The fence is final. The reader has stopped, and clients go on trying until this time.
    Switched(Fence, u64),
    Lifting,
    Done,
}

impl FeedHost {
    pub(super) fn of(options: &Options, map: &mut ClusterMap) -> Option<Box<Self>> {
        let mut rng = options.has_feed().then(|| Rng::new(options.seed ^ 0xfeed))?;
        // Most simulated proxies keep their first map. Without the mark in it, their flushes are gaps.
        if !rng.one_in(4) {
            map.settings.insert(HAS_FEED.to_owned(), "yes".to_owned());
        }
        Some(Box::new(Self {
            has_planned_stops: rng.one_in(2),
            rng,
            disk: MemDisk::new(),
            disk_copy: None,
            process: None,
            reader: None,
            writers: OrderedMap::new(),
            writes: 0,
            acknowledged: OrderedSet::new(),
            cut_over: CutOver::NotBegun,
            cut_over_at: None,
            fences: OrderedSet::new(),
            losses: Losses::default(),
            has_crashed: false,
        }))
    }

    fn step(&mut self, world: &mut World) -> Result<(), String> {
        self.losses.observe(world);
        self.write(world)?;
        let mut process = match self.process.take() {
            Some(process) => process,
            None if self.rng.one_in(16) => self.start(world)?,
            None => return Ok(()),
        };
        if let Some(map) = world.nodes[self.rng.index(world.nodes.len())].map() {
            process.feed.set_map(map);
        }
        for node in 0..world.nodes.len() {
            for worker in 0..world.nodes[node].workers.len() as u16 {
                process.use_link(world, &mut self.rng, node, worker)?;
            }
        }
        let is_dying = !world.is_healed && self.rng.one_in(200);
        if is_dying {
            self.disk.power_off_after(self.rng.below(4));
        }
        if self.append(world, &mut process)? && !is_dying {
            self.follow(&process)?;
            self.copy(world, &mut process)?;
            self.cut_over(world, &mut process)?;
        }
        if is_dying || matches!(self.cut_over, CutOver::Done) {
            process.links.into_values().for_each(|link| close(world, link.local));
            if self.rng.one_in(2) {
                self.disk.kill();
            } else {
                self.disk.crash(self.rng.next_u64());
                self.has_crashed = true;
            }
        } else {
            self.process = Some(process);
        }
        Ok(())
    }

    fn start(&mut self, world: &mut World) -> Result<Process, String> {
        let copy = self.disk_copy.take().filter(|_| !world.is_healed && self.rng.one_in(4));
        let is_reverted = copy.is_some();
        if let Some(copy) = copy {
            self.disk = copy;
            // The nodes may have dropped what the feed needs again.
            (0..world.nodes.len()).for_each(|node| self.losses.note_loss(world, node));
        }
        let (backlog, recovered) =
            Backlog::open(Arc::new(self.disk.clone()), BACKLOG_BYTES).map_err(|it| it.to_string())?;
        world.line(|| format!("the feed starts with {recovered:?}"));
        let durable = recovered.checkpoint.clone();
        self.disk_copy = (durable.is_open() && !recovered.is_damaged).then(|| self.disk.fork());
        let dialect = Dialect::new(Server::Ringfort, None, &[]).map_err(|error| error.to_string())?;
        let has_small_queues = self.rng.one_in(4);
        let bytes_max = if has_small_queues { 64 << 10 } else { QUEUED_BYTES_MAX };
        let mut feed = Feed::new(Arc::new(world.newest_map()), dialect, recovered, bytes_max);
        feed.renew_id(random_id(&mut self.rng));
        if let Some(reader) = self.reader.as_ref().filter(|_| feed.id().is_some()) {
            let (id, offset) = (reader.id.as_bytes(), reader.offset());
            let is_noticed = feed.has_forgotten(id, offset);
            known_history(offset, backlog.extent().end, is_noticed).map_err(|it| it.to_string())?;
            world.report.reverted_feeds += u64::from(is_noticed);
            if is_noticed && !is_reverted {
                return Err(format!("stable_offsets: a restart has taken back offset {offset}"));
            }
            self.reader.take_if(|_| is_noticed);
        }
        world.report.feed_restarts += u64::from(feed.id().is_some());
        let process = Process {
            feed,
            backlog,
            durable,
            unwritten: None,
            links: OrderedMap::new(),
            copy: CopyStep::Idle,
            has_small_queues,
        };
        self.follow(&process).map(|()| process)
    }

    /// Returns whether all batches are durable.
    fn append(&mut self, world: &mut World, process: &mut Process) -> Result<bool, String> {
        let now = Clocks::new(0, 0).now(world.now);
        let Some(batch) = process.unwritten.take().or_else(|| process.feed.take_batch(now)) else {
            return Ok(true);
        };
        if !world.is_healed && self.rng.one_in(100) {
            self.disk.fail_next();
        }
        if process.backlog.append(&batch).is_err() {
            process.unwritten = Some(batch);
            return Ok(false);
        }
        world.line(|| format!("the feed sends {}", batch.bytes.escape_ascii()));
        if batch.checkpoint.gaps != process.durable.gaps {
            let cause = &batch.checkpoint.last_gap;
            world.line(|| format!("the feed has a gap: {cause}"));
            world.report.feed_gaps += 1;
            self.check_gap(world, process, cause)?;
        }
        self.has_crashed = false;
        self.losses.note_checkpoint(world, &batch.checkpoint);
        process.durable = batch.checkpoint;
        Ok(true)
    }

    fn check_gap(&self, world: &World, process: &Process, cause: &str) -> Result<(), String> {
        if cause.starts_with("no node has") {
            let partition = cause.split([' ', ':']).find_map(|word| word.parse::<usize>().ok());
            let at = partition.and_then(|partition| process.durable.positions().get(partition).copied());
            return at.map_or(Ok(()), |at| self.losses.check_gap(world, at));
        }
        let is_explained = cause.starts_with("FLUSHDB")
            || cause.starts_with("the backlog") && self.has_crashed
            || ["too many", "one write"].iter().any(|it| cause.starts_with(it)) && process.has_small_queues;
        if is_explained { Ok(()) } else { Err(format!("needless_gap: {cause}")) }
    }

    /// Lets the reader take what is durable.
    fn follow(&mut self, process: &Process) -> Result<(), String> {
        if matches!(self.cut_over, CutOver::Switched(..) | CutOver::Lifting) {
            return Ok(());
        }
        let Process { feed, durable, .. } = process;
        self.reader.take_if(|reader| {
            feed.id().is_none() || !durable.continues(reader.id.as_bytes(), reader.offset())
        });
        let Some(reader) = &mut self.reader else { return Ok(()) };
        reader.id.clone_from(&durable.id);
        reader.follow(&self.disk, &process.backlog.extent(), &mut self.rng)
    }

    /// Takes a step towards the next cut, which starts the stream, gives the reader its copy, or checks it.
    fn copy(&mut self, world: &mut World, Process { feed, copy, .. }: &mut Process) -> Result<(), String> {
        let Some(id) = feed.id().map(str::to_owned) else {
            *copy = CopyStep::Idle;
            if let Some(cut) = cut_of(world) {
                feed.start(random_id(&mut self.rng), &cut, &[], 1);
            }
            return Ok(());
        };
        let is_open = matches!(self.cut_over, CutOver::NotBegun);
        match copy {
            CopyStep::Idle if is_open && (self.reader.is_none() || self.rng.one_in(100)) => {
                feed.hold();
                *copy = CopyStep::Held;
            }
            CopyStep::Held => {
                let Some(cut) = cut_of(world) else { return Ok(()) };
                if !feed.stop_at(&cut) {
                    return Err(format!("changes_once: the feed has sent more than is committed: {cut:?}"));
                }
                *copy = CopyStep::Reaching(cut, contents_of(world), self.writes);
            }
            CopyStep::Reaching(cut, contents, writes) if feed.has_sent(cut) => {
                let splits = cut[0].splits;
                world.report.feed_cuts += u64::from(self.reader.is_some());
                let reader = self
                    .reader
                    .get_or_insert_with(|| Reader::new(id, feed.offset(), contents, *writes, splits));
                world.report.feed_splits += u64::from(splits - std::mem::replace(&mut reader.splits, splits));
                reader.compare(contents)?;
                feed.release();
                *copy = CopyStep::Idle;
            }
            CopyStep::Idle | CopyStep::Reaching(..) => {}
        }
        Ok(())
    }

    fn cut_over(
        &mut self,
        world: &mut World,
        Process { feed, copy, .. }: &mut Process,
    ) -> Result<(), String> {
        if self.cut_over_at.is_none() || !matches!(copy, CopyStep::Idle) {
            return Ok(());
        }
        let following = feed.map().following().clone();
        let logs = world.logs();
        let applied: OrderedSet<_> =
            logs.count().iter().map(|p| logs.machine(p).following_version()).collect();
        let holds = |fence: &Fence| applied.iter().eq([&fence.version]);
        if let Some(fence) = following.fence() {
            self.disturb_fence(world, fence)?;
        }
        match (&self.cut_over, following.fence(), &self.reader) {
            (CutOver::Lifting, None, _) => self.cut_over = CutOver::Done,
            (CutOver::Lifting, Some(fence), _) => {
                world.change_imports(Change::Fence(fence.id, FenceStep::Remove))
            }
            (CutOver::Switched(fence, _), mapped, _) if mapped != Some(*fence) || !holds(fence) => {
                return Err(format!(
                    "unbroken_fence: {fence:?} has become {mapped:?}, and {applied:?} in the logs"
                ));
            }
            (.., None) => self.cut_over = CutOver::NotBegun,
            (CutOver::NotBegun, None, _) if self.rng.one_in(16) => {
                // The workload of imports may have left its second one.
                world.change_imports(Change::Forget(2));
                let timeout_ms = if self.fences.len() < 2 { self.rng.spread(1, 1000) as u32 } else { 60_000 };
                // Late copies of the earlier requests come first.
                for version in self.fences.iter().copied().chain([following.version() as u32]) {
                    world.change_imports(Change::Fence(version, FenceStep::Begin { version, timeout_ms }));
                }
            }
            (CutOver::NotBegun, Some(fence), _) if holds(&fence) => {
                let positions = positions_of(world);
                // Every transaction has ended before the fence, so these positions are a cut.
                if !feed.stop_at(&positions) || cut_of(world).is_none() {
                    return Err("lossless_cut_over: the fence divides a transaction".to_owned());
                }
                *copy = CopyStep::Reaching(positions.clone(), contents_of(world), self.writes);
                self.cut_over = CutOver::Fenced(fence.version, positions);
            }
            (CutOver::Fenced(version, _), fence, _) if fence.is_none_or(|it| it.version != *version) => {
                self.cut_over = CutOver::NotBegun;
            }
            (CutOver::Fenced(_, positions), Some(fence), _) if feed.has_sent(positions) => {
                // Some owners die here, and only the timeout ends their fence.
                let is_alive = !fence.timeout_ms.is_multiple_of(3) || fence.timeout_ms > 1000;
                if fence.is_final {
                    self.cut_over = CutOver::Switched(fence, world.now + SECOND / 2);
                } else if is_alive && self.rng.one_in(8) {
                    let steps = [
                        FenceStep::MakeFinal,
                        FenceStep::MakeFinal,
                        FenceStep::Renew(fence.timeout_ms),
                        FenceStep::Lift,
                    ];
                    let step = steps[self.rng.index(if self.fences.len() < 3 { 4 } else { 3 })];
                    world.change_imports(Change::Fence(fence.id, step));
                }
            }
            (CutOver::Switched(_, until), _, Some(reader))
                if world.now > *until && self.writers.is_empty() =>
            {
                reader.check_acknowledged(&self.acknowledged)?;
                reader.compare(&contents_of(world))?;
                world.report.feed_cut_overs += 1;
                self.cut_over = CutOver::Lifting;
            }
            _ => {}
        }
        Ok(())
    }

    /// May kill a node under a new fence, and sends a final one the steps that come too late.
    fn disturb_fence(&mut self, world: &mut World, fence: Fence) -> Result<(), String> {
        if fence.version != u64::from(fence.id) + 1 {
            return Err(format!("unbroken_fence: {fence:?} has returned"));
        }
        if self.fences.insert(fence.id) && !world.options.is_faultless && self.rng.one_in(2) {
            let node = self.rng.index(world.nodes.len());
            let die = Event::Die { node, life: world.nodes[node].life, is_crash: false };
            world.after(self.rng.spread(1, SECOND / 2), die);
        }
        if fence.is_final && self.rng.one_in(8) {
            let step = [FenceStep::Lift, FenceStep::Expire(fence.renewals)][self.rng.index(2)];
            world.change_imports(Change::Fence(fence.id, step));
        }
        Ok(())
    }

    /// Takes the replies of the feed's own clients, and starts another write. They rest while the cluster must converge.
    fn write(&mut self, world: &mut World) -> Result<(), String> {
        for (number, local) in self.writers.clone() {
            if world.is_local_client_paused(local) {
                continue;
            }
            let mut reply = world.local_clients.read(local)?;
            while matches!(reply, Some(Value::Simple(_))) {
                reply = world.local_clients.read(local)?;
            }
            if reply.is_some() || world.is_local_client_closed(local) {
                let is_done =
                    matches!(reply.as_ref().and_then(Value::elements), Some([Value::Simple(_), ..]));
                self.acknowledged.extend(is_done.then_some(number));
                self.writers.remove(&number);
                world.close_local_client(local);
            }
        }
        let is_wanted = match self.cut_over {
            CutOver::NotBegun | CutOver::Fenced(..) => !world.is_healed || self.cut_over_at.is_some(),
            CutOver::Switched(_, until) => world.now <= until,
            CutOver::Lifting | CutOver::Done => false,
        };
        // A cut needs a moment at which no transaction is half done.
        let is_held = self
            .process
            .as_ref()
            .is_some_and(|it| matches!(it.copy, CopyStep::Held) || it.feed.needs_start());
        if !is_wanted || is_held || self.writers.len() == WRITERS || !self.rng.one_in(3) {
            return Ok(());
        }
        match world.open_local_client() {
            Some(local @ LocalClient::Proxy { .. }) => {
                let (number, first) = (self.writes, self.rng.below(KEYS));
                let keys = [first, (first + self.rng.range(1, KEYS - 1)) % KEYS];
                let sets =
                    keys.map(|key| format!("SET fed:{key} {number} PX {}\r\n", self.rng.spread(1, 2000)));
                world.send_as(local, &format!("SELECT {DATABASE}\r\nMULTI\r\n{}EXEC", sets.concat()));
                self.writers.insert(number, local);
                self.writes += 1;
            }
            other => other.into_iter().for_each(|local| world.close_local_client(local)),
        }
        Ok(())
    }
}

impl Process {
    /// Takes a worker's reply, and sends the next request.
    fn use_link(&mut self, world: &mut World, rng: &mut Rng, node: usize, worker: u16) -> Result<(), String> {
        let (id, workers) = (world.nodes[node].id.clone(), world.nodes[node].workers.len() as u16);
        let now = Clocks::new(0, 0).now(world.now);
        let link = self.links.remove(&(node, worker));
        let link =
            link.or_else(|| Some(Link { local: world.open_node_client(node)?, keep_at: 0, asked: None }));
        let Some(mut link) = link else {
            let cursors = self.feed.cursors(&id, worker, workers, now);
            self.feed.handle_reply(&id, &cursors, None, now);
            return Ok(());
        };
        // Some replies are late, so that the parts of a transaction arrive in any order.
        if world.is_local_client_paused(link.local) || rng.one_in(2) {
            self.links.insert((node, worker), link);
            return Ok(());
        }
        if world.is_local_client_closed(link.local) || !world.is_healed && rng.one_in(200) {
            self.feed.handle_reply(&id, &link.asked.unwrap_or_default(), None, now);
            world.close_local_client(link.local);
            return Ok(());
        }
        if let Some(reply) = world.local_clients.read(link.local)? {
            self.feed.handle_reply(&id, &link.asked.take().unwrap_or_default(), reply.as_bytes(), now);
        }
        if link.asked.is_none() {
            let request = if world.now >= link.keep_at {
                link.keep_at = world.now + KEEP_US;
                link.asked = Some(Vec::new());
                Some(Request::Keep { feed: 1, positions: self.durable.positions(), report: Vec::new() })
            } else {
                link.asked = Some(self.feed.cursors(&id, worker, workers, now)).filter(|all| !all.is_empty());
                let bytes = rng.spread(30, 1 << 20) as u32;
                link.asked.clone().map(|cursors| Request::Read {
                    wait_ms: WAIT_MS,
                    bytes,
                    cursors,
                    with_histories: true,
                })
            };
            if let Some(request) = request {
                let mut bytes = Vec::new();
                write_command(&request.words(worker), &mut bytes);
                world.act_as(link.local, Some(&bytes));
            }
        }
        self.links.insert((node, worker), link);
        Ok(())
    }
}

impl World {
    pub(super) fn use_feed(&mut self) -> Result<(), String> {
        let Some(mut host) = self.feed.take() else { return Ok(()) };
        host.step(self)?;
        if host.cut_over_at.is_some_and(|at| self.now > at + CUT_OVER_US) {
            return Err(format!(
                "liveness: the feed does not cut over: {:?}",
                host.process.map(|it| it.feed)
            ));
        }
        if matches!(host.cut_over, CutOver::Done) {
            self.after(100_000, Event::FinalCheck);
        } else {
            self.after(host.rng.spread(2_000, 30_000), Event::Feed);
            self.feed = Some(host);
        }
        Ok(())
    }

    /// Called before a node's process ends.
    pub(super) fn stop_recording(&mut self, node: usize, death: Death) {
        let Some(mut host) = self.feed.take() else { return };
        let state = &mut self.nodes[node];
        if host.has_planned_stops && death == Death::Kill && state.doom.is_none() && !state.is_full {
            for worker in &mut state.workers {
                worker.core.iter_mut().for_each(|core| core.save_recordings(&worker.disk));
            }
        } else {
            host.losses.note_loss(self, node);
        }
        self.feed = Some(host);
    }

    /// Called when a node has received a snapshot.
    pub(super) fn skip_recording(&mut self, node: usize) {
        let Some(mut host) = self.feed.take() else { return };
        host.losses.note_snapshot(self, node);
        self.feed = Some(host);
    }

    /// Begins the cut-over, which no other workload would stand. Returns false if there is no feed, or it has ended.
    pub(super) fn begin_cut_over(&mut self) -> bool {
        self.feed.as_mut().map(|host| host.cut_over_at.get_or_insert(self.now)).is_some()
    }

    /// The final checks rest meanwhile, and the feed starts them again.
    pub(super) fn is_cutting_over(&self) -> bool {
        self.feed.as_ref().is_some_and(|host| host.cut_over_at.is_some())
    }
}

fn random_id(rng: &mut Rng) -> String {
    format!("{:040x}", rng.next_u64())
}

fn close(world: &mut World, local: LocalClient) {
    if !world.is_local_client_paused(local) {
        world.close_local_client(local);
    }
}

/// The positions of all that is committed.
fn positions_of(world: &World) -> Vec<Position> {
    let logs = world.logs();
    let position = |partition| {
        let index = logs.index(partition);
        let incarnation = 1 + (index >> ringfort_cluster::meta::recover::INCARNATION_SHIFT) as u32;
        Position { splits: logs.splits(), partition, incarnation, index }
    };
    logs.count().iter().map(position).collect()
}

/// The positions from [`positions_of`], unless they divide a transaction or a partition has not begun.
fn cut_of(world: &World) -> Option<Vec<Position>> {
    let positions = positions_of(world);
    let indexes: Vec<_> = positions.iter().map(|position| position.index).collect();
    (!indexes.contains(&0) && world.logs().check_cut(&indexes).is_ok()).then_some(positions)
}

fn contents_of(world: &World) -> Contents {
    reader::contents(world.logs().count().iter().map(|p| world.logs().machine(p).store()))
}
