//! Renewed holds, and the writes that wait for them.

use super::*;
use crate::laws::renewed_holds_live;

#[test]
fn a_renewed_hold_is_not_stuck_and_keeps_its_time() {
    let (mut p, renew) = (Partition::new(), Step::Renew { ids: vec![attempt(1)] }.encode());
    p.write("SET b 5 PX 10");
    let writes = p.prepare(1, "b", &["PERSIST b"]);
    assert_eq!(p.write("INCR b"), WAITS);
    for _ in 0..3 {
        p.now_ms += PATIENCE_MS - 1;
        p.log(&[]);
        assert!(renewed_holds_live(&p.leader, attempt(1)).is_err());
        assert_eq!(p.send(&renew), "Done");
        renewed_holds_live(&p.leader, attempt(1)).unwrap();
    }
    assert_eq!(p.late(), NONE);
    p.now_ms += PATIENCE_MS;
    p.send(&renew);
    assert_eq!(p.late(), [shown(SLOT_STUCK)]);
    assert_eq!(p.write("INCR b"), WAITS);
    p.send(&run(1, &writes));
    assert_eq!(p.late(), [":6"]);
}

#[test]
fn a_hold_and_the_clock_of_sessions_keep_their_age_when_the_time_returns() {
    let mut p = Partition::new();
    p.send(&hold(1, "b"));
    assert_eq!(p.write("INCR b"), WAITS);
    p.now_ms += PATIENCE_MS - 1;
    p.log(&[]);
    let idle_clock_ms = p.leader.idle_clock_ms();
    p.now_ms -= 999_000;
    p.log(&[op(OpKind::TimeReturn, &[])]);
    assert_eq!((p.leader.log_time_ms(), p.leader.idle_clock_ms()), (p.now_ms, idle_clock_ms));
    assert_eq!(p.late(), NONE);
    p.now_ms += 1;
    p.log(&[]);
    assert_eq!(p.late(), [shown(SLOT_STUCK)]);
}

#[test]
fn a_write_whose_seq_is_acknowledged_while_it_waits_is_executed_once_and_keeps_its_reply() {
    let (mut p, incr) = (Partition::new(), command("INCR b"));
    p.send(&hold(1, "b"));
    assert_eq!(p.send_in_session(OpKind::Command, 1, &incr), WAITS);
    assert_eq!(
        p.log(&[Op { session: SESSION, seq: 2, acked: 1, ..op(OpKind::Command, &command("INCR f")) }]),
        [":1"]
    );
    assert_eq!(p.send_in_session(OpKind::Command, 1, &incr), WAITS);
    p.send(&run(1, &[]));
    assert_eq!(p.late(), [":1"]);
    assert_eq!(p.send_in_session(OpKind::Command, 1, &incr), ":1");
}
