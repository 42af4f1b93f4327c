//! Formats a [`Plan`] as text. Does no I/O.

use ringfort_cluster::meta::plan::{Difference, MemoryPlan, MetaMove, NodeChange, NodePlan, Plan};
use ringfort_cluster::meta::zones::ZoneLoss;
use ringfort_ring::{NodeId, ReplicaSet};
use ringfort_toolkit::settings::shown;
use ringfort_toolkit::terminal::output::{
    Cell, Column, Paint, Style, bytes, counted, cut, fitted_table, grouped, wrap,
};
use ringfort_wire::ClusterMap;
use ringfort_wire::map::Moving;

const COLUMNS: [Column<NodePlan>; 6] = [
    Column { head: "NODE", is_right: false, cell: node },
    Column {
        head: "HOLDS",
        is_right: true,
        cell: |node| change(node.before.replicas, node.after.replicas, |n| grouped(n as u64)),
    },
    Column {
        head: "LEADS",
        is_right: true,
        cell: |node| change(node.before.leaders, node.after.leaders, |n| grouped(n as u64)),
    },
    Column { head: "KEYS", is_right: true, cell: |node| change(node.before.keys, node.after.keys, grouped) },
    Column { head: "BYTES", is_right: true, cell: |node| change(node.before.bytes, node.after.bytes, bytes) },
    Column { head: "PEAK", is_right: true, cell: peak },
];

/// Columns that are dropped, in this order, while the table is wider than the terminal.
const LEFT_OUT: [&str; 2] = ["KEYS", "PEAK"];

const SPLIT_PAUSE: &str = "a fraction of a second for all keys";

/// Formats the whole plan, keeping lines within `width` where possible.
pub(super) fn render(
    plan: &Plan,
    notes: &[String],
    map: &ClusterMap,
    moving: Moving,
    file: &str,
    style: Style,
    width: usize,
) -> String {
    let mut lines = Vec::new();
    if plan.is_empty() {
        let except = if notes.is_empty() { "" } else { ", except for the notes" };
        let text =
            format!("nothing to do: cluster {} is as {file} says{except} (epoch {})", map.name, plan.epoch);
        lines.push(style.paint(Paint::Green, &text));
    } else {
        lines.push(format!(
            "{}  {}",
            style.paint(Paint::Bold, &format!("cluster {}", map.name)),
            style.paint(Paint::Dim, &format!("epoch {}, compared with {file}", plan.epoch))
        ));
        lines.extend(plan.changes.iter().map(|difference| line(difference, style, width)));
    }
    let has_moves = !(plan.moves.is_empty() && plan.leaders.is_empty() && plan.meta_moves.is_empty());
    if has_moves || !plan.changes.iter().all(is_setting) {
        lines.push(String::new());
        lines.push(fitted_table(&COLUMNS, &LEFT_OUT, &plan.nodes, style, width));
        lines.push(String::new());
        lines.extend(totals(plan, moving).into_iter().map(|(label, text)| {
            format!("{}{}", style.paint(Paint::Dim, &format!("{label:<9}")), wrap(&text, 9, width))
        }));
    }
    with_notes(lines, plan, notes, style, width)
}

/// Formats an empty plan whose notes ask for a restart.
pub(super) fn render_restart(
    plan: &Plan,
    notes: &[String],
    map: &ClusterMap,
    file: &str,
    style: Style,
    width: usize,
) -> String {
    let text = format!("cluster {} needs a restart to follow {file} (epoch {})", map.name, plan.epoch);
    with_notes(vec![style.paint(Paint::Yellow, &text)], plan, notes, style, width)
}

fn with_notes(mut lines: Vec<String>, plan: &Plan, notes: &[String], style: Style, width: usize) -> String {
    for (title, texts) in [("notes", notes), ("warnings", &plan.warnings)] {
        if texts.is_empty() {
            continue;
        }
        lines.push(String::new());
        lines.push(style.paint(Paint::Bold, title));
        let line = |text: &String| format!("  {}", style.paint(Paint::Yellow, &wrap(text, 2, width)));
        lines.extend(texts.iter().map(line));
    }
    lines.join("\n")
}

