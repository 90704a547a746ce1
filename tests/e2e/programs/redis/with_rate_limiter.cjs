// Asks a sliding-window limiter for 500 reservations at once, through one client for each URL.
const assert = require("node:assert/strict");
const { pathToFileURL } = require("node:url");
const Redis = require("ioredis");

const LIMIT = 20;

async function main(urls) {
  // Only `require` searches NODE_PATH, and the package is an ES module.
  const { SlidingWindowRateLimiter } = await import(pathToFileURL(require.resolve("sliding-window-rate-limiter")));
  const clients = urls.map((url) => new Redis(url));
  const limiters = clients.map((redis) => SlidingWindowRateLimiter.createLimiter({ redis, interval: 600_000 }));
  const reserve = (_, index) => limiters[index % limiters.length].reserve("requests", LIMIT);
  const tokens = (await Promise.all(Array.from({ length: 500 }, reserve))).flatMap(({ token }) => token ?? []);
  assert.equal(tokens.length, LIMIT);
  assert.deepEqual(await limiters[0].cancel("requests", tokens[0]), { canceled: 1 });
  assert.equal((await limiters[0].check("requests", LIMIT)).usage, LIMIT - 1);
  await Promise.all(clients.map((client) => client.quit()));
}

main(process.argv.slice(2));
