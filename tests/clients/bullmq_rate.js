// BullMQ's jobs a second in one queue, through a proxy: PORT ROUNDS SECONDS SIDES. See rates.py.
"use strict";
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { range, until } = require("./steps.js");

// The number of jobs that the worker runs at once.
const CONCURRENCY = 20;
// The number of jobs in one pipeline of `fill`.
const BATCH = 2000;
const JOB = ["job", { to: "reader@example.com" }, { removeOnComplete: true }];

const [port, rounds, seconds] = process.argv.slice(2, 5).map(Number);

/** Adds one job, and copies it with plain commands: without a hash tag, adding a long queue would take minutes. */
async function fill(queue, connection, jobs) {
  const redis = new Redis(connection);
  const { id } = await queue.add(...JOB);
  const fields = await redis.hgetall(queue.toKey(id));
  for (let added = 1; added < jobs; added += BATCH) {
    const ids = range(Math.min(BATCH, jobs - added)).map((n) => `copy-${added + n}`);
    await Promise.all(ids.map((copy) => redis.hset(queue.toKey(copy), fields)));
    await redis.lpush(queue.toKey("wait"), ids);
  }
  if ((await queue.count()) !== jobs) throw new Error(`${queue.name} does not count the copies`);
}

/** Returns the jobs a second that are completed. Each job first adds another, so the queue keeps its length. */
async function measure(queue, options) {
  let completed = 0;
  const worker = new Worker(queue.name, async () => void (await queue.add(...JOB)), { ...options, concurrency: CONCURRENCY });
  worker.on("completed", () => completed++).on("error", fail);
  worker.on("failed", (_job, error) => fail(error));
  await until("a busy worker", () => completed >= CONCURRENCY);
  const [before, start] = [completed, performance.now()];
  await new Promise((resolve) => setTimeout(resolve, 1000 * seconds));
  // Jobs complete in waves of CONCURRENCY, so only whole waves are counted.
  const waves = Math.ceil((completed - before + 1) / CONCURRENCY);
  await until("the end of a wave", () => completed >= before + waves * CONCURRENCY);
  const rate = (1000 * (completed - before)) / (performance.now() - start);
  await worker.close();
  return rate;
}

function fail(error) {
  console.error(error.message);
  process.exit(1);
}

async function main() {
  const sides = [];
  for (const [index, { database, has_tag: hasTag, jobs }] of JSON.parse(process.argv[5]).entries()) {
    const options = { connection: { host: "127.0.0.1", port, db: database }, prefix: hasTag ? "{bull}" : "bull" };
    const queue = new Queue(`rate-${index}`, options);
    await fill(queue, options.connection, jobs);
    sides.push(() => measure(queue, options));
  }
  for (let round = 0; round < rounds; round++) {
    const rates = [];
    for (const side of sides) rates.push(await side());
    console.log(JSON.stringify(rates));
  }
  process.exit();
}

main().catch(fail);
