//! Starts this program again: in place, to take passwords off its command line, or for `daemonize yes` as a second process.
//!
//! The directives are passed on stdin, since the files that they come from may be pipes. The parent of a daemon ends once the
//! daemon serves, or with the daemon's error.

use std::ffi::CString;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};
use ringfort_toolkit::platform;
use ringfort_toolkit::process::LogArgs;
use ringfort_toolkit::terminal::output::{err, out};

use super::arguments::program_name;
use super::directives::Arguments;
use super::notices::Notices;
use super::options::{Defaults, Options};

/// The line by which the daemon reports that it serves. Without it, all that the daemon has printed is an error.
const READY: &str = "+ready";

/// The command that runs this server again, with a title that has its port and no password.
pub(super) fn command(arguments: &Arguments, options: &Options, log: &LogArgs) -> anyhow::Result<Command> {
    let mut input = ringfort_engine::memory_file("options")?;
    input.write_all(&serde_json::to_vec(arguments)?)?;
    input.rewind()?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg0(std::env::args_os().next().unwrap_or_default())
        .args(["up", "--single", "--from-stdin"])
        .args((options.defaults == Defaults::Redis).then_some("--as-redis-server"))
        .args(log.arguments())
        // The port is only there for scripts that find their server by it.
        .args(options.port.iter().flat_map(|port| ["--port".to_owned(), port.to_string()]))
        .stdin(input);
    Ok(command)
}

/// Reads what [`command`] has passed, and gives the process the name that `pkill redis-server` looks for.
pub(super) fn receive() -> anyhow::Result<Arguments> {
    platform::set_process_name(&CString::new(program_name().as_encoded_bytes())?)?;
    Ok(serde_json::from_slice(std::io::read_to_string(std::io::stdin())?.as_bytes())?)
}

/// Starts a [`command`] as the daemon, and waits until it serves.
pub(super) fn start(mut command: Command, log_file: Option<File>) -> anyhow::Result<()> {
    let mut daemon = command
        .arg("--as-daemon")
        .stdout(Stdio::piped())
        .stderr(log_file.map_or_else(Stdio::null, Stdio::from))
        .spawn()
        .context("cannot start the daemon")?;
    let mut lines = Vec::new();
    for line in BufReader::new(daemon.stdout.take().expect("stdout is a pipe")).lines() {
        let line = line?;
        if line == READY {
            out(&lines.join("\n"));
            return Ok(());
        }
        if Notices::is_notice(&line) {
            err(&line);
        } else {
            lines.push(line);
        }
    }
    lines.push(format!("the daemon has ended with {}", daemon.wait()?));
    bail!("{}", lines.join("\n"))
}

/// Runs `serve` as the daemon. It gets a function to call once it serves.
pub(super) fn run(serve: impl FnOnce(&dyn Fn()) -> anyhow::Result<()>) -> anyhow::Result<()> {
    rustix::process::setsid().context("cannot leave the terminal")?;
    let report = |line: &str| {
        out(line);
    };
    serve(&|| report(READY)).inspect_err(|error| report(&format!("{error:#}")))
}
