//! `ringfort feed` with a real `redis-server` as its replica. Without one, the test is skipped.
//!
//! `scripts/checks/feed-faults` has what takes longer: faults of nodes, a stopped reader, a full disk and TLS.

mod checks;

use crate::support::client::Client;
use crate::support::cluster::{Cluster, Options, START};
use crate::support::contents::contents;
use crate::support::feed::Feed;
use crate::support::redis::Redis;
use crate::support::wait::{equals, eventually};

const OK: &str = "+OK\r\n";
const FLAGS: &str = "--for redis-7.0 --database 16:9";
const LIBRARY: &str = "#!lua name=fed\nredis.register_function('seven', function() return 7 end)";

struct Site {
    feed: Feed,
    redis: Redis,
    cluster: Cluster,
}

#[test]
fn a_replica_follows_from_its_copy_to_the_cut_over() {
    let Some(redis) = Redis::start(&["--propagation-error-behavior", "panic"]) else { return };
    let cluster = Cluster::start(Options { workers: 2, ..Options::one_node() });
    let mut site = Site { feed: Feed::start(&cluster, FLAGS), redis, cluster };
    site.write("SET a 1 EX 9000; XADD s 1-1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >");
    site.refuses("--cut-over", "no replica follows");
    site.refuses(&format!("--listen 127.0.0.1:0 {FLAGS}"), "another feed runs");
    site.follow();

    site.continues_after_a_restart_and_flushes();
    let slow_log = site.cluster.node_client(0).call("SLOWLOG GET -1");
    assert!(!slow_log.to_uppercase().contains("FEED\r\n"), "{slow_log}");
    site.judges_its_readers();
    site.stops_at_what_the_replica_lacks();
    site.refuses_a_replica_that_has_lost_writes();
    site.pauses_and_cuts_over();
    site.serves_no_second_cluster();
}

impl Site {
    fn continues_after_a_restart_and_flushes(&mut self) {
        self.feed.process.kill();
        self.write("INCR a; RENAME s t; SELECT 1; MULTI; SET x 1; FLUSHDB; MSET y 2 z 3; EXEC");
        assert_eq!(self.cluster.client().call_words(&["FUNCTION", "LOAD", LIBRARY])[0], b'$');
        self.feed.restart(&self.cluster, FLAGS);
        self.wait_until_equal();
        // The proxy answers this once it has a map that mentions the feed.
        self.write("CONFIG SET slowlog-max-len 99; SWAPDB 0 1; FLUSHDB; SET b 1");
        self.wait_until_equal();
        self.feed.wait_for("sync_full:0\r");
        assert_eq!(self.cluster.node_client(0).call("FLUSHDB"), OK);
        self.feed.wait_for("feed_last_gap:FLUSHDB");
        self.wait_until_equal();
    }

    fn judges_its_readers(&self) {
        self.write("ACL SETUSER reader on >secret +psync %R~*; ACL SETUSER app on >secret +@all ~app:*");
        let mut client = Client::connect(self.feed.address);
        for (line, reply) in [
            ("AUTH reader wrong", "-WRONGPASS"),
            ("AUTH app secret", "-NOPERM"),
            ("SYNC", "-NOPERM"),
            ("AUTH reader secret", OK),
            ("GET a", "-ERR unknown"),
            ("CLIENT PAUSE 9000 WRITE", "-NOPERM"),
        ] {
            assert!(client.call(line).starts_with(reply), "{line}");
        }
        let mut of_functions = Client::connect(self.feed.address);
        assert_eq!(of_functions.call("REPLCONF rdb-filter-only functions"), OK);
        of_functions.send(b"SYNC\r\n").expect("sent");
        let file = of_functions.rest();
        assert!(file.contains("REDIS0010") && file.contains(LIBRARY), "{file}");
        self.write("ACL SETUSER reader off");
        assert!(client.call("PSYNC ? -1").starts_with("-WRONGPASS"));
    }

    fn stops_at_what_the_replica_lacks(&mut self) {
        self.write("SELECT 16; SET mapped 1; HSET h f v; HEXPIRE h 9000 FIELDS 1 f");
        self.feed.process.wait_until_it_says("the key \"h\" in database 16 has a hash field that expires");
        let mut replica = self.replica();
        replica.call("SELECT 9");
        eventually("the writes before the stop", START, || equals(replica.call("DBSIZE"), ":2\r\n"));
        self.feed.restart(&self.cluster, "--for redis-7.0");
        self.feed.wait_for("feed_state:stopped");
        assert!(Client::connect(self.feed.address).call("SYNC").contains("in database 16"));
        self.write("SELECT 16; HPERSIST h FIELDS 1 f");
        self.feed.restart(&self.cluster, "--for redis-7.0 --databases 32");
        self.wait_until_equal();
    }

