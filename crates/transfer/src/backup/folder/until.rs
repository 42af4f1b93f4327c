//! `--until` chooses for each partition a log that reaches back far enough, and the place at which it ends.
//!
//! If a logged flush carries exactly the given time, each partition that got it ends just before it, and no clock is
//! compared with another. All other partitions end by their log time.

use ringfort_cluster::meta::partitions_named;
use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_engine::log::Standing;
use ringfort_engine::shard::backup::{LogPlace, LoggedFlush, ReplayError, StoredPartitions, StoredReplica};
use ringfort_ordered::{OrderedSet, sort};
use ringfort_ring::PartitionId;
use ringfort_session::Event;
use ringfort_toolkit::terminal::output::grouped;
use ringfort_toolkit::terminal::time;
use ringfort_wire::{ClusterMap, FlushReach, GroupId};
use serde_json::json;

use super::{CLOCK_SKEW_MS, Content, FolderArgs, Reader, events};

/// Most times of flushes that a message lists.
const LISTED_MAX: usize = 8;
/// Most time between the flushes that one client sends to two cluster ports, including the difference of the clocks.
const PORTS_APART_MS_MAX: u64 = 120_000;

/// One partition in one set of files.
struct Source<'r, 'a> {
    reader: &'r Reader<'a>,
    partition: PartitionId,
    replica: StoredReplica<'a>,
    flushes: Vec<LoggedFlush>,
    /// Whether anything in the data folder shows that its node ran at the wanted time or later.
    has_run: bool,
}

/// The search for one time in the files of all folders.
struct Search<'r, 'a> {
    sources: Vec<Source<'r, 'a>>,
    until_ms: u64,
    /// The flush that was sent at `until_ms`, and the position of a source that has it.
    named: Option<(usize, LoggedFlush)>,
    /// The given time, if it is that of a flush which no log has. `until_ms` is then that of the flush on another port.
    unlogged_ms: Option<u64>,
    /// The time of the last event in any folder.
    last_event_ms: u64,
}

/// Reads the state at `until_ms` from the files of `readers`, of which there is at least one.
pub(super) fn read<'a>(
    readers: &[Reader<'a>],
    until_ms: u64,
    args: &FolderArgs,
) -> anyhow::Result<Content<'a>> {
    let events: Vec<_> = args.data_dir.iter().map(|folder| events::read(folder)).collect();
    let mut search = Search::new(readers, until_ms, &events.concat());
    search.mark_running(readers, &events);
    let (is_flush, until) = (search.named.is_some(), time::format(until_ms));
    anyhow::ensure!(is_flush || until_ms <= SystemClock.now().wall_ms, "{until} is in the future");
    let main = search.main_reader().unwrap_or(&readers[0]);
    let main = &mut Reader::new(main.folder, main.logs, main.progress);
    let (partitions, note, nodes) = rewind(&search, main);
    if !is_flush && main.folder.kept.is_none() {
        main.check_log_ends()?;
    }
    let cut = partitions.cut(CLOCK_SKEW_MS + search.skew_ms());
    anyhow::ensure!(
        !cut.indexes.is_empty(),
        "{}\nanother node's folder may reach further back",
        main.losses.join("\n")
    );
    main.judge_losses(&cut, args)?;
    // A mistyped time, or that of a flush whose files are gone, must not succeed with an empty file.
    if !is_flush && partitions.keys() == 0 {
        let flushes = search.describe_flushes();
        let began_ms = search.sources.iter().filter_map(|source| source.replica.began_ms()).min();
        if let Some(began) = began_ms.filter(|ms| until_ms < *ms).map(time::format) {
            anyhow::bail!(
                "the logs do not have {until}; the earliest time that they have is {began}{flushes}"
            );
        }
        let mut logged = search.sources.iter().flat_map(|source| &source.flushes);
        anyhow::ensure!(
            args.accept_loss || logged.any(|flush| flush.time.sent_ms < until_ms),
            "the logs have no keys at {until}, and no flush of that time; --accept-loss writes the file anyway{flushes}"
        );
    }
    if !is_flush && partitions.end_ms() < until_ms {
        let end = time::format(partitions.end_ms());
        main.progress.warn(&format!(
            "the logs end at {end}: if the node was not running at {until}, use another node's folder"
        ));
    }
    main.progress.say("until", &note, json!({ "until_ms": until_ms, "is_flush": is_flush }));
    let left_out = partitions.writes_left_out(&cut)?;
    if left_out != 0 {
        let why = "they follow a transaction that ended later, or that another partition lacks";
        main.progress.warn(&format!("last writes before that time left out: {}: {why}", grouped(left_out)));
    }
    main.summarise(&cut, left_out, !is_flush, &nodes);
    let map = readers.iter().find_map(|reader| map_at(reader, search.log_time_ms())).unwrap_or_else(|| {
        if !is_flush || main.folder.kept.is_none() {
            main.progress.warn("the functions, users and settings may be those of a later time");
        }
        main.map.clone()
    });
    Ok(Content { partitions, cut, map })
}

