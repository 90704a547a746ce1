// Reads the reasons of a paused planner after node 4 has joined, and the health while leaders change. The test
// `http::console` sets it up.

const assert = require("node:assert/strict");
const { api, drover, eventually, partsOf, screenshot, shows, withPage } = require("./browser.cjs");

const { URL: url } = process.env;

async function joinedNode(page) {
  const plan = partsOf(page).card("Plan");
  await page.goto(`${url}#/planner`);
  await shows(plan, /Once resumed .* node 4 has 0 \(\d and 1 after the running and planned changes\)/);
  await screenshot(page, "plan-paused");
  for (const text of [await plan.innerText(), drover("drover balance plan")]) {
    assert.doesNotMatch(text, /is changing|replicas and node 4 has [^0]/);
  }
}

async function plannedSplit(page) {
  const { button, dialog } = partsOf(page);
  // The split needs a new group only if no other one is empty.
  for (const group of [3, 4, 5]) drover(`drover group pin ${group}`);
  for (let at = 0; at < 64; at++)
    await api("PUT", `/v1/kv?key=big/${at}`, crypto.getRandomValues(new Uint8Array(16_384)));
  drover("drover balance set group_bytes 256KiB");
  for (const [hash, subject] of [
    ["nodes", "group 2"],
    ["routes", "route 1"],
  ]) {
    await page.goto(`${url}#/${hash}`);
    await button(`Explain ${subject}`).click();
    await shows(dialog, /Once resumed \(split\): create a group .* because group 2 holds/);
    await screenshot(page, `explain-${hash}`);
    await button("Close").click();
    await dialog.waitFor({ state: "hidden" });
  }
  assert.match(drover("drover balance why group 2"), /once resumed \(split\)/);
}

/** Asks for the status as fast as it can, because the console's own polls would miss most transfers. */
async function transfers(page) {
  await page.goto(url);
  await page.evaluate(() => {
    window.problems = [];
    window.polling = (async () => {
      while (!window.isDone) window.problems.push(...((await (await fetch("/v1/status")).json()).problems ?? []));
    })();
  });
  for (let round = 0; round < 9; round++) {
    await eventually(() => drover(`drover group transfer-leader 2 --to ${(round % 3) + 1}`));
  }
  const problems = await page.evaluate(async () => {
    window.isDone = true;
    await window.polling;
    return window.problems;
  });
  // An overloaded machine may cause other problems, but it takes seconds to lose contact.
  assert.deepEqual(
    problems.filter(({ message }) => message.includes("no contact")),
    [],
  );
  await shows(partsOf(page).card("Health"), "Healthy");
}

withPage(async (page) => {
  await joinedNode(page);
  await plannedSplit(page);
  await transfers(page);
});