    fn refuses_a_replica_that_has_lost_writes(&self) {
        let mut replica = self.replica();
        replica.call("CONFIG SET propagation-error-behavior ignore replica-ignore-maxmemory no maxmemory 1");
        self.write("SET dropped 1");
        self.refuses("--cut-over", "unexpected_error_replies:");
        assert_eq!(replica.call("CONFIG SET requirepass secret"), OK);
        self.refuses("--cut-over", "no replica can be asked");
        for (login, text) in
            [("", "NOAUTH"), (":wrong@", "refuses the user"), (":secret@", "unexpected_error_replies:")]
        {
            self.refuses(&format!("--cut-over --replica redis://{login}{}", self.redis.address), text);
        }
        self.refuses(
            &format!("--cut-over --replica redis://{}", self.cluster.proxy_address),
            "does not follow",
        );
        assert_eq!([replica.call("AUTH secret"), replica.call("ACL SETUSER default nopass")], [OK; 2]);
        replica.call("CONFIG SET maxmemory-policy allkeys-random");
        replica.call("CONFIG SET maxmemory 0");
        self.refuses("--cut-over", "evicted_keys:");
        // A restart would clear the counters too.
        assert_eq!(replica.call("CONFIG RESETSTAT"), OK);
        self.refuses("--cut-over", "the number of keys in database 0 is");
        assert_eq!(replica.call("REPLICAOF NO ONE"), OK);
        self.follow();
    }

    fn pauses_and_cuts_over(&self) {
        let (mut control, mut client) = (Client::connect(self.feed.address), self.cluster.client());
        assert_eq!(control.call("CLIENT PAUSE 60000 WRITE"), OK);
        assert!(client.call("INCR n").starts_with("-READONLY"));
        assert_eq!(control.call("CLIENT UNPAUSE"), OK);
        assert!(control.call("CLIENT PAUSE FINAL").contains("lifted"));
        let mut increment = || Some(client.call("INCR n")).filter(|reply| reply.starts_with(':'));
        let mut last = eventually("a write", START, || increment().ok_or_else(String::new));
        let mut cut_over = Feed::spawn(&self.cluster, "--cut-over");
        eventually("the end of the cut-over", START, || {
            increment().into_iter().for_each(|reply| last = reply);
            if cut_over.is_running() { Err(self.feed.process.output()) } else { Ok(()) }
        });
        assert!(cut_over.exit_status(START).success(), "{}", cut_over.output());
        assert_eq!(self.replica().call("REPLICAOF NO ONE"), OK);
        assert_eq!((self.replica().call("INCRBY n 0"), increment()), (last, None));
        assert!(control.call("CLIENT UNPAUSE").contains("final"));
        self.feed.wait_for("connected_slaves:0");
        self.refuses("--cut-over", "is final already");
    }

    fn serves_no_second_cluster(&mut self) {
        self.cluster.kill(0);
        std::fs::remove_dir_all(self.cluster.node_folder(0)).expect("the node has a folder");
        self.cluster.start_node(0);
        self.feed.process.wait_until_it_says("another cluster");
        assert!(Client::connect(self.feed.address).call("PSYNC ? -1").starts_with("-LOADING"));
        self.feed.process.stop();
        self.refuses(&format!("--listen 127.0.0.1:0 {FLAGS}"), "has served another cluster");
    }

    fn follow(&self) {
        let (host, port) = (self.feed.address.ip(), self.feed.address.port());
        assert_eq!(self.replica().call(&format!("REPLICAOF {host} {port}")), OK);
        self.wait_until_equal();
    }

    fn replica(&self) -> Client {
        Client::connect(self.redis.address)
    }

    #[track_caller]
    fn write(&self, lines: &str) {
        let mut client = self.cluster.client();
        lines.split("; ").for_each(|line| assert!(!client.call(line).starts_with('-'), "{line}"));
    }

    #[track_caller]
    fn refuses(&self, flags: &str, text: &str) {
        let errors = Feed::spawn(&self.cluster, flags).refusal().concat();
        assert!(errors.contains(text), "{errors}");
    }

    #[track_caller]
    fn wait_until_equal(&self) {
        let read = |mut client: Client| contents(&mut client, "entries name last-delivered-id pending");
        let mark = ringfort_testing::generator::wall_clock_ms();
        self.write(&format!("SET mark {mark}"));
        let ours = read(self.cluster.client());
        eventually("an equal replica", START, || {
            let theirs =
                self.replica().call("GET mark").contains(&mark.to_string()).then(|| read(self.replica()));
            match theirs {
                Some(theirs) if theirs == ours => Ok(()),
                theirs => Err(format!("{theirs:?} is not {ours:?}\n{}", self.feed.process.output())),
            }
        });
    }
}
