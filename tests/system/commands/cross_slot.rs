//! Scripts that need more than one slot, on real processes. Their replies are compared with Redis's in `tests/system/differential`.

use super::scripts::pipeline;
use crate::support::client::{Client, encode, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::{contains, eventually};
use ringfort_lua::Sha;

const OK: &str = "+OK\r\n";

/// Increments the keys that its arguments name, and returns the sum of their new values.
const INCR_ALL: &str =
    "local sum = 0 for _, key in ipairs(ARGV) do sum = sum + redis.call('INCR', key) end return sum";

#[test]
fn a_script_over_any_keys_behaves_as_in_one_redis() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let client = &mut cluster.client();
    any_keys_can_be_used(client);
    functions_cross_slots(client);
    an_error_keeps_earlier_writes(client);
    a_pipeline_keeps_its_order(client);
    transactions_may_contain_scripts(client);
    keys_are_deleted_by_pattern(client);
    subscribers_are_counted(&cluster);
    the_server_answers_questions(client);
    others_see_one_run(&cluster);
    a_long_script_delays_only_its_slots_until_it_is_killed(&cluster);
    a_nodes_port_keeps_a_script_in_its_slot(&cluster);
    cluster.wait_until_digests_are_equal();
}

/// Encodes `command`, then `script` as one argument, then the words of `rest`.
fn encode_script(command: &str, script: &str, rest: &str) -> Vec<u8> {
    let words = command.split(' ').chain([script]).chain(rest.split_whitespace());
    encode(&words.map(str::as_bytes).collect::<Vec<_>>())
}

/// Reads `count` replies, and returns them with each line end replaced by a space.
fn replies(client: &mut Client, count: usize) -> String {
    (0..count).map(|_| client.reply()).collect::<String>().trim_end().replace("\r\n", " ")
}

fn run(client: &mut Client, command: &str, script: &str, rest: &str) -> String {
    client.send(&encode_script(command, script, rest)).expect("sent");
    replies(client, 1)
}

fn eval(client: &mut Client, script: &str, rest: &str) -> String {
    run(client, "EVAL", script, rest)
}

/// Loads a script, and returns its SHA1.
fn load(client: &mut Client, script: &str) -> Sha {
    assert!(run(client, "SCRIPT LOAD", script, "").starts_with("$40 "));
    Sha::of(script.as_bytes())
}

fn a_long_script_delays_only_its_slots_until_it_is_killed(cluster: &Cluster) {
    let [slow, writer, multi, other] = &mut [(); 4].map(|()| cluster.client());
    let [low, held, free, high] = [(1, "low"), (2, "held"), (2, "free"), (3, "high")]
        .map(|(partition, name)| cluster.key_in(partition, name));
    assert_eq!(slow.call("CLIENT SETNAME endless"), OK);
    let endless = "redis.call('INCR', KEYS[1]) while true do redis.call('GET', KEYS[2]) end";
    slow.send(&encode_script("EVAL", endless, &format!("2 {held} {high}"))).expect("sent");
    eventually("the script among the problems", START, || {
        contains(cluster.status()["problems"].to_string(), "name=endless) has held 2 slots")
    });
    writer.send(format!("INCR {held}\r\nGET {held}\r\n").as_bytes()).expect("sent");
    multi.send(format!("MULTI\r\nINCR {low}\r\nINCR {high}\r\nEXEC\r\n").as_bytes()).expect("sent");
    // These are more writes than the window of their lane holds.
    other.send(format!("INCR {free}\r\n").repeat(3000).as_bytes()).expect("sent");
    assert!(replies(other, 3000).ends_with(" :3000"));
    assert_eq!(other.call(&format!("INCR {low}")), ":1\r\n");
    assert!(other.call("FUNCTION KILL").starts_with("-NOTBUSY "));
    assert_eq!(other.call("SCRIPT KILL"), OK);
    assert!(slow.reply().starts_with("-ERR Script killed "));
    assert_eq!(replies(writer, 2), ":1 $1 1");
    assert_eq!(replies(multi, 4), "+OK +QUEUED +QUEUED *2 :2 :1");
}

