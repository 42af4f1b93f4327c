//! The `ringfort` binary: parses the arguments and runs one subcommand.

use std::process::ExitCode;

use clap::Parser as _;
use ringfort::cli::{Cli, run};

/// Each worker makes millions of small allocations per second on its own thread. The system allocator takes several
/// times as long for that (`scripts/bench`).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ringfort_script::abort_on_other_panics();
    run(Cli::parse())
}
