// BullMQ's roles in ../../../tests/e2e/redis/programs/backlog/run.rs.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { appendFileSync, existsSync, readFileSync, statSync, unlinkSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };
const JOBS = Number(process.env.JOBS);
const queue = new Queue("jobs", { connection }).on("error", console.error);

async function perform({ data: text }) {
  while (statSync("count").size >= statSync("limit").size) await sleep(50);
  const marker = `failing/${text.split(" ")[1]}`;
  if (existsSync(marker)) {
    unlinkSync(marker);
    throw new Error("the first attempt fails");
  }
  appendFileSync("done", `${text}\n`);
  appendFileSync("count", ".");
}

async function enqueue() {
  for (const [file, delay] of Object.entries({ immediate: 0, delayed: 1000 })) {
    const texts = readFileSync(file, "utf8").split("\n").slice(0, -1);
    const jobs = texts.map((data) => ({ name: "job", data, opts: { delay, attempts: 2, backoff: 1000 } }));
    while (jobs.length) await queue.addBulk(jobs.splice(0, 1000));
  }
}

function work() {
  new Worker("jobs", perform, { connection, concurrency: 100 }).on("error", console.error);
}

async function settle() {
  while (await queue.getJobCountByTypes("waiting", "delayed", "active")) await sleep(250);
  assert.deepEqual(await queue.getJobCounts("completed", "failed"), { completed: JOBS, failed: 0 });
}

async function clean() {
  assert.equal(await queue.count(), JOBS);
  await queue.drain();
  assert.equal(await queue.count(), 0);

  // The script that completes this job also removes the jobs of the first backlog.
  await queue.add("last", "", { removeOnComplete: { count: 100 } });
  const worker = new Worker("jobs", async () => {}, { connection });
  await once(worker, "completed");
  await worker.close();
  assert.equal(await queue.getCompletedCount(), 100);
  for (const id of [3, JOBS + 1, 2 * JOBS]) assert.equal(await queue.getJob(String(id)), undefined);
}

Promise.resolve({ enqueue, work, settle, clean }[process.argv[2]]()).then(() => queue.close());
