//! The return of a partition's time after clocks that were ahead, and what must not come back with it.

use super::*;
use crate::clock::Trust;
use crate::shard::machine::distributed::testing::{attempt, command, hold, release};
use ringfort_ring::PartitionId;
use ringfort_wire::distributed::{ALL_HOLDS, Step, Writes};

const DAY_MS: u64 = 86_400_000;

impl Trio {
    /// A group whose nodes have the time of the majority.
    fn with_agreed_time() -> Self {
        let mut trio = Self::new();
        for group in &mut trio.groups {
            group.set_cluster_time(ClusterTime::own(Trust::Agreed), 0);
        }
        trio
    }

    /// Sends a command to a replica, which has yet to propose it. Returns the id of the request.
    fn send_text(&mut self, replica: usize, text: &str) -> u64 {
        self.ticks += HEARTBEAT_TICKS;
        let (id, body) = (self.ticks as u64, command(text));
        let (group, ports) = (&mut self.groups[replica - 1], &mut self.ports[replica - 1]);
        match machine::parse(&body).is_some_and(|(_, command, _)| command.spec().is_write) {
            true => group.write(OpKind::Command, Self::submission(id, &body), ports),
            false => group.read_as_replica(
                Self::submission(id, &body),
                self.now,
                ports,
                &mut self.executed[replica - 1],
            ),
        }
        id
    }

    fn call_text(&mut self, text: &str) -> String {
        let id = self.send_text(1, text);
        self.settle();
        self.answers(id).concat().replace("\r\n", " ")
    }

    /// Logs an entry while the clocks are a day ahead, and corrects them.
    fn log_a_day_ahead(&mut self, text: &str) -> String {
        self.now.wall_ms += DAY_MS;
        let reply = self.call_text(text);
        self.now.wall_ms -= DAY_MS;
        reply
    }
}

#[test]
fn the_first_write_after_a_correction_has_the_right_time() {
    let mut trio = Trio::with_agreed_time();
    trio.log_a_day_ahead("SET k ahead");
    assert_eq!(trio.call_text(&format!("SET k new PXAT {}", trio.now.wall_ms + 5_000)), "+OK");
    assert_eq!(trio.call_text("PTTL k"), ":5000");
    trio.tick(2 * HEARTBEAT_TICKS);
    assert!(trio.groups.iter().all(|group| group.digest() == trio.groups[0].digest()));
}

#[test]
fn an_idle_partition_returns_by_itself() {
    let mut trio = Trio::with_agreed_time();
    trio.log_a_day_ahead("SET k ahead");
    trio.groups[0].expire(trio.now);
    trio.settle();
    assert_eq!(trio.groups[0].time_ms(trio.now), trio.now.wall_ms);
}

#[test]
fn the_time_does_not_return_to_a_guess() {
    let mut trio = Trio::with_agreed_time();
    trio.groups[0].set_cluster_time(ClusterTime::own(Trust::Guessed), 0);
    trio.log_a_day_ahead("SET k ahead");
    assert_eq!(trio.call_text("SET k new"), "+OK");
    assert_eq!(trio.groups[0].log_time_ms(), trio.now.wall_ms + DAY_MS);
}

#[test]
fn keys_and_fields_that_the_log_has_shown_as_expired_do_not_return() {
    let mut trio = Trio::with_agreed_time();
    let fields: String = (0..100).map(|n| format!(" f{n} v")).collect();
    trio.call_text(&format!("HSETEX h EX 60 FIELDS 100{fields}"));
    trio.call_text("HSET h lasting v");
    trio.call_text(&format!("MSETEX 100{fields} EX 60"));
    assert_eq!(trio.log_a_day_ahead("HLEN h"), ":1");
    let id = trio.send_text(1, "SET k v");
    while trio.answers(id).is_empty() {
        trio.groups[0].allow_expiry_batch();
        trio.settle();
    }
    assert_eq!(trio.groups[0].log_time_ms(), trio.now.wall_ms);
    assert_eq!([trio.call_text("HLEN h"), trio.call_text("DBSIZE")], [":1", ":2"]);
}

