//! `ringfort check-config` validates a config file.

use std::net::UdpSocket;

use ringfort_cluster::config::{Config, ConfigError, LogConfig, NodeConfig, Place};
use ringfort_session::protected_mode;
use ringfort_toolkit::access::config_path::ConfigPath;
use ringfort_toolkit::access::find::{in_parallel, resolve};
use ringfort_toolkit::process;
use ringfort_toolkit::terminal::output::counted;
use ringfort_toolkit::terminal::output::out;

/// Check a config file without starting anything.
///
/// For a valid file, prints a summary and the ports of each node that has a `host`. Otherwise prints each problem with its
/// file, line, key and remedy, and exits with 1.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ringfort check-config configs/production.toml")]
pub(super) struct Args {
    #[command(flatten)]
    file: ConfigPath,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let config = Config::load(&args.file)?;
    // Start logging first: the warning about a certificate that expires soon goes to the log.
    process::LogArgs::default().start(&LogConfig::default())?;
    let tls = config.load_tls(&args.file)?;
    // A missing secret is not an error, because it may exist only on the machines that run the cluster.
    let is_here = |file: &std::path::Path| file.try_exists().unwrap_or(true);
    let missing = config.cluster.peer_secret_file.as_deref().filter(|file| !is_here(file));
    if missing.is_none() {
        config.load_peer_secret()?;
    }
    let missing_password = config.cluster.password_file.as_deref().filter(|file| !is_here(file));
    if missing_password.is_none() {
        config.load_password()?;
    }
    out(&format!("{}: ok: {}", args.file.display(), summary(&config)));
    for line in config.nodes.iter().filter_map(ports) {
        out(&line);
    }
    let open = protected_mode::warning(&config.exposure().addresses)
        .filter(|_| !config.is_protected() && config.cluster.password_file.is_none());
    let warnings = [
        ("protected_mode", open.or_else(|| config.lock_out_warning())),
        ("maxmemory", config.maxmemory_warning()),
    ];
    let placed = warnings.into_iter().filter_map(|(key, text)| Some((Place::Cluster(key), text?)));
    for line in ConfigError::at(&args.file, placed).lines() {
        out(&format!("warning: {line}"));
    }
    for warning in
        config.secret_warnings().into_iter().chain(config.zone_warning()).chain(config.override_warnings())
    {
        out(&format!("warning: {warning}"));
    }
    if let Some(file) = missing {
        out(&format!("not checked: the peer secret {} is not on this machine", file.display()));
    }
    if let Some(file) = missing_password {
        out(&format!("not checked: the password {} is not on this machine", file.display()));
    }
    if let Some(tls) = tls {
        for warning in
            certificate_warnings(&config.advertised_tls_addresses(), |at| tls.covers(at), is_of_this_machine)
        {
            out(&format!("warning: {warning}"));
        }
    }
    for node in &config.nodes {
        if let Some(room) = config.port_room(node).filter(|room| room.workers < u8::MAX.into()) {
            out(&format!("node {} has ports for --workers {} at most: {}", node.id, room.workers, room.why));
        }
    }
    Ok(())
}

/// Lists the ports of a node with a `host`, since the file does not show the defaults.
fn ports(node: &NodeConfig) -> Option<String> {
    let host = node.hosts.host()?;
    let ports = node.addresses().map(|(key, address)| {
        let written = if key.ends_with("_port") {
            address.port().to_string()
        } else {
            node.hosts.written(key, address)
        };
        format!("{key} {}", written.strip_prefix(&format!("{host}:")).unwrap_or(&written))
    });
    Some(format!("node {} at {host}: {}", node.id, ports.collect::<Vec<_>>().join(", ")))
}

/// Names the `advertised` addresses that this machine's certificate should cover, and does not. Other machines have their
/// own certificates.
fn certificate_warnings(
    advertised: &[(String, String)],
    covers: impl Fn(&str) -> bool,
    is_here: fn(&str) -> bool,
) -> Vec<String> {
    let (covered, lacking): (Vec<_>, Vec<_>) = advertised.iter().partition(|(_, address)| covers(address));
    let is_own = in_parallel(&lacking, |(who, address)| {
        covered.iter().any(|(other, _)| other == who) || is_here(address)
    });
    // Behind NAT no address is this machine's, but a certificate that fits no process is wrong anywhere.
    let fits_nobody = covered.is_empty() && !is_own.contains(&true);
    let own = lacking.iter().zip(is_own).filter(|(_, is_own)| *is_own || fits_nobody);
    let warnings = own.map(|((who, address), _)| {
        format!(
            "{who} sends cluster-aware clients to {address}, and the certificate on this machine is not valid for that \
             host: add it to the certificate, or write a name that the certificate has"
        )
    });
    warnings.collect()
}

fn is_of_this_machine(address: &str) -> bool {
    resolve(address).unwrap_or_default().iter().any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}

fn summary(config: &Config) -> String {
    format!(
        "cluster \"{}\", {}, {}, replicas {}",
        config.cluster.name,
        counted(config.nodes.len() as u64, "node", "nodes"),
        counted(config.first_partitions(1).get().into(), "partition", "partitions"),
        config.cluster.replicas,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summarizes_a_file() {
        let local = Config::parse(ringfort_cluster::config::LOCAL_TOML, "local.toml").unwrap();
        assert_eq!(summary(&local), "cluster \"demo\", 3 nodes, 1 partition, replicas 3");
    }

    #[test]
    fn only_the_hosts_of_this_machine_need_its_certificate() {
        let advertised = ["a", "b", "c"].map(|host| (host.to_owned(), host.to_owned()));
        let warned = |certificate: &str, is_here: fn(&str) -> bool| -> String {
            certificate_warnings(&advertised, |at| at == certificate, is_here)
                .iter()
                .map(|text| &text[..1])
                .collect()
        };
        assert_eq!(warned("a", |at| at == "a"), "");
        assert_eq!(warned("b", |at| at == "a"), "a");
        assert_eq!(warned("b", |_| false), "");
        assert_eq!(warned("x", |_| false), "abc");
    }
}