fn any_keys_can_be_used(client: &mut Client) {
    let sha = Sha::of(INCR_ALL.as_bytes());
    assert!(client.call(&format!("EVALSHA {sha} 2 a b a b")).starts_with("-NOSCRIPT "));
    assert_eq!(eval(client, INCR_ALL, "2 a b a b"), ":2");
    for (keys, sum) in [("2 c d", ":5"), ("1 a", ":8"), ("1 {tag}x", ":11"), ("0", ":14")] {
        assert_eq!(pipeline(client, &format!("EVALSHA {sha} {keys} a b c")), sum, "{keys}");
    }
    let read = "return redis.call('MGET', KEYS[1], ARGV[1], 'c')";
    for keys in ["1 a b", "2 a c b"] {
        assert_eq!(run(client, "EVAL_RO", read, keys), "*3 $1 5 $1 5 $1 4");
    }
    let reply = run(client, "EVAL_RO", "redis.call('GET', 'b') redis.call('DEL', 'c')", "1 a");
    assert!(reply.starts_with("-ERR Write commands are not allowed from read-only scripts"), "{reply}");
    // No partition can be found for a key that changes with every start.
    let random =
        "local key = 'random' .. math.random(1e9) redis.call('SET', key, 1) return redis.call('DEL', key)";
    assert_eq!(eval(client, random, "0"), ":1");
    let other_database =
        "redis.call('SELECT', 2) redis.call('MSET', 'a', 'x', 'b', 'y') return redis.call('DBSIZE')";
    assert_eq!(eval(client, other_database, "1 a"), ":2");
    assert_eq!(pipeline(client, "GET a; SELECT 2; GET b; SELECT 0; SCRIPT FLUSH"), "$1 5 +OK $1 y +OK +OK");
    assert!(client.call(&format!("EVALSHA {sha} 2 a b a b")).starts_with("-NOSCRIPT "));
    assert!(client.exec(&format!("EVALSHA {sha} 2 a b a b")).starts_with("*1\r\n-NOSCRIPT "));
}

fn functions_cross_slots(client: &mut Client) {
    let library = |step: u32| {
        format!(
            "#!lua name=moves
             local function move(keys, args)
                 redis.call('DECRBY', keys[1], {step}) return redis.call('INCRBY', keys[2] or args[1], {step})
             end
             redis.register_function('move', move)
             redis.register_function{{
                 function_name = 'peek', flags = {{'no-writes', 'allow-cross-slot-keys'}},
                 callback = function(keys, args) return redis.call('MGET', keys[1], args[1]) end
             }}"
        )
    };
    assert_eq!(run(client, "FUNCTION LOAD", &library(1), ""), "$5 moves");
    assert_eq!(pipeline(client, "FCALL move 2 from to; FCALL move 1 from to; GET to"), ":1 :2 $1 2");
    assert_eq!(run(client, "FUNCTION LOAD REPLACE", &library(10), ""), "$5 moves");
    let lines = "MULTI; FCALL move 1 from to; EXEC; FCALL_RO peek 1 from to; FCALL peek 1 to from";
    assert_eq!(pipeline(client, lines), "+OK +QUEUED *1 :12 *2 $3 -12 $2 12 *2 $2 12 $3 -12");
}

fn an_error_keeps_earlier_writes(client: &mut Client) {
    let script = "redis.call('INCR', KEYS[1]) redis.call('INCR', 'half2') redis.call('LPUSH', 'half2', 1) \
                  redis.call('INCR', 'half3')";
    let reply = eval(client, script, "1 half1");
    assert!(reply.starts_with("-WRONGTYPE ") && reply.ends_with("on @user_script:1."), "{reply}");
    assert_eq!(pipeline(client, "MGET half1 half2 half3"), "*3 $1 1 $1 1 $-1");
}