/// Replays the best source of each partition of `main`, and adds the losses to that. Also returns where the logs end, as
/// a text for the operator, and the nodes whose logs were used.
fn rewind<'a>(search: &Search<'_, 'a>, main: &mut Reader<'a>) -> (StoredPartitions<'a>, String, Vec<String>) {
    let mut partitions = StoredPartitions::new(main.map.partitions, main.map.implied_tags().clone());
    let mut lost = Vec::new();
    let (mut by_clock, mut too_new) = (Vec::new(), Vec::new());
    let (mut others, mut nodes) = (OrderedSet::new(), OrderedSet::<String>::new());
    let mut ended: Vec<&Source<'_, 'a>> = Vec::new();
    let (mut quarantined, mut compacted) = (Vec::new(), Vec::new());
    for partition in main.map.partitions.iter() {
        let sources = search.sources_of(&main.map, partition);
        let sent_ms = search.flush_in(&sources);
        others.extend(sent_ms.filter(|ms| *ms != search.until_ms));
        let stops = sources.iter().filter_map(|source| Some((*source, search.stop_in(source, sent_ms)?)));
        // Of logs with the same commits, the most up-to-date one has every acknowledged write (Raft §5.4.1).
        let best = stops.max_by_key(|(Source { replica, has_run, .. }, stop)| {
            (replica.commit_index.min(stop.index), *has_run, replica.last_term(), replica.last_index)
        });
        nodes.extend(best.map(|(source, _)| source.reader.folder.node.to_string()));
        if let Some((source, stop)) = best.filter(|_| sent_ms.is_none()) {
            let replica = &source.replica;
            // A later entry proves nothing until it is committed: a deposed leader may have appended it.
            let ends_earlier = stop.index > replica.commit_index;
            ended.extend(ends_earlier.then_some(source));
            quarantined.extend((replica.identity.standing != Standing::Active).then_some(partition.0));
            let is_snapshot = replica.snapshot_index != 0
                && replica.first_after(0).is_ok_and(|first| first.is_none_or(|first| first >= stop));
            compacted.extend(is_snapshot.then_some(partition.0));
            if ends_earlier && sources.iter().any(|other| source.is_behind(other)) {
                let why =
                    "perhaps behind: one node's log ends before that time, and another's begins after it";
                lost.push((why.to_owned(), partition.0));
            }
        }
        let added = match best {
            Some((source, stop)) => source.add_to(&mut partitions, stop).map_err(|error| error.to_string()),
            None if sources.is_empty() => Err("no folder has a copy".to_owned()),
            None => {
                too_new.push(partition.0);
                continue;
            }
        };
        by_clock.extend((added.is_ok() && sent_ms.is_none()).then_some(partition.0));
        if let Err(why) = added {
            lost.push((format!("missing: {why}"), partition.0));
        }
    }
    for source in ended {
        if let Some(why) = search.doubt_about(source, partitions.end_ms(), !others.is_empty()) {
            lost.push((format!("perhaps behind: {why}"), source.partition.0));
        }
    }
    if !by_clock.is_empty() {
        main.warn_of_lost_ends(&quarantined);
    }
    if search.named.is_none() && !compacted.is_empty() {
        let named = partitions_named(&compacted);
        main.progress
            .warn(&format!("{named}: read from a snapshot alone, which may follow a flush of that time"));
    }
    let losses = &mut main.losses;
    losses.extend(sort::groups(lost).iter().map(|(why, of)| format!("{} {why}", partitions_named(of))));
    if !too_new.is_empty() {
        losses.push(format!(
            "{} missing: {}",
            partitions_named(&too_new),
            search.describe_reach(&main.map, &too_new)
        ));
    }
    if search.named.is_some_and(|(_, flush)| flush.time.reach == FlushReach::All) && !by_clock.is_empty() {
        let named = partitions_named(&by_clock);
        losses.push(format!("{named} perhaps behind, or flushed already: no log has that flush"));
    }
    (partitions, search.describe_ends(&by_clock, &others), nodes.into_iter().collect())
}

