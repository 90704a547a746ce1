// `work` runs a BullMQ worker. `produce` enqueues the jobs and checks their results.
// ../../tests/e2e/programs/jobs.rs describes the files.

const assert = require("node:assert/strict");
const { appendFileSync, existsSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };
const numbers = [...Array(Number(process.env.JOBS)).keys()];

async function square({ data: { number } }) {
  while (!existsSync(`stage-${Math.floor(number / process.env.STAGE_JOBS)}`)) await sleep(50);
  appendFileSync("done", `${number}\n`);
  return number * number;
}

function work() {
  const lockDuration = Number(process.env.LOCK_MS);
  new Worker("jobs", square, { connection, concurrency: 25, lockDuration }).on("error", console.error);
}

// After a reconnect, ioredis aborts a pipeline that was partly answered.
function add(queue, jobs) {
  return queue.addBulk(jobs).catch((error) => (error.name === "AbortError" ? add(queue, jobs) : Promise.reject(error)));
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", console.error);
  // The id makes it safe for the client to send a job again.
  const jobs = numbers.map((number) => ({ name: "square", data: { number }, opts: { jobId: `n${number}` } }));
  while (jobs.length) await add(queue, jobs.splice(0, 50));
  while ((await queue.getCompletedCount()) < numbers.length) {
    assert.deepEqual(await queue.getFailed(), []);
    await sleep(250);
  }
  assert.deepEqual(
    new Map((await queue.getCompleted()).map((job) => [job.data.number, job.returnvalue])),
    new Map(numbers.map((number) => [number, number * number])),
  );
  assert.equal(await queue.getJobCountByTypes("waiting", "active", "failed"), 0);
  await queue.close();
}

({ work, produce })[process.argv[2]]();
