//! The pulse in clusters of up to a thousand nodes, over links that lose, repeat and delay frames.
//!
//! The [world](crate::world) runs the pulse inside its workers, but has few nodes. Here each node is only that core.

use crate::laws::{current_notes, silence_is_noticed};
use ringfort_engine::worker::pulse::{HeardNode, Output, PULSE_TICKS, Pulses, SharedPulse};
use ringfort_ordered::{OrderedMap, OrderedSet};
use ringfort_ring::NodeId;
use ringfort_testing::Rng;
use ringfort_wire::frame::FRAME_HEADER_BYTES;
use ringfort_wire::pulse::{BoardNews, Process, Pulse, Topic};
use std::sync::Arc;

const KEEPERS: usize = 5;
const TOPICS: [Topic; 2] = [Topic::Leads(0), Topic::Usage(0)];

struct Node {
    pulses: Pulses,
    shared: Arc<SharedPulse>,
    /// The bodies of its notes, by [`TOPICS`].
    notes: [u64; 2],
    is_paused: bool,
}

struct Cluster {
    ids: Vec<NodeId>,
    nodes: Vec<Node>,
    rng: Rng,
    now: u64,
    /// By the tick of their arrival: the recipient, whether it is a pulse, and the frame.
    frames: OrderedMap<u64, Vec<(usize, bool, Vec<u8>)>>,
    /// The number of nodes that get the rows of the boards. A thousand copies of a thousand rows would take minutes.
    readers: usize,
    is_faulty: bool,
    bytes: u64,
}

impl Cluster {
    fn new(len: usize, seed: u64) -> Self {
        let ids = (0..len).map(|number| NodeId(format!("n{number:04}"))).collect();
        let (nodes, frames) = Default::default();
        let mut cluster = Self {
            ids,
            nodes,
            rng: Rng::new(seed),
            now: 0,
            frames,
            readers: len,
            is_faulty: false,
            bytes: 0,
        };
        cluster.nodes = (0..len).map(|number| cluster.start(number)).collect();
        (0..len).for_each(|number| cluster.post_all(number));
        cluster
    }

    fn start(&mut self, number: usize) -> Node {
        let shared = Arc::<SharedPulse>::default();
        let process = Process { node: self.ids[number].clone(), run: self.rng.next_u64(), workers: 1 };
        let mut pulses = Pulses::new(process, Arc::clone(&shared));
        let members: OrderedSet<_> = self.ids.iter().collect();
        pulses.follow(&members, &self.ids.iter().take(KEEPERS).collect());
        Node { pulses, shared, notes: [0; 2], is_paused: false }
    }

    fn post(&mut self, number: usize, topic: usize) {
        let node = &mut self.nodes[number];
        node.notes[topic] = self.rng.next_u64();
        node.shared.post(TOPICS[topic], &node.notes[topic].to_le_bytes());
    }

