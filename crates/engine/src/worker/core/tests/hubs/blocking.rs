//! Tests of a leader's offers for one list, and of the blocking pops of its own clients.

use super::*;
use ringfort_session::clients::Address;
use ringfort_session::link::LinkId;
use ringfort_testing::slot_of;
use ringfort_wire::hub::WaitKind;
use ringfort_wire::leads::LeaderTerm;

impl HubLinks {
    /// A key that the first node leads.
    fn led(&self) -> (String, u16, LeaderTerm) {
        let led = (0..100).map(|n: u8| n.to_string()).find_map(|key| {
            let partition = sample_map().partitions.of(slot_of(key.as_bytes()));
            Some((key, partition.0, self.cluster.nodes[0].group(GroupId::of(partition))?.leader_term()?))
        });
        led.unwrap()
    }

    /// Enters a wait entry for the led key. The lower its `id`, the longer it has waited.
    fn enter(&mut self, link: u64, id: u64) {
        self.enter_for(link, id, WaitKind::List, b"");
    }

    fn enter_for(&mut self, link: u64, id: u64, need: WaitKind, after: &[u8]) {
        let (key, partition, leader_term) = self.led();
        let (waited_us, key) = ((10 - id) * 1_000_000, key.as_bytes());
        self.send(
            link,
            HubRequest::Enter {
                partition,
                leader_term,
                id,
                waited_us,
                is_first: true,
                need,
                database: 0,
                key,
                group: b"",
                after,
            },
        );
    }

    /// Sends a command as a new client of the first node, and returns the client's id.
    fn ask(&mut self, line: &str) -> u64 {
        let node = &mut self.cluster.nodes[0];
        let client = node.client_open(node.cx.shared.clients.accept(10).unwrap(), &Address::default());
        node.client_data(client, format!("{line}\r\n").as_bytes(), at(self.cluster.now_us));
        client
    }

    fn push_one(&mut self) {
        self.ask(&format!("RPUSH {} x", self.led().0));
        self.run();
    }

    /// Advances time until `holds` is true, carrying frames over the links from the first node's hub to each node.
    fn run_linked(&mut self, links: &[(LinkId, u64)], holds: impl Fn(&[Core]) -> bool) {
        for _ in 0..2000 {
            let (nodes, now) = (&mut self.cluster.nodes, at(self.cluster.now_us));
            nodes[0].turn(&At(now)).unwrap();
            if holds(nodes) {
                return;
            }
            let output = nodes[0].take_hub_output();
            for (n, &(link, far_end)) in links.iter().enumerate() {
                for (_, frames) in output.iter().filter(|(to, _)| *to == link) {
                    nodes[n].link_data(far_end, frames, now).unwrap();
                }
                let answers = nodes[n].link_output(far_end).0.to_vec();
                nodes[n].link_sent(far_end, answers.len(), now);
                nodes[0].hub_link_data(link, &answers, now).unwrap();
            }
            self.cluster.run(1_000, |_| false);
        }
        panic!("it never holds");
    }

    fn offers(&mut self) -> String {
        self.read_both().concat()
    }
}

#[test]
fn only_a_leader_that_knows_that_it_leads_calls_a_key_empty() {
    let mut hubs = HubLinks::new();
    // The first answer also waits for the key's mark in the log, so only the second shows that the lease is checked.
    for id in [1, 2] {
        // A waiter keeps the lease alive, unless the followers are silent for a little less than an election takes.
        hubs.cluster.run(if id == 1 { 400_000 } else { 370_000 }, |n| id == 2 && n != 0);
        hubs.enter(hubs.publisher, id);
        assert_eq!(hubs.offers(), "");
        hubs.cluster.run(200_000, |_| false);
        assert_eq!(hubs.offers(), format!("{id} waits"));
    }
}

#[test]
fn an_offer_that_nobody_uses_goes_to_another_hub() {
    let mut hubs = HubLinks::new();
    let (still, lively, partition) = (hubs.publisher, hubs.subscriber, hubs.led().1);
    for (link, id) in [(lively, 4), (lively, 3), (still, 1), (still, 2)] {
        hubs.enter(link, id);
    }
    hubs.run();
    hubs.offers();
    hubs.push_one();
    assert_eq!(hubs.offers(), "offer 1");
    hubs.cluster.run(120_000, |_| false);
    hubs.cluster.nodes[0].turn(&At(at(hubs.cluster.now_us))).unwrap();
    assert_eq!(hubs.offers(), "offer 3");
    hubs.send(lively, HubRequest::Pass { partition, id: 3 });
    assert_eq!(hubs.offers(), "offer 3");
    hubs.send(lively, HubRequest::Leave { partition, id: 3 });
    assert_eq!(hubs.offers(), "offer 4");
    hubs.cluster.nodes[0].link_close(still);
    hubs.send(lively, HubRequest::Leave { partition, id: 4 });
    assert!(!hubs.cluster.nodes[0].has_blocked_clients());
}

