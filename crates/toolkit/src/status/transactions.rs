//! Sums up what the nodes report of transactions over several slots, and describes stuck slots. Does no I/O.

use ringfort_cluster::node_report::{ProxyScript, StuckSlots, Transactions};
use ringfort_ordered::sort;

use crate::terminal::output::{counted, grouped};

pub(super) fn sum<'a>(nodes: impl Iterator<Item = &'a Transactions> + Clone) -> Transactions {
    let sum = |of: fn(&Transactions) -> u64| nodes.clone().map(of).fold(0, u64::saturating_add);
    let mut stuck: Vec<_> = nodes.clone().flat_map(|node| node.stuck.iter().copied()).collect();
    // A leader that does not know yet that it is deposed reports the same partition as its successor.
    sort::by_key(&mut stuck, |stuck| stuck.partition);
    stuck.dedup_by_key(|stuck| stuck.partition);
    Transactions {
        held_slots: sum(|node| node.held_slots),
        waiting_writes: sum(|node| node.waiting_writes),
        decisions: sum(|node| node.decisions),
        commits: sum(|node| node.commits),
        finisher_aborts: sum(|node| node.finisher_aborts),
        finisher_deliveries: sum(|node| node.finisher_deliveries),
        stuck,
        scripts: nodes.clone().flat_map(|node| node.scripts.iter().cloned()).collect(),
    }
}

/// The figures in words; empty if there has been no transaction.
pub(super) fn sentences(transactions: &Transactions) -> Vec<String> {
    let figures = |figures: [(&str, u64); 3]| {
        figures.map(|(name, figure)| format!("{name} {}", grouped(figure))).join(", ")
    };
    let now = [
        ("held slots", transactions.held_slots),
        ("waiting writes", transactions.waiting_writes),
        ("commits awaiting cleanup", transactions.decisions),
    ];
    let so_far = [
        ("commits", transactions.commits),
        ("aborted for a silent proxy", transactions.finisher_aborts),
        ("completed for a silent proxy", transactions.finisher_deliveries),
    ];
    let is_unused = now.iter().chain(&so_far).all(|(_, figure)| *figure == 0);
    if is_unused { Vec::new() } else { vec![figures(now), figures(so_far)] }
}

/// Describes the stuck slots, in one sentence for each home that they wait for, and then the long scripts.
pub(super) fn problems(transactions: &Transactions) -> Vec<String> {
    let sentence = |home| {
        let of_home = || transactions.stuck.iter().filter(move |stuck| stuck.home == home);
        let StuckSlots { slot, partition, .. } = of_home().next()?;
        let more = match of_home().map(|stuck| stuck.slots).fold(0, u64::saturating_add) {
            0 | 1 => String::new(),
            slots => format!(" and {} more", grouped(slots - 1)),
        };
        Some(format!(
            "stuck slot {slot} (partition {}){more}: waits for home partition {}; a transaction has held it for \
                 over 3 s, so its commands get TRYAGAIN",
            partition.0, home.0
        ))
    };
    sort::distinct(transactions.stuck.iter().map(|stuck| stuck.home))
        .into_iter()
        .filter_map(sentence)
        .chain(transactions.scripts.iter().filter_map(long_script))
        .collect()
}

/// Describes a script that has run in a proxy for a second or more.
fn long_script(script: &ProxyScript) -> Option<String> {
    let ProxyScript { name, client, .. } = script;
    let (slots, seconds) = (counted(script.slots.into(), "slot", "slots"), script.ms / 1000);
    let (kind, command) = if script.is_function { ("function", "FUNCTION") } else { ("script", "SCRIPT") };
    (seconds != 0).then(|| {
        format!("{kind} {name} of client ({client}) has held {slots} for {seconds} s: {command} KILL ends it")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn sum(nodes: Value) -> Transactions {
        super::sum(serde_json::from_value::<Vec<Transactions>>(nodes).unwrap().iter())
    }

    #[test]
    fn nothing_is_said_without_transactions_and_held_slots_are_no_problem() {
        assert!(sentences(&sum(json!([{}]))).is_empty());
        let busy = sum(json!([{"held_slots": 2, "commits": 1000}, {"held_slots": 1, "finisher_aborts": 4}]));
        let expected = [
            "held slots 3, waiting writes 0, commits awaiting cleanup 0",
            "commits 1,000, aborted for a silent proxy 4, completed for a silent proxy 0",
        ];
        assert_eq!(sentences(&busy), expected);
        assert!(problems(&busy).is_empty());
    }

    #[test]
    fn stuck_slots_are_named_once_for_each_home() {
        let stuck = |partition: u16, slots: u64, home: u16| json!({"partition": partition, "slots": slots, "slot": partition * 1024, "home": home, "since_ms": 1});
        let nodes =
            json!([{"stuck": [stuck(7, 2, 0), stuck(9, 1, 4)]}, {"stuck": [stuck(3, 1, 0), stuck(7, 2, 0)]}]);
        let problems = problems(&sum(nodes));
        let expected = [
            "stuck slot 3072 (partition 3) and 2 more: waits for home partition 0",
            "stuck slot 9216 (partition 9): waits for home partition 4",
        ];
        assert_eq!(problems.iter().filter_map(|text| text.split(';').next()).collect::<Vec<_>>(), expected);
    }
}
