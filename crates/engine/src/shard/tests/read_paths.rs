//! Crosses every read path with every reason for which a slot makes a read wait.

use super::acceptance::marked;
use super::*;
use crate::shard::fast_path::FastRead;
use crate::shard::machine::distributed::testing::{command, hold, release};
use crate::shard::reads::PartRead;
use ringfort_resp::ReplyWriter;
use ringfort_wire::distributed::ALL_HOLDS;

#[derive(Debug, Clone, Copy)]
pub(super) enum Path {
    General,
    Fast,
    Bundled,
    /// The fields are positions in [`Trio::groups`].
    Follower {
        leader: usize,
        follower: usize,
    },
}

/// Why a read of the key `b` must wait.
#[derive(Debug, Clone, Copy)]
enum Reason {
    Held,
    /// A write of `b` waits for another slot, which is held.
    WaitingWrite,
    /// A transaction waits for `b` and for another slot, which is held.
    WaitingHold,
    Accepted,
}

impl Trio {
    /// Commits a write, and lets the followers apply it.
    fn commit_write(&mut self, body: &[u8]) {
        assert!(!self.accepts(body));
        self.commit();
    }

    fn begin_wait(&mut self, reason: Reason) {
        match reason {
            Reason::Held => self.commit_write(&hold(1, "b")),
            Reason::WaitingWrite => {
                self.commit_write(&hold(1, "a"));
                self.commit_write(&command("MSET a 1 b 1"));
            }
            Reason::WaitingHold => {
                self.commit_write(&hold(1, "a"));
                self.commit_write(&hold(2, "a b"));
            }
            Reason::Accepted => {
                self.commit();
                assert!(self.accepts(&marked("SET b 1")));
            }
        }
    }

    fn end_waits(&mut self) {
        (1..=2).for_each(|attempt| self.commit_write(&release(attempt, ALL_HOLDS)));
    }

    /// Whether `path` answers a GET of `key` without waiting.
    pub(super) fn answers_at_once(&mut self, path: Path, key: &str) -> bool {
        let (text, mut out) = (format!("GET {key}"), Vec::new());
        let spot = self.groups[0].store().unwrap().key_location(key.as_bytes()).unwrap();
        let args = [key.as_bytes()].into_iter();
        let read = FastRead { command: Command::Get, args, spot, room: usize::MAX, copies_large: false };
        let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
        match path {
            Path::General => {
                self.ports[0].replies.clear();
                self.read_text(1, &text);
                !self.answers(1).is_empty()
            }
            Path::Fast => self.groups[0].read_fast_path(read, self.now, reply, &mut self.executed[0]),
            Path::Bundled => {
                let part = self.groups[0].read_part(&command(&text), 100, self.now, &mut out);
                matches!(part, PartRead::Executed { .. })
            }
            Path::Follower { leader, follower } => {
                let answer = self.groups[leader].read_index(self.now).unwrap();
                self.groups[follower].follow_read_index(&answer);
                self.settle();
                self.groups[follower].read_as_follower(read, &answer, reply, &mut self.executed[follower])
            }
        }
    }
}

#[test]
fn every_path_waits_for_every_reason_and_only_in_its_slot() {
    for path in [Path::General, Path::Fast, Path::Bundled, Path::Follower { leader: 0, follower: 1 }] {
        for reason in [Reason::Held, Reason::WaitingWrite, Reason::WaitingHold, Reason::Accepted] {
            let mut trio = Trio::new().with_distant_followers();
            trio.begin_wait(reason);
            assert!(trio.answers_at_once(path, "c"), "{path:?}, {reason:?}: another slot");
            assert!(!trio.answers_at_once(path, "b"), "{path:?}, {reason:?}");
            trio.end_waits();
            assert!(trio.answers_at_once(path, "b"), "{path:?}, {reason:?}: afterwards");
        }
    }
}

#[test]
fn no_path_reads_a_sealed_state() {
    let mut trio = Trio::new().with_distant_followers();
    let earlier = trio.groups[0].read_index(trio.now).unwrap();
    trio.groups[0].request_seal(1);
    trio.commit();
    assert!(!trio.answers_at_once(Path::Fast, "b") && !trio.answers_at_once(Path::Bundled, "b"));
    trio.read_text(1, "GET b");
    trio.settle();
    assert_eq!(trio.answers(1), ["Busy"]);
    assert!(trio.groups[0].read_index(trio.now).is_none());

    let (spot, mut out) = (trio.groups[1].store().unwrap().key_location("b").unwrap(), Vec::new());
    let read = FastRead {
        command: Command::Get,
        args: [&b"b"[..]].into_iter(),
        spot,
        room: usize::MAX,
        copies_large: false,
    };
    let reply = &mut ReplyWriter::new(&mut out, Protocol::Resp2);
    assert!(!trio.groups[1].read_as_follower(read, &earlier, reply, &mut trio.executed[1]));
}
