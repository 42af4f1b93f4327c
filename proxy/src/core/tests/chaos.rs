//! Seeded runs with random faults: every write is executed at most once, and a healed cluster answers.

use super::*;

/// Runs a workload with faults for a few seconds, then one without faults in which every command must succeed.
fn run(seed: u64, chaos: Chaos) -> Sim {
    let clients = 1 + (seed % 5) as usize;
    let mut sim = Sim::new(seed, chaos, clients);
    sim.connect();
    let steps = 100 + sim.random.below(150);
    for _ in 0..steps {
        let client = sim.random.below(clients as u64) as usize;
        // A few commands at a time, as a pipeline.
        for _ in 0..1 + sim.random.below(12) {
            sim.ask(client);
        }
        sim.disturb();
        let pause = sim.random.below(20_000);
        sim.run_until(sim.now_us + pause);
    }
    sim.chaos = Chaos { twice: sim.chaos.twice, ..Chaos::default() };
    sim.run_until(sim.now_us + 2 * DEADLINE_US);
    assert!(sim.is_quiet(), "commands were left without an answer");
    // Allow two deadlines: a write held behind its client's read starts its own only afterwards.
    assert!(sim.slowest_us <= 2 * (DEADLINE_US + 2 * SWEEP_US), "a command took {} us", sim.slowest_us);
    let healed = sim.clients.iter().map(|client| client.history.len()).collect::<Vec<_>>();
    for client in 0..clients {
        for _ in 0..40 {
            sim.ask(client);
        }
    }
    sim.run_until(sim.now_us + 1_500_000);
    assert!(sim.is_quiet(), "the healed cluster does not answer");
    for (client, from) in sim.clients.iter().zip(healed) {
        for (asked, reply) in &client.history[from..] {
            assert!(!reply.starts_with(b"-"), "{asked:?}: {}", String::from_utf8_lossy(reply));
        }
    }
    sim.check();
    sim
}

/// Runs many seeds; `SEED=n` runs one, `SEEDS=n` the first n.
fn run_seeds(count: u64, chaos: impl Fn(u64) -> Chaos) {
    let count = ringfort_testing::repetitions(count);
    let count = std::env::var("SEEDS").map_or(count, |count| count.parse().expect("SEEDS is a number"));
    let seeds = match std::env::var("SEED") {
        Ok(seed) => seed.parse().map(|seed: u64| seed..seed + 1).expect("SEED is a number"),
        Err(_) => 1..count + 1,
    };
    for seed in seeds {
        let chaos = chaos(seed);
        if let Err(panic) = std::panic::catch_unwind(|| run(seed, chaos)) {
            eprintln!("failed with SEED={seed} and {chaos:?}");
            std::panic::resume_unwind(panic);
        }
    }
}

#[test]
fn without_trouble_nothing_fails() {
    run_seeds(20, |_| Chaos::default());
}

#[test]
fn leaders_change() {
    run_seeds(60, |_| Chaos { leader: 3, ..Chaos::default() });
}

#[test]
fn links_break() {
    run_seeds(60, |_| Chaos { link: 3, ..Chaos::default() });
}

#[test]
fn writes_are_turned_away() {
    run_seeds(60, |_| Chaos { busy: 20, retry: 10, refuse: 40, twice: 5, ..Chaos::default() });
}

#[test]
fn disks_are_full() {
    // A seed takes about thirty times as long as in the other tests.
    run_seeds(ringfort_testing::short_or_long(12, 30), |_| Chaos { full: 4, leader: 20, ..Chaos::default() });
}

#[test]
fn sessions_are_forgotten() {
    run_seeds(60, |_| Chaos { forget: 40, leader: 20, slow: 30, ..Chaos::default() });
}

#[test]
fn nodes_pause() {
    run_seeds(40, |_| Chaos { pause: 25, twice: 5, ..Chaos::default() });
}

#[test]
fn everything_goes_wrong() {
    run_seeds(150, |seed| Chaos {
        leader: 5 + seed % 7,
        link: 5 + seed % 11,
        busy: 30,
        retry: 20,
        forget: 200 * (seed % 2),
        refuse: 100 * (seed % 3),
        full: 30,
        twice: 10,
        slow: 100,
        pause: 60,
    });
}

#[test]
fn equal_seeds_give_equal_runs() {
    let chaos = Chaos { leader: 5, link: 7, busy: 20, retry: 20, twice: 5, ..Chaos::default() };
    let [a, b] = [run(7, chaos), run(7, chaos)];
    let histories = |sim: &Sim| sim.clients.iter().map(|c| format!("{:?}", c.history)).collect::<Vec<_>>();
    assert_eq!((a.now_us, a.next_event, histories(&a)), (b.now_us, b.next_event, histories(&b)));
}
