//! The nemesis (Jepsen's term): injects faults into a local `ringfort up` cluster while a check runs.
//!
//! It finds the nodes through the target, and their process IDs through INFO. Before each fault it waits until the
//! cluster is healthy again: every node is up, every group has a leader, and every replica is in sync. So at most one
//! process is faulty at a time, except with the kinds that end in `-all`.
//!
//! No fault outlives this process for long. Network cuts and disk faults expire by themselves, and each paused process
//! has a helper process that resumes it one second after the planned end.

mod cluster;
mod schedule;

use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ringfort_ordered::{OrderedMap, OrderedSet, sort};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use cluster::{Cluster, call, process_id};
use schedule::{Action, Endpoint, Fault, Schedule};

pub use schedule::Kind;

/// A starved process is stopped for this long at a time, well below an election timeout.
const STARVED_PAUSE: Duration = Duration::from_millis(80);
/// How long a starved process runs between two pauses.
const STARVED_RUN: Duration = Duration::from_millis(20);
/// Packets are lost by cuts of so many milliseconds, which TCP repairs before a link times out.
const LOSS_CUT_MS: &str = "8";
/// Time between those cuts. It does not divide TCP's timeout of 200 ms, or a resent packet would be lost again.
const LOSS_INTERVAL: Duration = Duration::from_millis(75);
/// How long the cluster may take to become healthy after a fault.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// How long a healthy cluster may keep what transactions have left behind. A decision is dropped after ten seconds.
const LEFTOVERS_MAX: Duration = Duration::from_secs(15);
/// Time between two health checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A fault expires this long after its planned end, in case the nemesis is no longer there to heal it.
const GRACE: Duration = Duration::from_secs(1);

/// Which faults to inject, and how often.
#[derive(Debug, Clone)]
pub struct Options {
    /// The kinds of faults, from which each fault is chosen at random.
    pub kinds: Vec<Kind>,
    /// Time between faults. The next one is delayed while the cluster is not healthy.
    pub every: Duration,
}

/// A fault that was injected.
#[derive(Debug, Clone, Serialize)]
pub struct Done {
    /// The kind of fault.
    pub kind: Kind,
    /// A description of the fault.
    pub text: String,
    /// When the fault started, in seconds from the start of the check.
    pub at_s: f64,
    /// The longest outage attributed to the fault, in milliseconds: one during which it started, or one that started
    /// between it and the next fault.
    pub outage_ms: f64,
}

/// Outage statistics for one kind of fault.
#[derive(Debug, Clone, Serialize)]
pub struct Row {
    /// The kind of fault.
    pub kind: Kind,
    /// Number of faults of this kind.
    pub count: usize,
    /// Median of the outages, in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile of the outages, in milliseconds.
    pub p99_ms: f64,
    /// The longest outage, in milliseconds.
    pub longest_ms: f64,
}

/// The faults that a nemesis injected, and the problems that it found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// The faults, in order.
    pub faults: Vec<Done>,
    /// Outage statistics for each kind of fault, without the faults of the proxy.
    pub kinds: Vec<Row>,
    /// Problems found: a cluster that did not recover, replicas that differ, slots that stay held, or a fault that
    /// could not be injected.
    pub problems: Vec<String>,
}

impl Report {
    /// Attributes each outage to a fault, and computes the statistics by kind. An outage is given by its start and end,
    /// in nanoseconds from the start of the check.
    pub(crate) fn attribute(&mut self, outages: &[(u64, u64)]) {
        let starts: Vec<u64> = self.faults.iter().map(|fault| (fault.at_s * 1e9) as u64).collect();
        for &(from, to) in outages {
            // Blame the first fault that started during the outage, or else the last one before it.
            let next = starts.partition_point(|start| *start < from);
            let within = starts.get(next).is_some_and(|start| *start <= to);
            let fault = if within {
                self.faults.get_mut(next)
            } else {
                next.checked_sub(1).and_then(|n| self.faults.get_mut(n))
            };
            if let Some(fault) = fault {
                fault.outage_ms = fault.outage_ms.max((to - from) as f64 / 1e6);
            }
        }
        self.kinds = self.rows(|kind| (!kind.is_of_proxy()).then_some(kind.family()));
    }

