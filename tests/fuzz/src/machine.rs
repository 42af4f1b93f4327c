//! Fuzzes the state machine of a partition with log entries.
//!
//! - No entry causes a panic, and a malformed entry changes nothing.
//! - Two replicas that apply the same entries give the same replies and have the same digest, even though one serves
//!   reads and the other writes a snapshot in the meantime.
//! - A third replica that starts from a snapshot agrees with them on every later entry.
//! - Reads do not change the digest, and the store's invariants hold.

use ringfort_cluster::meta::MetaMachine;
use ringfort_engine::shard::SnapshotError;
use ringfort_engine::shard::machine::{PartitionMachine, ReadOutcome};
use ringfort_resp::{Command, Keys, Protocol, level};
use ringfort_ring::{PartitionId, slot_of};
use ringfort_store::{Evictor, MemoryLimit, Name, Policy, Store};
use ringfort_wire::distributed::{
    AttemptId, Decision, HoldName, OrderedBatch, Step, Write, WriteSource, Writes, step_of,
};
use ringfort_wire::entry::{Entry, EntryBuilder, Op, OpKind};
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{WatchedKey, WatchedVersion, put_command};
use std::sync::OnceLock;

use super::input::Input;

/// Last slot of the partition. There are few slots, because each one allocates a table. They include the slot
/// of database 16, but not that of database 31, whose commands the partition must refuse.
pub const LAST_SLOT: u16 = 63;

/// Maximum number of entries applied for one input.
const ENTRIES_MAX: usize = 100;

/// Runs the target. Layout: mode (1), then a sequence of entries (see [`apply_script`]). Mode 0xff is instead followed
/// by one raw entry, which is applied to a partition and to the meta group.
pub fn run(data: &[u8]) {
    let mut input = Input(data);
    if input.u8() == 0xff {
        return one_entry(input.rest());
    }
    let [mut leader, mut follower] = [(); 2].map(|()| PartitionMachine::new(0, LAST_SLOT));
    let mut evictor = Evictor::new(7);
    let mut late: Option<PartitionMachine> = None;
    let mut snapshot: Option<Vec<u8>> = None;
    for index in 1..=ENTRIES_MAX as u64 {
        if input.is_empty() {
            break;
        }
        match input.u8() % 8 {
            0 if snapshot.is_none() && late.is_none() => {
                follower.snapshot_begin();
                snapshot = Some(Vec::new());
                late = Some(restore([self::snapshot(&mut leader).as_slice()]).expect("a snapshot restores"));
            }
            1 => read(&leader, command, &mut input),
            2 => read(&leader, exec, &mut input),
            _ => {}
        }
        // The follower's snapshot advances only a little per entry, so that writes happen while it is in progress.
        if let Some(bytes) = &mut snapshot
            && follower.snapshot_next(64, bytes)
        {
            let of_follower = restore([bytes.as_slice()]).expect("a snapshot restores");
            of_follower.store().check_invariants();
            snapshot = None;
        }
        let entry = entry(&leader, &mut evictor, &mut input);
        let answers = apply(&mut leader, index, &entry);
        assert_eq!(apply(&mut follower, index, &entry), answers);
        if let Some(late) = &mut late {
            assert_eq!(apply(late, index, &entry), answers, "behind a snapshot");
        }
    }
    for other in [Some(&follower), late.as_ref()].into_iter().flatten() {
        assert_eq!(other.digest(), leader.digest());
        other.store().check_invariants();
    }
    leader.store().check_invariants();
}

/// Applies the entries that `input` describes. Layout of each: one ignored byte, then the input of [`entry`].
pub fn apply_script(machine: &mut PartitionMachine, input: &mut Input<'_>) {
    let mut evictor = Evictor::new(7);
    for index in 1..=ENTRIES_MAX as u64 {
        if input.is_empty() {
            break;
        }
        input.u8();
        let entry = entry(machine, &mut evictor, input);
        apply(machine, index, &entry);
    }
}

