// Draws the ring and the placement. Each node has one colour in both.
//
// Shapes of one kind and node share a path, so that 1,024 partitions make only a few elements.

import { bytes, counted, grouped, heading, html, sum, svg } from "./dom.js";

/** @typedef {import("./page.js").Cluster} Cluster */
/** @typedef {[string, string]} Shape Its classes, of which the first is its kind, and its outline. */

/** Most partitions in one line of the placement. */
const LINE_PARTITIONS = 256;
/** Number of nodes from which the placement's rows are thin. */
const DENSE_NODES = 9;
/** Number of the classes `node0`, `node1`, ... in page.css. Further nodes repeat the colours. */
const COLOURS = 12;
/** Most partitions that leave room for gaps and outlines. */
const COARSE_PARTITIONS = 128;
/** The inner and outer radius of each band of the ring. */
const BANDS = { size: [54, 80], followers: [83, 105], leader: [105, 131], arrivals: [132, 144], tokens: [145, 150] };

const MEANINGS = {
  leader: "leader",
  follower: "follower",
  leaderless: "no leader",
  behind: "behind",
  unreachable: "on a node that is down",
  joining: "being copied",
  planned: "to be copied",
  leaving: "to be given up",
  size: "bytes",
  token: "a node's point on the hash ring",
};

const SWATCHES = { token: "M5,1v8", size: "M0,0h3v6h-3ZM4,0h3v10h-3ZM8,0h3v4h-3Z" };

/** Whether a kind is that of a replica which its node does not have yet. It is drawn as an arrowhead. */
function isArriving(kind) {
  return kind === "joining" || kind === "planned";
}

/** The class with the colour of a node. @param {number} at the node's index */
function colour(at) {
  return `node${at % COLOURS}`;
}

/** One path for all shapes with the same classes. @param {Shape[]} shapes */
function paths(shapes) {
  const outlines = new Map();
  for (const [classes, outline] of shapes) outlines.set(classes, (outlines.get(classes) ?? "") + outline);
  return [...outlines].map(([classes, d]) => svg("path", { class: classes, d }));
}

function swatch(classes) {
  const d = SWATCHES[classes] ?? (isArriving(classes) ? "M0,0h10l-5,10Z" : "M0,0h10v10h-10Z");
  return svg("svg", { width: 10, height: 10, "aria-hidden": "true" }, svg("path", { class: classes, d }));
}

/** Explains the kinds that occur among the shapes. @param {Shape[]} shapes */
function legend(shapes) {
  const kinds = new Set(shapes.map(([classes]) => classes.split(" ")[0]));
  const shown = Object.entries(MEANINGS).filter(([kind]) => kinds.has(kind));
  return html("p", "legend", shown.map(([kind, meaning]) => html("span", "", swatch(kind), meaning)));
}

/** The point at a radius and a fraction of a turn, clockwise from the top. */
function polar(radius, turn) {
  return `${(radius * Math.sin(2 * Math.PI * turn)).toFixed(2)},${(-radius * Math.cos(2 * Math.PI * turn)).toFixed(2)}`;
}

function sector(inner, outer, from, to) {
  const arc = (radius, sweep, turn) => `A${radius},${radius} 0 ${to - from > 0.5 ? 1 : 0} ${sweep} ${polar(radius, turn)}`;
  return `M${polar(outer, from)}${arc(outer, 1, to)}L${polar(inner, to)}${arc(inner, 0, from)}Z`;
}

function arrowhead(inner, outer, from, to) {
  const middle = (from + to) / 2;
  const half = Math.min(middle - from, 0.01);
  return `M${polar(outer, middle - half)}L${polar(outer, middle + half)}L${polar(inner, middle)}Z`;
}

/** What a node is to a partition, or `null` if it has no part in it. */
function role(node, partition, move) {
  if (partition.leader === node.id) return move?.leaving.includes(node.id) ? "leaving" : "leader";
  if (move?.joining.includes(node.id) && node.state !== "down") return "joining";
  if (move?.planned.includes(node.id)) return "planned";
  if (!partition.replicas.includes(node.id) && !move?.leaving.includes(node.id)) return null;
  if (node.state === "down") return "unreachable";
  if (move?.leaving.includes(node.id)) return "leaving";
  return partition.leader && partition.lagging.includes(node.id) ? "behind" : "follower";
}

/** A button for each node, with its colour and the replicas that it will still get and give up. @param {Cluster} cluster */
function nodeButtons({ status, moves }, chosen) {
  const button = ({ id, state }, at) => {
    const count = (list) => sum(moves.map((move) => Number(move[list].includes(id))));
    const gained = count("joining") + count("planned");
    const change = [gained > 0 && `+${gained}`, count("leaving") > 0 && `−${count("leaving")}`].filter(Boolean).join(" ");
    const mark = swatch(state === "down" ? "unreachable" : `leader ${colour(at)}`);
    const element = html("button", "", mark, id, change && html("span", "muted", change));
    return Object.assign(element, { id: `node-${id}`, value: id, ariaPressed: String(id === chosen) });
  };
  return html("p", "choice", status.nodes.map(button));
}

