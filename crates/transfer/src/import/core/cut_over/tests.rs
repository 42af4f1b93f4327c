//! Single cases. `tests/sim/cut_over/` draws random ones.

use super::*;

const PRIMARY: &str = "master_replid:a\ncmdstat_set:calls=1";
const REPLICA: &str = "master_replid:a\nmaster_host:a";

fn info(offset: u64) -> Info {
    Info::parse(&format!("master_replid:a\nmaster_repl_offset:{offset}\ncmdstat_set:calls={offset}"))
}

fn stream() -> StreamView {
    let mut stream = StreamView { is_connected: true, ..StreamView::default() };
    stream.ids.set("a".to_owned());
    stream
}

/// The actions from `trigger` until the end or the first `Unpause`. During `trigger`, `fault` may change the time, the
/// source's offset and the writes.
fn after(plan: Plan, trigger: Action, fault: fn(&mut Duration, &mut u64, &mut Writes)) -> Vec<Action> {
    let mut core = CutOver::new(plan);
    let (mut now, mut offset, mut writes) = Default::default();
    let mut actions = Vec::new();
    while actions.last() != Some(&Action::Unpause) {
        now += Duration::from_millis(50);
        let view = View { now, streams: &[stream()], is_answering: false };
        let answer = Ok(Answer::Offsets(vec![(offset, info(offset))]));
        let Some(action) = core.step(answer, &view, &mut writes).unwrap() else { break };
        if action == trigger {
            fault(&mut now, &mut offset, &mut writes);
            actions.clear();
        } else if actions.last() != Some(&action) {
            actions.push(action);
        }
    }
    actions
}

#[test]
fn a_write_before_the_renewal_or_the_fence_is_awaited() {
    for (plan, trigger, read) in [
        (Plan::Pause, Action::PauseAll, Action::ReadOffsets),
        (Plan::Fence, Action::Fence, Action::ReadFeedOffset),
    ] {
        assert_eq!(after(plan, trigger, |_, offset, _| *offset += 1), [read, Action::Wait, Action::Unpause]);
    }
}

#[test]
fn a_promotion_needs_a_lasting_pause_and_no_open_batch() {
    let end = |fault| after(Plan::Pause, Action::CheckReplicas, fault).split_off(1);
    assert_eq!(end(|_, _, _| {}), []);
    assert_eq!(end(|now, _, _| *now += PAUSE / 2), [Action::Unpause]);
    assert_eq!(end(|_, _, writes| assert!(writes.begin_batch())), [Action::WaitForBatches, Action::Unpause]);
    assert_eq!(after(Plan::Fence, Action::CompareWithFeed, |_, _, _| {}), [Action::FinalizeFence]);
}

/// The number of late writes, unless the hold fails. `renew` gives the answers to a round at a time.
fn late(
    mut hold: SourcePause,
    stream: &StreamView,
    mut writes: Writes,
    renew: impl Fn(Duration) -> Vec<Renewal>,
) -> Option<u64> {
    let mut now = Duration::ZERO;
    while let Some(action) = hold.step(now, Some(PAUSE), stream, &mut writes).ok()? {
        match action {
            PauseAction::Round => hold.handle_renewals(renew(now), stream, &mut writes),
            PauseAction::Probe(_) => hold.handle_probe(None),
            PauseAction::Wait => now += POLL,
        }
    }
    Some(writes.late())
}

/// Whether a hold succeeds whose stream shows nothing, and whose primary always gives this `answer`.
fn is_held(answer: Option<Info>) -> bool {
    let hold = SourcePause::new(Duration::ZERO, 0, vec![(String::new(), info(0))], true, false);
    let renew = move |asked_at| vec![Renewal { asked_at, info: answer.clone(), is_down: false }];
    late(hold, &stream(), Writes::default(), renew) == Some(0)
}

#[test]
fn a_hold_fails_if_a_primary_is_silent_or_has_counted_a_write() {
    let restarted = Info::parse("run_id:b\nmaster_replid:b\ncmdstat_set:calls=1");
    assert_eq!(
        [Some(info(0)), None, Some(info(1)), Some(restarted)].map(is_held),
        [true, false, false, false]
    );
}

/// The late writes of a hold whose stream has one deletion and then the replication id `id`. The primary has last shown
/// the offset `checked`. From the second round on, it and its replica give these `answers`, or are down.
fn late_deletions(checked: u64, id: &str, answers: [Option<&str>; 2]) -> u64 {
    let parse =
        |text: &str, offset| Info::parse(&format!("{text}\nmaster_repl_offset:{offset}\n# Commandstats"));
    let servers = [PRIMARY, REPLICA].map(|text| (String::new(), parse(text, checked)));
    let hold = SourcePause::new(Duration::ZERO, 0, servers.into(), false, false);
    let mut stream = StreamView { received: 1, applied: 1, ..stream() };
    stream.ids.set(id.to_owned());
    let mut writes = Writes::default();
    writes.add_deletion(0, Deletion { offset: 1, what: "DEL k".to_owned() });
    let renew = |asked_at: Duration| {
        let infos = answers.map(|text| text.filter(|_| !asked_at.is_zero()).map(|text| parse(text, 1)));
        infos.map(|info| Renewal { asked_at, is_down: info.is_none(), info }).into()
    };
    late(hold, &stream, writes, renew).unwrap()
}

#[test]
fn a_deletion_is_late_unless_its_primary_shows_the_same_counters_afterwards() {
    let new = Some("master_replid:b");
    assert_eq!(late_deletions(0, "a", [Some(PRIMARY), Some(REPLICA)]), 0, "an expiry");
    assert_eq!(late_deletions(0, "a", [None, Some(REPLICA)]), 1, "the primary has died");
    assert_eq!(late_deletions(0, "a", [new, Some(REPLICA)]), 1, "it has restarted");
    assert_eq!(late_deletions(0, "a", [Some("master_replid:a"), None]), 1, "its counters were reset");
    assert_eq!(late_deletions(0, "b", [None, new]), 1, "the replica was promoted");
    assert_eq!(late_deletions(1, "b", [None, new]), 1, "the promoted replica was behind");
}
