//! The keyspace events and the messages of one connection keep their order over all partitions.

use super::distributed::keys;
use crate::support::client::{Client, pipeline};
use crate::support::cluster::{Cluster, Options};

/// Reads so many messages, and returns their payloads.
fn payloads(subscriber: &mut Client, count: usize) -> Vec<String> {
    (0..count).map(|_| subscriber.reply().lines().last().expect("a payload").to_owned()).collect()
}

#[test]
fn events_and_messages_keep_the_order_of_their_connection() {
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    let (mut client, mut subscriber) = (cluster.client(), cluster.client());
    client.call("CONFIG SET notify-keyspace-events EA");
    subscriber.call("PSUBSCRIBE __keyevent@0__:*");
    let [a, b, c] = keys(&cluster, "k");
    let script = "table.foreachi(KEYS,function(_,key)redis.call('incr',key)end)";
    for (lines, expected) in [
        (format!("MSET {c} 1 {a} 1 {b} 1 {c} 2"), vec![&c, &a, &b, &c]),
        (format!("SET {c} 1;INCR {a};GET {b};INCR {c};SET {b} 1;SET {a} 1"), vec![&c, &a, &c, &b, &a]),
        (format!("EVAL {script} 4 {b} {c} {a} {b}"), vec![&b, &c, &a, &b]),
        (
            format!("MULTI;INCR {c};RENAME {c} {a};EVAL {script} 1 {b};INCR {c};EXEC"),
            vec![&c, &c, &a, &b, &c],
        ),
        (format!("DEL {c} missing {a} {b}"), vec![&c, &a, &b]),
    ] {
        let replies = pipeline(&mut client, &lines);
        assert_eq!(
            Vec::from_iter(&payloads(&mut subscriber, expected.len())),
            expected,
            "{lines}: {replies:?}"
        );
    }
    // This takes several batches.
    let many: Vec<_> = (0..3000).map(|n| format!("step:{n}")).collect();
    pipeline(&mut client, &many.iter().map(|key| format!("SET {key} 1")).collect::<Vec<_>>().join(";"));
    assert!(payloads(&mut subscriber, many.len()) == many);

    let mut subscriber = cluster.client();
    client.call("CONFIG SET notify-keyspace-events E");
    subscriber.call("SUBSCRIBE feed");
    let script = "redis.call('incr',KEYS[1])redis.call('publish','feed',ARGV[1])";
    for (one, other, between) in
        [(&a, &a, "PING".to_owned()), (&a, &b, "PING".to_owned()), (&a, &b, format!("COPY {a} {c}"))]
    {
        let lines = format!(
            "MULTI;PUBLISH feed 1;GET {one};EVAL {script} 1 {other} 2;{between};PUBLISH feed 3;EVAL {script} 1 {one} 4;\
             PUBLISH feed 5;EXEC"
        );
        let reply = pipeline(&mut client, &lines).pop().expect("the reply to EXEC");
        assert!(reply.starts_with("*7\r\n:1\r\n") && reply.ends_with(":1\r\n$-1\r\n:1\r\n"), "{reply}");
        assert_eq!(payloads(&mut subscriber, 5), ["1", "2", "3", "4", "5"]);
    }
}
