//! `ringfort log-level` shows or changes the log levels of running processes.

use anyhow::Context as _;
use ringfort_net::logging::check_levels;
use ringfort_toolkit::access::client::{AccessDenied, Client};
use ringfort_toolkit::access::find::{OtherCluster, Process, Target};
use ringfort_toolkit::terminal::output::{Cell, ColorChoice, Style, err, out, table};

/// Show or change the log levels of running nodes and the proxy.
///
/// Without --at, this applies to every node in the file and to its proxy. A change lasts until the process exits.
///
/// LEVELS is a comma-separated list of a level (off, error, warn, info, debug, trace) and MODULE=LEVEL for single
/// modules.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort log-level                               show the current levels
  ringfort log-level debug                         change them
  ringfort log-level info,ringfort::shard=debug    more detail for one module
  ringfort log-level info --at 127.0.0.1:7001      only one process")]
pub(in crate::cli) struct Args {
    /// The new levels; omit to print the current ones
    #[arg(value_name = "LEVELS")]
    levels: Option<String>,
    #[command(flatten)]
    target: Target,
}

pub(in crate::cli) fn run(args: Args) -> anyhow::Result<()> {
    if let Some(levels) = &args.levels {
        check_levels(levels).map_err(anyhow::Error::msg)?;
    }
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (Process { name, address, is_proxy }, client) in args.target.connect_all()? {
        match client.and_then(|client| exchange_levels(client, args.levels.as_deref())) {
            Ok(levels) => rows.push(vec![Cell::plain(name), Cell::plain(address), Cell::plain(levels)]),
            Err(error) if is_proxy && !rows.is_empty() && error.is::<OtherCluster>() => {
                err(&format!("warning: the proxy at {address} is left out: {error}"));
            }
            Err(error) if error.is::<AccessDenied>() => failures.push(error.to_string()),
            Err(error) => failures.push(format!("{name} at {address} does not answer: {error:#}")),
        }
    }
    if !rows.is_empty() {
        out(&table(&rows, &[], Style::of_stdout(ColorChoice::Never)));
    }
    // A password error is the same for every process, so print it once.
    failures.dedup();
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Sets the log levels of one process if `levels` is given. Returns its current levels.
fn exchange_levels(mut client: Client, levels: Option<&str>) -> anyhow::Result<String> {
    if let Some(levels) = levels {
        client.call(&["RINGFORT", "LOG", levels])?;
    }
    let now = client.call(&["RINGFORT", "LOG"])?;
    let levels = String::from_utf8_lossy(now.as_bytes().context("RINGFORT LOG returned no text")?);
    Ok(ringfort_client::terminal::escape(&levels))
}