    fn post_all(&mut self, number: usize) {
        (0..TOPICS.len()).for_each(|topic| self.post(number, topic));
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            for (to, is_pulse, frame) in self.frames.remove(&self.now).unwrap_or_default() {
                let (node, body) = (&mut self.nodes[to], &frame[FRAME_HEADER_BYTES..]);
                match is_pulse {
                    _ if node.is_paused => {}
                    true => node.pulses.handle_pulse(Pulse::decode(body).unwrap()),
                    false => {
                        let mut news = BoardNews::decode(body).unwrap();
                        news.rows.retain(|_| to < self.readers);
                        node.pulses.handle_news(news);
                    }
                }
            }
            for number in 0..self.nodes.len() {
                let node = &mut self.nodes[number];
                if !node.is_paused {
                    node.pulses.tick(1, (self.now + number as u64).is_multiple_of(PULSE_TICKS).into(), false);
                    node.pulses.take_output().into_iter().for_each(|output| self.send(output));
                }
            }
        }
    }

    fn send(&mut self, output: Output) {
        let mut frame = Vec::new();
        let (to, is_pulse) = match &output {
            Output::Pulse(to, pulse) => {
                pulse.encode(&mut frame);
                (to, true)
            }
            Output::News(to, news) => {
                news.encode(&mut frame);
                (to, false)
            }
            Output::Note(_) | Output::Gone(_) => return,
        };
        self.bytes += frame.len() as u64;
        let to = self.ids.binary_search(to).unwrap();
        for _ in 0..if self.is_faulty { self.rng.below(3) } else { 1 } {
            let delay = if self.is_faulty { self.rng.spread(1, 100) } else { 1 };
            self.frames.entry(self.now + delay).or_default().push((to, is_pulse, frame.clone()));
        }
    }

    /// The running nodes for which the boards vouch for `number`.
    fn vouching(&self, number: usize) -> usize {
        let vouches =
            |node: &&Node| node.shared.heard().get(&self.ids[number]).is_some_and(HeardNode::is_vouched);
        self.nodes.iter().filter(|node| !node.is_paused).filter(vouches).count()
    }

    /// Checks what the readers know of all running nodes.
    fn check_notes(&self) {
        let running = || self.ids.iter().zip(&self.nodes).filter(|(_, node)| !node.is_paused);
        for (_, reader) in running().take(self.readers) {
            let all = reader.shared.heard();
            for (id, node) in running() {
                let heard = all.get(id).filter(|heard| heard.is_vouched());
                for (topic, posted) in TOPICS.into_iter().zip(node.notes) {
                    let known = heard.and_then(|heard| heard.note(topic)).map(|note| &note.body[..]);
                    current_notes(id, &posted.to_le_bytes(), known).unwrap();
                }
            }
        }
    }
}

#[test]
fn all_notes_arrive_after_any_faults_while_one_keeper_is_left() {
    for seed in 0..ringfort_testing::short_or_long(40, 1000) {
        let mut cluster = Cluster::new(2 + seed as usize % 11, seed);
        let len = cluster.nodes.len();
        cluster.is_faulty = true;
        for _ in 0..60 {
            let number = cluster.rng.index(len);
            match cluster.rng.below(5) {
                0 => {
                    cluster.nodes[number] = cluster.start(number);
                    cluster.post_all(number);
                }
                1 => cluster.nodes[number].is_paused ^= true,
                2 => cluster.nodes[number].pulses.link_down(&cluster.ids[(number + 1) % len]),
                topic => cluster.post(number, topic as usize - 3),
            }
            let ticks = cluster.rng.spread(1, 50);
            cluster.run(ticks);
        }
        cluster.is_faulty = false;
        let keeper = cluster.rng.index(len.min(KEEPERS));
        cluster.nodes[keeper].is_paused = false;
        cluster.run(400);
        cluster.check_notes();
    }
}

#[test]
fn nobody_vouches_for_a_silent_node_after_a_third_of_a_second() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(3 + seed as usize % 9, seed);
        cluster.run(200 + seed);
        let (len, silent) = (cluster.nodes.len(), cluster.rng.index(cluster.nodes.len()));
        assert_eq!(cluster.vouching(silent), len);
        cluster.nodes[silent].is_paused = true;
        cluster.run(30);
        silence_is_noticed(cluster.vouching(silent)).unwrap();
        // A keeper that resumes after a pause must not take the other nodes for late.
        cluster.nodes[silent].is_paused = false;
        cluster.run(1);
        assert_eq!(cluster.vouching((silent + 1) % len), len);
    }
}

#[test]
fn a_node_among_a_thousand_sends_as_much_as_one_among_a_hundred() {
    let [hundred, thousand] = [100, 1000].map(|len| {
        let mut cluster = Cluster::new(len, 1);
        cluster.readers = 20;
        cluster.run(200);
        cluster.check_notes();
        cluster.bytes = 0;
        cluster.run(200);
        cluster.bytes / 2 / len as u64
    });
    println!("bytes a second for each node: {hundred} among 100, and {thousand} among 1,000");
    assert!(thousand * 10 <= hundred * 12);
}
