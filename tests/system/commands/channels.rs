//! Pub/sub between the proxy and the nodes' ports, while leaders change.

use crate::support::client::{Client, encode, moved_to};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use ringfort_ordered::OrderedMap;

const BURST: usize = 20;
/// A channel in the last slot, so that one leader serves it for both PUBLISH and SPUBLISH.
const NEWS: &str = "news{hia}";

fn text(words: &[&str]) -> String {
    let frame = encode(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    String::from_utf8(frame).expect("words are text")
}

/// Sends a burst from both publishers and calls `happen` in the middle of it. Asserts that every subscriber receives
/// every message, in each publisher's order.
fn publish_across(
    publishers: &mut [Client; 2],
    subscribers: &mut [Client; 3],
    name: &str,
    happen: impl FnOnce(),
) {
    let mut send = |numbers: std::ops::Range<usize>| {
        for (p, publisher) in publishers.iter_mut().enumerate() {
            let lines: String =
                numbers.clone().map(|i| text(&["PUBLISH", NEWS, &format!("{p} {name} {i}")])).collect();
            publisher.send(lines.as_bytes()).expect("it is open");
        }
    };
    send(0..BURST / 2);
    happen();
    send(BURST / 2..BURST);
    for publisher in publishers {
        (0..BURST).for_each(|_| assert_eq!(publisher.reply(), ":3\r\n", "{name}"));
    }
    for subscriber in subscribers {
        let mut heard: Vec<String> =
            (0..2 * BURST).filter_map(|_| subscriber.reply().lines().last().map(str::to_owned)).collect();
        // The sort is stable, so it groups the messages by publisher and keeps their order.
        heard.sort_by_key(|payload| payload.as_bytes()[0]);
        let sent: Vec<_> = (0..2 * BURST).map(|i| format!("{} {name} {}", i / BURST, i % BURST)).collect();
        assert_eq!(heard, sent);
    }
}

#[test]
fn subscribers_stay_and_miss_nothing_through_a_hand_over_and_a_planned_stop() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    cluster.wait_for_preferred_leaders();
    assert_eq!(ringfort_testing::slot_of(NEWS.as_bytes()).0, ringfort_ring::SLOTS - 1);
    let first = cluster.leader_of(NEWS);
    let (transferee, other) = ((first + 1) % 3, (first + 2) % 3);
    let mut publishers = [cluster.client(), cluster.node_client(other)];
    let mut subscribers = [cluster.client(), cluster.node_client(first), cluster.node_client(other)];
    let (subscribe, ssubscribe) = (format!("SUBSCRIBE {NEWS}"), format!("SSUBSCRIBE {NEWS}"));
    for (subscriber, line) in subscribers.iter_mut().zip([&subscribe, &subscribe, "PSUBSCRIBE n*"]) {
        assert!(subscriber.call(line).ends_with(":1\r\n"));
    }
    // The leader counts its own subscriber and the proxy's, so the nodes' answers add up to that of the proxy.
    let askers =
        [first, transferee, other].map(|n| cluster.node_client(n)).into_iter().chain([cluster.client()]);
    for (mut asker, (subscribers, patterns)) in askers.zip([(2, 0), (0, 0), (0, 1), (2, 1)]) {
        let counted = asker.call(&format!("PUBSUB NUMSUB {NEWS}"));
        assert_eq!(counted, format!("*2\r\n$9\r\n{NEWS}\r\n:{subscribers}\r\n"));
        assert_eq!(asker.call("PUBSUB NUMPAT"), format!(":{patterns}\r\n"));
        assert_eq!(asker.call("PUBSUB CHANNELS"), text(if subscribers == 0 { &[] } else { &[NEWS] }));
    }
    let listed = publishers[0].call("CLIENT LIST TYPE pubsub");
    assert!(listed.contains("flags=P db=0 sub=1 psub=0 ssub=0") && !listed.contains("flags=N"), "{listed}");
    let info = publishers[1].call("INFO");
    assert!(info.contains("pubsub_clients:1\r\n") && info.contains("pubsub_patterns:1\r\n"), "{info}");

    let mut sharded = [first, other].map(|n| cluster.node_client(n));
    assert_eq!(
        moved_to(&publishers[1].call(&format!("SPUBLISH {NEWS} m"))),
        Some(cluster.addresses[first].client)
    );
    sharded.iter_mut().for_each(|subscriber| assert!(subscriber.call(&ssubscribe).ends_with(":1\r\n")));
    let large = "x".repeat(1 << 20);
    assert_eq!(publishers[0].call(&format!("SPUBLISH {NEWS} {large}")), ":2\r\n");
    sharded
        .iter_mut()
        .for_each(|subscriber| assert!(subscriber.reply() == text(&["smessage", NEWS, &large])));

    let partition = cluster.options.partitions - 1;
    assert_eq!(publishers[0].call(&format!("RINGFORT TRANSFER {partition} n{}", transferee + 1)), "+OK\r\n");
    eventually("the hand-over", START, || {
        publish_across(&mut publishers, &mut subscribers, "hand-over", || ());
        if cluster.leader_of(NEWS) == transferee { Ok(()) } else { Err("not yet".to_owned()) }
    });
    assert_eq!(publishers[0].call(&format!("SPUBLISH {NEWS} moved")), ":2\r\n");
    for mut subscriber in sharded {
        assert_eq!(subscriber.reply(), text(&["smessage", NEWS, "moved"]));
    }
    publish_across(&mut publishers, &mut subscribers, "stop", || cluster.stop_node(transferee));

    assert_eq!(publishers[0].call("CLIENT KILL TYPE pubsub"), ":1\r\n");
    assert_eq!(subscribers[0].rest(), "");
}

