// Watches a Redis client as a monitor who may read the prefix `shop`, until its keyspace is detached. A third of the
// client's commands have the wrong type. The test `http::objects` sets it up.

const assert = require("node:assert/strict");
const { drover, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url, TOKEN, MARKUP } = process.env;
const RATE = String.raw`[\d.]*[1-9][\d.]*/s`;

async function run(page) {
  const check = async (link, shot, cards) => {
    await page.getByRole("link", { name: link, exact: true }).first().press("Enter");
    for (const [name, pattern] of Object.entries(cards)) {
      await shows(page.getByRole("region", { name, exact: true }), new RegExp(pattern, "i"));
    }
    assert.doesNotMatch(await page.locator("body").innerText(), /secret|undefined|NaN|\[object/);
    await screenshot(page, shot);
  };

  drover("drover keyspace quota sqs --bytes 100000");
  await page.goto(url);
  await page.getByLabel("Token").fill(TOKEN);
  await page.keyboard.press("Enter");
  await check("Overview", "overview", {
    Health: `^Healthy .* Requests ${RATE} Errors 0/s`,
    Throughput: `redis ${RATE}`,
    "Latency (p99)": String.raw`redis \d`,
    Ports: `redis Ready on 1 of 1 ${RATE} 0/s ${RATE} .*s3 Ready on 1 of 1`,
    Nodes: "etcd ?redis ?dynamodb ?sqs ?s3",
  });
  await check("Node 1", "node", { Ports: String.raw`redis Ready rediss://\S+ redis [1-9]` });
  await check("Activity", "activity", { Clients: `root redis 1 1 ${RATE} 0 [1-9]`, "Slow log": "strlen hidden root" });
  await page.getByLabel("Order").selectOption("Slowest first");
  await page.getByLabel("Filter commands").fill("script");
  await shows(page.getByRole("region", { name: "Slow log" }), `shop:${MARKUP}`);
  assert.equal(await page.locator("body script").count(), 0);
  drover("drover keyspace quota dynamodb --bytes 1");
  await check("Keyspaces", "keyspaces", { Keyspaces: "(?=.* of 1 B Exceeded).*B of 97.7 KiB" });
  await check("Overview", "overview-quota", { Health: "^Refusing writes Keyspace dynamodb is over quota" });
  drover("drover keyspace quota dynamodb --bytes 100000");

  drover("drover route split 1 shop:jobs --keyspace redis");
  await check("Routes", "routes", { Routes: String.raw`start \[redis\]shop:jobs 2` });
  await page.getByText("Explain", { exact: true }).last().press("Enter");
  await shows(page.getByRole("dialog"), "Route 2 covers (hidden)");
  await page.keyboard.press("Escape");

  drover("drover keyspace detach redis");
  await check("Overview", "overview-detached", {
    Health: `^Degraded .* Errors ${RATE} .*keyspace redis is detached`,
    Throughput: `Errors ${RATE}`,
    Ports: `redis Detached on 1 of 1 ${RATE} ${RATE}`,
    Nodes: "redis · detached",
  });
}

withPage(run);
