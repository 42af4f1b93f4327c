//! Sets wall clocks wrong by seconds or days, and checks the times and the leaders of the partitions.
//!
//! The clocks of all other seeds are wrong too, but by unrelated amounts, so that no time is the right one. That no expired key
//! returns is checked in every seed, by `check/ephemeral.rs`.

use super::{Event, World};
use crate::laws::{CheckResult, View, no_early_expiry, right_time, wrong_clock_leads_nothing};
use crate::node::Clocks;
use crate::options::{FaultMix, Options, SECOND, WRONG_CLOCKS_BIT};
use ringfort_engine::clock::Trust;
use ringfort_wire::GroupId;

const STEP_US: u64 = SECOND / 20;
const ERRORS_MS: [i64; 5] = [0, 3_000, -3_000, 86_400_000, -86_400_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// The clock of the first node jumps, beside the usual faults.
    One,
    /// It does so without other faults, so that the other nodes can always lead.
    OnlyOne,
    /// All clocks jump to the same wrong time, each at its own moment, beside the usual faults.
    All,
}

#[derive(Debug, Default)]
pub(super) struct WrongClocks {
    /// The error that the clocks take when they next jump.
    error_ms: i64,
    /// Since when the first node's clock has been wrong.
    wrong_since: Option<u64>,
    /// Whether the log time of a partition has been ahead.
    was_ahead: bool,
    /// Whether a node has had to trust its own clock.
    was_alone: bool,
}

fn scenario(seed: u64) -> Option<Scenario> {
    (seed & WRONG_CLOCKS_BIT != 0)
        .then(|| [Scenario::All, Scenario::One, Scenario::OnlyOne][seed as usize % 3])
}

pub(crate) fn is_in(seed: u64) -> bool {
    scenario(seed).is_some()
}

/// Makes all clocks right, but for what the scenario does to them.
pub(crate) fn adjust(options: Options) -> Options {
    let options = Options { skew_ms: 0, drift_ppm: 100, mix: FaultMix { jump: 0, ..options.mix }, ..options };
    match scenario(options.seed) {
        Some(Scenario::OnlyOne) => Options { replicas: options.replicas.max(3), ..options.without_faults() },
        _ => options,
    }
}

impl World {
    /// Runs from before the first start of a node until the faults are healed.
    pub(super) fn set_clocks_wrong(&mut self) -> Result<(), String> {
        let Some(scenario) = scenario(self.options.seed).filter(|_| !self.is_healed) else { return Ok(()) };
        self.after(STEP_US, Event::WrongClocks);
        self.check_clocks(scenario).map_err(|violation| violation.to_string())?;
        if self.now == 0 || self.rng.one_in(40) {
            self.wrong_clocks.error_ms = ERRORS_MS[self.rng.index(ERRORS_MS.len())];
        }
        let error_ms = self.wrong_clocks.error_ms;
        for node in 0..if scenario == Scenario::All { self.nodes.len() } else { 1 } {
            if self.nodes[node].clocks.wall_error_ms != error_ms && (self.now == 0 || self.rng.one_in(4)) {
                self.line(|| format!("n{}: the wall clock is wrong by {error_ms} ms", node + 1));
                self.nodes[node].clocks.wall_error_ms = error_ms;
            }
        }
        let is_wrong = self.nodes[0].clocks.wall_error_ms != 0;
        self.wrong_clocks.wrong_since = is_wrong.then(|| self.wrong_clocks.wrong_since.unwrap_or(self.now));
        self.report.wrong_clocks += u64::from(is_wrong);
        Ok(())
    }

    fn check_clocks(&mut self, scenario: Scenario) -> CheckResult {
        let right_ms = self.right_ms();
        // A paused node may have read its clock for the end of the pause.
        for node in self.nodes.iter().filter(|node| node.paused_until <= self.now) {
            for core in node.cores() {
                let trust = core.shared().clock.lock().map(|status| status.time.trust);
                self.wrong_clocks.was_alone |= trust == Some(Trust::Alone) && self.options.replicas == 1;
                for group in core.groups().filter(|group| group.id() != GroupId::META) {
                    let ahead = no_early_expiry(View::of(group).log_time_ms, right_ms);
                    self.wrong_clocks.was_ahead |= ahead.is_err();
                    if scenario != Scenario::All && !self.wrong_clocks.was_alone {
                        ahead?;
                    }
                    if scenario == Scenario::OnlyOne && group.raft().is_leader() {
                        right_time(group.time_ms(node.clocks.now(self.now)), right_ms)?;
                    }
                }
            }
        }
        let Some(since) = self.wrong_clocks.wrong_since.filter(|_| scenario == Scenario::OnlyOne) else {
            return Ok(());
        };
        let led = self.nodes[0].cores().flat_map(|core| core.groups()).filter(|it| it.raft().is_leader());
        wrong_clock_leads_nothing(self.now - since, led.count())
    }

    /// Checks at the end of a run that every partition has returned to the right time.
    pub(super) fn check_corrected_clocks(&mut self) -> Result<(), String> {
        if !is_in(self.options.seed) {
            return Ok(());
        }
        for node in &self.nodes {
            for group in node.cores().flat_map(|core| core.groups()).filter(|it| it.raft().is_leader()) {
                right_time(group.time_ms(node.clocks.now(self.now)), self.right_ms())
                    .map_err(|violation| format!("{}: {violation} in {}", node.id, group.id()))?;
            }
        }
        self.report.time_returns += u64::from(self.wrong_clocks.was_ahead);
        Ok(())
    }

    fn right_ms(&self) -> u64 {
        Clocks::new(0, 0).now(self.now).wall_ms
    }
}
