//! The command line: one file per subcommand, here or in `admin/`. Those that move data are in
//! [`ringfort_transfer`], and what all of them share is in [`ringfort_toolkit`].
//!
//! The exit code is 0 for success, 1 for failure and 2 for wrong usage. `plan` also exits with 2 if there are changes.
//! An error is one line on stderr that starts with `error: `.

mod admin;
mod apply;
mod check_config;
mod completions;
mod events;
mod loadgen;
mod man;
mod node;
mod plan;
mod proxy;
mod show_config;
mod status;
mod top;
mod up;

use std::process::ExitCode;

use clap::builder::styling::{AnsiColor, Styles};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Parser, Subcommand};
use ringfort_net::logging::{self, Format};
use ringfort_toolkit::access::find::installed;
use ringfort_toolkit::process;
use ringfort_toolkit::terminal::{self, output};
use ringfort_transfer::{backup, compare, feed, import, promote, restore};

use admin::{drain, log_level, recover, restart_all, transfer, upgrade, users};

/// A sharded cache cluster for Redis clients, replicated by Raft: an acknowledged write is never lost.
#[derive(Debug, Parser)]
#[command(name = "ringfort", version, arg_required_else_help = true, after_help = TOUR, styles = STYLES)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

impl Cli {
    /// Parses the arguments of this process, which may be those of `redis-server`. Exits if they are wrong.
    pub fn of_process() -> Self {
        let args = up::single::for_clap(std::env::args_os().collect());
        Self::try_parse_from(&args).unwrap_or_else(|mut error| {
            if error.kind() == ErrorKind::MissingRequiredArgument
                && args
                    .get(1)
                    .is_some_and(|name| ["plan", "apply", "check-config"].iter().any(|it| name == it))
                && let Some(path) = installed::config()
            {
                let tip = format!("the file of the cluster that is installed here is {}", path.display());
                error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
            }
            error.exit()
        })
    }
}

/// Colours of the help text, used on a terminal unless NO_COLOR is set.
const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Green.on_default().bold())
    .usage(AnsiColor::Green.on_default().bold())
    .literal(AnsiColor::Cyan.on_default().bold())
    .placeholder(AnsiColor::Cyan.on_default());

const TOUR: &str = "\
First steps:
  ringfort up                            three nodes and a proxy on this machine
  redis-cli -p 6379 set greeting hello   any Redis client, one address
  redis-cli -c -p 7001 get greeting      a cluster-aware client, to the nodes
  ringfort status --watch                nodes and leaders, every second

Environment:
  RINGFORT_USER      the user to authenticate as [default: default]
  RINGFORT_PASSWORD  that user's password, if it has one
  RINGFORT_TLS       yes: connect by TLS, like --tls; see `ringfort help status`
  RINGFORT_LOG       log levels, unless --log-level is given: off, error, warn,
                     info, debug, trace; per module: info,ringfort::shard=debug
  NO_COLOR           when set: no colours";

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Args),
    Node(node::Args),
    Proxy(proxy::Args),
    Status(status::Args),
    Top(top::Args),
    Events(events::Args),
    Check(ringfort_loadgen::cli::Check),
    Bench(ringfort_loadgen::cli::Bench),
    Plan(plan::Args),
    Apply(apply::Args),
    Abort(apply::AbortArgs),
    Drain(drain::Args),
    Undrain(drain::UndrainArgs),
    RestartAll(restart_all::Args),
    Transfer(transfer::Args),
    Recover(recover::Args),
    Import(import::Args),
    Promote(promote::Args),
    Feed(feed::Args),
    Compare(compare::Args),
    Upgrade(upgrade::Args),
    Backup(backup::Args),
    Restore(restore::Args),
    Users(users::Args),
    LogLevel(log_level::Args),
    CheckConfig(check_config::Args),
    ShowConfig(show_config::Args),
    Completions(completions::Args),
    Man(man::Args),
}

impl Command {
    /// Lets a tool end on signals, and say when it waits.
    fn prepare_process(&self) {
        match self {
            // These handle signals, and may be quiet for any time.
            Self::Up(_) | Self::Node(_) | Self::Proxy(_) | Self::Check(_) => {}
            Self::Feed(args) if !args.cut_over => {}
            Self::Plan(_)
            | Self::Apply(_)
            | Self::Abort(_)
            | Self::Drain(_)
            | Self::Undrain(_)
            | Self::RestartAll(_)
            | Self::Transfer(_)
            | Self::Recover(_)
            | Self::Import(_)
            | Self::Promote(_)
            | Self::Feed(_)
            | Self::Compare(_)
            | Self::Upgrade(_)
            | Self::Backup(_)
            | Self::Restore(_)
            | Self::Users(_)
            | Self::ShowConfig(_)
            | Self::LogLevel(_) => {
                process::end_on_signals();
                terminal::waiting::start();
            }
            // The others draw their own output, or end at once.
            _ => process::end_on_signals(),
        }
    }
}