impl<'r, 'a> Search<'r, 'a> {
    fn new(readers: &'r [Reader<'a>], given_ms: u64, events: &[Event]) -> Self {
        let mut sources = Vec::new();
        for reader in readers {
            let mut errors = OrderedSet::new();
            for partition in reader.map.partitions.iter() {
                let read = reader.replica(GroupId::of(partition)).and_then(|replica| {
                    let Some(replica) = replica else { return Ok(()) };
                    sources.push(Source {
                        reader,
                        partition,
                        flushes: replica.flushes()?,
                        replica,
                        has_run: false,
                    });
                    Ok(())
                });
                errors.extend(read.err().map(|error| error.to_string()));
            }
            errors
                .iter()
                .for_each(|why| reader.progress.warn(&format!("node {}: {why}", reader.folder.node)));
        }
        // A node that leads nothing records a flush on its port, but no log gets it.
        let is_logged = sources.iter().any(|source| source.flush(given_ms).is_some());
        let flushes = sources.iter().flat_map(|source| &source.flushes).map(|flush| flush.time);
        let on_ports: Vec<_> =
            flushes.filter(|it| it.reach == FlushReach::Port).map(|it| it.sent_ms).collect();
        let own = events::flushes_of_same_source(events, given_ms);
        let other_ms = mutually_nearest(given_ms, &own, &on_ports).filter(|_| !is_logged);
        let until_ms = other_ms.unwrap_or(given_ms);
        let named = sources
            .iter()
            .enumerate()
            .flat_map(|(at, source)| source.flushes.iter().map(move |flush| (at, *flush)))
            .filter(|(_, flush)| flush.time.sent_ms == until_ms)
            .max_by_key(|(_, flush)| flush.time.reach);
        let last_event_ms = events.iter().map(|event| event.last_ms).max().unwrap_or(0);
        Self { sources, until_ms, named, unlogged_ms: other_ms.and(Some(given_ms)), last_event_ms }
    }

    /// Notes in each source whether its node ran. `events` has those of each data folder, in the order of `readers`.
    fn mark_running(&mut self, readers: &[Reader<'a>], events: &[Vec<Event>]) {
        let (time_ms, until_ms) = (self.log_time_ms(), self.until_ms);
        let reaches = |replica: &StoredReplica<'_>| {
            matches!(replica.first_after(time_ms.saturating_sub(1)), Ok(Some(_)))
        };
        for (own, events) in readers.chunk_by(|_, next| next.folder.kept.is_some()).zip(events) {
            let is_own =
                |source: &Source<'_, '_>| own.iter().any(|it| std::ptr::eq(it.folder, source.reader.folder));
            let has_run = events.iter().any(|event| event.last_ms >= time_ms)
                || own.iter().any(|it| it.folder.kept.is_some() && it.has_all_until(time_ms))
                || own.iter().filter_map(|it| it.replica(GroupId::META).ok()?).any(|meta| reaches(&meta))
                || self
                    .sources
                    .iter()
                    .any(|it| is_own(it) && (it.flush(until_ms).is_some() || reaches(&it.replica)));
            self.sources
                .iter_mut()
                .filter(|source| is_own(source))
                .for_each(|source| source.has_run = has_run);
        }
    }

    /// Whether the folders have a majority of the logs of `source`'s partition, as they were at the wanted time or later.
    /// One of those has each entry that was committed by then (Raft §5.4.1).
    fn has_majority_with(&self, source: &Source<'r, 'a>) -> bool {
        let (map, group) = (&source.reader.map, GroupId::of(source.partition));
        let voters = self.sources_of(map, source.partition).into_iter().filter(|other| {
            other.has_run
                && other.replica.identity.standing == Standing::Active
                && source.reader.is_member(group, other.replica.identity)
                && other.reader.has_all_until(self.log_time_ms())
                && !source.lacks_writes_of(other)
        });
        let nodes = sort::distinct(voters.map(|voter| &voter.reader.folder.node));
        map.group(group).is_some_and(|group| 2 * nodes.len() > group.nodes().len())
    }

    /// Says why a log without a commit after the wanted time may lack writes. All chosen logs end by `end_ms`.
    fn doubt_about(&self, source: &Source<'r, 'a>, end_ms: u64, has_other_ports: bool) -> Option<String> {
        let (folder, node) = (source.reader.folder, &source.reader.folder.node);
        if source.has_run && source.reader.map.replicas > 1 && !self.has_majority_with(source) {
            // The log of an idle partition looks like that of a node that was down, paused or cut off.
            Some(format!(
                "node {node} has no later write, and may not have caught up; only the folders of a majority \
                 of the replicas can tell"
            ))
        } else if source.has_run {
            // The node may have come back later.
            (has_other_ports || self.unlogged_ms.is_some()).then(|| {
                format!("several cluster ports were flushed, but the log of node {node} ends without a flush")
            })
        } else if self.sources.iter().any(|other| other.has_run) {
            Some(format!("nothing shows that node {node} still ran at that time"))
        } else {
            let latest_ms = end_ms.max(self.last_event_ms);
            // Other replicas may have taken writes after a planned stop too.
            let is_final = folder.is_stop_planned && source.reader.map.replicas == 1;
            (!is_final && latest_ms < self.until_ms).then(|| {
                let latest = time::format(latest_ms);
                let how = if folder.is_stop_planned { "earlier" } else { "unplanned" };
                format!("node {node} stopped {how}, and the latest time that the files have is {latest}")
            })
        }
    }

    /// The wanted time by the clock of a leader.
    fn log_time_ms(&self) -> u64 {
        // A snapshot may have replaced the unlogged flush, so no partition is read beyond its time.
        self.named
            .map_or(self.until_ms, |(_, flush)| flush.log_time_ms)
            .min(self.unlogged_ms.unwrap_or(u64::MAX))
    }

    /// By how much the leaders' clocks differed at the named flush.
    fn skew_ms(&self) -> u64 {
        let flushes = self.sources.iter().flat_map(|source| &source.flushes);
        let times =
            flushes.filter(|flush| flush.time.sent_ms == self.until_ms).map(|flush| flush.log_time_ms);
        times.clone().max().unwrap_or(0) - times.min().unwrap_or(0)
    }

    /// Files with the number of partitions that the cluster had at the time, or else with the earliest number.
    fn main_reader(&self) -> Option<&'r Reader<'a>> {
        let by_time = || self.sources.iter().find(|source| self.stop_in(source, None).is_some());
        self.named
            .map(|(at, _)| &self.sources[at])
            .or_else(by_time)
            .or_else(|| self.sources.iter().min_by_key(|source| source.reader.map.splits()))
            .map(|source| source.reader)
    }

    fn sources_of(&self, map: &ClusterMap, partition: PartitionId) -> Vec<&Source<'r, 'a>> {
        let same = self.sources.iter().filter(|source| source.partition == partition);
        same.filter(|source| source.reader.map.partitions == map.partitions).collect()
    }

    /// The time that the named flush carries in the partition of `sources`, if it is there.
    fn flush_in(&self, sources: &[&Source<'r, 'a>]) -> Option<u64> {
        let (at, named) = self.named?;
        if sources.iter().any(|source| source.flush(self.until_ms).is_some()) {
            return Some(self.until_ms);
        }
        if named.time.reach != FlushReach::Port {
            return None;
        }
        let first = &self.sources[at];
        let own = port_flushes(&self.sources_of(&first.reader.map, first.partition));
        counterpart(self.until_ms, &own, &port_flushes(sources))
    }

    /// The place of the flush that was sent at `sent_ms`, or else that of the wanted time. `None` if `source` lacks it.
    fn stop_in(&self, source: &Source<'r, 'a>, sent_ms: Option<u64>) -> Option<LogPlace> {
        if let Some(sent_ms) = sent_ms {
            return source.flush(sent_ms);
        }
        let Source { reader, replica, .. } = source;
        let time_ms = self.log_time_ms();
        // A leader's slow clock must not let a flush in that `ringfort events` shows at a later time.
        let flush = source.flushes.iter().find(|flush| flush.time.sent_ms > self.until_ms);
        let by_time = replica.end_at(time_ms, &reader.map, source.partition).ok()?;
        let stop = by_time.into_iter().chain(flush.map(|flush| flush.place)).min();
        let is_complete = reader.has_all_until(time_ms)
            && reader.is_member(GroupId::of(source.partition), replica.identity);
        let end = is_complete.then_some(LogPlace { index: replica.last_index + 1, position: 0 });
        stop.or(end).filter(|_| source.earliest_ms().is_some_and(|earliest_ms| earliest_ms <= time_ms))
    }

    /// Says which times the files have instead of the wanted one.
    fn describe_reach(&self, map: &ClusterMap, partitions: &[u16]) -> String {
        let earliest = partitions.iter().filter_map(|partition| {
            let sources = self.sources_of(map, PartitionId(*partition)).into_iter();
            sources.filter_map(Source::earliest_ms).filter(|ms| *ms > self.log_time_ms()).min()
        });
        let mut text = format!("the logs do not have {}", time::format(self.until_ms));
        text.extend(
            earliest
                .max()
                .map(|ms| format!("; the earliest time that they have after it is {}", time::format(ms))),
        );
        text + &self.describe_flushes()
    }

    /// Lists the flushes that are nearest to the wanted time.
    fn describe_flushes(&self) -> String {
        let flushes = self.sources.iter().flat_map(|source| &source.flushes).map(|flush| flush.time.sent_ms);
        let by_distance = sort::distinct(flushes.map(|ms| (ms.abs_diff(self.until_ms), ms)));
        let nearest: OrderedSet<_> = by_distance.iter().take(LISTED_MAX).map(|(_, ms)| *ms).collect();
        if nearest.is_empty() {
            String::new()
        } else {
            format!("\nflushes in the logs: {}", listed(&nearest))
        }
    }

    fn describe_ends(&self, by_clock: &[u16], others: &OrderedSet<u64>) -> String {
        let until = time::format(self.until_ms);
        let mut text = match self.named {
            Some(_) => format!("the data from just before the flush of {until}"),
            None => format!("the data of {until}, by the leaders' clocks{}", self.describe_flushes()),
        };
        if !others.is_empty() {
            text += &format!(", and before those in other partitions of {}", listed(others));
        }
        if self.named.is_some() && !by_clock.is_empty() {
            text += &format!(
                "\n{}: without that flush, so taken by the leaders' clocks",
                partitions_named(by_clock)
            );
        }
        text
    }
}