fn is_setting(difference: &Difference) -> bool {
    let key = difference.key;
    difference.node.is_none()
        && (key == "password_file" || ringfort_wire::settings::find(key.as_bytes()).is_some())
}

/// Formats one difference: `+ n4  127.0.0.1:7004`, `- n3  127.0.0.1:7003` or `~ n2  weight 1 -> 2`.
fn line(difference: &Difference, style: Style, width: usize) -> String {
    let Difference { node, key, from, to } = difference;
    let kind = if is_setting(difference) { "setting" } else { "cluster" };
    let whose = node.as_ref().map_or(kind, |id| id.0.as_str());
    let (paint, text) = match (from, to) {
        (None, Some(client)) => (Paint::Green, format!("+ {whose}  {client}")),
        (Some(client), None) => (Paint::Red, format!("- {whose}  {client}")),
        (from, to) => {
            let show = |value: &Option<String>| match value.as_deref().unwrap_or_default() {
                "" => "(none)".to_owned(),
                value if *key == "move_rate" => {
                    value.parse().map_or_else(|_| value.to_owned(), |rate| format!("{}/s", bytes(rate)))
                }
                "0" if *key == "memory" => "auto".to_owned(),
                value if *key == "memory" => value.parse().map_or_else(|_| value.to_owned(), bytes),
                value => shown(key, value),
            };
            (Paint::Yellow, format!("~ {whose}  {key} {} -> {}", show(from), show(to)))
        }
    };
    // No table repeats the new value of a setting, so its line stays whole.
    let text = if is_setting(difference) { text } else { cut(&text, width.saturating_sub(2)) };
    format!("  {}", style.paint(paint, &text))
}

/// Returns the plan's totals as pairs of label and text.
fn totals(plan: &Plan, moving: Moving) -> Vec<(&'static str, String)> {
    let total = |of: fn(&NodePlan) -> usize| plan.nodes.iter().map(of).sum::<usize>();
    let (replicas, partitions) = (total(|node| node.after.replicas), total(|node| node.after.leaders));
    let copies: u64 = plan.nodes.iter().map(|node| node.after.keys).sum();
    let minimum = match (plan.replicas_moved, plan.minimum) {
        (moved, minimum) if moved == minimum => "the minimum".to_owned(),
        (_, minimum) => {
            format!("the lower bound is {minimum}; zones, heavy nodes or large partitions require more")
        }
    };
    let dropped = plan.moves.iter().filter(|step| step.to.is_none()).count();
    let dropped = if dropped == 0 { String::new() } else { format!("; {} dropped", grouped(dropped as u64)) };
    let mut lines = Vec::new();
    let splits = plan.changes.iter().any(|difference| {
        difference.key == "partitions"
            && [&difference.from, &difference.to].iter().all(|it| it.as_deref() != Some("auto"))
    });
    if splits {
        let text = "comes first, and sends no key over the network; the table starts after it";
        lines.push(("split", text.to_owned()));
    }
    lines.push((
        "replicas",
        match plan.replicas_moved {
            0 => format!("none moves{dropped}"),
            moved => {
                format!("{} of {} move, {minimum}{dropped}", grouped(moved as u64), grouped(replicas as u64))
            }
        },
    ));
    lines.push(("leaders", format!("{} of {partitions} change", plan.leader_changes)));
    if plan.replicas_moved > 0 {
        let (keys, percent) = (grouped(plan.cost.keys), plan.cost.keys_percent);
        lines.push((
            "keys",
            format!("{keys} of {} node ({percent:.1} %)", counted(copies, "copy changes", "copies change")),
        ));
        lines.push((
            "time",
            format!(
                "{} for {}, at {}/s and {} at a time for each node",
                duration(plan.cost.seconds),
                bytes(plan.cost.bytes),
                bytes(moving.bytes_per_s),
                moving.at_once
            ),
        ));
    }
    lines.push((
        "pause",
        match plan.cost.handovers {
            0 if splits => SPLIT_PAUSE.to_owned(),
            0 => "none".to_owned(),
            1 if splits => format!("{SPLIT_PAUSE}; then about {} ms for 1 partition", plan.cost.pause_ms),
            1 => format!("about {} ms for 1 partition", plan.cost.pause_ms),
            count if splits => {
                format!("{SPLIT_PAUSE}; then about {} ms for each of {count} partitions", plan.cost.pause_ms)
            }
            count => format!("about {} ms, once for each of {count} partitions", plan.cost.pause_ms),
        },
    ));
    lines.extend(room(&plan.memory).map(|text| ("room", text)));
    if !plan.meta_moves.is_empty() {
        lines.push(("meta", plan.meta_moves.iter().map(meta).collect::<Vec<_>>().join(", ")));
    }
    lines
}

