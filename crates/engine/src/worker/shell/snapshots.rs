//! Sends and receives snapshots between nodes, each on its own connection and limited to `move_rate`. The worker opens
//! the connection and validates the result. The bytes move on a separate thread, so that turns continue meanwhile.

use super::super::core::{BackupRead, SnapshotReceive, SnapshotSend};
use super::super::ports::worker_of;
use super::super::shared::{Pace, Shared};
use super::Shell;
use crate::clock::{Clock as _, SystemClock};
use crate::failpoint::{self, Point};
use crate::log::{LogError, SnapshotReader};
use crate::shard::raft::TICK_MS;
use anyhow::Context as _;
use ringfort_net::link::{DetachedLink, Link};
use ringfort_net::peer::is_refusal;
use ringfort_net::system::spawn_thread;
use ringfort_wire::FrameKind;
use ringfort_wire::frame::{self, Reader, put_bytes};
use ringfort_wire::hello::Channel;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// Bytes of a snapshot in one frame.
const SNAPSHOT_FRAME_BYTES: usize = 64 << 10;
/// Time without progress after which a snapshot transfer is aborted.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// Most lost time that transfers make up for, in µs. On a busy machine a thread wakes several milliseconds late, which is
/// more than a whole frame may take.
const CATCH_UP_US: u64 = 20_000;

/// The thread that copies a worker's snapshots between sockets and files, and loads received ones into fresh state. One
/// slow file delays the other transfers. Dropping this aborts the transfers in flight.
#[derive(Debug)]
pub(super) struct Transfers {
    runtime: tokio::runtime::Handle,
    /// Dropping this sender ends the thread.
    life: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Transfers {
    pub(super) fn start(worker: u16) -> io::Result<Self> {
        let runtime = ringfort_net::system::runtime()?;
        let handle = runtime.handle().clone();
        let (life, ended) = oneshot::channel();
        let thread = spawn_thread(&format!("transfer-{worker}"), move || {
            // Nothing is ever sent: the error of the dropped sender is the signal to stop.
            let _ = runtime.block_on(ended);
        })?;
        Ok(Self { runtime: handle, life: Some(life), thread: Some(thread) })
    }

    /// Runs `work` on the thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = anyhow::Result<T>> + Send + 'static,
    ) -> anyhow::Result<T> {
        self.runtime.spawn(work).await?
    }
}

impl Drop for Transfers {
    fn drop(&mut self) {
        self.life = None;
        if let Some(thread) = self.thread.take() {
            // This waits for at most the read or write of one frame.
            let _ = thread.join();
        }
    }
}

impl Shell {
    pub(super) async fn send_snapshot(self: Rc<Self>, send: SnapshotSend) {
        let (to, group, replica) = (send.to.clone(), send.group, send.message.to());
        let index = send.reader.header().index;
        let outcome = self.copy_snapshot(send).await;
        if let Err(error) = &outcome {
            match error.downcast_ref::<LogError>() {
                Some(error) => self.core.borrow_mut().snapshot_unreadable(group, index, error),
                // A new node may still be starting. If it keeps refusing, the Raft link to it logs a warning.
                None if error.downcast_ref().is_some_and(is_refusal) => {
                    ringfort_net::event!(DEBUG, %group, %to, %error, "a snapshot is not taken yet");
                }
                None => ringfort_net::event!(WARN, %group, %to, %error, "a snapshot could not be sent"),
            }
        }
        // Report failures too, so that Raft does not keep waiting for this snapshot.
        self.core.borrow_mut().snapshot_sent(group, replica, outcome.is_ok());
        self.inbox.turns.request();
    }

    async fn copy_snapshot(&self, send: SnapshotSend) -> anyhow::Result<()> {
        let SnapshotSend { to, group, incarnation, message, reader } = send;
        let map = self.shared.map().ok_or_else(|| anyhow::anyhow!("no cluster map"))?;
        let node = map.node(&to).ok_or_else(|| anyhow::anyhow!("the node has left the cluster"))?;
        let workers = self.core.borrow_mut().peer_workers(&to);
        let (stream, _) = self.connect(&node.id, Channel::Snapshot, worker_of(group, workers)).await?;
        let mut begin = Vec::new();
        frame::put(&mut begin, FrameKind::SnapshotBegin, |out| {
            out.extend_from_slice(&group.0.to_le_bytes());
            out.extend_from_slice(&incarnation.to_le_bytes());
            let mut announced = Vec::new();
            message.encode(&mut announced);
            put_bytes(out, &announced);
        });
        // A socket is registered with one runtime, so detach it before it moves to the transfer thread.
        let stream = stream.detach()?;
        let shared = Arc::clone(&self.shared);
        self.transfers.run(async move { send_bytes(stream.attach()?, begin, reader, &shared).await }).await
    }

    /// Reads a piece of a backup's pinned files on the transfer thread, and answers the backup.
    pub(super) async fn read_for_backup(self: Rc<Self>, read: BackupRead) {
        // The task fails only if the thread has ended, and then the worker is stopping.
        if let Ok(piece) = self.transfers.run(async move { Ok(read.run()) }).await {
            self.core.borrow_mut().backup_read_done(piece);
            self.inbox.turns.request();
        }
    }

    /// Receives a snapshot from a node that knows feature levels up to `level`.
    pub(super) async fn serve_snapshot(self: Rc<Self>, stream: Link, level: u16) {
        if let Err(error) = self.take_snapshot(stream, level).await {
            ringfort_net::event!(WARN, %error, "a snapshot could not be received");
        }
    }

