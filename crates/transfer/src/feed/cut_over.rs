//! Ends the cluster's writes without losing one: for CLIENT PAUSE on the feed's port, and for `ringfort feed --cut-over`.
//!
//! The fence makes the partitions refuse writes. Once all have applied it, their indexes cover every acknowledged write, and
//! so does the stream's offset after those indexes.
//!
//! # Invariants
//! - Nobody is told to switch before the fence is final.
//! - Only the very fence for which the offset was found becomes final. Any other may have had writes before it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use ringfort_cluster::config::reason;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::shard::backup::Probe;
use ringfort_ordered::OrderedMap;
use ringfort_toolkit::access::cluster::Cluster;
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::output;
use ringfort_toolkit::terminal::waiting::name_wait;

use super::losses::{Replica, ReplicaFlags};
use super::readers::Reader;
use super::shared::{Deadline, Shared, StreamOffset};
use super::{folder, nodes};
use crate::backup::cut;
use crate::checks::{KeyCounts, LAST_LOOK, Omission, Omissions};
use crate::fence::{Fence, Successor};

/// Longest wait for the stream to cover a fence.
const COVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the nodes lift the fence of `--cut-over`. The replicas get half of it.
const FENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Replicas have caught up if they get the cluster's latest write in this time. Each attempt allows a tenth more, because
/// a distant or busy replica may never get closer.
const CAUGHT_UP: Duration = Duration::from_millis(300);
const CAUGHT_UP_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the partitions to take writes again.
const LIFT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The first byte of an answer to `--cut-over` that is no error.
const SUCCESS: char = '+';
const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// What `--cut-over` sends to the running feed, as one line of JSON.
#[derive(serde::Serialize, serde::Deserialize)]
struct Request {
    timeout_s: u16,
    flags: ReplicaFlags,
}

/// A fence, and the offset up to which a reader needs the stream to have all writes before it.
#[derive(Debug, Clone)]
pub(super) struct Fenced {
    version: u64,
    pub(super) at: StreamOffset,
    /// The keys that a reader has at that offset, by its databases. `None` if a leader has not counted them.
    pub(super) counts: Option<KeyCounts>,
}

/// The addresses of the readers that a cut-over waits for, by their registration.
type Replicas = OrderedMap<u64, SocketAddr>;

/// Asks the feed in `folder` for a cut-over, and prints its answer.
pub(super) fn ask(folder: &Path, timeout_s: u16, flags: ReplicaFlags) -> anyhow::Result<()> {
    let request = serde_json::to_string(&Request { timeout_s, flags: flags.resolved()? })? + "\n";
    let mut socket = folder::connect(folder).map_err(|error| {
        anyhow::anyhow!(
            "no feed answers in {}: {}; run this beside the feed, as its user",
            folder.display(),
            reason(&error)
        )
    })?;
    name_wait(format!(
        "the replicas to catch up within {timeout_s} s, and to be compared; a paused one needs CLIENT UNPAUSE"
    ));
    let mut answer = String::new();
    let exchanged = socket.write_all(request.as_bytes()).and_then(|()| socket.read_to_string(&mut answer));
    anyhow::ensure!(
        exchanged.is_ok() && answer.ends_with('\n'),
        "the feed has ended during the cut-over: do not switch, but start it and run this again"
    );
    output::out(answer.trim_end().strip_prefix(SUCCESS).with_context(|| answer.trim_end().to_owned())?);
    Ok(())
}

/// Answers one `--cut-over` after the other.
pub(super) fn serve(shared: &Shared, listener: &UnixListener) {
    for socket in listener.incoming() {
        if let Err(error) = socket.and_then(|socket| answer(shared, &socket)) {
            tracing::warn!(%error, "`ringfort feed --cut-over` has not got its answer");
            pause(RETRY_PAUSE);
        }
    }
}

fn answer(shared: &Shared, mut socket: &UnixStream) -> io::Result<()> {
    let mut line = String::new();
    socket.set_read_timeout(Some(FENCE_TIMEOUT))?;
    BufReader::new(socket.take(REQUEST_BYTES_MAX)).read_line(&mut line)?;
    let Request { timeout_s, flags } = serde_json::from_slice(line.as_bytes())?;
    socket.set_nonblocking(true)?;
    let timeout = Duration::from_secs(timeout_s.into());
    let is_wanted =
        move || { socket }.read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    let text = match cut_over(shared, &flags, timeout, &is_wanted) {
        Ok(text) => format!("{SUCCESS}{text}\n"),
        Err(error) => {
            tracing::warn!("{error:#}");
            format!("{error:#}\n")
        }
    };
    socket.write_all(text.as_bytes())
}

