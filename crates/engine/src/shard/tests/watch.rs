//! WATCH on a group: its `Track` goes through the log, and outlives the leader.

use super::*;
use ringfort_resp::reply;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion};

impl Trio {
    /// Settles, and takes the only reply that a replica has sent.
    fn take_reply(&mut self, replica: usize) -> String {
        self.settle();
        self.tick(1);
        let [(_, text)] = std::mem::take(&mut self.ports[replica - 1].replies)
            .into_iter()
            .filter(|(origin, _)| *origin != Origin::None)
            .collect::<Vec<_>>()
            .try_into()
            .unwrap();
        text
    }

    /// Watches a key, and returns it in the encoding for EXEC.
    fn watch(&mut self, replica: usize, key: &[u8]) -> Vec<u8> {
        let body = body(Command::Watch, &[key]);
        let (ports, executed) = (&mut self.ports[replica - 1], &mut self.executed[replica - 1]);
        self.groups[replica - 1].read(Self::submission(1, &body), self.now, ports, executed);
        let answer = self.take_reply(replica) + "\r\n";
        let number = reply::integer(reply::array_elements(answer.as_bytes()).unwrap()[0]).unwrap();
        let (seen, mut watched) = (WatchedVersion::from_number(number.cast_unsigned()), Vec::new());
        WatchedKey { seen, database: 0, key }.encode(&mut watched);
        watched
    }

    fn run(&mut self, replica: usize, command: Command, args: &[&[u8]]) -> String {
        self.write(replica, 1, args, command);
        self.take_reply(replica)
    }

    /// Writes enough other keys to overwrite nearly all shared versions.
    fn write_others(&mut self, replica: usize) {
        let keys: Vec<String> = (0..8000).map(|n| format!("{{t}}other:{n}")).collect();
        let pairs: Vec<&[u8]> = keys.iter().flat_map(|key| [key.as_bytes(), b"v"]).collect();
        assert_eq!(self.run(replica, Command::MSet, &pairs), "+OK");
    }
}

#[test]
fn beside_a_busy_writer_only_changed_keys_abort_also_across_a_failover() {
    let mut trio = Trio::new();
    let watched: Vec<_> = (0..200).map(|n| trio.watch(1, format!("job:{n}").as_bytes())).collect();
    trio.write_others(1);
    trio.run(1, Command::Set, &[b"job:0", b"v"]);
    trio.run(1, Command::Del, &[b"job:0"]);
    trio.cut = vec![1];
    trio.tick(4 * ELECTION_TICKS_MAX);
    let leader = (2..=3).find(|replica| trio.groups[replica - 1].raft().is_leader()).unwrap();
    trio.write_others(leader);
    for (n, watched) in watched.iter().enumerate() {
        assert_eq!(trio.run(leader, Command::Exec, &[watched, b""]), if n == 0 { "*-1" } else { "*0" });
    }
}

#[test]
fn fields_that_expired_before_the_watch_are_no_change() {
    let mut trio = Trio::new();
    trio.run(1, Command::HSet, &[b"h", b"a", b"1", b"b", b"2"]);
    trio.run(1, Command::HPExpire, &[b"h", b"1000", b"FIELDS", b"1", b"a"]);
    trio.now.wall_ms += 2000;
    let watched = trio.watch(1, b"h");
    assert_eq!(trio.run(1, Command::Exec, &[&watched, b""]), "*0");
}
