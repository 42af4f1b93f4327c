//! Runs a `redis-server` as the reference for comparisons.

use std::{
    io::{BufRead as _, BufReader},
    net::{SocketAddr, TcpListener},
    process::{Child, Command, Stdio},
};

use crate::TempFolder;

/// A `redis-server` for one test, on a free port and in its own directory. It is stopped on drop.
pub struct Redis {
    process: Child,
    _folder: TempFolder,
    /// Where the server accepts clients.
    pub address: SocketAddr,
}

impl Redis {
    /// Starts a server with extra arguments. Reports a skip and returns `None` if `redis-server` is not installed.
    pub fn start(more: &[&str]) -> Option<Self> {
        // Retry, because another process may take the free port before the server binds it.
        let start = || (0..5).find_map(|_| Self::try_start(more).ok()).expect("redis-server starts");
        crate::require_program("redis-server").then(start)
    }

    fn try_start(more: &[&str]) -> std::io::Result<Self> {
        let [address, bus] = {
            let ports = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
            [ports[0].local_addr()?, ports[1].local_addr()?]
        };
        let port = address.port().to_string();
        let folder = TempFolder::new();
        let mut process = Command::new("redis-server")
            .args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .args(["--proto-max-bulk-len", "32mb", "--daemonize", "no", "--logfile", ""])
            .args(["--databases", "32"])
            .args(["--cluster-port", &bus.port().to_string()])
            .args(more)
            // SORT ALPHA follows the locale.
            .env("LC_ALL", "C")
            .current_dir(&folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        // Wait by reading the log. It ends if the server exits, so this needs no sleep and cannot hang on a dead
        // server.
        let mut log = BufReader::new(process.stdout.take().expect("standard output is piped")).lines();
        let is_ready = log.by_ref().map_while(Result::ok).any(|line| line.contains("Ready to accept"));
        // Keep draining the log, or a full pipe would block the server.
        std::thread::spawn(move || log.map_while(Result::ok).for_each(drop));
        let redis = Self { process, _folder: folder, address };
        if is_ready { Ok(redis) } else { Err(std::io::Error::other("the port is taken")) }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