fn cut_over(
    shared: &Shared,
    flags: &ReplicaFlags,
    timeout: Duration,
    is_wanted: &dyn Fn() -> bool,
) -> anyhow::Result<String> {
    const NOT_BEGUN: &str = "the cut-over has not begun, and has changed nothing";
    let catch_up = || catch_up(shared, flags, Deadline::after(timeout), is_wanted);
    let (_, replicas, reached) = catch_up().context(NOT_BEGUN)?;
    let mut checked = flags.connect(replicas.values(), &reached).context(NOT_BEGUN)?;
    for replica in &mut checked {
        replica
            .take_sample(&shared.setup, flags.clone(), &reached, || catch_up().map(drop))
            .context(NOT_BEGUN)?;
    }
    let (cluster, replicas, _) = catch_up().context(NOT_BEGUN)?;
    let last_look = LAST_LOOK / checked.len().max(1) as u32;
    let started_us = SystemClock.now().boot_us;
    let fenced = fence(shared, Successor::REPLICA, cluster, FENCE_TIMEOUT).and_then(|fenced| {
        await_acks(shared, &replicas, &fenced.at, Deadline::after(FENCE_TIMEOUT / 2))?;
        checked.iter_mut().try_for_each(|replica| replica.check_behind(&fenced, last_look))?;
        anyhow::ensure!(is_wanted(), "it was interrupted");
        Ok(fenced)
    });
    let fenced = fenced.map_err(|error| match lift(shared) {
        Ok(()) => error.context("do not switch: the cut-over has failed, and has left no fence"),
        Err(lifting) => error.context(format!("do not switch: the cut-over has failed ({lifting:#})")),
    })?;
    make_final(shared, &fenced).context("do not switch, but run this again")?;
    let ms = (SystemClock.now().boot_us - started_us) / 1000;
    let (advice, omissions) = match flags.unchecked {
        false => checked_advice(&checked),
        true => (unchecked_advice(&replicas), Omission::Replica.into()),
    };
    Ok(omissions.append_to(&format!(
        "{advice}\nthe cut-over took {ms} ms; the cluster refuses writes until `ringfort promote --force`"
    )))
}

fn checked_advice(replicas: &[Replica]) -> (String, Omissions) {
    let mut omissions = Omissions::default();
    replicas.iter().for_each(|replica| omissions.add(replica.omissions));
    let addresses: Vec<_> = replicas.iter().map(|replica| replica.address.clone()).collect();
    (format!("switch now: {}", how_to_switch(&addresses)), omissions)
}

fn unchecked_advice(readers: &Replicas) -> String {
    let (servers, tools): (Vec<&SocketAddr>, _) = readers.values().partition(|address| address.port() != 0);
    let servers: Vec<_> = servers.into_iter().map(SocketAddr::to_string).collect();
    let of_servers = (!servers.is_empty()).then(|| {
        let how = how_to_switch(&servers);
        format!(
            "switch only if the replica's INFO shows unexpected_error_replies:0 and evicted_keys:0: {how}"
        )
    });
    let of_tools = tools.into_iter().map(|tool| {
        format!(
            "{} has received every write, but may not have applied it: switch to its target only once `ringfort compare` \
             finds that equal",
            name_of(tool)
        )
    });
    of_servers.into_iter().chain(of_tools).collect::<Vec<_>>().join("\n")
}

fn how_to_switch(replicas: &[String]) -> String {
    let replicas = replicas.join(" or ");
    format!(
        "send REPLICAOF NO ONE to {replicas}, which has received every write, and point the clients there"
    )
}

