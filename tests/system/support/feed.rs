//! Runs `ringfort feed` beside a test cluster.

use std::net::SocketAddr;

use super::client::Client;
use super::cluster::{Cluster, START, free_ports};
use super::process::Process;
use super::wait::eventually;

/// A feed that keeps its address and its folder when it is restarted.
pub(crate) struct Feed {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
}

impl Feed {
    /// Starts a feed with further `flags`, and waits until it serves.
    #[track_caller]
    pub(crate) fn start(cluster: &Cluster, flags: &str) -> Self {
        Self::start_at(cluster, free_ports(1)[0], flags)
    }

    /// Kills the feed, and starts it with other `flags`.
    #[track_caller]
    pub(crate) fn restart(&mut self, cluster: &Cluster, flags: &str) {
        self.process.kill();
        *self = Self::start_at(cluster, self.address, flags);
    }

    #[track_caller]
    fn start_at(cluster: &Cluster, address: SocketAddr, flags: &str) -> Self {
        let process = Self::spawn(cluster, &format!("--listen {address} {flags}"));
        process.wait_until_it_says("serving the cluster");
        Self { process, address }
    }

    /// Runs the subcommand in the cluster's folder, with a log of its own.
    pub(crate) fn spawn(cluster: &Cluster, flags: &str) -> Process {
        let mut command = cluster.tool(&format!("feed --dir feed {flags}"));
        let log = (0..1000).map(|n| cluster.folder.0.join(format!("feed-{n}.log"))).find(|log| !log.exists());
        Process::spawn(command.current_dir(&cluster.folder.0), &log.expect("a free name"))
    }

    /// Waits until the feed's INFO has `text`.
    #[track_caller]
    pub(crate) fn wait_for(&self, text: &str) {
        let mut client = Client::connect(self.address);
        eventually(text, START, || match client.call("INFO") {
            info if info.contains(text) => Ok(()),
            info => Err(format!("{info}\n{}", self.process.output())),
        });
    }
}
