//! Scripts that use several slots of their partition.

use super::*;
use ringfort_wire::request::NEEDS_LOG;
use ringfort_wire::script::CROSSES_SLOTS;

/// A script as a proxy sends it, with `~` for its spaces.
fn script(text: &str) -> Vec<u8> {
    let mut body = command(&format!("EVAL {text}"));
    CommandBody::mark_cross_slot(&mut body);
    body
}

/// Increments the keys that its arguments name, and declares only `f`.
fn incr_all(keys: &str) -> Vec<u8> {
    script(&format!("for~_,key~in~ipairs(ARGV)~do~redis.call('incr',key)~end~return~7 1 f {keys}"))
}

impl Partition {
    fn only(steps: usize) -> Self {
        let [leader, follower] = [(); 2].map(|()| PartitionMachine::new(0, ringfort_ring::SLOTS - 1));
        let mut p = Self { leader, follower: Some(follower), ..Self::in_slices(steps) };
        p.log(&[op(OpKind::OpenSession, &[])]);
        p
    }

    fn read_script(&mut self, body: &[u8]) -> String {
        let mut out = Vec::new();
        assert!(self.leader.read_begin(self.now_ms, false, usize::MAX, body, &mut out).1.is_none());
        shown(&out)
    }
}

#[test]
fn one_of_several_partitions_gives_a_script_only_its_declared_slots() {
    let mut p = Partition::new();
    let both = script("redis.call('incr',KEYS[1])~return~redis.call('incr',KEYS[2]) 2 f b");
    assert_eq!([p.send(&both), p.send(&incr_all("f b"))], [":1".to_owned(), shown(CROSSES_SLOTS)]);
    p.send(&hold_keys(1, "b"));
    assert_eq!(p.send(&both), WAITS);
    p.send(&run(1, &[]));
    assert_eq!(p.late(), [":2"]);
}

#[test]
fn a_script_waits_for_a_held_key_that_it_has_not_declared() {
    for steps in [2048, 1] {
        let mut p = Partition::only(steps);
        assert_eq!(p.send(&incr_all("f b n")), ":7");
        let writes = p.prepare(1, "b", &["SET b 10"]);
        assert_eq!(p.send(&incr_all("f n b")), WAITS);
        assert_eq!([p.late(), vec![p.peek("MGET f b n")]].concat(), ["*3|$1|1|$1|1|$1|1"]);
        assert_eq!([p.write("INCR n"), p.write("INCR f")], [":2", WAITS]);
        p.send(&run(1, &writes));
        assert_eq!(p.late(), [":7", ":3"]);
        assert_eq!(p.peek("MGET b n"), "*2|$2|11|$1|3");
    }
}

#[test]
fn a_script_sees_all_keys_only_while_none_is_held() {
    let mut p = Partition::only(2048);
    let count = script("return~redis.call('dbsize') 1 f");
    assert_eq!([p.write("MSET f 1 b 1"), p.send(&count)], ["+OK", ":2"]);
    p.send(&hold_keys(1, "b"));
    let answers = [vec![p.send(&count)], p.late()].concat();
    assert_eq!(answers.last(), Some(&shown(CROSSES_SLOTS)));
}

#[test]
fn a_script_is_answered_as_a_read_until_it_would_change_something() {
    let mut p = Partition::only(2048);
    let poll = script("return~redis.call('lpop',KEYS[1])~or~redis.call('lpop','b') 1 f");
    assert_eq!(p.read_script(&poll), shown(NEEDS_LOG), "only the log stores the text");
    assert_eq!([p.send(&poll), p.read_script(&poll)], ["$-1"; 2]);
    p.write("RPUSH b job");
    assert_eq!([p.read_script(&poll), p.peek("LLEN b")], [shown(NEEDS_LOG), ":1".to_owned()]);
    assert_eq!([p.send(&poll), p.read_script(&poll)], ["$3|job", "$-1"]);
    p.send(&hold_keys(1, "b"));
    assert_eq!(p.read_script(&poll), shown(NEEDS_LOG), "the holder may have pushed");
}
