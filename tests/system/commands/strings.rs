//! The string commands of Redis 8 on their way through a proxy, a transaction and a script.

use crate::support::cluster::{Cluster, Options};

const CROSSSLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot";

#[test]
fn msetex_is_split_unless_it_has_a_condition() {
    let cluster = Cluster::start(Options::default());
    let mut client = cluster.client();
    let pairs: String = (0..40).map(|n| format!(" key{n} {n}")).collect();
    assert_eq!(client.call(&format!("MSETEX 40{pairs} XX")), ":0\r\n");
    let invalid = client.call(&format!("MSETEX 40{pairs} EX 0"));
    assert_eq!(invalid, "-ERR invalid expire time in 'msetex' command\r\n");
    assert_eq!(client.call(&format!("MSETEX 41{pairs}")), "-ERR wrong number of key-value pairs\r\n");
    assert_eq!(client.call("DBSIZE"), ":0\r\n");

    assert_eq!(client.call(&format!("MSETEX 40{pairs} EXAT 4000000000")), ":1\r\n");
    for n in 0..40 {
        assert_eq!(client.call(&format!("EXPIRETIME key{n}")), ":4000000000\r\n");
        assert_eq!(client.call(&format!("DELEX key{n} IFEQ {n}")), ":1\r\n");
    }
    assert!(cluster.node_client(0).call("MSETEX 2 a 1 b 2").starts_with(CROSSSLOT));

    for (line, reply) in [
        ("MSETEX 2 {t}a v {t}b w NX", ":1\r\n"),
        ("DIGEST {t}a", "$16\r\nf7042be43fb80714\r\n"),
        ("EVAL return(redis.call('msetex',2,KEYS[1],'x','{t}b','y','nx')) 1 {t}c", ":0\r\n"),
        ("MULTI", "+OK\r\n"),
        ("MSETEX 2 {t}b x {t}a v XX", "+QUEUED\r\n"),
        ("DELEX {t}a IFDEQ f7042be43fb80714", "+QUEUED\r\n"),
        ("DIGEST {t}a", "+QUEUED\r\n"),
        ("EXEC", "*3\r\n:1\r\n:1\r\n$-1\r\n"),
    ] {
        assert_eq!(client.call(line), reply, "{line}");
    }
}
