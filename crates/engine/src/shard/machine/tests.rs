use super::out_of_memory::may_need_memory;
use super::*;
use ringfort_resp::Rules;
use ringfort_store::{MemoryLimit, Policy};
use ringfort_wire::entry::EntryBuilder;

fn incr(session: u64, seq: u64, acked: u64) -> Vec<u8> {
    entry(level::FIRST, (Command::Incr, &[b"k"]), session, seq, acked)
}

fn entry(level: u16, command: (Command, &[&[u8]]), session: u64, seq: u64, acked: u64) -> Vec<u8> {
    let (command, args) = command;
    let mut body = Vec::new();
    CommandBody::encode(&mut body, command as u16, Protocol::Resp2, args.iter());
    let mut builder = EntryBuilder::default();
    builder.push(&Op { kind: OpKind::Command, database: 0, session, seq, acked, body: &body });
    builder.finish(level, 1000, 7)
}

fn apply(machine: &mut PartitionMachine, index: u64, entry: &[u8]) -> String {
    let mut out = String::new();
    machine.apply(index, entry, |_, status| out = format!("{status:?}")).unwrap();
    out
}

fn with_session() -> PartitionMachine {
    let mut machine = PartitionMachine::new(0, 16383);
    let mut builder = EntryBuilder::default();
    builder.push(&Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" });
    assert_eq!(apply(&mut machine, 1, &builder.finish(1, 1, 0)), "Opened(65536)");
    machine
}

#[test]
fn a_write_sent_again_is_answered_not_repeated() {
    let mut machine = with_session();
    let first = apply(&mut machine, 2, &incr(65536, 1, 0));
    assert_eq!(apply(&mut machine, 3, &incr(65536, 1, 0)), first);
    assert_ne!(apply(&mut machine, 4, &incr(65536, 2, 1)), first);
}

#[test]
fn a_command_waits_for_its_level() {
    let mut machine = with_session();
    let sadd: (_, &[&[u8]]) = (Command::SAdd, &[b"s", b"member"]);
    let early = apply(&mut machine, 2, &entry(2, sadd, 65536, 1, 0));
    assert_eq!(machine.store.len(), 0, "a replica of the version before has no sets");
    let sent_again = apply(&mut machine, 3, &entry(3, sadd, 65536, 1, 0));
    assert_eq!(sent_again, early);
    apply(&mut machine, 4, &entry(3, sadd, 65536, 2, 0));
    assert_eq!(machine.store.len(), 1);
}

#[test]
fn a_gap_executes_nothing() {
    let mut machine = with_session();
    let before = machine.store.digest();
    assert_eq!(apply(&mut machine, 2, &incr(65536, 2, 0)), "Gap(0)");
    assert_eq!(machine.store.digest(), before);
}

#[test]
fn a_session_continues_after_acknowledged_writes_are_lost() {
    let mut machine = with_session();
    apply(&mut machine, 2, &incr(65536, 1, 0));
    // Writes 2 to 7 were acknowledged in a part of the log that has been lost.
    let next = apply(&mut machine, 3, &incr(65536, 8, 7));
    assert!(next.starts_with("Done"), "{next}");
    assert_eq!(apply(&mut machine, 4, &incr(65536, 8, 7)), next, "answered, not repeated");
    let before = machine.store.digest();
    for seq in 1..=7 {
        apply(&mut machine, 5, &incr(65536, seq, seq - 1));
        assert_eq!(machine.store.digest(), before, "a late copy of {seq} executes nothing");
    }
    assert_eq!(
        apply(&mut machine, 6, &incr(65536, 10, u64::MAX)),
        apply(&mut machine, 7, &incr(65536, 10, 9))
    );
}

#[test]
fn an_unknown_session_executes_nothing() {
    let mut machine = with_session();
    assert_eq!(apply(&mut machine, 2, &incr(9, 1, 0)), "NoSession");
    assert_eq!(machine.store.len(), 0);
}

#[test]
fn a_skipped_seq_is_never_executed() {
    let mut machine = with_session();
    let mut builder = EntryBuilder::default();
    builder.push(&Op { kind: OpKind::Skip, database: 0, session: 65536, seq: 1, acked: 0, body: b"" });
    apply(&mut machine, 2, &builder.finish(1, 1, 0));
    assert!(apply(&mut machine, 3, &incr(65536, 1, 0)).starts_with("Done"));
    assert_eq!(machine.store.len(), 0);
}

#[test]
fn snapshot_carries_sessions() {
    let mut machine = with_session();
    let first = apply(&mut machine, 2, &incr(65536, 1, 0));
    let mut restored = restored(&mut machine);
    assert_eq!(restored.digest(), machine.digest());
    assert_eq!(apply(&mut restored, 3, &incr(65536, 1, 0)), first);
}

/// Opens a session at `level`, then advances the clock by an hour at once. Returns whether the session survives.
fn survives_a_leap(level: u16, is_restored: bool) -> bool {
    const HOUR_MS: u64 = 3_600_000;
    let open = Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" };
    let skip = Op { kind: OpKind::Skip, database: 0, session: 9, seq: 1, acked: 0, body: b"" };
    let mut machine = PartitionMachine::new(0, 16383);
    for (index, op, time_ms) in [(1, &open, 1_000), (2, &skip, 1_000 + HOUR_MS), (3, &skip, 1_001 + HOUR_MS)]
    {
        let mut builder = EntryBuilder::default();
        builder.push(op);
        apply(&mut machine, index, &builder.finish(level, time_ms, 0));
        if is_restored {
            let before = machine.digest();
            machine = restored(&mut machine);
            assert_eq!((machine.digest(), machine.level()), (before, level));
        }
    }
    machine.sessions.last(65536).is_some()
}

fn restored(machine: &mut PartitionMachine) -> PartitionMachine {
    let mut bytes = Vec::new();
    machine.snapshot_begin();
    while !machine.snapshot_next(1, &mut bytes) {}
    let mut restorer = machine.restorer();
    bytes.chunks(5).try_for_each(|piece| restorer.push(piece)).unwrap();
    restorer.finish().unwrap()
}

#[test]
fn a_clock_that_leaps_ahead_ends_no_session_from_level_2_on() {
    for is_restored in [false, true] {
        assert!(!survives_a_leap(level::FIRST, is_restored), "as the first version executes it");
        assert!(survives_a_leap(2, is_restored));
    }
}

#[test]
fn a_session_that_is_silent_for_long_is_forgotten_at_each_level() {
    for level in level::FIRST..=level::NEWEST {
        let mut machine = with_session();
        for minute in 1..=12 {
            apply(&mut machine, 1 + minute, &EntryBuilder::default().finish(level, 1 + minute * 60_000, 0));
            assert_eq!(machine.sessions().next().is_none(), 10 < minute, "level {level}, minute {minute}");
        }
    }
}

#[test]
fn a_level_never_falls_and_a_later_one_is_not_read() {
    let mut machine = with_session();
    for level in [2, 1] {
        apply(&mut machine, 2, &EntryBuilder::default().finish(level, 5, 0));
        assert_eq!(machine.level(), 2);
    }
    machine.rules = Rules::at(level::NEWEST + 1);
    let mut bytes = Vec::new();
    machine.snapshot_begin();
    while !machine.snapshot_next(1, &mut bytes) {}
    let refused = machine.restorer().push(&bytes).unwrap_err().to_string();
    assert!(refused.contains("install the version of Ringfort that the other nodes have"), "{refused}");
}

fn entry_of(ops: &[(OpKind, &[u8])]) -> Vec<u8> {
    let mut builder = EntryBuilder::default();
    for (kind, body) in ops {
        builder.push(&Op { kind: *kind, database: 0, session: 0, seq: 0, acked: 0, body });
    }
    builder.finish(1, 1000, 7)
}

fn command(line: &str) -> Vec<u8> {
    let words: Vec<&str> = line.split(' ').collect();
    let spec = ringfort_resp::commands::lookup(words[0].as_bytes()).unwrap();
    let mut body = Vec::new();
    CommandBody::encode(&mut body, spec.command as u16, Protocol::Resp2, words[1..].iter());
    body
}

#[test]
fn a_full_partition_refuses_what_may_need_memory() {
    let mut machine = PartitionMachine::new(0, 16383);
    let limit = MemoryLimit { quota_bytes: 40, ..MemoryLimit::default() };
    apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode())]));
    let mut index = 1;
    let mut run = |machine: &mut PartitionMachine, line: &str| {
        index += 1;
        apply(machine, index, &entry_of(&[(OpKind::Command, &command(line))]))
    };
    let oom = format!("{:?}", Status::Done(format!("-{OUT_OF_MEMORY}\r\n").as_bytes()));
    let ok = format!("{:?}", Status::Done(OK));
    assert_eq!(run(&mut machine, "SET a 12345"), ok, "38 bytes");
    assert_eq!(run(&mut machine, "SET b 12345"), ok, "the limit was not passed before it");
    for line in ["SET a 1", "APPEND a 1", "INCR n", "MSET x 1", "COPY a c"] {
        assert_eq!(run(&mut machine, line), oom, "{line}");
    }
    for line in ["GET a", "EXPIRE a 10", "PERSIST a", "DEL a"] {
        assert_ne!(run(&mut machine, line), oom, "{line}");
    }
    assert_eq!(run(&mut machine, "SET a 1"), ok, "there is room again");
}

