// Draws the newest events of the cluster.

import { grouped, heading, html } from "./dom.js";

/** @typedef {{user: string, address: string, name: string, arguments: string}} Sender */
/** @typedef {{time: string, last_time: string, kind: string, sources: string[], text: string, is_trouble: boolean, count: number, client: Sender | null}} Event `Merged` in merge.rs. */

/** Most events in all, and of one kind, so that a flood of one kind hides no other. */
const ROWS = 20;
const ROWS_PER_KIND = 8;
/** Trouble keeps its colour for so long, ms. */
const RECENT_MS = 3_600_000;

/** @param {import("./page.js").Cluster} cluster */
export function timeline({ events, cut_event_kinds, status }) {
  const newest = events.toReversed().sort((a, b) => b.last_time.localeCompare(a.last_time));
  const rank = (event) => newest.filter(({ kind }) => kind === event.kind).indexOf(event);
  const shown = newest.filter((event) => rank(event) < ROWS_PER_KIND).slice(0, ROWS);
  const cut = new Set([...cut_event_kinds, ...newest.filter((event) => !shown.includes(event)).map(({ kind }) => kind)]);
  return [
    heading("Timeline", "The newest events first. ", html("code", "", "ringfort events"), " lists all."),
    html("ol", "timeline", shown.map((event) => row(event, status.at_ms))),
    cut.size > 0 && html("p", "note", `Earlier events of these kinds are left out: ${[...cut].join(", ")}.`),
  ];
}

/** @param {Event} event @param {number} now ms since 1970 */
function row({ time, last_time, sources, text, is_trouble, count, client }, now) {
  const details = [
    client?.user && `by user ${client.user}`,
    client?.address && `from ${client.address}`,
    client?.name && `client name ${client.name}`,
    `on ${sources.join(", ")}`,
    count > 1 && `${grouped(count)} times since ${time}`,
  ];
  return html(
    "li",
    is_trouble && now - Date.parse(last_time) < RECENT_MS ? "warning" : "",
    html("time", "note", last_time),
    html("p", "", text, client?.arguments && [": ", html("code", "", client.arguments)]),
    html("p", "note", details.filter(Boolean).map((detail) => html("span", "", detail))),
  );
}
