//! Tests the commands that workloads generate.

use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_resp::reply::{self, Value};

use super::*;
use crate::mix::Mix;
use crate::workload::{Commands, Distribution, Span, Workload};
use crate::ycsb::{Form, Letter, Ycsb};

const KEYS: u64 = 1000;

/// The keys in order, with values of three bytes.
fn workload(commands: Commands) -> Workload {
    let distribution = Distribution::Sequential;
    Workload {
        commands,
        distribution,
        keys: KEYS,
        value_bytes: Span::of(3),
        multi_keys: 2,
        ..Options::default().workload
    }
}

fn only(command: &str) -> Workload {
    workload(Commands::Mix(Mix::only(command)))
}

fn ycsb(letter: Letter, form: Form) -> Workload {
    workload(Commands::Ycsb(Ycsb { letter, form }))
}

fn generator(workload: Workload, is_fill: bool) -> Generator {
    let program = Program::new(&workload, is_fill).expect("a valid workload");
    let options = Options { workload, clients: 1, ..Options::default() };
    Generator::new(&options, &Arc::new(program), &Arc::new(Records::new(KEYS)), 0)
}

/// Decodes the commands, and shortens each key number to `#N`.
fn text(pipeline: &Pipeline) -> String {
    let (mut rest, mut commands) = (pipeline.unsent(), Vec::new());
    while let Some((Value::Array(words), len)) = reply::parse(rest).expect("RESP") {
        let words: Vec<_> = words.iter().map(|word| word.as_bytes().expect("a string")).collect();
        commands.push(String::from_utf8(words.join(&b' ')).expect("UTF-8"));
        rest = &rest[len..];
    }
    assert!(rest.is_empty());
    commands.join("; ").replace("00000000000", "#")
}

fn next(generator: &mut Generator) -> (Op, Pipeline) {
    let (op, mut pipeline) = (generator.draw().expect("an operation"), Pipeline::default());
    generator.write(op, &mut pipeline);
    assert_eq!(pipeline.operations(), 1);
    (op, pipeline)
}

fn operations(workload: Workload, is_fill: bool) -> impl Iterator<Item = String> {
    let mut generator = generator(workload, is_fill);
    std::iter::repeat_with(move || text(&next(&mut generator).1))
}

fn first(workload: Workload, is_fill: bool) -> String {
    operations(workload, is_fill).next().expect("an operation")
}

#[test]
fn commands_have_their_words() {
    let value = first(only("ECHO __data__"), false)[5..].to_owned();
    assert_eq!(value.len(), 3);
    for (command, expected) in [
        ("get", "GET p:key:#0"),
        ("set", "SET p:key:#0 $ PX 1500"),
        ("incr", "INCR p:counter:#0; PEXPIRE p:counter:#0 1500"),
        ("mget", "MGET p:key:#0 p:key:#1"),
        ("hget", "HGET p:hash:#0 field:00000"),
        ("sadd", "SADD p:set:#0 00000; PEXPIRE p:set:#0 1500"),
        ("lrange", "LRANGE p:list:#0 0 99"),
        ("SETEX __key__ __ttl__ '<__value__>'", "SETEX p:key:#0 2 <$>"),
        ("SETEX a:__RAND_INT__ __Ttl__ __DATA__", "SETEX p:a:#0 2 $"),
        ("MSETEX 2 a:__rand_int__ x __key__ y PX __ttl_ms__", "MSETEX 2 p:a:#0 x p:key:#1 y PX 1500"),
        ("EVAL __ttl__ 2 {__key__}a {__key__}b __key__", "EVAL 2 2 p:{key:#0}a p:{key:#0}b p:key:#1"),
        (
            "MULTI; X.Y __key__; EXPIRE key:__rand_1st__ __ttl__; EXEC",
            "MULTI; X.Y p:key:#0; EXPIRE p:key:#0 2; EXEC",
        ),
    ] {
        let workload = Workload {
            key_prefix: "p:".to_owned(),
            ttl_ms: Some(Span::of(1500)),
            elements: 1,
            ..only(command)
        };
        assert_eq!(first(workload, false), expected.replace('$', &value));
    }
    assert_eq!(first(only("mset"), false), format!("MSET key:#0 {value} key:#1 {value}"));
}

#[test]
fn commands_that_cannot_be_measured_are_refused() {
    let refusal = |workload| Program::new(&workload, false).expect_err("a refusal").to_string();
    for (command, expected) in [
        (" ; ", "empty"),
        ("GET 'a", "quote"),
        ("GET __kye__", "unknown placeholder __kye__"),
        ("GET __KYE__", "unknown placeholder __KYE__"),
        ("GET a:__rand_int", "unknown placeholder a:__rand_int"),
        ("GET a:__RAND-INT__", "unknown placeholder a:__RAND-INT__"),
        ("EXPIRE __key__ __ttl__", "need --ttl"),
        ("MULTI; GET a", "as one command"),
        ("WATCH a; MULTI; EXEC; WATCH b", "as one command"),
        ("PING; Subscribe a", "subscribe cannot be measured"),
        ("SELECT 5", "select cannot be measured"),
        ("CLIENT ID; CLIENT NO-TOUCH on", "client no-touch cannot be measured"),
    ] {
        assert!(refusal(only(command)).contains(expected), "{command}");
    }
    let expiring = |command| Workload { ttl_ms: Some(Span::of(1)), ..only(command) };
    assert!(refusal(expiring("SET __key__ v")).contains("no command uses --ttl"));
    assert!(refusal(expiring("mset")).contains("cannot set an expiry"));
    assert!(refusal(workload(Commands::Mix("get=0".parse().unwrap()))).contains("a weight above 0"));
    for bad in ["", "get=", "foo=1", "get=-1", "get=1,,set=2"] {
        assert!(bad.parse::<Mix>().is_err(), "{bad}");
    }
}

