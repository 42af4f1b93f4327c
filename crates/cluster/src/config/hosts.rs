//! Host names in addresses. A [`SocketAddr`] in the config is where a process listens, which may differ from the
//! address that it advertises.

use super::values::{as_switch, is_loopback, port, printable, string};
use super::{NodeConfig, ProxyConfig};
use anyhow::Context as _;
use ringfort_ordered::OrderedMap;
use ringfort_resolver::{LOOKUP_WAIT_MAX, resolver};
use serde_json::{Value as Json, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use toml::de::DeValue;

/// Maximum length of a host name (RFC 1035, 2.3.4).
const HOST_BYTES_MAX: usize = 253;
/// Maximum number of addresses in one list, as in Redis's `bind`.
const LISTEN_MAX: usize = 16;
/// The keys whose addresses are advertised to clients or peers.
const ADVERTISED: [&str; 5] = ["client", "tls_client", "peer", "announce", "tls_announce"];

/// A listen address, or `None` for a port that is off. An error continues a sentence that begins with the key.
type Reading = Result<Option<SocketAddr>, String>;

/// The hosts written in one section that differ from the IP address on which it listens.
///
/// Parsing a file resolves no names. Without `bind`, a name is represented by `0.0.0.0` until its process starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts {
    pub(super) bind: Option<IpAddr>,
    /// The key `host` of a node, with an IPv6 address in brackets.
    pub(super) host: Option<String>,
    by_key: OrderedMap<&'static str, String>,
}

impl Hosts {
    /// Whether the section listens at exactly the addresses that it has written.
    pub fn is_literal(&self) -> bool {
        self.bind.is_none() && self.by_key.is_empty()
    }

    /// Parses the `HOST:PORT` of a key, remembers its host, and returns the listen address. The error text is meant to
    /// follow the key's name.
    pub fn read(&mut self, key: &'static str, text: &str) -> Result<SocketAddr, String> {
        self.read_as(key, text, ADVERTISED.contains(&key))
    }

    /// Reads a key whose value is `HOST:PORT`. Returns `None` if it switches the port off.
    pub(super) fn read_address(&mut self, key: &'static str, value: &DeValue<'_>) -> Reading {
        (as_switch(value) != Some(false)).then(|| self.read(key, &string(value)?)).transpose()
    }

    /// Like [`Self::read_address`], but the value may be a port of the node's `host`, which listens at `bind`.
    pub(super) fn read_port(&mut self, key: &'static str, value: &DeValue<'_>) -> Reading {
        let number = match value {
            _ if as_switch(value) == Some(false) => None,
            DeValue::Integer(_) => Some(port(value)?),
            _ => value.as_str().and_then(|text| text.strip_prefix(':').unwrap_or(text).parse().ok()),
        };
        let Some(port) = number else { return self.read_address(key, value) };
        let host = self.host().ok_or("names no host: add 'host' to this node, or write \"HOST:PORT\"")?;
        self.read_as(key, &format!("{host}:{port}"), true).map(Some)
    }

    /// Like [`Self::read_address`], but the value may be a list, whose further addresses go to `more`.
    pub(super) fn read_list(
        &mut self,
        key: &'static str,
        value: &DeValue<'_>,
        more: &mut Vec<SocketAddr>,
    ) -> Reading {
        let DeValue::Array(list) = value else { return self.read_address(key, value) };
        if !(1..=LISTEN_MAX).contains(&list.len()) {
            return Err(format!("has {} addresses: give 1 to {LISTEN_MAX}", list.len()));
        }
        for item in list.iter() {
            let text = string(item.get_ref())?;
            let address = Self::default().read(key, &text)?;
            if text.parse::<SocketAddr>().is_err() && !is_loopback(address) {
                return Err(format!("has '{text}': a list takes IP addresses and localhost"));
            }
            more.push(address);
        }
        Ok(Some(more.remove(0)))
    }

