// The example for ioredis in docs/use/locks.md, through a proxy: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const { readFileSync } = require("node:fs");
const Redis = require("ioredis");
const { range, run, writesWhileKilling } = require("./steps.js");

const [, port, , victim] = process.argv.slice(2);
const source = readFileSync(require.resolve("./locks.md"), "utf8").split("```js\n")[1].split("```")[0];
assert.equal(source.split("6379").length, 2);
const update = new Function("require", `${source.replace("6379", port)}return update;`)(require);
const client = new Redis(Number(port), "127.0.0.1");
const increment = (value) => Number(value) + 1;

const steps = {
  async exclusion() {
    const worker = async () => {
      for (let i = 0; i < 25; i++) await update("fenced-js:count", increment);
    };
    await Promise.all(range(4).map(worker));
    assert.equal(await client.get("fenced-js:count"), "100");
  },
  /** A holder whose lock has passed to another writes nothing. */
  async lostLock() {
    const overtaken = async () => {
      await client.del("lock:fenced-js:value");
      await update("fenced-js:value", () => "new");
      return "old";
    };
    await assert.rejects(update("fenced-js:value", overtaken), /EXECABORT.*FENCED/);
    assert.equal(await client.get("fenced-js:value"), "new");
  },
  async failover() {
    const errors = await writesWhileKilling(victim, (i) => update(`fenced-js:${i % 30}`, increment));
    const counts = await client.mget(range(30).map((n) => `fenced-js:${n}`));
    const sum = counts.reduce((all, count) => all + Number(count), 0);
    assert(sum >= 900 && sum <= 900 + errors, `${sum} increments`);
  },
};

run(steps).finally(() => client.disconnect());
