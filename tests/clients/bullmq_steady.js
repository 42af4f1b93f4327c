// BullMQ at a low rate through a proxy: PORT. Prints a line for each job that runs.
// After SIGTERM it ends as soon as every job that was added has run, so a lost job keeps it from ending.
"use strict";
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const PAUSE_MS = 500;
// Without a hash tag, each script is a transaction over many slots, which costs many times as much.
const UNTAGGED_ONE_IN = 30;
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

const report = (error) => console.log(`error: ${error.message}`);

function start(name) {
  const queue = new Queue(name, { connection, streams: { events: { maxLen: 200 } } });
  // A job whose reply was lost with a proxy counts as stalled, and BullMQ hands it out again.
  const worker = new Worker(name, work, { connection, drainDelay: 20, maxStalledCount: 100, runRetryDelay: 500 });
  for (const part of [queue, worker]) part.on("error", report);
  return { queue, worker };
}

async function main() {
  const tagged = start("{steady}");
  const untagged = start("steady");
  for (let n = 0; !isOver; n++) {
    const { queue } = n % UNTAGGED_ONE_IN === 1 ? untagged : tagged;
    const options = { attempts: 5, priority: n % 4, delay: n % 5 === 0 ? 300 : 0, removeOnComplete: 50 };
    await queue.add("job", { n }, options).then(() => added.push(n), report);
    do await sleep(PAUSE_MS);
    while (!isOver && added.length - done.size > WAITING_MAX);
  }
  for (const n of added) {
    if (!done.has(n)) console.log(`waiting for job ${n}`);
    while (!done.has(n)) await sleep(PAUSE_MS);
  }
  for (const { worker } of [tagged, untagged]) await worker.close();
  console.log(`all ${added.length} jobs have run`);
}

process.on("SIGTERM", () => (isOver = true));
main().then(() => process.exit());
