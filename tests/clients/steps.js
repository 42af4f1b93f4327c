// What the JavaScript scripts share: a step prints one line, and writes go on while a node dies.
"use strict";

// How long a client may be without service when a node dies, ms.
const OUTAGE_MS = 20000;

/** Runs the functions of `steps` one after the other. */
exports.run = async (steps) => {
  for (const [name, check] of Object.entries(steps)) {
    try {
      await check();
      console.log("ok", name);
    } catch (error) {
      const [place] = error.stack.match(/\w+\.js:\d+/) ?? [];
      console.log(`failed ${name}: ${String(error.message).split("\n").join(" ")} ${place}`);
    }
  }
};

/** Waits until `isSo` says so. */
exports.until = async (what, isSo) => {
  const deadline = Date.now() + OUTAGE_MS;
  while (!(await isSo())) {
    if (Date.now() > deadline) throw new Error(`waited in vain for ${what}`);
    await new Promise((done) => setTimeout(done, 1));
  }
};

/** The numbers from 0 to `count` - 1. */
exports.range = (count) => [...Array(count).keys()];

/** Calls `write` for 0 to 899, each until it succeeds, and kills the victim at 300. Returns how often it failed. */
exports.writesWhileKilling = async (victim, write) => {
  let [errors, gap, last] = [0, 0, Date.now()];
  for (let i = 0; i < 900; i++) {
    if (i === 300) process.kill(Number(victim), "SIGKILL");
    for (;;) {
      try {
        await write(i);
        break;
      } catch (error) {
        errors++;
        if (Date.now() - last > OUTAGE_MS) throw error;
      }
    }
    gap = Math.max(gap, Date.now() - last);
    last = Date.now();
  }
  console.log(`ok   ${errors} errors, ${gap} ms without service`);
  return errors;
};