fn a_pipeline_keeps_its_order(client: &mut Client) {
    // The script leaves its slot only if the queue has a job, and its text shows that it may.
    let take = "local id = redis.call('RPOP', KEYS[1]) return id and redis.call('GETDEL', 'job:' .. id) or 0";
    let (take, incr) = (load(client, take), load(client, INCR_ALL));
    assert_eq!(pipeline(client, &format!("EVALSHA {take} 1 queue; EVALSHA {take} 1 queue")), ":0 :0");
    let round = format!(
        "SET job:1 x; LPUSH queue 1; EVALSHA {take} 1 queue; EXISTS job:1; \
         SET p 10; GET q; EVALSHA {incr} 1 p p q; GET q; SET q 20; EVALSHA {incr} 2 p q p q; DEL p q"
    );
    let expected = "+OK :1 $1 x :0 +OK $-1 :12 $1 1 +OK :33 :2";
    assert_eq!(pipeline(client, &[round.as_str(); 3].join(";")), [expected; 3].join(" "));
    // Nothing but a run shows that this script crosses slots.
    let opaque = load(client, "return redis.call(unpack(ARGV))");
    let call = |key: &str| format!("EVALSHA {opaque} 1 own INCR {key}");
    assert_eq!(pipeline(client, &format!("{0}; {0}", call("own"))), ":1 :2");
    assert_eq!(pipeline(client, &format!("{}; GET other", call("other"))), ":1 $1 1");
}

fn transactions_may_contain_scripts(client: &mut Client) {
    let sha = load(client, INCR_ALL);
    // The script has one slot or none, and so has the transaction, or they have several.
    for (first, keys) in [("m1", "1 m1"), ("m1", "0"), ("m3", "1 m1"), ("m3", "0"), ("m1", "2 m1 m2")] {
        let lines =
            format!("MULTI; INCR {first}; EVALSHA {sha} {keys} {first} m2; PING; EXEC; DEL {first} m2");
        let expected = "+OK +QUEUED +QUEUED +QUEUED *3 :1 :3 +PONG :2";
        assert_eq!(pipeline(client, &lines), expected, "{first} and {keys}");
    }
    let script = "redis.call('incr',KEYS[1])return(redis.call('incr','m2'))";
    let lines = format!("EVAL {script} 1 m1; EVALSHA {} 1 m1", Sha::of(script.as_bytes()));
    assert_eq!(client.exec(&lines), "*2\r\n:1\r\n:2\r\n");
    assert_eq!(pipeline(client, "WATCH m1; INCR m1"), "+OK :3");
    assert_eq!(client.exec(&lines), "*-1\r\n");
    assert_eq!(client.call("WATCH m1"), OK);
    assert_eq!(client.exec(&lines), "*2\r\n:3\r\n:4\r\n");
}

fn keys_are_deleted_by_pattern(client: &mut Client) {
    let with_keys = "local keys = redis.call('KEYS', ARGV[1]) \
                     for i = 1, #keys, 500 do redis.call('DEL', unpack(keys, i, math.min(i + 499, #keys))) end \
                     return {#keys, redis.call('DBSIZE')}";
    let with_scan = "local cursor, count = '0', 0 \
                     repeat \
                         local batch = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 300) \
                         cursor = batch[1] \
                         if #batch[2] > 0 then count = count + redis.call('UNLINK', unpack(batch[2])) end \
                     until cursor == '0' \
                     return {count, redis.call('DBSIZE')}";
    assert_eq!(pipeline(client, "SELECT 1; MSET kept1 1 kept2 1 {t}kept 1"), "+OK +OK");
    for script in [with_keys, with_scan] {
        for (prefix, count, keys) in
            [("cache:", 2000, "0"), ("cache:", 20, "1 {t}"), ("{t}cache:", 400, "1 {t}")]
        {
            let pairs: String = (0..count).map(|i| format!(" {prefix}{i} 1")).collect();
            assert_eq!(client.call(&format!("MSET{pairs}")), OK);
            assert_eq!(
                eval(client, script, &format!("{keys} {prefix}*")),
                format!("*2 :{count} :3"),
                "{script}"
            );
        }
    }
    let own_writes = "redis.call('DEL', 'kept1', 'kept2', '{t}kept') redis.call('SET', 'new', 1) \
                      return {redis.call('KEYS', '*'), redis.call('RANDOMKEY'), redis.call('DBSIZE')}";
    assert_eq!(eval(client, own_writes, "0"), "*3 *1 $3 new $3 new :1");
    assert_eq!(pipeline(client, "DBSIZE; SELECT 0"), ":1 +OK");
}

