//! `ringfort show-config` prints the running cluster as a config file.

use ringfort_cluster::config::toml_of_cluster;
use ringfort_toolkit::access::find::Target;
use ringfort_toolkit::settings;
use ringfort_toolkit::terminal::output::{err, out};

use super::plan::with_status;

/// Print the running cluster as a config file.
///
/// The file has the nodes, the keys of [cluster] and the changed settings as they are now, so `ringfort plan` finds nothing to
/// do. It has no password and no user.
///
/// The cluster does not know the keys that a process reads at its start, such as further ports, [tls] and the peer secret.
/// They are taken from the file that describes the cluster, and are missing with --at.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort show-config --config cluster.toml > current.toml
  ringfort show-config --at 127.0.0.1:7001")]
pub(super) struct Args {
    #[command(flatten)]
    target: Target,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let target = args.target.or_installed();
    let (map, status) = with_status(target.map_json()?)?;
    let file = if target.at.is_none() { Some(target.file()?.0) } else { None };
    let present = settings::read(&mut settings::connect_to_newest(&status)?)?;
    let present = settings::with_auto(present, status.is_maxmemory_auto);
    out(toml_of_cluster(&map, &present, file.as_ref()).trim());
    if file.is_none() {
        err(
            "the keys that processes read at their start are missing: add them before you start one with this file",
        );
    }
    Ok(())
}
