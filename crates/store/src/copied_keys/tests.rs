//! Runs commands with copied keys in two stores, as a coordinator does, and compares them with one store that has all keys.

mod random;

use ringfort_resp::{Command, Protocol, ReplyWriter, commands::lookup, reply};
use ringfort_testing::slot_of;

use super::MOVED_BYTES_MAX;
use crate::{ApplyContext, KEY_BYTES_MAX, Limit, Name, Store, Task, commands::testing::START_MS};

/// Hash tags of the slots 0 to 3. The first store has the first two.
const TAGS: [&str; 4] = ["{3560}", "{22179}", "{48756}", "{2977}"];

/// Two stores with two slots each. Each slot stands for a hold.
struct Pair {
    stores: [Store; 2],
    ctx: ApplyContext,
    protocol: Protocol,
    database: u8,
    steps: usize,
    /// How often a command has paused.
    pauses: usize,
}

/// Splits a command line, in which `A` to `D` before a colon stand for the [`TAGS`].
fn split(line: &str) -> (Command, Vec<Vec<u8>>) {
    let tagged = |word: &str| match word.as_bytes() {
        [tag @ b'A'..=b'D', b':', rest @ ..] => [TAGS[usize::from(tag - b'A')].as_bytes(), rest].concat(),
        word => word.to_vec(),
    };
    let mut words = line.split(' ').map(tagged);
    (lookup(&words.next().unwrap()).unwrap().command, words.collect())
}

fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

fn parsed(bytes: &[u8]) -> reply::Value {
    reply::parse(bytes).unwrap().unwrap().0
}