    /// Returns the value with which `key` gets its addresses among `all`.
    pub(super) fn write_port(
        &self,
        key: &str,
        all: impl Iterator<Item = (&'static str, SocketAddr)>,
    ) -> Json {
        // Such a key listens at `bind` only if it is given as a port, and not as a whole address.
        let is_bound = !ADVERTISED.contains(&key) && self.by_key.get(key).is_some_and(|host| !is_name(host));
        match Vec::from_iter(all.filter(|(name, _)| *name == key).map(|(_, address)| address))[..] {
            [] => json!(self.host.is_some().then_some(false)),
            [address] if is_bound => json!(address.port()),
            [address] => json!(self.written(key, address)),
            ref list => json!(list),
        }
    }

    fn read_as(&mut self, key: &'static str, text: &str, is_advertised: bool) -> Result<SocketAddr, String> {
        let wrong = |why: &str| format!("is '{}': {why}", printable(text));
        let malformed = || wrong("write HOST:PORT, for example 127.0.0.1:7001, [::1]:7001 or cache-1:7001");
        let (host, port) = text.rsplit_once(':').ok_or_else(malformed)?;
        let port: u16 = port.parse().map_err(|_| malformed())?;
        if port == 0 {
            return Err(wrong("port 0 is not a fixed address; use 1 to 65535"));
        }
        let ip = match (text.parse::<SocketAddr>(), self.bind) {
            (Ok(address), _) if is_advertised && address.ip().is_unspecified() => {
                return Err(wrong("this address is advertised, so use one that others can reach"));
            }
            (Ok(address), Some(bind)) if is_advertised && !address.ip().to_canonical().is_loopback() => bind,
            (Ok(address), _) => return Ok(address),
            (Err(_), _) if !is_name(host) => return Err(malformed()),
            (Err(_), Some(bind)) => bind,
            (Err(_), None) if is_localhost(host) => Ipv4Addr::LOCALHOST.into(),
            (Err(_), None) => Ipv4Addr::UNSPECIFIED.into(),
        };
        self.by_key.insert(key, host.to_owned());
        Ok(SocketAddr::new(ip, port))
    }

    /// The key `host` of a node, with an IPv6 address in brackets.
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    /// Gives the key `to` the host that is written for the key `from`.
    pub(super) fn copy(&mut self, from: &str, to: &'static str) {
        if let Some(host) = self.by_key.get(from).cloned() {
            self.by_key.insert(to, host);
        }
    }

    pub(super) fn forget(&mut self, key: &str) {
        self.by_key.remove(key);
    }

    /// Returns the `HOST:PORT` written for a key that listens at `address`, or `None` if the file gives that IP address
    /// itself.
    pub fn named(&self, key: &str, address: SocketAddr) -> Option<String> {
        Some(format!("{}:{}", self.by_key.get(key)?, address.port()))
    }

    /// Returns the `HOST:PORT` written in the file for a key that listens at `address`.
    pub fn written(&self, key: &str, address: SocketAddr) -> String {
        self.named(key, address).unwrap_or_else(|| address.to_string())
    }

    /// Returns the hosts that are written in the section.
    pub fn written_hosts(&self) -> impl Iterator<Item = &str> {
        self.by_key.values().map(String::as_str)
    }

    /// Identifies a node's machine by the host of its `peer` address, which is the best that the file allows.
    pub(super) fn machine(&self, peer: SocketAddr) -> String {
        match self.by_key.get("peer") {
            Some(host) if is_localhost(host) => Ipv4Addr::LOCALHOST.to_string(),
            Some(host) => host.to_ascii_lowercase(),
            None => peer.ip().to_string(),
        }
    }

    /// Returns the names, as `HOST:0`, that must be resolved to find the listen addresses.
    pub fn names_to_bind(&self) -> impl Iterator<Item = String> {
        let is_bound = |key: &str| self.bind.is_none() && !key.ends_with("announce");
        let bound = self.by_key.iter().filter(move |(key, host)| is_bound(key) && !is_localhost(host));
        bound.map(|(_, host)| format!("{host}:0"))
    }

    /// Resolves each name to an address of this machine, unless `bind` is set. Prefers non-loopback addresses, then
    /// IPv4.
    fn look_up<'a>(
        &self,
        keys: impl IntoIterator<Item = (&'static str, Option<&'a mut SocketAddr>)>,
        advice: &str,
    ) -> anyhow::Result<()> {
        self.names_to_bind().for_each(|name| resolver().prefetch(&name));
        for (key, address) in keys {
            let (Some(host), Some(address), None) = (self.by_key.get(key), address, self.bind) else {
                continue;
            };
            if is_localhost(host) {
                continue;
            }
            let found = resolver().resolve_blocking(&format!("{host}:0"), LOOKUP_WAIT_MAX);
            let found = found.map_err(|error| anyhow::anyhow!("{host} ('{key}'): {error}; {advice}"))?;
            // An address belongs to this machine if a socket can be bound to it.
            let own = found
                .into_iter()
                .filter(|found| UdpSocket::bind(found).is_ok())
                .min_by_key(|own| (own.ip().is_loopback(), own.is_ipv6()));
            let own =
                own.with_context(|| format!("{host} ('{key}') is not a name of this machine; {advice}"))?;
            if own.ip().is_loopback() {
                ringfort_net::event!(
                    WARN,
                    "{host} ('{key}') is {} here, which other machines cannot reach; {advice}",
                    own.ip()
                );
            }
            address.set_ip(own.ip());
        }
        Ok(())
    }
}

