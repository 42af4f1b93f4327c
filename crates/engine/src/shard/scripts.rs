//! A replica's supervision of scripts: it replicates their budget through the log, answers BUSY while one runs too
//! long, and kills read-only ones on request.

use super::machine::parse;
use super::machine::script::{Budget, Running};
use super::raft::TICK_MS;
use super::{Context, Group, Machine, Ports, Submission};
use ringfort_cluster::node_report::LongScript;
use ringfort_resp::rounding::Rounding;
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules};
use ringfort_wire::distributed::UNKILLABLE_BUSY;
use ringfort_wire::entry::OpKind;
use ringfort_wire::functions::Functions;
use ringfort_wire::request::{CommandBody, Status};
use ringfort_wire::working::Overdue;
use ringfort_wire::{ClusterMap, settings};
use std::sync::atomic::Ordering::Relaxed;

/// The reply to a `ScriptKill` that has ended a script.
pub(super) const KILLED: &[u8] = b"*2\r\n:1\r\n:0\r\n";

/// The cluster's settings for scripts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScriptSettings {
    pub(super) budget: Budget,
    pub(super) busy_ms: u64,
}

impl ScriptSettings {
    pub(crate) fn of(map: &ClusterMap) -> Self {
        let number = |name| map.setting_integer(name).cast_unsigned();
        let budget = Budget { units: number(settings::SCRIPT_UNITS), bytes: map.script_bytes() };
        Self { budget, busy_ms: number(settings::BUSY_REPLY_THRESHOLD) }
    }
}

/// The status of a replica's scripts.
#[derive(Debug, Clone, Default)]
pub struct ScriptStatus {
    /// The number of stored scripts, and their size in bytes.
    pub kept: [u64; 2],
    /// The suspended script, if any.
    pub running: Option<LongScript>,
}

/// A replica's local state for supervising scripts. None of it is replicated.
#[derive(Debug, Default)]
pub(super) struct ScriptMonitor {
    /// `busy-reply-threshold`.
    busy_ms: u64,
    /// Whether a script had exceeded `busy_ms` at the last tick.
    is_overdue: bool,
    /// The budget is not proposed again before this batch is applied.
    budget_after_batch: u64,
}

impl ScriptMonitor {
    /// Advances the age of the suspended script, and checks it against `busy-reply-threshold`.
    pub(super) fn tick(&mut self, cx: &Context, ticks: u64) {
        let was_overdue = std::mem::take(&mut self.is_overdue);
        let Some(running) = cx.running_script() else {
            self.is_overdue = self.is_start_overdue(cx);
            return;
        };
        running.age_ms.fetch_add(ticks * TICK_MS, Relaxed);
        self.is_overdue = self.has_passed_threshold(cx, &running);
        if self.is_overdue && !was_overdue && cx.raft.is_leader() {
            ringfort_net::cluster_event!(WARN, Script, "a script has passed busy-reply-threshold: its partition answers BUSY", group = %cx.id, script = running.name);
        }
    }

    fn has_passed_threshold(&self, cx: &Context, running: &Running) -> bool {
        // The wait of the oldest entry counts too, so that a series of scripts can reach the threshold even if no
        // single one does.
        let waited_ms = running.age_ms.load(Relaxed).max(cx.long.waited_ms());
        (1..=waited_ms).contains(&self.busy_ms) && !running.is_killed.load(Relaxed)
    }

    /// Whether the next script has waited for `busy-reply-threshold`, because those of other partitions hold the memory.
    fn is_start_overdue(&self, cx: &Context) -> bool {
        cx.long.waits_to_start_script() && (1..=cx.long.waited_ms()).contains(&self.busy_ms)
    }

    /// What kind of script has passed `busy-reply-threshold`, if one has.
    #[inline]
    pub(super) fn overdue(&self, cx: &Context) -> Option<Overdue> {
        if !self.is_overdue {
            return None;
        }
        let Some(running) = cx.running_script() else {
            return self.is_start_overdue(cx).then_some(Overdue::Script);
        };
        let kind = if running.is_function { Overdue::Function } else { Overdue::Script };
        self.has_passed_threshold(cx, &running).then_some(kind)
    }

    /// The BUSY error for commands, if a script has run for too long.
    #[inline]
    pub(super) fn busy_error(&self, cx: &Context) -> Option<&'static [u8]> {
        self.overdue(cx).map(|kind| if is_script_killable(cx) { kind.error() } else { UNKILLABLE_BUSY })
    }
}

impl Group {
    /// Adopts the settings, and proposes the budget if it differs from the one in force. Level-triggered: call it
    /// periodically.
    pub(crate) fn follow_script_settings(&mut self, settings: ScriptSettings) {
        let ScriptSettings { budget, busy_ms } = settings;
        self.scripts.busy_ms = busy_ms;
        let Machine::Partition(machine) = &mut self.cx.machine else { return };
        machine.set_cluster_rules(Rules::at(self.cx.replicas.level));
        let logged = machine.script_budget();
        let may_propose =
            self.cx.raft.is_leader() && self.cx.writes.is_batch_done(self.scripts.budget_after_batch);
        if may_propose && logged != budget && self.cx.raft.is_own_term_applied() {
            let (mut body, args) = (Vec::new(), [budget.units, budget.bytes].map(u64::to_le_bytes));
            CommandBody::encode(&mut body, Command::ScriptBudget as u16, Protocol::Resp2, args.iter());
            self.cx.push_own(OpKind::Command, &body);
            self.scripts.budget_after_batch = self.cx.writes.queue.last_batch();
        }
    }

