//! A pool of independent servers as the source. The module `twemproxy` has one behind the real program.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use super::several::{follow, load_library, second_source};
use super::sources::write_in_a_burst;
use super::{PASSWORD, Pair, ends, wait_for};
use crate::support::client::{Client, wait_for_part};
use crate::support::redis::Redis;

#[test]
fn each_server_of_a_pool_changes_only_its_own_keys() {
    let Some(mut pair) = Pair::start() else { return };
    let (redis, mut second, url) = second_source();
    pair.write("MSET first 1 moves 1; SADD set a; RPUSH queue job");
    second.call("SADD theirs b");
    [&mut pair.source, &mut second].into_iter().for_each(|server| load_library(server, "shared", 1));
    let import = follow(&mut pair, &format!("URL {url} --hold 0"));
    let mut client = pair.cluster.client();
    pair.write("DEL moves second; LPOP queue; SUNIONSTORE union set theirs; FUNCTION FLUSH; INCR first");
    wait_for(&mut client, "GET first", "$1\r\n2\r\n");
    second.exec("RPUSH queue next;SET moves 2");
    wait_for(&mut client, "MGET second moves", "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    assert_eq!(client.call("SCARD union") + &client.call("FCALL shared 0"), ":1\r\n:1\r\n");

    write_in_a_burst(&mut pair, "RENAME first copied");
    wait_for(&mut client, "EXISTS copied", ":1\r\n");
    assert_eq!(client.call("EXISTS first") + &client.call("DBSIZE"), ":0\r\n:7\r\n");
    second.exec("FLUSHALL;SET flushed 1;SET swapped 1");
    wait_for(&mut client, "EXISTS flushed swapped", ":2\r\n");
    assert_eq!(client.call("DBSIZE"), ":5\r\n");
    second.call("SWAPDB 0 1");
    import.wait_until_it_says("following the source in databases 0, 1");
    pair.expect(&format!("compare URL {url}"), true, "equal: compared 5 keys of the pool");

    load_library(&mut pair.source, "shared", 2);
    pair.expect("promote", false, "function libraries");
    assert_eq!(pair.source.call("INCR copied"), ":3\r\n");
    load_library(&mut second, "shared", 2);
    pair.expect("promote", true, "switch now");
    assert!(!import.output().contains("not checked"), "{}", import.output());
    ends(import, true, "followed");
    assert_eq!(client.call("INCR copied"), ":4\r\n");
    let mut late = Client::connect(redis.address);
    late.send(b"SET late 1\r\n").unwrap();
    wait_for_part(&mut second, "INFO clients", "blocked_clients:1");
}

#[test]
fn a_key_on_two_servers_stops_the_import_or_is_dropped() {
    let Some(mut pair) = Pair::start() else { return };
    let (_redis, mut second, url) = second_source();
    let pool = format!("URL/2 {url}/2 --database 2:0");
    pair.write("SELECT 2; MSET twice old later old own 1");
    second.exec("DEL second;SELECT 2;SET twice new");
    for flags in ["--replace", "--check", "--scan"] {
        pair.expect(&format!("import {pool} {flags}"), false, "key 'twice' of database 0 is on 127.0.0.1");
    }

    second.call("DEL twice");
    let import = follow(&mut pair, &pool);
    second.call("MSET later new twice new");
    ends(import, false, "found 2 keys on more than one server");

    second.call("DEL later");
    let import = follow(&mut pair, &format!("{pool} --replace --drop-duplicates --hold 0"));
    import.wait_until_it_says("dropped 1 key");
    let mut client = pair.cluster.client();
    assert_eq!(client.call("MGET twice later"), "*2\r\n$-1\r\n$3\r\nold\r\n");
    second.call("APPEND later part");
    wait_for(&mut client, "EXISTS later", ":0\r\n");
    pair.expect(&format!("compare {pool} --wait 0"), false, "2 differed");
    pair.expect(&format!("compare {pool} --drop-duplicates"), true, "2 on several servers did not count");
    second.call("DEL later");
    pair.write("APPEND later er; APPEND twice er; COPY twice copy");
    pair.expect("promote", true, "switch now");
    import.wait_until_it_says("found on more than one server, and 1 written together with such a key");
    ends(import, true, "key 'later' of database 0 is on");
    assert_eq!(client.call("KEYS *"), "*1\r\n$3\r\nown\r\n");
    pair.expect(&format!("import {pool} --scan --merge --drop-duplicates"), true, "overwrote 1 existing key");
}

#[test]
fn keys_that_twemproxy_may_have_put_into_database_0_are_not_left_out() {
    let Some(mut pair) = Pair::start() else { return };
    let file = pair.cluster.folder.0.join("nutcracker.yml");
    let configure = |settings: &str, redis: &Redis| {
        let config = format!("web: {{redis: true, {settings}, servers: ['{}:1']}}", redis.address);
        std::fs::write(&file, config).unwrap();
    };
    let pool = format!("--twemproxy {}", file.display());
    configure(&format!("redis_db: 2, redis_auth: {PASSWORD}"), &pair.redis);
    pair.expect(&format!("import {pool}"), false, "neither database");
    pair.write("SET zero 1");
    for words in ["import", "import --check", "import --scan", "compare", "import --database 2:5"] {
        pair.expect(&format!("{words} {pool}"), false, "but not in 2: use --database 0:0");
    }
    pair.write("SELECT 2; MSET two 1 second 1");
    pair.expect(&format!("import {pool}"), false, "both databases");
    pair.expect(&format!("import {pool} --check --database 2:0"), true, "2 keys");
    pair.expect(&format!("import {pool} --scan --database 0:0"), true, "loaded 1 key");
    pair.expect(&format!("compare {pool} --database 0:0"), true, "equal: compared 1 key");

    // On a server without a password, SELECT fails only for a database that the server lacks.
    let (redis, _client, _) = second_source();
    let pool = format!("{pool} --merge");
    configure("redis_db: 99", &redis);
    pair.expect(&format!("import {pool} --check"), false, "use --database 0:0");
    configure("redis_db: 2, redis_auth: needless", &redis);
    pair.expect(&format!("import {pool} --check"), true, "database 2 has no key to load into database 0");
    pair.expect(&format!("import {pool} --check --database 0:5"), false, "use --database 2:TO");
}

#[test]
fn what_is_no_pool_is_refused_with_its_cure() {
    let Some(mut pair) = Pair::start() else { return };
    let port = pair.redis.address.port().to_string();
    let replica = Redis::start(&["--masterauth", PASSWORD, "--replicaof", "127.0.0.1", &port]).unwrap();
    let node = Redis::start(&["--cluster-enabled", "yes"]).unwrap();
    wait_for_part(&mut Client::connect(replica.address), "INFO replication", "master_link_status:up");
    // Like twemproxy, this answers PING and closes the connection at INFO.
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_url = format!("redis://{}", proxy.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, mut command) = (proxy.accept().unwrap().0, [0; 64]);
        while stream.read(&mut command).is_ok_and(|len| command[..len].ends_with(b"PING\r\n")) {
            stream.write_all(b"+PONG\r\n").unwrap();
        }
    });
    for (words, text) in [
        ("URL URL".to_owned(), "name each primary once"),
        (format!("URL redis://{} --scan", replica.address), "name each primary once"),
        (format!("URL redis://{}", node.address), "it belongs to a cluster"),
        (format!("URL/1 redis://{}", node.address), "the same database"),
        (format!("URL redis://{} --state state", node.address), "not a pool"),
        (proxy_url, "--twemproxy"),
    ] {
        pair.expect(&format!("import {words}"), false, text);
    }
}
