//! Limits the allocations of a GET and a SET of an existing key, in pipelines of 16 at steady state, under the order `key`.
#![expect(clippy::print_stdout, reason = "the figures are what one runs it for")]

use allocation_counter::{measure, opt_out};
use ringfort_measure::requests::{PIPELINE, Pipelines, Spread};
use ringfort_measure::{Direct, Proxied};

/// Checks that the average allocations per SET and per GET do not exceed `most`.
fn check(path: &str, spread: Spread, mut ask: impl FnMut(&[u8], usize), most: [f64; 2]) {
    for (command, pipelines, most) in
        [("SET", Pipelines::set(spread), most[0]), ("GET", Pipelines::get(spread), most[1])]
    {
        let mut round = || pipelines.requests.iter().for_each(|p| ask(p, pipelines.reply_bytes));
        (0..3).for_each(|_| round());
        let count = measure(round).count_total as f64 / (pipelines.requests.len() * PIPELINE) as f64;
        println!("{command} {path}, keys of {spread:?}: {count:.3} allocations");
        assert!(
            count <= most,
            "{command} {path}, keys of {spread:?}: {count:.3} allocations, {most} at most"
        );
    }
}

#[test]
fn allocations_on_a_node() {
    for (spread, most) in [(Spread::One, [0.95, 0.07]), (Spread::Many, [2.5, 0.07])] {
        let mut client = Direct::new(1);
        check("on a node", spread, |p, n| client.ask(p, n), most);
    }
}

#[test]
fn allocations_on_a_proxy_and_its_node() {
    for (spread, most) in [(Spread::One, [1.14, 0.52]), (Spread::Many, [3.0, 0.46])] {
        let mut client = Proxied::new(1).unordered();
        check(
            "on a node behind a proxy, and on the proxy",
            spread,
            |p, n| client.ask(p, n, |node| node()),
            most,
        );
    }
}

#[test]
fn allocations_on_a_proxy() {
    for (spread, most) in [(Spread::One, [0.14, 0.14]), (Spread::Many, [0.14, 0.14])] {
        let mut client = Proxied::new(1).unordered();
        check("on a proxy", spread, |p, n| client.ask(p, n, |node| opt_out(node)), most);
    }
}

#[test]
fn allocations_of_evalsha() {
    use ringfort_measure::scripts::{self, Partition};
    let text = "return #redis.call('GET', KEYS[1]) + ARGV[1]";
    let (mut partition, runs) = (Partition::with(text), scripts::runs(text));
    partition.apply(&scripts::sets()[..8]);
    partition.apply(&runs[..8]);
    let count = measure(|| partition.apply(&runs[..8])).count_total;
    assert_eq!(count, 0, "an engine keeps the tables KEYS and ARGV between runs");
}
