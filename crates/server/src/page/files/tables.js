// The tables: moves, nodes, errors, and the lists of `ringfort top`.

import { isCounted } from "./advice.js";
import { bar, bytes, clock, counted, duration, grouped, heading, html, listed, sum } from "./dom.js";

/** @typedef {import("./page.js").Cluster} Cluster */
/** @typedef {import("./page.js").Port} Port */
/** @typedef {Record<string, any>} Top What `rank` in top.rs returns. */

/** Most rows of a table that ranks. */
const ROWS = 8;

const WAITS = {
  lane_us: "in the proxy",
  link_us: "between proxy and node",
  queue_us: "in the leader's queue",
  commit_us: "for the replicas",
  execution_us: "in execution",
};

/**
 * A column has a title, the classes of its cells, and a function that gives a cell's content. A phone hides the class `wide`,
 * and a tablet `widest`.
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
    const whileUp = node.is_replaced ? "unheard" : node.drained ? "drained" : node.slow_reason ? "slow" : "up";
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
    ["Client address", "widest muted", (node) => node.client],
    ["Leads", "number", number("leaders")],
    ["Holds", "number widest", number("replicas")],
    ["Keys", "number wide", number("keys")],
    ["Commands/s", "number wide", number("ops_per_second")],
    ["Lag", "number widest", number("lag")],
    ["Data and budget", "tight", memory],
    ["Resident", "number widest", (node) => (resident(node) ? bytes(resident(node)) : "–")],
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

/** The part of a row that names a client. An address is never broken. */
function from(name, address, ...rest) {
  return html("div", "note client", `from ${name} `, html("span", "tight", address), rest);
}

/** The name of a key. @param {string} key */
function keyName(key) {
  return key === "" ? html("span", "muted", "the empty key") : html("code", "", key);
}

/** The note of a list of keys, which may lack those that the viewer may not read. @param {Top} top */
function keysNote({ denied }, rows, about, none) {
  const withheld = denied?.keys ? " Keys that this user may not read are withheld." : "";
  return rows.length > 0 ? about + withheld : withheld || none;
}

/** The note of an empty list of samples. Those of a process that does not answer are missing. @param {Top} top */
function noneStandsOut({ silent }, noun) {
  if (silent.length === 0) return `No ${noun} stands out.`;
  return `Not known for the clients of ${listed(silent.map(({ name }) => name))}. Among the others, no ${noun} stands out.`;
}

const via = ({ port }) => [" via ", html("span", "tight", port)];
const RATE = ["Commands/s", "number", ({ per_s }) => `≈ ${grouped(Number(per_s.toPrecision(2)))}`];
const SINCE = ["Since", "number muted", (row) => [row.since_s ? clock(row.since_s) : "–", row.until_s && html("div", "note", `to ${clock(row.until_s)}`)]];

/** @param {Top} top */
export function slow({ slow }) {
  const columns = [
    ["Time", "muted", (entry) => clock(entry.unix_s)],
    ["Command", "whole", (entry) => [html("code", "", entry.command.join(" ")), from(entry.name, entry.client, via(entry))]],
    ["Took", "number", (entry) => duration(entry.us)],
    ["Waited", "whole", waits],
  ];
  const note = slow.length > 0 ? "The slowest of the last hour, and then the newest." : "The slow logs are empty.";
  return [heading("Slow commands", note), table(columns, slow)];
}

/** @param {Top} top */
export function hot(top) {
  const { hot, earlier } = top;
  const more = ({ connections }) => connections > 1 && ` and ${connections - 1} more`;
  const sender = (row) => row.client && from(row.client.name, row.client.addr, more(row), ` as ${row.client.user}`, via(row));
  const columns = [["Key", "", (row) => [keyName(row.key), sender(row)]], SINCE, RATE];
  const note = keysNote(top, hot, "Sampled in the last 30 s.", noneStandsOut(top, "key"));
  const before = earlier.length > 0 && [heading("Hot earlier", "In the last hour."), table(columns, earlier)];
  return [heading("Hot keys", note), table(columns, hot), before];
}

/** @param {Top} top */
export function clients(top) {
  const { clients } = top;
  const who = ({ client }) => html("div", "client", `${client.name} `, html("span", "tight", client.addr));
  const columns = [["Client", "", (row) => [who(row), html("div", "note client", `as ${row.client.user}`, via(row))]], SINCE, RATE];
  const note = clients.length > 0 ? "Sampled in the last 30 s." : noneStandsOut(top, "client");
  return [heading("Busiest clients", note), table(columns, clients)];
}

/** @param {Top} top */
export function connections({ connections }) {
  const names = ({ name, names }) => `${name || "no name"}${names > 1 ? ` and ${counted(names - 1, "other name")}` : ""}`;
  const columns = [
    ["From", "", (row) => [row.host, html("div", "note client", `${names(row)}, as ${row.user}`, via(row))]],
    ["Connections", "number", (row) => grouped(row.count)],
  ];
  return connections.length > 0 && [heading("Connections", "Who holds the most."), table(columns, connections)];
}

/** @param {Top} top @param {Cluster} cluster */
export function partitions({ partitions }, { status }) {
  const leader = ({ partition }) => status.partitions[partition]?.leader ?? "–";
  const columns = [["Partition", "", (row) => String(row.partition)], ["Leader", "muted", leader], RATE];
  return partitions.length > 0 && [heading("Busiest partitions", "Sampled in the last 30 s."), table(columns, partitions)];
}

/** @param {Top} top @param {Cluster} cluster */
export function largest(top, { status }) {
  const name = ({ key, omitted_name_bytes }) => (omitted_name_bytes ? `${key}... (${omitted_name_bytes} more bytes)` : key);
  const columns = [
    ["Key", "", (key) => [keyName(name(key)), key.database > 0 && html("span", "muted", ` in database ${key.database}`)]],
    ["Type", "muted", (key) => key.type],
    ["Size", "number", (key) => bytes(key.bytes)],
  ];
  const none = isCounted(status) && status.keys === 0 ? "There are no keys." : "Not known yet.";
  return [heading("Largest keys", keysNote(top, top.largest, "As of each node's last search.", none)), table(columns, top.largest)];
}

/** What `ringfort status` says beside the problems. @param {Cluster} cluster */
export function notes({ notes }) {
  const section = ([title, lines]) => [html("h2", "", title[0].toUpperCase() + title.slice(1)), lines.map((line) => html("p", "muted", line))];
  return notes.filter(([, lines]) => lines.length > 0).map(section);
}