fn apply(machine: &mut PartitionMachine, index: u64, entry: &[u8]) -> Vec<String> {
    let mut answers = Vec::new();
    let log_time = machine.log_time_ms();
    let may_return =
        Entry::decode(entry).is_ok_and(|it| it.ops().flatten().any(|op| op.kind == OpKind::TimeReturn));
    let done = machine.apply(index, entry, |position, status| answers.push(format!("{position} {status:?}")));
    assert!(may_return || log_time <= machine.log_time_ms(), "log time goes back only by a return");
    answers.push(format!("{done:?}"));
    answers
}

/// Takes a complete snapshot of `machine`.
pub fn snapshot(machine: &mut PartitionMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    machine.snapshot_begin();
    while !machine.snapshot_next(100, &mut bytes) {}
    bytes
}

/// Restores a partition from the pieces of a snapshot.
///
/// # Errors
/// The bytes are not a valid snapshot.
pub fn restore<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<PartitionMachine, SnapshotError> {
    let mut restorer = PartitionMachine::new(0, LAST_SLOT).restorer();
    pieces.into_iter().try_for_each(|piece| restorer.push(piece))?;
    restorer.finish()
}

/// Applies arbitrary bytes as one entry, to a partition and to the meta group.
fn one_entry(bytes: &[u8]) {
    let mut machine = PartitionMachine::new(0, LAST_SLOT);
    let before = machine.digest();
    let mut answered = 0;
    if machine.apply(1, bytes, |_, _| answered += 1).is_err() && answered == 0 {
        assert_eq!(machine.digest(), before, "a malformed entry changes nothing");
    }
    machine.store().check_invariants();
    let [mut one, mut other] = [(); 2].map(|()| MetaMachine::default());
    for meta in [&mut one, &mut other] {
        let _ = meta.apply(super::frames::first_map_entry(), |_, _| ());
        let _ = meta.apply(bytes, |_, _| ());
    }
    assert_eq!(one.digest(), other.digest());
}

/// Builds a log entry. Layout: elapsed time (1), number of operations (1), the operations.
fn entry(machine: &PartitionMachine, evictor: &mut Evictor, input: &mut Input<'_>) -> Vec<u8> {
    const PASSES_MS: [u64; 8] = [0, 1, 1, 10, 100, 1000, 60_000, 3_600_000];
    let mut builder = EntryBuilder::default();
    let passed = input.one_of(&PASSES_MS);
    let time = machine.log_time_ms().max(1_700_000_000_000).saturating_add(passed);
    for _ in 0..1 + input.u8() % 4 {
        let (session, seq, acked, body);
        let mut database = 0;
        let kind = match input.u8() {
            choice @ 130..140 => {
                let database = [0, 1, 2, 15, 16][usize::from(choice) % 5];
                let names = (0..24).map(|n| Name { key: key(n), database });
                (session, seq, acked, body) = (0, 0, 0, Store::encode_tracked_names(names));
                OpKind::Track
            }
            140..160 if 5 <= machine.level() => {
                (session, seq, acked, body) = (0, 0, 0, exec(input));
                OpKind::Command
            }
            56..80 if level::BOUNDS <= machine.level() => {
                (session, seq, acked, body) = (0, 0, 0, step(input));
                OpKind::Command
            }
            choice @ 0..160 => {
                (session, seq, acked) = (0, 0, 0);
                body = in_database(
                    write(input),
                    match choice {
                        80..125 => 16,
                        125..130 => 31,
                        _ => 0,
                    },
                );
                OpKind::Command
            }
            160..200 => {
                // Guess the ID of a session that one of the first entries may have opened.
                session = u64::from(1 + input.u8() % 4) << 16;
                seq = input.number();
                acked = seq.saturating_sub(u64::from(input.u8() % 4));
                body = write(input);
                if input.u8() < 20 { OpKind::Skip } else { OpKind::Command }
            }
            200..215 => {
                (session, seq, acked, body) = (0, 0, 0, Vec::new());
                OpKind::OpenSession
            }
            215..225 => {
                (session, seq, acked) = (0, 0, 0);
                let due = machine.store().due(time, 1);
                database = due.first().map_or(0, |due| due.database);
                body = match due.first() {
                    Some(due) => {
                        database = due.database;
                        [&due.expires_at_ms.to_le_bytes()[..], &due.key].concat()
                    }
                    None => input.bytes().to_vec(),
                };
                OpKind::Expire
            }
            225..240 => {
                (session, seq, acked) = (0, 0, 0);
                let victims = machine.store().victims(evictor, 1, 1);
                body = match victims.first() {
                    Some(victim) => {
                        evictor.forget(victim.hash);
                        database = victim.database;
                        [&victim.digest.to_le_bytes()[..], &victim.key].concat()
                    }
                    None => input.bytes().to_vec(),
                };
                OpKind::Evict
            }
            240.. => {
                (session, seq, acked) = (0, 0, 0);
                let (_, policy) = Policy::ALL[usize::from(input.u8()) % Policy::ALL.len()];
                let [quota_bytes, samples] = [input.number(), input.number()];
                let samples = samples as u32;
                let limit = MemoryLimit { quota_bytes, policy, samples, ..MemoryLimit::default() };
                body = limit.encode().to_vec();
                OpKind::Limit
            }
        };
        builder.push(&Op { kind, database, session, seq, acked, body: &body });
    }
    // Occasionally raise the feature level.
    let level = if passed == PASSES_MS[7] { level::NEWEST } else { machine.level() };
    builder.finish(level, time, input.number())
}

