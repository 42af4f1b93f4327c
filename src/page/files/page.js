// Fetches page.json for as long as the page is visible, and draws it.
//
// To work on these files without building Ringfort, put a saved page.json beside them, and serve the folder.

import { health, problem, problemsOf, verdictOf } from "./advice.js";
import { clock, heading, html, show } from "./dom.js";
import { placement, ring } from "./pictures.js";
import { plots } from "./plots.js";
import * as tables from "./tables.js";
import { timeline } from "./timeline.js";

/**
 * @typedef {object} Cluster `Report` in report.rs.
 * @property {{node: string | null, launcher: string, program: string, config: string, log_dir: string | null}} server
 * @property {number} refresh_ms
 * @property {any} status What `ringfort status --json` prints.
 * @property {[string, string[]][]} notes
 * @property {boolean} evicts
 * @property {import("./timeline.js").Event[]} events
 * @property {[number, number][]} tokens
 * @property {{partition: number, joining: string[], planned: string[], leaving: string[]}[]} moves
 */
/** @typedef {{name: string, history: number[][], errors?: any[], slow: any[], hot: {key: string, per_s: number}[]}} Port The clients of one port. */
/** @typedef {{slow: boolean, hot: boolean, clients: boolean, largest: boolean, errors: boolean, events: boolean}} Denied `Denied` in rights.rs. */
/** @typedef {{cluster: Cluster, nodes: ({ports: Port[], largest: any, key_history?: number[][], resident_bytes?: number} | null)[], proxy: Port | null, proxies: {name: string, port?: Port}[], top: import("./tables.js").Top, denied?: Denied}} Report */

/** Pause after a failed request, ms. */
const RETRY_MS = 2000;
/** The server ends a request after 5 s, unless its process is paused. */
const TIMEOUT_MS = 6000;

/** The id of the node that the ring shows alone. @type {string | null} */
let chosen = null;

/** @param {Report} report */
function draw({ cluster, nodes, proxy, proxies, top, denied }) {
  const { status, server } = cluster;
  // A node reports its own port, and then that of its proxy.
  const portsOf = ({ id }, at) => (nodes[at]?.ports ?? []).map((port, index) => ({ ...port, name: index === 0 ? id : `${id}'s proxy` }));
  const separate = [{ name: "this proxy", port: proxy }, ...proxies].filter(({ port }) => port);
  const ports = [...status.nodes.flatMap(portsOf), ...separate.map(({ name, port }) => ({ ...port, name }))];
  const problems = problemsOf(cluster);
  const verdict = verdictOf(cluster, problems);
  document.title = `${verdict.title} · ${status.name} · Ringfort`;
  const from = `seen from ${server.node ? `node ${server.node}` : "a proxy"} at ${clock(status.at_ms / 1000)}`;
  show("top", html("span", "", html("span", "muted", "Ringfort cluster "), html("b", "", status.name)), html("span", "note", from));
  show("health", health(cluster, verdict));
  show("problems", problems.map(problem), tables.silent(top));
  show("plots", plots(cluster, ports, nodes));
  show("ring", ring(cluster, chosen));
  document.getElementById("ring").onclick = ({ target }) => {
    const id = target.closest("button")?.value ?? null;
    chosen = id === chosen ? null : id;
    show("ring", ring(cluster, chosen));
  };
  show("placement", placement(cluster));
  show("moves", tables.moves(cluster));
  show("nodes", tables.nodes(cluster, nodes));
  const needs = (title, command) => heading(title, `This needs a user who may run ${command}; /login asks for one.`);
  show("timeline", denied?.events ? needs("Timeline", "RINGFORT EVENTS") : timeline(cluster.events, status.at_ms));
  show("errors", denied?.errors ? needs("Errors", "INFO") : tables.errors(ports));
  show("slow", denied?.slow ? needs("Slow commands", "SLOWLOG GET") : tables.slow(top));
  show("hot", denied?.hot ? needs("Hot keys", "HOTKEYS GET") : tables.hot(top));
  show("clients", denied?.clients ? needs("Busiest clients", "CLIENT LIST") : tables.clients(top));
  show("partitions", tables.partitions(top, cluster));
  show("connections", tables.connections(top));
  show("largest", denied?.largest ? needs("Largest keys", "RINGFORT BIGKEYS") : tables.largest(top));
  show("notes", tables.notes(cluster));
}

/** @returns {Promise<Report>} */
async function load() {
  // The browser refuses to fetch from an address with a password in it, which the page's own may have.
  const address = new URL("./page.json", location.origin + location.pathname);
  const response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => {
    throw new Error(`${location.host} does not answer; try the page of another node or proxy`);
  });
  if (!response.ok) throw new Error((await response.text()).trim());
  return response.json();
}

const stale = document.getElementById("stale");
for (;;) {
  let pause = RETRY_MS;
  try {
    const report = await load();
    draw(report);
    [stale.hidden, pause] = [true, report.cluster.refresh_ms];
  } catch (error) {
    show("stale", `No current report: ${error.message}.`);
    [stale.hidden, document.title] = [false, "No report · Ringfort"];
  }
  await new Promise((resume) => setTimeout(resume, pause));
  // A tab that nobody sees costs the cluster nothing.
  if (document.hidden) await new Promise((resume) => document.addEventListener("visibilitychange", resume, { once: true }));
}
