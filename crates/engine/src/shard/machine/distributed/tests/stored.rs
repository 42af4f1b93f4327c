//! Snapshots that releases wrote in the middle of transactions. The folders in `tests/data` have such a state only in
//! their logs.

use super::*;

/// Attempt 1 has committed `SET f decided` here, at its home. Attempt 2 holds the slot of `b`. Behind it wait `INCR b`,
/// as the first write of [`SESSION`], and then attempt 3.
const LEVEL_7: &[u8] = include_bytes!("level-7.snapshot");
/// Attempt 1 holds only the key `b`, and has renewed its hold. Behind it waits `INCR b`, the first write of [`SESSION`],
/// which the session has acknowledged with its second. Then attempt 2 waits for `b`.
const LEVEL_8: &[u8] = include_bytes!("level-8.snapshot");
/// The index of the last entry that each snapshot covers.
const INDEX: u64 = 6;

fn restored(snapshot: &[u8]) -> Partition {
    let mut p = Partition::new().without_follower();
    let mut restorer = p.leader.restorer();
    restorer.push(snapshot).unwrap();
    (p.leader, p.index) = (restorer.finish().unwrap(), INDEX);
    p
}

#[test]
fn transactions_go_on_from_a_snapshot_of_level_7() {
    let mut p = restored(LEVEL_7);
    assert_eq!((p.peek("GET f"), p.leader.decisions().count()), ("$7|decided".to_owned(), 1));
    assert_eq!(p.send(&resolve(1)), "Committed");

    let (_, writes) = p.try_commands(2, &["SET b 41"]);
    p.send(&run(2, &writes));
    assert_eq!(p.late(), [":42", "Granted"]);
    assert_eq!(p.send_in_session(OpKind::Command, 1, &command("INCR b")), ":42");
}

#[test]
fn transactions_go_on_from_a_snapshot_of_level_8() {
    let mut p = restored(LEVEL_8);
    assert_eq!(p.send_in_session(OpKind::Command, 1, &command("INCR b")), WAITS);
    let (_, writes) = p.try_commands(1, &["SET b 41"]);
    p.send(&run(1, &writes));
    assert_eq!(p.late(), [":42", "Granted"]);
    assert_eq!(p.send_in_session(OpKind::Command, 1, &command("INCR b")), ":42");
}
