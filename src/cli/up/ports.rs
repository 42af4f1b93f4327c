//! Checks that the ports of a config file are free, and suggests a remedy if they are not.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::num::NonZeroU16;
use std::path::Path;
use std::time::Duration;

use ringfort_cluster::config::{Config, NodeConfig, reason};
use ringfort_proxy::server::listen_among;
use ringfort_toolkit::access::port_offset::PortOffset;

/// Offsets at which to search for free ports. They are round, so that the file's ports stay recognisable.
const DISTANCES: [u16; 6] = [10_000, 20_000, 1_000, 2_000, 3_000, 4_000];

/// On macOS, 127.0.0.1 can be bound beside a listener on all addresses, and then takes that server's new local clients.
const BIND_SHOWS_CONFLICTS: bool = cfg!(target_os = "linux");
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether `address` cannot be bound now, usually because another process listens on it.
pub(super) fn is_taken(address: SocketAddr) -> bool {
    !BIND_SHOWS_CONFLICTS && answers(address) || TcpListener::bind(address).is_err()
}

/// Whether a process of this machine accepts connections at `address`.
fn answers(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
        && TcpStream::connect_timeout(&super::ready::reached_at(address), CONNECT_TIMEOUT).is_ok()
}

/// The address at which the proxy serves the page and its metrics.
pub(super) struct PageAddress {
    pub(super) address: SocketAddr,
    /// Why there will be no page: another process listens at `address`.
    pub(super) warning: Option<String>,
}

impl PageAddress {
    /// Takes the proxy's `metrics` address. Without one it takes any free port on loopback, because a fixed port could be
    /// one that another cluster on this machine needs.
    ///
    /// # Errors
    /// The address cannot be bound, for another reason than that it is taken.
    pub(super) fn choose(metrics: Option<SocketAddr>, file: &Path) -> anyhow::Result<Self> {
        let Some(address) = metrics else {
            return Ok(Self {
                address: TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?,
                warning: None,
            });
        };
        let taken = taken([Port { address, key: "metrics", of: "[proxy]".to_owned() }], file)?;
        let warning =
            (!taken.is_empty()).then(|| format!("there is no page, because {}", taken_message(&taken, file)));
        Ok(Self { address, warning })
    }
}

/// Checks that all ports of the file are free, by briefly binding all of them at once.
pub(super) fn check_ports(config: &Config, file: &Path) -> anyhow::Result<()> {
    let taken = taken(ports(config), file)?;
    if taken.is_empty() {
        return Ok(());
    }
    let port = free_port(config).map_or_else(|| "N".to_owned(), |port| port.to_string());
    anyhow::bail!("{}\nor move all ports: `ringfort up --port {port}`", taken_message(&taken, file))
}

/// Finds a value for `--port` at which all ports are free now.
fn free_port(config: &Config) -> Option<NonZeroU16> {
    let now = NonZeroU16::new(config.proxy.as_ref()?.listen.port())?;
    DISTANCES.into_iter().filter_map(|distance| now.checked_add(distance)).find(|port| {
        let moved = PortOffset::to(*port, config).and_then(|offset| offset.apply(config.clone()));
        moved.is_ok_and(|moved| !ports(&moved).iter().any(|port| is_taken(port.address)))
    })
}

/// Checks that one node's ports are free, except those that it already uses as `old`.
pub(super) fn check_node_ports(
    node: &NodeConfig,
    old: Option<&NodeConfig>,
    file: &Path,
) -> anyhow::Result<()> {
    let old: Vec<SocketAddr> = old.iter().flat_map(|old| node_ports(old)).map(|port| port.address).collect();
    let taken = taken(node_ports(node).filter(|port| !old.contains(&port.address)), file)?;
    anyhow::ensure!(taken.is_empty(), taken_message(&taken, file));
    Ok(())
}

