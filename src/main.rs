//! The `ringfort` binary: parses the arguments and runs one subcommand.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use ringfort::cli::{Cli, run};
use rustix::process::{Resource, getrlimit};

/// The variable that makes the allocator map and unmap each of its pages by itself.
const NO_ARENAS: &str = "MIMALLOC_DISALLOW_ARENA_ALLOC";
/// The largest address space in which the allocator does without arenas. In a larger one, its pages of 64 KiB could exceed
/// the kernel's usual number of mappings.
const SMALL_ADDRESS_SPACE_BYTES: u64 = 4 << 30;

fn main() -> ExitCode {
    // The first touch of a huge page holds a worker up for milliseconds, and no part of one can be returned. Many kernels
    // use them unasked. One that refuses this call only costs that.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    fit_small_address_space();
    ringfort_lua::abort_on_other_panics();
    ringfort_server::memory::start_purging();
    run(Cli::of_process())
}

/// Starts this program again without the allocator's arenas, if `ulimit -v` is low.
///
/// Arenas are never unmapped, and large replies fragment them, so an allocation can fail with a quarter of the limit unused.
/// The allocator reserves its first gibibyte before `main`, so only a new start can prevent that.
fn fit_small_address_space() {
    let is_small = getrlimit(Resource::As).current.is_some_and(|bytes| bytes <= SMALL_ADDRESS_SPACE_BYTES);
    let mut args = env::args_os();
    if is_small
        && env::var_os(NO_ARENAS).is_none()
        && let (Ok(program), Some(name)) = (env::current_exe(), args.next())
    {
        // `exec` returns only if it fails, and the program then runs with arenas.
        let _ = Command::new(program).arg0(name).args(args).env(NO_ARENAS, "1").exec();
    }
}