    /// Outage statistics for each kind of fault of the proxy.
    pub(crate) fn proxy_rows(&self) -> Vec<Row> {
        self.rows(|kind| kind.is_of_proxy().then_some(kind))
    }

    /// The statistics of the faults for which `row_of` names a row.
    fn rows(&self, row_of: impl Fn(Kind) -> Option<Kind>) -> Vec<Row> {
        let mut by_kind: OrderedMap<Kind, Vec<f64>> = OrderedMap::new();
        for fault in &self.faults {
            if let Some(kind) = row_of(fault.kind) {
                by_kind.entry(kind).or_default().push(fault.outage_ms);
            }
        }
        let rows = by_kind.into_iter().map(|(kind, mut outages)| {
            sort::by(&mut outages, f64::total_cmp);
            // Percentiles use the nearest-rank method.
            let at = |part: f64| {
                outages[((part * outages.len() as f64).ceil() as usize).clamp(1, outages.len()) - 1]
            };
            Row { kind, count: outages.len(), p50_ms: at(0.5), p99_ms: at(0.99), longest_ms: at(1.0) }
        });
        rows.collect()
    }
}

/// A running nemesis.
#[derive(Debug)]
pub(crate) struct Nemesis {
    stop: oneshot::Sender<()>,
    report: oneshot::Receiver<Report>,
}

impl Nemesis {
    /// Discovers the cluster behind `target` and starts injecting faults. Times are reported relative to `start`.
    ///
    /// # Errors
    /// The cluster is not on this machine, or its processes do not accept faults. The text says what to do.
    pub(crate) async fn start(
        target: &str,
        options: &Options,
        has_transactions: bool,
        seed: u64,
        start: Instant,
        is_verbose: bool,
    ) -> anyhow::Result<Self> {
        let cluster = Cluster::find(target)
            .await
            .with_context(|| format!("cannot inject faults into the cluster at {target}"))?;
        if cluster.proxy.is_none() && options.kinds.iter().any(|kind| kind.is_of_proxy()) {
            anyhow::bail!("{target} is a node: kill-proxy and pause-proxy need a proxy as the first target");
        }
        // Fail now, rather than at the first fault, if a process was started without `--faults`.
        if options.kinds.iter().any(|kind| kind.needs_faults()) {
            for (_, address) in cluster.endpoints() {
                let result = call(address, &["RINGFORT", "FAULT"]).await;
                result.map_err(|error| {
                    anyhow::anyhow!(
                        "{address}: {error} (faults of links and disks need 'ringfort up --faults')"
                    )
                })?;
            }
        }
        let names = cluster.nodes.iter().map(|node| node.id.clone()).collect();
        let schedule = Schedule::new(seed, &options.kinds, names, cluster.proxy.is_some(), options.every);
        let (stop, stopped) = oneshot::channel();
        let (report_out, report) = oneshot::channel();
        let run = NemesisRun {
            cluster,
            schedule,
            every: options.every,
            has_transactions,
            start,
            is_verbose,
            report: Report::default(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("nemesis".to_owned()).spawn(move || {
            // Sending fails only if the check has already ended.
            let _ = report_out.send(runtime.block_on(run.run(stopped)));
        });
        thread?;
        Ok(Self { stop, report })
    }

    /// Stops injecting faults, heals the current one, waits until the cluster is healthy, and compares the replicas.
    pub(crate) async fn stop(self) -> Report {
        // Sending fails only if the nemesis has already ended.
        let _ = self.stop.send(());
        let lost =
            || Report { problems: vec!["the nemesis stopped unexpectedly".to_owned()], ..Report::default() };
        self.report.await.unwrap_or_else(|_| lost())
    }
}

struct NemesisRun {
    cluster: Cluster,
    schedule: Schedule,
    every: Duration,
    has_transactions: bool,
    start: Instant,
    is_verbose: bool,
    report: Report,
}

impl NemesisRun {
    async fn run(mut self, mut stopped: oneshot::Receiver<()>) -> Report {
        let mut due = tokio::time::Instant::from_std(self.start) + self.every;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(due) => {}
                _ = &mut stopped => break,
            }
            due = tokio::time::Instant::now().max(due) + self.every;
            // Wait for recovery first: a fault on top of the previous one could take out a majority.
            let healthy = self.wait_until_healthy();
            tokio::select! {
                result = healthy => if let Err(why) = result {
                    self.report_problem(format!("the cluster is not healthy after {} s: {why:#}", RECOVERY_MAX.as_secs()));
                    continue;
                },
                _ = &mut stopped => break,
            }
            let fault = self.schedule.next();
            let at_s = self.start.elapsed().as_secs_f64();
            self.log(&fault.text);
            self.report.faults.push(Done {
                kind: fault.kind,
                text: fault.text.clone(),
                at_s,
                outage_ms: 0.0,
            });
            let is_over = self.inject(&fault, &mut stopped).await.unwrap_or_else(|error| {
                self.report_problem(format!("{}: {error}", fault.text));
                false
            });
            if is_over {
                break;
            }
        }
        self.conclude().await;
        self.report
    }

