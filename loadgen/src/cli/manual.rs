//! The `completions` and `man` subcommands.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::CommandFactory as _;
use clap_complete::Shell;

use super::Cli;

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  source <(ringfort-loadgen completions bash)
  ringfort-loadgen completions zsh > ~/.zfunc/_ringfort-loadgen")]
pub(super) struct CompletionsArgs {
    /// The shell to generate completions for
    #[arg(value_enum, value_name = "SHELL")]
    shell: Shell,
}

/// Write the manual pages, one for each subcommand, into a folder.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ringfort-loadgen man ~/.local/share/man/man1
  man ringfort-loadgen-check")]
pub(super) struct ManArgs {
    /// Output folder; created if it is missing
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(super) fn completions(args: CompletionsArgs) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "ringfort-loadgen", &mut script);
    // A closed pipe is not an error.
    let _ = io::stdout().write_all(&script);
    ExitCode::SUCCESS
}

pub(super) fn man(ManArgs { folder }: ManArgs) -> ExitCode {
    let write_file =
        std::fs::create_dir_all(&folder).and_then(|()| clap_mangen::generate_to(Cli::command(), &folder));
    let folder = folder.display();
    if let Err(error) = write_file {
        let _ = writeln!(io::stderr(), "ringfort-loadgen: cannot write to {folder}: {error}");
        return ExitCode::FAILURE;
    }
    let _ = writeln!(io::stdout(), "manual pages of ringfort-loadgen and its subcommands are in {folder}");
    ExitCode::SUCCESS
}
