//! `ringfort check-config` validates a config file.

use ringfort_session::protected_mode;

use crate::config::{Config, ConfigError, LogConfig, Place};

use super::access::config_path::ConfigPath;
use super::process;
use super::terminal::output::out;

/// Check a config file without starting anything.
///
/// Prints one line if the file is valid. Otherwise prints each problem with its file, line, key and remedy, and exits
/// with 1.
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
    let missing_password = config.password_file().filter(|file| !is_here(file));
    if missing_password.is_none() {
        config.load_password()?;
    }
    out(&format!("{}: ok: {}", args.file.display(), summary(&config)));
    let open = protected_mode::warning(&config.exposure().addresses)
        .filter(|_| !config.is_protected() && config.password_file().is_none());
    let warnings = [("protected_mode", open), ("maxmemory", config.maxmemory_warning())];
    let placed = warnings.into_iter().filter_map(|(key, text)| Some((Place::Cluster(key), text?)));
    for line in ConfigError::at(&args.file, placed).lines() {
        out(&format!("warning: {line}"));
    }
    for warning in config.secret_warnings() {
        out(&format!("warning: {warning}"));
    }
    if let Some(file) = missing {
        out(&format!("not checked: the peer secret {} is not on this machine", file.display()));
    }
    if let Some(file) = missing_password {
        out(&format!("not checked: the password {} is not on this machine", file.display()));
    }
    for (who, address) in config.advertised_tls_addresses() {
        if tls.as_ref().is_some_and(|tls| !tls.covers(&address)) {
            out(&format!(
                "warning: {who} sends cluster-aware clients to {address}, and the certificate on this machine is not \
                 valid for that host: add it to the certificate, or write a name that the certificate has"
            ));
        }
    }
    for node in &config.nodes {
        if let Some(room) = config.port_room(node).filter(|room| room.workers < u8::MAX.into()) {
            out(&format!("node {} has ports for --workers {} at most: {}", node.id, room.workers, room.why));
        }
    }
    Ok(())
}

fn summary(config: &Config) -> String {
    let nodes = config.nodes.len();
    format!(
        "cluster \"{}\", {nodes} {}, {} partitions, replicas {}",
        config.cluster.name,
        if nodes == 1 { "node" } else { "nodes" },
        config.cluster.partitions.get(),
        config.cluster.replicas,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summarizes_a_file() {
        let local = Config::parse(crate::config::LOCAL_TOML, "local.toml").unwrap();
        assert_eq!(summary(&local), "cluster \"demo\", 3 nodes, 16 partitions, replicas 3");
    }
}
