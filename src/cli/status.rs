//! `ringfort status` prints the cluster's status, once or every second.

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use ringfort_toolkit::access::find::{self, Target};
use ringfort_toolkit::status::{CONFIRM_US, Health, Status, fetch_confirmed, unreachable, view};
use ringfort_toolkit::terminal::output::{ColorChoice, Style, WIDTH_UNLIMITED, cut, out, terminal_size};

/// Time between two refreshes with `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Show nodes, groups, leaders and keys of a running cluster.
///
/// Queries the nodes in the file, or all nodes known to the address given with --at. Without either, and without a
/// default file, it takes /etc/ringfort/cluster.toml.
///
/// LEADS counts the partitions that a node leads, and HOLDS those of which it has a replica. LAG is the largest number
/// of log entries by which one of its replicas is behind. Columns are dropped to fit a narrow terminal.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort status
  ringfort status --watch
  ringfort status --config configs/production.toml
  ringfort status --at 127.0.0.1:7001
  ringfort status --json | jq -r '.problems[]'")]
pub(super) struct Args {
    #[command(flatten)]
    target: Target,
    /// Refresh every second, in place, until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Print JSON; with --watch, one line per refresh
    #[arg(long)]
    json: bool,
    /// Exit with 0 if the health is ok, 3 if degraded, 4 if down, and 1 if it cannot be learned
    #[arg(long, conflicts_with = "watch")]
    exit_code: bool,
    /// When to use colours
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    color: ColorChoice,
}

pub(super) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let args = Args { target: args.target.or_installed(), ..args };
    if args.watch {
        return watch(args).map(|()| ExitCode::SUCCESS);
    }
    if !args.json {
        ringfort_toolkit::terminal::waiting::start();
    }
    let mut status = fetch_checked(&args.target, CONFIRM_US)?;
    if args.exit_code && status.health != Health::Down {
        status.problems.extend(unreachable::cut_off_proxy(&args.target));
        status.health = Health::of(&status.partitions, &status.problems);
    }
    if args.json {
        out(&serde_json::to_string_pretty(&status)?);
    } else {
        let (width, _) = terminal_size().unwrap_or((WIDTH_UNLIMITED, 0));
        out(&view::render(&status, Style::of_stdout(args.color), width));
    }
    Ok(if args.exit_code { status.health.exit_code().into() } else { ExitCode::SUCCESS })
}

fn fetch_checked(target: &Target, wait_us: u64) -> anyhow::Result<Status> {
    let status = fetch_confirmed(target, wait_us)?;
    unreachable::check_hidden_nodes(target, &status)?;
    Ok(status)
}

/// Refreshes the status until Ctrl-C: in place on a terminal, otherwise one report after another. If the cluster does
/// not answer, the error is shown and polling continues.
fn watch(args: Args) -> anyhow::Result<()> {
    let runtime = ringfort_net::system::runtime()?;
    let polling = async {
        let mut ticks = tokio::time::interval(WATCH_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_first = true;
        loop {
            ticks.tick().await;
            // Each refresh shows what a new `ringfort status` would, also after a recovery has changed the cluster's id.
            find::forget();
            let target = args.target.clone();
            let status = tokio::task::spawn_blocking(move || fetch_checked(&target, 0)).await?;
            if !show(&args, status, std::mem::replace(&mut is_first, false))? {
                return Ok(());
            }
        }
    };
    let result = runtime.block_on(async {
        tokio::select! {
            result = polling => result,
            stopped = tokio::signal::ctrl_c() => Ok(stopped?),
        }
    });
    // Do not wait for a poll that is still blocked on its timeouts.
    runtime.shutdown_background();
    result
}

/// Prints one refresh. Returns `false` once stdout is closed.
fn show(args: &Args, status: anyhow::Result<Status>, is_first: bool) -> anyhow::Result<bool> {
    if args.json {
        let line = match status {
            Ok(status) => serde_json::to_string(&status)?,
            Err(error) => serde_json::json!({ "error": format!("{error:#}") }).to_string(),
        };
        return Ok(out(&line));
    }
    let style = Style::of_stdout(args.color);
    let text = |width| match &status {
        Ok(status) => view::render(status, style, width),
        Err(error) => format!("error: {}", cut(&format!("{error:#}"), width.saturating_sub(7))),
    };
    if !std::io::stdout().is_terminal() {
        return Ok(out(&format!("{}{}", if is_first { "" } else { "\n" }, text(WIDTH_UNLIMITED))));
    }
    let (width, height) = terminal_size().unwrap_or((80, 24));
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(in_place(&text(width), height, is_first).as_bytes());
    Ok(written.and_then(|()| stdout.flush()).is_ok())
}

/// Returns the escape sequences that draw `text` over the top of a terminal with `height` lines. To avoid flicker, only
/// the first call clears the screen; later ones erase the rest of each line and everything below the text.
pub(super) fn in_place(text: &str, height: usize, is_first: bool) -> String {
    let mut bytes = String::from(if is_first { "\x1b[2J\x1b[H" } else { "\x1b[H" });
    for line in text.lines().take(height.saturating_sub(1)) {
        bytes += line;
        bytes += "\x1b[K\r\n";
    }
    bytes + "\x1b[J"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_replaces_the_last_one_and_never_scrolls() {
        assert_eq!(in_place("a\nb\nc", 3, true), "\x1b[2J\x1b[Ha\x1b[K\r\nb\x1b[K\r\n\x1b[J");
        assert_eq!(in_place("a", 24, false), "\x1b[Ha\x1b[K\r\n\x1b[J");
    }
}
