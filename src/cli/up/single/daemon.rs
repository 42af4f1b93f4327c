//! `daemonize yes`: runs the server in a second process, without a terminal. Under systemd it reports its state instead.
//!
//! The first process passes the directives on stdin, since its own files may be pipes. It ends once the daemon serves, or with
//! the daemon's error.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use socket2::{Domain, SockAddr, Socket, Type};

use super::directives::Directive;
use super::notices::Notices;
use super::options::Defaults;
use crate::cli::process::LogArgs;
use crate::cli::terminal::output::{err, out};

/// The line by which the daemon reports that it serves. Without it, all that the daemon has printed is an error.
const READY: &str = "+ready";
/// Longest wait for room in systemd's socket.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the daemon, and waits until it serves.
pub(super) fn start(
    directives: &[Directive],
    defaults: Defaults,
    log: &LogArgs,
    log_file: Option<File>,
) -> anyhow::Result<()> {
    let mut daemon = Command::new(std::env::current_exe()?)
        .arg0(std::env::args_os().next().unwrap_or_default())
        .args(["up", "--single", "--as-daemon"])
        .args((defaults == Defaults::Redis).then_some("--as-redis-server"))
        .args(log.arguments())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log_file.map_or_else(Stdio::null, Stdio::from))
        .spawn()
        .context("cannot start the daemon")?;
    daemon.stdin.take().expect("stdin is a pipe").write_all(&serde_json::to_vec(directives)?)?;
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

/// Runs `serve` as the daemon. It gets the directives, and a function to call once it serves.
pub(super) fn run(serve: impl FnOnce(&[Directive], &dyn Fn()) -> anyhow::Result<()>) -> anyhow::Result<()> {
    rustix::process::setsid().context("cannot leave the terminal")?;
    let directives: Vec<Directive> = serde_json::from_reader(std::io::stdin().lock())?;
    let report = |line: &str| {
        out(line);
    };
    serve(&directives, &|| report(READY)).inspect_err(|error| report(&format!("{error:#}")))
}

/// Sends a line of `sd_notify(3)` to the socket that systemd has named. A leading `@` stands for the abstract namespace.
pub(super) fn notify_systemd(socket: &str, state: &str) {
    let path = socket.strip_prefix('@').map_or_else(|| socket.to_owned(), |name| format!("\0{name}"));
    let send = || {
        let sender = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
        sender.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
        sender.send_to(state.as_bytes(), &SockAddr::unix(path)?)
    };
    if let Err(error) = send() {
        tracing::warn!(%error, socket, "cannot notify systemd");
    }
}
