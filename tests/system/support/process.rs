//! One child process, which never outlives its test.

use super::timers::Timers;
use super::tool::{STATE_HOME, state_home};
use super::wait::{contains, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

const IGNORE_LOST_TIME: &str = "RINGFORT_IGNORE_LOST_TIME";

/// A running `ringfort` whose output goes to a file. Dropping it kills the process. With `--parent-pipe` the process
/// also exits if the test itself dies, because that closes its standard input.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
    /// The timers of this node's cluster, which a signal resets.
    timers: Option<Timers>,
}

impl Process {
    /// Starts `ringfort` with these arguments, appending its output to `log`.
    pub(crate) fn start(args: &[&str], log: &Path) -> Self {
        Self::spawn(&mut super::tool::subcommand(args), log)
    }

    /// The path of `ringfort`. `RINGFORT_BIN` names another folder of binaries, such as that of the release build.
    pub(crate) fn binary() -> PathBuf {
        let folder = std::env::var_os("RINGFORT_BIN").map(PathBuf::from);
        folder.map_or_else(|| env!("CARGO_BIN_EXE_ringfort").into(), |f| f.join("ringfort"))
    }

    /// Starts the debug binary, which has failpoints, with `control` as their control file. Ignores `RINGFORT_BIN`.
    #[cfg(debug_assertions)]
    pub(crate) fn start_with_failpoints(args: &[&str], log: &Path, control: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringfort"));
        Self::spawn(command.args(args).env(ringfort_engine::failpoint::CONTROL, control), log)
    }

    /// Starts a node that follows `timers`. A release build ignores them.
    pub(super) fn start_with_timers(args: &[&str], log: &Path, timers: &Timers) -> Self {
        let mut command = Command::new(Self::binary());
        let mut process = Self::spawn(command.args(args).env("RINGFORT_FAILPOINTS", timers.path()), log);
        process.timers = Some(timers.clone());
        process
    }

    pub(super) fn start_counting_lost_time(args: &[&str], log: &Path) -> Self {
        Self::spawn(Command::new(Self::binary()).args(args).env(IGNORE_LOST_TIME, "0"), log)
    }

    /// Starts any command, appending its output to `log`.
    pub(crate) fn spawn(command: &mut Command, log: &Path) -> Self {
        let open = || File::options().create(true).append(true).open(log).expect("a log file");
        // The tests overload their machine and pause nodes, after which leaders would stay away for half a minute.
        if command.get_envs().all(|(name, _)| name != IGNORE_LOST_TIME) {
            command.env(IGNORE_LOST_TIME, "1");
        }
        if command.get_envs().all(|(name, _)| name != STATE_HOME) {
            command.env(STATE_HOME, state_home());
        }
        let child =
            command.stdin(Stdio::piped()).stdout(open()).stderr(open()).spawn().expect("the binary runs");
        Self { child, log: log.to_owned(), timers: None }
    }

    /// Returns the process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the resident memory of the process, in bytes.
    pub(crate) fn rss(&self) -> usize {
        self.memory("VmRSS:")
    }

    /// Like [`Process::rss`], without the pages of the program's file.
    pub(crate) fn anonymous_rss(&self) -> usize {
        self.memory("RssAnon:")
    }

    /// Returns the peak resident memory of the process, in bytes.
    pub(crate) fn peak_rss(&self) -> usize {
        self.memory("VmHWM:")
    }

    /// Reads the field `name` of `/proc/PID/status`, in bytes.
    fn memory(&self, name: &str) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.id())).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("its memory");
        let kib: usize = line.trim().trim_end_matches(" kB").parse().expect("a number");
        kib << 10
    }

    /// Describes each thread for a failure report: name, state, user and system time in ticks, and where it waits in
    /// the kernel.
    pub(crate) fn threads(&self) -> String {
        let tasks = format!("/proc/{}/task", self.id());
        let Ok(threads) = std::fs::read_dir(tasks) else { return String::new() };
        let describe = |thread: std::fs::DirEntry| {
            let read = |name: &str| std::fs::read_to_string(thread.path().join(name)).unwrap_or_default();
            let stat = read("stat");
            let field = |n: usize| stat.rsplit(") ").next().and_then(|s| s.split(' ').nth(n)).unwrap_or("");
            let (name, waits_in) = (read("comm"), read("wchan"));
            format!("{} {} {}+{} {waits_in}\n", name.trim(), field(0), field(11), field(12))
        };
        threads.flatten().map(describe).collect()
    }

    /// Returns the content of the log file, including the output of earlier processes that used the same file.
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the process's output contains `text`.
    #[track_caller]
    pub(crate) fn wait_until_it_says(&self, text: &str) {
        eventually(text, super::cluster::START, || contains(self.output(), text));
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub(crate) fn kill(&mut self) {
        self.timers.iter().for_each(Timers::use_real);
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Writes to the process's standard input.
    pub(crate) fn send(&mut self, text: &str) {
        self.child.stdin.as_mut().expect("a pipe").write_all(text.as_bytes()).expect("the process reads");
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        self.timers.iter().for_each(Timers::use_real);
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("the process is there");
    }

    /// Sends SIGTERM and waits for a clean exit.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        let status = self.exit_status(Duration::from_secs(20));
        assert!(status.success(), "a planned stop ended with {status}:\n{}", self.output());
    }

    /// Whether the process is still running.
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits at most `limit` for the process to exit.
    #[track_caller]
    pub(crate) fn exit_status(&mut self, limit: Duration) -> ExitStatus {
        eventually("the end of the process", limit, || {
            self.child.try_wait().expect("a child").ok_or_else(|| "it runs".to_owned())
        })
    }

    /// Waits until the process exits with an error, and checks that its output contains `text`.
    #[track_caller]
    pub(crate) fn fails_with(&mut self, text: &str) {
        let status = self.exit_status(super::cluster::START);
        assert!(!status.success() && self.output().contains(text), "{status}: {}", self.output());
    }

    /// Waits until the process exits by itself with code 1, and returns the lines of its output that start with
    /// `error:`.
    #[track_caller]
    pub(crate) fn refusal(mut self) -> Vec<String> {
        let status = self.exit_status(Duration::from_secs(20));
        assert_eq!(status.code(), Some(1), "{}", self.output());
        self.output().lines().filter(|line| line.starts_with("error:")).map(str::to_owned).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