    /// Injects a fault, and heals it when its time is up. Returns whether the check ended in the meantime.
    async fn inject(&mut self, fault: &Fault, stopped: &mut oneshot::Receiver<()>) -> io::Result<bool> {
        let limit = millis(fault.length + GRACE);
        match &fault.action {
            Action::Kill(endpoints) => {
                for pid in self.processes(endpoints).await? {
                    kill_process(pid, Signal::KILL)?;
                }
            }
            Action::Stop(node) => kill_process(self.process(*node).await?, Signal::TERM)?,
            Action::Transfer(moves) => {
                for &(number, replica) in moves {
                    self.cluster.transfer(number, replica).await?;
                }
            }
            Action::Pause(endpoints) => {
                let pids = self.processes(endpoints).await?;
                let _paused: Vec<Paused> =
                    pids.into_iter().map(|pid| Paused::new(pid, fault.length)).collect::<io::Result<_>>()?;
                return Ok(timeout(fault.length, stopped).await.is_ok());
            }
            Action::Cut(cuts) => {
                for &(at, from) in cuts {
                    self.cluster.cut(at, from, &limit).await?;
                }
                return self.heal_after(fault.length, stopped).await;
            }
            Action::DiskFull(nodes) => {
                for &node in nodes {
                    self.cluster.fault(node, &["DISK-FULL", &limit]).await?;
                }
                return self.heal_after(fault.length, stopped).await;
            }
            Action::DiskSlow(node, longer) => {
                self.cluster.fault(*node, &["DISK-SLOW", &millis(*longer), &limit]).await?;
                return self.heal_after(fault.length, stopped).await;
            }
            Action::Starve(node) => {
                let pid = self.process(*node).await?;
                let _paused = Paused::new(pid, fault.length)?;
                return repeat(fault.length, stopped, async || starve(pid).await).await;
            }
            Action::LosePackets(node) => {
                return repeat(fault.length, stopped, async || self.lose_packets(*node).await).await;
            }
        }
        Ok(false)
    }

    /// Cuts each link of a node for a moment, and waits until that is due again.
    async fn lose_packets(&self, node: Endpoint) -> io::Result<()> {
        for (other, _) in self.cluster.endpoints().filter(|(other, _)| *other != node) {
            self.cluster.cut(node, other, LOSS_CUT_MS).await?;
            self.cluster.cut(other, node, LOSS_CUT_MS).await?;
        }
        sleep(LOSS_INTERVAL).await;
        Ok(())
    }