    /// Whether the budget of `settings` is in force, and no entry of this leader is about to replace it.
    pub(crate) fn has_applied_script_settings(&self, settings: ScriptSettings) -> bool {
        let Machine::Partition(machine) = &self.cx.machine else { return true };
        machine.script_budget() == settings.budget
            && self.cx.writes.is_batch_done(self.scripts.budget_after_batch)
    }

    /// Whether the entries that this replica proposes are of a level whose powers need another C library.
    #[inline]
    pub(crate) fn lacks_c_library(&self) -> bool {
        Rounding::of(Rules::at(self.cx.replicas.level)).is_unavailable()
    }

    /// Whether an encoded write shows that it may need the C library at level 10.
    pub(crate) fn may_need_c_library(&self, command: &[u8], newest: Option<&Functions>) -> bool {
        self.cx.partition().is_some_and(|machine| machine.may_need_c_library(command, newest))
    }

    pub(crate) fn script_status(&self) -> Option<ScriptStatus> {
        let machine = self.cx.partition()?;
        let running = self.cx.running_script().map(|running| LongScript {
            name: running.name.clone(),
            ms: running.age_ms.load(Relaxed),
            is_killable: !running.is_logged,
        });
        Some(ScriptStatus { kept: machine.scripts_kept(), running })
    }

    /// The setting `script-bytes`, as this replica has applied it.
    pub(crate) fn script_bytes_max(&self) -> usize {
        let bytes = self.cx.partition().map_or(0, |machine| machine.script_budget().bytes);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Sets whether the worker has memory for another run. If not, applying pauses before the next script or EXEC.
    #[inline]
    pub(crate) fn admit_scripts(&mut self, is_admitted: bool) {
        self.cx.long.turns.may_start_script = is_admitted;
    }

    /// Whether a script was past `busy-reply-threshold` at the last tick.
    #[inline]
    pub fn has_overdue_script(&self) -> bool {
        self.scripts.is_overdue
    }

    #[inline]
    pub(crate) fn overdue_script(&self) -> Option<Overdue> {
        self.scripts.overdue(&self.cx)
    }

    pub(crate) fn is_script_killable(&self) -> bool {
        is_script_killable(&self.cx)
    }

    /// Answers `ScriptKill` and `FunctionStats` at once, without waiting behind the script. Returns whether the read
    /// was one of them.
    #[inline]
    pub(super) fn answer_script_control(&mut self, read: &Submission<'_>, ports: &mut impl Ports) -> bool {
        let is = |command: Command| read.body.starts_with(&(command as u16).to_le_bytes());
        if is(Command::ScriptKill) {
            self.kill_scripts(read, ports);
        } else if is(Command::FunctionStats) {
            ports.reply(
                read.origin,
                Status::Done(running_function(&self.cx, read.body).as_deref().unwrap_or(b"$-1\r\n")),
            );
        } else {
            return false;
        }
        true
    }

    #[cold]
    fn kill_scripts(&mut self, read: &Submission<'_>, ports: &mut impl Ports) {
        let is_function = parse(read.body).is_some_and(|(.., args)| args[..] == [b"function"]);
        let kind = if is_function { Overdue::Function } else { Overdue::Script };
        self.transactions.kill_in_proxies(
            &self.cx,
            read.origin,
            kind,
            kill_script(&self.cx, is_function),
            ports,
        );
    }
}

/// Whether SCRIPT KILL or FUNCTION KILL would end the suspended script.
#[cold]
pub(super) fn is_script_killable(cx: &Context) -> bool {
    cx.running_script().is_some_and(|running| !running.is_logged)
}

#[cold]
fn running_function(cx: &Context, command: &[u8]) -> Option<Vec<u8>> {
    let running = cx.running_script().filter(|running| running.is_function)?;
    let (mut told, mut reply) = (Vec::new(), Vec::new());
    let out = &mut ReplyWriter::new(&mut told, parse(command)?.0.protocol);
    out.map(3);
    ["name", &running.name, "command"].iter().for_each(|word| out.bulk(word.as_bytes()));
    out.array(running.command.len());
    running.command.iter().for_each(|word| out.bulk(word));
    out.bulk(b"duration_ms");
    out.integer(running.age_ms.load(Relaxed).cast_signed());
    ReplyWriter::new(&mut reply, Protocol::Resp2).bulk(&told);
    Some(reply)
}

fn kill_script(cx: &Context, is_function: bool) -> &'static [u8] {
    match cx.running_script().filter(|running| running.is_function == is_function) {
        None => b"*2\r\n:0\r\n:0\r\n",
        Some(running) if running.is_logged => b"*2\r\n:0\r\n:1\r\n",
        Some(running) => {
            running.is_killed.store(true, Relaxed);
            KILLED
        }
    }
}