impl<'a> Source<'_, 'a> {
    fn flush(&self, sent_ms: u64) -> Option<LogPlace> {
        self.flushes.iter().find(|flush| flush.time.sent_ms == sent_ms).map(|flush| flush.place)
    }

    /// Whether another node has committed entries beyond the committed ones of this log.
    fn is_behind(&self, other: &Source<'_, '_>) -> bool {
        other.reader.folder.node != self.reader.folder.node
            && other.replica.commit_index > self.replica.commit_index
    }

    /// Whether another log has writes beyond the end of this one. They may be committed although its node did not know.
    fn lacks_writes_of(&self, other: &Source<'_, '_>) -> bool {
        let end = self.replica.last_index.max(other.replica.snapshot_index);
        other.replica.last_index > end && !matches!(other.replica.writes_above(end), Ok(0))
    }

    fn earliest_ms(&self) -> Option<u64> {
        let earliest = self.replica.earliest_ms(&self.reader.map, self.partition);
        earliest.inspect_err(|why| self.reader.progress.warn(&why.to_string())).ok()
    }

    fn add_to(&self, partitions: &mut StoredPartitions<'a>, stop: LogPlace) -> Result<(), ReplayError> {
        let mut replica = self.replica.clone().with_whole_log();
        replica.stop_before(stop);
        partitions.add(self.partition, replica)
    }
}

