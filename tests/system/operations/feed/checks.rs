//! What `ringfort feed --cut-over` checks, and what its fence does to blocked clients.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};

use super::{Cluster, FLAGS, Feed, OK, Redis, START, Site};
use crate::support::client::{encode_line, wait_for_part};

#[track_caller]
fn succeeds(cluster: &Cluster, flags: &str) -> String {
    let mut tool = Feed::spawn(cluster, flags);
    assert!(tool.exit_status(START).success(), "{}", tool.output());
    tool.output()
}

#[test]
fn a_replica_that_differs_or_would_lose_keys_is_refused() {
    let Some(redis) = Redis::start(&["--replica-read-only", "no"]) else { return };
    let cluster = Cluster::one_node();
    let site = Site { feed: Feed::start(&cluster, FLAGS), redis, cluster };
    site.write("SET a 1 EXAT 9000000000; SADD s x y");
    site.follow();
    site.write("LOCK.ACQUIRE {a}lock me 600000; SELECT 16; SET mapped 1");
    let mut replica = site.replica();
    for (fault, text, cure) in [
        ("DEL a", "the number of keys in database 0 is 2 instead of 3", "SET a 1 EXAT 9000000000"),
        ("SREM s x", "'s' of database 0 is a set whose value differs", "SADD s x"),
        ("RENAME s t", "is missing", "RENAME t s"),
        ("PERSIST a", "expires never on the replica", "EXPIREAT a 9000000000"),
        ("CONFIG SET maxmemory 1", "raise that by CONFIG SET maxmemory", "CONFIG SET maxmemory 1gb"),
        ("SUBSCRIBE __sentinel__:hello", "run SENTINEL REMOVE", "UNSUBSCRIBE"),
    ] {
        replica.call(fault);
        site.refuses("--cut-over", text);
        site.write("DEL none");
        replica.call(cure);
    }

    // Some of these keys become due before the fence, and some behind it.
    let expiring = "for n = 1, 400 do redis.call('SET', '{a}' .. n, n, 'PX', 5 * n) end return 1";
    assert_eq!(site.cluster.client().call_words(&["EVAL", expiring, "1", "a"]), b":1\r\n");
    assert!(succeeds(&site.cluster, "--cut-over").contains("switch now"));

    assert_eq!(replica.call("ACL SETUSER asked on >secret +info"), OK);
    let flags = format!("--cut-over --replica redis://asked:secret@{}", site.redis.address);
    assert!(succeeds(&site.cluster, &flags).contains("not checked: values"));
    replica.call("DEL s");
    site.refuses(&flags, "the number of keys");
    assert!(succeeds(&site.cluster, "--cut-over --unchecked").contains("not checked: keys"));
}

#[test]
fn a_cut_over_to_a_copying_tool_ends_the_waits_of_blocked_clients() {
    let cluster = Cluster::one_node();
    let feed = Feed::start(&cluster, FLAGS);
    let mut client = cluster.client();
    assert_eq!(client.call("XGROUP CREATE s g $ MKSTREAM"), OK);
    client.call("LOCK.ACQUIRE lock other 600000");
    let mut blocked = Vec::new();
    for (line, error) in [
        ("BLPOP jobs 0", "-READONLY"),
        ("BLMOVE jobs {jobs}done LEFT LEFT 0", "-READONLY"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "-READONLY"),
        ("LOCK.ACQUIRE lock me 9000 WAIT 600000", "-READONLY"),
        ("XREAD BLOCK 600000 STREAMS s $", "-UNBLOCKED"),
    ] {
        for mut waiter in [cluster.client(), cluster.node_client(0)] {
            waiter.send(&encode_line(line)).unwrap();
            blocked.push((waiter, error));
        }
    }
    wait_for_part(&mut client, "INFO clients", "blocked_clients:5");
    wait_for_part(&mut cluster.node_client(0), "INFO clients", "blocked_clients:5");

    let link = TcpStream::connect(feed.address).unwrap();
    let own = link.try_clone().unwrap();
    let tool = std::thread::spawn(move || acknowledge_without_a_port(&own));
    feed.wait_for("state=online");
    assert!(Feed::spawn(&cluster, "--cut-over").refusal().concat().contains("add --unchecked"));
    let output = succeeds(&cluster, "--cut-over --unchecked");
    assert!(output.contains("may not have applied it") && !output.contains("switch now"), "{output}");
    link.shutdown(Shutdown::Both).unwrap();
    tool.join().unwrap();

    for (mut waiter, error) in blocked {
        assert!(waiter.reply().starts_with(error));
    }
    assert!(client.call("XREAD BLOCK 0 STREAMS s $").starts_with("-UNBLOCKED"));
    assert_eq!(client.call("XREAD BLOCK 1 STREAMS s $"), "*-1\r\n");
}

/// Reads the copy and the stream until the connection ends.
fn acknowledge_without_a_port(mut link: &TcpStream) -> Option<()> {
    link.write_all(b"PSYNC ? -1\r\n").ok()?;
    let mut input = BufReader::new(link);
    let mut number = || {
        let line = input.by_ref().lines().map_while(Result::ok).find(|line| !line.is_empty())?;
        line.rsplit([' ', '$']).next()?.parse::<usize>().ok()
    };
    let mut offset = number()?;
    let mut buffer = vec![0; number()?];
    input.read_exact(&mut buffer).ok()?;
    loop {
        offset += input.read(&mut buffer).ok().filter(|len| *len != 0)?;
        link.write_all(&encode_line(&format!("REPLCONF ACK {offset}"))).ok()?;
    }
}
