// BullMQ through a proxy, with its default prefix, or in mode tag with a hash tag in it: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { range, run, until, writesWhileKilling } = require("./steps.js");

const [mode, port, , victim] = process.argv.slice(2);
const errors = [];
const tasks = {
  double: (job) => 2 * job.data.n,
  flaky: (job) => (job.attemptsMade < 2 ? Promise.reject(new Error("not yet")) : "at last"),
  sum: async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b),
};

/** A queue, its worker, and the results that its events tell. */
class App {
  results = [];
  runs = 0;

  constructor(tag) {
    const connection = { host: "127.0.0.1", port: Number(port), db: mode === "db16" ? 16 : 0 };
    this.options = mode === "tag" ? { connection, prefix: `{bull:${tag}}` } : { connection };
    const name = `jobs-${tag}`;
    this.queue = new Queue(name, this.options);
    this.events = new QueueEvents(name, { ...this.options, lastEventId: "0" });
    this.events.on("completed", ({ returnvalue }) => this.results.push(returnvalue));
    const worker = new Worker(name, (job) => this.work(job), this.options);
    for (const part of [this.queue, this.events, worker]) part.on("error", (error) => errors.push(error.message));
  }

  async work(job) {
    this.runs++;
    return tasks[job.name](job);
  }

  async expect(results) {
    await until(`${results.length} results`, () => this.results.length >= results.length || errors.length > 0);
    assert.deepEqual([errors[0], this.results], [undefined, results]);
  }
}

const steps = {
  async priorities() {
    const app = new App("priorities");
    await app.queue.pause();
    await app.queue.addBulk([3, 1, 2].map((n) => ({ name: "double", data: { n }, opts: { priority: n } })));
    await app.queue.resume();
    await app.expect([2, 4, 6]);
  },
  async retries() {
    const app = new App("retries");
    const doomed = await app.queue.add("flaky", {});
    await assert.rejects(doomed.waitUntilFinished(app.events, 20000), /not yet/);
    await app.queue.add("flaky", {}, { attempts: 3, backoff: 20 });
    await app.expect(["at last"]);
    assert.deepEqual([app.runs, await app.queue.getFailedCount()], [4, 1]);
  },
  async delays() {
    const app = new App("delays");
    const late = await app.queue.add("double", { n: 1 }, { delay: 600000 });
    await app.queue.add("double", { n: 2 }, { delay: 100 });
    await app.expect([4]);
    assert.equal(await late.getState(), "delayed");
    await late.promote();
    await app.expect([4, 2]);
  },
  async repeats() {
    const app = new App("repeats");
    await app.queue.upsertJobScheduler("tick", { every: 100, limit: 3 }, { name: "double", data: { n: 1 } });
    await app.expect([2, 2, 2]);
    assert.equal(await app.queue.count(), 0);
  },
  async flows() {
    const app = new App("flows");
    const children = [1, 2, 3].map((n) => ({ queueName: app.queue.name, name: "double", data: { n } }));
    await new FlowProducer(app.options).add({ queueName: app.queue.name, name: "sum", children });
    await app.expect([2, 4, 6, 12]);
  },
  /** The scripts share one connection without waiting for each other, and some declare only the queue's prefix as their key. */
  async pipelines() {
    const app = new App("pipelines");
    const add = (n) => [app.queue.getJobs(), app.queue.add("double", { n }), app.queue.getJobCounts()];
    await Promise.all(range(30).flatMap(add));
    await app.expect(range(30).map((n) => 2 * n));
  },
  async removals() {
    const app = new App("removals");
    const jobs = await app.queue.addBulk(range(30).map((n) => ({ name: "double", data: { n } })));
    await app.expect(range(30).map((n) => 2 * n));
    await Promise.all(jobs.slice(0, 10).map((job) => job.remove()));
    assert.equal((await app.queue.clean(0, 10)).length, 10);
    assert.equal(await app.queue.getCompletedCount(), 10);
    await app.queue.obliterate();
    assert.equal(await app.queue.getJob(jobs[29].id), undefined);
  },
  /** So many queues that the victim leads some. Each job runs once, and is told once and in order. */
  async failover() {
    const apps = range(12).map((n) => new App(n));
    await writesWhileKilling(victim, (n) => apps[n % 12].queue.add("double", { n }));
    for (const [first, app] of apps.entries()) {
      await app.expect(range(75).map((k) => 2 * (first + 12 * k)));
      assert.deepEqual([app.runs, await app.queue.getCompletedCount(), await app.queue.count()], [75, 75, 0]);
    }
  },
};

run(steps).then(() => process.exit());
