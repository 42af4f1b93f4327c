// bee-queue through a proxy, with its default prefix: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const Queue = require("bee-queue");
const { range, run, until, writesWhileKilling } = require("./steps.js");

const [, port, , victim] = process.argv.slice(2);
const errors = [];

/** A queue, its worker, and the results that its events report. */
class App {
  results = [];
  runs = 0;

  constructor(name, settings = {}) {
    this.queue = new Queue(name, { redis: { host: "127.0.0.1", port: Number(port) }, ...settings });
    this.queue.on("error", (error) => errors.push(error.message));
    this.queue.on("job succeeded", (_id, result) => this.results.push(result));
  }

  /** Starts the worker, whose first `failures` runs fail. */
  async work(failures = 0) {
    await this.queue.ready();
    this.queue.process(async (job) => (this.runs++ < failures ? Promise.reject(new Error("not yet")) : 2 * job.data.n));
    return this;
  }

  async expect(results) {
    await until(`${results.length} results`, () => this.results.length >= results.length || errors.length > 0);
    assert.deepEqual([errors[0], this.results], [undefined, results]);
  }
}

const steps = {
  /** `saveAll` sends its scripts in one pipeline. */
  async batches() {
    const app = await new App("batches").work();
    const failures = await app.queue.saveAll(range(50).map((n) => app.queue.createJob({ n })));
    assert.deepEqual([...failures.values()], []);
    await app.expect(range(50).map((n) => 2 * n));
  },
  async retries() {
    const app = await new App("retries").work(2);
    await app.queue.createJob({ n: 1 }).retries(2).save();
    await app.expect([2]);
    assert.equal(app.runs, 3);
  },
  async delays() {
    const app = await new App("delays", { activateDelayedJobs: true }).work();
    const delay = (n, ms) => app.queue.createJob({ n }).delayUntil(Date.now() + ms);
    await delay(1, 600000).save();
    await delay(2, 100).save();
    await app.expect([4]);
    assert.equal((await app.queue.checkHealth()).delayed, 1);
  },
  /** A job that a dead worker has left in the list of active jobs returns to the queue. */
  async stalls() {
    const app = new App("stalls", { stallInterval: 100 });
    await app.queue.createJob({ n: 1 }).save();
    app.queue.client.rpoplpush(app.queue.toKey("waiting"), app.queue.toKey("active"));
    await until("a stalled job", () => app.queue.checkStalledJobs());
    await app.work();
    await app.expect([2]);
  },
  /** Each job runs once. Events may be lost with the node, so the queues' own counts are checked. */
  async failover() {
    const apps = await Promise.all(range(12).map((n) => new App(`jobs-${n}`).work()));
    const failures = await writesWhileKilling(victim, (n) => apps[n % 12].queue.createJob({ n }).save());
    for (const app of apps) {
      await until("all jobs", async () => (await app.queue.checkHealth()).succeeded >= 75 || errors.length > 0);
      const { waiting, active, succeeded } = await app.queue.checkHealth();
      assert.deepEqual([errors[0], failures, app.runs, waiting, active, succeeded], [undefined, 0, 75, 0, 0, 75]);
    }
  },
};

run(steps).then(() => process.exit());
