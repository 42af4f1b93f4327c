//! The order in which a connection's pipelined commands take effect.

use super::*;

/// Runs pipelines of several clients while leaders change and links break, under this `pipeline-order`.
fn run(seed: u64, order: &str) -> Sim {
    let chaos = Chaos { leader: 8, link: 8, busy: 30, retry: 20, twice: 10, slow: 100, ..Chaos::default() };
    let mut sim = Sim::new(seed, chaos, 4);
    let mut map = sim.proxy.map().unwrap().clone();
    map.epoch += 1;
    map.settings.insert("atomic-multikey".to_owned(), "no".to_owned());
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

/// Sends a pipeline and closes the connection after one turn.
fn send_and_close(quiet: &mut Quiet, pipeline: &str) {
    quiet.say(0, pipeline);
    quiet.0.turn();
    quiet.0.proxy.client_close(quiet.0.clients[0].id);
}

#[test]
fn commands_that_wait_in_the_session_are_executed_after_the_client_has_left() {
    let large_replies = format!("ECHO {}\r\n", "x".repeat(60_000)).repeat(40);
    let table = [
        ("CLIENT ORDER CONNECTION\r\nAPPEND a 1\r\nAPPEND b 2\r\nAPPEND c 3\r\nAPPEND d".to_owned(), "123"),
        ("GET a\r\nAPPEND a 1\r\nGET a\r\nAPPEND a 2\r\n".to_owned(), "12"),
        (format!("GET a\r\nAPPEND a 1\r\n{large_replies}APPEND a 2\r\n"), "12"),
        ("GET a\r\nAPPEND a 1\r\nBLPOP list 0\r\nAPPEND a 2\r\n".to_owned(), "1"),
        ("GET a\r\nAPPEND a 1\r\nSUBSCRIBE c\r\nAPPEND a 2\r\n".to_owned(), "1"),
    ];
    for (row, (pipeline, expected)) in table.into_iter().enumerate() {
        let mut quiet = Quiet::new(1);
        quiet.0.connect();
        send_and_close(&mut quiet, &pipeline);
        quiet.0.run_until(quiet.0.now_us + 300_000);
        let executed: String = quiet.0.appends.iter().map(|(_, token)| token.as_str()).collect();
        assert_eq!((executed.as_str(), quiet.0.proxy.clients()), (expected, 0), "row {row}");
    }
}

#[test]
fn a_session_outlives_its_connection_only_for_a_limited_time() {
    let mut quiet = Quiet::new(1);
    quiet.0.groups.iter_mut().for_each(|group| group.is_stuck = true);
    send_and_close(&mut quiet, &"GET a\r\nAPPEND a 1\r\n".repeat(100));
    for expected in [1, 0] {
        quiet.0.run_until(quiet.0.now_us + 6_000_000);
        assert_eq!(quiet.0.proxy.clients(), expected);
    }
}
