// Reads through node-redis's cache on the first URL, and writes on the second.
const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { BasicClientSideCache, createClient } = require("@redis/client");

async function main([near, far]) {
  const cache = new BasicClientSideCache();
  const reader = await createClient({ url: near, RESP: 3, clientSideCache: cache }).connect();
  const writer = await createClient({ url: far }).connect();
  const converge = async (wanted) => {
    for (const deadline = Date.now() + 20_000; (await reader.get("k")) !== wanted; await sleep(1)) {
      assert(Date.now() < deadline, `the cache never had ${wanted}`);
    }
  };
  for (let round = 0; round < 100; round++) {
    await Promise.all([writer.set("k", `far ${round}`), converge(`far ${round}`)]);
    await reader.set("k", "own");
    assert.equal(await reader.get("k"), "own");
  }
  await writer.pExpire("k", 1000);
  await converge(null);
  assert(cache.stats().hitCount > 0);
  await Promise.all([reader.close(), writer.close()]);
}

main(process.argv.slice(2));
