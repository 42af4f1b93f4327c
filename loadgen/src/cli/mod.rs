//! The command line. Exit codes: 0 success, 1 failure or a violation, 2 wrong usage or no connection.

mod advice;
mod check;
mod compare;
mod embedded;
mod flags;
mod load;
mod manual;
mod replay;

pub use embedded::{Bench, Check, ConfigTarget, Tool};

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use ringfort_client::duration::parse as duration;
use ringfort_client::terminal::{escape, escape_json};
use ringfort_client::{install_targets, is_url};
use serde::Serialize;

use crate::report::{Context, Document};
use ringfort_load::LoadError;

/// Benchmark and check a server that speaks the Redis protocol.
#[derive(Debug, Parser)]
#[command(
    version,
    max_term_width = 110,
    after_help = "\
Environment:
  RINGFORT_USER       the user to authenticate as [default: default]
  RINGFORT_PASSWORD   that user's password, if the server requires one"
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Fill(load::FillArgs),
    Run(load::RunArgs),
    Compare(compare::Args),
    Replay(replay::Args),
    Check(check::Args),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

/// Runs the command line.
pub fn main() -> ExitCode {
    Cli::parse().command.run("ringfort-loadgen")
}

impl Command {
    /// `program` is what the user typed before the subcommand, for advice that names another one.
    fn run(self, program: &str) -> ExitCode {
        let outcome = match self {
            Self::Fill(args) => load::fill(&args).map(exit),
            Self::Run(args) => load::run(program, &args).map(exit),
            Self::Compare(args) => compare::main(program, &args).map(exit),
            Self::Replay(args) => replay::main(args).map_err(Into::into),
            Self::Check(mut args) => match install_targets(args.target.iter_mut().collect(), &args.tls) {
                Ok(()) => Ok(check::main(args)),
                Err(error) => Err(LoadError::from(error).into()),
            },
            Self::Completions(args) => Ok(manual::completions(args)),
            Self::Man(args) => Ok(manual::man(args)),
        };
        outcome.unwrap_or_else(load::Failure::exit)
    }
}

/// Checks that `text` has the form `host:port`. A URL is checked later, because clap would print its password.
fn address(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        _ if is_url(text) => Ok(text.to_owned()),
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("expected host:port, such as 127.0.0.1:6379, or a redis:// URL".to_owned()),
    }
}

fn exit(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

fn warn(line: &str) {
    let _ = writeln!(io::stderr(), "ringfort-loadgen: {}", escape(line));
}

/// Writes a measurement with its context to a file as JSON. On failure, prints the error and returns `false`.
fn write_report(path: &Path, context: &Context<impl Serialize>, results: &impl Serialize) -> bool {
    write_json(path, &Document { context, results })
}

/// Writes `report` to a file as JSON. On failure, prints the error and returns `false`.
fn write_json(path: &Path, report: &impl Serialize) -> bool {
    write_file(path, |out| {
        // The file may be a terminal, such as /dev/stdout.
        out.write_all(escape_json(&serde_json::to_string_pretty(report)?).as_bytes())?;
        out.flush()
    })
}

/// Creates a file and fills it with `write`. On failure, prints the error and returns `false`.
fn write_file(path: &Path, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> bool {
    let result = File::create(path).and_then(|file| write(&mut BufWriter::new(file)));
    if let Err(error) = &result {
        let _ = writeln!(io::stderr(), "ringfort-loadgen: cannot write {}: {error}", path.display());
    }
    result.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
    }
}
