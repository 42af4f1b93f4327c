// rate-limiter-flexible over ioredis, in databases 0 and 1 of a proxy: MODE PORT PROTOCOL PID-TO-KILL.
// RateLimiterRedis needs Lua for points that expire; RateLimiterRedisNonAtomic does not.
"use strict";
const assert = require("node:assert");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRedisNonAtomic } = require("rate-limiter-flexible");
const { run, writesWhileKilling } = require("./steps.js");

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
    for (const storeClient of clients) {
      const limiter = new RateLimiterRedisNonAtomic({ storeClient, keyPrefix: "window", points: 2, duration: 600 });
      for (const left of [1, 0]) assert.equal((await limiter.consume("ada")).remainingPoints, left);
      await assert.rejects(limiter.consume("ada"), ({ msBeforeNext }) => 0 < msBeforeNext && msBeforeNext <= 600000);
    }
  },
  async failover() {
    const limiters = clients.flatMap((storeClient) => [
      new RateLimiterRedis({ storeClient, keyPrefix: "quota", points: 1000, duration: 0 }),
      new RateLimiterRedisNonAtomic({ storeClient, keyPrefix: "window", points: 1000, duration: 600 }),
    ]);
    const errors = await writesWhileKilling(victim, (i) => limiters[i % 4].consume(`user${i % 15}`));
    for (let i = 0; i < 60; i++) {
      const { consumedPoints } = await limiters[i % 4].get(`user${i % 15}`);
      assert(15 <= consumedPoints && consumedPoints <= 15 + errors, `15 acknowledged, ${consumedPoints} there`);
    }
  },
};

run(steps).then(() => clients.forEach((client) => client.disconnect()));
