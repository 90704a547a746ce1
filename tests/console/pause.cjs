// Follows the advice for a move that cannot meet its pause, because the nodes are distant. `http::console` sets it up.

const assert = require("node:assert/strict");
const { api, drover, partsOf, paste, screenshot, shows, withPage } = require("./browser.cjs");

withPage(async (page) => {
  const { button, card, dialog } = partsOf(page);
  const advice = /drover job adjust 1 --max-pause \d+s/;
  for (let at = 0; at < 16; at++) await api("PUT", `/v1/kv?key=${at}`, crypto.getRandomValues(new Uint8Array(65_536)));
  drover("drover route move 1 --to-group 3 --max-pause 10ms");

  await page.goto(process.env.URL);
  await shows(card("Health"), advice);
  assert.throws(() => drover("drover health"), { stdout: advice });
  await shows(card("Live moves"), advice);
  await screenshot(page, "pause-overview");
  await button("Retry…").click();
  paste(await dialog.getByText(advice).innerText());
  await button("Retry job 1").click();
  await dialog.waitFor({ state: "hidden" });
  await page.goto(`${process.env.URL}#/moves`);
  await shows(card("Ended moves"), "1 Done");

  // The move has ended well, so only one of its steps says that it failed.
  await page.goto(`${process.env.URL}#/audit?search=fail`);
  await shows(card("Audit log"), /move job 1 .* steps .* Failed/);
  await screenshot(page, "audit-steps");
});
