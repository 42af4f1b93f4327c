//! Proxies, clients, leaders and majorities fail in the middle of a distributed transaction.
//!
//! A failpoint makes the nodes refuse `Commit` or `Run`, as a full disk would. The proxy keeps sending the step, so the
//! transaction stands just before or just after its decision until the test goes on.

use super::failpoints::{control, wait_until_control_is_read};
use crate::operations::backup::folder::{back_up_folder, wait_until_the_folder_has};
use crate::support::client::{Client, encode_line, wait_for_part};
use crate::support::cluster::{Cluster, Options, START};
use crate::support::wait::eventually;
use rustix::process::Signal;
use std::fs;

const BOTH_ONE: &str = "*2\r\n:1\r\n:1\r\n";
const ONE: &str = "$1\r\n1\r\n";
const NIL: &str = "$-1\r\n";
const UNKNOWN: &str = "-ERR outcome unknown";

/// Two keys in different partitions, which a transaction increments.
struct Pair {
    home: String,
    other: String,
}

impl Pair {
    fn new(cluster: &Cluster, name: &str, partitions: [u16; 2]) -> Self {
        let [home, other] = partitions.map(|partition| cluster.key_in(partition, name));
        Self { home, other }
    }

    fn increments(&self) -> String {
        format!("INCR {}; INCR {}", self.home, self.other)
    }

    /// Sends the transaction, and returns its client once a node has refused `step`.
    fn begin_until(&self, cluster: &Cluster, step: &str) -> Client {
        until_refused(cluster, step, |client| client.begin_exec(&self.increments()))
    }

    /// Gives the home's key one element, and sends `command` to move it to the other key. Returns the client once a node has
    /// refused `step`.
    fn move_until(&self, cluster: &Cluster, command: &str, step: &str) -> Client {
        let Self { home, other } = self;
        assert_eq!(cluster.client().call(&format!("RPUSH {home} x")), ":1\r\n");
        let line = command.replace("KEYS", &format!("{home} {other}"));
        until_refused(cluster, step, |client| client.send(&encode_line(&line)).expect("it is open"))
    }

    /// Reads both keys through the proxy of node `n`, which waits until their slots are free.
    fn values(&self, cluster: &Cluster, n: usize) -> [String; 2] {
        self.read(cluster, n, "GET")
    }

    /// Like [`Self::values`], with any command that takes one key.
    fn read(&self, cluster: &Cluster, n: usize, command: &str) -> [String; 2] {
        let mut client = Client::connect(cluster.addresses[n].proxy);
        [&self.home, &self.other].map(|key| {
            eventually("a free slot", START, || match client.call(&format!("{command} {key}")) {
                reply if !reply.starts_with('-') => Ok(reply),
                reply => Err(reply),
            })
        })
    }
}

/// Lets a new client begin a transaction, and returns the client once a node has refused `step`.
fn until_refused(cluster: &Cluster, step: &str, begin: impl FnOnce(&mut Client)) -> Client {
    let (before, mut client) = (refusals(cluster, step), cluster.client());
    begin(&mut client);
    eventually(step, START, || {
        if refusals(cluster, step) > before { Ok(()) } else { Err("not refused yet".to_owned()) }
    });
    client
}

fn start(options: Options) -> Cluster {
    let mut cluster = Cluster::prepare(Options { failpoints: true, ..options });
    (0..3).for_each(|n| fs::write(cluster.control_path(n), "").expect("the control file is written"));
    cluster.start_all();
    cluster.wait_for_preferred_leaders();
    cluster
}

/// Makes some running nodes refuse exactly these steps.
fn refuse(cluster: &Cluster, nodes: &[usize], steps: &[&str]) {
    // A node does not acknowledge an empty file at its start.
    let text: String =
        steps.iter().chain(&["Nothing"]).map(|step| format!("limit.refuse.{step}=1\n")).collect();
    for &n in nodes {
        control(cluster, n, &text);
        wait_until_control_is_read(cluster, n);
    }
}

/// Counts how often the nodes have refused `step`.
fn refusals(cluster: &Cluster, step: &str) -> usize {
    let hits =
        |n| fs::read_to_string(cluster.control_path(n).with_added_extension("hits")).unwrap_or_default();
    (0..3).map(|n| hits(n).matches(&format!("refuse.{step}!")).count()).sum()
}

