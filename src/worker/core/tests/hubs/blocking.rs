//! The offers that a leader makes for one list, and the pops of its own clients.

use super::*;
use ringfort_proxy::LinkId;
use ringfort_proxy::clients::Address;
use ringfort_ring::slot_of;
use ringfort_wire::leads::Office;
use ringfort_wire::watch::Need;

impl Watched {
    /// A key that the first node leads.
    fn led(&self) -> (String, u16, Office) {
        let led = (0..100).map(|n: u8| n.to_string()).find_map(|key| {
            let partition = sample_map().partitions.of(slot_of(key.as_bytes()));
            Some((key, partition.0, self.cluster.nodes[0].group(GroupId::of(partition))?.office()?))
        });
        led.unwrap()
    }

    /// The lower its number, the longer it has waited.
    fn enter(&mut self, link: u64, id: u64) {
        let (key, partition, office) = self.led();
        let (waited_us, need, key) = ((10 - id) * 1_000_000, Need::List, key.as_bytes());
        self.send(
            link,
            Watch::Enter {
                partition,
                office,
                id,
                waited_us,
                is_first: true,
                need,
                database: 0,
                key,
                group: b"",
                after: b"",
            },
        );
    }

    /// A new client of the first node sends a command.
    fn ask(&mut self, line: &str) -> u64 {
        let node = &mut self.cluster.nodes[0];
        let client = node.client_open(node.shared.clients.accept(10).unwrap(), &Address::default());
        node.client_data(client, format!("{line}\r\n").as_bytes(), at(self.cluster.now_us));
        client
    }

    fn push_one(&mut self) {
        self.ask(&format!("RPUSH {} x", self.led().0));
        self.run();
    }

    /// Lets time pass, with links from the first node's hub to each node, until something holds.
    fn run_linked(&mut self, links: &[(LinkId, u64)], holds: impl Fn(&[WorkerCore<MemDisk>]) -> bool) {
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
    let mut watched = Watched::new();
    watched.cluster.run(400_000, |_| false);
    watched.enter(watched.publisher, 1);
    assert_eq!(watched.offers(), "");
    watched.run();
    assert_eq!(watched.offers(), "1 waits");
}

#[test]
fn an_offer_that_nobody_uses_goes_to_another_hub() {
    let mut watched = Watched::new();
    let (still, lively, partition) = (watched.publisher, watched.subscriber, watched.led().1);
    for (link, id) in [(lively, 4), (lively, 3), (still, 1), (still, 2)] {
        watched.enter(link, id);
    }
    watched.run();
    watched.offers();
    watched.push_one();
    assert_eq!(watched.offers(), "offer 1");
    watched.cluster.run(120_000, |_| false);
    watched.cluster.nodes[0].turn(&At(at(watched.cluster.now_us))).unwrap();
    assert_eq!(watched.offers(), "offer 3");
    watched.send(lively, Watch::Pass { partition, id: 3 });
    assert_eq!(watched.offers(), "offer 3");
    watched.send(lively, Watch::Leave { partition, id: 3 });
    assert_eq!(watched.offers(), "offer 4");
    watched.cluster.nodes[0].link_close(still);
    watched.send(lively, Watch::Leave { partition, id: 4 });
    assert!(!watched.cluster.nodes[0].has_lines());
}

#[test]
fn an_element_is_put_back_at_the_next_leader_before_its_node_stops() {
    let mut watched = Watched::new();
    let ((key, partition, _), nodes) = (watched.led(), &mut watched.cluster.nodes);
    let links = [0, 1, 2].map(|n| {
        let id = nodes[n].options.node.clone();
        (nodes[0].hub_link_up(&id, 0, 1), nodes[n].link_open())
    });
    let group = GroupId::of(ringfort_ring::PartitionId(partition));
    let keys = |node: &WorkerCore<MemDisk>| node.group(group).unwrap().store().unwrap().len();
    watched.push_one();
    let client = watched.ask(&format!("BLPOP {key} 0"));
    watched.run_linked(&links, |nodes| keys(&nodes[0]) == 0);
    assert_eq!(watched.cluster.nodes[0].wanted_hub_links().len(), 1, "only the one to itself");
    watched.cluster.nodes[0].client_close(client);
    watched.cluster.nodes[0].leave();
    // The pop's reply is still on its link when others lead.
    watched.cluster.run(500_000, |_| false);
    assert!(watched.cluster.led_terms(&[0]).is_empty() && !watched.cluster.nodes[0].has_left());
    assert_eq!(keys(&watched.cluster.nodes[1]), 0);
    watched.run_linked(&links, |nodes| nodes[0].has_left());
    watched.cluster.run(500_000, |n| n == 0);
    assert_eq!([1, 2].map(|n| keys(&watched.cluster.nodes[n])), [1, 1]);
}

#[test]
fn a_node_that_stops_begins_no_pop() {
    let mut watched = Watched::new();
    watched.push_one();
    watched.ask(&format!("BLPOP {} 0", watched.led().0));
    let (node, now) = (&mut watched.cluster.nodes[0], at(watched.cluster.now_us));
    node.port.hub.stop_claims();
    node.turn(&At(now)).unwrap();
    watched.run();
    assert!(watched.cluster.nodes[0].has_lines() && !watched.cluster.nodes[0].has_claims());
}
