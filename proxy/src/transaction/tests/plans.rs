//! What each partition is asked to do, and how the replies become one.

use super::*;
use ringfort_wire::carried::{self, reports};
use ringfort_wire::distributed::{HELD_KEYS_MAX, HoldName};
use ringfort_wire::frame::Reader;
use ringfort_wire::monitored;
use ringfort_wire::request::CommandBody;
use ringfort_wire::transaction::{Commands, WatchedKey};

fn names(bench: &Bench, partition: u16) -> Vec<HoldName> {
    let Step::HoldKeys { names, .. } = bench.step(Command::Hold, partition) else { unreachable!() };
    names.iter().copied().map(HoldName::from_bytes).collect()
}

fn names_of(keys: &[&str]) -> Vec<HoldName> {
    let keys = keys.iter().map(|key| with_keys(key).into_bytes());
    let mut names: Vec<_> = keys.map(|key| HoldName::of_key(slot_of(&key), &key)).collect();
    names.sort_unstable();
    names
}

fn shown(command: &[u8]) -> String {
    let body = CommandBody::decode(command).unwrap();
    let args = body.args().unwrap().join(&b' ');
    format!("{} {:?} {}", body.database(), Command::from_u16(body.command).unwrap(), args.escape_ascii())
}

/// Asserts the watched keys and the commands of a partition's `Try`. Each command follows its database.
#[track_caller]
fn assert_tries(bench: &Bench, partition: u16, expected: &str) {
    let Step::Try { exec, .. } = bench.step(Command::Try, partition) else { unreachable!() };
    let args = CommandBody::decode(exec).unwrap().args().unwrap();
    let mut watched_keys = Reader::new(args[0], "watched keys");
    let watched = core::iter::from_fn(|| WatchedKey::decode(&mut watched_keys).ok());
    let watched = watched.map(|watched| format!("Watch {}", watched.key.escape_ascii()));
    let all: Vec<_> = watched.chain(Commands(args[1]).map(shown)).collect();
    assert_eq!(all.join(" ; "), expected.split(' ').map(with_keys).collect::<Vec<_>>().join(" "));
}

/// Commits a transaction over partitions 1 and 2 that is tried, and returns the output with its reply.
fn commit(bench: &mut Bench) -> String {
    bench.answer(Command::Commit, 1, Committed);
    bench.answer(Command::Run, 2, Done)
}

#[test]
fn the_slots_of_watched_keys_are_held() {
    let mut bench = Bench::new();
    assert_eq!(bench.begin("WATCH @1a @2b;MULTI;SET @2a 1;GET @2a;EXEC"), "Hold 1 #1, Hold 2 #1");
    assert_eq!([names(&bench, 1), names(&bench, 2)], [names_of(&["@1a"]), names_of(&["@2a", "@2b"])]);
    bench.answer_all(Command::Hold, &[1, 2], GRANTED);
    assert_tries(&bench, 1, "Watch @1a");
    assert_tries(&bench, 2, "Watch @2b ; 0 Set @2a 1 ; 0 Get @2a");
    bench.tried(1, "*0", &[]);
    bench.tried(2, "*2 +OK +1", &[0]);
    assert_eq!(commit(&mut bench), "*2 +OK +1");
}

#[test]
fn every_slot_of_a_command_is_held() {
    let mut bench = Bench::new();
    bench.begin("MULTI;RENAME @1a @1b;MSET @2a 1 @1c 2 @2b 3;EXEC");
    assert_eq!(names(&bench, 1), names_of(&["@1a", "@1b", "@1c"]));
    assert_eq!(names(&bench, 2), names_of(&["@2a", "@2b"]));
}

#[test]
fn a_tagged_key_is_held_by_its_slot() {
    let mut bench = Bench::new();
    bench.begin(&format!("MULTI;DEL @1a @1b @2a {{{}}}x;EXEC", key(1, 'a')));
    let mut expected = [names_of(&["@1a"])[0].whole_slot(), names_of(&["@1b"])[0]];
    expected.sort_unstable();
    assert_eq!(names(&bench, 1), expected);
}

#[test]
fn scripts_sort_interactive_commands_and_many_keys_hold_whole_slots() {
    let partitions = PartitionCount::new(PARTITIONS).unwrap();
    let keys = (0..).map(|n| format!("k{n}")).filter(|key| partitions.of(slot_of(key.as_bytes())).0 == 1);
    let many = format!("DEL {}", keys.take(HELD_KEYS_MAX).collect::<Vec<_>>().join(" "));
    for command in ["EVAL return 1 @1a", "SORT @1a", "RENAME @1a @2a", &many] {
        let mut bench = Bench::new();
        bench.begin(&format!("MULTI;DEL @1a @2a;{command};EXEC"));
        assert!(matches!(bench.step(Command::Hold, 1), Step::Hold { .. }), "{command}");
    }
}

