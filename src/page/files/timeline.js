// Draws the newest events of the cluster.

import { grouped, heading, html } from "./dom.js";

/** @typedef {{user: string, address: string, name: string, arguments: string}} Sender */
/** @typedef {{time: string, last_time: string, kind: string, sources: string[], text: string, is_trouble: boolean, count: number, client: Sender | null}} Event `Merged` in merge.rs. */

/** Most events in all, and of one kind, so that a flood of one kind hides no other. */
const ROWS = 16;
const ROWS_PER_KIND = 5;
/** Trouble keeps its colour for so long, ms. */
const RECENT_MS = 3_600_000;

/** @param {Event[]} events oldest first @param {number} now ms since 1970 */
export function timeline(events, now) {
  const newest = [...events].reverse().sort((a, b) => b.last_time.localeCompare(a.last_time));
  const rank = (event) => newest.filter(({ kind }) => kind === event.kind).indexOf(event);
  const shown = newest.filter((event) => rank(event) < ROWS_PER_KIND).slice(0, ROWS);
  const rows = events.filter((event) => shown.includes(event)).reverse();
  return [
    heading("Timeline", "The newest events, with times in UTC. ", html("code", "", "ringfort events"), " lists all."),
    html("ol", "timeline", rows.map((event) => row(event, now))),
  ];
}

/** @param {Event} event @param {number} now */
function row({ time, last_time, sources, text, is_trouble, count, client }, now) {
  const details = [
    client?.user && `by user ${client.user}`,
    client?.address && `from ${client.address}`,
    client?.name && `client name ${client.name}`,
    `on ${sources.join(", ")}`,
    count > 1 && `${grouped(count)} times, last at ${last_time}`,
  ];
  return html(
    "li",
    is_trouble && now - Date.parse(last_time) < RECENT_MS ? "warning" : "",
    html("time", "note", time),
    html("p", "", text, client?.arguments && [": ", html("code", "", client.arguments)]),
    html("p", "note", details.filter(Boolean).map((detail) => html("span", "", detail))),
  );
}