#[test]
fn the_pieces_of_a_holder_pass_the_writes_that_wait_for_the_return() {
    let mut trio = Trio::with_agreed_time();
    let take_step = |trio: &mut Trio, id, step: &[u8]| {
        trio.groups[0].write(OpKind::Command, Trio::submission(id, step), &mut trio.ports[0]);
        trio.settle();
        trio.answers(id).len()
    };
    trio.call_text("SET held v PX 100");
    assert_eq!(take_step(&mut trio, 1_000, &hold(1, "held")), 1);
    // The key expires in the log, and the hold keeps it from being deleted.
    trio.log_a_day_ahead("SET other ahead");
    let waiting = trio.send_text(1, "SET other new");
    trio.settle();
    assert!(trio.answers(waiting).is_empty());

    let (id, home, writes) = (attempt(1), PartitionId(0), Writes::new(&[]));
    let piece = Step::Stage { id, home, known_fence: u64::MAX, growth: 1, position: 0, writes };
    assert_eq!(take_step(&mut trio, 1_001, &piece.encode()), 1);
    assert_eq!(take_step(&mut trio, 1_002, &release(1, ALL_HOLDS)), 1);
    assert_eq!(trio.answers(waiting), ["+OK"]);
}

#[test]
fn a_key_that_a_read_has_only_hidden_does_not_return() {
    for (read, reply) in [("KEYS *k1", "*0"), ("SORT_RO l BY nosort GET {l}k*", "*1 $-1")] {
        let mut trio = Trio::with_agreed_time();
        trio.call_text("SET {l}k1 v EX 60");
        trio.call_text("RPUSH l 1");
        assert_eq!(trio.log_a_day_ahead(read), reply);
        assert_eq!(trio.call_text("GET {l}k1"), "$-1", "after {read}");
    }
}

#[test]
fn a_follower_shows_a_key_as_expired_only_when_the_log_does() {
    let mut trio = Trio::with_agreed_time();
    trio.call_text("SET k v PX 50");
    trio.tick(2 * HEARTBEAT_TICKS);
    let id = trio.send_text(2, "GET k");
    trio.tick(HEARTBEAT_TICKS);
    assert!(trio.answers(id).is_empty());
    trio.groups[0].expire(trio.now);
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(trio.answers(id), ["$-1"]);
}

#[test]
fn a_deletion_from_before_the_return_spares_later_fields() {
    let mut trio = Trio::with_agreed_time();
    trio.call_text("HSETEX h EX 60 FIELDS 1 old v");
    trio.now.wall_ms += DAY_MS;
    trio.groups[0].cx.stamp(trio.now);
    trio.send_text(1, "HSETEX h EX 60 FIELDS 1 new v");
    let read = Submission { is_after_queued: false, ..Trio::submission(1, &[]) };
    let body = command("HLEN h");
    trio.delays_writes = true;
    trio.groups[0].read(
        Submission { body: &body, ..read },
        trio.now,
        &mut trio.ports[0],
        &mut trio.executed[0],
    );
    trio.settle();
    trio.now.wall_ms -= DAY_MS;
    trio.delays_writes = false;
    trio.settle();
    assert_eq!(trio.answers(1), [":2"]);
}

#[test]
fn tokens_and_stream_ids_still_grow_and_scripts_get_the_right_time() {
    let mut trio = Trio::with_agreed_time();
    let number = |reply: String| reply[1..].parse::<u64>().unwrap();
    let token = number(trio.log_a_day_ahead("LOCK.ACQUIRE a me 1000"));
    let id = trio.log_a_day_ahead("XADD s * f v");
    let time = "EVAL return(tonumber(redis.call('TIME')[1])) 0";
    assert_eq!(number(trio.log_a_day_ahead(time)), (trio.now.wall_ms + DAY_MS) / 1000);
    assert_eq!(number(trio.call_text("LOCK.ACQUIRE b me 1000")), token + 1);
    assert_eq!(trio.call_text("XADD s * f v"), id.replace("-0", "-1"));
    assert_eq!(number(trio.call_text(time)), trio.now.wall_ms / 1000);
}

#[test]
fn a_new_leader_does_not_undo_a_return_that_it_has_not_applied() {
    let mut trio = Trio::with_agreed_time();
    trio.log_a_day_ahead("SET k ahead");
    trio.tick(2 * HEARTBEAT_TICKS);
    assert_eq!(trio.groups[1].cx.stamp(trio.now), trio.now.wall_ms);
}