#[test]
fn commands_are_split_and_joined_in_both_protocols() {
    for (protocol, nil) in [(2, "$-1"), (3, "_")] {
        let commands = "MSET @2a 1 @1a 2 @2b 3;SELECT 3;MGET @2a @1a @2b;LPOP @1a;DEL @1a @2a";
        let mut bench = Bench::trying(&format!("HELLO {protocol};MULTI;{commands};EXEC"), &[1, 2]);
        assert_tries(&bench, 1, "0 MSet @1a 2 ; 3 MGet @1a ; 3 LPop @1a ; 3 Del @1a");
        assert_tries(&bench, 2, "0 MSet @2a 1 @2b 3 ; 3 MGet @2a @2b ; 3 Del @2a");
        bench.tried(1, "*4 +OK *1 $1 b -WRONGTYPE :1", &[]);
        bench.tried(2, &format!("*3 +OK *2 $1 a {nil} :1"), &[]);
        assert_eq!(commit(&mut bench), format!("*4 +OK *3 $1 a $1 b {nil} -WRONGTYPE :2"));
    }
}

#[test]
fn a_try_and_a_changed_watched_key_answer_in_the_clients_protocol() {
    let mut bench = Bench::trying("HELLO 3;WATCH @1a;MULTI;GET @2a;EXEC", &[1, 2]);
    let Step::Try { exec, .. } = bench.step(Command::Try, 2) else { unreachable!() };
    assert_eq!(CommandBody::decode(exec).unwrap().protocol, Protocol::Resp3);
    assert_eq!(bench.answer(Command::Try, 1, StepAnswer::WatchedKeyChanged), "Release 1, Release 2, _");
}

#[test]
fn a_run_has_the_commands_that_its_try_names_by_their_offsets() {
    let mut bench = Bench::trying("MULTI;GET @1a;GET @2a;SET @2a 1;EXEC", &[1, 2]);
    bench.tried(1, "*1 +a", &[]);
    // The GET has a length, a header of 7 bytes, and a key with its length.
    bench.tried(2, "*2 +b +OK", &[4 + 7 + 4 + key(2, 'a').len() as u32]);
    bench.answer(Command::Commit, 1, Committed);
    let Step::Run { writes, .. } = bench.step(Command::Run, 2) else { unreachable!() };
    let [Write { seed: 5, source: WriteSource::Command(command), .. }] = writes.collect::<Vec<_>>()[..]
    else {
        panic!("{writes:?}");
    };
    assert_eq!(shown(command), format!("0 Set {} 1", key(2, 'a')));
}

#[test]
fn a_script_without_keys_runs_in_the_partition_of_the_first_key() {
    let bench = Bench::trying("WATCH @1a;MULTI;EVAL return 0;MGET @3a @2a;EXEC", &[1, 2, 3]);
    assert_tries(&bench, 3, "0 Eval return 0 ; 0 MGet @3a");
}

#[test]
fn what_scripts_publish_and_show_keeps_the_order_of_the_commands() {
    // Returns a script's publication, and its reply with the list for MONITOR.
    let script = |name: &[u8]| {
        let (mut list, mut reply) = (Vec::new(), b":1\r\n".to_vec());
        let mut commands = monitored::ListBuilder::new(100);
        carried::put(&mut list, false, b"channel", name);
        commands.push(0, &[b"publish", b"channel", name]);
        commands.append_to(&mut reply);
        (list, reply)
    };
    let array = |head: &[u8], scripts: &[&(Vec<u8>, Vec<u8>)]| {
        let mut array = head.to_vec();
        for (list, reply) in scripts {
            let start = array.len();
            array.extend_from_slice(reply);
            carried::wrap(list, &mut array, start);
        }
        array
    };
    let [a, b, c] = [&b"a"[..], b"b", b"c"].map(script);
    let mut bench = Bench::trying("MULTI;EVAL a 1 @2a;EVAL b 1 @1a;EVAL c 1 @2a;EXEC", &[1, 2]);
    for (p, reply) in [(1, array(b"*1\r\n", &[&b])), (2, array(b"*2\r\n", &[&a, &c]))] {
        bench.answer(Command::Try, p, StepAnswer::Tried { reply: &reply, writes: Writes::new(&[]), work: 0 });
    }
    let mut expected = [&b"*3\r\n"[..], &a.1, &b.1, &c.1].concat();
    carried::wrap(&[a.0, b.0, c.0].concat(), &mut expected, 0);
    let mut sequence_numbers = Vec::new();
    for p in [1, 2] {
        bench.sequence_number(p);
        let sequence = Sequence(slot_of(key(p, 'a').as_bytes()).0);
        SequenceNumber { sequence, previous: 4, number: 5 }.encode(&mut sequence_numbers);
    }
    reports::add_sequence_numbers(&mut expected, &sequence_numbers);
    assert_eq!(commit(&mut bench), String::from_utf8_lossy(&expected).replace("\r\n", " "));
}

#[test]
fn an_implied_tag_places_keys_but_does_not_narrow_a_pattern() {
    let holds = |commands| {
        let (mut bench, mut map) = (Bench::new(), testing::map(3, PARTITIONS));
        map.set_implied_tags(ringfort_ring::ImpliedTags::new(["job:"]).unwrap());
        bench.host.update_map(ClusterMap { feature_level: level::NEWEST, epoch: map.epoch + 1, ..map });
        bench.begin(commands);
        bench.unanswered.len()
    };
    assert_eq!(holds("MULTI;INCR job:1;MGET job:2 job:3;KEYS {job:}*;EXEC"), 1);
    assert_eq!(holds("MULTI;INCR job:1;KEYS job:*;EXEC"), usize::from(PARTITIONS));
}