/// Says what the nodes can hold together; `None` if that is unknown.
fn room(memory: &MemoryPlan) -> Option<String> {
    let after = memory.capacity_after?;
    let before = memory.capacity_before.filter(|before| *before != after);
    let before = before.map(|before| format!("{} -> ", bytes(before))).unwrap_or_default();
    let limit =
        memory.limiting_zone.as_ref().map(|zone| format!(", limited by zone '{zone}'")).unwrap_or_default();
    let maxmemory = if memory.is_maxmemory_auto { "follows" } else { "is fixed, and does not follow" };
    Some(format!("{before}{} for data{limit}; maxmemory {maxmemory}", bytes(after)))
}

/// Formats what the loss of each zone and of each node leaves.
pub(super) fn losses(plan: &Plan, style: Style, width: usize) -> String {
    /// What is lost, the partitions that stop, whether the meta group does, and the partitions that lose a replica.
    struct Row(String, usize, bool, usize);
    let columns: [Column<Row>; 4] = [
        Column { head: "WITHOUT", is_right: false, cell: |row| Cell::plain(&row.0) },
        Column { head: "PARTITIONS STOP", is_right: true, cell: |row| Cell::plain(row.1) },
        Column { head: "LOSE A REPLICA", is_right: true, cell: |row| Cell::plain(row.3) },
        Column {
            head: "META GROUP",
            is_right: false,
            cell: |row| Cell::plain(if row.2 { "stops" } else { "goes on" }),
        },
    ];
    let row = |name: String, is_lost: &dyn Fn(&NodeId) -> bool| {
        let count = |counts: &dyn Fn(&ReplicaSet) -> bool| {
            plan.placement.partitions.iter().filter(|it| counts(it)).count()
        };
        let touched = count(&|replicas| replicas.replicas.iter().any(is_lost));
        Row(name, count(&|replicas| !replicas.survives(is_lost)), !plan.meta.survives(is_lost), touched)
    };
    let stays = || plan.nodes.iter().filter(|node| node.change != NodeChange::Removed);
    let zones = plan.zones.iter().map(|ZoneLoss { zone, .. }| {
        row(format!("zone '{zone}'"), &|id| stays().any(|node| node.id == *id && node.zone == *zone))
    });
    let rows: Vec<Row> =
        zones.chain(stays().map(|node| row(node.id.to_string(), &|id| *id == node.id))).collect();
    format!("\n{}", fitted_table(&columns, &[], &rows, style, width))
}

fn meta(step: &MetaMove) -> String {
    match (&step.from, &step.to) {
        (Some(from), Some(to)) => format!("{to} in place of {from}"),
        (None, Some(to)) => format!("{to} joins"),
        (Some(from), None) => format!("{from} leaves"),
        (None, None) => String::new(),
    }
}

fn node(node: &NodePlan) -> Cell {
    match node.change {
        NodeChange::Kept => Cell::plain(&node.id),
        NodeChange::Added => Cell::painted(Paint::Green, format!("{} (new)", node.id)),
        NodeChange::Removed => Cell::painted(Paint::Red, format!("{} (leaves)", node.id)),
    }
}

fn change<T: PartialEq + Copy>(before: T, after: T, show: fn(T) -> String) -> Cell {
    match before == after {
        true => Cell::plain(show(after)),
        false => Cell::painted(Paint::Bold, format!("{} -> {}", show(before), show(after))),
    }
}

fn peak(node: &NodePlan) -> Cell {
    match node.peak_extra_bytes {
        0 => Cell::plain("-"),
        extra => Cell::plain(format!("+{}", bytes(extra))),
    }
}

