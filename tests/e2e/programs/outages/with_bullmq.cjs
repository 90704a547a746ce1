// BullMQ through the load balancer. ../../tests/e2e/programs/outages.rs describes the files.

const assert = require("node:assert/strict");
const { appendFileSync, statSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };

// A job lasts long enough that an outage usually begins while one runs.
async function perform({ name }) {
  await sleep(2000);
  appendFileSync("done", `${name}\n`);
}

function work() {
  // Each of the outages can stall the same job.
  new Worker("jobs", perform, { connection, concurrency: 4, maxStalledCount: 6 }).on("error", console.error);
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  for (let number = 0; ; number++) {
    const job = `${statSync("../round").size}-${number}`;
    await queue.add(job, {}).then(() => appendFileSync("sent", `${job}\n`), console.error);
    await queue.getFailedCount().then((count) => assert.equal(count, 0), console.error);
    await sleep(2000);
  }
}

({ work, produce })[process.argv[2]]();
