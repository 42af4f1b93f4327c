//! Formats the report of `ringfort top` as tables.

use ringfort_engine::clock::{Clock as _, SystemClock};
use ringfort_toolkit::terminal::output::{Cell, Column, Paint, Style, bytes, cut, fitted_table, grouped};
use serde_json::Value;

/// Most rows of a list in the report.
const ROWS: usize = 8;
/// The columns that a narrow terminal loses, in this order.
const LEFT_OUT: [&str; 5] = ["ID", "MOSTLY", "USER", "VIA", "NAME"];

const fn left(head: &'static str, cell: fn(&Value) -> Cell) -> Column<Value> {
    Column { head, is_right: false, cell }
}

const fn right(head: &'static str, cell: fn(&Value) -> Cell) -> Column<Value> {
    Column { head, is_right: true, cell }
}

const RATE: Column<Value> = right("OPS/S", |row| plain(&row["per_s"]));
const BYTES: Column<Value> = right("BYTES", |row| Cell::plain(bytes(number(&row["bytes"]))));
const SINCE: Column<Value> = left("SINCE", |row| time(&row["since_s"]));
const CLIENT: Column<Value> = left("CLIENT", |row| first_of(&row["client"]["addr"], &row["connections"]));
const NAME: Column<Value> = left("NAME", |row| plain(&row["client"]["name"]));
const USER: Column<Value> = left("USER", |row| plain(&row["client"]["user"]));
const VIA: Column<Value> = left("VIA", |row| plain(&row["port"]));

/// Each list's field in the report, and its columns.
const TABLES: [(&str, &[Column<Value>]); 9] = [
    ("hot", &[left("HOT KEY", key), RATE, SINCE, CLIENT, NAME, USER, VIA]),
    (
        "earlier",
        &[
            left("HOT EARLIER", key),
            RATE,
            SINCE,
            left("UNTIL", |row| time(&row["until_s"])),
            CLIENT,
            NAME,
            USER,
            VIA,
        ],
    ),
    (
        "clients",
        &[
            left("BUSY CLIENT", CLIENT.cell),
            RATE,
            SINCE,
            NAME,
            USER,
            VIA,
            left("ID", |row| Cell::plain(&row["client"]["id"])),
        ],
    ),
    (
        "partitions",
        &[
            left("BUSY PARTITION", |row| Cell::plain(&row["partition"])),
            RATE,
            left("LEADER", |row| plain(&row["leader"])),
        ],
    ),
    (
        "slow",
        &[
            left("SLOW COMMAND", key),
            right("MS", |row| Cell::plain(grouped(number(&row["us"]) / 1000))),
            left("AT", |row| time(&row["unix_s"])),
            left("MOSTLY", longest_wait),
            left("CLIENT", |row| plain(&row["client"])),
            left("NAME", |row| Cell::plain(cut(&word(&row["name"]), 64))),
            VIA,
        ],
    ),
    (
        "largest",
        &[
            left("LARGE KEY", key),
            BYTES,
            left("TYPE", |row| plain(&row["type"])),
            right("DB", |row| plain(&row["database"])),
        ],
    ),
    (
        "slots",
        &[
            left("LARGE SLOT", |row| Cell::plain(&row["slot"])),
            BYTES,
            right("KEYS", |row| plain(&row["keys"])),
            left("TAG", |row| Cell::plain(cut(&word(&row["tag"]), 40))),
            right("DB", |row| plain(&row["database"])),
        ],
    ),
    ("databases", &[left("DATABASE", |row| plain(&row["database"])), BYTES]),
    (
        "connections",
        &[
            left("CONNECTIONS FROM", |row| plain(&row["host"])),
            right("COUNT", |row| plain(&row["count"])),
            left("NAME", |row| first_of(&row["name"], &row["names"])),
            left("USER", |row| plain(&row["user"])),
            VIA,
        ],
    ),
];

/// The fields of `denied`, and the commands that they stand for.
const RIGHTS: [(&str, &str); 4] = [
    ("hot", "HOTKEYS GET"),
    ("clients", "CLIENT LIST"),
    ("slow", "SLOWLOG GET"),
    ("largest", "RINGFORT BIGKEYS"),
];

