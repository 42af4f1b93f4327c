//! Keeps all servers of the source paused while its clients switch, which is the time of `--hold`, and looks for writes that
//! still reach them.
//!
//! The stream shows the writes of the followed primary. Each server's counters of commands show the rest: those of a promoted
//! replica, of a restarted server, and of a stream that cannot be continued.
//!
//! # Invariants
//! - A server counts as gone only if it refuses connections, has announced its shutdown, or follows this cluster.
//! - The import succeeds only if every primary that is not gone has answered after the end of the hold.
//! - A deletion passes as an expiry only if one primary has shown the same counters before and after it.

use std::time::Duration;

use ringfort_ordered::OrderedSet;

use super::{Info, PAUSE, POLL, SERVERS_MAX, StreamView, Writes};

/// How long a server must be down to count as gone. A supervisor restarts one sooner, without its pause.
const GONE: Duration = Duration::from_secs(2);
/// How long the last answers may take after the end of the hold.
const LAST_ANSWERS: Duration = Duration::from_secs(15);

/// The hold of one replica set. All times are uptimes, and a server's index is its place in the order of arrival.
#[derive(Default)]
pub struct SourcePause {
    /// The index of the set's primary among those of the source.
    primary: usize,
    phase: Phase,
    /// When the next round is due; `None` right after one.
    due: Option<Duration>,
    servers: Vec<Held>,
    /// The addresses of the other servers of the set, which have never answered.
    unreached: OrderedSet<String>,
    /// The outcome of the probe after the latest round.
    probed: Option<Option<String>>,
    is_paused: bool,
    can_fail_over: bool,
    /// The latest offset that the followed primary has shown.
    checked: u64,
    /// The replication id of `checked`, and the time of the question.
    checked_id: Option<String>,
    checked_at: Duration,
    /// The latest offset before which its clients may have written.
    written: u64,
    /// The replication id of `written`, until the stream has shown all up to that offset.
    unseen: Option<String>,
}

#[derive(Default, Clone, Copy)]
enum Phase {
    #[default]
    Holding,
    /// Each server that may take writes must answer once more.
    LastAnswers { ended_at: Duration },
    /// The stream must show what the answers have counted.
    LastWrites { until: Duration },
}

struct Held {
    address: String,
    info: Info,
    /// The time of the latest question that it has answered.
    answered_at: Duration,
    down_since: Option<Duration>,
    /// Whether it has followed this cluster. It may become a primary again by a feed's cut-over, so it is left alone for good.
    is_released: bool,
}

/// What the shell of a hold does next.
#[derive(Debug, PartialEq, Eq)]
pub enum PauseAction {
    /// Waits for a moment.
    Wait,
    /// Connects to the [new addresses](SourcePause::take_new_addresses), [renews](SourcePause::handle_renewals) all pauses, and releases
    /// those of the [unrelated servers](SourcePause::unrelated) that follow this cluster.
    Round,
    /// [Looks](SourcePause::handle_probe) among these addresses for one that does not refuse connections.
    Probe(Vec<String>),
}

/// The outcome of renewing a server's pause and asking it for INFO ALL.
pub struct Renewal {
    /// The time before both.
    pub asked_at: Duration,
    /// `None` if the server has not answered.
    pub info: Option<Info>,
    /// Whether it has not answered, and refuses connections or has announced its shutdown.
    pub is_down: bool,
}

impl SourcePause {
    /// Starts with the address and the latest INFO of each server, the primary first.
    pub fn new(
        now: Duration,
        primary: usize,
        servers: Vec<(String, Info)>,
        is_paused: bool,
        can_fail_over: bool,
    ) -> Self {
        let checked = servers[0].1.number("master_repl_offset").unwrap_or(0);
        let checked_id = servers[0].1.get("master_replid").map(str::to_owned);
        let servers = servers.into_iter().map(|(address, info)| Held::new(now, address, info)).collect();
        Self {
            primary,
            due: Some(now),
            servers,
            is_paused,
            can_fail_over,
            checked,
            checked_id,
            ..Self::default()
        }
    }