#[test]
fn a_transaction_ends_whole_whatever_becomes_of_its_proxy_or_client() {
    let mut cluster = start(Options::default());
    let (all, pair) = ([0, 1, 2], |name| Pair::new(&cluster, name, [2, 9]));
    let [left, paused, stopped, undecided, decided] =
        ["left", "paused", "stopped", "undecided", "decided"].map(pair);

    refuse(&cluster, &all, &["Commit"]);
    drop(left.begin_until(&cluster, "Commit"));
    refuse(&cluster, &all, &[]);
    assert_eq!(left.values(&cluster, 0), [ONE; 2], "the client has disconnected");

    // The nodes abort the attempt of a proxy that stands still. It starts again, unless its deadline has passed.
    refuse(&cluster, &all, &["Commit"]);
    let mut client = paused.begin_until(&cluster, "Commit");
    cluster.proxy().signal(Signal::STOP);
    assert_eq!(paused.values(&cluster, 0), [NIL; 2]);
    refuse(&cluster, &all, &[]);
    cluster.proxy().signal(Signal::CONT);
    let reply = client.reply();
    assert!(reply == BOTH_ONE || reply.starts_with("-TRYAGAIN") || reply.starts_with(UNKNOWN), "{reply}");
    assert_eq!(paused.values(&cluster, 0), [if reply == BOTH_ONE { ONE } else { NIL }; 2]);
    drop(client);

    refuse(&cluster, &all, &["Commit"]);
    let mut client = stopped.begin_until(&cluster, "Commit");
    cluster.proxy().signal(Signal::TERM);
    eventually("a closed port", START, || match Client::try_connect(cluster.proxy_address) {
        Ok(_) => Err("the proxy listens".to_owned()),
        Err(_) => Ok(()),
    });
    refuse(&cluster, &all, &[]);
    assert_eq!(client.rest(), BOTH_ONE, "a planned stop finishes the transaction");
    drop(client);
    assert!(cluster.proxy().exit_status(START).success());
    assert_eq!(stopped.values(&cluster, 0), [ONE; 2]);

    cluster.restart_proxy();
    refuse(&cluster, &all, &["Commit", "Run"]);
    let _waiting = undecided.begin_until(&cluster, "Commit");
    cluster.proxy().kill();
    assert_eq!(undecided.values(&cluster, 0), [NIL; 2]);

    cluster.restart_proxy();
    refuse(&cluster, &all, &["Run"]);
    let _waiting = decided.begin_until(&cluster, "Run");
    cluster.proxy().kill();
    refuse(&cluster, &all, &[]);
    assert_eq!(decided.values(&cluster, 0), [ONE; 2]);

    let mut client = Client::connect(cluster.addresses[0].proxy);
    assert_eq!(client.exec(&undecided.increments()), BOTH_ONE);
    assert_eq!(client.exec(&decided.increments()), "*2\r\n:2\r\n:2\r\n");
    cluster.wait_until_digests_are_equal();
}

#[test]
fn the_backup_of_a_killed_nodes_folder_has_each_transaction_whole() {
    let mut cluster = start(Options { workers: 2, ..Options::default() });
    cluster.wait_until_equal();
    let [decided, undecided] =
        [("decided", [2, 9]), ("undecided", [3, 8])].map(|(name, of)| Pair::new(&cluster, name, of));
    refuse(&cluster, &[0, 1, 2], &["Run"]);
    let _decided = decided.begin_until(&cluster, "Run");
    refuse(&cluster, &[0, 1, 2], &["Commit", "Run"]);
    let _undecided = undecided.begin_until(&cluster, "Commit");
    (0..3).for_each(|n| wait_until_the_folder_has(&cluster, n, &decided.home));
    cluster.kill_all();
    for n in 0..3 {
        let (content, said) = back_up_folder(&cluster.node_folder(n), &[]).expect("a backup");
        let keys = [&decided.home, &decided.other, &undecided.home, &undecided.other];
        assert_eq!(keys.map(|key| content.number(key)), [1, 1, 0, 0], "{said}");
        assert!(said.contains("decided transactions completed: 1"), "{said}");
    }
}

#[test]
fn clients_notice_only_a_delay_when_a_leader_is_killed() {
    let mut cluster = start(Options::default());
    // The victim leads the home of one transaction, and the other partition of a second one.
    let [victim, low, middle, high] = roles(&cluster);
    let (undecided, decided) =
        (Pair::new(&cluster, "undecided", [middle, high]), Pair::new(&cluster, "decided", [low, middle]));
    let (victim, hot) = (usize::from(victim), Pair::new(&cluster, "hot", [low, middle]).increments());
    refuse(&cluster, &[victim], &["Commit", "Run"]);
    let mut waiting = [undecided.begin_until(&cluster, "Commit"), decided.begin_until(&cluster, "Run")];
    // These transactions wait for each other's slots, in both partitions.
    let mut queued = [(); 4].map(|()| cluster.client());
    queued.iter_mut().for_each(|client| client.begin_exec(&hot));
    cluster.kill(victim);

    assert_eq!(waiting.each_mut().map(Client::reply), [BOTH_ONE; 2]);
    let mut replies = queued.each_mut().map(Client::reply);
    replies.sort();
    assert_eq!(replies, [1, 2, 3, 4].map(|count| format!("*2\r\n:{count}\r\n:{count}\r\n")));
    assert_eq!([undecided, decided].map(|pair| pair.values(&cluster, (victim + 1) % 3)), [[ONE; 2]; 2]);
}

