//! Supervises one child process: starts it, relays its output, restarts it when it dies, and stops it when its phase
//! comes or it is dismissed.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use ringfort_cluster::config::reason;
use ringfort_engine::clock::{Clock as _, SystemClock};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::relay::Relay;
use super::{readable, report};
use crate::cli::EXIT_GIVEN_UP;

/// Initial delay before a dead child is restarted. It doubles each time the child dies early.
const BACKOFF_MIN: Duration = Duration::from_millis(200);

/// Maximum delay before a dead child is restarted.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A child that ran this long counts as healthy, and its restart delay is reset to [`BACKOFF_MIN`].
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// Time that a child gets after SIGTERM before it is killed. A node's worst case is 18 s: a blocking pop of its built-in
/// proxy is never answered, and no other node can take its leaderships.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The supervisor's phases, in the order in which they occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Everything runs.
    Run,
    /// The proxy stops.
    StopProxy,
    /// The nodes stop.
    StopNodes,
    /// The remaining children are killed.
    Kill,
}

/// How to start a child process.
#[derive(Debug, Clone)]
pub(super) struct ChildSpec {
    /// The child's name, used in messages and as the prefix of its output lines.
    pub(super) label: String,
    pub(super) program: PathBuf,
    /// What the process list shows in place of `program`.
    pub(super) arg0: PathBuf,
    pub(super) args: Vec<OsString>,
    /// Folder for the file that receives the child's stderr. With `None`, it is relayed to this process's stderr.
    pub(super) log_dir: Option<PathBuf>,
}

/// Handle of a child process that a task supervises.
pub(super) struct Child {
    label: String,
    pid: watch::Receiver<Option<u32>>,
    dismissed: watch::Sender<bool>,
    supervisor: JoinHandle<bool>,
}

impl Child {
    /// Starts the child and keeps it running until the phase reaches `stop_at` or the child is dismissed.
    pub(super) fn start(spec: ChildSpec, stop_at: Phase, phase: watch::Receiver<Phase>) -> Self {
        let (pid, pids) = watch::channel(None);
        let (dismissed, is_dismissed) = watch::channel(false);
        let label = spec.label.clone();
        let supervisor = tokio::spawn(supervise(spec, StopCondition { phase, stop_at, is_dismissed }, pid));
        Self { label, pid: pids, dismissed, supervisor }
    }

    pub(super) fn label(&self) -> &str {
        &self.label
    }

    /// Returns the child's process id, or `None` while it is not running.
    pub(super) fn pid(&self) -> Option<u32> {
        *self.pid.borrow()
    }

    /// Stops this child permanently, without affecting the others.
    pub(super) fn dismiss(&self) {
        self.dismissed.send_replace(true);
    }

    /// Waits until the child has stopped permanently.
    ///
    /// # Cancel safety
    /// Cancelling loses nothing, and the method can be called again.
    pub(super) async fn ended(&self) {
        // The supervising task drops the sender when it ends.
        let mut pid = self.pid.clone();
        while pid.changed().await.is_ok() {}
    }

    /// Like [`Self::ended`], and returns whether the child stopped in time and without an error.
    pub(super) async fn ended_cleanly(self) -> bool {
        self.supervisor.await.unwrap_or(false)
    }
}

/// The conditions under which a child is stopped.
struct StopCondition {
    phase: watch::Receiver<Phase>,
    stop_at: Phase,
    is_dismissed: watch::Receiver<bool>,
}

impl StopCondition {
    fn is_met(&self) -> bool {
        *self.is_dismissed.borrow() || self.stop_at <= *self.phase.borrow()
    }

    /// Waits until the child should stop.
    async fn met(&mut self) {
        tokio::select! {
            () = reached(&mut self.phase, |phase| self.stop_at <= *phase) => {}
            () = reached(&mut self.is_dismissed, |is_dismissed| *is_dismissed) => {}
        }
    }

    /// Waits until the child should be killed, even if it is already shutting down.
    async fn is_kill(&mut self) {
        reached(&mut self.phase, |phase| Phase::Kill <= *phase).await;
    }
}

