//! `ringfort events` fetches the events of all nodes, and prints them as one list.

use std::time::Duration;

use anyhow::Context as _;
use ringfort_client::terminal::{escape, escape_json};
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_ordered::OrderedMap;
use ringfort_session::Event;
use ringfort_toolkit::access::client::AccessDenied;
use ringfort_toolkit::access::find::{Target, address_of, connect, in_parallel};
use ringfort_toolkit::events::{EventId, Merged, merge};
use ringfort_toolkit::terminal::output::{ColorChoice, Paint, Style, err, grouped, out};
use ringfort_toolkit::terminal::time;
use ringfort_wire::map::MapNode;

/// Time between two polls with `--follow`.
const FOLLOW_PAUSE: Duration = Duration::from_secs(1);
/// With `--follow`, an event that keeps repeating is printed again so often.
const REPRINT_MS: u64 = 10_000;
/// Most printed events that `--follow` remembers. Beyond that, it forgets those that no node has sent just now.
const PRINTED_MAX: usize = 100_000;

/// Show what has happened: lost nodes, new leaders, flushes, changes.
///
/// Merges the events that the nodes keep, oldest first. Each line has the time in UTC, the kind, the processes that saw
/// it, and what happened. Users and addresses are shown only to a user who may run ACL LOG.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort events
  ringfort events --since 2h
  ringfort events --since 2026-05-04T03:00:00Z --at 127.0.0.1:7001
  ringfort events --follow --json")]
pub(super) struct Args {
    #[command(flatten)]
    target: Target,
    /// Leave out what is older: an age such as 10m, or a time as printed
    #[arg(long, value_name = "TIME", value_parser = |text: &str| time::parse(text, SystemClock.now().wall_ms))]
    since: Option<u64>,
    /// Keep printing new events, until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Print one line of JSON for each event
    #[arg(long)]
    json: bool,
}

/// The count with which each node's version of an event was printed, and when.
type Printed = OrderedMap<EventId, (u64, u64)>;

pub(super) fn run(args: Args) -> anyhow::Result<()> {
    let args = Args { target: args.target.or_installed(), ..args };
    let (mut printed, mut warned) = (Printed::new(), Vec::new());
    let mut fetched = fetch(&args)?;
    if fetched.events.is_empty() && !args.json {
        err(if args.follow { "no events so far; waiting for new ones" } else { "no events" });
    }
    loop {
        let is_open = print_new(&fetched.events, &mut printed, args.json)?;
        fetched
            .warnings
            .iter()
            .filter(|warning| !warned.contains(*warning))
            .for_each(|warning| err(&format!("warning: {warning}")));
        warned = fetched.warnings;
        if !args.follow || !is_open {
            return Ok(());
        }
        ringfort_toolkit::process::pause(FOLLOW_PAUSE);
        fetched = fetch(&args)
            .unwrap_or_else(|error| Fetched { events: Vec::new(), warnings: vec![format!("{error:#}")] });
    }
}

struct Fetched {
    events: Vec<Merged>,
    warnings: Vec<String>,
}

/// Asks all nodes. Fails if none answers.
fn fetch(args: &Args) -> anyhow::Result<Fetched> {
    let map = args.target.map()?;
    let answers = in_parallel(&map.nodes, |node| ask(node, args.since.unwrap_or(0)));
    let has_any = answers.iter().any(Result::is_ok);
    let (mut events, mut warnings) = (Vec::new(), Vec::new());
    for (node, answer) in map.nodes.iter().zip(answers) {
        match answer {
            Ok(more) => events.extend(more),
            Err(error) if !has_any && error.is::<AccessDenied>() => return Err(error),
            Err(error) => {
                warnings.push(format!("the events that only {} keeps are missing: {error:#}", node.id))
            }
        }
    }
    anyhow::ensure!(has_any, "{}", warnings.join("\n"));
    Ok(Fetched { events: merge(events), warnings })
}

fn ask(node: &MapNode, since_ms: u64) -> anyhow::Result<Vec<Event>> {
    let reply = connect(address_of(node))?.call(&["RINGFORT", "EVENTS", &since_ms.to_string()])?;
    serde_json::from_slice(reply.as_bytes().unwrap_or_default())
        .context("RINGFORT EVENTS returned JSON of another version")
}

/// Returns `false` once stdout is closed.
fn print_new(events: &[Merged], printed: &mut Printed, is_json: bool) -> anyhow::Result<bool> {
    let (now_ms, style) = (SystemClock.now().boot_us / 1000, Style::of_stdout(ColorChoice::Auto));
    let width = events.iter().map(|merged| sources(merged).len()).max().unwrap_or(0);
    let mut current = Printed::new();
    for merged in events {
        // Another node may report the same a moment later.
        let known = merged.ids.iter().filter_map(|id| printed.get(id).copied()).max();
        let known = known.filter(|(count, at_ms)| *count >= merged.count || now_ms < at_ms + REPRINT_MS);
        if known.is_none() {
            let text = if is_json {
                escape_json(&serde_json::to_string(merged)?)
            } else {
                line(merged, width, style)
            };
            if !out(&text) {
                return Ok(false);
            }
        }
        current.extend(merged.ids.iter().map(|id| (id.clone(), known.unwrap_or((merged.count, now_ms)))));
    }
    if printed.len() > PRINTED_MAX {
        printed.clear();
    }
    printed.extend(current);
    Ok(true)
}

fn line(merged: &Merged, width: usize, style: Style) -> String {
    let mut text = escape(&merged.sentence);
    if merged.count > 1 {
        text += &format!(" ({} times, last at {})", grouped(merged.count), merged.last_time);
    }
    let text = if merged.is_trouble { style.paint(Paint::Yellow, &text) } else { text };
    format!("{}  {:9}  {:width$}  {text}", merged.time, merged.kind.name(), sources(merged))
}

fn sources(merged: &Merged) -> String {
    escape(&match &merged.sources[..] {
        [first, more @ ..] if more.len() > 1 => format!("{first} and {} more", more.len()),
        all => all.join(","),
    })
}
