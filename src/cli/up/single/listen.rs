//! Opens the sockets that `bind`, `port` and `unixsocket` name.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use ringfort_proxy::server::listen_among;
use socket2::{Domain, SockAddr, Socket, Type};

use super::RemovedOnDrop;
use super::options::{Defaults, Options};

/// The listening sockets.
#[derive(Default)]
pub(super) struct Listeners {
    pub(super) sockets: Vec<Socket>,
    /// The first TCP address.
    pub(super) address: Option<SocketAddr>,
    pub(super) socket_file: Option<RemovedOnDrop>,
}

impl Listeners {
    pub(super) fn open(options: &Options) -> anyhow::Result<Self> {
        let mut listeners = Self::default();
        // The Unix socket comes first, because pytest-redis waits for the TCP port and then connects to the socket.
        if let Some(path) = &options.unix_socket {
            let opened = listeners.open_unix(path, options.unix_socket_mode);
            opened.with_context(|| format!("cannot listen on {}", path.display()))?;
        }
        let Some(port) = options.port else { return Ok(listeners) };
        for name in &options.bind {
            let port = listeners.address.map_or(port, |first| first.port());
            let host = name.strip_prefix('-').unwrap_or(name);
            match listeners.open_tcp(host, port) {
                Err(error) if error.kind() == ErrorKind::AddrInUse => {
                    let free = if options.defaults == Defaults::Single {
                        ", or take a free one with --port 0"
                    } else {
                        ""
                    };
                    bail!("cannot listen on {host}:{port}: name another port with --port{free}: {error}");
                }
                // A leading `-` marks an address that the machine may lack.
                Err(_) if name.starts_with('-') => {}
                opened => opened.with_context(|| format!("cannot listen on {host}:{port}"))?,
            }
        }
        ensure!(!listeners.sockets.is_empty(), "cannot listen on any address of bind");
        Ok(listeners)
    }

    fn open_tcp(&mut self, host: &str, port: u16) -> io::Result<()> {
        let ip: IpAddr = match host {
            "*" => Ipv4Addr::UNSPECIFIED.into(),
            "::*" => Ipv6Addr::UNSPECIFIED.into(),
            // As in Redis, a name stands for its first IPv4 address.
            _ => (host, port)
                .to_socket_addrs()?
                .min_by_key(SocketAddr::is_ipv6)
                .ok_or(ErrorKind::NotFound)?
                .ip(),
        };
        // Naming an IPv4 address as well keeps an IPv6 socket from accepting IPv4 clients, which `bind` has not asked for.
        let listener = listen_among(SocketAddr::new(ip, port), &[(Ipv4Addr::UNSPECIFIED, port).into()])?;
        let address = listener.local_addr()?;
        self.address.get_or_insert(address);
        self.sockets.push(listener.into());
        Ok(())
    }

    fn open_unix(&mut self, path: &Path, mode: u32) -> anyhow::Result<()> {
        // Replace only a socket that a killed server has left.
        if let Ok(file) = fs::symlink_metadata(path) {
            ensure!(file.file_type().is_socket(), "it exists, and is no socket");
            let is_dead =
                UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
            ensure!(is_dead, "another server uses it");
            fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        self.socket_file = Some(RemovedOnDrop(path.to_owned()));
        // Nobody can connect before the socket listens, so its permissions hold for every client.
        if mode != 0 {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        ringfort_net::stream::widen_backlog(&socket)?;
        self.sockets.push(socket);
        Ok(())
    }
}
