//! Single commands whose keys lie in several partitions. Their replies are compared with Redis's in `tests/system/differential`.

use super::distributed::{heard, keys, sorted};
use crate::support::client::{Client, encode, encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options};
use ringfort_resp::{CommandSpec, Scope, commands};

const OK: &str = "+OK\r\n";

/// Creates the keys of [`EXAMPLES`], and deletes their destination `d`.
const DATA: &str = "DEL d l1 l2 s1 s2 z1 z2 h1 h2 geo x1 x2; MSET a abcd b bcde; RPUSH l1 2 1; RPUSH l2 3; SADD s1 1 2; \
    SADD s2 2 3; ZADD z1 1 m 2 n; ZADD z2 3 n 4 o; PFADD h1 m; PFADD h2 n; GEOADD geo 1 1 m; XADD x1 1 f v; \
    XADD x2 2 f v; XGROUP CREATE x1 g 0; XGROUP CREATE x2 g 0; MSET w1 9 w2 10; JSON.MSET j1 $ [1] j2 $ [2]";

/// An example of each command that can concern several slots.
const EXAMPLES: &str = "BITOP XOR d a b; BLMOVE l1 l2 LEFT RIGHT 0; BLMPOP 0 2 d l1 LEFT; BLPOP d l1 0; BRPOP d l1 0; \
    BRPOPLPUSH l1 d 0; BZMPOP 0 2 d z1 MIN; BZPOPMAX d z1 0; BZPOPMIN d z1 0; COPY z1 d; DBSIZE; DEL a b; \
    EVAL return(redis.call('lcs',unpack(KEYS))) 2 a b; EVAL_RO return(redis.call('lcs',unpack(KEYS))) 2 a b; \
    EVALSHA SHA 2 a b; EVALSHA_RO SHA 2 a b; EXISTS a b; FCALL common 2 a b; FCALL_RO common 2 a b; \
    GEORADIUS geo 1 1 1 km STORE d; GEORADIUSBYMEMBER geo m 1 km STORE d; \
    GEOSEARCHSTORE d geo FROMMEMBER m BYRADIUS 1 km; KEYS l1*; LCS a b; LMOVE l1 d LEFT LEFT; LMPOP 2 d l1 LEFT; \
    MGET a b; MSET a 1 d 2; MSETEX 2 a 1 b 2 XX; MSETNX d 1 a 2; PFCOUNT h1 h2; PFMERGE d h1 h2; RANDOMKEY; \
    RENAME l1 d; RENAMENX s1 d; RPOPLPUSH l1 d; SCAN 0 MATCH l1* COUNT 1000; SDIFF s1 s2; SDIFFSTORE d s1 s2; \
    SINTER s1 s2; SINTERCARD 2 s1 s2; SINTERSTORE d s1 s2; SMOVE s1 d 1; SUNION s1 d; \
    SUNIONSTORE d s1 s2; TOUCH a b; UNLINK a b; WATCH a b; XREAD STREAMS x1 x2 0 0; \
    XREADGROUP GROUP g c STREAMS x1 x2 > >; ZDIFF 2 z1 z2; ZDIFFSTORE d 2 z1 z2; ZINTER 2 z1 z2; \
    ZINTERCARD 2 z1 z2; ZINTERSTORE d 2 z1 z2; ZMPOP 2 d z1 MAX; ZRANGESTORE d z1 0 -1; ZUNION 2 z1 z2; \
    ZUNIONSTORE d 2 z1 z2; FLUSHALL; FLUSHDB; SWAPDB 1 2; SORT l1 BY w* GET w* GET l* STORE d; \
    SORT_RO s1 BY w* ALPHA DESC GET # GET w*; JSON.MGET j1 a d j2 $[0]; JSON.MSET j1 $[0] 3 d $ [4]";

fn may_span_slots(spec: &CommandSpec) -> bool {
    let has_several =
        i32::from(spec.keys.first) != i32::from(spec.keys.last) || spec.flags.contains(&"movablekeys");
    matches!(spec.scope, Scope::AllPartitions | Scope::Cursor)
        || spec.scope != Scope::Connection && has_several
}

