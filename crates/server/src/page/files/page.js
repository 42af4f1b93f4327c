// Fetches page.json again and again, and draws it.
//
// To work on these files without building Ringfort, put a saved page.json beside them, and serve the folder.

import { figures, lastTrouble, problem, problemsOf, verdictOf } from "./advice.js";
import { clock, heading, html, loginLink, show } from "./dom.js";
import { placement, ring } from "./pictures.js";
import { plots, pointsOf } from "./plots.js";
import * as tables from "./tables.js";
import { timeline } from "./timeline.js";

/**
 * @typedef {object} Cluster `Report` in report.rs.
 * @property {{node: string | null, launcher: string, program: string, config: string, log_dir: string | null}} server
 * @property {number} refresh_ms
 * @property {any} status What `ringfort status --json` prints.
 * @property {number} without_majority
 * @property {[string, string[]][]} notes
 * @property {boolean} evicts
 * @property {import("./timeline.js").Event[]} events
 * @property {string[]} cut_event_kinds
 * @property {[number, number][]} tokens
 * @property {{partition: number, joining: string[], planned: string[], leaving: string[]}[]} moves
 */
/** @typedef {{name: string, history: number[][], errors?: any[], slow: any[], hot: {key: string, per_s: number}[]}} Port The clients of one port. */
/** @typedef {{slow: boolean, hot: boolean, clients: boolean, largest: boolean, errors: boolean, events: boolean, keys: boolean}} Denied `Denied` in rights.rs. */
/** @typedef {{user: string | null, cluster: Cluster, nodes: ({ports: Port[], largest: any, key_history?: number[][], resident_bytes?: number} | null)[], proxy: Port | null, proxies: {name: string, port?: Port}[], top: import("./tables.js").Top, denied?: Denied}} Report */

/** Pause after a failed request, ms. */
const RETRY_MS = 2000;
/** The server ends a request after 5 s, unless its process is paused. */
const TIMEOUT_MS = 6000;
/** Least pause in a tab of which only the title is seen, ms. */
const HIDDEN_PAUSE_MS = 10_000;

/** The id of the node that the ring shows alone. @type {string | null} */
let chosen = null;

/** @param {Report} report */
function draw({ user, cluster, nodes, proxy, proxies, top, denied }) {
  const { status, server } = cluster;
  // A node reports its own port, and then that of its proxy.
  const portsOf = ({ id }, at) => (nodes[at]?.ports ?? []).map((port, index) => ({ ...port, name: index === 0 ? id : `${id}'s proxy` }));
  const separate = [{ name: "this proxy", port: proxy }, ...proxies].filter(({ port }) => port);
  const ports = [...status.nodes.flatMap(portsOf), ...separate.map(({ name, port }) => ({ ...port, name }))];
  const problems = problemsOf(cluster, top);
  const verdict = verdictOf(cluster, top, problems);
  const [points, end] = pointsOf(ports, nodes.map((node) => node?.key_history ?? []), status.at_ms / 1000);
  document.title = `${verdict.title} · ${status.name} · Ringfort`;
  const from = `seen from ${server.node ? `node ${server.node}` : "a proxy"} at ${clock(status.at_ms / 1000)}; all times are UTC`;
  const login = user ? [` · signed in as ${user} · `, loginLink("change user")] : denied && [" · ", loginLink("sign in")];
  show("top", html("span", "", html("span", "muted", "Ringfort cluster "), html("b", "", status.name)), html("span", "note", from, login));
  show("health", html("h1", verdict.tone, verdict.title), html("p", "", verdict.meaning));
  show("figures", figures(cluster, top, points.at(-1).commands));
  show("trouble", lastTrouble(cluster));
  show("problems", problems.map(problem));
  show("plots", plots(cluster, points, end));
  show("ring", ring(cluster, chosen));
  document.getElementById("ring").onclick = ({ target }) => {
    const id = target.closest("button")?.value ?? null;
    chosen = id === chosen ? null : id;
    show("ring", ring(cluster, chosen));
  };
  show("placement", placement(cluster));
  show("moves", tables.moves(cluster));
  show("nodes", tables.nodes(cluster, nodes));
  const needs = (title, command) => heading(title, `This needs a user who may run ${command}.`);
  show("timeline", denied?.events ? needs("Timeline", "RINGFORT EVENTS") : timeline(cluster));
  show("errors", denied?.errors ? needs("Errors", "INFO") : tables.errors(ports));
  show("slow", denied?.slow ? needs("Slow commands", "SLOWLOG GET") : tables.slow(top));
  show("hot", denied?.hot ? needs("Hot keys", "HOTKEYS GET") : tables.hot(top));
  show("clients", denied?.clients ? needs("Busiest clients", "CLIENT LIST") : tables.clients(top));
  show("partitions", tables.partitions(top, cluster));
  show("connections", tables.connections(top));
  show("largest", denied?.largest ? needs("Largest keys", "RINGFORT BIGKEYS") : tables.largest(top, cluster));
  show("notes", tables.notes(cluster));
}

/** @param {...import("./dom.js").Child} why */
function showStale(...why) {
  show("stale", "No current report: ", why);
  stale.hidden = false;
  document.title = "No report · Ringfort";
}

/** The browser refuses to fetch from an address with a password in it, which the page's own may have. @param {string} file */
function addressOf(file) {
  return new URL(file, location.origin + location.pathname);
}

/** Fetches the report. That takes as long as the viewer needs, if the browser asks for a password. */
async function load() {
  const request = new AbortController();
  const checkServer = async () => {
    // The browser asks for no password for a request without credentials.
    const probe = fetch(addressOf("./icon.svg"), { credentials: "omit", signal: AbortSignal.timeout(RETRY_MS) });
    const response = await probe.catch(() => request.abort());
    if (response?.status === 401 && !request.signal.aborted) showStale("the browser waits for a password.");
  };
  const timer = setInterval(checkServer, TIMEOUT_MS);
  try {
    const response = await fetch(addressOf("./page.json"), { signal: request.signal });
    return { status: response.status, text: await response.text() };
  } catch {
    return { status: 0, text: `${location.host} does not answer; try the page of another node or proxy` };
  } finally {
    clearInterval(timer);
    request.abort();
  }
}

/** Waits for some time, or until the tab is shown or hidden. @param {number} ms */
function pause(ms) {
  return new Promise((resume) => {
    document.onvisibilitychange = resume;
    setTimeout(resume, document.hidden ? Math.max(ms, HIDDEN_PAUSE_MS) : ms);
  });
}

const stale = document.getElementById("stale");
// A reload of /login would ask for a user again.
if (location.pathname.endsWith("/login")) history.replaceState(null, "", new URL(".", document.URL));
for (;;) {
  const { status, text } = await load();
  // Another request would open the box again that the viewer has just closed, or add a refusal to ACL LOG.
  if (status === 401 || status === 403) {
    showStale(`${text.trim()}. `, loginLink("Sign in"));
    break;
  }
  let pauseMs = RETRY_MS;
  try {
    if (status !== 200) throw new Error(text.trim());
    const report = JSON.parse(text);
    draw(report);
    stale.hidden = true;
    pauseMs = report.cluster.refresh_ms;
  } catch (error) {
    showStale(`${error.message}.`);
  }
  await pause(pauseMs);
}
