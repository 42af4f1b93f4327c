//! Expiry of hash fields.

use super::*;

impl Trio {
    /// Field `n` of the hash `h` expires after n ms, from 1 to 100.
    fn with_expiring_fields() -> Self {
        let mut trio = Self::new();
        for n in (1..=100).map(|n| n.to_string()) {
            trio.write(
                1,
                0,
                &[b"h", b"PX", n.as_bytes(), b"FIELDS", b"1", n.as_bytes(), b"v"],
                Command::HSetEx,
            );
        }
        trio.settle();
        trio
    }

    fn count_fields(&mut self, id: u64) {
        let body = body(Command::HLen, &[b"h"]);
        self.groups[0].read(Self::submission(id, &body), self.now, &mut self.ports[0], &mut self.executed[0]);
    }
}

#[test]
fn a_field_that_was_seen_expired_is_gone_for_a_leader_with_a_slower_clock() {
    let mut trio = Trio::with_expiring_fields();
    let slow_ms = trio.now.wall_ms;
    // Let more fields expire than one deletion covers.
    trio.tick(9);
    trio.count_fields(1);
    trio.settle();
    assert_eq!(trio.answers(1), [":10"]);
    trio.tick(HEARTBEAT_TICKS);
    for group in &trio.groups {
        let Machine::Partition(machine) = group.machine() else { panic!("a partition") };
        let mut reply = Vec::new();
        machine.read(slow_ms, 0, 0, &body(Command::HLen, &[b"h"]), &mut reply);
        assert_eq!(reply, b":10\r\n");
    }
}

#[test]
fn a_read_waits_for_one_entry_though_fields_go_on_expiring() {
    let mut trio = Trio::with_expiring_fields();
    trio.tick(1);
    trio.count_fields(1);
    trio.groups[0].propose(trio.now, &mut trio.ports[0]);
    trio.delays_writes = true;
    trio.tick(1);
    assert_eq!(trio.answers(1), [":90"]);
}

#[test]
fn fields_go_without_being_read() {
    let mut trio = Trio::with_expiring_fields();
    for (ticks, fields, keys) in [(9, 90, 1), (1, 100, 0)] {
        trio.tick(ticks);
        trio.groups[0].expire(trio.now);
        trio.settle();
        trio.tick(2 * HEARTBEAT_TICKS);
        assert_eq!(trio.groups[0].counters().expired_fields, fields);
        assert!(trio.groups.iter().all(|g| g.status().keys == keys && g.digest() == trio.groups[0].digest()));
    }
}