impl Reader<'_> {
    /// Whether a log that ends before `time_ms` has all that the node had then.
    fn has_all_until(&self, time_ms: u64) -> bool {
        self.folder.kept.as_ref().is_none_or(|kept| time_ms <= kept.kept_ms)
    }
}

/// The cluster map at a log time, if the meta group's log has that.
fn map_at(reader: &Reader<'_>, time_ms: u64) -> Option<ClusterMap> {
    let mut replica = reader.replica(GroupId::META).ok()??.with_whole_log();
    let stop = replica.first_after(time_ms.saturating_sub(1)).ok()?;
    // The snapshot has no time, so only an earlier entry shows that it is old enough.
    if stop == replica.first_after(0).ok()? || stop.is_none() && !reader.has_all_until(time_ms) {
        return None;
    }
    stop.into_iter().for_each(|stop| replica.stop_before(stop));
    replica.map().ok()?
}

/// The times of the flushes that one partition has got through cluster ports, in the order of its log.
fn port_flushes(sources: &[&Source<'_, '_>]) -> Vec<u64> {
    let flushes =
        sources.iter().flat_map(|source| &source.flushes).filter(|it| it.time.reach == FlushReach::Port);
    let by_place = sort::groups(flushes.map(|flush| (flush.place, flush.time.sent_ms)));
    by_place.into_iter().filter_map(|(_, mut times)| times.pop()).collect()
}

