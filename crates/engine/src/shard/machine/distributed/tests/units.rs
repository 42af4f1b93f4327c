//! What a replica records for a feed. The follower records nothing, and must still have the same replies and digests.

use super::*;
use crate::shard::recording::RecordingAccount;
use ringfort_ring::PartitionId;
use ringfort_wire::feed::{Unit, UnitKind};
use std::sync::Arc;

pub(super) fn recording(steps: usize, bytes_max: u64) -> Partition {
    let mut p = Partition::in_slices(steps);
    let account = RecordingAccount { node_bytes_max: bytes_max.into(), ..RecordingAccount::default() };
    p.leader.start_recording(p.index, &Arc::new(account));
    p
}

/// Takes the units, each as its kind and the name and first argument of each effect.
pub(super) fn take_units(p: &mut Partition) -> Vec<String> {
    let shown = |unit: Unit<'_>| {
        let kind = match unit.kind {
            UnitKind::Plain => "plain".to_owned(),
            UnitKind::Granted(id) => format!("granted {}", id.number()),
            UnitKind::Expired(id) => format!("expired {}", id.number()),
            UnitKind::Shared { holder, .. } => format!("shared {}", holder.number()),
            UnitKind::Part { attempt, others: None, .. } => format!("part {}", attempt.number()),
            UnitKind::Part { attempt, others: Some(others), .. } => {
                format!("home {} {}", attempt.number(), others[0].0)
            }
        };
        unit.effects.fold(kind, |line, effect| {
            format!(
                "{line}, {} {}",
                effect.command.spec().name,
                effect.args().next().unwrap_or(b"*").escape_ascii()
            )
        })
    };
    let recording = p.leader.recording_mut().unwrap();
    let units = recording.entries_after(0).flat_map(|(entry, _)| entry.units());
    let units = units.map(|unit| shown(unit.unwrap())).collect();
    recording.drop_through(u64::MAX);
    units
}

#[test]
fn an_operation_is_one_unit_and_an_undone_one_is_none() {
    for steps in [1, 2048] {
        let mut p = recording(steps, 1 << 20);
        let bodies = [
            command("SET f 1"),
            command("SET f 2 NX"),
            exec(&[], &["SADD {f}s a b c", "SUNIONSTORE {f}t {f}s", "SPOP {f}t", "GET f"]),
            command("EVAL redis.call('incr','f')~redis.call('setrange','f',4e7,'v') 1 f"),
            command("EVAL redis.call('incr','f')~redis.call('del','f') 1 f"),
        ];
        p.log(&bodies.each_ref().map(|body| op(OpKind::Command, body)));
        assert_eq!(
            take_units(&mut p),
            ["plain, set f", "plain, sadd {f}s, restore {f}t, srem {f}t", "plain, incr f, del f"]
        );
    }
}

#[test]
fn an_attempt_has_its_grants_and_one_part_before_what_has_waited() {
    for steps in [1, 2048] {
        let mut p = recording(steps, 1 << 20);
        let writes = p.prepare(1, "f b", &["SADD f a b c", "INCR b"]);
        for waiting in [command("SUNIONSTORE {f}t f"), command("SREM f a"), hold(2, "f")] {
            assert_eq!(p.send(&waiting), WAITS);
        }
        assert_eq!(take_units(&mut p), ["granted 1"]);
        let mut decision = Vec::new();
        Decision::put(&mut decision, PartitionId(9), Writes::new(&[]));
        for step in [commit(1, 2, &writes, &decision), run(2, &[])] {
            p.send(&step);
            p.send(&step);
        }
        let expected =
            ["home 1 9, sadd f, incr b", "plain, restore {f}t", "plain, srem f", "granted 2", "part 2"];
        assert_eq!(take_units(&mut p), expected);
    }
}

#[test]
fn an_expiry_names_the_holder_of_its_own_key() {
    let mut p = recording(2048, 1 << 20);
    ["SET {f}1 v PX 1", "SET {f}2 v PX 2", "SET {f}3 v PX 3"]
        .into_iter()
        .for_each(|line| drop(p.write(line)));
    p.now_ms += 3;
    p.send(&hold_keys(1, "{f}1"));
    p.send(&hold_keys(2, "{f}2"));
    take_units(&mut p);
    p.expire();
    assert_eq!(take_units(&mut p), ["expired 1, del {f}1", "expired 2, del {f}2", "plain, del {f}3"]);
}

#[test]
fn an_entry_that_is_too_large_moves_the_start_past_itself() {
    let mut p = recording(2048, 100);
    p.write("SET f 1");
    p.send(&exec(&[], &["INCR f"; 20]));
    assert_eq!(p.leader.recording().unwrap().start(), p.index);
    p.write("DEL f");
    assert_eq!(take_units(&mut p), ["plain, del f"]);
}
