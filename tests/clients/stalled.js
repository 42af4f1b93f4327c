// With the default settings of ioredis and node-redis, a stall of a majority makes no write count twice, and leaves no
// subscriber deaf.
"use strict";
const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");
const { createClient, createCluster } = require("redis");
const { run, until } = require("./steps");

const [mode, port, , followers] = process.argv.slice(2);
// A new object each time, because a cluster client of node-redis changes it.
const address = () => ({ host: "127.0.0.1", port: Number(port) });
// Long enough for the subscribers to be disconnected, and for their new subscriptions to meet the stall.
const STALL_MS = 14000;
const ignore = () => {};
const signal = (name) => followers.split(",").forEach((pid) => process.kill(Number(pid), name));

/** Subscribes in each way with each library, and returns the set to which each subscription adds its name at a message. */
async function subscribe() {
  const heard = new Set();
  const io = new Redis(address()).on("error", ignore);
  for (const kind of ["message", "pmessage", "smessage"]) io.on(kind, () => heard.add(`ioredis ${kind}`));
  await Promise.all([io.subscribe("stalled"), io.psubscribe("stall*"), io.ssubscribe("stalled")]);
  const node = await createClient({ socket: address() }).on("error", ignore).connect();
  for (const [kind, name] of [["subscribe", "stalled"], ["pSubscribe", "stall*"], ["sSubscribe", "stalled"]]) {
    await node[kind](name, () => heard.add(`node-redis ${kind}`));
  }
  return heard;
}

run({
  async stall() {
    const io = (mode === "cluster" ? new Redis.Cluster([address()]) : new Redis(address())).on("error", ignore);
    const options = { socket: address() };
    const node = (mode === "cluster" ? createCluster({ rootNodes: [options] }) : createClient(options)).on("error", ignore);
    await node.connect();
    const writes = [
      (key) => io.incr(key),
      (key) => io.pipeline().incr(key).get(key).exec(),
      (key) => io.multi().incr(key).exec(),
      (key) => node.incr(key),
      (key) => node.multi().incr(key).exec(),
    ];
    const [heard, keys, end] = [await subscribe(), [], Date.now() + STALL_MS + 4000];
    const writers = writes.map(async (write) => {
      while (Date.now() < end) {
        keys.push(`stalled:${process.pid}:${keys.length}`);
        await write(keys.at(-1)).catch(ignore);
        await sleep(20);
      }
    });
    await sleep(1000);
    signal("SIGSTOP");
    await sleep(STALL_MS);
    signal("SIGCONT");
    await Promise.all(writers);
    await until("a message for each subscription", async () => {
      await Promise.all([io.publish("stalled", "after"), io.spublish("stalled", "after")]).catch(ignore);
      return heard.size === 6;
    });
    for (const key of keys) assert.ok(Number(await io.get(key)) <= 1, `${key} counts twice`);
  },
}).then(() => process.exit());