#[test]
fn of_xgroup_only_what_creates_may_need_memory() {
    for (line, expected) in [("XGROUP create s g 0", true), ("XGROUP DESTROY s g", false), ("XGROUP", false)]
    {
        let bytes = command(line);
        assert_eq!(
            may_need_memory(Command::XGroup, &CommandBody::decode(&bytes).unwrap()),
            expected,
            "{line}"
        );
    }
}

#[test]
fn a_full_partition_takes_back_what_was_popped() {
    let mut machine = PartitionMachine::new(0, 16383);
    let limit = MemoryLimit { quota_bytes: 1, ..MemoryLimit::default() }.encode();
    apply(&mut machine, 1, &entry_of(&[(OpKind::Command, &command("SET a 1")), (OpKind::Limit, &limit)]));
    assert!(machine.store().is_full());
    for (index, line) in (2..).zip(["lpush l x", "rpush r x", "zadd z NX 1.5e0 m"]) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let reply = apply(&mut machine, index, &entry(level::SCRIPTS, (Command::PutBack, &args), 0, 0, 0));
        assert_eq!(reply, format!("{:?}", Status::Done(b":1\r\n")), "{line}");
    }
}

#[test]
fn no_copy_is_stored_far_beyond_the_limit() {
    let mut machine = PartitionMachine::new(0, 16383);
    let limit = MemoryLimit { quota_bytes: 40, policy: Policy::AllKeysLru, ..MemoryLimit::default() };
    apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode())]));
    let run =
        |machine: &mut _, line: &str| apply(machine, 2, &entry_of(&[(OpKind::Command, &command(line))]));
    let ok = format!("{:?}", Status::Done(OK));
    for line in ["SET a 12345", "SET b 12345", "SET c 12345"] {
        assert_eq!(run(&mut machine, line), ok);
    }
    let copied = run(&mut machine, "COPY a d");
    apply(&mut machine, 3, &EntryBuilder::default().finish(3, 1000, 7));
    assert_ne!(run(&mut machine, "COPY a e"), copied, "the first level has no such rule");
    assert_eq!(machine.store.len(), 4);
    assert_eq!(run(&mut machine, "SET e 12345"), ok, "room is made for what is new");
}

