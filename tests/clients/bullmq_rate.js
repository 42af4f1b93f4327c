// Compares BullMQ's rate in database 16 with its rate under a hash tag in database 0, through a proxy: PORT.
// The sides take turns, so that both meet the same noise. The exit code is 1 if the ratio of their medians misses the goal.
"use strict";
const { Queue, Worker } = require("bullmq");

const GOAL = 0.95;
const ROUNDS = 11;
const JOBS = 5000;
// The number of producers, and of jobs that the worker runs at once.
const CONCURRENCY = 50;

const connection = { host: "127.0.0.1", port: Number(process.argv[2]) };
const tagged = { name: "hash tag", options: { connection, prefix: "{bull}" }, rates: [] };
const unsharded = { name: "database 16", options: { connection: { ...connection, db: 16 } }, rates: [] };

/** Returns the jobs per second that are added and completed. */
async function measure(options) {
  const queue = new Queue("rate", options);
  const worker = new Worker("rate", async () => {}, { ...options, concurrency: CONCURRENCY });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  let [added, completed] = [0, 0];
  const finished = new Promise((resolve, reject) => {
    worker.on("completed", () => ++completed === JOBS && resolve());
    worker.on("error", reject);
  });
  const produce = async () => {
    while (added < JOBS) await queue.add("job", { n: added++ }, { removeOnComplete: true });
  };
  const start = performance.now();
  await Promise.all([finished, ...Array.from({ length: CONCURRENCY }, produce)]);
  const seconds = (performance.now() - start) / 1000;
  await Promise.all([worker.close(), queue.close()]);
  return JOBS / seconds;
}

async function main() {
  const sides = [tagged, unsharded];
  // An uncounted round loads the scripts and warms up the JavaScript compiler.
  for (const side of sides) await measure(side.options);
  for (let round = 0; round < ROUNDS; round++) {
    for (const side of sides.reverse()) side.rates.push(await measure(side.options));
  }
  const [base, ours] = [tagged, unsharded].map(({ name, rates }) => {
    rates.sort((a, b) => a - b);
    const [least, median, most] = [rates[0], rates[(ROUNDS - 1) / 2], rates.at(-1)].map(Math.round);
    console.log(`${name}: ${median} jobs/s (median of ${ROUNDS} rounds, ${least} to ${most})`);
    return median;
  });
  console.log(`ratio: ${(ours / base).toFixed(3)} (goal: at least ${GOAL})`);
  process.exit(ours / base >= GOAL ? 0 : 1);
}

main();
