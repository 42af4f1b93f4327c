// Plots the last hour: commands, latency, errors, the hit rate, evicted and expired keys, and clients.

import { clock, duration, grouped, html, svg } from "./dom.js";

/** The figures of an interval in which nothing happened. Latencies are in µs, and events are per second. */
const IDLE = { commands: 0, requests: 0, errors: 0, median: 0, p99: 0, clients: 0, hits: 0, misses: 0, expired: 0, evicted: 0, avoidable: 0 };
/** @typedef {typeof IDLE} Point */

/** Length of one interval of a history, s. */
const INTERVAL = 5;
/** The spans that a plot may have, s. A young cluster gets a short one, so that its traffic fills the plot. */
const SPANS = [120, 300, 900, 1800, 3600];

/**
 * Adds up the histories of all ports and nodes, into one point for each interval that is shown. A latency is that of the slowest port.
 * @param {import("./page.js").Port[]} ports @param {number[][][]} keyHistories
 * @param {number} now seconds since 1970 @returns {[Point[], number]}
 */
export function pointsOf(ports, keyHistories, now) {
  // The newest interval may have ended too recently for every process to have recorded it.
  const end = Math.floor((now - 1) / INTERVAL) * INTERVAL;
  const first = Math.min(end, ...[...ports.map((port) => port.history), ...keyHistories].map((history) => history[0]?.[0] ?? end));
  const span = SPANS.find((seconds) => end - first < seconds) ?? SPANS.at(-1);
  const points = Array.from({ length: span / INTERVAL }, () => ({ ...IDLE }));
  const pointAt = (at) => points[points.length - 1 - (end - at) / INTERVAL];
  for (const [at, commands, requests, errors, median, p99, clients = 0] of ports.flatMap((port) => port.history)) {
    const point = pointAt(at);
    if (!point) continue;
    point.commands += commands / INTERVAL;
    point.requests += requests / INTERVAL;
    point.errors += errors / INTERVAL;
    point.median = Math.max(point.median, median);
    point.p99 = Math.max(point.p99, p99);
    point.clients += clients;
  }
  for (const [at, hits, misses, expired, evicted, avoidable = 0] of keyHistories.flat()) {
    const point = pointAt(at);
    if (!point) continue;
    point.hits += hits / INTERVAL;
    point.misses += misses / INTERVAL;
    point.expired += expired / INTERVAL;
    point.evicted += evicted / INTERVAL;
    point.avoidable += avoidable / INTERVAL;
  }
  return [points, end];
}

/** The least of 1, 2, 5, 10, 20, ... that is at least `value`. @param {number} value */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((factor) => factor * power).find((round) => round >= value);
}

/** @param {{title: string, format: (value: number) => string, lines: [(number | null)[], string][], aside?: string}} plot @param {number} end */
function draw({ title, format, lines, aside }, end) {
  const [[main, tone]] = lines;
  const highest = Math.max(...lines.flatMap(([values]) => values));
  const top = roundUp(highest);
  // A line breaks where there is no value, and a lone value is a dot.
  const point = (value, x, values) => (value === null ? "" : `${(values[x - 1] ?? null) === null ? "M" : "L"}${x},${(100 - (100 * value) / top).toFixed(1)}h0`);
  const path = ([values, kind]) => svg("path", { class: kind, d: values.map(point).join("") });
  const box = { viewBox: `0 0 ${main.length - 1} 100`, preserveAspectRatio: "none", role: "img", "aria-label": title };
  const minutes = (main.length * INTERVAL) / 60;
  return html(
    "div",
    "plot",
    html("h2", "", title),
    html("p", `figure ${tone}`, format(main.at(-1)), " ", aside && html("span", "note", aside)),
    svg("svg", box, lines.toReversed().map(path)),
    html("div", "axis scale", html("span", "", highest > 0 && format(top)), html("span", "", "0")),
    html("div", "axis", html("span", "", `${minutes} min ago`), html("span", "", clock(end))),
  );
}

/** @param {import("./page.js").Cluster} cluster @param {Point[]} points @param {number} end */
export function plots({ server }, points, end) {
  const [of, last] = [(name) => points.map((point) => point[name]), points.at(-1)];
  // Below feature level 9, a node sees only what separate proxies ask of the nodes.
  const requests = server.node && points.some((point) => point.requests > 0);
  const commands = {
    title: "Commands per second",
    format: grouped,
    lines: [[of("commands"), ""], ...(requests ? [[of("requests"), "second"]] : [])],
    aside: requests && `and ${grouped(last.requests)} requests of proxies`,
  };
  const latencies = (name) => points.map((point) => (point.p99 > 0 ? point[name] : null));
  const latency = {
    title: "Latency, 99th percentile",
    format: (us) => (us === null ? "–" : duration(us)),
    lines: [[latencies("p99"), ""], [latencies("median"), "second"]],
    aside: last.median > 0 && `median ${duration(last.median)}`,
  };
  // Some errors, such as NOSCRIPT, are part of what clients normally do.
  const errors = { title: "Errors per second", format: grouped, lines: [[of("errors"), last.errors > Math.max(1, last.commands / 100) ? "warning" : ""]] };
  const hitRate = {
    title: "Hit rate",
    // Round down, so that 100 % means that nothing was missed.
    format: (percent) => (percent === null ? "–" : `${Math.floor(10 * percent) / 10} %`),
    lines: [[points.map(({ hits, misses }) => (hits + misses > 0 ? 100 * (hits / (hits + misses)) : null)), ""]],
    aside: last.hits + last.misses > 0 && `${grouped(last.hits)} hits/s, ${grouped(last.misses)} misses/s`,
  };
  const evicted = {
    title: "Evicted keys per second",
    format: grouped,
    lines: [[of("evicted"), ""], [of("expired"), "second"]],
    aside: `and ${grouped(last.expired)} expired`,
  };
  const clients = { title: "Connected clients", format: grouped, lines: [[of("clients"), ""]] };
  const whose = "Keys and clients of the nodes and proxies that answer.";
  const total = (name) => of(name).reduce((sum, value) => sum + value);
  const saved = Math.round((100 * total("avoidable")) / total("misses"));
  const advice = total("evicted") > 0 && total("misses") > 0 ? `Twice the memory would have saved about ${saved} % of the misses in this period. ` : "";
  return [html("div", "plots", [commands, latency, errors, hitRate, evicted, clients].map((plot) => draw(plot, end))), html("p", "note", advice + whose)];
}
