// Browses each port's data as a user who may read the prefix `shop`, and runs the reverts that the console offers. The
// test `http::objects` sets it up.

const assert = require("node:assert/strict");
const { partsOf, paste, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url, TOKEN, MARKUP } = process.env;

async function run(page) {
  const { button, card } = partsOf(page);
  const visit = (name) => page.getByRole("link", { name, exact: true }).last().press("Enter");
  const choose = (keyspace) => page.getByLabel("Keyspace").selectOption(keyspace);
  const check = async (title, expected, shot) => {
    await shows(card(title), expected);
    await page.getByText("Loading…").first().waitFor({ state: "hidden" });
    assert.doesNotMatch(await page.locator("body").innerText(), /secret|undefined|NaN|\[object|\\x00/);
    assert.equal(await page.locator("body script").count(), 0);
    await screenshot(page, shot);
  };
  const revert = async () => {
    await button("Copy").click();
    await button("Copied").waitFor();
    paste(`${await page.evaluate(() => navigator.clipboard.readText())} --yes`);
    await visit("Back to the present");
    await card("Earlier state").waitFor({ state: "hidden" });
  };
  const revertToFirst = async (expected, shot) => {
    await visit("View or revert");
    await check("Content", expected, shot);
    await revert();
    await shows(card("Content"), expected);
  };

  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(url);
  await page.getByLabel("Token").fill(TOKEN);
  await page.keyboard.press("Enter");

  // The page opens on a keyspace that has data.
  await shows(card("Objects"), "shop");
  await choose("redis");
  await check("Objects", /script> string 7 B 1 h .* shop:jobs list 700 /, "redis");
  assert.deepEqual(await page.getByRole("navigation").getByRole("link").allInnerTexts(), ["Keys"]);
  for (const [name, content] of Object.entries({
    bits: "\\x80",
    cart: `${MARKUP} ${MARKUP} note long`,
    events: "1-1 paid=42",
    ranks: "Member Score ada 1.5 bob 7",
    tags: "Member new sale",
    jobs: /Length 700 Index Element 0 job-0 .* 49 job-49 Page 1/,
  })) {
    await visit(`shop:${name}`);
    await check("Content", content, `redis-${name}`);
    if (name !== "jobs") await visit("redis");
  }
  await button("Next").press("Enter");
  await shows(card("Content"), "Element 50 job-50");
  await visit("redis");
  await visit(`shop:${MARKUP}`);
  await check("Content", /TTL 1 h .* mistake/, "redis-string");
  await revertToFirst(MARKUP, "redis-past");

  await visit("redis");
  await page.getByLabel("Name starts with").fill("shop:gone");
  await visit("See its history");
  await check("History", /Deleted .* old/, "redis-deleted");
  await visit("View just before");
  await shows(card("Content"), "old");
  await visit("shop:");
  await check("Objects", "shop:gone", "redis-past-prefix");
  await revert();
  await shows(card("Objects"), "shop:gone");
  await page
    .getByLabel("Time", { exact: true })
    .fill(new Date().toLocaleString("sv").replace(" ", "T").replace(/:00$/, ""));
  await button("View at this time").press("Enter");
  await shows(
    card("Earlier state"),
    /drover revert --endpoints \S+ --expect-cluster \w+ --keyspace redis --prefix shop: --to \d+\.65535/,
  );
  await visit("Stored rows");
  await shows(card("Keys"), "shop:");

  await choose("etcd");
  await check("Objects", /Mod revision .*Lease shop\/<script>.* abc$/, "etcd");
  await visit(`shop/${MARKUP}`);
  await check("Content", "Lease abc mistake", "etcd-key");
  await revertToFirst(MARKUP, "etcd-past");

  await choose("dynamodb");
  await check("Objects", "shop-orders table id (S)", "dynamodb");
  await visit("shop-orders");
  await check("Content", "mistake", "dynamodb-table");
  await visit(JSON.stringify({ id: { S: MARKUP } }));
  await check("History", "mistake", "dynamodb-item");
  await revertToFirst(`"note":{"S":"${MARKUP}"}`, "dynamodb-past");

  await choose("sqs");
  await check("Objects", "shop-orders queue 2 2 0", "sqs");
  await visit("shop-orders");
  await check("Content", MARKUP, "sqs-queue");
  await page.reload();
  await shows(card("Content"), /In flight 0 .* mistake \d.*s 0$/);

  await choose("s3");
  await check("Objects", /script> object 7 B \w{32} shop-orders\/large object 58\d.* KiB/, "s3");
  await visit("shop-orders/large");
  await check("Content", "longlong", "s3-large");
  await visit("s3");
  await visit(`shop-orders/${MARKUP}`);
  await check("Content", "Tag keep seconds never mistake", "s3-object");
  await revertToFirst(MARKUP, "s3-past");
}

withPage(run);