#[test]
fn sizes_and_expiries_cover_their_ranges() {
    let workload = Workload {
        value_bytes: Span { min: 8, max: 11 },
        ttl_ms: Some(Span { min: 99, max: 100 }),
        ..only("set")
    };
    let seen: OrderedSet<_> = operations(workload, false)
        .take(200)
        .map(|text| {
            let words: Vec<_> = text.split(' ').collect();
            (words[2].len(), words[4].parse().unwrap())
        })
        .collect();
    assert_eq!(seen, (8..=11).flat_map(|len| [(len, 99), (len, 100)]).collect());
}

#[test]
fn a_run_asks_for_exactly_the_members_that_fill_wrote() {
    for value_bytes in [Span::of(8), Span { min: 0, max: 30 }] {
        let members = |command, is_fill, count| -> OrderedSet<String> {
            let texts =
                operations(Workload { value_bytes, elements: 300, ..only(command) }, is_fill).take(count);
            texts.flat_map(|text| text.split(' ').skip(2).map(str::to_owned).collect::<Vec<_>>()).collect()
        };
        let filled = members("sadd", true, 1);
        let longest = filled.iter().map(String::len).max();
        assert_eq!((filled.len(), longest), (300, Some(value_bytes.max as usize)));
        assert_eq!(members("sismember", false, 5000), filled);
    }
    let zadd = first(Workload { elements: 2, ..only("zadd") }, true);
    let ["ZADD", "zset:#0", first_score, "00000", second_score, "00001"] =
        zadd.split(' ').collect::<Vec<_>>()[..]
    else {
        panic!("{zadd}")
    };
    assert_ne!(first_score.parse::<u32>().unwrap(), second_score.parse::<u32>().unwrap());
}

#[test]
fn a_transaction_is_one_operation() {
    let commands = Commands::Mix(Mix { transaction_commands: 2, ..Mix::only("get") });
    assert_eq!(first(workload(commands), false), "MULTI; GET key:#0; GET key:#1; EXEC");
}

#[test]
fn operations_come_in_their_shares() {
    for (workload, due) in [
        (workload(Commands::Mix("get=90,del=0,set=10".parse().unwrap())), &[("GET", 90), ("SET", 10)][..]),
        (ycsb(Letter::A, Form::Hash), &[("HGETALL", 50), ("HSET", 50)]),
        (ycsb(Letter::B, Form::String), &[("GET", 95), ("SETRANGE", 5)]),
        (ycsb(Letter::C, Form::Hash), &[("HGETALL", 100)]),
        (ycsb(Letter::D, Form::String), &[("GET", 95), ("SET", 5)]),
        (ycsb(Letter::E, Form::Hash), &[("HSET", 5), ("ZRANGEBYSCORE", 95)]),
        (ycsb(Letter::E, Form::String), &[("MGET", 95), ("SET", 5)]),
    ] {
        let mut seen = OrderedMap::<String, u32>::new();
        for text in operations(workload, false).take(10_000) {
            *seen.entry(text.split(' ').next().unwrap().to_owned()).or_default() += 1;
        }
        assert_eq!(seen.len(), due.len(), "{seen:?}");
        assert!(due.iter().all(|(name, percent)| seen[*name].abs_diff(100 * percent) < 150), "{seen:?}");
    }
}

#[test]
fn records_have_ten_fields_and_an_index_for_scans() {
    assert_eq!(first(ycsb(Letter::A, Form::String), true).len(), "SET user:#0 ".len() + 30);
    assert_eq!(first(ycsb(Letter::A, Form::Hash), true).split(' ').count(), 22);
    let indexed = first(Workload { key_prefix: "p:".to_owned(), ..ycsb(Letter::E, Form::Hash) }, true);
    assert!(indexed.ends_with("; ZADD p:ycsb:index #0 p:user:#0"), "{indexed}");
}

#[test]
fn a_scan_of_strings_ends_with_the_records() {
    let (mut generator, mut pipeline) =
        (generator(ycsb(Letter::E, Form::String), false), Pipeline::default());
    generator.write(Op::new(0, KEYS - 2), &mut pipeline);
    assert_eq!(text(&pipeline), "MGET user:000000000998 user:000000000999");
}

#[test]
fn a_reply_may_call_for_a_second_part_with_the_same_due_time() {
    let cache = workload(Commands::Mix(Mix { has_write_on_miss: true, ..Mix::only("get") }));
    for (workload, operation, reply, expected) in [
        (cache.clone(), 0, "$-1\r\n", "SET key:#7 "),
        (cache, 0, "$0\r\n\r\n", ""),
        (ycsb(Letter::F, Form::Hash), 1, "*0\r\n", "HSET user:#7 field"),
        (ycsb(Letter::E, Form::Hash), 0, "*2\r\n$1\r\na\r\n$1\r\nb\r\n", "HGETALL a; HGETALL b"),
        (ycsb(Letter::E, Form::Hash), 0, "*0\r\n", ""),
    ] {
        let mut generator = generator(workload, false);
        let (mut read, mut write) = (Pipeline::default(), Pipeline::default());
        generator.write(Op { due_ns: 10, ..Op::new(operation, 7) }, &mut read);
        let answer = read.take_answer(&mut reply.as_bytes()).unwrap().unwrap();
        assert_eq!(generator.write_follow_up(&answer, &mut write), !expected.is_empty());
        assert!(text(&write).starts_with(expected), "{}", text(&write));
        for op in write.ops() {
            assert_eq!(op.due_ns, 10);
            let again = Answer { op, error: None, ..answer };
            assert!(!generator.write_follow_up(&again, &mut Pipeline::default()));
        }
    }
}
