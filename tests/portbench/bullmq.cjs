// Measures BullMQ for `scripts/bench redis`. Each client adds a job, and the next when a worker has completed it.
//   node bullmq.cjs HOST:PORT,... CLIENTS SECONDS VALUE_BYTES

const { randomBytes, randomUUID } = require("node:crypto");
const { EventEmitter, once } = require("node:events");
const { Queue, Worker } = require("bullmq");

const endpoints = process.argv[2].split(",");
const [clients, seconds, valueBytes] = process.argv.slice(3).map(Number);
const [name, completed, latencies] = [randomUUID(), new EventEmitter().setMaxListeners(0), []];
// Every system gets the same number of producers and workers, however many endpoints it has.
const PAIRS = Math.min(3, clients);

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function connect(number) {
  const [host, port] = endpoints[number % endpoints.length].split(":");
  const connection = { host, port: Number(port) };
  const queue = new Queue(name, { connection }).on("error", fail);
  const worker = new Worker(name, async () => {}, { connection, concurrency: Math.ceil(clients / PAIRS) });
  worker.on("error", fail).on("completed", (job) => completed.emit(job.name) || fail("a job ran twice"));
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  return queue;
}

async function runJob(queue) {
  const [job, data] = [randomUUID(), randomBytes(valueBytes).toString("base64").slice(0, valueBytes)];
  const sent = performance.now();
  await Promise.all([once(completed, job), queue.add(job, data, { removeOnComplete: true })]);
  return performance.now() - sent;
}

async function main() {
  setTimeout(fail, (seconds + 120) * 1000, "a job did not complete");
  const queues = await Promise.all(Array.from({ length: PAIRS }, (_, number) => connect(number)));
  // The first jobs load the scripts.
  await Promise.all(queues.map(runJob));
  const began = performance.now();
  const elapsed = () => (performance.now() - began) / 1000;
  const client = async (_, number) => {
    while (elapsed() < seconds) latencies.push(await runJob(queues[number % PAIRS]));
  };
  await Promise.all(Array.from({ length: clients }, client));
  const count = latencies.sort((a, b) => a - b).length;
  console.log(JSON.stringify({ count, per_second: count / elapsed(), p99_ms: latencies[Math.ceil(count * 0.99) - 1] }));
  process.exit(0);
}

main().catch(fail);