/// Sends commands separated by `;` at once, and returns their replies.
fn pipeline(client: &mut Client, lines: &str) -> Vec<String> {
    client.send(&lines.split(';').flat_map(encode_line).collect::<Vec<_>>()).expect("it is open");
    lines.split(';').map(|_| client.try_reply().expect("a reply").escape_ascii().to_string()).collect()
}

/// Database 16 has all its keys in one slot, so its replies are the right ones.
#[test]
fn every_command_takes_keys_of_any_slots_alone_in_multi_and_in_a_script() {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    let [mut sharded, mut unsharded] = [(); 2].map(|()| cluster.client());
    assert_eq!(unsharded.call("SELECT 16"), OK);
    // From now on a pipeline waits behind this script.
    assert_eq!(unsharded.call("EVAL return(redis.call(unpack(ARGV))) 0 FLUSHALL"), OK);
    let library = b"#!lua name=any\nredis.register_function{function_name='common', flags={'no-writes'}, \
        callback=function(keys) return redis.call('lcs', unpack(keys)) end}";
    sharded.send(&encode(&[b"FUNCTION", b"LOAD", library])).expect("it is open");
    assert_eq!(sharded.reply(), "$3\r\nany\r\n");
    let sha = sharded.call("SCRIPT LOAD return(redis.call('lcs',unpack(KEYS)))");
    let examples = EXAMPLES.replace(" SHA ", &format!(" {} ", sha.lines().last().expect("a SHA1")));

    let rows = commands::all().iter().flat_map(|spec| core::iter::once(spec).chain(spec.subcommands));
    for spec in rows.filter(|spec| may_span_slots(spec)) {
        let is_example = |line: &&str| {
            line.split_whitespace().next().is_some_and(|name| name.eq_ignore_ascii_case(spec.name))
        };
        let line =
            examples.split(';').find(is_example).unwrap_or_else(|| panic!("no example of {}", spec.name));
        let mut forms = vec![line.to_owned()];
        if spec.name != "watch" {
            forms.push(format!("MULTI; {line}; EXEC"));
        }
        if spec.name != "watch" && !spec.command.is_script() {
            forms.push(format!("EVAL return(redis.call(unpack(ARGV))) 0 {line}"));
        }
        for form in forms {
            let [ours, expected] = [&mut sharded, &mut unsharded].map(|client| {
                // The reads show what the command has left in its destination and its sources.
                pipeline(
                    client,
                    &format!("{DATA}; {form}; DUMP d; MGET a b; DUMP l1; DUMP s1; DUMP z1; DUMP j1; UNWATCH"),
                )
                .split_off(DATA.split(';').count())
            });
            assert!(
                !ours.iter().any(|reply| reply.starts_with('-') || reply.contains("CROSSSLOT")),
                "{form}: {ours:?}"
            );
            assert!(ours == expected || spec.name == "randomkey", "{form}: {ours:?}, not {expected:?}");
        }
    }
}

