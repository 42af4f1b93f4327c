use super::*;
use crate::laws::bounded_replies;
use crate::shard::machine::PartitionMachine;
use ringfort_resp::{Command, Protocol, level};
use ringfort_wire::entry::{EntryBuilder, Op, OpKind};
use ringfort_wire::request::{CommandBody, Status};

/// A partition with a list of large elements.
struct Queue {
    machine: PartitionMachine,
    level: u16,
    index: u64,
}

impl Queue {
    fn new(level: u16, elements: usize, element_bytes: usize) -> Self {
        let mut queue = Self { machine: PartitionMachine::new(0, 16383), level, index: 0 };
        for letter in (b'a'..).take(elements) {
            queue.write((0, 0, 0), Command::RPush, &[b"q", &vec![letter; element_bytes]]);
        }
        queue
    }

    /// Applies an operation and returns its status. A reply is reduced to its last letter, or its error.
    fn apply(&mut self, op: &Op<'_>) -> String {
        let (mut builder, mut answer) = (EntryBuilder::default(), String::new());
        builder.push(op);
        self.index += 1;
        let entry = builder.finish(self.level, self.index, 0);
        let keep = |_, status: Status<'_>| {
            answer = match status {
                Status::Done(error @ [b'-', ..]) => String::from_utf8_lossy(&error[..20]).into(),
                Status::Done([.., letter, _, _]) => char::from(*letter).into(),
                other => format!("{other:?}"),
            }
        };
        self.machine.apply(self.index, &entry, keep).unwrap();
        answer
    }

    fn open(&mut self, body: &[u8]) -> u64 {
        self.apply(&Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body });
        self.index << 16
    }

    fn write(&mut self, (session, seq, acked): (u64, u64, u64), command: Command, args: &[&[u8]]) -> String {
        let mut body = Vec::new();
        CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
        self.apply(&Op { kind: OpKind::Command, database: 0, session, seq, acked, body: &body })
    }

    fn pop(&mut self, session: u64, seq: u64, acked: u64) -> String {
        self.write((session, seq, acked), Command::LPop, &[b"q"])
    }
}

#[test]
fn a_full_session_executes_nothing_until_its_replies_are_acknowledged() {
    let mut queue = Queue::new(level::BOUNDS, 4, 1 << 20);
    let session = queue.open(&[]);
    assert_eq!([1, 2, 3, 4].map(|seq| queue.pop(session, seq, 0)), ["a", "b", "Gap(2)", "Gap(2)"]);
    queue.machine.pass_through_snapshot();
    assert_eq!([2, 3].map(|seq| queue.pop(session, seq, 0)), ["b", "Gap(2)"]);
    assert_eq!([3, 4].map(|seq| queue.pop(session, seq, 1)), ["c", "Gap(3)"]);
    assert_eq!(bounded_replies(&queue.machine.session_bytes()), Ok(()));
    queue.apply(&Op { kind: OpKind::Skip, database: 0, session, seq: 4, acked: 3, body: &[] });
    assert_eq!(queue.machine.held_reply_bytes(), 0);
}

#[test]
fn a_session_of_level_6_is_never_full() {
    let mut queue = Queue::new(level::SCRIPTS, 4, 1 << 20);
    let session = queue.open(&[]);
    assert_eq!([1, 2, 3, 4].map(|seq| queue.pop(session, seq, 0)), ["a", "b", "c", "d"]);
    queue.machine.drop_replies();
    assert_eq!(queue.pop(session, 1, 0), "a");
    assert!(bounded_replies(&queue.machine.session_bytes()).is_err());
}

#[test]
fn the_operation_that_opens_a_session_may_name_its_bound() {
    let mut queue = Queue::new(level::BOUNDS, 3, 100);
    let session = queue.open(&0_u32.to_le_bytes());
    queue.machine.pass_through_snapshot();
    assert_eq!([1, 2].map(|seq| queue.pop(session, seq, 0)), ["a", "Gap(1)"]);
}

#[test]
fn a_partition_drops_the_replies_of_its_oldest_sessions_and_repeats_none_of_their_writes() {
    let mut queue = Queue::new(level::BOUNDS, 10, 8 << 20);
    let sessions: Vec<u64> = (0..9).map(|_| queue.open(&[])).collect();
    for &session in &sessions {
        queue.pop(session, 1, 0);
        assert!(queue.machine.held_reply_bytes() <= PARTITION_REPLY_BYTES_MAX);
    }
    assert_eq!(queue.pop(sessions[0], 1, 0), "-ERR outcome unknown");
    assert_eq!(queue.pop(sessions[8], 1, 0), "i");
    assert_eq!(queue.pop(sessions[0], 2, 1), "j");
}

#[test]
fn a_replica_that_drops_replies_keeps_the_state_of_the_others() {
    let mut queue = Queue::new(level::BOUNDS, 2, 3 << 20);
    let session = queue.open(&[]);
    queue.pop(session, 1, 0);
    let state = |machine: &PartitionMachine| (machine.digest(), machine.reply_hashes().collect::<Vec<_>>());
    let before = state(&queue.machine);
    queue.machine.drop_replies();
    queue.machine.pass_through_snapshot();
    assert_eq!((state(&queue.machine), queue.machine.held_reply_bytes()), (before, 0));
    assert_eq!(queue.pop(session, 2, 0), "Gap(1)", "a dropped reply still counts");
}
