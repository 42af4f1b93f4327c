//! The checks across all listen addresses of a file.

use ringfort_ordered::sort;
use std::net::SocketAddr;

use super::{Reader, Section};
use crate::config::values::is_loopback;
use crate::config::{Hosts, NO_ADDRESS};

/// A listen address and its purpose.
pub(super) struct Address {
    line: usize,
    /// For example `client of n1`.
    label: String,
    /// The machine that binds the address, identified by the host of its node's peer address. `None` if unknown.
    machine: Option<String>,
    /// The address as written in the file.
    written: String,
    /// The key that would replace this address, if it is a default.
    default_of: Option<&'static str>,
    value: SocketAddr,
}

impl Reader {
    /// Records the addresses of a section, which messages call `owner`.
    pub(super) fn record(
        &mut self,
        section: Section<'_>,
        owner: &str,
        machine: Option<String>,
        hosts: &Hosts,
        addresses: &mut dyn Iterator<Item = (&'static str, SocketAddr)>,
    ) {
        for (key, value) in addresses.filter(|(_, address)| address.port() != NO_ADDRESS.port()) {
            let source = self.source_of(section, key).unwrap_or(key);
            self.addresses.push(Address {
                line: section.line_of(source).or_else(|| section.line_of("host")).unwrap_or(section.line),
                label: format!("{key} of {owner}"),
                machine: machine.clone(),
                written: hosts.written(key, value),
                default_of: section.get(source).is_none().then_some(source),
                value,
            });
        }
        sort::by_key(&mut self.addresses, |address| address.line);
    }

    /// Reports addresses that conflict, and the first non-loopback address if there is no peer secret.
    pub(super) fn check_addresses(&mut self, lacks_secret: bool) {
        let addresses = std::mem::take(&mut self.addresses);
        for (at, second) in addresses.iter().enumerate() {
            let Some(first) = addresses[..at].iter().find(|first| clash(first, second)) else { continue };
            let Address { line, written, label, default_of, .. } = second;
            let cure = default_of.map(|key| format!("; give this node another port by {key} = NUMBER"));
            let taker = format!("line {} has {} ({})", first.line, first.written, first.label);
            self.report(
                *line,
                format!("address {written} ({label}) is taken: {taker}{}", cure.unwrap_or_default()),
            );
        }
        if let Some(open) = addresses.iter().find(|address| lacks_secret && !is_loopback(address.value)) {
            let text = format!(
                "address {} ({}) is not loopback: set 'peer_secret_file' in [cluster] to a file with a secret that all \
                 nodes share",
                open.written, open.label
            );
            self.report(open.line, text);
        }
    }

    /// Reports a TLS address without a `[tls]` section, or a `[tls]` section without a TLS address.
    pub(super) fn check_tls(&mut self, root: Section<'_>) {
        match (root.line_of("tls"), self.addresses.iter().find(|address| address.label.starts_with("tls_"))) {
            (None, Some(Address { line, label, .. })) => {
                self.report(*line, format!("{label} needs a section [tls] with 'cert_file' and 'key_file'"));
            }
            (Some(line), None) if !self.is_tls_only => {
                let text = "section [tls] serves no address: add only = true for TLS on every client port, give \
                            'tls_listen' in [proxy], or 'tls_client' or 'tls_proxy' in [[node]], or leave the section out";
                self.report(line, text);
            }
            _ => {}
        }
    }
}

/// Whether two listeners conflict. Different machines may each use the same local address, such as 127.0.0.1.
fn clash(a: &Address, b: &Address) -> bool {
    let is_own = |address: SocketAddr| address.ip().is_unspecified() || is_loopback(address);
    let covers = |any: SocketAddr, other: SocketAddr| {
        any.ip().is_unspecified() && is_loopback(other) && (any.is_ipv6() || other.is_ipv4())
    };
    let apart = matches!((&a.machine, &b.machine), (Some(a), Some(b)) if a != b);
    let is_named = a.written != a.value.to_string() && !is_loopback(a.value);
    if is_named && a.written == b.written {
        return true;
    }
    if a.value.port() != b.value.port() || (apart && is_own(a.value) && is_own(b.value)) {
        return false;
    }
    a.value.ip() == b.value.ip() || covers(a.value, b.value) || covers(b.value, a.value)
}