/// Returns the ports on which another process listens.
///
/// # Errors
/// A port cannot be bound for another reason.
fn taken(ports: impl IntoIterator<Item = Port>, file: &Path) -> anyhow::Result<Vec<Port>> {
    let mut open = Vec::new();
    // Connect before any port is bound, or this process would answer itself.
    let (mut taken, ports): (Vec<Port>, Vec<Port>) =
        ports.into_iter().partition(|port| !BIND_SHOWS_CONFLICTS && answers(port.address));
    let all: Vec<SocketAddr> = ports.iter().map(|port| port.address).collect();
    for port in ports {
        let Port { address, key, of } = &port;
        match listen_among(*address, &all) {
            Ok(listener) => open.push(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse => taken.push(port),
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => anyhow::bail!(
                "{address} ({key} of {of}) is not an address of this machine, and `up` runs the whole cluster here: \
                 change it in {}, or run `ringfort node` on each machine",
                file.display()
            ),
            Err(error) => anyhow::bail!("cannot listen on {address} ({key} of {of}): {}", reason(&error)),
        }
    }
    Ok(taken)
}

fn taken_message(taken: &[Port], file: &Path) -> String {
    let file = file.display();
    let line = |Port { address, key, of }: &Port| format!("port {address} ({key} of {of}) is taken");
    if let [port] = taken {
        return format!(
            "{}: stop what uses it or change '{}' of {} in {file}",
            line(port),
            port.key,
            port.of
        );
    }
    let lines: Vec<String> = taken.iter().map(line).collect();
    format!("{}\nstop what uses them or change them in {file}", lines.join("\n"))
}

struct Port {
    address: SocketAddr,
    /// The config key that sets the port.
    key: &'static str,
    /// The section of that key, such as `[proxy]` or `node n1`.
    of: String,
}

fn ports(config: &Config) -> Vec<Port> {
    let mut ports = Vec::new();
    if let Some(proxy) = &config.proxy {
        // A failed lookup is reported by the process that starts with that name.
        let proxy = proxy.looked_up().unwrap_or_else(|_| proxy.clone());
        // The cluster can run without its page: see `PageAddress`.
        let needed = proxy.addresses().filter(|(key, _)| *key != "metrics");
        ports.extend(needed.map(|(key, address)| Port { address, key, of: "[proxy]".to_owned() }));
    }
    ports.extend(config.nodes.iter().flat_map(node_ports));
    ports
}

fn node_ports(node: &NodeConfig) -> impl Iterator<Item = Port> {
    let of = format!("node {}", node.id);
    let addresses = node.looked_up().as_ref().unwrap_or(node).addresses();
    addresses.map(move |(key, address)| Port { address, key, of: of.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::config::LOCAL_TOML;

    #[test]
    fn a_taken_port_names_the_key_and_the_file() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let mut config = Config::parse(LOCAL_TOML, "local.toml").unwrap();
        config.proxy = None;
        config.nodes.truncate(1);
        config.nodes[0].client = address;
        config.nodes[0].peer.set_port(0);
        let error = check_ports(&config, Path::new("x.toml")).unwrap_err().to_string();
        let expected = format!(
            "port {address} (client of node n1) is taken: stop what uses it or change 'client' of node n1 in x.toml"
        );
        assert_eq!(error.lines().next(), Some(expected.as_str()));
    }

    #[test]
    fn an_address_of_another_machine_is_refused() {
        let mut config = Config::parse(LOCAL_TOML, "local.toml").unwrap();
        // TEST-NET-1: no machine has it.
        config.proxy.as_mut().unwrap().listen = "192.0.2.1:6379".parse().unwrap();
        let error = check_ports(&config, Path::new("x.toml")).unwrap_err().to_string();
        assert!(
            error.starts_with("192.0.2.1:6379 (listen of [proxy]) is not an address of this machine"),
            "{error}"
        );
    }

    #[test]
    fn all_ports_of_the_file_are_checked() {
        let mut config = Config::parse(LOCAL_TOML, "local.toml").unwrap();
        config.nodes[2].metrics = Some("127.0.0.1:7303".parse().unwrap());
        let ports: Vec<u16> = ports(&config).iter().map(|port| port.address.port()).collect();
        assert_eq!(ports, [6379, 7001, 7101, 7201, 7002, 7102, 7202, 7003, 7103, 7203, 7303]);
    }

    #[test]
    fn a_listener_on_all_addresses_takes_the_port_on_loopback() {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let address = (Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port()).into();
        assert!(answers(address) && is_taken(address));
    }
}