fn subscribers_are_counted(cluster: &Cluster) {
    let client = &mut cluster.client();
    let announce = "local n for i = 1, 3 do n = redis.call(ARGV[1], '{cart}:gone', i) if n == 0 then break end end return n";
    let mut listeners = Vec::new();
    for (subscriptions, count) in
        [(&[][..], 0), (&["SUBSCRIBE {cart}:gone"], 1), (&["SUBSCRIBE {cart}:gone", "PSUBSCRIBE *:gone"], 3)]
    {
        for subscription in subscriptions {
            // The last subscriber is a client of another proxy.
            let address = cluster.addresses[0].proxy;
            let mut listener = if listeners.len() == 2 { Client::connect(address) } else { cluster.client() };
            assert!(listener.call(subscription).ends_with(":1\r\n"));
            listeners.push(listener);
        }
        assert_eq!(eval(client, announce, "1 {cart} PUBLISH"), format!(":{count}"));
        assert_eq!(client.call("PUBLISH {cart}:gone end"), format!(":{count}\r\n"));
        for listener in &mut listeners {
            let heard = [(); 4].map(|()| listener.reply().lines().last().unwrap_or_default().to_owned());
            assert_eq!(heard, ["1", "2", "3", "end"]);
        }
    }
    assert_eq!(eval(client, announce, "0 SPUBLISH"), ":0");
    let mut shard_listener = cluster.client();
    shard_listener.call("SSUBSCRIBE {cart}:gone");
    assert_eq!(eval(client, announce, "0 SPUBLISH"), ":1");
    let questions = "return {redis.call('PUBSUB', 'NUMSUB', '{cart}:gone'), redis.call('PUBSUB', 'NUMPAT'), \
                     redis.call('PUBSUB', 'CHANNELS', '{cart}*')}";
    assert_eq!(eval(client, questions, "1 a"), "*3 *2 $11 {cart}:gone :2 :1 *1 $11 {cart}:gone");
    assert_eq!(client.call("SELECT 16"), OK);
    assert!(eval(client, announce, "1 {cart} PUBLISH").contains("cannot use the reply"));
}

fn the_server_answers_questions(client: &mut Client) {
    let version = "return string.match(redis.call('INFO', 'server'), 'redis_version:[%d.]+')";
    let reply = eval(client, version, "0");
    assert!(client.call("INFO server").contains(reply.split_once(' ').expect("a bulk string").1), "{reply}");
    let keyspace = "return string.match(redis.call('INFO'), 'db2:keys=%d+')";
    assert_eq!(eval(client, keyspace, "1 a"), "$10 db2:keys=2");
    // The time stands still during a run, also for keys that expire, and differs between runs.
    let time = "local before = table.concat(redis.call('TIME'), '.') redis.call('SET', KEYS[1], 1, 'PX', 1) \
                for i = 1, 20 do redis.call('GET', 'clock' .. i) end \
                assert(before == table.concat(redis.call('TIME'), '.') and redis.call('GET', KEYS[1])) return before";
    let times = [(); 2].map(|()| eval(client, time, "1 brief"));
    assert!(times[0].starts_with('$') && times[1].starts_with('$') && times[0] != times[1], "{times:?}");
}

/// The script starts in its partition and then again in the proxy, but only the second run may be seen.
fn others_see_one_run(cluster: &Cluster) {
    let [mut client, mut subscriber, mut monitor] = [(); 3].map(|()| cluster.client());
    assert_eq!(client.call("CONFIG SET notify-keyspace-events E$"), OK);
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    subscriber.call("SUBSCRIBE news");
    assert_eq!(monitor.call("MONITOR"), OK);
    let script = "redis.call('set',KEYS[1],1)redis.call('publish','news','sent')redis.call('set','seen2',1)";
    assert_eq!(client.call(&format!("EVAL {script} 1 seen1")), "$-1\r\n");
    assert_eq!(client.exec(&format!("EVAL {script} 1 seen1")), "*1\r\n$-1\r\n");
    assert_eq!(pipeline(&mut client, "MSET {seen1}end 1 {seen2}end 1; PUBLISH news end"), "+OK :1");
    let mut heard = [(); 9].map(|()| subscriber.reply().lines().last().unwrap_or_default().to_owned());
    heard.sort();
    assert_eq!(heard.join(" "), "end seen1 seen1 seen2 seen2 sent sent {seen1}end {seen2}end");
    let shown = [(); 11].map(|()| {
        let line = monitor.reply().to_lowercase();
        format!(
            "{}{}",
            if line.contains(" lua] ") { "lua:" } else { "" },
            line.split('"').nth(1).unwrap_or_default()
        )
    });
    let run = "eval lua:set lua:publish lua:set";
    assert_eq!(shown.join(" "), format!("{run} multi {run} exec mset"));
}

