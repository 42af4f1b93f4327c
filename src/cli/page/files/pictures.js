// Draws the ring and the placement. Shapes of one kind share a path, so that 1,024 partitions make only a few elements.

import { lacking } from "./advice.js";
import { bytes, grouped, heading, html, svg } from "./dom.js";

/** @typedef {import("./page.js").Cluster} Cluster */

/** Most partitions in one line of the placement. */
const LINE_PARTITIONS = 256;
/** Number of nodes from which the placement's rows are thin. */
const DENSE_NODES = 9;

const MEANINGS = {
  whole: "all replicas",
  short: "a replica is missing",
  leaderless: "no leader",
  size: "bytes",
  leader: "leader",
  follower: "follower",
  behind: "behind",
  unreachable: "on a node that is down",
  joining: "being copied",
  planned: "to be copied",
};

/** One path for each kind. @param {[string, string][]} shapes each with its kind and its outline */
function paths(shapes) {
  const outlines = new Map();
  for (const [kind, outline] of shapes) outlines.set(kind, (outlines.get(kind) ?? "") + outline);
  return [...outlines].map(([kind, d]) => svg("path", { class: kind, d }));
}

/** Explains the kinds that occur among the shapes. @param {[string, string][]} shapes */
function legend(shapes) {
  const kinds = new Set(shapes.map(([kind]) => kind));
  const swatch = (kind) => svg("svg", { width: 10, height: 10, "aria-hidden": "true" }, svg("rect", { class: kind, width: 10, height: 10 }));
  const shown = Object.entries(MEANINGS).filter(([kind]) => kinds.has(kind));
  return html("p", "legend", shown.map(([kind, meaning]) => html("span", "", swatch(kind), meaning)));
}

/** The point at a radius and a fraction of a turn, clockwise from the top. */
function polar(radius, turn) {
  return `${(radius * Math.sin(2 * Math.PI * turn)).toFixed(2)},${(-radius * Math.cos(2 * Math.PI * turn)).toFixed(2)}`;
}

function sector(inner, outer, from, to) {
  const arc = (radius, sweep, turn) => `A${radius},${radius} 0 0 ${sweep} ${polar(radius, turn)}`;
  return `M${polar(outer, from)}${arc(outer, 1, to)}L${polar(inner, to)}${arc(inner, 0, from)}Z`;
}

/** @param {Cluster} cluster */
export function ring({ status, tokens, moves }) {
  const { partitions, nodes } = status;
  const count = partitions.length;
  const gap = count <= 128 ? 0.1 : 0;
  const largest = Math.max(1, ...partitions.map((partition) => partition.bytes));
  const shapes = partitions.flatMap((partition) => {
    const [from, to] = [(partition.id + gap) / count, (partition.id + 1 - gap) / count];
    const kind = !partition.leader ? "leaderless" : lacking(partition, moves).length > 0 ? "short" : "whole";
    const band = [kind, sector(119, 133, from, to)];
    return partition.bytes > 0 ? [band, ["size", sector(Math.round(115 - (42 * partition.bytes) / largest), 116, from, to)]] : [band];
  });
  const ticks = tokens.map(([position, node]) => {
    const isDown = nodes[node].state === "down";
    return [isDown ? "tokens down" : "tokens", `M${polar(138, position / 65536)}L${polar(isDown ? 149 : 144, position / 65536)}`];
  });
  const picture = svg(
    "svg",
    { class: "ring", viewBox: "-150 -150 300 300", role: "img", "aria-label": status.summary },
    paths([...shapes, ...ticks]),
    svg("text", { class: "count", y: -6 }, grouped(count)),
    svg("text", { y: 10 }, "partitions"),
    largest > 1 && svg("text", { y: 27 }, `largest ${bytes(largest)}`),
  );
  const note = tokens.length > 0 ? "Partitions, and around them the nodes' points on the hash ring." : "Each key belongs to one partition.";
  return [heading("Ring", note), picture, legend(shapes)];
}

/** What a node is to a partition, or `null` if it has no part in it. */
function role(node, partition, move) {
  if (partition.leader === node.id) return "leader";
  if (move?.joining.includes(node.id) && node.state !== "down") return "joining";
  if (move?.planned.includes(node.id)) return "planned";
  if (!partition.replicas.includes(node.id) && !move?.leaving.includes(node.id)) return null;
  if (node.state === "down") return "unreachable";
  return partition.leader && partition.lagging.includes(node.id) ? "behind" : "follower";
}

/** @param {Cluster} cluster */
export function placement({ status, moves }) {
  const { partitions, nodes } = status;
  const [columns, isDense] = [Math.min(partitions.length, LINE_PARTITIONS), nodes.length >= DENSE_NODES];
  const lines = partitions.length / columns;
  const gap = columns <= 128 ? 0.1 : 0;
  const moveOf = new Map(moves.map((move) => [move.partition, move]));
  const shapesOf = (node) =>
    partitions.flatMap((partition) => {
      const kind = role(node, partition, moveOf.get(partition.id));
      const [x, y] = [(partition.id % columns) + gap, Math.floor(partition.id / columns)];
      return kind ? [[kind, `M${x},${y}h${1 - 2 * gap}v${lines > 1 ? 0.85 : 1}h${2 * gap - 1}Z`]] : [];
    });
  const shapes = nodes.map(shapesOf);
  const height = isDense ? Math.max(12, 4 * lines) : Math.min(64, Math.round(220 / nodes.length));
  const row = (node, at) => {
    const label = `${node.id} leads ${node.leaders} and holds ${node.replicas} partitions`;
    const box = { viewBox: `0 0 ${columns} ${lines}`, preserveAspectRatio: "none", height, role: "img", "aria-label": label };
    const about = node.state === "up" ? node.zone && `zone ${node.zone}` : node.state;
    return [
      html("div", node.state === "down" ? "name danger" : "name", node.id, about && html("span", "note", about)),
      svg("svg", box, svg("title", {}, label), paths(shapes[at])),
    ];
  };
  const note = lines > 1 ? `For each node, all partitions in ${lines} lines.` : "A row for each node, a column for each partition.";
  const axis = lines === 1 && [html("div", ""), html("div", "axis", html("span", "", "0"), html("span", "", String(columns - 1)))];
  return [heading("Placement", note), html("div", isDense ? "placement dense" : "placement", nodes.map(row), axis), legend(shapes.flat())];
}