/// Builds an EXEC. Layout: number of watched keys (1), and for each its observed version (a number), database (1) and
/// key (1); then number of commands (1), and for each its database (1) and the command.
fn exec(input: &mut Input<'_>) -> Vec<u8> {
    let (mut looks, mut commands, mut body) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..input.u8() % 4 {
        let seen = WatchedVersion::from_number(input.number());
        WatchedKey { seen, database: database(input.u8()), key: key(input.u8()) }.encode(&mut looks);
    }
    for _ in 0..input.u8() % 8 {
        let database = database(input.u8());
        let mut command = in_database(command(input), database);
        put_command(&mut commands, |out| out.append(&mut command));
    }
    CommandBody::encode(&mut body, Command::Exec as u16, Protocol::Resp2, [looks, commands].iter());
    body
}

/// Builds a step of a distributed transaction. Layout: kind (1), attempt (1), a flag and a hold's number (1), then
/// either two keys (1 each), or the number of writes (1) and the writes.
#[expect(clippy::disallowed_methods, reason = "there are no implied tags here")]
fn step(input: &mut Input<'_>) -> Vec<u8> {
    let (kind, id, flags) = (input.u8() % 12, AttemptId::new(0, (input.u8() % 4).into()), input.u8());
    let (flag, number) = (flags & 1 == 0, flags >> 6);
    let mut writes = Vec::new();
    if matches!(kind, 3 | 4) {
        for _ in 0..input.u8() % 4 {
            Write::new(0, None, WriteSource::Command(&command(input))).under_hold(number).encode(&mut writes);
        }
    }
    let writes = Writes::new(&writes);
    match kind {
        2 => {
            let keys = [key(input.u8()), key(input.u8())];
            let mut names = keys.map(|key| HoldName::of_key(slot_of(key), key)).to_vec();
            HoldName::normalize(&mut names);
            let names = &names.iter().map(|name| name.to_bytes()).collect::<Vec<_>>();
            let (home, known_fence) = (PartitionId(0), u64::MAX);
            return Step::HoldKeys { id, number, home, may_wait: flag, known_fence, growth: 0, names }
                .encode();
        }
        0..2 => {
            let mut slots = vec![slot_of(key(input.u8())), slot_of(key(input.u8()))];
            slots.sort_unstable();
            slots.dedup();
            let known_fence = if kind == 0 { 0 } else { u64::MAX };
            Step::Hold { id, number, home: PartitionId(0), may_wait: flag, known_fence, growth: 0, slots }
        }
        3 => Step::Commit { id, index: number.into(), writes, decision: Decision::new(writes.as_bytes()) },
        4 => Step::Run { id, writes },
        5 => Step::Release { id, number },
        6 => Step::Resolve { id },
        7 => Step::Forget { ids: vec![id], is_from_finisher: flag },
        8 | 9 => {
            let (home, commands) = (PartitionId((kind - 8).into()), &mut Vec::new());
            (0..input.u8() % 4).for_each(|_| put_command(commands, |out| out.extend(command(input))));
            return Step::Share {
                id,
                number,
                home,
                may_wait: flag,
                known_fence: u64::MAX,
                growth: 0,
                seed: 0,
                commands,
            }
            .encode();
        }
        10 => Step::Order { id, index: number.into(), moment_ms: 0, decision: Decision::new(&[]) },
        _ => {
            let ids = [AttemptId::new(0, number.into()), id];
            Step::RunShared {
                batches: ids.map(|id| OrderedBatch { id, moment_ms: u64::from(flag) << 62 }).to_vec(),
            }
        }
    }
    .encode()
}