    /// Returns the next action, or `None` once all that the servers have executed is accounted for in `writes`. `end` is the
    /// end of `--hold`, which is unknown during the promotion.
    ///
    /// # Errors
    /// The source may have taken a write that cannot be counted.
    pub fn step(
        &mut self,
        now: Duration,
        end: Option<Duration>,
        stream: &StreamView,
        writes: &mut Writes,
    ) -> anyhow::Result<Option<PauseAction>> {
        match self.phase {
            Phase::Holding if end.is_some_and(|end| now >= end || self.are_gone(now)) => {
                self.phase = Phase::LastAnswers { ended_at: now };
                self.due = Some(now);
            }
            Phase::LastAnswers { ended_at } if self.due.is_none() => {
                let probed = self.probed.take();
                let silent = self.silent_since(ended_at, now).cloned();
                if silent.is_none() && probed.is_none() {
                    return Ok(Some(PauseAction::Probe(self.promotable().cloned().collect())));
                }
                let Some(address) = silent.or_else(|| probed.flatten()) else {
                    if self.checked_at < ended_at || self.are_gone(now) {
                        // No counters cover the end of the stream, so clients may have written all of it.
                        self.checked = stream.received;
                        self.written = self.written.max(stream.received);
                    }
                    self.phase = Phase::LastWrites { until: now + LAST_ANSWERS };
                    return self.step(now, end, stream, writes);
                };
                anyhow::ensure!(
                    now < ended_at + LAST_ANSWERS,
                    "the source {address} does not answer, so it may have taken writes after the cut-over"
                );
            }
            Phase::LastWrites { until }
                if !stream.needs_copy && stream.applied < self.checked && now < until =>
            {
                return Ok(Some(PauseAction::Wait));
            }
            Phase::LastWrites { .. } => {
                self.judge_stream(stream, writes);
                anyhow::ensure!(
                    self.unseen.is_none() && stream.applied >= self.written,
                    "the source {} has probably taken writes after the cut-over, and its stream has broken off",
                    stream.primary
                );
                return Ok(None);
            }
            Phase::Holding | Phase::LastAnswers { .. } => {}
        }
        self.due = Some(self.due.unwrap_or(now + POLL)).filter(|due| now < *due);
        Ok(Some(if self.due.is_some() { PauseAction::Wait } else { PauseAction::Round }))
    }

    /// The addresses of servers that may have joined or returned. `others` are those that the import remembers, and
    /// `may_follow_feed` says whether a replica's primary may be a feed of this cluster.
    pub fn take_new_addresses(
        &mut self,
        stream: &StreamView,
        others: Vec<String>,
        may_follow_feed: impl Fn(&Info) -> bool,
    ) -> Vec<String> {
        // A feed must not get the source's password. Until a replica's link is up, nothing shows what its primary is.
        let primary_of = |info: &Info| {
            let is_up = info.get("master_link_status") == Some("up");
            info.primary_address()
                .filter(|_| is_up && (stream.ids.is_related(info) || !may_follow_feed(info)))
        };
        let mut addresses = std::mem::take(&mut self.unreached);
        addresses.extend(
            self.infos().flatten().flat_map(|info| info.replicas().into_iter().chain(primary_of(info))),
        );
        addresses.extend(others.into_iter().chain([stream.primary.clone()]));
        addresses.retain(|address| self.servers.iter().all(|held| held.address != *address));
        addresses.into_iter().take(SERVERS_MAX.saturating_sub(self.servers.len())).collect()
    }

    /// Takes the INFO ALL of a new address, or `None` without an answer. Returns whether that server is held from now on.
    pub fn handle_new_server(
        &mut self,
        now: Duration,
        address: String,
        info: Option<Info>,
        stream: &StreamView,
    ) -> bool {
        let Some(mut info) = info else {
            self.unreached.insert(address);
            return false;
        };
        let is_known = self.servers.iter().any(|held| held.info.get("run_id") == info.get("run_id"));
        if is_known || !stream.ids.is_related(&info) {
            return false;
        }
        if info.is_primary() {
            // Nothing tells when its writes were executed, so all of them count, as after a restart.
            info.0.remove("run_id");
        }
        self.servers.push(Held::new(now, address, info));
        true
    }

    /// The latest INFO of each server; `None` for one that is released.
    pub fn infos(&self) -> impl Iterator<Item = Option<&Info>> {
        self.servers.iter().map(|held| (!held.is_released).then_some(&held.info))
    }

    /// Takes a renewal for each server that is not released, and compares its counters with the last ones.
    pub fn handle_renewals(&mut self, renewals: Vec<Renewal>, stream: &StreamView, writes: &mut Writes) {
        let ids = &stream.ids;
        for (held, renewal) in self.servers.iter_mut().filter(|held| !held.is_released).zip(renewals) {
            held.down_since = renewal.is_down.then(|| held.down_since.unwrap_or(renewal.asked_at));
            let Some(new) = renewal.info else { continue };
            held.answered_at = renewal.asked_at;
            let before = std::mem::replace(&mut held.info, new);
            let info = &held.info;
            let has_written = has_written(&before, info);
            // A replica that is not paused also counts the writes of its new primary. The stream has shown its earlier ones.
            let has_left = !self.is_paused && ids.is_followed(&before) && !ids.is_related(info);
            let was_writable = info.is_primary() || before.is_primary() && !has_left;
            if ids.is_followed(info) && !stream.needs_copy {
                self.checked = info.number("master_repl_offset").unwrap_or(self.checked);
                self.checked_at = renewal.asked_at;
                let former_id = std::mem::replace(&mut self.checked_id, ids.current().cloned());
                // Neither a successor's counters nor those that were reset show the writes since the previous check.
                if former_id != self.checked_id || before.write_calls() != info.write_calls() {
                    self.written = self.checked;
                }
                if has_written != Some(false) {
                    self.written = self.checked;
                    self.unseen = self.unseen.take().or_else(|| ids.current().cloned());
                }
            } else if was_writable && has_written != Some(false) {
                let what = if has_written.is_some() { "a write" } else { "commands that may be writes" };
                writes.report_late(&format!("{what} at {}", held.address));
            }
        }
        self.judge_stream(stream, writes);
    }

