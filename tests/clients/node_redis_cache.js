// The client-side cache of node-redis, through a proxy: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const { BasicClientSideCache, createClient } = require("redis");
const { range, run, until, writesWhileKilling } = require("./steps.js");

const [, port, protocol, victim] = process.argv.slice(2);
const options = { socket: { host: "127.0.0.1", port: Number(port) }, RESP: Number(protocol) };
const cache = new BasicClientSideCache();
const [writer, reader] = [createClient(options), createClient({ ...options, clientSideCache: cache })];

async function isCached(key) {
  const before = cache.stats().hitCount;
  await reader.get(key);
  return cache.stats().hitCount > before;
}

async function change(key, value) {
  await writer.set(key, value);
  await until(`value ${value}`, async () => (await reader.get(key)) === value);
}

const steps = {
  async invalidations() {
    assert.equal(await reader.get("js:cached"), null);
    for (const value of ["a", "b"]) {
      await change("js:cached", value);
      await until("a hit", () => isCached("js:cached"));
    }
    await writer.pExpire("js:cached", 100);
    await until("the expiry", async () => (await reader.get("js:cached")) === null);
  },
  /** Every key is in the cache when the node dies, and changes afterwards. */
  async failover() {
    await writesWhileKilling(victim, (i) => change(`js:cached:${i % 30}`, String(i)));
    for (const n of range(30)) await until("a hit", () => isCached(`js:cached:${n}`));
  },
};

Promise.all([writer.connect(), reader.connect()])
  .then(() => run(steps))
  .then(() => [writer, reader].forEach((client) => client.destroy()));