#[test]
fn a_command_over_several_partitions_behaves_as_in_one_redis() {
    let cluster = Cluster::start(Options { workers: 2, has_slow_requests: true, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    a_blocked_move_waits_for_its_source(&cluster);
    a_group_checks_all_streams_before_it_delivers(&cluster);
    others_learn_of_a_stored_key(&cluster);
    a_script_learns_of_channels_and_of_the_process(&cluster);
    atomic_multikey_makes_transactions(&cluster);
    cluster.wait_until_digests_are_equal();
}

/// Sends blocking commands, each from a client of its own, and waits until all are blocked.
fn blocked<const N: usize>(cluster: &Cluster, lines: [String; N]) -> [Client; N] {
    let waiters = lines.map(|line| {
        let mut waiter = cluster.client();
        waiter.send(&encode_line(&line)).expect("it is open");
        waiter
    });
    wait_for_part(&mut cluster.client(), "INFO clients", &format!("blocked_clients:{N}\r\n"));
    waiters
}

fn a_blocked_move_waits_for_its_source(cluster: &Cluster) {
    let ([a, b, c], mut client) = (keys(cluster, "moved"), cluster.client());
    assert_eq!(client.call(&format!("BLMOVE {a} {b} LEFT LEFT 0.01")), "*-1\r\n");
    assert_eq!(client.call(&format!("BLMOVE {a} {b} UP LEFT 0")), "-ERR syntax error\r\n");
    // Each move wakes the next.
    let mut waiters =
        blocked(cluster, [format!("BLMOVE {c} {a} LEFT LEFT 0"), format!("BRPOPLPUSH {a} {b} 0")]);
    assert_eq!(client.call(&format!("RPUSH {c} x y")), ":2\r\n");
    assert_eq!(waiters.each_mut().map(Client::reply), ["$1\r\nx\r\n"; 2]);
    assert_eq!(client.exec(&format!("LLEN {a}; LPOP {b}; LLEN {c}")), "*3\r\n:0\r\n$1\r\nx\r\n:1\r\n");

    assert_eq!(client.call(&format!("SET {b} string")), OK);
    assert!(client.call(&format!("BLMOVE {c} {b} LEFT LEFT 0")).starts_with("-WRONGTYPE "));
    assert_eq!(client.call(&format!("LLEN {c}")), ":1\r\n");
}

fn a_group_checks_all_streams_before_it_delivers(cluster: &Cluster) {
    let ([a, b, _], mut client) = (keys(cluster, "stream"), cluster.client());
    pipeline(&mut client, &format!("XADD {a} 1 f first; XGROUP CREATE {a} g 0"));
    let read = |options| format!("XREADGROUP GROUP g me {options} STREAMS {a} {b} > >");
    for options in ["", "BLOCK 0"] {
        assert!(client.call(&read(options)).starts_with("-NOGROUP "));
    }
    assert_eq!(client.call(&format!("XGROUP CREATE {b} g 0 MKSTREAM")), OK);
    assert!(client.call(&read("BLOCK 0")).contains("first"));
    let [mut waiter] = blocked(cluster, [read("BLOCK 0")]);
    client.call(&format!("XADD {b} 1 f second"));
    assert!(waiter.reply().contains("second"));
    assert_eq!(client.call(&read("")), "*-1\r\n");
}

/// Subscribers, caches, watchers and blocked clients.
fn others_learn_of_a_stored_key(cluster: &Cluster) {
    let [a, b, c] = keys(cluster, "stored");
    let [mut client, mut subscriber, mut reader, mut watcher] = [(); 4].map(|()| cluster.client());
    assert_eq!(client.call(&format!("ZADD {a} 1 m 2 n 3 o")), ":3\r\n");
    assert_eq!(client.call("CONFIG SET notify-keyspace-events KA"), OK);
    subscriber.call("PSUBSCRIBE __keyspace@0__:stored*");
    pipeline(&mut reader, &format!("HELLO 3; CLIENT TRACKING ON; ZUNION 2 {a} {b}"));
    assert_eq!(watcher.call(&format!("WATCH {a}")), OK);
    let [mut renamed, mut stored] = blocked(cluster, [&b, &c].map(|key| format!("BZPOPMIN {key} 0")));

    assert_eq!(client.call(&format!("RENAME {a} {b}")), OK);
    assert!(renamed.reply().contains("\r\nm\r\n"));
    assert_eq!(heard(&mut subscriber, 3), ["rename_from", "rename_to", "zpopmin"]);
    assert_eq!(heard(&mut reader, 2), sorted([&a, &b]));
    assert_eq!(watcher.exec(&format!("EXISTS {a}")), "*-1\r\n");

    // A source is only read, so it disturbs nobody.
    assert_eq!(watcher.call(&format!("WATCH {b}")), OK);
    assert_eq!(client.call(&format!("ZUNIONSTORE {c} 2 {a} {b}")), ":2\r\n");
    assert!(stored.reply().contains("\r\nn\r\n"));
    assert_eq!(heard(&mut subscriber, 2), ["zpopmin", "zunionstore"]);
    assert_eq!(watcher.exec(&format!("ZCARD {b}")), "*1\r\n:2\r\n");
    // An empty result deletes the destination.
    assert_eq!(client.call(&format!("ZINTERSTORE {c} 2 {a} {b}")), ":0\r\n");
    assert_eq!(heard(&mut subscriber, 1), ["del"]);
}

fn a_script_learns_of_channels_and_of_the_process(cluster: &Cluster) {
    let ([a, b, _], [mut client, mut subscriber]) =
        (keys(cluster, "asked"), [(); 2].map(|()| cluster.client()));
    pipeline(&mut subscriber, "SUBSCRIBE news; PSUBSCRIBE n*; SSUBSCRIBE news");
    let mut call =
        |line: &str| client.call(&format!("EVAL return(redis.call(unpack(ARGV))) 2 {a} {b} {line}"));
    assert_eq!(call("PUBSUB NUMSUB news"), "*2\r\n$4\r\nnews\r\n:1\r\n");
    assert_eq!(
        ["PUBLISH news 1", "PUBLISH nobody 2", "SPUBLISH news 3"].map(&mut call),
        [":2\r\n", ":1\r\n", ":1\r\n"]
    );
    assert_eq!(heard(&mut subscriber, 4), ["1", "1", "2", "3"]);
    assert!(call("INFO keyspace").contains("db0:keys="));
}

fn atomic_multikey_makes_transactions(cluster: &Cluster) {
    let ([a, b, c], mut client) = (keys(cluster, "atomic"), cluster.client());
    let lines =
        format!("MSET {a} 1 {b} 2; MSETEX 2 {b} 3 {c} 4; MGET {a} {b} {c}; EXISTS {a} {b}; TOUCH {a} {b}");
    let lines = format!("{lines}; DEL {a} {b}; UNLINK {b} {c}");
    let commits = |client: &mut Client| -> u64 {
        let info = client.call("INFO stats");
        let count = info.lines().find_map(|line| line.strip_prefix("transaction_commits:"));
        count.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("{info}"))
    };
    let each = |client: &mut Client| Vec::from_iter(lines.split("; ").map(|line| client.call(line)));
    assert_eq!(client.call("CONFIG SET atomic-multikey no"), OK);
    let (before, split) = (commits(&mut client), each(&mut client));
    assert_eq!(commits(&mut client), before);
    assert_eq!(client.call("CONFIG SET atomic-multikey yes"), OK);
    assert_eq!(each(&mut client), split);
    assert_eq!(commits(&mut client), before + 4, "only the writes need one");
}

/// On a busy machine any command of this size can cause an election. So the cluster has one node.
pub(crate) fn large_values_are_renamed() {
    let cluster = Cluster::start(Options { has_slow_requests: true, ..Options::one_node() });
    let ([a, b, c], mut client) = (keys(&cluster, "large"), cluster.client());
    assert_eq!(client.call(&format!("SETRANGE {a} {} v", (16 << 20) - 1)), ":16777216\r\n");
    // A busy machine may miss the deadline, so the command is repeated until its source is gone.
    wait_for_part(&mut client, &format!("RENAME {a} {b}"), "-ERR no such key");
    assert_eq!(client.call(&format!("GETRANGE {b} 16777215 -1")), "$1\r\nv\r\n");

    let push = encode(&[b"RPUSH", a.as_bytes(), &vec![b'v'; 17 << 20]]);
    for length in [":1\r\n", ":2\r\n"] {
        client.send(&push).expect("it is open");
        assert_eq!(client.reply(), length);
    }
    wait_for_part(&mut client, &format!("RENAME {a} {c}"), "-ERR no such key");
    assert_eq!(client.exec(&format!("LLEN {c}; EXISTS {a}")), "*2\r\n:2\r\n:0\r\n");
}
