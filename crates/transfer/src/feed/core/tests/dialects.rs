//! What each target gets, and what stops its feed.

use ringfort_rdb::{self as rdb, FieldWriter, Hash, ModuleType, Stream, StreamId, Value};

use super::*;

fn mapped() -> Fixture {
    Fixture::with(Dialect::new(Server::Redis7_0, None, &[(16, 0), (1, 7)]).unwrap(), QUEUED_BYTES_MAX)
}

#[test]
fn databases_are_mapped_in_arguments_too() {
    let mut fixture = mapped();
    fixture
        .append(0, &unit(UnitKind::Plain, "16 incr a, 2 move 1 1, 2 copy db db DB 1 REPLACE, 20 del lock"));
    assert_eq!(fixture.text(), "MULTI, SELECT 0, incr a, SELECT 2, move 1 7, copy db db DB 7 REPLACE, EXEC");
    assert_eq!(fixture.dialect.last_database(), Some(15));
    fixture.dialect = Fixture::new().dialect;
    fixture.restart();
    fixture.assert_gap(&Gap::OtherDialect);
    for pairs in [&[(32, 0)][..], &[(0, 16)], &[(1, 2), (3, 2)], &[(1, 2), (1, 3)]] {
        assert!(Dialect::new(Server::Valkey9, None, pairs).is_err(), "{pairs:?}");
    }
}

#[test]
fn what_the_target_lacks_stops_the_feed_before_its_unit() {
    for (line, cure) in [
        ("17 set k v", "--databases 32"),
        ("0 set k v", "--database 0:N"),
        ("2 move k 7", "--database 7:N"),
        ("17 xgroup create k g 0", "--database 17:N"),
        ("2 hpexpireat k 5 FIELDS 1 f", "redis-7.4"),
        ("2 xnack k g FAIL IDS 1 1-1", "redis-8.8"),
        ("2 json.set k $[0] 1", "--modules"),
        ("2 bf.madd k a", "--modules"),
    ] {
        let mut fixture = mapped();
        let units =
            ["2 incr a", &format!("2 incr b, {line}"), "2 incr c"].map(|it| unit(UnitKind::Plain, it));
        fixture.append(0, &units.concat());
        assert_eq!(fixture.text(), "SELECT 2, incr a");
        let text = fixture.feed.stopped().unwrap().to_string();
        assert!(text.contains("\"k\"") && text.contains(cure) && !fixture.feed.needs_start(), "{text}");
        fixture.restart();
        assert!(fixture.feed.needs_start());
    }
}

#[test]
fn payloads_get_the_version_of_their_target() {
    let mut hash = Hash::default();
    hash.push(b"f", b"v", Some(5));
    let mut stream = Stream { last_id: StreamId::MAX, entries_added: 99, ..Stream::default() };
    (1..99).for_each(|seq| stream.entries.push(StreamId { ms: 1, seq }, [&*"shared".repeat(99), "v"]));
    stream.entries.push(StreamId::MAX, ["f".to_owned(), "v".repeat(16_378)]);
    let values = [Value::Hash(hash), Value::Stream(Box::new(stream))];
    for (server, versions) in [
        (Server::Redis7_0, [None, Some(10)]),
        (Server::Redis8_8, [Some(12), Some(11)]),
        (Server::Valkey9, [Some(80), None]),
        (Server::Valkey9_1, [Some(80), Some(11)]),
    ] {
        let version = |value: &Value| {
            let ours = rdb::dump(value, rdb::Dialect::Redis);
            let payload =
                Dialect::new(server, None, &[]).unwrap().convert(0, b"k", &ours).ok()?.unwrap_or(ours);
            assert_eq!(rdb::restore(&payload, 1 << 20).as_ref(), Ok(value));
            Some(payload[payload.len() - 10])
        };
        assert_eq!(values.each_ref().map(version), versions, "{server:?}");
    }
}

#[test]
fn documents_and_filters_need_a_target_with_their_module() {
    for (server, has_modules, expected) in [
        (Server::Redis8_8, false, [false, false]),
        (Server::Redis8_8, true, [true, true]),
        (Server::Redis7_0, true, [true, false]),
        (Server::Valkey9, true, [true, false]),
        (Server::Ringfort, false, [true, true]),
    ] {
        let dialect = Dialect::new(server, None, &[]).unwrap().with_modules(has_modules);
        let admitted = [ModuleType::Json, ModuleType::Bloom].map(|module| {
            let mut payload = FieldWriter::new(module, Vec::new()).end();
            rdb::write::seal(rdb::write::VERSION, &mut payload);
            dialect.convert(0, b"k", &payload).is_ok()
        });
        assert_eq!(admitted, expected, "{server:?}");
    }
}

#[test]
fn a_trim_with_acked_is_imitated_only_where_the_target_lacks_it() {
    let (trim, counters) = ("xtrim x MINID 2-1 ACKED", "xsetid x 3-0 ENTRIESADDED 3 MAXDELETEDID");
    for (server, expected) in [
        (Server::Redis8_8, format!("{trim}, xdel x 2-0, {counters} 0-0")),
        (Server::Valkey9, format!("xdel x 2-0, {counters} 0-1")),
    ] {
        let mut fixture = Fixture::with(Dialect::new(server, None, &[]).unwrap(), QUEUED_BYTES_MAX);
        let effects = format!("0 {trim}, 0 xdel x 2-0, 0 {counters} 0-0, 0 {counters} 0-0");
        fixture.append(0, &unit(UnitKind::Plain, &effects));
        assert_eq!(fixture.text(), format!("MULTI, SELECT 0, {expected}, {counters} 0-0, EXEC"));
    }
}

#[test]
fn a_library_is_admitted_only_if_the_target_loads_it() {
    for (line, admitted) in
        [("redis.setresp(3)", [false, false, true]), ("server.log(0, 'x')", [false, true, true])]
    {
        let code = format!("#!lua name=lib\n{line} redis.register_function('f', function() end)");
        let admits = |server| Dialect::new(server, None, &[]).unwrap().admit_library(code.as_bytes()).is_ok();
        assert_eq!([Server::Redis8_8, Server::Valkey9, Server::Ringfort].map(admits), admitted, "{line}");
    }
}
