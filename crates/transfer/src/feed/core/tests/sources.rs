//! The choice of nodes, and the end of a stream that none can continue.

use ringfort_ordered::OrderedSet;

use super::*;

const SECOND_US: u64 = 1_000_000;

#[test]
fn a_partition_seeks_its_leader_and_shows_as_lag_meanwhile() {
    let mut fixture = Fixture::new();
    fixture.now.wall_ms = 9_000;
    (1..PARTITIONS).for_each(|partition| fixture.append(partition, &[]));
    let progress = Progress { through: 0, unread_since_ms: None, is_leader: false };
    let asked = [(); 3].map(|()| fixture.answer(0, Answer::Entries { entries: &[], progress }));
    assert_eq!(OrderedSet::from(asked).len(), 3);
    assert!(fixture.feed.lag_ms(fixture.now) > 8_000);
    assert_eq!(fixture.answer(0, of_leader(&[], 0)), fixture.answer(0, of_leader(&[], 0)));
    assert_eq!(fixture.feed.lag_ms(fixture.now), 0);
}

#[test]
fn the_late_answer_of_a_silent_node_doubles_nothing() {
    let mut fixture = Fixture::new();
    let (silent, entries) = (fixture.asked(0).unwrap(), entry(1, &unit(UnitKind::Plain, "0 incr a")));
    fixture.now.boot_us += 2 * SECOND_US;
    assert_ne!(fixture.answer(0, of_leader(&entries, 1)), silent.0);
    fixture.reply(silent, of_leader(&entries, 1));
    assert_eq!((&*fixture.text(), fixture.feed.id()), ("SELECT 0, incr a", Some("id")));
}

#[test]
fn the_pieces_of_an_entry_come_from_one_process() {
    let mut fixture = Fixture::new();
    let whole = entry(1, &unit(UnitKind::Plain, "0 incr a"));
    let total = whole.len() as u32;
    fixture.answer(0, Answer::Piece { bytes: b"other", total });
    fixture.answer(0, Answer::NoReplica);
    fixture.now.boot_us += SECOND_US / 10;
    let restarted = fixture.answer(0, Answer::Piece { bytes: b"older", total });
    fixture.feed.handle_reply(&map().nodes[restarted].id, &[], None, fixture.now);
    for bytes in whole.chunks(5) {
        fixture.answer(0, Answer::Piece { bytes, total });
    }
    assert_eq!(fixture.text(), "SELECT 0, incr a");
}

#[test]
fn large_entries_take_turns_and_one_beyond_the_bound_is_a_gap_at_once() {
    let mut fixture = Fixture::with(Fixture::new().dialect, 5000);
    let whole = entry(1, &unit(UnitKind::Plain, &format!("0 set k {}", "v".repeat(4000))));
    let mut sent = 0;
    for partition in (0..4).cycle().take(200) {
        if let Some(asked) = fixture.asked(partition).filter(|(_, cursor)| cursor.after.index == 0) {
            let bytes = whole[asked.1.offset as usize..].chunks(500).next().unwrap();
            fixture.reply(asked, Answer::Piece { bytes, total: whole.len() as u32 });
            sent += fixture.text().matches("set k").count();
        }
    }
    assert_eq!(sent, 4);
    fixture.answer(5, Answer::Piece { bytes: b"first", total: 3 << 20 });
    fixture.assert_gap(&Gap::TooLarge { partition: 5, mib: 3 });
}

#[test]
fn a_gap_needs_all_nodes_to_lack_the_units_or_a_long_time() {
    for (starting, expected) in [(None, 3..4), (Some(1), 60..70)] {
        let (mut fixture, mut reads) = (Fixture::new(), 0);
        while let Some(asked) = fixture.asked(5) {
            fixture.reply(asked, if starting == Some(asked.0) { Answer::NoReplica } else { Answer::Lacks });
            fixture.now.boot_us += SECOND_US / 2;
            reads += 1;
        }
        assert!(expected.contains(&reads), "{reads}");
        fixture.assert_gap(&Gap::Dropped(5));
    }
}

#[test]
fn a_recovered_partition_is_a_gap() {
    let (mut by_answer, mut by_map, mut map) = (Fixture::new(), Fixture::new(), map());
    by_answer.answer(2, Answer::OtherIncarnation(2));
    map.groups[2].incarnation = 2;
    by_map.feed.set_map(Arc::new(map));
    [by_answer, by_map].iter().for_each(|fixture| fixture.assert_gap(&Gap::Recovered(2)));
}

#[test]
fn children_are_read_after_all_parents() {
    let (mut fixture, mut map) = (Fixture::new(), map());
    let parents = std::mem::replace(&mut map.partitions, PartitionCount::new(2 * PARTITIONS).unwrap());
    map.split_state_mut().former_counts.push(parents);
    map.groups = map.groups.iter().flat_map(|group| [group.clone(), group.clone()]).collect();
    fixture.feed.set_map(Arc::new(map));
    let child = |partition| Position { splits: 1, incarnation: 2, ..position(partition, 1 << 40) };
    for parent in 0..PARTITIONS {
        assert_eq!(fixture.asked(31), None);
        fixture.append(parent, &unit(UnitKind::Plain, "0 incr a"));
        fixture.answer(parent, Answer::Split { first_child: child(2 * parent) });
        assert_eq!(fixture.text(), "SELECT 0, incr a");
    }
    fixture.restart();
    assert_eq!(fixture.asked(31).unwrap().1.after, child(31));
    assert!(fixture.feed.has_sent(&[position(0, 99)]) && fixture.feed.id() == Some("id"));
}