/// Maps a byte to one of a few databases.
fn database(choice: u8) -> u8 {
    match choice {
        ..208 => [0, 1, 2, 15][usize::from(choice) % 4],
        208..248 => 16,
        248.. => 31,
    }
}

fn in_database(mut command: Vec<u8>, database: u8) -> Vec<u8> {
    CommandBody::mark_database(&mut command, database);
    command
}

/// Builds a command for the log. OBJECT is excluded, because its reply may differ between replicas.
fn write(input: &mut Input<'_>) -> Vec<u8> {
    let body = command(input);
    let is_object = CommandBody::decode(&body).is_ok_and(|body| body.command == Command::Object as u16);
    if is_object { Vec::new() } else { body }
}

/// Builds a command. Layout: index among the commands with keys (1), number of arguments (1), the arguments.
fn command(input: &mut Input<'_>) -> Vec<u8> {
    static ALL: OnceLock<Vec<Command>> = OnceLock::new();
    let all = ALL.get_or_init(|| {
        (0..1000).filter_map(Command::from_u16).filter(|c| c.spec().keys != Keys::NONE).collect()
    });
    let number = input.u8();
    let command = match all.get(usize::from(number) % (all.len() + 1)) {
        Some(command) => *command as u16,
        None => input.u16(), // DBSIZE, FLUSHALL, SCAN, connection commands and unknown numbers
    };
    let count = input.u8() % 12;
    let mut args: Vec<Vec<u8>> = (0..count).map(|_| argument(input)).collect();
    if count < 6 {
        args.extend(fields(command, input));
    }
    let mut body = Vec::new();
    let protocol = if number < 128 { Protocol::Resp2 } else { Protocol::Resp3 };
    CommandBody::encode(&mut body, command, protocol, args.iter());
    body
}

/// Builds the `FIELDS` clause of HEXPIRE and related commands, which random arguments would rarely form. Empty for
/// other commands.
fn fields(command: u16, input: &mut Input<'_>) -> Vec<Vec<u8>> {
    if !(Command::HExpire as u16..=Command::HTtl as u16).contains(&command) {
        return Vec::new();
    }
    let len = if command == Command::HSetEx as u16 { "1" } else { "2" };
    vec![b"FIELDS".into(), len.into(), argument(input), argument(input)]
}

/// Command options and boundary numbers.
const WORDS: [&str; 61] = [
    "EX",
    "PX",
    "EXAT",
    "PXAT",
    "NX",
    "XX",
    "GT",
    "LT",
    "GET",
    "KEEPTTL",
    "PERSIST",
    "REPLACE",
    "DB",
    "0",
    "LEN",
    "IDX",
    "MINMATCHLEN",
    "WITHMATCHLEN",
    "MATCH",
    "COUNT",
    "TYPE",
    "string",
    "*",
    "[a-k]*",
    "ENCODING",
    "FREQ",
    "IDLETIME",
    "REFCOUNT",
    "1",
    "-1",
    "2",
    "10",
    "100",
    "60000",
    "9223372036854775807",
    "-9223372036854775808",
    "1700000000",
    "1700000060000",
    "4611686018427387904",
    "3.25",
    "-1e300",
    "inf",
    "nan",
    "",
    "WITHVALUES",
    "LIMIT",
    "STREAMS",
    "GROUP",
    ">",
    "$",
    "-",
    "+",
    "~",
    "1-*",
    "MAXLEN",
    "MINID",
    "CREATE",
    "MKSTREAM",
    "STREAM",
    "FULL",
    "FORCE",
];

