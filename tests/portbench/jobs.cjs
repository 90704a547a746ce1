// Runs BullMQ jobs one at a time for `scripts/bench counts`: one for each line of input, which it echoes afterwards.
//   node jobs.cjs PORT

const { once } = require("node:events");
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

async function main() {
  const connection = { host: "127.0.0.1", port: Number(process.argv[2]) };
  // An idle worker's polls would count as the nodes' idle work.
  const worker = new Worker("counts", async () => {}, { connection, drainDelay: 3600, skipStalledCheck: true });
  const queue = new Queue("counts", { connection });
  for await (const line of createInterface(process.stdin)) {
    await Promise.all([once(worker, "completed"), queue.add("job", "v".repeat(256), { removeOnComplete: true })]);
    console.log(line);
  }
  process.exit(0);
}

main();
