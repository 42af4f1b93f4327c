//! Reads all data of a server, in a form that is equal for Ringfort and for Redis.

use ringfort_ordered::OrderedMap;
use ringfort_resp::reply::{Value, parse};

use super::client::{Client, encode};

fn call(client: &mut Client, command: &str, key: &[u8], rest: &[&[u8]]) -> Value {
    let words: Vec<&[u8]> =
        command.split(' ').map(str::as_bytes).chain([key]).chain(rest.iter().copied()).collect();
    client.send(&encode(&words)).expect("sent");
    parse(&client.try_reply().expect("a reply")).expect("RESP").expect("all of it").0
}

fn elements(reply: &Value) -> &[Value] {
    reply.elements().unwrap_or_else(|| panic!("no list: {reply:?}"))
}

fn text(reply: &Value) -> String {
    match (reply.as_bytes(), reply.elements()) {
        (Some(bytes), _) => bytes.escape_ascii().to_string(),
        (_, Some(all)) => format!("{:?}", all.iter().map(text).collect::<Vec<_>>()),
        _ => format!("{reply:?}"),
    }
}

/// Reads all libraries, and all keys of the types that Ringfort has, with ordinary commands. Of a stream, only
/// the fields of XINFO STREAM FULL count that `compared` names, and consumers without entries if it has `empty-consumers`.
pub(crate) fn contents(client: &mut Client, compared: &str) -> OrderedMap<String, Vec<String>> {
    let mut all = OrderedMap::new();
    for library in elements(&call(client, "FUNCTION LIST", b"WITHCODE", &[])) {
        all.insert(format!("library {}", text(&elements(library)[1])), vec![text(&elements(library)[7])]);
    }
    let keyspace = client.call("INFO keyspace");
    for database in keyspace.lines().filter_map(|line| Some(line.strip_prefix("db")?.split_once(':')?.0)) {
        assert_eq!(client.call(&format!("SELECT {database}")), "+OK\r\n");
        for key in elements(&call(client, "KEYS", b"*", &[])) {
            let (name, key) = (format!("{database} {}", text(key)), key.as_bytes().expect("a key"));
            let head = ["TYPE", "PEXPIRETIME"].map(|command| text(&call(client, command, key, &[])));
            all.extend(
                value(client, &head[0], key, compared).map(|value| (name, [head.into(), value].concat())),
            );
        }
    }
    all
}

fn value(client: &mut Client, kind: &str, key: &[u8], compared: &str) -> Option<Vec<String>> {
    let mut texts = match kind {
        "string" => vec![text(&call(client, "GET", key, &[]))],
        "list" => vec![text(&call(client, "LRANGE", key, &[b"0", b"-1"]))],
        "set" => elements(&call(client, "SMEMBERS", key, &[])).iter().map(text).collect(),
        "zset" => {
            let all = call(client, "ZRANGE", key, &[b"0", b"-1", b"WITHSCORES"]);
            // Redis 7.0 prints more digits of the same score, and keeps the sign of a zero that an old file has.
            let score = |reply: &Value| text(reply).parse::<f64>().map(|score| score + 0.0);
            let entry = |pair: &[Value]| format!("{} {:?}", text(&pair[0]), score(&pair[1]));
            elements(&all).chunks(2).map(entry).collect()
        }
        "hash" => {
            let all = call(client, "HGETALL", key, &[]);
            let fields: Vec<&[u8]> = elements(&all).iter().step_by(2).filter_map(Value::as_bytes).collect();
            let len = fields.len().to_string();
            let expiries =
                call(client, "HPEXPIRETIME", key, &[&[&b"FIELDS"[..], len.as_bytes()][..], &fields].concat());
            // A server without that command has no field that expires.
            let expiry = |at: usize| expiries.elements().map_or(Some(-1), |all| all[at].as_integer());
            // Only Valkey takes a time after the year 4199, which Ringfort moves to that year.
            let expiry = |at: usize| expiry(at).map(|at_ms| at_ms.min((1 << 46) - 1));
            let entry = |(at, pair): (usize, &[Value])| {
                format!("{} {} {:?}", text(&pair[0]), text(&pair[1]), expiry(at))
            };
            elements(&all).chunks(2).enumerate().map(entry).collect()
        }
        "stream" => stream_fields(&call(client, "XINFO STREAM", key, &[b"FULL", b"COUNT", b"0"]), compared),
        _ => return None,
    };
    texts.sort();
    Some(texts)
}

/// Formats the `compared` fields of a stream, a group or a consumer.
fn stream_fields(info: &Value, compared: &str) -> Vec<String> {
    let field = |pair: &[Value]| match text(&pair[0]) {
        name if name == "groups" || name == "consumers" => {
            let all = elements(&pair[1]).iter().map(|it| stream_fields(it, compared));
            // A primary does not tell its replicas of a consumer that a claim has created and given nothing.
            let is_compared = |it: &Vec<String>| {
                name == "groups"
                    || compared.contains("empty-consumers")
                    || !it.iter().any(|text| text == "pel-count Integer(0)")
            };
            Some(format!("{name} {:?}", all.filter(is_compared).collect::<Vec<_>>()))
        }
        name => compared.split(' ').any(|known| known == name).then(|| format!("{name} {}", text(&pair[1]))),
    };
    elements(info).chunks(2).filter_map(field).collect()
}
