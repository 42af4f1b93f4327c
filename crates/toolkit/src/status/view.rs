//! Formats a [`Status`] as text. Does no I/O.

use super::health::{Health, durability_sentence};
use super::merge::{NodeState, NodeStatus, Status};
use super::{Section, memory, recovery};
use crate::status::upgrade::Upgrade;
use crate::terminal::output::{Cell, Column, Paint, Style, bytes, cut, fitted_table, grouped, wrap};
use ringfort_ordered::sort;

const COLUMNS: [Column<NodeStatus>; 12] = [
    Column { head: "NODE", is_right: false, cell: |node| Cell::plain(&node.id) },
    Column { head: "CLIENT", is_right: false, cell: |node| Cell::plain(&node.client) },
    Column { head: "PEER", is_right: false, cell: peer },
    Column { head: "ZONE", is_right: false, cell: |node| Cell::plain(or_dash(&node.zone)) },
    Column { head: "STATE", is_right: false, cell: state },
    Column { head: "LEADS", is_right: true, cell: |node| Cell::plain(node.leaders) },
    Column { head: "HOLDS", is_right: true, cell: |node| Cell::plain(node.replicas) },
    Column { head: "KEYS", is_right: true, cell: |node| number(node.keys, grouped) },
    Column { head: "BYTES", is_right: true, cell: |node| number(node.bytes, bytes) },
    Column { head: "OPS/S", is_right: true, cell: |node| number(node.ops_per_second, grouped) },
    Column { head: "LAG", is_right: true, cell: |node| number(node.lag, grouped) },
    Column {
        head: "UPTIME",
        is_right: true,
        cell: |node| number(node.uptime_s, |s| recovery::ago(s.saturating_mul(1000))),
    },
];

/// Columns that are dropped, in this order, while the table is wider than the terminal.
const LEFT_OUT: [&str; 5] = ["PEER", "ZONE", "HOLDS", "LAG", "UPTIME"];

/// Formats the whole status, keeping lines within `width` where possible.
pub fn render(status: &Status, style: Style, width: usize) -> String {
    let nodes = status.nodes.len();
    let about = format!(
        "epoch {}, {nodes} {}{}",
        status.epoch,
        if nodes == 1 { "node" } else { "nodes" },
        versions(status)
    );
    let paint = match status.health {
        Health::Ok => Paint::Green,
        Health::Degraded => Paint::Yellow,
        Health::Down => Paint::Red,
    };
    let mut lines = vec![
        format!(
            "{}  {}",
            style.paint(Paint::Bold, &format!("cluster {}", status.name)),
            style.paint(Paint::Dim, &about)
        ),
        style.paint(paint, &wrap(&status.summary, 0, width)),
    ];
    // Problems come first, because `--watch` cuts off what does not fit the terminal.
    if !status.problems.is_empty() {
        lines.push(String::new());
        lines.push(style.paint(Paint::Bold, "problems"));
        let line = |problem| {
            format!("  {}", style.paint(paint_of_problems(status), &cut(problem, width.saturating_sub(2))))
        };
        lines.extend(status.problems.iter().map(|problem| line(problem.as_str())));
    }
    if let Some(warning) = ringfort_session::protected_mode::warning(&status.open_addresses) {
        lines.push(String::new());
        lines.push(style.paint(Paint::Bold, "warning"));
        lines.push(format!("  {}", style.paint(Paint::Yellow, &wrap(&warning, 2, width))));
    }
    lines.extend([
        String::new(),
        fitted_table(&COLUMNS, &LEFT_OUT, &status.nodes, style, width),
        String::new(),
        wrap(
            &format!(
                "{} {}, {}{} (replicas counted once){}; {}{}",
                grouped(status.keys),
                if status.keys == 1 { "key" } else { "keys" },
                bytes(status.bytes),
                if status.maxmemory_bytes == 0 {
                    String::new()
                } else {
                    format!(" of {}", bytes(status.maxmemory_bytes))
                },
                if status.health == Health::Down { " in partitions with a leader" } else { "" },
                status.moves,
                if status.learners == 0 {
                    String::new()
                } else {
                    format!("; new replicas being seeded: {}", status.learners)
                }
            ),
            0,
            width,
        ),
    ]);
    // The page has this section under its headline.
    let trouble =
        status.last_trouble.as_ref().map(|trouble| ("last trouble", trouble.sentences(status.at_ms)));
    for (title, sentences) in
        trouble.iter().chain(&sections(status)).filter(|(_, sentences)| !sentences.is_empty())
    {
        lines.push(String::new());
        lines.push(style.paint(Paint::Bold, title));
        lines
            .extend(sentences.iter().map(|sentence| format!("  {}", cut(sentence, width.saturating_sub(2)))));
    }
    if let Some(sentence) = Upgrade::of(status).sentence() {
        lines.push(String::new());
        lines.push(style.paint(Paint::Bold, "upgrade"));
        lines.push(format!("  {}", wrap(&sentence, 2, width)));
    }
    lines.join("\n")
}