/** @param {Cluster} cluster @param {string | null} chosen the node that is shown alone */
export function ring(cluster, chosen) {
  const { partitions, nodes, summary } = cluster.status;
  const count = partitions.length;
  const gap = count <= COARSE_PARTITIONS ? count ** 0.5 / 100 : 0;
  const largest = Math.max(1, ...partitions.map((partition) => partition.bytes));
  const moveOf = new Map(cluster.moves.map((move) => [move.partition, move]));
  const alone = nodes.find((node) => node.id === chosen);
  const classesOf = (kind, at) => `${kind} ${alone && alone !== nodes[at] ? "other" : colour(at)}`;
  const spoke = (partition) => {
    const span = [(partition.id + gap) / count, (partition.id + 1 - gap) / count];
    const classes = { leader: partition.leader ? [] : ["leaderless"], followers: [], arrivals: [] };
    for (const [at, node] of nodes.entries()) {
      const kind = role(node, partition, moveOf.get(partition.id));
      const band = node.id === partition.leader ? "leader" : isArriving(kind) ? "arrivals" : "followers";
      if (kind) classes[band].push(classesOf(kind, at));
    }
    // The replicas in one band share its width.
    const shapes = Object.entries(classes).flatMap(([band, replicas]) => {
      const [inner, outer] = BANDS[band];
      const width = (outer - inner) / replicas.length;
      const outline = band === "arrivals" ? arrowhead : sector;
      return replicas.map((replica, rank) => [replica, outline(inner + rank * width, inner + (rank + 1) * width - 1.5, ...span)]);
    });
    const [inner, outer] = BANDS.size;
    if (partition.bytes > 0) shapes.push(["size", sector(Math.floor(outer - ((outer - inner) * partition.bytes) / largest), outer, ...span)]);
    return shapes;
  };
  const tick = ([position, at]) => [classesOf("token", at), `M${BANDS.tokens.map((radius) => polar(radius, position / 65536)).join("L")}`];
  const shapes = [...partitions.flatMap(spoke), ...cluster.tokens.map(tick)];
  const [figure, ...lines] = alone
    ? [alone.replicas ?? 0, `of ${grouped(count)} held`, `${grouped(alone.leaders ?? 0)} led`]
    : [count, count === 1 ? "partition" : "partitions", moveOf.size > 0 ? `${grouped(moveOf.size)} to change` : largest > 1 && `up to ${bytes(largest)}`];
  const picture = svg(
    "svg",
    { class: gap > 0 ? "ring" : "ring fine", viewBox: "-150 -150 300 300", role: "img", "aria-label": summary },
    paths(shapes),
    svg("text", { class: "count", y: -4 }, grouped(figure)),
    lines.map((line, at) => svg("text", { y: 11 + 13 * at }, line)),
  );
  const note = "A spoke for each partition, with its leader outside. Choose a node to see it alone.";
  return [heading("Ring", note), nodeButtons(cluster, chosen), picture, legend(shapes)];
}

/** @param {Cluster} cluster */
export function placement({ status, moves }) {
  const { partitions, nodes } = status;
  const [columns, isDense] = [Math.min(partitions.length, LINE_PARTITIONS), nodes.length >= DENSE_NODES];
  const lines = partitions.length / columns;
  const gap = columns <= COARSE_PARTITIONS ? 0.1 : 0;
  const width = 1 - 2 * gap;
  const depth = lines > 1 ? 0.85 : 1;
  const moveOf = new Map(moves.map((move) => [move.partition, move]));
  const shapesOf = (node, at) =>
    partitions.flatMap((partition) => {
      const kind = role(node, partition, moveOf.get(partition.id));
      const [x, y] = [(partition.id % columns) + gap, Math.floor(partition.id / columns)];
      const sides = isArriving(kind) ? `l${-width / 2},${depth}` : `v${depth}h${-width}`;
      return kind ? [[`${kind} ${colour(at)}`, `M${x},${y}h${width}${sides}Z`]] : [];
    });
  const shapes = nodes.map(shapesOf);
  const height = isDense ? Math.max(12, 4 * lines, Math.round(340 / nodes.length)) : Math.min(100, Math.round(320 / nodes.length));
  const row = (node, at) => {
    const label = `${node.id} leads ${node.leaders} and holds ${counted(node.replicas, "partition")}`;
    const box = { viewBox: `0 0 ${columns} ${lines}`, preserveAspectRatio: "none", height, role: "img", "aria-label": label };
    const about = node.state === "up" ? node.zone && `zone ${node.zone}` : node.state;
    return [
      html("div", node.state === "down" ? "name danger" : "name", node.id, about && html("span", "note", about)),
      svg("svg", { ...box, class: gap > 0 ? "" : "fine" }, svg("title", {}, label), paths(shapes[at])),
    ];
  };
  const note = lines > 1 ? `For each node, all partitions in ${lines} lines.` : "A row for each node, a column for each partition.";
  const axis = lines === 1 && [html("div", ""), html("div", "axis", html("span", "", "0"), html("span", "", String(columns - 1)))];
  return [heading("Placement", note), html("div", isDense ? "placement dense" : "placement", nodes.map(row), axis), legend(shapes.flat())];
}
