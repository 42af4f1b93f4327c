// Says how the cluster is, and puts each problem beside the command that mends it.
//
// `ringfort status` lists causes and consequences alike. Here the cause comes first, and takes its consequences with it.

import { age, bar, bytes, clock, counted, grouped, html, listed, sentence } from "./dom.js";

/** @typedef {import("./page.js").Cluster} Cluster */
/** @typedef {[string, string?]} Step What to do, and the command that does it. */
/** @typedef {{tone: "warning" | "danger", title: string, details?: string[], steps: Step[]}} Problem */

const UNDER_REPLICATED = /^\d+ of \d+ replicas: /;
const OUT_OF_MEMORY = /^the memory of /;
/** The last trouble has a colour for so long, ms. */
const RECENT_MS = 600_000;
/** The share of `maxmemory` from which a cluster that does not evict gets a colour. */
const NEARLY_FULL = 0.8;

/** Whether the keys of every partition are counted. That needs a leader, and a replica that answers. */
export function isCounted(status) {
  return status.health !== "down" && !status.problems.some((text) => text.includes(" are not counted"));
}

/** Whether the partitions without a leader need nothing but time. @param {Cluster} cluster */
function isElecting({ status, without_majority }) {
  return without_majority === 0 && status.waiting.length === 0;
}

/** The separate proxies that do not answer. @param {import("./tables.js").Top} top */
function lostProxies({ silent }) {
  return silent.filter(({ kind, heard_s }) => kind === "proxy" && heard_s);
}

/** The nodes that should have a partition's data and lack it. One that is still copying it does not count. */
function lacking(partition, moves) {
  const joining = moves.find((move) => move.partition === partition.id)?.joining ?? [];
  return partition.lagging.filter((node) => !joining.includes(node));
}

/** Splits `HOST:PORT`. @param {string} address */
function hostAndPort(address) {
  const at = address.lastIndexOf(":");
  return [address.slice(0, at).replace(/^\[|\]$/g, ""), address.slice(at + 1)];
}

/** The commands of the tools, as they must be typed for this cluster. @param {Cluster} cluster */
function tools({ server, status }) {
  const [host, port] = hostAndPort((status.nodes.find((node) => node.state === "up") ?? status.nodes[0]).client);
  return {
    ringfort: (words) => `${server.program} ${words} --config ${server.config}`,
    redis: (words) => `redis-cli ${server.needs_tls ? "--tls --cacert FILE " : ""}-h ${host} -p ${port} ${words}`,
  };
}

/** @param {Cluster} cluster @returns {Step[]} */
function revival({ server }, node) {
  const { launcher, program, config, log_dir } = server;
  const [host] = hostAndPort(node.client);
  if (launcher === "up") {
    const advice = `“ringfort up” starts a dead node again by itself. If ${node.id} stays down, read why`;
    return [log_dir ? [`${advice} in its log:`, `tail ${log_dir}/${node.id}.log`] : [`${advice} in the standard error of “ringfort up”.`]];
  }
  if (launcher === "kubernetes") return [["Kubernetes starts it again. If it stays down, find its pod:", "kubectl get pods -o wide"]];
  const start =
    launcher === "systemd"
      ? [`Start it again on ${host}:`, `sudo systemctl restart ringfort-node@${node.id}`]
      : [`Start it again on ${host}. If it had a --data-dir, add the same to this command:`, `${program} node --id ${node.id} --config ${config}`];
  const replace = `Only if its machine is gone for good: put a new node in place of ${node.id} in the config file, start that, and run:`;
  return [start, [replace, `${program} apply ${config}`]];
}

