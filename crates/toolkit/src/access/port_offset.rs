//! `--port N` adds one offset to all ports of a config file. A running `up` records the offset so that other
//! subcommands can find the cluster.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ringfort_cluster::config::{Config, reason};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use crate::access::defaults::default_data_dir;

/// Name of the file in the data folder that records the offset.
const RECORD_FILE: &str = "up.json";

/// The offset that is added to every port of a config file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PortOffset(i32);

/// The content of `up.json`.
#[derive(serde::Serialize, serde::Deserialize)]
struct Record {
    /// Process id of the `up` that wrote the file. The file is valid only while that process runs.
    pid: u32,
    /// Canonical path of the config file that this `up` follows.
    file: PathBuf,
    #[serde(rename = "shift")]
    offset: PortOffset,
}

impl PortOffset {
    /// Leaves the ports unchanged.
    pub const NONE: Self = Self(0);

    /// Returns the offset that puts the proxy of `config` on `port`.
    ///
    /// # Errors
    /// The config has no proxy.
    pub fn to(port: NonZeroU16, config: &Config) -> anyhow::Result<Self> {
        let proxy =
            config.proxy.as_ref().context("--port is the proxy's, and the file has no [proxy] section")?;
        Ok(Self(i32::from(port.get()) - i32::from(proxy.listen.port())))
    }

    /// Returns the offset of the `up` that is running `file` in the default data folder, or [`Self::NONE`] if there is
    /// none.
    pub fn recorded(file: &Path, config: &Config) -> Self {
        let read = || {
            let bytes = std::fs::read(default_data_dir(&config.cluster.name).join(RECORD_FILE)).ok()?;
            let record: Record = serde_json::from_slice(&bytes).ok()?;
            let pid = Pid::from_raw(record.pid.try_into().ok()?)?;
            // The process of another user is running too, although it may not be signalled.
            let is_running = test_kill_process(pid) != Err(Errno::SRCH);
            (is_running && record.file == file.canonicalize().ok()?).then_some(record.offset)
        };
        read().unwrap_or_default()
    }

    /// Records in `data_dir` that this process runs `file` with this offset. An offset of zero removes the record.
    ///
    /// # Errors
    /// The record cannot be written or removed.
    pub fn record(self, file: &Path, data_dir: &Path) -> anyhow::Result<()> {
        let path = data_dir.join(RECORD_FILE);
        let write = || {
            if self == Self::NONE {
                return if path.exists() { std::fs::remove_file(&path) } else { Ok(()) };
            }
            let record = Record { pid: std::process::id(), file: file.canonicalize()?, offset: self };
            // Rename a new file, so that no reader finds a part of the record.
            let temporary = path.with_extension("json.new");
            let _ = std::fs::remove_file(&temporary);
            let mut new = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
            new.write_all(&serde_json::to_vec(&record)?)?;
            std::fs::rename(&temporary, &path)
        };
        write().map_err(|error| anyhow::anyhow!("cannot write {}: {}", path.display(), reason(&error)))
    }

    /// Returns `config` with the offset added to all ports.
    ///
    /// # Errors
    /// A port would leave the range 1 to 65535.
    pub fn apply(self, mut config: Config) -> anyhow::Result<Config> {
        for address in addresses(&mut config) {
            address.set_port(self.moved(address.port())?);
        }
        for node in &mut config.nodes {
            for port in [&mut node.worker_port, &mut node.tls_worker_port].into_iter().flatten() {
                *port = self.moved(*port)?;
            }
        }
        Ok(config)
    }

    fn moved(self, port: u16) -> anyhow::Result<u16> {
        let moved = self.0.saturating_add(port.into());
        u16::try_from(moved).ok().filter(|port| *port != 0).with_context(|| {
            let other = if moved < 1 { "higher" } else { "lower" };
            format!("--port would move port {port} to {moved}: choose a {other} one")
        })
    }
}

fn addresses(config: &mut Config) -> Vec<&mut SocketAddr> {
    let mut all = Vec::new();
    if let Some(proxy) = &mut config.proxy {
        all.push(&mut proxy.listen);
        all.extend(proxy.front.more_listen.iter_mut().chain(&mut proxy.front.more_tls_listen));
        all.extend([&mut proxy.tls_listen, &mut proxy.metrics].into_iter().flatten());
    }
    for node in &mut config.nodes {
        all.extend(node.addresses_mut().into_iter().filter_map(|(_, address)| address));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::config::LOCAL_TOML;

    fn moved(port: u16) -> anyhow::Result<Vec<u16>> {
        let config =
            Config::parse(&LOCAL_TOML.replacen("# metrics =", "metrics =", 1), "local.toml").unwrap();
        let mut config = PortOffset::to(NonZeroU16::new(port).unwrap(), &config)?.apply(config)?;
        Ok(addresses(&mut config).iter().map(|address| address.port()).collect())
    }

    #[test]
    fn all_ports_keep_their_distance_to_the_proxy() {
        assert_eq!(
            moved(16379).unwrap(),
            [16379, 17300, 17001, 17101, 17201, 17301, 17002, 17102, 17202, 17003, 17103, 17203]
        );
        assert_eq!(moved(5379).unwrap()[..2], [5379, 6300]);
    }

    #[test]
    fn no_port_leaves_the_range() {
        assert_eq!(
            moved(65000).unwrap_err().to_string(),
            "--port would move port 7300 to 65921: choose a lower one"
        );
    }
}