    /// The index and the INFO of each server that is not gone, and no longer has the source's data.
    pub(crate) fn unrelated(&self, now: Duration, stream: &StreamView) -> Vec<(usize, Info)> {
        let present = self.servers.iter().enumerate().filter(|(_, held)| !held.is_gone(now));
        present
            .filter(|(_, held)| !stream.ids.is_related(&held.info))
            .map(|(index, held)| (index, held.info.clone()))
            .collect()
    }

    /// Ends the hold of a server that follows this cluster.
    pub(crate) fn release(&mut self, index: usize) {
        self.servers[index].is_released = true;
    }

    /// Takes the first probed address that does not refuse connections.
    pub fn handle_probe(&mut self, address: Option<String>) {
        self.probed = Some(address);
    }

    /// Whether all servers are down for good, or released.
    pub(crate) fn are_gone(&self, now: Duration) -> bool {
        self.servers.iter().all(|held| held.is_gone(now))
    }

    /// The address of a server that may have taken writes, and has not answered since the time `since`.
    fn silent_since(&self, since: Duration, now: Duration) -> Option<&String> {
        let may_write = |held: &Held| {
            held.info.is_primary()
                || self.can_fail_over && (!self.is_paused || since > held.answered_at + PAUSE)
        };
        let is_silent = |held: &&Held| held.answered_at < since && !held.is_gone(now) && may_write(held);
        self.servers.iter().find(is_silent).map(|held| &held.address)
    }

    /// The addresses that have never answered, and may lead to a promoted replica.
    fn promotable(&self) -> impl Iterator<Item = &String> {
        self.unreached.iter().filter(|address| {
            self.is_paused
                && self.can_fail_over
                && !self.servers.iter().any(|held| held.info.replicas().contains(address))
        })
    }

    fn judge_stream(&mut self, stream: &StreamView, writes: &mut Writes) {
        if self.unseen.as_ref() == stream.ids.current() && stream.applied >= self.written {
            self.unseen = None;
        }
        // A successor may have other commands at the offsets that its predecessor has shown.
        let checked =
            if self.checked_id.as_ref() == stream.ids.current() { self.checked } else { self.written };
        writes.judge_deletions(self.primary, checked, self.written);
    }
}

impl Held {
    fn new(now: Duration, address: String, info: Info) -> Self {
        Self { address, info, answered_at: now, down_since: None, is_released: false }
    }

    fn is_gone(&self, now: Duration) -> bool {
        self.is_released || self.down_since.is_some_and(|since| now >= since + GONE)
    }
}

/// Whether a server has executed a write command between two answers. `None` if it does not show that.
fn has_written(before: &Info, now: &Info) -> Option<bool> {
    let calls = now.write_calls()?;
    // A restart and CONFIG RESETSTAT start the counters again.
    let is_same_process = before.get("run_id") == now.get("run_id");
    Some(calls != 0 && !(is_same_process && before.write_calls() == Some(calls)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_executed_writes_count_also_across_a_restart() {
        let before = Info::parse("run_id:a\ncmdstat_set:calls=5,failed_calls=0");
        for (now, expected) in [
            ("run_id:a\ncmdstat_set:calls=5\ncmdstat_get:calls=9\ncmdstat_blpop:calls=9", Some(false)),
            ("run_id:a\ncmdstat_set:calls=6,rejected_calls=3,failed_calls=1", Some(false)),
            ("run_id:a\ncmdstat_set:calls=6", Some(true)),
            ("run_id:a\ncmdstat_set:calls=5\ncmdstat_xgroup|create:calls=1", Some(true)),
            ("run_id:b\ncmdstat_set:calls=5", Some(true)),
            ("run_id:b\n# Commandstats", Some(false)),
            ("run_id:a", None),
        ] {
            assert_eq!(has_written(&before, &Info::parse(now)), expected, "{now}");
        }
    }
}
