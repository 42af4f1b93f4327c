// rate-limiter-flexible over ioredis, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL.
// RateLimiterRedis sends a script for points that expire, and a transaction for others.
"use strict";
const assert = require("node:assert");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRedisNonAtomic } = require("rate-limiter-flexible");
const { run, until, writesWhileKilling } = require("./steps.js");

const [, port, , victim] = process.argv.slice(2);
const clients = [0, 1].map((db) => new Redis({ host: "127.0.0.1", port: Number(port), db }));

const steps = {
  async quota() {
    for (const storeClient of clients) {
      const limiter = new RateLimiterRedis({ storeClient, keyPrefix: "quota", points: 5, duration: 0 });
      const tries = await Promise.allSettled([...Array(20)].map(() => limiter.consume("ada")));
      assert.equal(tries.filter(({ status }) => status === "fulfilled").length, 5);
      assert.equal((await limiter.reward("ada", 17)).remainingPoints, 2);
      await limiter.block("bob", 600);
      assert((await limiter.get("bob")).msBeforeNext > 0);
      assert.deepEqual([await limiter.delete("bob"), await limiter.get("bob")], [true, null]);
    }
  },
  async window() {
    const kinds = [RateLimiterRedis, RateLimiterRedisNonAtomic];
    for (const [storeClient, Limiter] of clients.flatMap((client) => kinds.map((kind) => [client, kind]))) {
      const limiter = new Limiter({ storeClient, keyPrefix: Limiter.name, points: 2, duration: 600 });
      for (const left of [1, 0]) assert.equal((await limiter.consume("ada")).remainingPoints, left);
      await assert.rejects(limiter.consume("ada"), ({ msBeforeNext }) => 0 < msBeforeNext && msBeforeNext <= 600000);
    }
  },
  async expiry() {
    const limiter = new RateLimiterRedis({ storeClient: clients[0], keyPrefix: "expiry", points: 1, duration: 1 });
    await limiter.consume("ada");
    await until("the window's end", async () => (await limiter.get("ada")) === null);
    assert((await limiter.consume("ada")).isFirstInDuration);
  },
  async failover() {
    const limiters = clients.flatMap((storeClient) => [
      new RateLimiterRedis({ storeClient, keyPrefix: "quota", points: 1000, duration: 0 }),
      new RateLimiterRedis({ storeClient, keyPrefix: "script", points: 1000, duration: 600 }),
      new RateLimiterRedisNonAtomic({ storeClient, keyPrefix: "window", points: 1000, duration: 600 }),
    ]);
    const errors = await writesWhileKilling(victim, (i) => limiters[i % 6].consume(`user${i % 25}`));
    for (let i = 0; i < 150; i++) {
      const { consumedPoints } = await limiters[i % 6].get(`user${i % 25}`);
      assert(6 <= consumedPoints && consumedPoints <= 6 + errors, `6 acknowledged, ${consumedPoints} there`);
    }
  },
};

run(steps).then(() => clients.forEach((client) => client.disconnect()));
