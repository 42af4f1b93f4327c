use ringfort_resp::commands::lookup;
use ringfort_resp::{Command, Protocol, ReplyWriter, Rules, reply};

use super::{STEPS_MAX, growth, spend};
use crate::{
    Limit, Name, VALUE_BYTES_MAX,
    commands::testing::{CONTEXT, Session},
    task::Pace,
    types::bloom::{BlankFilter, BloomError, Filter, FilterBuilder, Parameters, is_valid},
};

fn numbers(range: core::ops::Range<usize>) -> String {
    range.map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

fn split(line: &str) -> (Command, Vec<&[u8]>) {
    let mut words = line.split(' ').map(str::as_bytes);
    (lookup(words.next().unwrap()).unwrap().command, words.collect())
}

/// The value of the key `{t}`.
fn stored(session: &Session) -> Option<&[u8]> {
    session.store.record_of(Name { key: b"{t}", database: 0 }).map(|record| record.stored())
}

fn load(session: &mut Session, cursor: i64, chunk: &[u8]) -> String {
    let reply = session.run_args(Command::BfLoadChunk, &[b"{t}", cursor.to_string().as_bytes(), chunk]);
    String::from_utf8(reply).unwrap().trim_end().into()
}

#[test]
fn items_are_added_once_and_found_in_any_layer() {
    Session::of_tag().script(
        "BF.CARD {t} -> :0
         BF.EXISTS {t} ant -> :0
         BF.INFO {t} -> -ERR not found
         BF.INSERT {t} NOCREATE ITEMS ant -> -ERR not found
         BF.RESERVE {t} 0.0001 2 unknown EXPANSION 5 -> +OK
         BF.RESERVE {t} 0.1 9 -> -ERR item exists
         EXPIRE {t} 70 -> :1
         BF.ADD {t} ant -> :1
         BF.MADD {t} bee ant cow cow -> *4|:1|:0|:1|:0
         BF.INSERT {t} CAPACITY 7 NOCREATE ITEMS items -> *1|:1
         BF.MEXISTS {t} ant dog cow -> *3|:1|:0|:1
         BF.CARD {t} -> :4
         BF.INFO {t} -> *10|+Capacity|:12|+Size|:200|+Number of filters|:2|+Number of items inserted|:4|+Expansion rate|:5
         BF.INFO {t} filters -> *1|:2
         BF.INFO {t} colour -> -ERR Invalid information value
         TTL {t} -> :70
         SET {t} text -> +OK
         BF.MEXISTS {t} ant -> *1|:0
         BF.ADD {t} ant -> -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn a_full_filter_keeps_the_earlier_items() {
    Session { protocol: Protocol::Resp3, ..Session::of_tag() }.script(
        "BF.INSERT {t} CAPACITY 1 NONSCALING ITEMS ant bee cow -> *2|#t|-ERR non scaling filter is full
         BF.MADD {t} ant bee ant -> *2|#f|-ERR non scaling filter is full
         BF.ADD {t} bee -> -ERR non scaling filter is full
         BF.EXISTS {t} ant -> #t
         BF.INFO {t} EXPANSION -> %1|+Expansion rate|_",
    );
}

#[test]
fn invalid_arguments_create_nothing() {
    Session::of_tag().script(
        "BF.RESERVE {t} 1 5 -> -ERR error rate must be in the range (0.000000, 1.000000)
         BF.RESERVE {t} 0.1 1.5 -> -ERR bad capacity
         BF.RESERVE {t} 0.1 5 NONSCALING EXPANSION 1 -> -ERR nonscaling filters cannot expand
         BF.RESERVE {t} 0.1 1000000000 -> -ERR the filter would reach the limit of 32 MiB
         BF.RESERVE {t} 5e-324 1 -> -ERR the filter would reach the limit of 32 MiB
         BF.INSERT {t} EXPANSION 40000 ITEMS ant -> -ERR expansion must be in the range [0, 32768]
         BF.INSERT {t} NONSCALING ITEMS -> -ERR wrong number of arguments for 'bf.insert' command
         BF.INSERT {t} tightening 0.5 ITEMS ant -> -ERR syntax error: Ringfort lacks the option TIGHTENING
         BF.LOADCHUNK {t} 5 bits -> -ERR not found
         EXISTS {t} -> :0",
    );
}

#[test]
fn false_positives_are_those_of_redis_in_batches_of_any_size() {
    let digests = [1, 40, 4000].map(|batch| {
        let mut session = Session::of_tag();
        session.run("BF.RESERVE {t} 0.001 100");
        let mut present = Vec::new();
        for start in (0..4000).step_by(batch) {
            let replies = session.run(&format!("BF.MADD {{t}} {}", numbers(start..start + batch)));
            present.extend(
                (start..)
                    .zip(replies.split('|').skip(1))
                    .filter_map(|(n, reply)| (reply == ":0").then_some(n)),
            );
        }
        assert_eq!(present, [1579, 3631, 3780]);
        session.store.digest()
    });
    assert_eq!(digests, [digests[0]; 3]);
}

#[test]
fn a_limit_refuses_all_items() {
    for (options, limit) in [("1 EXPANSION 1", Limit::Layers), ("1000 EXPANSION 32768", Limit::Value)] {
        let mut session = Session::of_tag();
        // From the next level on, a layer that is too large gets less capacity instead.
        session.store.set_rules(Rules::at(9));
        session.run(&format!("BF.RESERVE {{t}} 0.001 {options}"));
        let digest = session.store.digest();
        assert!(
            session.run(&format!("BF.MADD {{t}} {}", numbers(0..4000))).starts_with("-ERR the filter would")
        );
        assert_eq!((session.store.take_refusal(), session.store.digest()), (Some(limit), digest));
        assert!(session.run(&format!("BF.MADD {{t}}{}", " same".repeat(2000))).starts_with("*2000|:1|:0"));
    }
    let mut pace = Pace::UNLIMITED;
    assert!(spend(&mut pace, STEPS_MAX).is_ok());
    assert_eq!(spend(&mut pace, 1).err(), Some(BloomError::TooMuchWork));
}

#[test]
fn a_filter_grows_until_it_has_its_full_size() {
    for (error, capacity, expansion) in
        [(0.01, 100, 2), (1e-7, 100_000, 10), (0.25, 1, 32_768), (1e-322, 9, 3)]
    {
        let filter =
            BlankFilter::new(Parameters { error, capacity, expansion, is_nonscaling: false }).unwrap();
        let layers: Vec<_> = filter.last_layer().layers_for(1 << 40, Rules::NEWEST).collect();
        let [.., Ok(last), Err(BloomError::TooLarge)] = layers[..] else { panic!("{error}") };
        assert!((VALUE_BYTES_MAX - 5000..VALUE_BYTES_MAX).contains(&last.end()), "{error}: {}", last.end());
    }
    let mut session = Session::of_tag();
    session.run("BF.RESERVE {t} 0.001 1000 EXPANSION 32768");
    assert!(session.run(&format!("BF.MADD {{t}} {}", numbers(0..1100))).starts_with("*1100|:1"));
    assert!(stored(&session).is_some_and(|stored| is_valid(stored) && stored.len() > 31 << 20));
}

#[test]
fn slices_change_neither_the_result_nor_the_work() {
    let [whole, sliced] = [usize::MAX, 50].map(|steps| {
        let mut store = Session::of_tag().store;
        let mut out = Vec::new();
        for (name, len) in [("BF.MADD", 1000), ("BF.MADD", 3000), ("BF.MEXISTS", 4000)] {
            let line = format!("{name} {{t}} {}", numbers(0..len));
            let (command, args) = split(&line);
            let digest = store.digest();
            let task = store.apply_begin(
                &CONTEXT,
                command,
                &args,
                steps,
                &mut ReplyWriter::new(&mut out, Protocol::Resp2),
            );
            assert_eq!(task.is_some(), steps == 50);
            if let Some(mut task) = task {
                (0..20).for_each(|_| assert_eq!(task.resume(&mut store), None));
                assert_eq!(store.digest(), digest);
                out.extend(
                    core::iter::repeat_with(|| task.resume(&mut store)).find_map(|reply| reply).unwrap(),
                );
            }
        }
        (store.work(), store.digest(), out)
    });
    assert_eq!(whole, sliced);
}

#[test]
fn additions_are_undone_without_a_copy() {
    let mut session = Session::of_tag();
    session.run("BF.INSERT {t} ERROR 1e-300 CAPACITY 2 EXPANSION 32768 ITEMS ant");
    for (line, is_growing) in
        [("BF.MADD {t} bee cow", true), ("BF.ADD {t} dog", false), ("BF.MADD {t} elk fox", false)]
    {
        let (digest, address) = (session.store.digest(), stored(&session).unwrap().as_ptr());
        session.store.undo_begin();
        session.run(line);
        assert_eq!(stored(&session).unwrap().as_ptr() != address, is_growing, "{line}");
        assert_ne!(session.store.digest(), digest);
        assert!(session.store.undo_roll_back(usize::MAX));
        assert_eq!(session.store.digest(), digest);
        session.run(line);
    }
}

#[test]
fn growth_is_predicted() {
    for first in ["BF.RESERVE {t} 1e-9 3", "BF.INSERT {t} ERROR 1e-9 CAPACITY 1 ITEMS a b", "BF.ADD {t} a"] {
        let mut session = Session::of_tag();
        for line in [first, "BF.ADD {t} c", "BF.ADD {t} d", &format!("BF.MADD {{t}} {}", numbers(0..150))] {
            let (command, args) = split(line);
            let old_len = stored(&session).map_or(0, <[u8]>::len);
            let bound = growth(command, stored(&session), &args[1..], &session.store);
            session.run(line);
            let new = stored(&session).unwrap();
            assert_eq!((new.len() - old_len) as u64, bound, "{line}");
        }
    }
}

#[test]
fn chunks_copy_a_filter() {
    for capacity in [2, 13_000_000] {
        let [mut source, mut target] = [Session::of_tag(), Session::of_tag()];
        source.run(&format!("BF.INSERT {{t}} CAPACITY {capacity} ITEMS ant bee cow dog"));
        let mut cursor = 0;
        for _ in 0..3 {
            let dumped = source.run_args(Command::BfScanDump, &[b"{t}", cursor.to_string().as_bytes()]);
            let (pair, _) = reply::parse(&dumped).unwrap().unwrap();
            let pair = pair.elements().unwrap();
            cursor = pair[0].as_integer().unwrap();
            assert_eq!(load(&mut target, cursor, pair[1].as_bytes().unwrap()), "+OK");
        }
        assert_eq!(source.run(&format!("BF.SCANDUMP {{t}} {cursor}")), "*2|:0|$0");
        for cursor in [i64::MIN, 0, 2, cursor + 1, i64::MAX] {
            assert!(load(&mut target, cursor, b"xx").starts_with("-ERR"), "{cursor}");
        }
        assert!(stored(&source) == stored(&target));
    }
}

#[test]
fn a_damaged_header_is_refused_or_gives_a_working_filter() {
    let mut session = Session::of_tag();
    session.run("BF.INSERT {t} CAPACITY 1 ITEMS ant bee");
    let valid = stored(&session).unwrap().to_vec();
    let filter = Filter::new(&valid);
    let mut builder = FilterBuilder::new(filter.header()).unwrap();
    filter.layers().for_each(|(layer, bitmap)| builder.push(layer, bitmap).unwrap());
    assert_eq!(builder.finish().unwrap(), valid);
    assert!((0..valid.len()).all(|len| !is_valid(&valid[..len])));

    for (at, byte) in (0..filter.header_chunk().len()).flat_map(|at| [(at, 0), (at, 2), (at, 0xff)]) {
        let mut chunk = filter.header_chunk();
        chunk[at] = byte;
        session.run("DEL {t}");
        if load(&mut session, 1, &chunk) == "+OK" {
            session.script("BF.ADD {t} cow -> :1\nBF.EXISTS {t} cow -> :1");
            session.run("BF.MADD {t} dog elk");
            assert!(is_valid(stored(&session).unwrap()));
        } else {
            assert_eq!(stored(&session), None);
        }
    }
}
