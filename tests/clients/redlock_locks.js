// redlock over ioredis, with a proxy as its only server: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const Redis = require("ioredis");
const Redlock = require("redlock");
const { range, run, until, writesWhileKilling } = require("./steps.js");

const LONG_MS = 600000;
const REFUSED = { name: "LockError" };
const [, port, , victim] = process.argv.slice(2);
const client = new Redis({ host: "127.0.0.1", port: Number(port) });
const redlock = new Redlock([client], { retryCount: 0 });
// To its caller an error of the server looks like a lock that is taken.
const errors = [];
redlock.on("clientError", (error) => errors.push(error.message));

const steps = {
  async race() {
    const tries = await Promise.allSettled(range(20).map(() => redlock.lock("redlock:race", LONG_MS)));
    assert.deepEqual([tries.filter(({ status }) => status === "fulfilled").length, errors[0]], [1, undefined]);
  },
  /** One lock on several resources, in different partitions. */
  async resources() {
    const keys = ["redlock:a", "redlock:b"];
    const lock = await redlock.lock(keys, LONG_MS);
    await assert.rejects(redlock.lock(keys[1], LONG_MS), REFUSED);
    await lock.extend(2 * LONG_MS);
    assert((await client.pttl(keys[1])) > LONG_MS);
    await lock.unlock();
    assert.equal(await client.exists(keys), 0);
  },
  /** Who has lost a lock cannot release that of its successor. */
  async expiry() {
    const first = await redlock.lock("redlock:short", LONG_MS);
    await client.pexpire("redlock:short", 20);
    await until("the expiry", () => redlock.lock("redlock:short", LONG_MS).catch(() => false));
    await assert.rejects(first.unlock(), REFUSED);
    assert.equal(await client.exists("redlock:short"), 1);
  },
  /** All locks are held when the node dies. A script that ran twice would be refused. */
  async failover() {
    const take = (i) => redlock.lock(`redlock:${i % 30}`, LONG_MS);
    const locks = await Promise.all(range(30).map(take));
    const failures = await writesWhileKilling(victim, async (i) => {
      await assert.rejects(take(i), REFUSED);
      await locks[i % 30].unlock();
      locks[i % 30] = await take(i);
    });
    assert.deepEqual([failures, errors[0]], [0, undefined]);
  },
};

run(steps).then(() => client.disconnect());
