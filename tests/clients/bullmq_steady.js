// BullMQ at a low rate through a proxy, without a hash tag: PORT. Prints a line for each job that runs.
// After SIGTERM it ends as soon as every job that was added has run, so a lost job keeps it from ending.
"use strict";
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const PAUSE_MS = 1000;
const WAITING_MAX = 10;
const connection = { host: "127.0.0.1", port: Number(process.argv[2]), retryStrategy: () => 200 };
const added = [];
const done = new Set();
let isOver = false;

async function work(job) {
  if (job.data.n % 7 === 0 && job.attemptsMade === 0) throw new Error("the first attempt fails");
  done.add(job.data.n);
  console.log(`ran ${job.data.n}`);
}

async function main() {
  const queue = new Queue("steady", { connection, streams: { events: { maxLen: 200 } } });
  // A job whose reply was lost with a proxy counts as stalled, and BullMQ hands it out again.
  const worker = new Worker("steady", work, { connection, concurrency: 2, maxStalledCount: 100, runRetryDelay: 500 });
  const report = (error) => console.log(`error: ${error.message}`);
  for (const part of [queue, worker]) part.on("error", report);
  for (let n = 0; !isOver; n++) {
    const options = { attempts: 5, priority: n % 3, delay: n % 5 === 0 ? 300 : 0, removeOnComplete: 50 };
    await queue.add("job", { n }, options).then(() => added.push(n), report);
    do await sleep(PAUSE_MS);
    while (!isOver && added.length - done.size > WAITING_MAX);
  }
  for (const n of added) {
    if (!done.has(n)) console.log(`waiting for job ${n}`);
    while (!done.has(n)) await sleep(PAUSE_MS);
  }
  await worker.close();
  console.log(`all ${added.length} jobs have run`);
}

process.on("SIGTERM", () => (isOver = true));
main().then(() => process.exit());