/// The exit code of a node that a recovery has left out, or that has diverged. A service manager must not restart it: at a
/// moment when no other node answers, it could serve again.
const EXIT_GIVEN_UP: u8 = 3;

/// Exit code for wrong arguments, as in clap.
const EXIT_WRONG_USAGE: u8 = 2;

/// Runs the selected subcommand, prints its error if it fails, and returns the exit code.
pub fn run(cli: Cli) -> ExitCode {
    #[cfg(debug_assertions)]
    ringfort_engine::failpoint::hosts::install();
    cli.command.prepare_process();
    let done = |result: anyhow::Result<()>| result.map(|()| ExitCode::SUCCESS);
    // A few subcommands accept a cluster that is too old to be served, because they show it or take part in its upgrade.
    if matches!(
        cli.command,
        Command::Status(_)
            | Command::Upgrade(_)
            | Command::Drain(_)
            | Command::Undrain(_)
            | Command::Recover(_)
    ) {
        ringfort_toolkit::access::find::allow_old_levels();
    }
    let result = match cli.command {
        Command::Up(args) => done(up::run(args)),
        Command::Node(args) => done(node::run(args)),
        Command::Proxy(args) => done(proxy::run(args)),
        Command::Status(args) => status::run(args),
        Command::Top(args) => done(top::run(args)),
        Command::Events(args) => done(events::run(args)),
        Command::Check(check) => Ok(loadgen::run(check.into())),
        Command::Bench(bench) => Ok(loadgen::run(bench.into())),
        Command::Plan(args) => plan::run(args),
        Command::Apply(args) => done(apply::run(args)),
        Command::Abort(args) => done(apply::abort(args)),
        Command::Drain(args) => done(drain::run(args)),
        Command::Undrain(args) => done(drain::undrain(args)),
        Command::RestartAll(args) => done(restart_all::run(args)),
        Command::Transfer(args) => done(transfer::run(args)),
        Command::Recover(args) => done(recover::run(args)),
        Command::Import(args) => done(import::run(args)),
        Command::Promote(args) => done(promote::run(args)),
        Command::Feed(args) => done(feed::run(args)),
        Command::Compare(args) => compare::run(args),
        Command::Upgrade(args) => done(upgrade::run(args)),
        Command::Backup(args) => done(backup::run(args)),
        Command::Restore(args) => done(restore::run(args)),
        Command::Users(args) => done(users::run(args)),
        Command::LogLevel(args) => done(log_level::run(args)),
        Command::CheckConfig(args) => done(check_config::run(args)),
        Command::ShowConfig(args) => done(show_config::run(args)),
        Command::Completions(args) => done(completions::run(args)),
        Command::Man(args) => done(man::run(args)),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            for line in format!("{error:#}").lines().chain(installed::hint().as_deref()) {
                // A program that parses a JSON log must not meet a plain-text line at its end.
                if logging::format() == Some(Format::Json) && tracing::enabled!(tracing::Level::ERROR) {
                    tracing::error!("{line}");
                } else {
                    output::err(&output::labelled("error: ", line, std::io::stderr()));
                }
            }
            if error.is::<ringfort_server::node::GivenUp>() || error.is::<ringfort_engine::shard::Diverged>()
            {
                ExitCode::from(EXIT_GIVEN_UP)
            } else if error.is::<up::single::WrongUsage>() {
                ExitCode::from(EXIT_WRONG_USAGE)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn arguments_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_subcommand_teaches_by_example() {
        for command in Cli::command().get_subcommands() {
            let help = command.clone().render_long_help().to_string();
            let example = format!("ringfort {}", command.get_name());
            assert!(help.contains("Examples:") && help.contains(&example), "{example}: {help}");
        }
    }

    #[test]
    fn examples_fit_80_columns() {
        let commands = Cli::command();
        for command in commands.get_subcommands().chain([&commands]) {
            let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            for line in examples.lines() {
                assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
            }
        }
    }

    #[test]
    fn hidden_flags_stay_hidden() {
        for command in Cli::command().get_subcommands() {
            assert!(!command.clone().render_long_help().to_string().contains("parent-pipe"));
        }
    }
}
