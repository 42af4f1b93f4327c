//! Exposes the load generator as subcommands of `ringfort`, with the same flags but their own examples.

use std::process::ExitCode;

use clap::{ArgMatches, Args, FromArgMatches};

use super::{Command, check, compare, load};

const CHECK_EXAMPLES: &str = "\
Examples:
  ringfort check --target 127.0.0.1:6379
  ringfort check --target 127.0.0.1:6379 --duration 10m --nemesis kill,pause";

const BENCH_EXAMPLES: &str = "\
Examples:
  ringfort bench --target 127.0.0.1:6379
  ringfort bench --target 127.0.0.1:6379 --rate 20000 --html report.html
  ringfort bench --target 127.0.0.1:7001 --cluster --mix set";

const FILL_EXAMPLES: &str = "\
Examples:
  ringfort bench fill --target 127.0.0.1:6379 --keys 1000000
  ringfort bench fill --target 127.0.0.1:6379 --workload ycsb-a";

const COMPARE_EXAMPLES: &str = "\
Examples:
  ringfort bench compare --a ringfort=127.0.0.1:6379 --b redis=127.0.0.1:6380";

/// The arguments of `ringfort check`.
#[derive(Debug)]
pub struct Check(Box<check::Args>);

/// The arguments of `ringfort bench`: those of `run`, or the subcommand `fill` or `compare`.
#[derive(Debug)]
pub struct Bench(Box<Command>);

impl Check {
    /// Runs the check and prints its result.
    pub fn run(self) -> ExitCode {
        Command::Check(*self.0).run("ringfort")
    }
}

impl Bench {
    /// Sends the load and prints what was measured.
    pub fn run(self) -> ExitCode {
        self.0.run("ringfort bench")
    }
}

impl Args for Check {
    fn augment_args(command: clap::Command) -> clap::Command {
        check::Args::augment_args(command).after_help(CHECK_EXAMPLES)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Check {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        FromArgMatches::from_arg_matches(matches).map(Self)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(matches)
    }
}

impl Args for Bench {
    fn augment_args(command: clap::Command) -> clap::Command {
        load::RunArgs::augment_args(command)
            .after_help(BENCH_EXAMPLES)
            .subcommand(load::FillArgs::augment_args(clap::Command::new("fill")).after_help(FILL_EXAMPLES))
            .subcommand(
                compare::Args::augment_args(clap::Command::new("compare")).after_help(COMPARE_EXAMPLES),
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
        Ok(Self(Box::new(command)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}
