// Chooses earlier times of the ports' data, and runs the commands that the console offers for them. History lasts for a
// minute. The test `http::console` sets it up.

const assert = require("node:assert/strict");
const { api, aws, eventually, partsOf, paste, redis, screenshot, send, shows, withPage } = require("./browser.cjs");

const { URL: url, S3 } = process.env;
const ITEM = JSON.stringify({ id: { S: "1" } });

async function writeAll(value) {
  await redis(`LSET jobs 0 ${value}`);
  await aws("DynamoDB_20120810.PutItem", { TableName: "orders", Item: { id: { S: "1" }, note: { S: value } } });
  await send(`${S3}/files/state`, { method: "PUT", body: value });
}

/** Waits until garbage collection has passed a time. */
function collected(ms) {
  const path = `/v1/objects/read?keyspace=redis&name=jobs&at=${ms}.0`;
  return eventually(async () => assert.equal((await api("GET", path)).error?.reason, "SNAPSHOT_TOO_OLD"));
}

async function enter(page, time) {
  // The field takes only the shortest form of a time.
  const shortest = time.replace(" ", "T").replace(/(:00)?\.000$|(?<=\.\d+)0+$/, "");
  await page.getByLabel("Time", { exact: true }).fill(shortest);
  await partsOf(page).button("View at this time").click();
}

async function oldVersions(page, written) {
  const { card, link } = partsOf(page);
  await collected(written);
  await writeAll("mistake");
  const [shownAt, commands] = [Date.now(), new Map()];
  for (const place of ["redis&key=jobs", `dynamodb&key=orders&item=${ITEM}`, "s3&key=files/state"]) {
    await page.goto(`${url}#/keys?keyspace=${place}`);
    await page.reload();
    await shows(card("Content"), "mistake");
    await link("View or revert").click();
    await shows(card("Content"), "good");
    await shows(card("History"), /Latest .* Shown/);
    commands.set(place, await card("Earlier state").locator(".command").innerText());
  }
  await screenshot(page, "past-object");
  await link("Back to the present").click();
  await shows(card("Content"), "7 B");
  await enter(page, await card("History").locator("td:first-child").last().innerText());
  await shows(card("Content"), "good");
  // The oldest snapshot that was readable when the page was shown is gone now.
  await collected(shownAt - 55_000);
  for (const command of commands.values()) paste(`${command} --yes`);
  for (const place of commands.keys()) {
    await page.goto(`${url}#/keys?keyspace=${place}`);
    await shows(card("Content"), "good");
  }
}

async function enteredTimes(page, gone) {
  const { card } = partsOf(page);
  const values = ["third", "second", "first"];
  for (const value of values.toReversed()) await redis(`SET note ${value}`);
  await page.goto(`${url}#/keys?keyspace=redis&key=note`);
  await shows(card("History"), "first");
  const times = await card("History").locator("td:first-child").allInnerTexts();
  for (const row of [2, 1]) {
    await enter(page, times[row]);
    await shows(card("Content"), values[row]);
    await shows(card("Earlier state"), "takes back the later versions");
  }
  await enter(page, times[0].replace(/\d+$/, "000"));
  await shows(card("Content"), "third");

  for (const [ms, why] of [
    [Date.now() + 3_600_000, /\d\d:\d\d:\S+ is in the future/],
    [gone, /not available/i],
  ]) {
    await enter(page, `${new Date(ms).toLocaleString("sv")}.000`);
    await shows(card("Content"), why);
    assert.doesNotMatch(await card("Earlier state").innerText(), /command|drover/);
    assert.doesNotMatch(await page.getByRole("main").innerText(), /\d{13}\.\d/);
  }
  await screenshot(page, "past-collected");
}

