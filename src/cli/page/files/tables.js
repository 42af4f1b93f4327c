// The tables: moves, nodes, errors, slow commands, hot keys and the largest keys.

import { bar, bytes, clock, counted, duration, grouped, heading, html, listed, sum } from "./dom.js";

/** @typedef {import("./page.js").Cluster} Cluster */
/** @typedef {import("./page.js").Port} Port */

/** Most rows of a table that ranks. */
const ROWS = 8;
/** Age up to which a command is ranked among the slowest, s. */
const SLOWEST_S = 3600;

const WAITS = {
  lane_us: "in the proxy",
  link_us: "between proxy and node",
  queue_us: "in the leader's queue",
  commit_us: "for the replicas",
  execution_us: "in execution",
};

/**
 * A column has a title, the classes of its cells, and a function that gives a cell's content. A phone hides the class `wide`.
 * @template Row @param {[string, string, (row: Row) => import("./dom.js").Child][]} columns @param {Row[]} rows
 */
function table(columns, rows) {
  const head = html("tr", "", columns.map(([title, classes]) => html("th", classes, title)));
  const line = (row) => html("tr", "", columns.map(([, classes, cell]) => html("td", classes, cell(row))));
  return rows.length > 0 && html("div", "scroll", html("table", "", html("thead", "", head), html("tbody", "", rows.map(line))));
}

/** @param {Cluster} cluster */
export function moves({ status, moves }) {
  const { done, total, bytes_left, seconds_left } = status.moves;
  if (moves.length === 0) return [];
  const columns = [
    ["Partition", "", (move) => String(move.partition)],
    ["Being copied to", "", (move) => listed(move.joining)],
    ["Leaves", "", (move) => listed(move.leaving) || "–"],
    ["Size", "number", (move) => bytes(status.partitions[move.partition].bytes)],
  ];
  const progress = `${done} of ${counted(total, "replica")} copied. ${bytes(bytes_left)} and about ${grouped(seconds_left)} s are left.`;
  return [
    heading("Moves", total > 0 ? progress : `The replicas of ${counted(moves.length, "partition")} are changing.`),
    total > 0 && bar(done / total),
    table(columns, moves.filter((move) => move.joining.length > 0).slice(0, ROWS)),
  ];
}

/** @param {Cluster} cluster @param {import("./page.js").Report["nodes"]} reports */
export function nodes({ status, evicts }, reports) {
  const number = (name) => (node) => (node[name] === null ? "–" : grouped(node[name]));
  const state = (node) => {
    const whileUp = node.drained ? "drained" : node.slow_reason ? "slow" : "up";
    const word = node.state === "up" ? whileUp : node.state;
    return html("span", { up: "", down: "danger" }[word] ?? "warning", word);
  };
  const memory = (node) => {
    if (node.bytes === null) return "–";
    if (node.budget_bytes === null) return [bytes(node.bytes), html("span", "muted", ", no limit")];
    const tone = node.is_memory_full && !evicts ? "warning" : "";
    return [bar(node.bytes / node.budget_bytes, tone), bytes(node.bytes), html("span", "muted", ` of ${bytes(node.budget_bytes)}`)];
  };
  const resident = (node) => reports[status.nodes.indexOf(node)]?.resident_bytes;
  const columns = [
    ["Node", "", (node) => node.id],
    ["State", "", state],
    ["Client address", "wide muted", (node) => node.client],
    ["Leads", "number", number("leaders")],
    ["Holds", "number wide", number("replicas")],
    ["Keys", "number wide", number("keys")],
    ["Commands/s", "number wide", number("ops_per_second")],
    ["Lag", "number wide", number("lag")],
    ["Data and budget", "tight", memory],
    ["Resident", "number wide", (node) => (resident(node) ? bytes(resident(node)) : "–")],
  ];
  return [html("h2", "", "Nodes"), table(columns, status.nodes)];
}

/** Names where a slow command spent most of its time, and any other place with a fifth of it. */
function waits({ waits, us }) {
  if (!waits) return html("span", "muted", "not known");
  const places = Object.entries(waits).sort(([, a], [, b]) => b - a).filter(([, part], rank) => rank === 0 || 5 * part >= us);
  return places.map(([name, part], rank) => html("span", rank > 0 ? "muted" : "", `${rank > 0 ? ", " : ""}${duration(part)} ${WAITS[name]}`));
}

