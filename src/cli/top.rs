//! `ringfort top` shows the reply to RINGFORT TOP, which has the ranked lists of the status page.

mod view;

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::escape;
use ringfort_toolkit::access::client::Client;
use ringfort_toolkit::access::find::{self, Target, in_parallel, query_json};
use ringfort_toolkit::process::pause;
use ringfort_toolkit::terminal::output::{ColorChoice, Style, WIDTH_UNLIMITED, out, terminal_size};
use serde_json::{Value, json};

use super::status::in_place;

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// How long a single report lets the processes sample densely and search for large keys.
const WARM_UP: Duration = Duration::from_secs(1);
/// The process that is asked waits 3 s for the others, perhaps after doing so for another viewer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Show hot keys, busy clients, slow commands and large keys.
///
/// Covers the clients of all nodes and proxies, and names the processes that do not answer. Rates are estimated from
/// samples of the last 30 s. SINCE is when a key or a client became about as busy as it is now. VIA is the port that the
/// client uses.
///
/// On a terminal the report is refreshed until Ctrl-C, and cut to fit. Otherwise it is printed once, in full.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort top
  ringfort top --once --config configs/production.toml
  ringfort top --json | jq '.hot[0]'")]
pub(super) struct Args {
    #[command(flatten)]
    target: Target,
    /// Print one full report, also on a terminal
    #[arg(long, conflicts_with = "watch")]
    once: bool,
    /// Refresh every 2 s, also without a terminal
    #[arg(long)]
    watch: bool,
    /// Print JSON; with --watch, one line per refresh
    #[arg(long)]
    json: bool,
    /// When to use colours
    #[arg(long, value_enum, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    color: ColorChoice,
}

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let args = Args { target: args.target.or_installed(), ..args };
    let is_in_place = std::io::stdout().is_terminal() && !args.once && !args.json;
    let mut source = Source { target: &args.target, client: None };
    let first = source.fetch()?;
    let has_silent_node = first["silent"][0]["kind"] == "node";
    let mut report = Ok(first);
    if !is_in_place && !args.watch {
        // Do not wait twice for a node that does not answer.
        if !has_silent_node {
            pause(WARM_UP);
            report = Ok(source.fetch()?);
        }
        out(&text(&args, &report, WIDTH_UNLIMITED, usize::MAX));
        return Ok(());
    }
    for refresh in 0_u64.. {
        let is_open = if is_in_place {
            let (width, height) = terminal_size().unwrap_or((80, 24));
            let screen = in_place(&text(&args, &report, width, height - 1), height, refresh == 0);
            // Switch wrapping off meanwhile: a key's characters may be two columns wide.
            write!(std::io::stdout(), "\x1b[?7l{screen}\x1b[?7h")
                .and_then(|()| std::io::stdout().flush())
                .is_ok()
        } else {
            out(&text(&args, &report, WIDTH_UNLIMITED, usize::MAX)) && (args.json || out(""))
        };
        if !is_open {
            break;
        }
        pause(REFRESH_INTERVAL);
        report = source.fetch();
    }
    Ok(())
}

fn text(args: &Args, report: &anyhow::Result<Value>, width: usize, height: usize) -> String {
    match report.as_ref().map_err(|error| escape(&format!("{error:#}"))) {
        Ok(report) if args.json && args.watch => report.to_string(),
        Ok(report) if args.json => format!("{report:#}"),
        Ok(report) => view::render(report, Style::of_stdout(args.color), width, height),
        Err(error) if args.json => json!({ "error": error }).to_string(),
        Err(error) => format!("error: {error}"),
    }
}

/// Asks one process for as long as it answers, and then looks for another.
struct Source<'a> {
    target: &'a Target,
    client: Option<Client>,
}

impl Source<'_> {
    /// Returns the report, with the cluster's name and the partitions' leaders. Its strings are safe to print.
    fn fetch(&mut self) -> anyhow::Result<Value> {
        let mut client = self.client.take().map_or_else(|| self.connect(), Ok)?;
        client.set_timeout(REPLY_TIMEOUT);
        let mut report = Value::Object(query_json(&mut client, "TOP")?);
        let map = find::query(&mut client, "MAP")?;
        report["cluster"] = map["name"].clone();
        for row in report["partitions"].as_array_mut().into_iter().flatten() {
            if let Some(partition) = row["partition"].as_u64() {
                row["leader"] = map["leaders"][partition as usize].clone();
            }
        }
        self.client = Some(client);
        Ok(report)
    }

    fn connect(&self) -> anyhow::Result<Client> {
        let map = self.target.map()?;
        if let Some(at) = self.target.address()? {
            return find::connect(&at);
        }
        let clients = in_parallel(&map.nodes, |node| find::connect(find::address_of(node)));
        clients.into_iter().reduce(Result::or).context("the cluster has no node")?.context("no node answers")
    }
}