/// Waits until all replicas are so close behind that clients will hardly wait for them. Returns an offset that all have.
fn catch_up(
    shared: &Shared,
    flags: &ReplicaFlags,
    deadline: Deadline,
    is_wanted: &dyn Fn() -> bool,
) -> anyhow::Result<(Cluster, Replicas, StreamOffset)> {
    let mut allowed = CAUGHT_UP;
    loop {
        let readers = shared.readers.lock().all.clone();
        let replicas = awaited(&readers, flags.unchecked);
        // The advice below would replace the data of the new primary.
        anyhow::ensure!(
            !replicas.is_empty() || !is_final(shared),
            "an earlier cut-over is final already, and no replica follows any more"
        );
        anyhow::ensure!(
            !replicas.is_empty() || readers.is_empty(),
            "no reader of this feed announces a port, so none can be asked: add --unchecked for a copying tool, or run \
             `ringfort promote` at a second site"
        );
        anyhow::ensure!(
            !replicas.is_empty() || shared.feed.lock().stopped().is_some(),
            "no replica follows this feed: send REPLICAOF to one, or run `ringfort promote` at a second site"
        );
        let (id, cluster) = (shared.stream_id()?, shared.cluster());
        let soon = Deadline::after(allowed);
        let outcome = cut::probe_once(&cluster)
            .and_then(|probes| shared.reach(&id, &cut::positions(&cluster.map, &probes), soon, |_| {}))
            .and_then(|at| await_acks(shared, &replicas, &at, soon).map(|()| at));
        anyhow::ensure!(is_wanted(), "it was interrupted");
        if outcome.is_ok() || deadline.is_over() {
            return outcome.map(|at| (cluster, replicas, at));
        }
        allowed = (allowed + allowed / 10).min(CAUGHT_UP_MAX);
        pause(RETRY_PAUSE);
    }
}

/// Chooses the readers that must have every write. Nobody can ask one without a port, so it counts only if `is_unchecked`.
fn awaited(readers: &OrderedMap<u64, Reader>, is_unchecked: bool) -> Replicas {
    let has_port = |reader: &Reader| reader.address.port() != 0;
    // A tool that only takes a copy or watches the stream acknowledges nothing, and must not hold up the others.
    let follows = |reader: &Reader| has_port(reader) || reader.acknowledged > Some(1);
    let has_follower = readers.values().any(follows);
    let is_awaited = |reader: &Reader| has_port(reader) || is_unchecked && (follows(reader) || !has_follower);
    readers
        .iter()
        .filter(|(_, reader)| is_awaited(reader))
        .map(|(number, reader)| (*number, reader.address))
        .collect()
}

fn name_of(reader: &SocketAddr) -> String {
    match reader.port() {
        0 => format!("the reader without a port at {}", reader.ip()),
        _ => format!("the replica {reader}"),
    }
}

fn is_final(shared: &Shared) -> bool {
    // The feed's own map may be older than the fence. Without an answer, it is the best that there is.
    drop(nodes::ask_any(shared, |mut client| nodes::fetch_map(shared, &mut client)));
    shared.map().following().fence().is_some_and(|fence| fence.is_final)
}

fn await_acks(
    shared: &Shared,
    replicas: &Replicas,
    at: &StreamOffset,
    deadline: Deadline,
) -> anyhow::Result<()> {
    // A replica acknowledges the offset before the request. Two requests thus show that it lives, even without writes.
    shared.change(|feed| (0..2).for_each(|_| feed.request_acks()));
    replicas.iter().try_for_each(|(number, address)| {
        let cause = match address.port() {
            0 => "it must acknowledge its offset by REPLCONF ACK",
            _ => "if it is still paused, as for 30 s after an import of it has ended, send it CLIENT UNPAUSE",
        };
        deadline.wait(&format!("{} has not caught up; {cause}", name_of(address)), || {
            let readers = shared.readers.lock();
            let reader = readers.all.get(number).with_context(|| format!("{} has left", name_of(address)))?;
            Ok((reader.id == at.id && reader.acknowledged > Some(at.offset)).then_some(()))
        })
    })
}

/// Fences the cluster for `ms` from now, and waits until the stream has all its writes.
pub(super) fn pause_writes(shared: &Shared, successor: Successor, ms: u64) -> anyhow::Result<Fenced> {
    fence(shared, successor, shared.cluster(), Duration::from_millis(ms))
        // The caller takes an error for a cluster that is not paused. If lifting fails too, the timeout does it.
        .inspect_err(|_| drop(lift(shared)))
}

