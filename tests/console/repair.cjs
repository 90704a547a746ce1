// Follows the replacement of node 3, which is down, by node 4. The test `http::console` sets it up.

const assert = require("node:assert/strict");
const { eventually, partsOf, paste, screenshot, shows, withPage } = require("./browser.cjs");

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
    // The console's own polls could miss the short copies.
    window.fixes = [];
    window.polling = (async () => {
      while (!window.isDone) {
        const { problems = [], healing } = await (await fetch("/v1/status")).json();
        const isCopying = healing?.under_replicated.some(({ state }) => state === "copying");
        if (isCopying) window.fixes.push(...problems.map(({ fix }) => fix));
      }
    })();
    const body = JSON.stringify({ name: "dead_after", value: "1s" });
    const request = { method: "POST", body, headers: { "Content-Type": "application/json" } };
    while ((await fetch("/v1/balance", request)).status === 503);
  });
  await card("Groups")
    .getByRole("row", { name: /Active .*Node 4/ })
    .nth(1)
    .waitFor();
  await shows(card("Repair"), /0 under-replicated groups Node 3 is down and holds no replicas, so no repair is left/);
  const fixes = await page.evaluate(async () => {
    window.isDone = true;
    await window.polling;
    return window.fixes;
  });
  assert.doesNotMatch(fixes.join(), /add a node/);

  await page.goto(process.env.URL);
  await shows(card("Health"), "Fix: it holds no replicas, so no repair is left");
  await screenshot(page, "repair-ended");
  const command = await card("Repair").locator(".command").innerText();
  await eventually(() => paste(command));
  await card("Repair").waitFor({ state: "hidden" });
});
