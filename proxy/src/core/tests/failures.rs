//! The errors that a client gets when its partition has no leader or cannot write.

use super::*;

#[test]
fn writes_without_a_leader_are_not_executed_and_say_so() {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000), [":6\r\n"]);
    let leader = quiet.group().leader.take();
    quiet.say(0, "APPEND k1 <b>\r\nGET k1\r\n");
    assert_eq!(quiet.replies(0, DEADLINE_US - 10_000), [""; 0]);
    let replies = quiet.replies(0, 50_000);
    assert!(
        replies.len() == 2 && replies.iter().all(|reply| reply.starts_with("-CLUSTERDOWN ")),
        "{replies:?}"
    );
    // The session continues with a skip, and the failed write is not executed late.
    quiet.group().leader = leader;
    quiet.say(0, "APPEND k1 <c>\r\nGET k1\r\n");
    assert_eq!(quiet.replies(0, 300_000), [":9\r\n", "$9\r\nk1=<a><c>\r\n"]);
    assert_eq!(quiet.group().sessions.values().map(|session| session.last).collect::<Vec<_>>(), [3]);
}

#[test]
fn write_that_may_be_executed_is_reported_as_unknown() {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000), [":6\r\n"]);
    for paused_until_us in &mut quiet.0.paused_until_us {
        *paused_until_us = 10_000_000;
    }
    quiet.say(0, "APPEND k1 <b>\r\n");
    let replies = quiet.replies(0, DEADLINE_US + 50_000);
    assert!(replies.len() == 1 && replies[0].starts_with("-ERR outcome unknown: "), "{replies:?}");
    quiet.0.run_until(12_000_000);
    quiet.say(0, "APPEND k1 <c>\r\n");
    let replies = quiet.replies(0, 2_000_000);
    assert!(replies == [":9\r\n"] || replies == [":12\r\n"], "{replies:?}");
}

#[test]
fn a_full_disk_is_reported_at_once_and_reads_continue() {
    let mut quiet = Quiet::new(1);
    quiet.say(0, "APPEND k1 <a>\r\n");
    assert_eq!(quiet.replies(0, 100_000), [":6\r\n"]);
    quiet.group().full_until_us = u64::MAX;
    for _ in 0..10 {
        quiet.say(0, "APPEND k1 <b>\r\nAPPEND k1 <c>\r\n");
        assert_eq!(quiet.replies(0, 150_000), ["-ERR disk full\r\n"; 2]);
        quiet.say(0, "GET k1\r\n");
        assert_eq!(quiet.replies(0, 5_000), ["$6\r\nk1=<a>\r\n"]);
    }
    quiet.group().full_until_us = 0;
    quiet.say(0, "APPEND k1 <d>\r\n");
    assert_eq!(quiet.replies(0, 150_000), [":9\r\n"]);
}