    /// Heals all faults of links and disks after `length`, or when the check ends. Returns whether it has ended.
    async fn heal_after(&self, length: Duration, stopped: &mut oneshot::Receiver<()>) -> io::Result<bool> {
        let is_over = timeout(length, stopped).await.is_ok();
        for (endpoint, _) in self.cluster.endpoints() {
            self.cluster.fault(endpoint, &["HEAL"]).await?;
        }
        Ok(is_over)
    }

    async fn processes(&self, endpoints: &[Endpoint]) -> io::Result<Vec<Pid>> {
        let mut pids = Vec::new();
        for &endpoint in endpoints {
            pids.push(self.process(endpoint).await?);
        }
        Ok(pids)
    }

    async fn process(&self, endpoint: Endpoint) -> io::Result<Pid> {
        let address = self.cluster.address(endpoint).ok_or_else(|| io::Error::other("no such process"))?;
        let id = process_id(address).await?;
        Pid::from_raw(id).ok_or_else(|| io::Error::other(format!("{address} reported an invalid process ID")))
    }

    /// Waits until the cluster is healthy. On timeout, returns the reason that the last health check gave.
    async fn wait_until_healthy(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + RECOVERY_MAX;
        let mut seen = OrderedSet::new();
        loop {
            match self.cluster.check_health(&mut seen).await {
                Err(why) if deadline <= Instant::now() => return Err(why),
                Err(_) => sleep(POLL_INTERVAL).await,
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Waits until no transaction has anything left on a node. On timeout, returns what the last check found.
    async fn wait_until_nothing_held(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + LEFTOVERS_MAX;
        loop {
            match self.cluster.check_nothing_held().await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                result => return result,
            }
        }
    }

    async fn conclude(&mut self) {
        if let Err(why) = self.wait_until_healthy().await {
            self.report_problem(format!(
                "the cluster is not healthy {} s after the last fault: {why:#}",
                RECOVERY_MAX.as_secs()
            ));
        }
        if self.has_transactions
            && let Err(why) = self.wait_until_nothing_held().await
        {
            self.report_problem(format!(
                "transactions are not finished {} s after the cluster healed: {why:#}",
                LEFTOVERS_MAX.as_secs()
            ));
        }
        let deadline = Instant::now() + RECOVERY_MAX;
        loop {
            // A node returns the digests that the previous request started computing, so ask twice.
            let _ = self.cluster.compare_digests().await;
            sleep(3 * POLL_INTERVAL).await;
            match self.cluster.compare_digests().await {
                Ok(differ) => {
                    differ
                        .into_iter()
                        .for_each(|text| self.report_problem(format!("replicas differ: {text}")));
                    return;
                }
                Err(why) if deadline <= Instant::now() => {
                    self.report_problem(format!("replicas cannot be compared: {why:#}"));
                    return;
                }
                Err(_) => {}
            }
        }
    }

    fn report_problem(&mut self, text: String) {
        self.log(&text);
        self.report.problems.push(text);
    }

    fn log(&self, text: &str) {
        if self.is_verbose {
            let text = ringfort_client::terminal::escape(text);
            // Keep running even if standard error is closed.
            let _ = writeln!(io::stderr(), "{:6.1} s  nemesis: {text}", self.start.elapsed().as_secs_f64());
        }
    }
}

/// Repeats `step` for `length`. Returns whether the check ended in the meantime.
async fn repeat(
    length: Duration,
    stopped: &mut oneshot::Receiver<()>,
    step: impl AsyncFn() -> io::Result<()>,
) -> io::Result<bool> {
    let mut end = core::pin::pin!(timeout(length, stopped));
    loop {
        tokio::select! {
            // The end comes first: after it, the helper of a paused process may no longer be there to resume it.
            biased;
            result = &mut end => return Ok(result.is_ok()),
            result = step() => result?,
        }
    }
}

/// Stops a process for a moment, and lets it run for a shorter one.
async fn starve(pid: Pid) -> io::Result<()> {
    kill_process(pid, Signal::STOP)?;
    sleep(STARVED_PAUSE).await;
    kill_process(pid, Signal::CONT)?;
    sleep(STARVED_RUN).await;
    Ok(())
}

fn millis(time: Duration) -> String {
    time.as_millis().to_string()
}

/// Keeps a process stopped with SIGSTOP until it is dropped. If this process dies first, a helper resumes the other one
/// a second later than planned.
#[derive(Debug)]
struct Paused {
    pid: Pid,
    helper: Child,
}

impl Paused {
    fn new(pid: Pid, length: Duration) -> io::Result<Self> {
        // Start the helper before sending SIGSTOP, so that the process is never stopped without it.
        let script =
            format!("sleep {:.1}; kill -CONT {}", (length + GRACE).as_secs_f64(), pid.as_raw_nonzero());
        let helper = Command::new("sh")
            .args(["-c", &script])
            // Use a separate process group, so that Ctrl-C in the terminal does not kill the helper.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let paused = Self { pid, helper };
        kill_process(pid, Signal::STOP)?;
        Ok(paused)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        // An error means that the process is gone, so there is nothing to resume.
        let _ = kill_process(self.pid, Signal::CONT);
        let _ = self.helper.kill();
        let _ = self.helper.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(kind: Kind, at_s: f64) -> Done {
        Done { kind, text: String::new(), at_s, outage_ms: 0.0 }
    }

    #[test]
    fn an_outage_belongs_to_the_fault_within_it_or_before_it() {
        let faults = vec![fault(Kind::Kill, 1.0), fault(Kind::Pause, 5.0), fault(Kind::Kill, 9.0)];
        let mut report = Report { faults, ..Report::default() };
        let ms = |n: u64| n * 1_000_000;
        report.attribute(&[
            (ms(100), ms(400)),   // before the first fault
            (ms(990), ms(1690)),  // contains the first fault
            (ms(1500), ms(1600)), // after the first fault, and shorter
            (ms(5100), ms(5500)),
            (ms(9000), ms(9900)),
        ]);
        let outages: Vec<f64> = report.faults.iter().map(|fault| fault.outage_ms).collect();
        assert_eq!(outages, [700.0, 400.0, 900.0]);
        let rows: Vec<_> =
            report.kinds.iter().map(|row| (row.kind, row.count, row.p50_ms, row.p99_ms)).collect();
        assert_eq!(rows, [(Kind::Kill, 2, 700.0, 900.0), (Kind::Pause, 1, 400.0, 400.0)]);
    }

    #[test]
    fn faults_of_the_proxy_have_their_own_statistics() {
        let of_proxy = fault(Kind::KillProxy, 2.0);
        let mut report = Report { faults: vec![fault(Kind::Kill, 1.0), of_proxy], ..Report::default() };
        report.attribute(&[(1_000_000_000, 1_100_000_000), (2_000_000_000, 2_300_000_000)]);
        let longest = |rows: &[Row]| rows.iter().map(|row| (row.count, row.longest_ms)).collect::<Vec<_>>();
        assert_eq!([longest(&report.kinds), longest(&report.proxy_rows())], [[(1, 100.0)], [(1, 300.0)]]);
    }

    #[test]
    fn a_paused_process_resumes_if_the_nemesis_dies() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        let pid = Pid::from_child(&child);
        let state = || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).expect("it is there");
            stat.rsplit(") ").next().and_then(|rest| rest.chars().next())
        };
        let until = |wanted: fn(Option<char>) -> bool| {
            let deadline = Instant::now() + Duration::from_secs(30);
            while !wanted(state()) {
                assert!(Instant::now() < deadline, "it is {:?}", state());
                std::thread::yield_now();
            }
        };
        let paused = Paused::new(pid, Duration::ZERO).expect("it can be paused");
        until(|state| state == Some('T'));
        std::mem::forget(paused); // as if this process had died
        until(|state| state != Some('T'));
        let paused = Paused::new(pid, Duration::from_secs(60)).expect("it can be paused");
        until(|state| state == Some('T'));
        drop(paused);
        until(|state| state != Some('T'));
        child.kill().expect("it runs");
        child.wait().expect("it ended");
    }
}