/** Concurrent writes tend to share a millisecond. Each version must stay when its own time is submitted. */
async function shownTimes(page) {
  const { button, card, link } = partsOf(page);
  await Promise.all(Array.from({ length: 8 }, (_, at) => redis(`SET burst value-${at}`)));
  await redis("SET burst last");
  await page.goto(`${url}#/keys?keyspace=redis&key=burst`);
  await shows(card("History"), "last");
  for (const href of await link("View or revert").evaluateAll((all) => all.map((one) => one.href))) {
    await page.goto(href);
    await card("Earlier state")
      .getByText(`--to ${href.match(/at=([\d.]+)/)[1]} `)
      .waitFor();
    await button("View at this time").click();
    assert.equal(page.url(), href);
  }
  const time = page.getByLabel("Time", { exact: true });
  await time.fill("1969-07-20T20:17");
  assert(await time.evaluate((field) => field.validity.rangeUnderflow));

  await page.goto(`${url}#/keys?keyspace=redis&search=bur`);
  await link("burst").waitFor();
  await button("View at this time").click();
  await shows(card("Earlier state"), "--prefix bur --to");
  await link("Back to the present").click();
  await card("Earlier state").waitFor({ state: "hidden" });
  assert.equal(await page.getByRole("searchbox").inputValue(), "bur");
}

async function expiredVersions(page) {
  const { card, link } = partsOf(page);
  await redis("SET session old PX 4000");
  await redis("SET session new");
  await page.goto(`${url}#/keys?keyspace=redis&key=session`);
  await shows(card("History"), /Latest .* old .*Expired View$/);
  await link("View").click();
  await shows(card("Earlier state"), "This version has expired since");
  assert.doesNotMatch(await card("Earlier state").innerText(), /command|drover/);
}

/** Items that are far larger as JSON than as rows end a page of history before the rows do. */
async function largeVersions() {
  for (let at = 0; at < 8; at++) {
    const Item = { id: { S: "large" }, note: { S: at + "\x01".repeat(60_000) } };
    await aws("DynamoDB_20120810.PutItem", { TableName: "orders", Item });
  }
  const path = `/v1/objects/history?keyspace=dynamodb&name=orders&item=${JSON.stringify({ id: { S: "large" } })}`;
  const first = await api("GET", path);
  const second = await api("GET", `${path}&at=${first.next}`);
  const raw = (timestamp) =>
    timestamp
      .split(".")
      .map(BigInt)
      .reduce((ms, counter) => (ms << 16n) + counter);
  assert.equal(raw(second.versions[0].at), raw(first.versions.at(-1).commit_ts) - 1n);
}

async function queues(page) {
  const { card } = partsOf(page);
  const { QueueUrl } = await aws("AmazonSQS.CreateQueue", { QueueName: "jobs" });
  await aws("AmazonSQS.SendMessage", { QueueUrl, MessageBody: "hello" });
  const { at } = await api("GET", "/v1/objects?keyspace=sqs");
  await aws("AmazonSQS.PurgeQueue", { QueueUrl });
  await page.goto(`${url}#/keys?keyspace=sqs&key=jobs&at=${at}`);
  await shows(card("Earlier state"), /only the messages that a later purge.* cannot return a message that a consumer/);
  paste(`${await card("Earlier state").locator(".command").innerText()} --yes`);
  await page.goto(`${url}#/keys?keyspace=sqs&key=jobs`);
  await card("Earlier state").waitFor({ state: "hidden" });
  await shows(card("Content"), "hello");
}

withPage(async (page) => {
  const { button, card } = partsOf(page);
  await redis(`RPUSH jobs ${Array.from({ length: 60 }, (_, at) => `job-${at}`).join(" ")}`);
  await aws("DynamoDB_20120810.CreateTable", {
    TableName: "orders",
    KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
    AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
    BillingMode: "PAY_PER_REQUEST",
  });
  await send(`${S3}/files`, { method: "PUT" });
  await writeAll("good");
  await page.goto(`${url}#/keys?keyspace=redis&key=jobs`);
  await button("Next").click();
  const [secondPage, written] = [page.url(), Date.now()];

  await oldVersions(page, written);
  await enteredTimes(page, written - 1000);
  await shownTimes(page);
  await expiredVersions(page);
  await queues(page);
  await largeVersions();
  await page.goto(secondPage);
  await shows(card("Content"), /Element 50 job-50 .* Page 2/);
}, /status of 40[09]/);
