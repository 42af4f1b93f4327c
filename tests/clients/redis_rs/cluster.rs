//! Three nodes and a proxy, run from the binary in the folder that `RINGFORT_BIN` names.

use crate::wait::eventually;
use redis::{Connection, RedisResult};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The longest time that a cluster may take to start or to elect a leader.
pub(crate) const START: Duration = Duration::from_secs(30);
const NODES: usize = 3;

/// A running cluster. Dropping it kills its processes and removes its data.
pub(crate) struct Cluster {
    /// The nodes in their order, then the proxy.
    processes: Vec<Child>,
    folder: PathBuf,
    /// The client port of each node.
    pub(crate) node_addresses: Vec<SocketAddr>,
    pub(crate) proxy_address: SocketAddr,
}

impl Cluster {
    /// Starts a cluster and waits until the proxy reaches all partitions.
    pub(crate) fn start() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        let (pid, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        // On a loopback address of its own, nobody else takes a port between its choice and its use.
        let host = Ipv4Addr::new(127, 251, pid as u8, number);
        let ports = [(); 2 * NODES + 1]
            .map(|()| TcpListener::bind((host, 0)).expect("a free port"))
            .map(|listener| listener.local_addr().expect("a bound address"));
        let mut cluster = Self {
            processes: Vec::new(),
            folder: std::env::temp_dir().join(format!("ringfort-redis-rs-{pid}-{number}")),
            node_addresses: ports[..NODES].to_vec(),
            proxy_address: ports[2 * NODES],
        };

        let mut config = format!(
            "[cluster]\nname = \"test\"\npartitions = 16\ndurability = \"buffered\"\n[proxy]\nlisten = \"{}\"\n",
            cluster.proxy_address
        );
        for n in 0..NODES {
            let (client, peer) = (ports[n], ports[NODES + n]);
            config += &format!("[[node]]\nid = \"n{}\"\nclient = \"{client}\"\npeer = \"{peer}\"\n", n + 1);
        }
        fs::create_dir_all(&cluster.folder).expect("the temporary folder is writable");
        fs::write(cluster.folder.join("cluster.toml"), config).expect("the config file is written");

        for n in 1..=NODES {
            let id = format!("n{n}");
            cluster.spawn(&["node", "--id", &id, "--data-dir", &id]);
        }
        cluster.spawn(&["proxy"]);
        eventually("a cluster that serves", START, || {
            let keys = connect(cluster.proxy_address).and_then(|mut c| redis::cmd("DBSIZE").exec(&mut c));
            keys.map_err(|error| error.to_string())
        });
        cluster
    }

    /// Returns the index of the node that leads the partition of `key`. The others answer MOVED.
    pub(crate) fn leader_of(&self, key: &str) -> usize {
        let serves = |node: &SocketAddr| {
            connect(*node).and_then(|mut c| redis::cmd("GET").arg(key).exec(&mut c)).is_ok()
        };
        eventually("a leader", START, || {
            self.node_addresses.iter().position(serves).ok_or_else(|| "no node leads".to_owned())
        })
    }

    /// Kills node `n` with SIGKILL and waits until it has exited.
    pub(crate) fn kill(&mut self, n: usize) {
        self.processes[n].kill().expect("the node is killed");
        self.processes[n].wait().expect("the node exits");
    }

    /// Returns the reply of node `n` to `INFO section`.
    pub(crate) fn info(&self, n: usize, section: &str) -> String {
        let mut c = connect(self.node_addresses[n]).expect("a connection");
        redis::cmd("INFO").arg(section).query(&mut c).expect("a reply")
    }

    fn spawn(&mut self, args: &[&str]) {
        let folder = std::env::var_os("RINGFORT_BIN").expect("RINGFORT_BIN is an absolute path");
        let process = Command::new(PathBuf::from(folder).join("ringfort"))
            .args(args)
            .args(["--config", "cluster.toml", "--workers", "1"])
            // The process exits when this pipe closes, even if the test is killed.
            .arg("--parent-pipe")
            .stdin(Stdio::piped())
            .current_dir(&self.folder)
            .env("XDG_STATE_HOME", &self.folder)
            .spawn();
        self.processes.push(process.expect("the binary runs"));
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

fn connect(address: SocketAddr) -> RedisResult<Connection> {
    let connection = redis::Client::open(format!("redis://{address}/"))?.get_connection()?;
    connection.set_read_timeout(Some(START))?;
    Ok(connection)
}