#[test]
fn a_connections_messages_keep_their_order_over_all_channels() {
    const ROUNDS: usize = 50;
    let cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let mut subscribers = [cluster.client(), cluster.node_client(0)];
    for subscriber in &mut subscribers {
        subscriber.call("SUBSCRIBE all");
        subscriber.call("PSUBSCRIBE chat/*");
    }
    let mut client = cluster.client();
    assert_eq!(client.call("PUBSUB CHANNELS"), text(&["all"]));
    assert_eq!(client.call("PUBSUB NUMPAT"), ":1\r\n");
    assert_eq!(client.call("PUBLISH all first"), ":2\r\n");
    subscribers
        .iter_mut()
        .for_each(|subscriber| assert_eq!(subscriber.reply(), text(&["message", "all", "first"])));

    for mut publisher in [client, cluster.node_client(1)] {
        let round = |i| {
            let script = format!("redis.call('publish', 'chat/script/{i}', '{i} d')");
            [
                text(&["PUBLISH", &format!("chat/room/{i}"), &format!("{i} a")]),
                text(&["PUBLISH", "all", &format!("{i} b")]),
                text(&["MULTI"]),
                text(&["PUBLISH", &format!("chat/user/{i}"), &format!("{i} c")]),
                text(&["EXEC"]),
                text(&["EVAL", &script, "0"]),
            ]
        };
        publisher.send((0..ROUNDS).flat_map(round).collect::<String>().as_bytes()).expect("it is open");
        let sent: Vec<_> =
            (0..ROUNDS).flat_map(|i| ["a", "b", "c", "d"].map(|n| format!("{i} {n}"))).collect();
        for subscriber in &mut subscribers {
            let heard: Vec<_> =
                sent.iter().filter_map(|_| subscriber.reply().lines().last().map(str::to_owned)).collect();
            assert_eq!(heard, sent);
        }
    }
}

/// Lets all writers increment the counter `n` at once, in every way that publishes, and asserts that a subscriber gets the
/// messages in the counter's order. Fails if it is disconnected, which a stall of a busy machine can cause.
fn publish_numbers(writers: &mut [Client], mut subscriber: Client) -> Result<(), String> {
    const SCRIPT: &str =
        "local n = redis.call('INCR', 'n') redis.call('PUBLISH', 'room', ARGV[1]) return {n}";
    subscriber.call("SUBSCRIBE room");
    for round in 0..20 {
        for (w, writer) in writers.iter_mut().enumerate() {
            let commands = match (w + round) % 5 {
                0 => format!("MULTI\r\nINCR n\r\nPUBLISH room {w}\r\nEXEC\r\n"),
                1 => format!("MULTI\r\nINCR n\r\nINCR other{w}\r\nPUBLISH room {w}\r\nEXEC\r\n"),
                kind => format!("EVAL \"{SCRIPT}\" {} {w}\r\n", ["1 n", "2 other n", "1 other"][kind - 2]),
            };
            writer.send(commands.as_bytes()).expect("it is open");
        }
        let mut commits = OrderedMap::new();
        for (w, writer) in writers.iter_mut().enumerate() {
            let reply = std::iter::repeat_with(|| writer.reply()).find(|reply| !reply.starts_with('+'));
            let number = reply.as_ref().and_then(|reply| reply.lines().nth(1)?[1..].parse::<u64>().ok());
            commits.insert(number.unwrap_or_else(|| panic!("{reply:?}")), w.to_string());
        }
        let mut later = commits.values().map(|w| text(&["message", "room", w]).into_bytes());
        for _ in 0..commits.len() {
            let message = subscriber.try_reply().map_err(|error| error.to_string())?;
            assert!(later.any(|expected| expected == message), "{} in {commits:?}", message.escape_ascii());
        }
    }
    Ok(())
}

#[test]
fn messages_of_scripts_and_transactions_follow_their_commits_through_any_proxies() {
    let mut cluster = Cluster::start(Options { workers: 2, ..Options::default() });
    let proxies = [cluster.proxy_address, cluster.addresses[0].proxy, cluster.addresses[1].proxy];
    proxies.iter().for_each(|proxy| cluster.wait_until_proxy_serves(*proxy));
    let mut writers: Vec<_> = (0..12).map(|w| Client::connect(proxies[w % 3])).collect();
    eventually("a subscriber gets all messages", START, || {
        publish_numbers(&mut writers, cluster.node_client(2))
    });
}