#[test]
fn an_element_is_put_back_at_the_next_leader_before_its_node_stops() {
    let mut hubs = HubLinks::new();
    let ((key, partition, _), nodes) = (hubs.led(), &mut hubs.cluster.nodes);
    let links = [0, 1, 2].map(|n| {
        let id = nodes[n].cx.options.node.clone();
        (nodes[0].hub_link_up(&id, 0, 1), nodes[n].link_open(level::NEWEST))
    });
    let group = GroupId::of(ringfort_ring::PartitionId(partition));
    let keys = |node: &Core| node.group(group).unwrap().store().unwrap().len();
    hubs.push_one();
    let client = hubs.ask(&format!("BLPOP {key} 0"));
    hubs.run_linked(&links, |nodes| keys(&nodes[0]) == 0);
    assert_eq!(hubs.cluster.nodes[0].wanted_hub_links().len(), 1, "only the one to itself");
    hubs.cluster.nodes[0].client_close(client);
    hubs.cluster.nodes[0].leave();
    // The pop's reply is still on its link when the other nodes take over.
    hubs.cluster.run(500_000, |_| false);
    assert!(hubs.cluster.led_terms(&[0]).is_empty() && !hubs.cluster.nodes[0].has_left());
    assert_eq!(keys(&hubs.cluster.nodes[1]), 0);
    hubs.run_linked(&links, |nodes| nodes[0].has_left());
    hubs.cluster.run(500_000, |n| n == 0);
    assert_eq!([1, 2].map(|n| keys(&hubs.cluster.nodes[n])), [1, 1]);
}

#[test]
fn a_node_that_stops_begins_no_pop() {
    let mut hubs = HubLinks::new();
    hubs.push_one();
    hubs.ask(&format!("BLPOP {} 0", hubs.led().0));
    let (node, now) = (&mut hubs.cluster.nodes[0], at(hubs.cluster.now_us));
    node.hubs.local_mut().stop_claims();
    node.turn(&At(now)).unwrap();
    hubs.run();
    assert!(hubs.cluster.nodes[0].has_blocked_clients() && !hubs.cluster.nodes[0].has_claims());
}

#[test]
fn waitaof_counts_the_leader_only_after_a_sync_that_began_after_the_write() {
    let mut hubs = HubLinks::new();
    hubs.push_one();
    hubs.cluster.nodes[0].sync();
    let mut jobs = hubs.cluster.nodes[0].take_jobs();
    hubs.push_one();
    hubs.enter_for(hubs.subscriber, 1, WaitKind::Followers, ringfort_wire::hub::SYNCED_LOG);
    hubs.run();
    for expected in ["held by 0", "held by 1"] {
        let node = &mut hubs.cluster.nodes[0];
        assert!(!jobs.is_empty());
        jobs.into_iter().for_each(|job| node.job_done(job.run()).unwrap());
        node.turn(&At(at(hubs.cluster.now_us))).unwrap();
        // The waiting client makes the second sync start, long before the periodic one.
        jobs = node.take_jobs();
        assert_eq!(hubs.read(hubs.subscriber), expected);
    }
}

impl HubLinks {
    /// Runs a turn of every node each 10 ms, as their shells would.
    fn pass(&mut self, us: u64) {
        for _ in 0..us / 10_000 {
            self.cluster.run(10_000, |_| false);
            let now = At(at(self.cluster.now_us));
            self.cluster.nodes.iter_mut().for_each(|node| node.turn(&now).unwrap());
        }
    }

    fn replica(&self, node: usize, partition: u16) -> &Group {
        self.cluster.nodes[node].group(GroupId::of(ringfort_ring::PartitionId(partition))).unwrap()
    }

    /// Blocks a client that never claims, and then pushes an element and deletes its key. Returns the key's partition.
    fn push_and_delete_beside_a_waiter(&mut self) -> u16 {
        let (key, partition, _) = self.led();
        self.enter(self.publisher, 1);
        self.run();
        self.ask(&format!("RPUSH {key} x y\r\nDEL {key}"));
        self.run();
        assert_eq!(self.offers(), "1 waits, offer 1");
        partition
    }
}

#[test]
fn a_stalled_hub_delays_later_commands_for_one_offer() {
    let mut hubs = HubLinks::new();
    let partition = hubs.push_and_delete_beside_a_waiter();
    hubs.enter(hubs.subscriber, 2);
    hubs.pass(70_000);
    assert_eq!(hubs.offers(), "", "a newer client is behind the reservation too");
    assert_eq!(hubs.replica(0, partition).store().unwrap().len(), 1);
    hubs.pass(60_000);
    assert_eq!(hubs.replica(0, partition).store().unwrap().len(), 0);
}

#[test]
fn a_new_leader_keeps_a_reservation_for_a_while_even_without_hubs() {
    let mut hubs = HubLinks::new();
    let partition = hubs.push_and_delete_beside_a_waiter();
    hubs.cluster.nodes[0].leave();
    hubs.pass(400_000);
    let leader = (1..3).find(|node| hubs.replica(*node, partition).raft().is_leader()).unwrap();
    assert_eq!(hubs.replica(leader, partition).store().unwrap().len(), 1);
    hubs.pass(600_000);
    assert_eq!(hubs.replica(leader, partition).store().unwrap().len(), 0);
}

#[test]
fn a_client_that_polls_logs_one_mark_which_later_goes() {
    let mut hubs = HubLinks::new();
    let partition = hubs.led().1;
    let before = hubs.replica(0, partition).raft().last_index();
    for _ in 0..5 {
        hubs.enter(hubs.publisher, 1);
        hubs.pass(500_000);
        hubs.send(hubs.publisher, HubRequest::Leave { partition, id: 1 });
        hubs.pass(500_000);
    }
    assert_eq!(hubs.replica(0, partition).raft().last_index(), before + 1);
    hubs.pass(4_000_000);
    assert!(!hubs.replica(1, partition).has_marked_keys());
}

#[test]
fn a_key_is_called_empty_only_once_its_mark_is_committed() {
    let mut hubs = HubLinks::new();
    hubs.enter_for(hubs.subscriber, 2, WaitKind::Followers, b"");
    hubs.run();
    assert!(hubs.offers().starts_with("held by"), "the lease holds");
    hubs.enter(hubs.publisher, 1);
    assert_eq!(hubs.offers(), "");
    hubs.run();
    assert_eq!(hubs.offers(), "1 waits");
}