/// Formats the report with as many rows of each list as fit.
pub(super) fn render(report: &Value, style: Style, width: usize, height: usize) -> String {
    let with_rows = |count: usize| {
        let tables =
            TABLES.iter().filter(|(field, _)| !rows(&report[field]).is_empty()).map(|(field, columns)| {
                let rows: Vec<_> = rows(&report[field])
                    .iter()
                    .take(count)
                    .map(|row| with_short_key(row, width / 3))
                    .collect();
                fitted_table(columns, &LEFT_OUT, &rows, style, width)
            });
        [head(report, style)].into_iter().chain(tables).collect::<Vec<_>>().join("\n\n")
    };
    (2..=ROWS)
        .rev()
        .map(with_rows)
        .find(|text| text.lines().count() <= height)
        .unwrap_or_else(|| with_rows(1))
}

fn head(report: &Value, style: Style) -> String {
    let cluster = style.paint(Paint::Bold, &format!("cluster {}", word(&report["cluster"])));
    let now = clock(number(&report["at_ms"]) / 1000);
    let mut lines = vec![format!("{cluster}  {now} UTC, rates of the last 30 s")];
    for process in rows(&report["silent"]) {
        let heard = process["heard_s"].as_u64().map(|heard_s| format!("; it last did at {}", clock(heard_s)));
        let (kind, name) = (word(&process["kind"]), word(&process["name"]));
        lines.push(
            style.paint(Paint::Red, &format!("{kind} {name} does not answer{}", heard.unwrap_or_default())),
        );
    }
    let denied = RIGHTS.iter().filter(|(field, _)| report["denied"][field] == true);
    let denied: Vec<_> = denied.map(|(_, command)| *command).collect();
    if !denied.is_empty() {
        lines.push(format!("some lists need the right to {}", denied.join(", ")));
    } else if report["denied"]["keys"] == true {
        lines.push("keys that this user may not read are withheld".to_owned());
    } else if rows(&report["hot"]).is_empty() {
        lines.push("no key stands out".to_owned());
    }
    if report["is_searching"] == true {
        lines.push("the nodes are still searching for large keys".to_owned());
    }
    lines.join("\n")
}

/// Copies a row, with at most `width` characters of its key or its command as `key`.
fn with_short_key(row: &Value, width: usize) -> Value {
    let words: Vec<_> = row.get("key").into_iter().chain(rows(&row["command"])).map(word).collect();
    let more = if row["omitted_name_bytes"].is_null() { "" } else { "..." };
    let mut row = row.as_object().cloned().unwrap_or_default();
    row.insert("key".to_owned(), cut(&(words.join(" ") + more), width).into());
    Value::Object(row)
}

fn longest_wait(row: &Value) -> Cell {
    let longest = row["waits"].as_object().and_then(|waits| waits.iter().max_by_key(|(_, us)| number(us)));
    Cell::plain(longest.map_or("-", |(name, _)| name.trim_end_matches("_us")))
}

/// Shows one of `count` values, such as `web +3`.
fn first_of(first: &Value, count: &Value) -> Cell {
    match number(count) {
        0 | 1 => plain(first),
        count => Cell::plain(format!("{} +{}", word(first), count - 1)),
    }
}

fn key(row: &Value) -> Cell {
    plain(&row["key"])
}

fn time(unix_s: &Value) -> Cell {
    Cell::plain(unix_s.as_u64().map_or_else(|| "-".to_owned(), clock))
}

/// The time of day in UTC. A time more than a day ago also gets its age, such as `03:10:00-2d`.
fn clock(unix_s: u64) -> String {
    let time = format!("{:02}:{:02}:{:02}", unix_s / 3600 % 24, unix_s / 60 % 60, unix_s % 60);
    match (SystemClock.now().wall_ms / 1000).saturating_sub(unix_s) / 86_400 {
        0 => time,
        days => format!("{time}-{days}d"),
    }
}

fn plain(value: &Value) -> Cell {
    Cell::plain(word(value))
}

fn word(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Number(_) => grouped(number(value)),
        _ => "-".to_owned(),
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