#[test]
fn a_read_without_touch_is_no_use() {
    let mut machine = PartitionMachine::new(0, 16383);
    let limit = MemoryLimit { policy: Policy::AllKeysLfu, ..MemoryLimit::default() };
    let set = command("SET a 1");
    apply(&mut machine, 1, &entry_of(&[(OpKind::Limit, &limit.encode()), (OpKind::Command, &set)]));
    let read = |body: &[u8]| {
        let mut reply = Vec::new();
        assert_eq!(machine.read(1000, 0, 0, body, &mut reply), ReadOutcome::Done);
        String::from_utf8(reply).unwrap()
    };
    let mut get = command("GET a");
    CommandBody::mark_no_touch(&mut get);
    assert_eq!(read(&get), "$1\r\n1\r\n");
    assert_eq!(read(&command("OBJECT FREQ a")), ":5\r\n");
    assert_eq!(read(&command("GET a")), "$1\r\n1\r\n");
    assert_eq!(read(&command("OBJECT FREQ a")), ":6\r\n", "the first use always counts");
}

#[test]
fn snapshot_carries_the_memory_limit() {
    let mut machine = with_session();
    let before = machine.digest();
    let limit = MemoryLimit { quota_bytes: 9, ..MemoryLimit::default() };
    apply(&mut machine, 2, &entry_of(&[(OpKind::Limit, &limit.encode())]));
    assert_ne!(machine.digest(), before, "replicas with other limits are not equal");
    machine.snapshot_begin();
    let mut bytes = Vec::new();
    while !machine.snapshot_next(1, &mut bytes) {}
    let mut restorer = machine.restorer();
    restorer.push(&bytes).unwrap();
    let restored = restorer.finish().unwrap();
    assert_eq!((restored.store().limit(), restored.digest()), (&limit, machine.digest()));
}

#[test]
fn an_unreadable_memory_limit_executes_nothing() {
    let mut machine = PartitionMachine::new(0, 16383);
    let entry = entry_of(&[(OpKind::Command, &command("SET a 1")), (OpKind::Limit, &[9; 21])]);
    assert!(machine.apply(1, &entry, |_, _| ()).is_err());
    assert_eq!(machine.store().len(), 0);
}

#[test]
fn log_time_never_goes_back() {
    let mut machine = with_session();
    apply(&mut machine, 2, &incr(65536, 1, 0));
    let mut builder = EntryBuilder::default();
    builder.push(&Op { kind: OpKind::OpenSession, database: 0, session: 0, seq: 0, acked: 0, body: b"" });
    apply(&mut machine, 3, &builder.finish(1, 5, 0));
    assert_eq!(machine.log_time_ms(), 1000);
}
