//! Keys expire on every replica, and expired keys do not fill the memory.

use crate::support::client::{encode, wait_for_part};
use crate::support::cluster::{Cluster, Options};
use crate::support::wait::{equals, eventually};
use std::time::Duration;

#[test]
fn an_expired_key_is_gone_everywhere() {
    let cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    assert_eq!(client.call("SET lasting v EX 1000"), "+OK\r\n");
    assert_eq!(client.call("SET {a}k v PX 300"), "+OK\r\n");
    let left = client.value("PTTL {a}k").as_integer().expect("milliseconds");
    assert!(left <= 300, "{left}");
    eventually("nil", Duration::from_secs(10), || equals(client.call("GET {a}k"), "$-1\r\n"));
    // A key that was once seen as expired stays expired, whichever node leads and whatever its clock says.
    assert_eq!(client.call("EXISTS {a}k"), ":0\r\n");
    assert_eq!(client.call("TTL {a}k"), ":-2\r\n");
    // Nobody reads these keys, so the leaders must find them and propose their deletion.
    for i in 0..50 {
        assert_eq!(client.call(&format!("SET unread:{i} v PX 200")), "+OK\r\n");
    }
    eventually("one key on every replica", Duration::from_secs(10), || {
        for n in 0..3 {
            let keys = cluster.keys_on(n)?;
            if keys != 1 {
                return Err(format!("{keys} keys on n{}", n + 1));
            }
        }
        Ok(())
    });
    let left = client.value("TTL lasting").as_integer().expect("seconds");
    assert!((900..=1000).contains(&left), "{left}");
    cluster.wait_until_equal();
}

#[test]
fn a_fast_writer_of_short_lived_keys_is_never_refused() {
    // Each partition has 1 MiB. A pipeline adds a quarter of that, and its keys have expired before the next one is sent.
    let cluster = Cluster::start(Options { maxmemory: 16 << 20, ..Options::default() });
    let (mut client, value) = (cluster.client(), [b'v'; 200]);
    for round in 0..20 {
        let key = |n: usize| format!("{{app}}:{round}:{n}");
        let set = |n| encode(&[b"SET", key(n).as_bytes(), &value, b"PX", b"1"]);
        client.send(&(0..1000).flat_map(set).collect::<Vec<_>>()).expect("sent");
        (0..1000).for_each(|n| assert_eq!(client.reply(), "+OK\r\n", "{}", key(n)));
        wait_for_part(&mut client, &format!("EXISTS {}", key(999)), ":0");
    }
    wait_for_part(&mut client, "DBSIZE", ":0\r\n");
    cluster.wait_until_digests_are_equal();
}
