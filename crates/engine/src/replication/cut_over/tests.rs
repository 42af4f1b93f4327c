//! Single cases, among them one for each mutation. `tests/sim/cut_over/` draws random ones.

use super::*;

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

/// Whether a hold succeeds whose stream shows nothing, and whose primary always gives this `answer`.
fn is_held(answer: Option<Info>) -> bool {
    let mut now = Duration::ZERO;
    let mut hold = Hold::new(now, 0, vec![(String::new(), info(0))], true, false);
    let mut writes = Writes::default();
    loop {
        now += POLL;
        match hold.step(now, Some(POLL), &stream(), &mut writes) {
            Ok(Some(HoldAction::Round)) => {
                let renewal = Renewal { asked_at: now, info: answer.clone(), is_down: false };
                hold.handle_renewals(vec![renewal], &stream(), &mut writes);
            }
            Ok(Some(HoldAction::Probe(_))) => hold.handle_probe(None),
            Ok(Some(HoldAction::Wait)) => {}
            end => return end.is_ok() && writes.late() == 0,
        }
    }
}

#[test]
fn a_hold_fails_if_a_primary_is_silent_or_has_counted_a_write() {
    let restarted = Info::parse("run_id:b\nmaster_replid:b\ncmdstat_set:calls=1");
    assert_eq!(
        [Some(info(0)), None, Some(info(1)), Some(restarted)].map(is_held),
        [true, false, false, false]
    );
}