fn a_nodes_port_keeps_a_script_in_its_slot(cluster: &Cluster) {
    let client = &mut cluster.node_client(cluster.leader_of("port1"));
    assert!(eval(client, INCR_ALL, "2 port1 port2").starts_with("-CROSSSLOT "));
    assert!(eval(client, INCR_ALL, "1 port1 port1 port2").starts_with("-CROSSSLOT "));
    assert!(
        eval(client, "return redis.call('PUBLISH', 'news', 1)", "1 port1").contains("cannot use the reply")
    );
    assert_eq!(pipeline(&mut cluster.client(), "MGET port1 port2"), "*2 $1 1 $-1");
}

#[test]
fn a_limit_undoes_a_script_over_several_slots() {
    let options = Options { maxmemory: 1 << 20, ..Options::one_node() };
    let cluster = Cluster::start(options);
    let [client, subscriber] = &mut [(); 2].map(|()| cluster.client());
    subscriber.call("SUBSCRIBE news");
    let settings = "CONFIG SET script-units 100000 script-bytes 1mb maxmemory-policy noeviction";
    assert_eq!(client.call(settings), OK);
    let writes =
        "redis.call('INCR', KEYS[1]) redis.call('INCR', 'b') redis.call('PUBLISH', 'news', 'undone')";
    for (rest, limit) in [
        ("while true do end", "script-units"),
        ("local s = ('x'):rep(1e5) while true do pcall(redis.call, 'ECHO', s) end", "script-units"),
        ("pcall(string.rep, 'x', 3e6)", "script-bytes"),
        ("pcall(redis.call, 'SETRANGE', 'c', 4e7, 'x')", "32 MiB"),
    ] {
        let reply = eval(client, &format!("{writes} {rest}"), "1 a");
        assert!(
            reply.starts_with("-ERR ") && reply.contains("Nothing was changed") && reply.contains(limit),
            "{reply}"
        );
        // These commands would wait if the slots were still held.
        assert_eq!(pipeline(client, "DEL a; DEL b; DEL c"), ":0 :0 :0");
    }
    assert_eq!(client.call("CONFIG SET script-units 50000000"), OK);
    let reply = eval(
        client,
        &format!("{writes} for i = 1, 20 do redis.call('SETRANGE', 'big' .. i, 2e6, 'x') end"),
        "1 a",
    );
    assert!(reply.starts_with("-OOM "), "{reply}");
    assert_eq!(pipeline(client, "DBSIZE; PUBLISH news end"), ":0 :1");
    assert!(subscriber.reply().ends_with("end\r\n"));

    // When memory is full, a script may still delete, and one that has written is not stopped halfway.
    assert_eq!(pipeline(client, "MSET a 1 b 1"), "+OK");
    wait_for_part(client, &format!("APPEND filler {}", "x".repeat(100_000)), "-OOM ");
    wait_for_part(client, "APPEND filler x", "-OOM ");
    let reply = eval(client, "redis.call('GET', 'b') return redis.pcall('APPEND', 'filler', 'x').err", "1 a");
    assert!(reply.starts_with('$') && reply.contains(" OOM "), "{reply}");
    let script =
        "redis.call('DEL', 'b') redis.call('SET', '{filler}note', 1) return redis.call('DEL', 'filler')";
    assert_eq!(eval(client, script, "1 a"), ":1");
    assert_eq!(pipeline(client, "EXISTS a b filler {filler}note"), ":2");
}
