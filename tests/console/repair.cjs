// Follows the replacement of node 3, which is down, by node 4. The test `http::console` sets it up.

const assert = require("node:assert/strict");
const { partsOf, withPage } = require("./browser.cjs");

withPage(async (page) => {
  const { card } = partsOf(page);
  await page.goto(`${process.env.URL}#/nodes`);
  await card("Repair")
    .getByRole("row", { name: /^1, 2 2 of 3 Waiting Node 3 is replaced in 5\dm/ })
    .waitFor();
  await card("Nodes")
    .getByText(/replaced in 5\d min/)
    .waitFor();
  await card("Groups").getByText("Under-replicated · 2 of 3").nth(1).waitFor();
  assert.equal(await card("Groups").getByText("Active").count(), 0);

  await page.evaluate(async () => {
    const body = JSON.stringify({ name: "dead_after", value: "1s" });
    const request = { method: "POST", body, headers: { "Content-Type": "application/json" } };
    while ((await fetch("/v1/balance", request)).status === 503);
  });
  await card("Groups")
    .getByRole("row", { name: /Active .*Node 4/ })
    .nth(1)
    .waitFor();
  await card("Repair").waitFor({ state: "hidden" });
});