#[test]
fn a_moved_element_is_in_one_place_whoever_dies() {
    const MOVES: [&str; 3] = ["LMOVE KEYS LEFT LEFT", "BRPOPLPUSH KEYS 0", "RENAME KEYS"];
    let (stayed, moved) = ([":1\r\n", ":0\r\n"], [":0\r\n", ":1\r\n"]);
    let mut cluster = start(Options::default());
    let [victim, low, middle, high] = roles(&cluster);
    let (all, victim) = ([0, 1, 2], usize::from(victim));
    let begin = |cluster: &Cluster, name: &str, partitions, step| {
        MOVES.map(|command| {
            let pair = Pair::new(cluster, &format!("{name}{}", &command[..3]), partitions);
            (pair.move_until(cluster, command, step), pair)
        })
    };
    for (step, expected) in [("Commit", stayed), ("Run", moved)] {
        refuse(&cluster, &all, &[step]);
        let moves = begin(&cluster, step, [low, high], step);
        // A refusal may be a repeated one of an earlier move. Once the home has run, all three are decided.
        for (_, pair) in moves.iter().filter(|_| step == "Run") {
            wait_for_part(&mut cluster.client(), &format!("LLEN {}", pair.home), ":0\r\n");
        }
        cluster.proxy().kill();
        if step == "Run" {
            refuse(&cluster, &all, &[]);
        }
        moves
            .iter()
            .for_each(|(_, pair)| assert_eq!(pair.read(&cluster, 0, "LLEN"), expected, "{}", pair.home));
        cluster.restart_proxy();
    }

    refuse(&cluster, &[victim], &["Commit", "Run"]);
    let moves = [
        begin(&cluster, "undecided", [middle, high], "Commit"),
        begin(&cluster, "decided", [low, middle], "Run"),
    ];
    cluster.kill(victim);
    for (mut client, pair) in moves.into_iter().flatten() {
        let reply = client.reply();
        assert!(reply == "$1\r\nx\r\n" || reply == "+OK\r\n", "{}: {reply}", pair.home);
        assert_eq!(pair.read(&cluster, (victim + 1) % 3, "LLEN"), moved, "{}", pair.home);
    }
}

/// Returns a node, and three ascending partitions of which that node leads only the middle one.
fn roles(cluster: &Cluster) -> [u16; 4] {
    let partitions = cluster.options.partitions;
    let leaders: Vec<_> = (0..partitions).map(|p| cluster.leader_of(&cluster.key_in(p, "k"))).collect();
    let roles = |middle: usize| {
        let mut others = (0..leaders.len()).filter(|p| leaders[*p] != leaders[middle]);
        let (low, high) = (others.next().filter(|low| *low < middle)?, others.find(|high| *high > middle)?);
        Some([leaders[middle], low, middle, high].map(|n| n as u16))
    };
    (0..leaders.len()).find_map(roles).expect("the nodes share the partitions")
}

#[test]
fn a_partition_without_a_majority_keeps_only_undecided_slots_held() {
    // With one replica, a partition has no majority while its node is down.
    let mut cluster = start(Options { replicas: 1, ..Options::default() });
    let [victim, low, middle, high] = roles(&cluster);
    let (victim, survivor) = (usize::from(victim), usize::from(victim + 1) % 3);
    let undecided = Pair::new(&cluster, "undecided", [middle, high]);
    let [decided, late] = ["decided", "late"].map(|name| Pair::new(&cluster, name, [low, middle]));
    refuse(&cluster, &[victim], &["Commit", "Run"]);
    let mut waiting = [undecided.begin_until(&cluster, "Commit"), decided.begin_until(&cluster, "Run")];
    cluster.kill(victim);
    let [mut client, mut late_client] = [(); 2].map(|()| cluster.client());
    late_client.begin_exec(&late.increments());

    // A participant without a majority keeps no slot of the home held.
    assert_eq!(client.call(&format!("GET {}", decided.home)), ONE);
    assert_eq!(client.call(&format!("GET {}", late.home)), NIL);
    // Only the home knows whether `undecided` is committed.
    for name in ["GET", "INCR"] {
        let reply = client.call(&format!("{name} {}", undecided.other));
        assert!(reply.starts_with("-TRYAGAIN "), "{name}: {reply}");
    }
    assert_eq!(client.exec(&Pair::new(&cluster, "free", [low, high]).increments()), BOTH_ONE);
    for reply in waiting.each_mut().map(Client::reply) {
        assert!(reply.starts_with(UNKNOWN), "{reply}");
    }
    let reply = late_client.reply();
    assert!(reply.starts_with("-CLUSTERDOWN "), "{reply}");

    fs::write(cluster.control_path(victim), "").expect("the control file is written");
    cluster.start_all();
    assert_eq!(decided.values(&cluster, survivor), [ONE; 2]);
    assert_eq!([&undecided, &late].map(|pair| pair.values(&cluster, survivor)), [[NIL; 2]; 2]);
    assert_eq!(client.exec(&undecided.increments()), BOTH_ONE);
}