fn numbers(len: usize) -> String {
    (0..len).map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

impl Pair {
    fn new(steps: usize) -> Self {
        assert_eq!(TAGS.map(|tag| slot_of(tag.as_bytes()).0), [0, 1, 2, 3]);
        let (stores, ctx) =
            ([Store::new(0, 1), Store::new(2, 3)], ApplyContext { log_time_ms: START_MS, seed: 0 });
        Self { stores, ctx, protocol: Protocol::Resp2, database: 0, steps, pauses: 0 }
    }

    fn store_of(&mut self, key: &[u8]) -> &mut Store {
        &mut self.stores[usize::from(slot_of(key).0 / 2)]
    }

    /// Starts a command in the store of `name`, and returns its reply.
    fn finish(
        &mut self,
        name: Name<'_>,
        begin: impl FnOnce(&mut Store, &mut ReplyWriter<'_>) -> Option<Task>,
    ) -> Vec<u8> {
        let (protocol, mut out, mut pauses) = (self.protocol, Vec::new(), 0);
        let store = self.store_of(name.key);
        store.select(name.database);
        if let Some(mut task) = begin(store, &mut ReplyWriter::new(&mut out, protocol)) {
            out = core::iter::repeat_with(|| pauses += 1).find_map(|()| task.resume(store)).unwrap();
        }
        self.pauses += pauses;
        out
    }

    fn apply(&mut self, name: Name<'_>, command: Command, args: &[&[u8]]) -> Vec<u8> {
        let (ctx, steps) = (self.ctx, self.steps);
        self.finish(name, |store, reply| store.apply_begin(&ctx, command, args, steps, reply))
    }

    fn with_copied_keys(
        &mut self,
        host: &[u8],
        command: Command,
        args: &[&[u8]],
        copied_keys: &[&[u8]],
    ) -> Vec<u8> {
        let (ctx, steps, digest) = (self.ctx, self.steps, self.store_of(host).digest());
        let answer = self.finish(Name { key: host, database: self.database }, |store, reply| {
            store.apply_with_copied_keys(&ctx, command, args, copied_keys, steps, reply)
        });
        assert_eq!(self.store_of(host).digest(), digest, "WithCopiedKeys has changed its store");
        answer
    }

    /// Runs a command in the slot of its key number `host`, with all keys of other slots as copied keys.
    fn run_at(&mut self, host: usize, line: &str) -> Vec<u8> {
        self.ctx.seed += 1;
        let (command, words) = split(line);
        let args = slices(&words);
        let mut scratch = Store::new(0, 0);
        scratch.select(self.database);
        let names = super::host::names_of(command, &args, &scratch);
        let host = names.get(host % names.len().max(1)).map_or(TAGS[0].as_bytes(), |name| name.key);
        let mut copied_keys = Vec::new();
        for name in names.into_iter().filter(|name| slot_of(name.key) != slot_of(host)) {
            let record = self.apply(name, Command::Export, &[name.key]);
            if record.starts_with(b"-") {
                return record;
            }
            let record = parsed(&record).as_bytes().unwrap_or_default().to_vec();
            copied_keys.extend([vec![name.database], name.key.to_vec(), record]);
        }
        let answer = self.with_copied_keys(host, command, &args, &slices(&copied_keys));
        let value = parsed(&answer);
        let Some([answer, changes @ ..]) = value.elements() else { return answer };
        for [database, key, change] in changes.as_chunks().0 {
            let name = Name { key: key.as_bytes().unwrap(), database: database.as_integer().unwrap() as u8 };
            assert_eq!(self.put(name, change.as_bytes().unwrap()), b"+OK\r\n");
        }
        answer.as_bytes().unwrap().to_vec()
    }

    fn put(&mut self, name: Name<'_>, change: &[u8]) -> Vec<u8> {
        let (store, args) = (self.store_of(name.key), [name.key, change]);
        let bytes_max = store.logical_bytes() + store.growth_max(name.database, Command::Put, &args);
        let answer = self.apply(name, Command::Put, &args);
        assert!(answer.starts_with(b"-") || self.store_of(name.key).logical_bytes() <= bytes_max);
        answer
    }

    /// Runs a command in the slot of its last key, and returns its reply in one line.
    fn run(&mut self, line: &str) -> String {
        let keys = line.split(' ').filter(|word| word.get(1..2) == Some(":")).count();
        String::from_utf8_lossy(&self.run_at(keys - 1, line)).trim_end().replace("\r\n", "|")
    }

    /// Applies a command with one key directly.
    fn write(&mut self, line: &str) -> Vec<u8> {
        self.ctx.seed += 1;
        let (command, words) = split(line);
        let key = words.iter().find(|word| word.starts_with(b"{")).unwrap();
        self.apply(Name { key, database: self.database }, command, &slices(&words))
    }

    fn export(&mut self, key: &str) -> Vec<u8> {
        let key = &split(&format!("GET {key}")).1[0];
        parsed(&self.apply(Name::of_first(key), Command::Export, &[key])).as_bytes().unwrap().to_vec()
    }
}

#[test]
fn long_commands_pause_and_count_the_same_work_as_at_once() {
    for line in
        ["RENAME A:s C:to", "RENAME A:z C:to", "SUNIONSTORE A:to A:s C:s", "SORT C:s BY C:* STORE C:to"]
    {
        let [sliced, whole] = [20, usize::MAX].map(|steps| {
            let mut pair = Pair::new(steps);
            for start in ["SADD A:s", "SADD C:s", "ZADD A:z"] {
                pair.write(&format!("{start} {}", numbers(4000)));
            }
            pair.pauses = 0;
            assert!(!pair.run(line).starts_with('-'), "{line}");
            pair
        });
        assert!(sliced.pauses > 9, "{line}: {} pauses", sliced.pauses);
        let [sliced, whole] =
            [sliced, whole].map(|pair| pair.stores.map(|store| (store.digest(), store.work())));
        assert_eq!(sliced, whole, "{line}");
    }
}

#[test]
fn a_large_scratch_store_is_freed_incrementally() {
    let mut pair = Pair::new(usize::MAX);
    pair.write(&format!("SADD A:s {}", numbers(40_000)));
    assert_eq!(pair.run("SINTERCARD 2 A:s C:none"), ":0");
    assert!(pair.stores[1].reclaim(1));
    assert!((0..1000).any(|_| !pair.stores[1].reclaim(1)));
}

#[test]
fn emptying_a_copied_key_does_not_change_its_expiry_but_replacing_it_does() {
    use crate::{has_expiry_changed, track_expiry};
    for (line, is_changed) in
        [("LMOVE A:l C:to LEFT LEFT", false), ("RENAME A:l C:to", true), ("ZUNIONSTORE A:l 1 C:none", true)]
    {
        let (mut pair, key) = (Pair::new(usize::MAX), &split("GET A:l").1[0]);
        pair.write("RPUSH A:l x");
        pair.write("EXPIRE A:l 100");
        pair.stores[0].set_index(7);
        assert!(track_expiry(&mut pair.stores[0], Name::of_first(key), START_MS).is_some());
        pair.run(line);
        assert_eq!(pair.write("EXISTS A:l"), b":0\r\n");
        assert_eq!(has_expiry_changed(&pair.stores[0], Name::of_first(key), 7), is_changed, "{line}");
    }
}

#[test]
fn a_copied_key_hides_a_key_of_the_host() {
    let mut pair = Pair::new(usize::MAX);
    pair.write("SET A:k own");
    pair.write("SET C:k other");
    let (key, record) = (&split("GET A:k").1[0], pair.export("C:k"));
    assert_eq!(
        pair.with_copied_keys(key, Command::StrLen, &[key], &[&[0], key, &record]),
        b"*1\r\n$4\r\n:5\r\n\r\n"
    );
    assert_eq!(
        pair.with_copied_keys(key, Command::StrLen, &[key], &[&[0], key, b""]),
        b"*1\r\n$4\r\n:0\r\n\r\n"
    );
}

#[test]
fn a_copied_key_does_not_expire_between_the_times_of_two_holds() {
    let mut pair = Pair::new(usize::MAX);
    pair.write("SET A:k v PX 5");
    pair.write("SET C:k v PX 9");
    let ((_, keys), record) = (split("EXISTS A:k C:k"), pair.export("A:k"));
    pair.ctx.log_time_ms += 9;
    let answer = pair.with_copied_keys(&keys[1], Command::Exists, &slices(&keys), &[&[0], &keys[0], &record]);
    assert_eq!(answer, b"*1\r\n$4\r\n:1\r\n\r\n");
}

#[test]
fn a_key_that_is_put_outlives_the_later_time_of_its_hold() {
    let mut pair = Pair::new(usize::MAX);
    pair.write("SET A:k v PX 5");
    let ((_, keys), record) = (split("RENAME A:k C:k"), pair.export("A:k"));
    pair.ctx.log_time_ms += 9;
    let answer = pair.with_copied_keys(&keys[1], Command::Rename, &slices(&keys), &[&[0], &keys[0], &record]);
    let (ringfort_resp::Value::Array(elements), _) = reply::parse(&answer).unwrap().unwrap() else {
        panic!("no changes");
    };
    let change =
        elements[1..].chunks(3).find(|change| change[1].as_bytes() == Some(&keys[1])).unwrap()[2].as_bytes();
    pair.apply(Name::of_first(&keys[1]), Command::Put, &[&keys[1], change.unwrap()]);
    assert_eq!(pair.apply(Name::of_first(&keys[1]), Command::PTtl, &[&keys[1]]), b":1\r\n");
}

#[test]
fn a_limit_refuses_the_whole_command() {
    let mut pair = Pair::new(usize::MAX);
    pair.write("SET A:k v");
    let (_, words) = split(&format!("RENAME A:k C:{}", "k".repeat(KEY_BYTES_MAX)));
    let record = pair.export("A:k");
    let answer =
        pair.with_copied_keys(&words[1], Command::Rename, &slices(&words), &[&[0], &words[0], &record]);
    assert!(answer.starts_with(b"-ERR key exceeds"));
    assert_eq!(pair.stores[1].take_refusal(), Some(Limit::Key(KEY_BYTES_MAX)));
}

#[test]
fn a_key_that_is_too_large_does_not_travel() {
    let mut pair = Pair::new(usize::MAX);
    pair.write(&format!("SETRANGE A:k {} x", MOVED_BYTES_MAX - 1));
    let (key, half) = (&split("GET A:l").1[0], vec![0; MOVED_BYTES_MAX / 2]);
    pair.apply(Name::of_first(key), Command::RPush, &[key, &half, &half]);
    for key in ["k", "l"] {
        let (key, work) = (format!("{}{key}", TAGS[0]), pair.stores[0].work());
        let error = pair.apply(Name::of_first(key.as_bytes()), Command::Export, &[key.as_bytes()]);
        let error = String::from_utf8(error).unwrap();
        assert!(error.starts_with(&format!("-CROSSSLOT Key '{key}' has at least 335544")), "{error}");
        assert!(error.contains("{hash tag}") && pair.stores[0].work() - work < 100);
    }
    // An own key of any size is shared, but a change of that size is refused.
    let (_, keys) = split("COPY A:k C:to");
    let (ctx, copied_key): (_, [&[u8]; 3]) = (pair.ctx, [&[0], &keys[1], b""]);
    let answer = pair.finish(Name::of_first(&keys[0]), |store, reply| {
        store.apply_with_copied_keys(&ctx, Command::Copy, &slices(&keys), &copied_key, usize::MAX, reply)
    });
    assert!(answer.starts_with(b"-CROSSSLOT") && pair.stores[0].take_refusal().is_none());
}

#[test]
fn a_key_of_any_type_arrives_in_pieces_as_it_does_whole() {
    let (mut pair, many) = (Pair::new(50), numbers(3000));
    for line in [
        format!("SADD A:0 x {many}"),
        format!("RPUSH A:1 {many}"),
        format!("ZADD A:2 {many}"),
        format!("HSET A:3 {many}"),
        "HEXPIRE A:3 9 FIELDS 2 0 2".to_owned(),
        "EXPIRE A:3 99".to_owned(),
        format!("XADD A:4 1-1 {many}"),
        format!("XADD A:4 1-2 {many}"),
        "XGROUP CREATE A:4 g 0".to_owned(),
        "XREADGROUP GROUP g c STREAMS A:4 >".to_owned(),
    ] {
        assert!(!pair.write(&line).starts_with(b"-"), "{line:.20}");
    }
    let target = &split("GET C:k").1[0];
    for name in ["A:0", "A:1", "A:2", "A:3", "A:4"] {
        let (source, mut first, mut pieces) = (&split(&format!("GET {name}")).1[0], [0; 8], 0);
        while pieces == 0 || first != [0; 8] {
            let range = [first, [0; 8]].concat();
            let reply = pair.apply(Name::of_first(source), Command::Export, &[source, &range, b""]);
            let (piece, next) = reply::bulk_content(&reply).unwrap().split_last_chunk().unwrap();
            assert_eq!(pair.put(Name::of_first(target), piece), b"+OK\r\n");
            (first, pieces) = (*next, pieces + 1);
        }
        assert!(pieces > 2 && pair.export("C:k") == pair.export(name), "{name} in {pieces} pieces");
        pair.stores[1].check_invariants();
    }
}

#[test]
fn damaged_records_and_changes_are_errors_or_valid() {
    let mut pair = Pair::new(usize::MAX);
    let long = "x".repeat(65);
    for line in [
        "SET A:0 value EX 5",
        "SADD A:1 1 2",
        "ZADD A:2 1 a 2 b",
        &format!("ZADD A:3 1 a 2 {long}"),
        "HSETEX A:4 EX 5 FIELDS 2 f v g w",
        "XADD A:5 1-1 f v",
        "XGROUP CREATE A:5 g 0",
        "XREADGROUP GROUP g c STREAMS A:5 >",
    ] {
        assert!(!pair.write(line).starts_with(b"-"), "{line}");
    }
    let key = &split("GET C:k").1[0];
    for number in 0..6 {
        let change = [&[255, 255, 255, 0, 1, 0, 0, 0, 0][..], &pair.export(&format!("A:{number}"))].concat();
        for len in (0..change.len()).filter(|len| *len != 9) {
            assert!(
                pair.put(Name::of_first(key), &change[..len]).starts_with(b"-ERR malformed"),
                "{number}, {len}"
            );
        }
        for (at, bit) in (4..change.len()).flat_map(|at| [1, 0x40, 0x80].map(|bit| (at, bit))) {
            let mut damaged = change.clone();
            damaged[at] ^= bit;
            pair.put(Name::of_first(key), &damaged);
            pair.stores[1].check_invariants();
        }
    }
    let record = pair.export("A:0");
    let too_long = vec![0; KEY_BYTES_MAX + 1];
    for copied_keys in [
        &[&[0][..], key][..],
        &[&[], key, b""],
        &[&[32], key, b""],
        &[&[0], key, b"x"],
        &[&[0], &too_long, &record],
    ] {
        assert!(pair.with_copied_keys(key, Command::Get, &[key], copied_keys).starts_with(b"-ERR malformed"));
    }
    assert!(pair.with_copied_keys(key, Command::FlushAll, &[], &[]).starts_with(b"-ERR"));
}