impl NodeConfig {
    /// Whether the node has a cluster port without TLS.
    pub fn has_plain_client(&self) -> bool {
        self.tls_client != Some(self.client)
    }

    /// Returns the address advertised to clients.
    pub fn advertised_client(&self) -> String {
        self.hosts.written("client", self.client)
    }

    /// Returns the address advertised to TLS clients, if there is one.
    pub fn advertised_tls_client(&self) -> Option<String> {
        Some(self.hosts.written("tls_client", self.tls_client?))
    }

    /// Returns the address advertised to nodes and proxies.
    pub fn advertised_peer(&self) -> String {
        self.hosts.written("peer", self.peer)
    }

    /// Returns a copy with the host names resolved to this machine's current listen addresses.
    pub fn looked_up(&self) -> anyhow::Result<Self> {
        let mut node = self.clone();
        let keys = node.addresses_mut();
        self.hosts.look_up(keys, "correct the name, or say where to listen with 'bind' in [[node]]")?;
        // Two lookups of one name may differ, which must not open a plain port.
        if !self.has_plain_client() {
            node.tls_client = Some(node.client);
        }
        Ok(node)
    }
}

impl ProxyConfig {
    /// Returns a copy with the host names resolved to this machine's current listen addresses.
    pub fn looked_up(&self) -> anyhow::Result<Self> {
        let mut proxy = self.clone();
        let keys = [
            ("listen", Some(&mut proxy.listen)),
            ("tls_listen", proxy.tls_listen.as_mut()),
            ("metrics", proxy.metrics.as_mut()),
        ];
        self.hosts.look_up(keys, "correct the name in [proxy], or write an IP address")?;
        if !self.has_plain_listen() {
            proxy.tls_listen = Some(proxy.listen);
        }
        Ok(proxy)
    }
}

