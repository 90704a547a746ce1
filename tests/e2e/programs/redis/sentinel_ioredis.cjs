// Runs the manual's recipe for ioredis on the given ports. The first node hangs once the file `hanging` exists.

const assert = require("node:assert/strict");
const { existsSync, readFileSync, writeFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { runInNewContext } = require("node:vm");
const Redis = require("ioredis");

const page = readFileSync(require.resolve("../../../../docs/using/redis-sentinel.md"), "utf8");
const recipe = page.match(/new Redis\(\{.*?\}\);/s)[0];

function connect() {
  const sentinels = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  return runInNewContext(recipe, { Redis, sentinels }).on("error", console.error);
}

async function main() {
  const early = connect();
  await early.set("key", "value");
  // The failover detector subscribes in the background.
  while ((await early.pubsub("NUMSUB", "+switch-master"))[1] < 3) await sleep(50);
  writeFileSync("connected", "");
  while (!existsSync("hanging")) await sleep(50);
  assert.deepEqual(await Promise.all([early.get("key"), connect().get("key")]), ["value", "value"]);
  process.exit(0);
}

main();