/// Options of the bitmap, geo and pop commands, and a corrupt HyperLogLog.
const VALUE_WORDS: [&str; 23] = [
    "SET",
    "INCRBY",
    "OVERFLOW",
    "SAT",
    "FAIL",
    "i64",
    "u5",
    "#3",
    "BIT",
    "AND",
    "NOT",
    "FROMMEMBER",
    "FROMLONLAT",
    "BYRADIUS",
    "BYBOX",
    "km",
    "ANY",
    "STOREDIST",
    "WITHCOORD",
    "180",
    "LEFT",
    "MIN",
    "HYLL\x01\0\0\0\0\0\0\0\0\0\u{80}\x7f\u{80}",
];

/// Builds one argument. Layout: kind (1), then data that depends on the kind.
fn argument(input: &mut Input<'_>) -> Vec<u8> {
    match input.u8() {
        0..120 => key(input.u8()).to_vec(),
        120..185 => input.one_of(&WORDS).as_bytes().to_vec(),
        185..200 => input.one_of(&VALUE_WORDS).as_bytes().to_vec(),
        200..220 => input.u8().to_string().into_bytes(),
        // Avoid arbitrary digits here and below: offsets of megabytes would only slow the fuzzer down.
        220..240 => vec![b'a' + input.u8() % 4; usize::from(input.u16() % 2048)],
        240.. => {
            let len = usize::from(input.u8() % 64);
            input.take(len).iter().copied().filter(|b| !b.is_ascii_digit()).collect()
        }
    }
}

/// Returns one of a few keys in the partition's slots. Several keys share each slot.
#[expect(clippy::disallowed_methods, reason = "there are no implied tags here")]
pub fn key(n: u8) -> &'static [u8] {
    static KEYS: OnceLock<Vec<Vec<u8>>> = OnceLock::new();
    let keys = KEYS.get_or_init(|| {
        let tags = (0_u32..).map(|n| format!("{n}"));
        let tags = tags.filter(|tag| slot_of(tag.as_bytes()).0 <= LAST_SLOT).take(6);
        tags.flat_map(|tag| (0..4).map(move |n| format!("{{{tag}}}{n}").into_bytes())).collect()
    });
    &keys[usize::from(n) % keys.len()]
}

/// Runs a read, and checks that it changes nothing. Layout: time since the last entry (1), the command, its flag
/// or database (1).
fn read(machine: &PartitionMachine, command: fn(&mut Input<'_>) -> Vec<u8>, input: &mut Input<'_>) {
    let before = machine.digest();
    let now_ms = machine.log_time_ms() + u64::from(input.u8()) * 100;
    let mut body = command(input);
    match input.u8() {
        ..64 => CommandBody::mark_no_touch(&mut body),
        choice @ 208.. => body = in_database(body, database(choice)),
        _ => {}
    }
    let mut out = Vec::new();
    let outcome = machine.read(now_ms, 0, 0, &body, &mut out);
    assert_eq!(machine.digest(), before, "a read changes nothing");
    match outcome {
        // The answer to a step is not in RESP.
        ReadOutcome::Done if step_of(&body).is_some() => assert!(!out.is_empty()),
        ReadOutcome::Expired(keys) => assert!(out.is_empty() && !keys.is_empty()),
        outcome @ (ReadOutcome::Done | ReadOutcome::Refused | ReadOutcome::Large(_)) => {
            if let ReadOutcome::Large(value) = outcome {
                out.extend_from_slice(value.as_ref());
                out.extend_from_slice(b"\r\n");
            }
            let len = ringfort_resp::reply::frame_len(&out);
            assert_eq!(len, Ok(Some(out.len())), "one reply");
        }
        ReadOutcome::Untracked => assert!(out.is_empty()),
        ReadOutcome::AwaitsWrite => panic!("it names no write"),
    }
}