/// Finds the flush among `others` that a client has sent together with the one at `sent_ms`, which is among `own`.
///
/// The two have times of different nodes. If both partitions were flushed equally often, the order decides without
/// them. Otherwise each must be the other's nearest.
fn counterpart(sent_ms: u64, own: &[u64], others: &[u64]) -> Option<u64> {
    if own.len() == others.len()
        && let Some(at) = own.iter().position(|ms| *ms == sent_ms)
        && others[at].abs_diff(sent_ms) <= PORTS_APART_MS_MAX
    {
        return Some(others[at]);
    }
    mutually_nearest(sent_ms, own, others)
}

/// The time among `others` that is nearest to `sent_ms`, if `sent_ms` is also the nearest to it among `own`.
fn mutually_nearest(sent_ms: u64, own: &[u64], others: &[u64]) -> Option<u64> {
    let is_near = |other: &u64| other.abs_diff(sent_ms) <= PORTS_APART_MS_MAX;
    let nearest = |times: &[u64], to: u64| times.iter().copied().min_by_key(|ms| ms.abs_diff(to));
    nearest(others, sent_ms).filter(|other| is_near(other) && nearest(own, *other) == Some(sent_ms))
}

fn listed(times: &OrderedSet<u64>) -> String {
    let shown: Vec<_> = times.iter().take(LISTED_MAX).map(|ms| time::format(*ms)).collect();
    shown.join(", ") + if times.len() > LISTED_MAX { ", ..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_session::EventKind;

    #[test]
    fn only_the_time_of_a_flush_event_selects_the_flush_on_another_port() {
        let recorded = [10, 500].map(|ms| Event::new(EventKind::Flush, "FLUSHALL", ms));
        let select = |ms| mutually_nearest(ms, &events::flushes_of_same_source(&recorded, ms), &[510, 520]);
        assert_eq!([10, 500, 501].map(select), [None, Some(510), None]);
    }

    #[test]
    fn flushes_on_cluster_ports_are_paired_by_their_order_or_else_by_their_times() {
        assert_eq!(counterpart(20, &[10, 20], &[9010, 9020]), Some(9020));
        assert_eq!(counterpart(20, &[10, 20], &[21]), Some(21));
        assert_eq!(counterpart(20, &[10, 20], &[11]), None);
        assert_eq!(counterpart(3_000_000, &[3_000_000], &[10]), None);
    }
}