/// Checks the key `host`, and returns it as it stands before `:PORT`. The error text is meant to follow the key's name.
pub(super) fn parse_host(text: &str) -> Result<String, String> {
    let wrong = |why: &str| Err(format!("is '{}': {why}", printable(text)));
    match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => {
            wrong("others must reach the node there; to listen on all addresses, add 'bind'")
        }
        Ok(IpAddr::V4(ip)) => Ok(ip.to_string()),
        Ok(IpAddr::V6(ip)) => Ok(format!("[{ip}]")),
        Err(_) if is_name(text) => Ok(text.to_owned()),
        // A URL is not quoted, because it may have a password.
        Err(_) if text.contains(['/', '@']) => {
            Err("must be only a name or an IP address, without a scheme, a login or a '/'".to_owned())
        }
        Err(_) if Hosts::default().read("host", text).is_ok() => {
            wrong("leave out the port; each port has a key of its own, as in proxy = 6379")
        }
        Err(_) => wrong("write a name or an IP address, for example cache-1, 10.0.0.1 or fd00::1"),
    }
}

fn is_localhost(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
}

/// Whether `host` is a valid host name. A name whose last label is a number is taken for a mistyped IP address.
fn is_name(host: &str) -> bool {
    let mut labels = host.strip_suffix('.').unwrap_or(host).rsplit('.');
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    host.len() <= HOST_BYTES_MAX
        && labels.clone().all(|label| !label.is_empty() && label.bytes().all(is_letter))
        && labels.next().is_some_and(|last| !last.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn the_written_address_is_advertised_whatever_is_bound() {
        for (key, text, bind, listens) in [
            ("client", "[::1]:1", None, "[::1]:1"),
            ("client", "localhost:1", None, "127.0.0.1:1"),
            ("client", "cache-1.example.:1", Some("::1"), "[::1]:1"),
            ("client", "192.0.2.1:1", Some("0.0.0.0"), "0.0.0.0:1"),
            ("client", "127.0.0.1:1", Some("0.0.0.0"), "127.0.0.1:1"),
            ("metrics", "192.0.2.1:1", Some("0.0.0.0"), "192.0.2.1:1"),
        ] {
            let mut hosts = Hosts { bind: bind.map(|ip| ip.parse().unwrap()), ..Hosts::default() };
            let address = hosts.read(key, text).unwrap();
            assert_eq!([address.to_string(), hosts.written(key, address)], [listens, text]);
        }
    }

    #[test]
    fn what_is_neither_name_nor_ip_is_refused() {
        for text in [
            "a",
            ":1",
            "a:",
            "a:65536",
            "::1:1",
            "127.0.0.256:1",
            "127.1:1",
            "a b:1",
            "a..b:1",
            "redis://a:1",
        ] {
            assert!(Hosts::default().read("client", text).unwrap_err().contains("write HOST:PORT"), "{text}");
        }
    }

    #[test]
    fn machines_with_names_may_have_the_same_ports() {
        let mut text =
            "[cluster]\nname = 'x'\npeer_secret_file = '/s'\n[proxy]\nlisten = ['localhost:1', '[::1]:1']\n\
                        announce = 'p:1'\ncluster = 'no'\n"
                .to_owned();
        for id in ["a", "b", "c"] {
            text += &format!("[[node]]\nid = '{id}'\nclient = '{id}:2'\npeer = '{id}:3'\nbind = '::'\n");
        }
        let config = Config::parse(&text, "x").unwrap();
        assert_eq!(Config::parse(&config.to_toml(), "x").unwrap(), config);
        let changed = |from, to| Config::parse(&text.replace(from, to), "x");
        assert_eq!(changed("bind = '::'", "").unwrap().hash(), config.hash());
        assert_ne!(changed("b:3", "d:3").unwrap().hash(), config.hash());
        for (from, to, expected) in [
            ("b:2", "a:2", "address a:2 (client of b) is taken"),
            ("'/s'", "''", "address a:2 (client of a) is not loopback"),
            ("[::1]:1", "127.0.0.1:1", "(listen of [proxy]) is taken"),
            ("[::1]:1", "p:1", "a list takes IP addresses"),
            ("'localhost:1', '[::1]:1'", "", "give 1 to 16"),
            ("'::'", "'0.0.0.0:1'", "without a port"),
        ] {
            let error = changed(from, to).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