    async fn take_snapshot(&self, mut stream: Link, level: u16) -> anyhow::Result<()> {
        let mut body = Vec::new();
        let kind = tokio::time::timeout(SNAPSHOT_TIMEOUT, stream.read_frame(&mut body)).await??;
        anyhow::ensure!(kind == FrameKind::SnapshotBegin, "a snapshot must begin with its announcement");
        let mut r = Reader::new(&body, "announcement of a snapshot");
        let (group, incarnation, message) = (r.u16()?, r.u32()?, r.bytes()?);
        // The worker creates the file itself, which would block it on a stalled disk.
        let is_disk_stalled = || self.core.borrow().is_disk_stalled();
        let recovered = async {
            while is_disk_stalled() {
                tokio::time::sleep(Duration::from_millis(TICK_MS)).await;
            }
        };
        tokio::time::timeout(SNAPSHOT_TIMEOUT, recovered).await.context("the disk is stalled")?;
        let receive = self.core.borrow_mut().receive_snapshot(group, incarnation, message)?;
        let Some(receive) = receive else { return Ok(()) };
        let stream = stream.detach()?;
        let shared = Arc::clone(&self.shared);
        let took = async move { take_bytes(stream.attach()?, body, receive, &shared).await };
        let (stream, receive) = self.transfers.run(took).await?;
        // The cluster's level may have risen meanwhile.
        self.shared.admit("the sender", level)?;
        let id = self.core.borrow_mut().snapshot_received(receive)?;
        let mut stream = stream.attach()?;
        let id = id.ok_or_else(|| anyhow::anyhow!("another snapshot of the group came just before"))?;
        let (sender, durable) = oneshot::channel();
        self.received.borrow_mut().insert(id, sender);
        self.inbox.turns.request();
        // Acknowledge only once the snapshot is durable: the leader then continues from its index. Otherwise the leader
        // sends it again.
        anyhow::ensure!(durable.await.unwrap_or(false), "the snapshot could not be made durable");
        failpoint::hit(Point::SnapshotAcknowledge)?;
        let mut out = Vec::new();
        frame::put(&mut out, FrameKind::SnapshotEnd, |_| {});
        stream.write_all(&out).await?;
        Ok(())
    }
}

/// Sends the bytes in `out` and then the snapshot, and waits until the receiver has made it durable.
async fn send_bytes(
    mut stream: Link,
    mut out: Vec<u8>,
    mut reader: SnapshotReader,
    shared: &Shared,
) -> anyhow::Result<()> {
    loop {
        let before = out.len();
        let mut read = Ok(0);
        frame::put(&mut out, FrameKind::SnapshotChunk, |out| {
            read = reader.next_raw(SNAPSHOT_FRAME_BYTES, out)
        });
        let bytes = read?;
        if bytes == 0 {
            out.truncate(before);
            break;
        }
        failpoint::hit(Point::SnapshotSend)?;
        tokio::time::timeout(SNAPSHOT_TIMEOUT, stream.write_all(&out)).await??;
        out.clear();
        keep_pace(&shared.sending, shared, bytes).await;
    }
    frame::put(&mut out, FrameKind::SnapshotEnd, |_| {});
    tokio::time::timeout(SNAPSHOT_TIMEOUT, stream.write_all(&out)).await??;
    failpoint::hit(Point::SnapshotSent)?;
    let kind = tokio::time::timeout(SNAPSHOT_TIMEOUT, stream.read_frame(&mut out)).await??;
    anyhow::ensure!(kind == FrameKind::SnapshotEnd, "the receiver did not take the snapshot");
    Ok(())
}

/// Receives a snapshot up to its end frame. `body` is a scratch buffer for one frame.
async fn take_bytes(
    mut stream: Link,
    mut body: Vec<u8>,
    mut receive: SnapshotReceive,
    shared: &Shared,
) -> anyhow::Result<(DetachedLink, SnapshotReceive)> {
    loop {
        match tokio::time::timeout(SNAPSHOT_TIMEOUT, stream.read_frame(&mut body)).await?? {
            FrameKind::SnapshotChunk => {
                receive.write(&body)?;
                keep_pace(&shared.receiving, shared, body.len()).await;
            }
            FrameKind::SnapshotEnd => return Ok((stream.detach()?, receive)),
            _ => anyhow::bail!("a frame of another kind in a snapshot"),
        }
    }
}

/// Sleeps for as long as `bytes` take at the configured rate.
async fn keep_pace(pace: &Pace, shared: &Shared, bytes: usize) {
    let rate = shared.map().map_or(u64::MAX, |map| map.moving.bytes_per_s);
    match pause_us(pace, SystemClock.now().boot_us, bytes as u64, rate) {
        // Even a sleep of zero lasts until the timer's next millisecond.
        0 => tokio::task::yield_now().await,
        us => tokio::time::sleep(Duration::from_micros(us)).await,
    }
}

/// The pause after `bytes`, shortened by up to [`CATCH_UP_US`] that the transfers have lost.
fn pause_us(pace: &Pace, now_us: u64, bytes: u64, bytes_per_s: u64) -> u64 {
    pace.wait_us(now_us.saturating_sub(CATCH_UP_US), bytes, bytes_per_s).saturating_sub(CATCH_UP_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_that_wakes_late_keeps_its_rate() {
        let (pace, started_us, late_us) = (Pace::default(), 1_000_000, 5_000);
        let mut now_us = started_us;
        for _ in 0..1000 {
            now_us += match pause_us(&pace, now_us, 64_000, 64_000_000) {
                0 => 0,
                us => us + late_us,
            };
        }
        assert!((now_us - started_us).abs_diff(1_000_000) <= CATCH_UP_US, "{now_us}");
    }
}
