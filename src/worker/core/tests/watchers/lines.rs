//! The offers that a leader makes for one list.

use super::*;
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

    fn push_one(&mut self) {
        let (line, node) = (format!("RPUSH {} x\r\n", self.led().0), &mut self.cluster.nodes[0]);
        let client = node.client_open(node.shared.clients.accept(10).unwrap(), &Address::default());
        node.client_data(client, line.as_bytes(), at(self.cluster.now_us));
        self.run();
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