/** The steps for a problem in the words of `ringfort status`. @param {Cluster} cluster @param {string} text @returns {Step[]} */
function remedy(cluster, text) {
  const { ringfort, redis } = tools(cluster);
  const watch = ringfort("status --watch");
  const awaitLeader = isElecting(cluster) ? "Wait for the election. To watch it:" : "Bring back the nodes that are down, and watch:";
  const remedies = [
    [/^no leader: |^no majority |^the meta group has no leader/, awaitLeader, watch],
    [/^zone /, "Spread the nodes over three zones in the config file. To see what that would move:", `${cluster.server.program} plan ${cluster.server.config}`],
    [/^\S+ reaches no leader/, "Mend the network, and watch the node catch up:", watch],
    [OUT_OF_MEMORY, "Delete keys, or raise the limit if the machines have the memory:", redis("config set maxmemory BYTES")],
    [/^the disk of .* is full/, "Free disk space on that machine. To see what is full:", "df -h"],
    [/^the disk of (\S+) is slow/, "Until the disk is mended, keep the node from leading:", ringfort(`drain ${text.split(" ")[3]}`)],
    [/^the disk of \S+ has not synced/, "Check the disk of that machine:", "iostat -x 1"],
    [/^\S+ is slow: /, "Check the load, the disk and the network of that machine. The node leads again once it is calm:", watch],
    [/^script .*SCRIPT KILL/, "End the script through a proxy, or on its leader:", "redis-cli script kill"],
    [/^script /, "To end such scripts sooner, lower their budget. It is now:", redis("config get script-units")],
    [/^stuck slot /, "Bring back the nodes of the home partition, and the slot frees itself:", watch],
    [/^on \S+, /, "Check the name on that machine:", "getent hosts NAME"],
    [UNDER_REPLICATED, "The replicas catch up by themselves. To watch them:", watch],
  ];
  const [, ...step] = remedies.find(([pattern]) => pattern.test(text)) ?? [null, "To follow it:", watch];
  // `up` starts dead nodes again, with their data.
  const mayBeLost = text.startsWith("no leader: ") && !isElecting(cluster) && cluster.server.launcher !== "up";
  return mayBeLost ? [step, ["Only if their data is lost for good, see what can be recovered:", ringfort("recover")]] : [step];
}

/** Lists the problems, the most urgent first. @param {Cluster} cluster @param {import("./tables.js").Top} top @returns {Problem[]} */
export function problemsOf(cluster, top) {
  const { status, moves } = cluster;
  const { ringfort, redis } = tools(cluster);
  const problems = [];
  let left = status.problems;
  const take = (isTaken) => {
    const taken = left.filter(isTaken);
    left = left.filter((text) => !isTaken(text));
    return taken;
  };
  const down = status.nodes.filter((node) => node.state === "down");
  for (const node of down) {
    take((text) => text.startsWith(`${node.id} does not answer`));
    const details = [`At its peer address ${node.peer}: ${node.problem}`, ...take((text) => text.startsWith(`the replicas of ${node.id} `))];
    problems.push({ tone: "danger", title: `${node.id} does not answer`, details: details.map(sentence), steps: revival(cluster, node) });
  }
  for (const { name, heard_s } of lostProxies(top)) {
    const details = [`It last did at ${clock(heard_s)}. Its clients are missing below.`];
    const steps = [["Start it again, or send its clients to another proxy. The nodes forget a dead proxy after 10 minutes."]];
    problems.push({ tone: "danger", title: `Proxy ${name} does not answer`, details, steps });
  }
  // Missing replicas are no problem of their own if they are on dead nodes, or are being copied as planned.
  const isExplained = (partition) => lacking(partition, moves).every((id) => down.some((node) => node.id === id));
  if (status.partitions.every((partition) => !partition.leader || isExplained(partition))) take((text) => UNDER_REPLICATED.test(text));
  for (const text of left) {
    const tone = /^no leader: |^no majority |^stuck slot /.test(text) ? "danger" : "warning";
    problems.push({ tone, title: sentence(text), steps: remedy(cluster, text) });
  }
  if (status.open_addresses) {
    const details = [`Anybody who reaches ${listed(status.open_addresses)} can read and delete all data.`];
    problems.push({ tone: "warning", title: "There is no password", details, steps: [["Set one:", redis("acl setuser default '>PASSWORD'")]] });
  }
  for (const { id } of status.nodes.filter((node) => node.drained && node.state === "up")) {
    const steps = [["When its maintenance is over:", ringfort(`undrain ${id}`)]];
    problems.push({ tone: "warning", title: `Node ${id} is drained`, details: ["It leads only what no other node can."], steps });
  }
  return problems;
}

