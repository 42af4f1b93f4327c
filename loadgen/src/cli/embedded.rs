//! Exposes the load generator as subcommands of `ringfort`, with the same flags but their own examples.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Args, FromArgMatches};
use ringfort_client::tls;

use super::{Command, check, compare, load, replay};

const CHECK_EXAMPLES: &str = "\
Examples:
  ringfort check --at 127.0.0.1:6379
  ringfort check --config configs/local.toml --duration 10m --nemesis kill,pause";

const BENCH_EXAMPLES: &str = "\
Examples:
  ringfort bench --at 127.0.0.1:6379
  ringfort bench --at 127.0.0.1:6379 --rate 20000 --html report.html
  ringfort bench --at 127.0.0.1:6379 --mix get=9 --ttl 1m-5m \\
    --command 'SETEX __key__ __ttl__ __data__'
  ringfort bench --at 127.0.0.1:6379 --max-p99 2ms --warmup 1s --duration 5s
  ringfort bench --config configs/local.toml --cluster --mix set";

const FILL_EXAMPLES: &str = "\
Examples:
  ringfort bench fill --at 127.0.0.1:6379 --keys 1000000
  ringfort bench fill --at 127.0.0.1:6379 --workload ycsb-a";

const COMPARE_EXAMPLES: &str = "\
Examples:
  ringfort bench compare --a ringfort=127.0.0.1:6379 --b redis=127.0.0.1:6380";

const REPLAY_EXAMPLES: &str = "\
Examples:
  ringfort bench replay --at 127.0.0.1:6379 trace.txt
  zstdcat cluster52.0.zst | head -n 4000000 | ringfort bench replay --at 127.0.0.1:6379 --warmup 1000000";

/// The arguments of `ringfort check`.
#[derive(Debug)]
pub struct Check(Tool);

/// The arguments of `ringfort bench`: those of `run`, or the subcommand `fill`, `compare` or `replay`.
#[derive(Debug)]
pub struct Bench(Tool);

/// A [`Check`] or a [`Bench`], which may name its cluster by a config file. Only `ringfort` can read those.
#[derive(Debug)]
pub struct Tool {
    command: Box<Command>,
    program: &'static str,
    config: Option<PathBuf>,
}

/// The cluster that a [`Tool`] was given by `--config`.
#[derive(Debug)]
pub struct ConfigTarget {
    /// The config file.
    pub file: PathBuf,
    /// The tool's TLS flags.
    pub tls: tls::Flags,
    /// Whether the tool needs the nodes' cluster ports, and not a proxy.
    pub is_cluster: bool,
}

impl Tool {
    fn new(command: Command, program: &'static str, matches: &ArgMatches) -> Self {
        let own = matches.subcommand().map_or(matches, |(_, matches)| matches);
        Self {
            command: Box::new(command),
            program,
            config: own.try_get_one("config").ok().flatten().cloned(),
        }
    }

    /// Returns the cluster whose addresses the caller has to find, if the command line has none.
    pub fn config_target(&self) -> Option<ConfigTarget> {
        let (tls, is_cluster) = match &*self.command {
            Command::Fill(args) => (&args.clients.access.tls, args.cluster),
            Command::Run(args) => (&args.load.clients.access.tls, args.load.cluster),
            Command::Replay(args) => (&args.access.tls, args.cluster),
            Command::Check(args) => (&args.tls, args.cluster),
            _ => return None,
        };
        Some(ConfigTarget { file: self.config.clone()?, tls: tls.clone(), is_cluster })
    }

    /// Sets the addresses of the [`ConfigTarget`]. Only a check uses more than the first.
    pub fn set_addresses(&mut self, addresses: Vec<String>) {
        match &mut *self.command {
            Command::Fill(args) => args.target = addresses.into_iter().next(),
            Command::Run(args) => args.target = addresses.into_iter().next(),
            Command::Replay(args) => args.target = addresses.into_iter().next(),
            Command::Check(args) => args.target = addresses,
            _ => {}
        }
    }

    /// Runs the tool and prints its result.
    pub fn run(self) -> ExitCode {
        self.command.run(self.program)
    }
}

impl From<Check> for Tool {
    fn from(check: Check) -> Self {
        check.0
    }
}

impl From<Bench> for Tool {
    fn from(bench: Bench) -> Self {
        bench.0
    }
}

/// The flag `--config`. Its conflict with `--target` also makes that optional.
fn config_flag() -> Arg {
    Arg::new("config")
        .long("config")
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .conflicts_with("target")
        .display_order(0)
        .help("The file that describes the cluster, instead of an address")
}

impl Args for Check {
    fn augment_args(command: clap::Command) -> clap::Command {
        check::Args::augment_args(command).arg(config_flag()).after_help(CHECK_EXAMPLES)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Check {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(Tool::new(Command::Check(check::Args::from_arg_matches(matches)?), "ringfort", matches)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Args for Bench {
    fn augment_args(command: clap::Command) -> clap::Command {
        load::RunArgs::augment_args(command)
            .arg(config_flag())
            .after_help(BENCH_EXAMPLES)
            .subcommand(
                load::FillArgs::augment_args(clap::Command::new("fill"))
                    .arg(config_flag())
                    .after_help(FILL_EXAMPLES),
            )
            .subcommand(
                compare::Args::augment_args(clap::Command::new("compare")).after_help(COMPARE_EXAMPLES),
            )
            .subcommand(
                replay::Args::augment_args(clap::Command::new("replay"))
                    .arg(config_flag())
                    .after_help(REPLAY_EXAMPLES),
            )
            .args_conflicts_with_subcommands(true)
            .subcommand_negates_reqs(true)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Bench {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let command = match matches.subcommand() {
            Some(_) => Command::from_arg_matches(matches)?,
            None => Command::Run(load::RunArgs::from_arg_matches(matches)?),
        };
        Ok(Self(Tool::new(command, "ringfort bench", matches)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}
