// Runs the printed reverts of a deleted queue and of a key without a name. The test `http::console` sets it up.

const { api, aws, drover, partsOf, paste, redis, shows, withPage } = require("./browser.cjs");
const assert = require("node:assert/strict");

const { URL: url } = process.env;

/** Makes a mistake, and takes it back with the command that the console prints for the time before it. */
async function reverts(page, keyspace, key, mistake, expected) {
  const { card, link } = partsOf(page);
  const { at } = await api("GET", `/v1/objects?keyspace=${keyspace}`);
  await mistake();
  await page.goto(`${url}#/keys?${new URLSearchParams({ keyspace, key, at })}`);
  await shows(card("Content"), expected);
  paste(`${await card("Earlier state").locator(".command").innerText()} --yes`);
  await link("Back to the present").click();
  await card("Earlier state").waitFor({ state: "hidden" });
  await shows(card("Content"), expected);
}

withPage(async (page) => {
  const { QueueUrl } = await aws("AmazonSQS.CreateQueue", { QueueName: "jobs" });
  await aws("AmazonSQS.SendMessage", { QueueUrl, MessageBody: "hello" });
  await reverts(page, "sqs", "jobs", () => aws("AmazonSQS.DeleteQueue", { QueueUrl }), "hello");
  assert.equal((await aws("AmazonSQS.ReceiveMessage", { QueueUrl })).Messages[0].Body, "hello");

  await redis('SET "" nameless');
  await reverts(page, "redis", "", () => redis('DEL ""'), "nameless");
  assert.match(drover("drover history '' --keyspace redis"), /nameless/);
  assert.throws(() => drover("drover revert --key '' --to 1s --yes"), { status: 2, stderr: /the key is empty/ });
});
