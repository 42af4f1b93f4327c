//! The order in which a connection's pipelined commands take effect.

use super::*;

/// Runs pipelines of several clients while leaders change and links break, under this `pipeline-order`.
fn run(seed: u64, order: &str) -> Sim {
    let chaos = Chaos { leader: 8, link: 8, busy: 30, retry: 20, twice: 10, slow: 100, ..Chaos::default() };
    let mut sim = Sim::new(seed, chaos, 4);
    let mut map = sim.proxy.map().unwrap().clone();
    map.epoch += 1;
    map.settings.insert("pipeline-order".to_owned(), order.to_owned());
    assert!(sim.proxy.update_map(map));
    sim.connect();
    for _ in 0..30 {
        for client in 0..4 {
            (0..6).for_each(|_| sim.ask(client));
        }
        sim.disturb();
        sim.run_until(sim.now_us + 10_000);
    }
    sim.chaos = Chaos::default();
    sim.run_until(sim.now_us + 2 * DEADLINE_US);
    assert!(sim.is_quiet(), "seed {seed}: commands were left without an answer");
    sim.check();
    sim
}

/// Returns a command that has no place among the executed writes after the earlier commands of its connection.
fn out_of_order(sim: &Sim) -> Option<String> {
    // The first and last number of executed writes at which `key` had the value in `reply`.
    let span = |key: &str, reply: &[u8]| {
        let text = String::from_utf8_lossy(reply);
        let writes = || sim.appends.iter().enumerate().filter(|(_, (written, _))| written == key);
        let first = writes().rfind(|(_, (_, token))| text.contains(token)).map_or(0, |(i, _)| i + 1);
        (first, writes().find(|(i, _)| first <= *i).map_or(usize::MAX, |(i, _)| i))
    };
    for client in &sim.clients {
        // The number of writes that were executed before the client's next command, at least.
        let mut now = 0;
        for (asked, reply) in client.history.iter().filter(|(_, reply)| !reply.starts_with(b"-")) {
            let spans = match asked {
                Asked::Append { token, .. } => {
                    let i = sim.appends.iter().position(|(_, executed)| executed == token).unwrap();
                    vec![(i + 1, i)]
                }
                Asked::Get { key } => vec![span(key, reply)],
                Asked::MGet { keys } => {
                    let values = reply::array_elements(reply).unwrap();
                    keys.iter().zip(values).map(|(key, value)| span(key, value)).collect()
                }
                Asked::Del | Asked::Echo(_) | Asked::DbSize => continue,
            };
            if spans.iter().any(|(_, last)| *last < now) {
                return Some(format!("{asked:?}"));
            }
            now = spans.iter().fold(now, |now, (first, _)| now.max(*first));
        }
    }
    None
}

#[test]
fn connection_order() {
    for seed in 1..=12 {
        assert_eq!(out_of_order(&run(seed, "connection")), None, "seed {seed}");
    }
    assert!(out_of_order(&run(1, "key")).is_some(), "the workload never lets a command overtake");
}

#[test]
fn reads_and_writes_of_different_keys_in_one_slot_are_in_flight_together() {
    let mut quiet = Quiet::new(1);
    let pipeline = "GET {t}a\r\nAPPEND {t}b x\r\n".repeat(10);
    quiet.say(0, &pipeline);
    assert_eq!(quiet.replies(0, 300_000).len(), 20);
    quiet.say(0, &format!("{pipeline}APPEND {{t}}a y\r\n"));
    quiet.0.turn();
    assert_eq!(quiet.0.proxy.unanswered(), 20, "only the write of the key that is read waits");
    assert_eq!(quiet.replies(0, 300_000).iter().filter(|reply| *reply == "$-1\r\n").count(), 10);
}
