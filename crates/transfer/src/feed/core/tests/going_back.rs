//! A cluster or a feed's folder that was put back from a copy.

use ringfort_wire::feed::History;

use super::*;

fn history(seeds: &[u64]) -> History {
    let mut history = History::default();
    seeds.iter().zip(1..).for_each(|(seed, nth)| history.push(2 * nth, seed << 32));
    history
}

/// Answers with the last entry of a log in which each leader has written one.
fn answer_from(fixture: &mut Fixture, seeds: &[u64]) {
    let ((node, cursor), index) = (fixture.asked(0).unwrap(), 2 * seeds.len() as u64);
    let mut reply = Vec::new();
    Answer::encode_history(&history(seeds).between(cursor.after.index, 0), &mut reply);
    of_leader(&entry(index, &unit(UnitKind::Plain, "0 incr a")), index).encode(&mut reply);
    fixture.feed.handle_reply(&map().nodes[node].id, &[cursor], Some(&reply), fixture.now);
}

#[test]
fn another_log_that_has_passed_the_position_stops_the_feed_until_the_loss_is_accepted() {
    let mut fixture = Fixture::new();
    for (seeds, sent) in [(&[1][..], "SELECT 0, incr a"), (&[1, 2], "SELECT 0, incr a"), (&[1, 3, 4], "")] {
        answer_from(&mut fixture, seeds);
        assert_eq!(fixture.text(), sent);
        fixture.restart();
    }
    assert_eq!(fixture.feed.stopped(), Some(&Stop::lost(0)));
    fixture.feed.accept_loss();
    assert!(fixture.text().is_empty() && fixture.feed.needs_start() && fixture.feed.state_ids().is_empty());
}

#[test]
fn a_recovery_stops_the_feed_only_if_it_has_lost_what_was_read() {
    for (kept, is_stopped) in [(&[1][..], false), (&[], true)] {
        let mut fixture = Fixture::new();
        answer_from(&mut fixture, &[1]);
        fixture.answer(0, Answer::OtherIncarnation(2));
        fixture.text();
        fixture.restart();
        let histories = vec![history(kept).between(0, 1 << 40); PARTITIONS.into()];
        fixture.feed.check_histories(&fixture.feed.state_ids(), &histories);
        assert_eq!(fixture.feed.stopped().is_some(), is_stopped);
    }
}

#[test]
fn a_former_id_counts_only_as_far_as_this_folder_has_sent_it() {
    let id = |number: u64| format!("{number:040}");
    let mut checkpoint = Checkpoint { id: id(0), first_offset: 10, ..Fixture::new().checkpoint };
    let judge = |checkpoint: &Checkpoint, number, offset| {
        (
            checkpoint.continues(id(number).as_bytes(), offset),
            checkpoint.has_forgotten(id(number).as_bytes(), offset),
        )
    };
    (1..3).for_each(|number| checkpoint.replace_id(id(number), 10 * number));
    assert_eq!(judge(&checkpoint, 0, 10), (false, false), "the previous stream");
    assert_eq!([judge(&checkpoint, 1, 20), judge(&checkpoint, 2, 21)], [(true, false); 2]);
    assert_eq!([judge(&checkpoint, 1, 21), judge(&checkpoint, 99, 21)], [(false, true); 2]);
    assert!(!checkpoint.has_forgotten(&[b'f'; 40], 21), "the id of another server");
    (3..50).for_each(|number| checkpoint.replace_id(id(number), 10 * number));
    assert_eq!([judge(&checkpoint, 1, 20), judge(&checkpoint, 99, 500)], [(false, false), (false, true)]);
}
