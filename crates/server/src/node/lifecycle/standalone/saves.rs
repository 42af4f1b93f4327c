//! The thread that writes the files of Redis. It reads the data as `ringfort backup` does, over connections within the process.

use anyhow::Context as _;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::worker::shared::Shared;
use ringfort_engine::worker::shell::{Inbox, Input};
use ringfort_net::event;
use ringfort_net::process;
use ringfort_net::stream::ClientSocket;
use ringfort_net::system::spawn_thread;
use ringfort_session::clients::Clients;
use ringfort_session::{FinalSave, SaveJob, Saves};
use ringfort_wire::ClusterMap;
use std::io;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two checks of the save points.
const SAVE_POINTS_POLL: Duration = Duration::from_secs(1);

/// Writes the files of a server that has this map.
pub type Save = Box<dyn FnMut(&OwnServer, &ClusterMap, SaveJob, Arc<Saves>) -> anyhow::Result<()> + Send>;

/// The way from a thread of this process to its node. It needs neither an open port nor a password.
#[derive(Clone)]
pub struct OwnServer {
    pub(super) shared: Arc<Shared>,
    pub(super) inbox: Arc<Inbox>,
}

impl OwnServer {
    /// Refuses a save that could get the process killed.
    fn check_memory(&self) -> anyhow::Result<()> {
        let sizes: Vec<u64> = self.shared.statuses().iter().map(|group| group.bytes).collect();
        let free = process::machine_memory().unwrap_or(u64::MAX).saturating_sub(process::anonymous_bytes());
        let is_only = self.shared.map().is_some_and(|map| map.partitions.get() == 1);
        check_fit(&sizes, is_only, self.shared.has_disk, free)
    }

    /// Opens a connection like one to the cluster port, with all rights.
    pub fn connect(&self) -> io::Result<TcpStream> {
        let (near, far) = UnixStream::pair()?;
        far.set_nonblocking(true)?;
        let socket = ClientSocket::plain(OwnedFd::from(far).into());
        self.inbox.push(Input::Client(socket, self.shared.clients.accept_own()));
        Ok(OwnedFd::from(near).into())
    }
}

/// Starts the thread. Nobody joins it, so that a stop need not wait for a save, which then leaves the previous file.
pub(super) fn start(server: OwnServer, saves: Arc<Saves>, mut save: Save) -> anyhow::Result<()> {
    let mut save_once = move |saves: Arc<Saves>| {
        let job = saves.job();
        // The stop has paused only the main port, but the files must also have the writes of the cluster port.
        if job.is_final {
            FinalSave::pause_writes(&server.shared.clients, true);
        }
        let saved = server
            .shared
            .map()
            .context("the node has no cluster map")
            .and_then(|map| server.check_memory().and_then(|()| save(&server, &map, job, saves)));
        if job.is_final && saved.is_err() {
            FinalSave::pause_writes(&server.shared.clients, false);
        }
        saved.map(|()| SystemClock.now().wall_ms / 1000).map_err(|error| {
            if server.shared.has_disk {
                event!(
                    WARN,
                    "the files of Redis are not saved, but the data folder has every write: {error:#}"
                );
            } else {
                event!(WARN, "the data is not saved: {error:#}");
            }
            format!("ERR the data is not saved: {error:#}")
        })
    };
    let serve = move || {
        loop {
            saves.serve_next(|| save_once(Arc::clone(&saves)));
        }
    };
    spawn_thread("save", serve).context("cannot start a thread")?;
    Ok(())
}

/// Requests a save whenever a save point is reached. After a save that has failed, the point's time starts again.
pub(super) async fn save_when_due(saves: Arc<Saves>, clients: Arc<Clients>) {
    let mut saves_seen = 0;
    let mut saved_at = Instant::now();
    loop {
        tokio::time::sleep(SAVE_POINTS_POLL).await;
        let Some(ended) = saves.ended() else { continue };
        if ended != saves_seen {
            saves_seen = ended;
            saved_at = Instant::now();
        }
        if saves.is_due(saved_at.elapsed().as_secs()) && !FinalSave::is_requested(&clients) {
            saves.request();
        }
    }
}

/// About the size of the pieces in which an only partition is rebuilt, with those that are on their way.
const PIECE_BYTES: u64 = 4 << 20;

/// Fails unless a save of partitions of these sizes fits into `free` bytes. It rebuilds one partition at a time, or an
/// only one in pieces. Without a disk it also keeps the snapshots of all in memory.
fn check_fit(sizes: &[u64], is_only: bool, has_disk: bool, free: u64) -> anyhow::Result<()> {
    let snapshot_bytes: u64 = if has_disk { 0 } else { sizes.iter().sum() };
    let largest = sizes.iter().copied().max().unwrap_or(0);
    let need = snapshot_bytes + if is_only { largest.min(PIECE_BYTES) } else { largest } * 3 / 2;
    anyhow::ensure!(
        need <= free,
        "that needs {} MiB of memory, and only {} MiB are left",
        need >> 20,
        free >> 20
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_save_needs_room_for_the_largest_partition_and_without_a_disk_for_all() {
        let sizes = [10 << 20, 40 << 20];
        for (is_only, has_disk, need_mib) in
            [(false, true, 60_u64), (false, false, 110), (true, true, 6), (true, false, 56)]
        {
            check_fit(&sizes, is_only, has_disk, need_mib << 20).unwrap();
            let error = check_fit(&sizes, is_only, has_disk, (need_mib << 20) - 1).unwrap_err();
            assert!(error.to_string().contains(&format!("needs {need_mib} MiB")), "{error}");
        }
    }
}
