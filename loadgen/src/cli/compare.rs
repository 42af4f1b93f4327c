//! The `compare` subcommand: its flags and its table of results.

use std::io::Write as _;
use std::path::PathBuf;

use ringfort_client::terminal::escape;
use ringfort_resp::counted;

use crate::compare::{self, Options, Outcome};
use crate::report::{self, figures};
use ringfort_load::timeline::Origin;
use ringfort_load::{LoadError, Target};

use super::advice;
use super::flags::Load;
use super::load::{Failure, context, print_summary, title, write_timeline};

/// Send the same load to two or more targets in turn, and compare the results.
///
/// Each round loads every target once (a b, a b, ...), so that background noise affects all of them alike. The output
/// shows the median, minimum and maximum over the rounds, for each target and for its ratio to b.
///
/// Each target's URL may have its own login, TLS and database.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen compare --a 127.0.0.1:7001 --b 127.0.0.1:6379
  ringfort-loadgen compare --a rediss://app:secret@cache:6380 --b pool=127.0.0.1:22121 --cacert ca.crt
  ringfort-loadgen compare --a ringfort=127.0.0.1:7001 --b redis=127.0.0.1:6379 --cluster --rounds 7 --duration 5s \\
      --mix set --pipeline 64 --pids ringfort=4711,4712,4713 --pids redis=4720")]
pub(super) struct Args {
    /// The first target, as [NAME=]HOST:PORT or [NAME=]URL
    #[arg(long, value_name = "TARGET", value_parser = target)]
    a: Named,
    /// The baseline target, by which the others are divided
    #[arg(long, value_name = "TARGET", value_parser = target)]
    b: Named,
    /// An additional target
    #[arg(long, value_name = "TARGET", value_parser = target)]
    also: Vec<Named>,
    /// Number of rounds
    #[arg(long, value_name = "N", default_value_t = 5)]
    rounds: usize,
    /// Also measure the CPU time of a target's processes on this machine, as NAME=PID,PID
    #[arg(long, value_name = "PIDS", value_parser = pids)]
    pids: Vec<(String, Vec<u32>)>,
    #[command(flatten)]
    pub(super) load: Load,
    /// Write all results to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// A target address with its optional name.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Named {
    name: Option<String>,
    address: String,
}

pub(super) fn main(program: &str, args: &Args) -> Result<bool, Failure> {
    let Load { timeline, html, .. } = &args.load;
    let options = Options { load: args.load.options()?, rounds: args.rounds };
    let mut named = args.targets()?;
    let failure =
        |error, named: &[(String, Target)]| Failure::new(error, named.iter().map(|(_, target)| target));
    if args.load.cluster {
        compare::find_clusters(&mut named).map_err(|error| failure(error, &named))?;
    }
    let targets = || named.iter().map(|(_, target)| target);
    let context = context(&options, targets(), args.json.is_some() || html.is_some());
    let comparison = compare::run(&options, &named).map_err(|error| failure(error, &named))?;
    let mut lines = figures::lines(&figures::of_comparison(&comparison));
    for (target, outcome) in targets().zip(&comparison.targets) {
        lines.extend(notes(program, &options, target, outcome));
    }
    print_summary(&format!("compare {}", escape(&heading(&options))), lines);
    let is_json_written =
        args.json.as_ref().is_none_or(|path| super::write_report(path, &context, &comparison));
    let is_timeline_written = timeline.as_ref().is_none_or(|path| {
        let rows = comparison.targets.iter().flat_map(|target| {
            target.rounds.iter().zip(1..).flat_map(|(summary, round)| {
                let origin = Origin { target: &target.name, round };
                summary.timeline.iter().map(move |row| (Some(origin), row))
            })
        });
        write_timeline(path, rows)
    });
    let is_html_written = html.as_ref().is_none_or(|path| {
        let page = report::of_comparison(&context, &heading(&options), &comparison);
        super::write_file(path, |out| out.write_all(page.as_bytes()))
    });
    let is_sound =
        comparison.targets.iter().flat_map(|target| &target.rounds).all(|round| round.problems.is_empty());
    Ok(is_sound && is_json_written && is_timeline_written && is_html_written)
}

impl Args {
    /// The targets with their names.
    fn targets(&self) -> Result<Vec<(String, Target)>, LoadError> {
        let given: Vec<_> = [&self.a, &self.b].into_iter().chain(&self.also).collect();
        let addresses: Vec<_> = given.iter().map(|named| named.address.as_str()).collect();
        let mut targets = Vec::new();
        for (named, endpoint) in given.iter().zip(self.load.clients.access.endpoints(&addresses)?) {
            let default_name = ["a", "b"].get(targets.len()).copied().unwrap_or(&endpoint.address);
            let name = named.name.as_deref().unwrap_or(default_name).to_owned();
            targets.push((name, Target { endpoint, is_cluster: false, pids: Vec::new() }));
        }
        for (name, pids) in &self.pids {
            let target = targets.iter_mut().find(|(known, _)| known == name);
            let (_, target) = target.ok_or(LoadError::Usage("--pids has a name that no target has"))?;
            target.pids.clone_from(pids);
        }
        Ok(targets)
    }
}

/// Describes the comparison in one line.
fn heading(options: &Options) -> String {
    let seconds = options.load.duration.as_secs_f64();
    format!("{}, {} of {seconds} s", title(&options.load), counted(options.rounds, "round"))
}

/// Returns what the user should know about one target's figures, under the target's name.
fn notes(program: &str, options: &Options, target: &Target, outcome: &Outcome) -> Vec<String> {
    let round = outcome.failed_round().or_else(|| outcome.rounds.first());
    let lines =
        round.map(|round| advice::after_run(program, &options.load, target, round)).unwrap_or_default();
    let heading = (!lines.is_empty()).then(|| format!("{}:", outcome.name));
    heading.into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
}

/// Parses `NAME=host:port` or `host:port`.
fn target(text: &str) -> Result<Named, String> {
    let Some((name, address)) = text.split_once('=').filter(|(name, _)| !name.contains("://")) else {
        return Ok(Named { name: None, address: super::address(text)? });
    };
    let is_sign = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.is_empty() || !name.chars().all(is_sign) {
        return Err("a name may contain only letters, digits, '.', '_' and '-'".to_owned());
    }
    Ok(Named { name: Some(name.to_owned()), address: super::address(address)? })
}

/// Parses `NAME=PID,PID`.
fn pids(text: &str) -> Result<(String, Vec<u32>), String> {
    const USAGE: &str = "expected NAME=PID,PID, such as a=4711";
    let (name, pids) = text.split_once('=').ok_or(USAGE)?;
    let pids = pids.split(',').map(|pid| pid.parse::<u32>().map_err(|_| USAGE.to_owned()));
    Ok((name.to_owned(), pids.collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_may_have_names() {
        let named = |name: Option<&str>, address: &str| {
            Ok(Named { name: name.map(str::to_owned), address: address.to_owned() })
        };
        assert_eq!(target("h:1"), named(None, "h:1"));
        assert_eq!(target("redis-7.2=h:1"), named(Some("redis-7.2"), "h:1"));
        for bad in ["", "a", "=h:1", "a b=h:1", "a=h", "a,b=h:1"] {
            assert!(target(bad).is_err(), "{bad}");
        }
        assert_eq!(pids("a=1,2"), Ok(("a".to_owned(), vec![1, 2])));
        for bad in ["a", "a=", "a=x", "a=1,"] {
            assert!(pids(bad).is_err(), "{bad}");
        }
    }
}