/** The headline, its tone, and what it means for clients. @param {Cluster} cluster @param {import("./tables.js").Top} top @param {Problem[]} problems */
export function verdictOf(cluster, top, problems) {
  const { status, moves, without_majority } = cluster;
  const { partitions } = status;
  const down = status.nodes.filter((node) => node.state === "down").map((node) => node.id);
  const dead = down.length === 1 ? `Node ${down[0]} is down` : `Nodes ${listed(down)} are down`;
  const leaderless = partitions.filter((partition) => !partition.leader).length;
  const all = partitions.length === 1 ? "the one partition" : `all ${counted(partitions.length, "partition")}`;
  const some = (count) => (count === partitions.length ? all : `${count} of ${counted(partitions.length, "partition")}`);
  if (leaderless > 0) {
    const keys = leaderless === partitions.length ? "No key can" : "Some keys cannot";
    const meaning = `${down.length > 0 ? `${dead}, and there` : "There"} is no leader for ${some(leaderless)}.`;
    return { tone: "danger", title: `${keys} be read or written`, meaning: meaning + (isElecting(cluster) ? " An election is under way." : "") };
  }
  // For some seconds, the nodes still name a leader that has died, or has lost its majority.
  const inDoubt = Math.max(without_majority, partitions.filter((partition) => down.includes(partition.leader)).length);
  if (inDoubt > 0) return { tone: "danger", title: dead, meaning: `It is unknown whether the keys of ${some(inDoubt)} can be read or written.` };
  if (problems.length === 0) {
    const meaning = moves.length > 0 ? "Every key can be read and written while replicas move." : sentence(status.summary);
    return { tone: "", title: "Healthy", meaning };
  }
  const short = partitions.filter((partition) => lacking(partition, moves).length > 0);
  const atRisk = short.filter((partition) => 2 * (partition.in_sync - 1) <= partition.replicas.length).length;
  let meaning = "Every key can still be read and written.";
  if (atRisk > 0) meaning += ` But one more failure can stop ${some(atRisk)}.`;
  else if (short.length > 0) meaning += ` A replica is missing for ${some(short.length)}.`;
  if (problems.some((problem) => /disk of .* full|^Stuck|^Script|^The import/.test(problem.title))) meaning = sentence(status.summary);
  const isFull = status.problems.some((text) => OUT_OF_MEMORY.test(text));
  if (isFull) meaning = "Writes are refused with OOM, or soon will be. Keys can still be read and deleted.";
  const proxies = lostProxies(top).map(({ name }) => name);
  const title =
    (down.length > 0 && dead) ||
    (isFull && "Memory is full") ||
    (proxies.length > 0 && (proxies.length === 1 ? `Proxy ${proxies[0]} is down` : `${proxies.length} proxies are down`)) ||
    `${counted(problems.length, "thing")} ${problems.length === 1 ? "needs" : "need"} attention`;
  return { tone: problems.some((problem) => problem.tone === "danger") ? "danger" : "warning", title, meaning };
}

/** The size, the fullness and the load. @param {Cluster} cluster @param {import("./tables.js").Top} top @param {number} commands per second */
export function figures({ status, evicts }, { silent }, commands) {
  const up = status.nodes.filter((node) => node.state === "up").length;
  const share = status.bytes / status.maxmemory_bytes;
  const memory =
    status.maxmemory_bytes === 0
      ? `${bytes(status.bytes)}, no limit`
      : [bar(share, share >= NEARLY_FULL && !evicts ? "warning" : ""), `${bytes(status.bytes)} of ${bytes(status.maxmemory_bytes)} (${Math.floor(100 * share)} %)`];
  const size = isCounted(status) ? [counted(status.keys, "key"), memory] : ["keys and memory unknown"];
  const load = `${grouped(commands)} commands/s${silent.length > 0 ? " on the processes that answer" : ""}`;
  return [`${up} of ${counted(status.nodes.length, "node")} up`, ...size, load].map((figure) => html("span", "", figure));
}

/** The newest warning or flush. A failover may begin and end between two reports, and leave only this. @param {Cluster} cluster */
export function lastTrouble({ status: { last_trouble, at_ms, nodes } }) {
  if (!last_trouble) return html("span", "muted", nodes.every((node) => node.state === "up") ? "No trouble on record." : "Last trouble: not known yet.");
  const { time_ms, source, text } = last_trouble;
  return html("span", at_ms - time_ms < RECENT_MS ? "warning" : "muted", `Last trouble, ${age(at_ms - time_ms)} ago: ${text} (reported by ${source}).`);
}

/** @param {Problem} problem */
export function problem({ tone, title, details = [], steps }) {
  const step = ([text, command], index) => [html("p", index > 0 ? "note" : "", text), command && html("code", "command", command)];
  return html(
    "div",
    `problem ${tone}`,
    html("div", "", html("h3", "", title), details.map((text) => html("p", "note", text))),
    html("div", "", steps.map(step)),
  );
}