/// What there is to say beside the problems. A section without sentences is not shown.
pub(super) fn sections(status: &Status) -> Vec<Section> {
    vec![
        ("partitions", status.split.sentences.clone()),
        ("leaders", status.leadership.sentences.clone()),
        (
            "import",
            [
                crate::status::following::sentences(&status.following),
                super::imports::sentences(&status.imports),
            ]
            .concat(),
        ),
        ("feeds", super::feeds::sentences(&status.feeds)),
        ("fence", super::feeds::fence_sentences(status.fence)),
        ("durability", Vec::from_iter(durability_sentence(&status.awaited_for_fsync))),
        ("memory", memory::sentences(status)),
        (
            super::implied_tags::label(&status.implied_tags),
            super::implied_tags::sentences(
                &status.implied_tags,
                status.bytes / status.partitions.len().max(1) as u64,
            ),
        ),
        ("transactions", super::transactions::sentences(&status.transactions)),
        ("acknowledge", super::acknowledge::sentences(&status.leader_acknowledged)),
        ("recovered", recovery::sentences(&status.recoveries, status.at_ms)),
    ]
}

/// Formats the nodes' versions and the cluster's feature level. Empty if no node answered.
fn versions(status: &Status) -> String {
    let versions =
        sort::distinct(status.nodes.iter().filter_map(|node| node.version.as_deref())).join(" and ");
    if versions.is_empty() {
        versions
    } else {
        format!(", version {versions}, level {}", status.feature_level)
    }
}

fn paint_of_problems(status: &Status) -> Paint {
    if status.health == Health::Down { Paint::Red } else { Paint::Yellow }
}

fn state(node: &NodeStatus) -> Cell {
    let paint = match node.state {
        NodeState::Up => Paint::Green,
        NodeState::Loading | NodeState::Leaving => Paint::Yellow,
        NodeState::Down => Paint::Red,
    };
    match node.state {
        NodeState::Up if node.is_replaced => Cell::painted(Paint::Red, "unheard"),
        NodeState::Up if node.drained => Cell::painted(Paint::Yellow, "drained"),
        NodeState::Up if node.slow_reason.is_some() => Cell::painted(Paint::Yellow, "slow"),
        state => Cell::painted(paint, state.as_str()),
    }
}