/// Returns `false` if the stop of the child failed, or the child has ended and must stay stopped.
async fn supervise(spec: ChildSpec, mut end: StopCondition, pid: watch::Sender<Option<u32>>) -> bool {
    let mut backoff = BACKOFF_MIN;
    let mut deaths: u64 = 0;
    while !end.is_met() {
        let started_us = SystemClock.now().boot_us;
        let died = match Running::start(&spec, &end.phase) {
            Ok(mut child) => {
                pid.send_replace(child.process.id());
                if let (Some(id), 1..) = (child.process.id(), deaths) {
                    report(&format!("{} runs again (pid {id})", spec.label));
                }
                let status = tokio::select! {
                    status = child.process.wait() => Some(status),
                    () = end.met() => None,
                };
                let id = pid.send_replace(None);
                match status {
                    Some(status) => {
                        // Relay the child's last lines first, so that they appear before the report of its death.
                        child.drain().await;
                        if status.as_ref().is_ok_and(|status| status.code() == Some(EXIT_GIVEN_UP.into())) {
                            report(&format!(
                                "{} must not run on its data folder, and stays stopped. To replace its data, stop `up`, \
                                 move that folder away, and start `up` again",
                                spec.label
                            ));
                            return false;
                        }
                        format!(
                            "(pid {}) {}",
                            id.unwrap_or(0),
                            status.map_or_else(|e| reason(&e), describe_exit)
                        )
                    }
                    None => return child.stop(&spec.label, &mut end).await,
                }
            }
            Err(error) => format!("cannot be started: {}", reason(&error)),
        };
        deaths += 1;
        let lived = Duration::from_micros(SystemClock.now().boot_us.saturating_sub(started_us));
        if HEALTHY_AFTER <= lived {
            backoff = BACKOFF_MIN;
        }
        report(&format!("{} {died}; starting it again in {}", spec.label, readable(backoff)));
        tokio::select! {
            () = sleep(backoff) => {}
            () = end.met() => {}
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
    true
}

/// Waits until the channel's value satisfies `is_wanted`.
async fn reached<T>(value: &mut watch::Receiver<T>, is_wanted: impl FnMut(&T) -> bool) {
    if value.wait_for(is_wanted).await.is_err() {
        // The sender was dropped without asking for a stop, so keep the child running.
        std::future::pending::<()>().await;
    }
}

/// A started process.
struct Running {
    process: tokio::process::Child,
    /// The child's stdin. The child stops when this pipe closes for any reason
    /// ([`ringfort_toolkit::process::stop_with_parent`]).
    _stdin: Option<tokio::process::ChildStdin>,
    relays: [JoinHandle<()>; 2],
}

impl Running {
    fn start(spec: &ChildSpec, phase: &watch::Receiver<Phase>) -> std::io::Result<Self> {
        let mut process = Command::new(&spec.program)
            .arg0(&spec.arg0)
            .args(&spec.args)
            .env(ringfort_server::page::LOG_DIR_VARIABLE, spec.log_dir.clone().unwrap_or_default())
            // Use a separate process group, so that Ctrl-C in the terminal reaches only the supervisor.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let _stdin = process.stdin.take();
        let stderr = spec
            .log_dir
            .as_ref()
            .map_or(Relay::Stderr, |folder| Relay::to_file(folder, &spec.label, phase.clone()));
        let relays = [
            tokio::spawn(Relay::Stdout.run(process.stdout.take(), spec.label.clone())),
            tokio::spawn(stderr.run(process.stderr.take(), spec.label.clone())),
        ];
        Ok(Self { process, _stdin, relays })
    }

    /// Sends SIGTERM, then SIGKILL after [`STOP_TIMEOUT`] or when the phase reaches [`Phase::Kill`]. Returns whether the
    /// process stopped before that, and without an error.
    async fn stop(mut self, label: &str, end: &mut StopCondition) -> bool {
        // The process is not reaped until `wait` below returns, so its id cannot have been reused.
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(pid) = pid {
            let _ = kill_process(pid, Signal::TERM);
        }
        let status = tokio::select! {
            status = self.process.wait() => status.ok(),
            () = sleep(STOP_TIMEOUT) => {
                report(&format!("{label} did not stop within {}: killing it", readable(STOP_TIMEOUT)));
                None
            }
            () = end.is_kill() => None,
        };
        if status.is_none() {
            let _ = self.process.start_kill();
            let _ = self.process.wait().await;
        }
        self.drain().await;
        let failure = match status {
            // A process that has just started has no handler for the signal yet, and nothing to lose.
            Some(status) if status.success() || status.signal() == Some(Signal::TERM.as_raw()) => None,
            Some(status) => Some(describe_exit(status)),
            None => Some("was killed".to_owned()),
        };
        report(&format!("{label} {}", failure.as_deref().unwrap_or("stopped")));
        failure.is_none()
    }

    /// Waits until the last output of an exited process has been relayed.
    async fn drain(self) {
        for relay in self.relays {
            // A grandchild may keep the pipe open, so limit the wait.
            let _ = timeout(Duration::from_secs(1), relay).await;
        }
    }
}

fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("ended with exit code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn shell(script: &str) -> ChildSpec {
        ChildSpec {
            label: "test".to_owned(),
            program: "/bin/sh".into(),
            arg0: "sh".into(),
            log_dir: None,
            args: vec!["-c".into(), script.into()],
        }
    }

    fn run<F: Future>(test: F) -> F::Output {
        ringfort_testing::without_temp_folders(|| {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime")
                .block_on(async { timeout(Duration::from_secs(30), test).await.expect("within 30 s") })
        })
    }

    /// Waits until the child runs with a process id other than `old`, and returns that id.
    async fn next_pid(child: &mut Child, old: Option<u32>) -> u32 {
        let pid = child.pid.wait_for(|pid| pid.is_some() && *pid != old).await.expect("supervised");
        pid.expect("is_some was asked for")
    }

    fn signal(pid: u32, signal: Signal) {
        kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
    }

    fn is_there(pid: u32) -> bool {
        Path::new(&format!("/proc/{pid}")).exists()
    }

    #[test]
    fn a_killed_child_is_started_again() {
        run(async {
            let (phase, phases) = watch::channel(Phase::Run);
            let mut child = Child::start(shell("read x"), Phase::StopNodes, phases);
            let first = next_pid(&mut child, None).await;
            signal(first, Signal::KILL);
            let second = next_pid(&mut child, Some(first)).await;
            assert!(!is_there(first));
            assert!(is_there(second));
            phase.send_replace(Phase::StopNodes);
            child.ended().await;
            assert!(!is_there(second));
        });
    }

    #[test]
    fn a_node_that_must_stay_stopped_is_not_started_again() {
        run(async {
            let (_phase, phases) = watch::channel(Phase::Run);
            assert!(!Child::start(shell("exit 3"), Phase::StopNodes, phases).ended_cleanly().await);
        });
    }

    #[test]
    fn the_proxy_stops_before_the_nodes() {
        run(async {
            let (phase, phases) = watch::channel(Phase::Run);
            let mut proxy = Child::start(shell("read x"), Phase::StopProxy, phases.clone());
            let mut node = Child::start(shell("read x"), Phase::StopNodes, phases);
            let proxy_pid = next_pid(&mut proxy, None).await;
            let node_pid = next_pid(&mut node, None).await;
            phase.send_replace(Phase::StopProxy);
            proxy.ended().await;
            assert!(!is_there(proxy_pid));
            assert!(is_there(node_pid));
            phase.send_replace(Phase::StopNodes);
            node.ended().await;
            assert!(!is_there(node_pid));
        });
    }

    #[test]
    fn a_dismissed_child_stops_alone() {
        run(async {
            let (_phase, phases) = watch::channel(Phase::Run);
            let mut stays = Child::start(shell("read x"), Phase::StopNodes, phases.clone());
            let mut goes = Child::start(shell("read x"), Phase::StopNodes, phases);
            let (stays_pid, goes_pid) = (next_pid(&mut stays, None).await, next_pid(&mut goes, None).await);
            goes.dismiss();
            goes.ended().await;
            goes.ended().await;
            assert_eq!(goes.pid(), None);
            assert!(!is_there(goes_pid) && is_there(stays_pid));
        });
    }

    #[test]
    fn a_child_that_ignores_sigterm_is_killed_at_once_when_asked() {
        run(async {
            let (phase, phases) = watch::channel(Phase::Run);
            let mut child = Child::start(shell("trap '' TERM; read x; read y"), Phase::StopNodes, phases);
            let pid = next_pid(&mut child, None).await;
            phase.send_replace(Phase::StopNodes);
            phase.send_replace(Phase::Kill);
            child.ended().await;
            assert!(!is_there(pid));
        });
    }

    #[test]
    fn a_program_that_is_not_there_is_tried_again_until_stopped() {
        run(async {
            let (phase, phases) = watch::channel(Phase::Run);
            let spec = ChildSpec { program: "/no/such/program".into(), ..shell("") };
            let child = Child::start(spec, Phase::StopNodes, phases);
            tokio::task::yield_now().await;
            assert_eq!(child.pid(), None);
            phase.send_replace(Phase::StopNodes);
            child.ended().await;
        });
    }
}