/// Formats an estimate such as `about 12 s`, `about 5 min` or `about 2 h 10 min`.
fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("about {seconds} s"),
        120..7_200 => format!("about {} min", seconds.div_ceil(60)),
        _ => format!("about {} h {} min", seconds / 3_600, seconds % 3_600 / 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringfort_cluster::meta::plan::{Wanted, plan_change};
    use ringfort_samples::{add, observe, sample_map};

    fn text(change: impl FnOnce(&mut Wanted), style: Style, width: usize) -> String {
        let map = sample_map();
        let mut wanted = Wanted::of_map(&map);
        change(&mut wanted);
        let plan = plan_change(&map, &wanted, map.leader_preference(), &observe(&map, 1000, 3 << 20))
            .expect("it is not refused");
        render(&plan, &[], &map, wanted.moving, "demo.toml", style, width)
    }

    #[test]
    fn nothing_to_do_is_one_line() {
        assert_eq!(
            text(|_| (), Style::PLAIN, 100),
            "nothing to do: cluster demo is as demo.toml says (epoch 1)"
        );
    }

    #[test]
    fn an_added_node_reads_as_before_and_after() {
        let expected = "\
cluster demo  epoch 1, compared with demo.toml
  + n4  127.0.0.1:7004

NODE         HOLDS     LEADS              KEYS                   BYTES        PEAK
n1        64 -> 48  22 -> 16  64,000 -> 48,000  192.0 MiB -> 144.0 MiB           -
n2        64 -> 48  21 -> 16  64,000 -> 48,000  192.0 MiB -> 144.0 MiB           -
n3        64 -> 48  21 -> 16  64,000 -> 48,000  192.0 MiB -> 144.0 MiB           -
n4 (new)   0 -> 48   0 -> 16       0 -> 48,000        0 B -> 144.0 MiB  +144.0 MiB

replicas 48 of 192 move, the minimum
leaders  16 of 64 change
keys     48,000 of 192,000 copies change node (25.0 %)
time     about 6 s for 142.9 MiB, at 64.0 MiB/s and 2 at a time for each node
pause    about 50 ms, once for each of 16 partitions";
        assert_eq!(text(|wanted| add(wanted, 4, ""), Style::PLAIN, 200), expected);
    }

    #[test]
    fn changed_values_and_removed_nodes_are_shown() {
        let shown = text(
            |wanted| {
                add(wanted, 4, "d");
                wanted.nodes.remove(&NodeId("n3".to_owned()));
                wanted.moving.bytes_per_s = 2 << 20;
                if let Some(n1) = wanted.nodes.values_mut().next() {
                    n1.zone.clear();
                }
            },
            Style::COLOURED,
            200,
        );
        for part in [
            "\x1b[33m~ cluster  move_rate 64.0 MiB/s -> 2.0 MiB/s\x1b[0m\n",
            "\x1b[33m~ n1  zone a -> (none)\x1b[0m\n",
            "\x1b[31m- n3  127.0.0.1:7003\x1b[0m\n",
            "\x1b[32m+ n4  127.0.0.1:7004\x1b[0m\n",
            "\x1b[31mn3 (leaves)\x1b[0m",
            "n4 in place of n3",
        ] {
            assert!(shown.contains(part), "{part:?} is missing in\n{shown}");
        }
    }

    #[test]
    fn a_narrow_terminal_gets_fewer_columns() {
        let head = |width| {
            let text = text(|wanted| add(wanted, 4, ""), Style::PLAIN, width);
            let line = text.lines().find(|line| line.starts_with("NODE")).expect("a head").to_owned();
            line.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(head(100), "NODE HOLDS LEADS KEYS BYTES PEAK");
        assert_eq!(head(80), "NODE HOLDS LEADS BYTES PEAK");
        assert_eq!(head(60), "NODE HOLDS LEADS BYTES");
    }

    #[test]
    fn times_read_well() {
        let read = [0, 119, 121, 7_199, 7_260].map(duration);
        assert_eq!(read, ["about 0 s", "about 119 s", "about 3 min", "about 120 min", "about 2 h 1 min"]);
    }
}