/// Formats the peer address, omitting the host if it is the same as in the client address.
fn peer(node: &NodeStatus) -> Cell {
    let split =
        |address: &str| address.rsplit_once(':').map(|(host, port)| (host.to_owned(), port.to_owned()));
    match (split(&node.client), split(&node.peer)) {
        (Some((client, _)), Some((peer, port))) if client == peer => Cell::plain(format!(":{port}")),
        _ => Cell::plain(&node.peer),
    }
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

fn number(number: Option<u64>, show: fn(u64) -> String) -> Cell {
    Cell::plain(number.map_or_else(|| "-".to_owned(), show))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::merge::merge;
    use crate::status::merge::tests::two_nodes_one_down;

    fn sample() -> Status {
        let (map, answers) = two_nodes_one_down();
        Status { feature_level: 10, ..merge(&map, answers) }
    }

    #[test]
    fn an_open_address_is_warned_of() {
        let status = Status { open_addresses: vec!["0.0.0.0:6379".to_owned()], ..sample() };
        let text = render(&status, Style::PLAIN, 80);
        assert!(text.contains("warning\n  without a password, anybody who reaches 0.0.0.0:6379"), "{text}");
    }

    #[test]
    fn people_see_leaderless_partitions_and_dead_nodes() {
        let expected = "\
cluster demo  epoch 7, 2 nodes, version 0.6.0, level 10
14 of 16 partitions have no leader, 2 have fewer than 2 of 2 replicas

problems
  no leader: partitions 2-15; their keys cannot be read or written
  no majority answers: partitions 0-1; it is unknown whether their keys can be read or written
  1 of 2 replicas: partitions 0-1
  n2 does not answer at 127.0.0.1:7002: connection refused
  the replicas of n2 cannot move while their partitions have no leader
  zone 'a' has a majority of 16 partitions, which stop if that zone is lost
  zone 'b' has a majority of 16 partitions, which stop if that zone is lost

NODE  CLIENT          PEER   ZONE  STATE  LEADS  HOLDS   KEYS    BYTES   OPS/S  LAG  UPTIME
n1    127.0.0.1:7001  :7101  a     up         2     16  1,203  2.3 KiB  12,500    0       -
n2    127.0.0.1:7002  :7102  b     down       0     16      -        -       -    3       -

1,200 keys, 2.3 KiB (replicas counted once) in partitions with a leader; no moves";
        assert_eq!(render(&sample(), Style::PLAIN, 200), expected);
    }

    #[test]
    fn a_full_node_is_named() {
        let mut status = sample();
        (status.nodes[0].budget_bytes, status.nodes[0].is_memory_full) = (Some(2048), true);
        let text = render(&status, Style::PLAIN, 80) + "\n";
        assert!(text.contains("memory\n  n1 is full: it holds 2.3 KiB of a budget of 2.0 KiB\n"), "{text}");
    }

    #[test]
    fn a_drained_node_says_so_while_it_is_up() {
        let mut status = sample();
        status.nodes.iter_mut().for_each(|node| node.drained = true);
        let text = render(&status, Style::PLAIN, 200);
        assert!(text.contains("a     drained      2") && text.contains("b     down         0"), "{text}");
    }

    #[test]
    fn a_narrow_terminal_gets_fewer_columns() {
        let width = |width| {
            let text = render(&sample(), Style::PLAIN, width);
            let head = text.lines().find(|line| line.starts_with("NODE")).unwrap().to_owned();
            assert!(width < 72 || text.lines().all(|line| line.chars().count() <= width), "{text}");
            head.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(width(91), "NODE CLIENT PEER ZONE STATE LEADS HOLDS KEYS BYTES OPS/S LAG UPTIME");
        assert_eq!(width(80), "NODE CLIENT STATE LEADS HOLDS KEYS BYTES OPS/S LAG UPTIME");
        assert_eq!(width(60), "NODE CLIENT STATE LEADS KEYS BYTES OPS/S");
        assert_eq!(width(1), "NODE CLIENT STATE LEADS KEYS BYTES OPS/S");
    }

    #[test]
    fn colours_change_no_column() {
        let coloured = render(&sample(), Style::COLOURED, 80);
        assert!(coloured.contains("\u{1b}[32mup\u{1b}[0m  "), "{coloured:?}");
        let mut plain = String::new();
        let mut rest = coloured.as_str();
        while let Some((before, after)) = rest.split_once('\u{1b}') {
            plain += before;
            rest = after.split_once('m').unwrap().1;
        }
        assert_eq!(plain + rest, render(&sample(), Style::PLAIN, 80));
    }
}