/** @param {Port[]} ports */
export function errors(ports) {
  // A node of version 0.3.0 reports no kinds.
  const all = ports.flatMap((port) => (port.errors ?? []).map((errors) => ({ ...errors, port: port.name })));
  const rowOf = (kind) => {
    const same = all.filter((errors) => errors.kind === kind);
    const of = (name) => same.map((errors) => errors[name]);
    return { kind, count: sum(of("count")), last: Math.max(...of("last_s")), ports: of("port") };
  };
  const rows = [...new Set(all.map(({ kind }) => kind))].map(rowOf).sort((a, b) => b.last - a.last || b.count - a.count);
  const columns = [
    ["Last seen", "muted", (row) => clock(row.last)],
    ["Kind", "", (row) => html("code", "", row.kind)],
    ["Sent by", "wide muted", (row) => listed(row.ports)],
    ["Replies", "number", (row) => grouped(row.count)],
  ];
  return rows.length > 0 && [heading("Errors", "Those of the last hour, by their first word."), table(columns, rows.slice(0, ROWS))];
}

/** @param {Port[]} ports @param {number} now seconds since 1970 */
export function slow(ports, now) {
  const entries = ports.flatMap((port) => port.slow.map((entry) => ({ ...entry, port: port.name })));
  const columns = [
    ["Time", "wide muted", (entry) => clock(entry.unix_s)],
    ["Command", "", (entry) => [html("code", "", entry.command.join(" ")), html("div", "note client", `from ${entry.name} ${entry.client}`)]],
    ["Sent to", "wide muted", (entry) => entry.port],
    ["Took", "number", (entry) => duration(entry.us)],
    ["Waited", "", waits],
  ];
  // A stall delays many equal commands, which would crowd out the others.
  const distinct = (ranked, nameOf) => {
    const seen = new Set();
    return ranked.filter(({ command }) => !seen.has(nameOf(command)) && seen.add(nameOf(command)));
  };
  const recent = entries.filter((entry) => now - entry.unix_s < SLOWEST_S);
  const slowest = distinct(recent.sort((a, b) => b.us - a.us), ([name]) => name).slice(0, ROWS / 2);
  const newest = distinct(entries.sort((a, b) => b.unix_s - a.unix_s || b.us - a.us), (words) => words.join());
  const rows = [...new Set([...slowest, ...newest])].slice(0, ROWS);
  const note = rows.length > 0 ? "The slowest of the last hour, and then the newest." : "The slow logs are empty.";
  return [heading("Slow commands", note), table(columns, rows)];
}

/** @param {Port[]} ports */
export function hot(ports) {
  const all = ports.flatMap((port) => port.hot);
  const rateOf = (key) => sum(all.filter((other) => other.key === key).map((other) => other.per_s));
  const keys = [...new Set(all.map(({ key }) => key))].map((key) => ({ key, rate: rateOf(key) }));
  const columns = [
    ["Key", "", ({ key }) => html("code", "", key)],
    ["Commands/s", "number", ({ rate }) => `≈ ${grouped(Number(rate.toPrecision(2)))}`],
  ];
  const note = keys.length > 0 ? "Sampled in the last minute, while this page is open." : "No key stands out since this page was opened.";
  return [heading("Hot keys", note), table(columns, keys.sort((a, b) => b.rate - a.rate).slice(0, ROWS))];
}

/** @param {import("./page.js").Report["nodes"]} reports */
export function largest(reports) {
  const searches = reports.filter(Boolean).map((report) => report.largest);
  const name = ({ key, omitted_name_bytes }) => (omitted_name_bytes ? `${key}... (${omitted_name_bytes} more bytes)` : key);
  // After a change of leader, two nodes may have found one key.
  const keys = [...new Map(searches.flatMap((search) => search.keys).map((key) => [`${key.database} ${name(key)}`, key])).values()];
  const columns = [
    ["Key", "", (key) => [html("code", "", name(key)), key.database > 0 && html("span", "muted", ` in database ${key.database}`)]],
    ["Type", "muted", (key) => key.type],
    ["Size", "number", (key) => bytes(key.bytes)],
  ];
  const none = searches.some((search) => search.is_searching) ? "The nodes are searching." : "The last search found no key.";
  const note = keys.length > 0 ? "As of each node's last search." : none;
  return [heading("Largest keys", note), table(columns, keys.sort((a, b) => b.bytes - a.bytes).slice(0, ROWS))];
}

/** What `ringfort status` says beside the problems. @param {Cluster} cluster */
export function notes({ notes }) {
  const section = ([title, lines]) => [html("h2", "", title[0].toUpperCase() + title.slice(1)), lines.map((line) => html("p", "muted", line))];
  return notes.filter(([, lines]) => lines.length > 0).map(section);
}