fn fence(
    shared: &Shared,
    successor: Successor,
    mut cluster: Cluster,
    length: Duration,
) -> anyhow::Result<Fenced> {
    let id = shared.stream_id()?;
    let (version, epoch) = raise(shared, successor, length)?;
    let deadline = Deadline::after(length.min(COVER_TIMEOUT));
    let probes = deadline.wait("a partition has not stopped its writes: see `ringfort status`", || {
        let probed = cut::probe_once(&cluster).inspect_err(|_| {
            pause(RETRY_PAUSE);
            cluster = shared.cluster();
        });
        Ok(probed.ok().filter(|probes| probes.iter().all(|probe| probe.following_version >= version)))
    })?;
    tracing::info!("all partitions have applied the fence");
    // The stream also covers the positions of a cluster that has gone back.
    super::history::check_cluster(shared, &cluster)?;
    nodes::ask_any(shared, |mut client| {
        anyhow::ensure!(nodes::fetch_map(shared, &mut client)? >= epoch, "it lacks the last functions");
        Ok(())
    })?;
    let at = shared.reach(&id, &cut::positions(&cluster.map, &probes), deadline, |_| {})?;
    tracing::info!(offset = at.offset, "the stream has all writes");
    Ok(Fenced { version, at, counts: count_keys(shared, &probes) })
}

/// Adds up the keys of the partitions. Nothing expires behind a fence, so the numbers stay true.
fn count_keys(shared: &Shared, probes: &[Probe]) -> Option<KeyCounts> {
    let all: Vec<_> = probes.iter().map(|probe| probe.copied_keys.as_ref()).collect::<Option<_>>()?;
    // The feed stops at a key in a database that its target lacks, so no count is lost here.
    let in_target =
        |&(database, keys): &(u8, u64)| Some((shared.setup.dialect.number_of(database)?.into(), keys));
    Some(all.into_iter().flatten().filter_map(in_target).collect())
}

/// Begins or renews the fence. Returns its version, and the epoch of a map that has it.
fn raise(shared: &Shared, successor: Successor, length: Duration) -> anyhow::Result<(u64, u64)> {
    let (mut own, target) = (shared.fence.lock(), &shared.setup.target);
    let describe = |fence: &Fence| (fence.version(), fence.map().epoch);
    if let Some(fence) = &mut *own
        && fence.successor() == successor
        && fence.renew(length)?
    {
        return Ok(describe(fence));
    }
    let fence = Fence::begin(target, successor, length)?;
    tracing::info!("the cluster refuses writes, for a cut-over");
    Ok(describe(own.insert(fence)))
}

/// Lets clients write again.
///
/// # Errors
/// The fence is final, or the cluster fails.
pub(super) fn lift(shared: &Shared) -> anyhow::Result<()> {
    let mut own = shared.fence.lock();
    let Some(fence) = &mut *own else { return Ok(()) };
    fence.lift().context("the fence stays until its timeout")?;
    anyhow::ensure!(!fence.is_final(), "the fence is final: only `ringfort promote --force` lifts it");
    let version = fence.version();
    *own = None;
    drop(own);
    // The caller says next that clients can write. A partition that is away follows the map when it returns.
    let cluster = shared.cluster();
    drop(Deadline::after(LIFT_TIMEOUT).wait("a partition is still fenced", || {
        Ok(cut::probe_once(&cluster)?.iter().all(|probe| probe.following_version > version).then_some(()))
    }));
    tracing::info!("the cluster takes writes again");
    Ok(())
}

/// Makes the fence outlast its timeout.
///
/// # Errors
/// It has been lifted, the stream has ended, or the outcome is unknown.
pub(super) fn make_final(shared: &Shared, fenced: &Fenced) -> anyhow::Result<()> {
    const LIFTED: &str = "the fence was lifted, so the cluster may have taken further writes";
    let mut own = shared.fence.lock();
    let fence = own.as_mut().filter(|fence| fence.version() == fenced.version).context(LIFTED)?;
    anyhow::ensure!(shared.stream_id()? == fenced.at.id, "the stream has had a gap");
    anyhow::ensure!(fence.make_final().context("it is unknown whether the fence is final")?, LIFTED);
    tracing::info!(offset = fenced.at.offset, "the cut-over is final");
    Ok(())
}
